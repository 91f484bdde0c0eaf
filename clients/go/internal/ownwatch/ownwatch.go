// Package ownwatch tells a handler's own watches from those of the middleware, even through a wrapper of the mesh.
package ownwatch

import (
	"context"
	"time"
)

// Key finds a func(token string) in the context of a request that the middleware has admitted.
type Key struct{}

// Announce records that the token is watched, if ctx belongs to a request.
func Announce(ctx context.Context, token string) {
	if record, ok := ctx.Value(Key{}).(func(string)); ok {
		record(token)
	}
}

// A Stream is an event stream that the middleware watches.
type Stream struct {
	// Grace is for how long the watch outlasts the token and the mesh.
	Grace time.Duration
	// Claims are the authmesh.Claims with which the request was admitted.
	Claims any
}

// ForStream returns the context for the middleware's watch. [Announce] ignores it.
func ForStream(ctx context.Context, s Stream) context.Context {
	return context.WithValue(ctx, Key{}, s)
}

// StreamOf returns the zero value for a handler's own watch.
func StreamOf(ctx context.Context) Stream {
	s, _ := ctx.Value(Key{}).(Stream)
	return s
}
