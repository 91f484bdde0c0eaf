package authmesh

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
)

const refreshPath = "/follow/verify/refresh"

// A refreshQueue has its own connections, so that a flood of refresh tokens delays neither misses nor sign-outs.
type refreshQueue struct {
	queue   *queue
	callers atomic.Int32
}

// VerifyRefreshToken returns the claims of a refresh token that this service has signed, if it meets the issuer's
// refresh_rules. Sign the new token first, and send it only if this call passes.
// Every call goes to a node, and no [BlindPolicy] applies.
// You can pass the claims to a sign-out. Do not copy them into a new token, because the node adds "iss" and "aud".
//
// The error wraps a [Reason]. The call fails if the token is invalid, revoked or an access token, and if no coherent
// node responds.
func (m *Mesh) VerifyRefreshToken(ctx context.Context, token string) (Claims, error) {
	claims, err := m.verifyRefreshToken(ctx, token)
	if err == nil {
		return claims, nil
	}
	if m.isClosed.Load() {
		err = errMeshClosed
	} else if isOutage(err) && ctx.Err() == nil {
		m.logger.warn("authmesh: a refresh token could not be verified", "error", err)
	}
	if !errors.As(err, new(Reason)) {
		err = fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	m.countRejection(err)
	return Claims{}, err
}

func (m *Mesh) verifyRefreshToken(ctx context.Context, token string) (Claims, error) {
	switch {
	case token == "":
		return Claims{}, ErrMissing
	case len(token) > maxTokenBytes || !isVisibleASCII(token):
		return Claims{}, errNotAToken
	case m.isClosed.Load():
		return Claims{}, errMeshClosed
	}
	defer m.refreshes.callers.Add(-1)
	if m.refreshes.callers.Add(1) > maxWaiting {
		return Claims{}, errOverloaded
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(m.lifetime, func() { cancel(ErrClosed) })()
	q := m.refreshes.queue
	if err := q.acquire(ctx, m.timing.longCall); err != nil {
		return Claims{}, err
	}
	defer q.release()

	for range maxAttempts {
		request := verifyRequest{Token: token, Pointers: m.state.view.Load().pointers}
		r, err := m.callNodes(ctx, nodeCall{
			kind: verifyCall,
			send: func(a attempt) *response { return q.post(ctx, a.node, refreshPath, &request, m.timing.shortCall) },
			// No node responds with 202 here.
			wait: func(*response) (*response, error) { return nil, errNotANode },
		})
		if err != nil {
			return Claims{}, err
		}
		if !*r.Active {
			return Claims{}, m.rejection(r)
		}

		v := r.verdict(cacheKey{}, request.Pointers)
		switch standing := m.state.view.Load().check(v); {
		case standing == revoked:
			return Claims{}, ErrRevoked
		case v.isStale:
			return Claims{}, ErrBlind
		case standing != lacksPointer:
			return v.claims, nil
		}
	}
	return Claims{}, fmt.Errorf("%w: revocations by new claims keep arriving", ErrUnavailable)
}
