package authmesh

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"authmesh.invalid/authmesh/internal/policy"
	"authmesh.invalid/authmesh/internal/refusal"
)

// A Verifier verifies tokens. [Mesh] and the fake in package authmeshtest implement it.
type Verifier interface {
	Verify(ctx context.Context, token string, options ...Option) (Claims, error)
}

// RequireToken returns middleware that verifies the bearer token of each request. It responds with 401, 403 or 503 as
// in RFC 6750, or calls the next handler, which gets the claims from [FromContext].
//
// If the verifier has a method like [Mesh.Watch], the middleware aborts a response of the type text/event-stream when
// a watch would end: it cancels the request's context, and further writes fail. For that, the handler gets a wrapper of
// the [http.ResponseWriter], which has the standard library's optional methods and Unwrap. A handler that has passed
// the request's context to Watch has 2 s to send a last event. See also [StreamGrace].
//
// An aborted response must not look complete. If an outer middleware hides the connection from
// [http.ResponseController], this one therefore panics with [http.ErrAbortHandler] when the handler has returned.
// Middleware that recovers from panics must pass that error on, and must not flush the response. With HTTP/1.0, the
// response can still look complete if a write was waiting for a slow client, or if the listener does not return plain
// TCP or TLS connections.
//
// It panics if an option is invalid, or if two options contradict each other.
func RequireToken(verifier Verifier, options ...Option) func(http.Handler) http.Handler {
	g := newGuard(verifier, slices.Clone(options))
	if err := validate(&g.policy); err != nil {
		panic("authmesh: " + err.Error())
	}
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { g.serve(w, r, next) })
	}
}

// A guard is the middleware for one set of options.
type guard struct {
	authority authority
	canWatch  bool
	policy    policy.Policy
}

func newGuard(verifier Verifier, options []Option) *guard {
	if m, ok := verifier.(*Mesh); ok && m != nil {
		g := &guard{canWatch: true, policy: policy.Resolve(m.maxBlind, options)}
		g.authority = &meshAuthority{m, &g.policy}
		return g
	}
	_, canWatch := verifier.(watcher)
	return &guard{&otherAuthority{verifier, options}, canWatch, policy.Resolve(policy.Limit{}, options)}
}

func (g *guard) streamGrace(method string) time.Duration {
	switch {
	case method == http.MethodGet, method == http.MethodHead:
		return 0
	case g.policy.StreamGrace != nil:
		return *g.policy.StreamGrace
	}
	return defaultStreamGrace
}

func validate(p *policy.Policy) error {
	isQuotable := func(s string) bool { return isVisibleASCII(s) && !strings.ContainsAny(s, `"\`) }
	for _, scope := range p.Scopes {
		if scope == emptyScopes {
			return errors.New(emptyScopes)
		}
		if !isQuotable(scope) {
			return fmt.Errorf("%q is not a scope: pass each scope as an argument of its own", scope)
		}
	}
	for _, claim := range p.Claims {
		if claim.Name == "" || len(claim.Values) == 0 {
			return fmt.Errorf("the required claim %q needs a name and at least one value", claim.Name)
		}
	}
	if p.IsOptional && len(p.Scopes)+len(p.Claims) > 0 {
		return errors.New("an anonymous request has no scopes, roles or claims: remove them or the option Optional")
	}

	if p.StreamGrace != nil && *p.StreamGrace < 0 {
		return fmt.Errorf("the option StreamGrace is negative: %v", *p.StreamGrace)
	}
	if p.Cookie != nil && (&http.Cookie{Name: *p.Cookie}).Valid() != nil {
		return fmt.Errorf("%q is not a name for a cookie", *p.Cookie)
	}
	if address := p.ResourceMetadata; address != nil {
		u, err := url.Parse(*address)
		if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || !isQuotable(*address) {
			return fmt.Errorf("the option ResourceMetadata needs an http or https URL, not %q", *address)
		}
	}
	return nil
}

func (g *guard) serve(w http.ResponseWriter, r *http.Request, next http.Handler) {
	readsCookie := g.policy.Cookie != nil
	if readsCookie {
		// This is for rejections, and for frameworks that bypass the wrapper.
		varyByCredentials(w.Header())
	}
	token, err := g.findToken(r)
	if err == nil && token == "" && g.policy.IsOptional {
		if readsCookie {
			(&responseWriter{ResponseWriter: w, guard: g, ctx: requestContext{Context: r.Context()}}).serve(r, next)
		} else {
			next.ServeHTTP(w, r)
		}
		return
	}
	var v *verdict
	if err == nil {
		v, err = g.authority.admit(r.Context(), token)
	}
	if err != nil {
		g.authority.countRejection(err)
		g.writeRejection(w, err)
		return
	}

	// The request, its context and its writer take one allocation together.
	admitted := &struct {
		responseWriter
		request http.Request
	}{}
	admitted.ResponseWriter = w
	admitted.guard = g
	admitted.ctx.Context = r.Context()
	admitted.ctx.token = token
	admitted.ctx.verdict = v
	admitted.request = *r.WithContext(&admitted.ctx)
	if g.canWatch || readsCookie {
		admitted.serve(&admitted.request, next)
	} else {
		next.ServeHTTP(w, &admitted.request)
	}
}

func (g *guard) writeRejection(w http.ResponseWriter, err error) {
	reason := ReasonOf(err)
	description := reason.Error()
	var parameters []string
	switch {
	case reason == ErrMissing:
		// A request without a token gets no error code (RFC 6750, section 3.1).
	case reason == ErrScope && CodeOf(err) == refusal.InsufficientClaims:
		description = policy.LacksClaim
		parameters = []string{`error="insufficient_scope"`}
	case reason == ErrScope:
		parameters = []string{`error="insufficient_scope"`, `scope="` + strings.Join(g.policy.Scopes, " ") + `"`}
	default:
		parameters = []string{`error="invalid_token"`, `error_description="` + description + `"`}
	}
	if address := g.policy.ResourceMetadata; address != nil {
		parameters = append(parameters, `resource_metadata="`+*address+`"`)
	}

	header := w.Header()
	if isOutage(reason) {
		header.Set("Retry-After", "1")
	} else {
		header.Set("WWW-Authenticate", strings.TrimSpace("Bearer "+strings.Join(parameters, ", ")))
	}
	header.Set("Content-Type", "application/json")
	w.WriteHeader(reason.HTTPStatus())
	fmt.Fprintf(w, `{"error":%q,"error_description":%q}`, string(reason), description)
}
