package authmesh

import (
	"slices"
	"time"

	"authmesh.invalid/authmesh/internal/policy"
)

// A BlindPolicy says for how long cached tokens are accepted while revocations may be missing. The zero value is
// [Serve]. Under every policy, a token is accepted if a coherent node has just verified it.
type BlindPolicy policy.Limit

// Serve accepts cached tokens regardless of how long the mesh has been blind.
func Serve() BlindPolicy { return BlindPolicy{} }

// ServeFor accepts cached tokens until the mesh has been blind for d.
func ServeFor(d time.Duration) BlindPolicy { return BlindPolicy(policy.AtMost(d)) }

// Deny accepts no cached token while the mesh is blind.
func Deny() BlindPolicy { return ServeFor(0) }

// An Option changes what [Mesh.Verify], [Mesh.Watch] or [RequireToken] requires of a token.
type Option func(policy.Policy) policy.Policy

// Scopes requires all of the given OAuth scopes. A token that lacks one is rejected with [ErrScope].
func Scopes(names ...string) Option {
	// Without spare capacity, a later append cannot write to the slice that all calls share.
	names = slices.Clip(slices.Clone(names))
	return func(p policy.Policy) policy.Policy {
		if p.Scopes == nil {
			p.Scopes = names
		} else {
			p.Scopes = append(p.Scopes, names...)
		}
		return p
	}
}

// MaxAge limits the age of the node's verdict on the token. With 0, every request makes its own call to a node.
func MaxAge(d time.Duration) Option {
	return func(p policy.Policy) policy.Policy {
		p.MaxAge = policy.AtMost(d)
		return p
	}
}

// WhenBlind overrides the WhenBlind of the [Config].
func WhenBlind(b BlindPolicy) Option {
	return func(p policy.Policy) policy.Policy {
		p.MaxBlind = policy.Limit(b)
		return p
	}
}
