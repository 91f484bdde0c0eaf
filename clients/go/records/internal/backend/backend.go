// Package backend lets the same tests run against the fake and against real nodes.
//
// For real nodes, set RECORDS_NODES (a list with commas) and RECORDS_KEY for the token API, and RECORDS_FOLLOW_NODE and
// RECORDS_FOLLOW_SECRET for the follower orders-api.
package backend

import (
	"context"
	"crypto/rand"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/recordstest"
)

// patience allows for a busy machine.
const patience = time.Minute

// A Backend is what one test runs against.
type Backend struct {
	*records.Client
	Config records.Config
	Mesh   interface {
		authmesh.Verifier
		SignOut(context.Context, authmesh.SignOutRequest) (authmesh.Receipt, error)
		SignOutUser(context.Context, authmesh.Claims, string) (authmesh.Receipt, error)
	}
	// Pass lets time pass at the nodes.
	Pass func(time.Duration)
	// Alice and Bob are users that no other test has. Their IDs differ only in how a query may encode a space.
	Alice, Bob string

	t    *testing.T
	fake *recordstest.Node
}

// New makes the test parallel, and returns its backend.
func New(t *testing.T) *Backend {
	t.Parallel()
	suffix := rand.Text() + "&é%41@example.com"
	b := &Backend{Alice: "a " + suffix, Bob: "a+" + suffix, t: t}

	nodes := os.Getenv("RECORDS_NODES")
	if nodes == "" {
		node := recordstest.NewNode()
		t.Cleanup(node.Close)
		b.fake = node
		b.Client, b.Config, b.Mesh, b.Pass = node.Client, node.Config, node.Mesh, node.Advance
		return b
	}

	t.Log("using real nodes")
	mesh, err := authmesh.Follow(authmesh.Config{
		Nodes:  []string{os.Getenv("RECORDS_FOLLOW_NODE")},
		Client: "orders-api",
		Secret: os.Getenv("RECORDS_FOLLOW_SECRET"),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { mesh.Close() })
	b.Eventually("the mesh has the revocations", func() bool { return mesh.Status().Loaded })
	b.Mesh, b.Pass = mesh, time.Sleep

	b.Config = records.Config{Nodes: strings.Split(nodes, ","), APIKey: os.Getenv("RECORDS_KEY"), Timeout: patience}
	if b.Client, err = records.New(b.Config); err != nil {
		t.Fatal(err)
	}
	return b
}

// RequireRedisOutage simulates the outage in the fake. With real nodes, it skips the test unless RECORDS_REDIS_IS_DOWN
// is set.
func (b *Backend) RequireRedisOutage() {
	if b.fake != nil {
		b.fake.Simulate(recordstest.Unconfirmed)
	} else if os.Getenv("RECORDS_REDIS_IS_DOWN") == "" {
		b.t.Skip("RECORDS_REDIS_IS_DOWN is not set")
	}
}

// Eventually waits for a condition.
func (b *Backend) Eventually(what string, holds func() bool) {
	b.t.Helper()
	for start := time.Now(); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Since(start) > patience/2 {
			b.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// Accepts fails the test unless the mesh accepts the token at once.
func (b *Backend) Accepts(token string) authmesh.Claims {
	b.t.Helper()
	claims, err := b.Mesh.Verify(b.t.Context(), token)
	if err != nil {
		b.t.Fatal(err)
	}
	return claims
}

// Rejects waits until the revocations of the tokens have reached the mesh.
func (b *Backend) Rejects(tokens ...string) {
	b.t.Helper()
	for _, token := range tokens {
		b.Eventually("the token is rejected", func() bool {
			_, err := b.Mesh.Verify(b.t.Context(), token)
			return token != "" && authmesh.ReasonOf(err).HTTPStatus() == http.StatusUnauthorized
		})
	}
}
