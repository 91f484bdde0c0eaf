package authmesh

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"runtime"
	"slices"
	"testing"
	"time"
)

const fleetSize = 8

type arrival struct {
	at   time.Duration
	user int
}

func exponential(random *rand.Rand, mean time.Duration) time.Duration {
	return time.Duration(random.ExpFloat64() * float64(mean))
}

// pages is the traffic of the benchmark "workload": sessions of 10 minutes, with a page of five calls every 20 s. No
// user returns here, which can only lower the hit rate.
func pages(random *rand.Rand) (arrivals []arrival) {
	for user := range 60 {
		start := time.Duration(random.Int64N(int64(time.Hour)))
		end := start + exponential(random, 10*time.Minute)
		for at := start; at < end; at += exponential(random, 20*time.Second) {
			arrivals = append(arrivals, slices.Repeat([]arrival{{at, user}}, 5)...)
		}
	}
	return arrivals
}

// sparse is 100 requests an hour for each user.
func sparse(random *rand.Rand) (arrivals []arrival) {
	for user := range 25 {
		for at := time.Duration(0); at < 3*time.Hour; at += exponential(random, time.Hour/100) {
			arrivals = append(arrivals, arrival{at, user})
		}
	}
	return arrivals
}

// replay sends each request to a random worker, in virtual time, and returns the share of hits. A verdict ends for all
// workers at once, when its lifetime has passed.
func replay(t *testing.T, random *rand.Rand, arrivals []arrival, lifetime time.Duration) float64 {
	var shared clock
	node := newNode(t, withTags("a"))
	node.setVerify(func(w http.ResponseWriter, r *http.Request, reply object) {
		_, expiry := splitToken(reply["names"].([]string)[0])
		left := int64(expiry) - shared.now().monotonic.Milliseconds()
		replyWith(object{"tag_ttl_ms": left, "expires_in_ms": left})(w, r, reply)
	})
	workers := make([]*fixture, fleetSize)
	for i := range workers {
		workers[i] = followNode(t, node, func(_ *Config, t *timing) { t.now = shared.now })
	}
	slices.SortStableFunc(arrivals, func(a, b arrival) int { return cmp.Compare(a.at, b.at) })
	expiries := map[int]time.Duration{}
	for i, a := range arrivals {
		shared.advance(a.at - shared.now().monotonic)
		if a.at >= expiries[a.user] {
			expiries[a.user] = a.at + lifetime
		}
		worker := workers[random.IntN(fleetSize)]
		if i%10 == 0 {
			worker.sweep()
		}
		_, err := worker.Verify(t.Context(), fmt.Sprint(a.user, ".", expiries[a.user].Milliseconds()))
		expectEqual(t, "error", err, nil)
	}
	return 1 - float64(len(node.calls()))/float64(len(arrivals))
}

func TestTheHitRateOfEightWorkersDependsOnTheLifetime(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name     string
		traffic  func(*rand.Rand) []arrival
		lifetime time.Duration
		minShare float64
	}{
		{"pages", pages, time.Hour, 0.9},
		{"pages", pages, 5 * time.Minute, 0.8},
		{"pages", pages, 30 * time.Second, 0.4},
		{"sparse", sparse, time.Hour, 0.9},
		{"sparse", sparse, 5 * time.Minute, 0.35},
		{"sparse", sparse, 30 * time.Second, 0.05},
	} {
		t.Run(fmt.Sprint(c.name, "-", c.lifetime), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(1, 0))
			arrivals := c.traffic(random)
			share := replay(t, random, arrivals, c.lifetime)
			t.Logf("%.1f %% of %d requests are hits", 100*share, len(arrivals))
			if share < c.minShare {
				t.Fail()
			}
		})
	}
}

func heapBytes() int {
	var stats runtime.MemStats
	// A pool keeps its items for one more collection.
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestARevocationTakesAtMost120Bytes(t *testing.T) {
	const count = 10_000
	name := func(i int) string { return fmt.Sprintf("%022d", i) }
	var set markSet
	before := heapBytes()
	for i := range count {
		var m mark
		expectEqual(t, "error", m.UnmarshalJSON(fmt.Appendf(nil, "[%q,1,%d]", name(i), i)), nil)
		set.add([]mark{m})
	}
	size := (heapBytes() - before) / count
	t.Logf("%d bytes for each revocation", size)
	expectEqual(t, "is small enough", size <= 120, true)

	set.deleteFunc(func(m *mark) bool { return m.expires%2 == 0 })
	for i := range count {
		expectEqual(t, name(i), set.covers(&verdict{names: []string{name(i)}}), i%2 == 1)
	}
}
