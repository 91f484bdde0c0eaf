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
//
// No token meets a requirement with an empty list of scopes, roles or values, and RequireToken panics on one. To
// require nothing, omit the option.
type Option func(policy.Policy) policy.Policy

// emptyScopes stands for an empty list. It has spaces, so no token has this scope.
const emptyScopes = "the option Scopes needs at least one value"

// Scopes requires all of the given OAuth scopes. A token that lacks one is rejected with [ErrScope].
func Scopes(names ...string) Option {
	if names = slices.Clone(names); len(names) == 0 {
		names = []string{emptyScopes}
	}
	return func(p policy.Policy) policy.Policy {
		p.Scopes = extend(p.Scopes, names)
		return p
	}
}

// extend allocates only for the second option of a kind.
func extend[T any](list, shared []T) []T {
	if list == nil {
		// Without spare capacity, a later append cannot write to the slice that all calls share.
		return slices.Clip(shared)
	}
	return append(list, shared...)
}

// RolesAll is [ClaimAll] for the claim "roles".
func RolesAll(roles ...string) Option { return ClaimAll("roles", roles...) }

// RolesAny is [ClaimAny] for the claim "roles".
func RolesAny(roles ...string) Option { return ClaimAny("roles", roles...) }

// ClaimAny requires that a claim matches at least one of the values. Any other token is rejected with [ErrScope].
//
// The name is that of one of the node's named claims, or else of a top-level claim. As in the node's routes, a value
// matches an equal string, number or boolean, an element of an array, or a key of an object.
func ClaimAny(name string, values ...string) Option {
	return requireClaims([]policy.Claim{{Name: name, Values: slices.Clone(values)}})
}

// ClaimAll is like [ClaimAny], but requires all of the values.
func ClaimAll(name string, values ...string) Option {
	if len(values) == 0 {
		return ClaimAny(name)
	}
	var claims []policy.Claim
	for _, value := range values {
		claims = append(claims, policy.Claim{Name: name, Values: []string{value}})
	}
	return requireClaims(claims)
}

func requireClaims(claims []policy.Claim) Option {
	return func(p policy.Policy) policy.Policy {
		p.Claims = extend(p.Claims, claims)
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

// Optional lets [RequireToken] pass a request without a token, for which [FromContext] then returns false. A bad token
// is still rejected. It cannot be combined with required scopes, roles or claims.
func Optional() Option {
	return func(p policy.Policy) policy.Policy {
		p.IsOptional = true
		return p
	}
}

// Cookie lets [RequireToken] also read the token from the cookie with this name. Browsers send cookies by themselves,
// so protect the service against cross-site request forgery, and check the Origin of a WebSocket. The middleware adds
// Cookie and Authorization to the Vary header of each response.
func Cookie(name string) Option {
	return func(p policy.Policy) policy.Policy {
		p.Cookie = &name
		return p
	}
}

// WebSocketSubprotocol lets [RequireToken] also read the token that a browser offers after the subprotocol "bearer".
// The handler must select one of the other offered subprotocols, and never the token.
func WebSocketSubprotocol() Option {
	return func(p policy.Policy) policy.Policy {
		p.HasSubprotocol = true
		return p
	}
}

// ResourceMetadata makes [RequireToken] name this URL in WWW-Authenticate (RFC 9728), as MCP clients expect.
func ResourceMetadata(url string) Option {
	return func(p policy.Policy) policy.Policy {
		p.ResourceMetadata = &url
		return p
	}
}

// StreamGrace sets for how long [RequireToken] lets an event stream continue after its token has expired or the mesh
// was closed. It does not apply to GET and HEAD, whose clients can reconnect. A revocation still aborts the stream.
// The first revocation by a claim aborts it if the token has that claim, because only a node can compare the value.
// Default: 5 minutes.
func StreamGrace(d time.Duration) Option {
	return func(p policy.Policy) policy.Policy {
		p.StreamGrace = &d
		return p
	}
}
