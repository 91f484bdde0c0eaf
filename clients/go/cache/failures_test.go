package cache_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"authmesh.invalid/authmesh/cache"
)

func TestARequestWithoutEffectGoesToTheNextNode(t *testing.T) {
	node, _ := realNodes(t)
	ctx := t.Context()
	for _, first := range []string{unreachable(t), respondWith(t, http.StatusServiceUnavailable, problemBody("busy"))} {
		f := newFixture(t)
		equal(t, try(f.at(first, node).Increment(ctx, "counter", 1, 0)).ok(t), 1)
		equal(t, try(f.at(first, node).SetIfAbsent(ctx, "job", 1, cache.Options{})).ok(t), true)
		equal(t, try(f.at(first, node).GetOrLoad(ctx, "job", loading(2))).ok(t), 1)

		err := try(f.at(first).Increment(ctx, "counter", 1, 0)).err
		expect(t, err, cache.ErrUnavailable)
		equal(t, errors.Is(err, cache.ErrOutcomeUnknown), false)
	}
}

func TestALostResponseRepeatsNoIncrementAndNoSetIfAbsent(t *testing.T) {
	a, b := realNodes(t)
	for name, lose := range map[string]func(http.ResponseWriter){
		"closed connection": func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
		"proxy's error":     func(w http.ResponseWriter) { w.WriteHeader(http.StatusBadGateway) },
		"slow Redis": func(w http.ResponseWriter) {
			http.Error(w, problemBody("store"), http.StatusServiceUnavailable)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			ctx := t.Context()
			proxy := proxyTo(t, a)
			address := serve(t, func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodGet {
					proxy.ServeHTTP(w, r)
					return
				}
				proxy.ServeHTTP(httptest.NewRecorder(), r)
				lose(w)
			})
			// The client has a keep-alive connection, on which net/http repeats some requests by itself.
			lossy := func() *cache.Namespace[int64] {
				n := f.at(address, b)
				get(t, n, "other")
				return n
			}

			n := lossy()
			expect(t, try(n.Increment(ctx, "counter", 1, 0)).err, cache.ErrOutcomeUnknown)
			// The next call avoids the node that has failed.
			equal(t, try(n.Increment(ctx, "counter", 1, 0)).ok(t), 2)
			expect(t, try(lossy().SetIfAbsent(ctx, "job", 1, cache.Options{})).err, cache.ErrOutcomeUnknown)
			equal(t, get(t, n, "job"), 1)

			// Other calls are safe to repeat.
			expect(t, lossy().Set(ctx, "job", 2, cache.Options{}), nil)
			equal(t, get(t, n, "job"), 2)
			expect(t, lossy().Delete(ctx, "job"), nil)
			equal(t, get(t, n, "job"), absent)
		})
	}
}

func TestAFillGoesToTheNextNode(t *testing.T) {
	a, b := realNodes(t)
	f := newFixture(t)
	proxy := proxyTo(t, a)
	readOnly := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			panic(http.ErrAbortHandler)
		}
		proxy.ServeHTTP(w, r)
	})
	equal(t, try(f.at(readOnly, b).GetOrLoad(t.Context(), "key", loading(1))).ok(t), 1)
	await(t, f.at(a), "key", 1)
}

func TestAnUnconfirmedInvalidationGoesToTheNextNode(t *testing.T) {
	f := newFixture(t)
	unconfirmed := respondWith(t, http.StatusOK, `{"state":"unconfirmed"}`)
	expect(t, f.at(unconfirmed, respondWith(t, http.StatusOK, `{"state":"committed"}`)).Clear(t.Context()), nil)
	expect(t, f.at(unconfirmed, unreachable(t)).Delete(t.Context(), "key"), cache.ErrUnconfirmed)
	expect(t, f.at(unconfirmed).DeleteTagged(t.Context(), "tag"), cache.ErrUnconfirmed)
}

func TestOnlyANodesResponseCounts(t *testing.T) {
	ctx := t.Context()
	for status, body := range map[int]string{
		200: "<html>", 202: "{}", 307: "", 400: "", 401: problemBody("admin-credential"), 404: "{}", 409: "",
		503: problemBody("store"),
	} {
		f := newFixture(t)
		n := f.at(respondWith(t, status, body))
		for _, err := range []error{
			getError(ctx, n, "secret"),
			n.Set(ctx, "secret", 1, cache.Options{}),
			try(n.SetIfAbsent(ctx, "secret", 1, cache.Options{})).err,
			try(n.Increment(ctx, "secret", 1, 0)).err,
			n.DeleteTagged(ctx, "secret"),
		} {
			if !errors.Is(err, cache.ErrUnavailable) || strings.Contains(err.Error(), "secret") {
				t.Errorf("%d %s: %v", status, body, err)
			}
		}
		for value := range int64(2) {
			equal(t, try(n.GetOrLoad(ctx, "secret", loading(value))).ok(t), value)
		}
		f.expectWarning("unavailable")
	}
}

// missing returns an address at which every read is a miss with this token. The handler gets the other requests.
func missing(t *testing.T, fillToken string, handler http.HandlerFunc) string {
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			handler(w, r)
			return
		}
		if fillToken != "" {
			w.Header().Set("X-Authmesh-Fill", fillToken)
		}
		http.Error(w, problemBody("not-found"), http.StatusNotFound)
	})
}

func TestANodeThatKnowsNoFillsStoresNothing(t *testing.T) {
	for token, warning := range map[string]string{"": "upgrade the node", "from-another-node": "query"} {
		f := newFixture(t)
		n := f.at(missing(t, token, func(w http.ResponseWriter, r *http.Request) {
			if !r.URL.Query().Has("fill") {
				t.Error("the node has stored the value")
			}
			http.Error(w, problemBody("query"), http.StatusBadRequest)
		}))
		equal(t, try(n.GetOrLoad(t.Context(), "key", loading(1))).ok(t), 1)
		f.expectWarning(warning)
	}
}

func TestAHangingNodeLeavesTimeForTheLoader(t *testing.T) {
	t.Parallel()
	hang := func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}
	for name, address := range map[string]string{"read": serve(t, hang), "fill": missing(t, "token", hang)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			equal(t, try(f.at(address).GetOrLoad(ctx, "key", loading(1))).ok(t), 1)
			expect(t, ctx.Err(), nil)
			f.expectWarning("deadline")

			config := f.config(address)
			config.ReadTimeout, config.WriteTimeout = 50*time.Millisecond, time.Hour
			n := cache.NewNamespace[int64](f.client(config), f.name)
			equal(t, try(n.GetOrLoad(t.Context(), "key", loading(1))).ok(t), 1)
		})
	}
}

func TestWithoutRedisLoadsSucceedAndNoWriteIsConfirmed(t *testing.T) {
	if os.Getenv("CACHE_REDIS_IS_DOWN") == "" {
		t.Skip("CACHE_REDIS_IS_DOWN is not set")
	}
	_, a, _ := twoNodes(t)
	ctx := t.Context()
	equal(t, try(a.GetOrLoad(ctx, "key", loading(1))).ok(t), 1)
	expect(t, try(a.Increment(ctx, "counter", 1, 0)).err, cache.ErrUnavailable)
	expect(t, a.Delete(ctx, "key"), cache.ErrUnconfirmed)
	equal(t, try(a.GetOrLoad(ctx, "key", loading(2))).ok(t), 2)
}
