// The tests with real nodes need CACHE_NODES, which has the addresses of two nodes that share a Redis, and CACHE_TOKEN.

package cache_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"authmesh.invalid/authmesh/cache"
	"authmesh.invalid/authmesh/internal/apiclient"
)

// patience allows for a busy machine. It is much shorter than any TTL that a test relies on.
const patience = 20 * time.Second

// realNodes returns the addresses of the two nodes, and skips the test if there are none.
func realNodes(t *testing.T) (a, b string) {
	t.Helper()
	a, b, ok := strings.Cut(os.Getenv("CACHE_NODES"), ",")
	if !ok {
		t.Skip("CACHE_NODES does not name two nodes")
	}
	return a, b
}

// A fixture opens a namespace that no other test has.
type fixture struct {
	t    *testing.T
	name string
	// log has the warnings of all clients.
	log    strings.Builder
	logger *slog.Logger
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, name: "a b/é?" + rand.Text()}
	f.logger = slog.New(slog.NewTextHandler(&f.log, nil))
	return f
}

func (f *fixture) config(nodes ...string) cache.Config {
	return cache.Config{
		Nodes: nodes, Token: cmp.Or(os.Getenv("CACHE_TOKEN"), "secret"),
		ReadTimeout: patience, WriteTimeout: patience, Logger: f.logger,
	}
}

func (f *fixture) client(config cache.Config) *cache.Client {
	client := try(cache.New(config)).ok(f.t)
	f.t.Cleanup(client.CloseIdleConnections)
	return client
}

// at returns the namespace, through a new client with these addresses.
func (f *fixture) at(nodes ...string) *cache.Namespace[int64] {
	return cache.NewNamespace[int64](f.client(f.config(nodes...)), f.name)
}

func (f *fixture) expectWarning(part string) {
	f.t.Helper()
	if log := f.log.String(); strings.Count(log, "\n") != 1 || !strings.Contains(log, part) {
		f.t.Fatalf("want one warning with %q, got %q", part, log)
	}
	f.log.Reset()
}

func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func respondWith(t *testing.T, status int, body string) string {
	return serve(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, status) })
}

func problemBody(name string) string { return fmt.Sprintf(`{"type":%q}`, apiclient.ProblemPrefix+name) }

// unreachable returns an address at which the handshake fails. The port of a closed server could go to another test.
func unreachable(t *testing.T) string {
	return strings.Replace(respondWith(t, http.StatusOK, ""), "http:", "https:", 1)
}

// forbidden returns an address that must get no request.
func forbidden(t *testing.T) string {
	return serve(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("unexpected %s %.99s", r.Method, r.URL) })
}

func proxyTo(t *testing.T, node string) *httputil.ReverseProxy {
	proxy := httputil.NewSingleHostReverseProxy(try(url.Parse(node)).ok(t))
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 32}
	return proxy
}

func loading(value int64, tags ...string) func(context.Context) (int64, cache.Options, error) {
	return func(context.Context) (int64, cache.Options, error) { return value, cache.Options{Tags: tags}, nil }
}

// absent stands for a miss. No test stores it.
const absent = -1

func get(t *testing.T, n *cache.Namespace[int64], key string) int64 {
	t.Helper()
	value, found, err := n.Get(t.Context(), key)
	// A node cannot tell while it applies an invalidation, or while a busy machine delays Redis.
	for start := time.Now(); errors.Is(err, cache.ErrUnavailable) && time.Since(start) < patience; {
		time.Sleep(time.Millisecond)
		value, found, err = n.Get(t.Context(), key)
	}
	expect(t, err, nil)
	if !found {
		return absent
	}
	return value
}

// await waits until a node has applied a write that went to another node.
func await(t *testing.T, n *cache.Namespace[int64], key string, want int64) {
	t.Helper()
	eventually(t, fmt.Sprintf("%.20q is %d", key, want), func() bool { return get(t, n, key) == want })
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for start := time.Now(); !holds(); time.Sleep(time.Millisecond) {
		if time.Since(start) > patience {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// A result holds what a call has returned, because Go cannot pass that beside another argument.
type result[T any] struct {
	value T
	err   error
}

func try[T any](value T, err error) result[T] { return result[T]{value, err} }

func (r result[T]) ok(t *testing.T) T {
	t.Helper()
	expect(t, r.err, nil)
	return r.value
}

func getError[V any](ctx context.Context, n *cache.Namespace[V], key string) error {
	_, _, err := n.Get(ctx, key)
	return err
}

func expect(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}
