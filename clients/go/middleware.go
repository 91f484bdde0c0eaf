package authmesh

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"authmesh.invalid/authmesh/internal/policy"
)

// A Verifier verifies tokens. [Mesh] and the fake in package authmeshtest implement it.
type Verifier interface {
	Verify(ctx context.Context, token string, options ...Option) (Claims, error)
}

// RequireToken returns middleware that verifies the bearer token of each request. It responds with 401, 403 or 503 as
// in RFC 6750, or calls the next handler, which gets the claims from [FromContext].
//
// It panics if one of the [Scopes] is not a valid name for a scope.
func RequireToken(verifier Verifier, options ...Option) func(http.Handler) http.Handler {
	options = slices.Clone(options)
	scopes := policy.Resolve(policy.Limit{}, options).Scopes
	for _, scope := range scopes {
		if !isVisibleASCII(scope) || strings.ContainsAny(scope, `"\`) {
			panic(fmt.Sprintf("authmesh: %q is not a scope: pass each scope as an argument of its own", scope))
		}
	}
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			claims, err := verifier.Verify(r.Context(), BearerToken(r.Header.Get("Authorization")), options...)
			if err != nil {
				writeRejection(w, ReasonOf(err), scopes)
				return
			}
			next.ServeHTTP(w, r.WithContext(NewContext(r.Context(), claims)))
		})
	}
}

// BearerToken returns the token in the value of an Authorization header, or "" if the scheme is not Bearer.
func BearerToken(authorization string) string {
	scheme, token, _ := strings.Cut(authorization, " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.Trim(token, " ")
}

func writeRejection(w http.ResponseWriter, reason Reason, scopes []string) {
	header := w.Header()
	switch {
	case reason == ErrMissing:
		// A request without a token gets no error code (RFC 6750, section 3.1).
		header.Set("WWW-Authenticate", "Bearer")
	case reason == ErrScope:
		header.Set("WWW-Authenticate", `Bearer error="insufficient_scope", scope="`+strings.Join(scopes, " ")+`"`)
	case isOutage(reason):
		header.Set("Retry-After", "1")
	default:
		header.Set("WWW-Authenticate", `Bearer error="invalid_token", error_description="`+reason.Error()+`"`)
	}
	header.Set("Content-Type", "application/json")
	w.WriteHeader(reason.HTTPStatus())
	fmt.Fprintf(w, `{"error":%q,"error_description":%q}`, string(reason), reason.Error())
}

func isVisibleASCII(s string) bool {
	for i := range len(s) {
		if s[i] <= ' ' || s[i] > '~' {
			return false
		}
	}
	return s != ""
}
