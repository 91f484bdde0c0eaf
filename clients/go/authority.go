package authmesh

import (
	"context"
	"errors"
	"slices"
	"time"

	"authmesh.invalid/authmesh/internal/ownwatch"
	"authmesh.invalid/authmesh/internal/policy"
)

// An authority is a [Verifier] with the options of one middleware.
type authority interface {
	// identify is like admit, but requires no scopes or claims.
	identify(ctx context.Context, token string) (Claims, error)
	admit(ctx context.Context, token string) (*verdict, error)
	watch(ctx context.Context, token string, v *verdict, grace time.Duration) (context.Context, context.CancelFunc)
	countRejection(err error)
}

// A meshAuthority starts a watch from the request's verdict. A second lookup would count twice, and could fail.
type meshAuthority struct {
	*Mesh
	policy *policy.Policy
}

func (a *meshAuthority) identify(ctx context.Context, token string) (Claims, error) {
	v, err := a.lookUp(ctx, token, a.policy)
	if err != nil {
		return Claims{}, err
	}
	return v.claims, nil
}

func (a *meshAuthority) admit(ctx context.Context, token string) (*verdict, error) {
	return a.verify(ctx, token, a.policy)
}

func (a *meshAuthority) watch(
	ctx context.Context, token string, v *verdict, grace time.Duration,
) (context.Context, context.CancelFunc) {
	return a.startWatch(ctx, token, a.policy, v, grace)
}

type watcher interface {
	Watch(ctx context.Context, token string, options ...Option) (context.Context, context.CancelFunc)
}

// An otherAuthority uses only public methods, so it serves the fake and a service's own wrapper of a mesh.
type otherAuthority struct {
	verifier Verifier
	options  []Option
}

func (a *otherAuthority) identify(ctx context.Context, token string) (Claims, error) {
	return a.verifier.Verify(ctx, token, append(slices.Clip(a.options), func(p policy.Policy) policy.Policy {
		p.Scopes, p.Claims = nil, nil
		return p
	})...)
}

func (a *otherAuthority) admit(ctx context.Context, token string) (*verdict, error) {
	claims, err := a.verifier.Verify(ctx, token, a.options...)
	return &verdict{claims: claims}, err
}

func (a *otherAuthority) watch(
	ctx context.Context, token string, v *verdict, grace time.Duration,
) (context.Context, context.CancelFunc) {
	stream := ownwatch.Stream{Grace: grace, Claims: v.claims}
	watch, stop := a.verifier.(watcher).Watch(ownwatch.ForStream(ctx, stream), token, a.options...)
	cause := context.Cause(watch)
	if (errors.Is(cause, ErrInvalid) && CodeOf(cause) != "expired") || errors.Is(cause, ErrIssuer) {
		// A verifier that embeds a mesh inherits Watch, but may also accept tokens that the mesh does not know.
		if _, err := a.admit(ctx, token); err == nil {
			return ctx, stop
		}
	}
	return watch, stop
}

// countRejection does nothing, because Verify has counted.
func (a *otherAuthority) countRejection(error) {}
