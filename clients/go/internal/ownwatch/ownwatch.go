// Package ownwatch tells the middleware that a handler watches the token of its request itself.
package ownwatch

import "context"

// Key finds a func(token string) in the context of a request that the middleware has admitted.
type Key struct{}

// Announce records that the token is watched, if ctx belongs to a request.
func Announce(ctx context.Context, token string) {
	if record, ok := ctx.Value(Key{}).(func(string)); ok {
		record(token)
	}
}

// Hide returns a context for a watch that is not the handler's.
func Hide(ctx context.Context) context.Context { return context.WithValue(ctx, Key{}, nil) }
