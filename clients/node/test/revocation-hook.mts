// The manual's recipe for express-jwt. No node sees the token, so the hook rejects refresh tokens itself. It adds the
// issuer's `url` as `iss`, which these tokens omit.

import { findToken, type Mesh, Refused } from 'authmesh';
import { expressjwt } from 'express-jwt';

export function createMiddleware(mesh: Mesh, secret: string) {
  const authenticate = expressjwt({
    secret,
    algorithms: ['HS256'],
    getToken: findToken,
    isRevoked(request, token) {
      const payload = token?.payload;
      if (typeof payload !== 'object' || payload.token_type !== 'access') return true;
      try {
        mesh.check(findToken(request) ?? '', { ...payload, iss: 'orders' });
        return false;
      } catch (error) {
        if (error instanceof Refused && error.status === 401) return true;
        throw error; // Express responds to an outage with 503
      }
    },
  });
  return authenticate;
}
