package authmesh

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"
)

// cachedTokens returns a mesh on the system's clock, and tokens of the size of an RS256 JWT that it has cached.
func cachedTokens(t testing.TB, count int) (*fixture, []string) {
	node := newNode(t)
	node.setVerify(replyWith(object{"ttl_ms": time.Hour.Milliseconds()}))
	f := followNode(t, node, func(_ *Config, t *timing) { t.now, t.silence = systemNow, time.Hour })
	tokens := make([]string, count)
	for i := range tokens {
		tokens[i] = fmt.Sprint(i, ".", strings.Repeat("x", 700))
		f.expect(tokens[i], nil)
	}
	return f, tokens
}

func TestAHitTakesNoLock(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.expect("alice", nil)
	// The next hit has to check the table again.
	f.deliver(node, revocationOf("bob"))
	for _, mu := range []*sync.Mutex{&f.state.mu, &f.cache.mu, &f.calls.mu, &f.watches.mu, &f.logger.mu} {
		mu.Lock()
		defer mu.Unlock()
	}
	f.expect("alice", nil)
}

func TestTheCacheKeyCoversTheWholeToken(t *testing.T) {
	for _, length := range []int{1, 256, 257, 5000} {
		token := strings.Repeat("x", length-1) + "y"
		expectEqual(t, "digest", hashToken(token), sha256.Sum256([]byte(token)))
	}
}

func TestCountersLoseNothingUnderContention(t *testing.T) {
	c := newCounter()
	var group sync.WaitGroup
	for range 8 {
		group.Add(1)
		go func() {
			defer group.Done()
			for range 2000 {
				c.increment()
			}
		}()
	}
	group.Wait()
	expectEqual(t, "total", c.total(), 16_000)
}

// With -cpu 1,2,4, the time per hit falls in proportion to the number of cores, also if all of them use one token.
func BenchmarkParallelHits(b *testing.B) {
	for _, count := range []int{1, 200} {
		b.Run(fmt.Sprint("tokens=", count), func(b *testing.B) {
			f, tokens := cachedTokens(b, count)
			options := []Option{Scopes("read")}
			b.ReportAllocs()
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				for i := 0; pb.Next(); i++ {
					if _, err := f.Verify(context.Background(), tokens[i%count], options...); err != nil {
						b.Error(err)
						return
					}
				}
			})
		})
	}
}

func BenchmarkMiddleware(b *testing.B) {
	f, tokens := cachedTokens(b, 1)
	handler := RequireToken(f.Mesh)(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	request, response := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
	request.Header.Set("Authorization", "Bearer "+tokens[0])
	b.ReportAllocs()
	for b.Loop() {
		handler.ServeHTTP(response, request)
	}
	expectEqual(b, "status", response.Code, http.StatusOK)
}
