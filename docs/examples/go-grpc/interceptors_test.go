package grpcauth

import (
	"context"
	"net"
	"testing"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/authmeshtest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// The standard health service has a unary method and a stream, so the test needs no generated code of its own.
func TestInterceptorsRejectCallsAndEndStreams(t *testing.T) {
	mesh, scope := new(authmeshtest.Mesh), authmesh.Scopes("read")
	server := grpc.NewServer(grpc.UnaryInterceptor(Unary(mesh, scope)), grpc.StreamInterceptor(Stream(mesh, scope)))
	healthpb.RegisterHealthServer(server, health.NewServer())
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	defer server.Stop()
	withoutTLS := grpc.WithTransportCredentials(insecure.NewCredentials())
	connection, err := grpc.NewClient(listener.Addr().String(), withoutTLS)
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	client := healthpb.NewHealthClient(connection)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	call := func(token string, want codes.Code) healthpb.Health_WatchClient {
		t.Helper()
		ctx := metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
		if _, err := client.Check(ctx, &healthpb.HealthCheckRequest{}); status.Code(err) != want {
			t.Fatalf("the unary call returned %v, want %v", err, want)
		}
		stream, err := client.Watch(ctx, &healthpb.HealthCheckRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if status.Code(err) != want {
			t.Fatalf("the stream returned %v, want %v", err, want)
		}
		return stream
	}

	call("forged", codes.Unauthenticated)
	call(mesh.Issue(map[string]any{"sub": "bob"}), codes.PermissionDenied)
	token := mesh.Issue(map[string]any{"sub": "alice", "scope": "read"})
	stream := call(token, codes.OK)
	mesh.RevokeToken(token)
	if _, err := stream.Recv(); status.Code(err) != codes.Unauthenticated {
		t.Fatalf("after the revocation, the stream returned %v", err)
	}
	mesh.Close()
	call(token, codes.Unavailable)
}
