// Package grpcauth shows how to authenticate gRPC calls with authmesh. Copy this file into your service, and pass the
// interceptors to the server:
//
//	grpc.NewServer(grpc.UnaryInterceptor(grpcauth.Unary(mesh)), grpc.StreamInterceptor(grpcauth.Stream(mesh)))
//
// Handlers get the claims from [authmesh.FromContext].
package grpcauth

import (
	"cmp"
	"context"
	"errors"
	"net/http"

	"authmesh.invalid/authmesh"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Unary verifies the token of each call.
func Unary(mesh authmesh.Verifier, options ...authmesh.Option) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		claims, err := mesh.Verify(ctx, bearerToken(ctx), options...)
		if err != nil {
			return nil, toStatus(err)
		}
		return handler(authmesh.NewContext(ctx, claims), request)
	}
}

// A Watcher is an [authmesh.Mesh] or its fake.
type Watcher interface {
	Watch(ctx context.Context, token string, options ...authmesh.Option) (context.Context, context.CancelFunc)
}

// Stream verifies the token of each stream. When the token is revoked or expires, it cancels the stream's context, and
// lets no further message pass. A handler that waits in RecvMsg returns only when the next message arrives.
func Stream(mesh Watcher, options ...authmesh.Option) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		ctx, stop := mesh.Watch(stream.Context(), bearerToken(stream.Context()), options...)
		defer stop()
		watched := &watchedStream{ServerStream: stream, ctx: ctx}
		if err := watched.rejection(); err != nil {
			return err
		}
		err := handler(server, watched)
		return cmp.Or(watched.rejection(), err)
	}
}

type watchedStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s *watchedStream) Context() context.Context { return s.ctx }

func (s *watchedStream) SendMsg(message any) error {
	if err := s.rejection(); err != nil {
		return err
	}
	return s.ServerStream.SendMsg(message)
}

func (s *watchedStream) RecvMsg(message any) error {
	err := s.ServerStream.RecvMsg(message)
	return cmp.Or(s.rejection(), err)
}

// rejection returns an error once the watch has ended.
func (s *watchedStream) rejection() error {
	cause := context.Cause(s.ctx)
	switch {
	case cause == nil:
		return nil
	case errors.As(cause, new(authmesh.Reason)):
		return toStatus(cause)
	default:
		return status.FromContextError(cause).Err()
	}
}

func bearerToken(ctx context.Context) string {
	values := metadata.ValueFromIncomingContext(ctx, "authorization")
	if len(values) != 1 {
		return ""
	}
	return authmesh.BearerToken(values[0])
}

// toStatus passes on only the reason, because the details of the error are for the service's log.
func toStatus(err error) error {
	switch reason := authmesh.ReasonOf(err); reason.HTTPStatus() {
	case http.StatusUnauthorized:
		return status.Error(codes.Unauthenticated, reason.Error())
	case http.StatusForbidden:
		return status.Error(codes.PermissionDenied, reason.Error())
	default:
		return status.Error(codes.Unavailable, reason.Error())
	}
}
