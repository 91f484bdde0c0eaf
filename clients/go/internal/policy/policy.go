// Package policy holds the values behind the options of a call, so that the mesh and its fake read them alike.
package policy

import "time"

// Limit is an upper bound on a duration. The zero value has no bound.
type Limit struct {
	Max   time.Duration
	IsSet bool
}

// AtMost returns a bound in whole milliseconds, which is the unit of the node's API.
func AtMost(d time.Duration) Limit {
	return Limit{Max: max(d, 0).Truncate(time.Millisecond), IsSet: true}
}

// Allows reports whether d is below the bound.
func (l Limit) Allows(d time.Duration) bool {
	return !l.IsSet || d < l.Max
}

// Policy is what a call requires of a token.
type Policy struct {
	Scopes   []string
	MaxAge   Limit
	MaxBlind Limit
	Claims   []Claim

	// Only the middleware reads these fields.
	IsOptional, HasSubprotocol bool
	Cookie, ResourceMetadata   *string
	StreamGrace                *time.Duration
}

// Resolve applies options to the defaults. The options pass a Policy by value, so that a cache hit does not allocate.
func Resolve[Option ~func(Policy) Policy](maxBlind Limit, options []Option) Policy {
	p := Policy{MaxBlind: maxBlind}
	for _, option := range options {
		p = option(p)
	}
	return p
}
