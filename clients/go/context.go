package authmesh

import (
	"context"
	"sync/atomic"

	"authmesh.invalid/authmesh/internal/ownwatch"
)

type (
	claimsKey struct{}
	tokenKey  struct{}
)

// NewContext returns a context that carries the claims.
func NewContext(ctx context.Context, claims Claims) context.Context {
	return context.WithValue(ctx, claimsKey{}, claims)
}

// FromContext returns the claims that [RequireToken], [Mesh.Watch] or [NewContext] has stored in ctx, if any.
func FromContext(ctx context.Context) (Claims, bool) {
	claims, ok := ctx.Value(claimsKey{}).(Claims)
	return claims, ok
}

// TokenFromContext returns the token that [RequireToken] has accepted, or "". Pass it to [Mesh.Watch].
func TokenFromContext(ctx context.Context) string {
	token, _ := ctx.Value(tokenKey{}).(string)
	return token
}

// A requestContext is the context of a request that the middleware has admitted. It can be cancelled, but pays for
// that only when someone waits for it.
type requestContext struct {
	context.Context
	token   string
	verdict *verdict
	child   atomic.Pointer[cancellableContext]
	// hasOwnWatch says that the handler has called Watch for the token.
	hasOwnWatch atomic.Bool
}

type cancellableContext struct {
	context.Context
	cancel context.CancelCauseFunc
}

func (c *requestContext) cancellable() *cancellableContext {
	if c.child.Load() == nil {
		// The server cancels the parent at the end of the request, which releases the child.
		ctx, cancel := context.WithCancelCause(c.Context)
		c.child.CompareAndSwap(nil, &cancellableContext{ctx, cancel})
	}
	return c.child.Load()
}

func (c *requestContext) current() context.Context {
	if child := c.child.Load(); child != nil {
		return child.Context
	}
	return c.Context
}

func (c *requestContext) Done() <-chan struct{} { return c.cancellable().Done() }

func (c *requestContext) Err() error { return c.current().Err() }

func (c *requestContext) Value(key any) any {
	switch key.(type) {
	case claimsKey:
		return c.verdict.claims
	case tokenKey:
		return c.token
	case ownwatch.Key:
		return c.recordOwnWatch
	}
	return c.current().Value(key)
}

func (c *requestContext) recordOwnWatch(token string) {
	if token == c.token {
		c.hasOwnWatch.Store(true)
	}
	// The request may have passed several middlewares.
	ownwatch.Announce(c.Context, token)
}

// String keeps the token out of a log that prints the context.
func (c *requestContext) String() string { return "authmesh.RequireToken" }
