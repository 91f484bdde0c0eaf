package cache_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"authmesh.invalid/authmesh/cache"
)

const (
	raceRounds      = 30
	readersPerRound = 8
	maxRaceDelay    = 8 * time.Millisecond
)

// A row is a key's source in the database. Its value is its version, so an old value is a smaller one.
type row struct {
	key, tag string
	version  atomic.Int64
	// floor has, for each node, the last version whose invalidation that node has responded to.
	floor [2]atomic.Int64
}

func (r *row) options() cache.Options { return cache.Options{TTL: time.Hour, Tags: []string{r.tag}} }

// A race has one writer, and readers that fill the cache meanwhile.
type race struct {
	t      *testing.T
	random *rand.Rand
	rows   []*row
	nodes  [2]*cache.Namespace[int64]
	// routes[i][j] reads at node i, and sends its fills to node j.
	routes [2][2]*cache.Namespace[int64]

	stored, rejected [2][2]atomic.Int64
	hits             atomic.Int64
}

func newRace(t *testing.T, seed uint64) *race {
	a, b := realNodes(t)
	addresses := []string{a, b}
	f := newFixture(t)
	r := &race{t: t, random: rand.New(rand.NewPCG(seed, 0))}
	for i := range 4 {
		r.rows = append(r.rows, &row{key: fmt.Sprint("key-", i), tag: fmt.Sprint("tag-", i%2)})
	}
	for i := range addresses {
		r.nodes[i] = f.at(addresses[i])
		for j := range addresses {
			reads, fills := proxyTo(t, addresses[i]), proxyTo(t, addresses[j])
			fills.ModifyResponse = func(response *http.Response) error {
				switch response.StatusCode {
				case http.StatusNoContent:
					r.stored[i][j].Add(1)
				case http.StatusPreconditionFailed:
					r.rejected[i][j].Add(1)
				}
				return nil
			}
			byMethod := map[string]http.Handler{http.MethodGet: reads, http.MethodPut: fills}
			r.routes[i][j] = f.at(serve(t, func(w http.ResponseWriter, request *http.Request) {
				byMethod[request.Method].ServeHTTP(w, request)
			}))
		}
	}
	return r
}

// delay varies how the steps overlap. No check depends on it.
func (r *race) delay() time.Duration { return time.Duration(r.random.Int64N(int64(maxRaceDelay))) }

// change updates the target in the database, perhaps with other rows, and then invalidates them at a random node.
func (r *race) change(target *row) (description string) {
	ctx := r.t.Context()
	node := r.random.IntN(len(r.nodes))
	n := r.nodes[node]
	isTarget := func(each *row) bool { return each == target }
	kinds := []struct {
		name       string
		covers     func(*row) bool
		invalidate func() error
	}{
		{"Delete", isTarget, func() error { return n.Delete(ctx, target.key) }},
		{"Set", isTarget, func() error { return n.Set(ctx, target.key, target.version.Load(), target.options()) }},
		{
			"DeleteTagged",
			func(each *row) bool { return each.tag == target.tag },
			func() error { return n.DeleteTagged(ctx, target.tag) },
		},
		{"Clear", func(*row) bool { return true }, func() error { return n.Clear(ctx) }},
	}
	kind := kinds[r.random.IntN(len(kinds))]
	description = fmt.Sprintf("%s of %s at node %d", kind.name, target.key, node)

	for _, each := range r.rows {
		if kind.covers(each) {
			each.version.Add(1)
		}
	}
	// On a busy machine, the cluster may confirm too late.
	eventually(r.t, description+" succeeds", func() bool {
		err := kind.invalidate()
		if !errors.Is(err, cache.ErrUnconfirmed) && !errors.Is(err, cache.ErrUnavailable) {
			expect(r.t, err, nil)
		}
		return err == nil
	})
	for _, each := range r.rows {
		if kind.covers(each) {
			each.floor[node].Store(each.version.Load())
		}
	}
	return description
}

// The stages of a round order some loads around its change. Chance alone would rarely do so on every machine.
type stages struct {
	// loaded waits for the readers that must read their row before the change.
	loaded sync.WaitGroup
	// began is closed just before the change, and ended after its invalidation.
	began, ended chan struct{}
}

// newReader returns a function that reads a row twice.
func (r *race) newReader(target *row, s *stages) func() {
	if r.random.IntN(2) == 0 {
		target = r.rows[r.random.IntN(len(r.rows))]
	}
	node, fillNode := r.random.IntN(len(r.nodes)), r.random.IntN(len(r.nodes))
	pause, loadTime := r.delay(), r.delay()
	// The fill comes at any time, during the invalidation, or after it.
	fillsAfter := []chan struct{}{nil, s.began, s.ended}[r.random.IntN(3)]
	allowChange := func() {}
	if fillsAfter != nil {
		s.loaded.Add(1)
		allowChange = sync.OnceFunc(s.loaded.Done)
	}

	return func() {
		for range 2 {
			time.Sleep(pause)
			floor, isHit := target.floor[node].Load(), true
			load := func(context.Context) (int64, cache.Options, error) {
				isHit = false
				version := target.version.Load()
				allowChange()
				if fillsAfter != nil {
					<-fillsAfter
				}
				time.Sleep(loadTime)
				return version, target.options(), nil
			}
			version, err := r.routes[node][fillNode].GetOrLoad(r.t.Context(), target.key, load)
			allowChange()
			if err != nil || version < floor {
				r.t.Errorf("node %d returned version %d of %s after it had confirmed version %d (error: %v)",
					node, version, target.key, floor, err)
			}
			if isHit {
				r.hits.Add(1)
			}
		}
	}
}

func (r *race) runRound(number int) {
	// The first change makes the readers miss, and the second one races their loads.
	target := r.rows[r.random.IntN(len(r.rows))]
	first := r.change(target)

	s := &stages{began: make(chan struct{}), ended: make(chan struct{})}
	var readers sync.WaitGroup
	for range readersPerRound {
		read := r.newReader(target, s)
		readers.Add(1)
		go func() {
			defer readers.Done()
			read()
		}()
	}
	second := func() string {
		defer readers.Wait()
		defer close(s.ended)
		s.loaded.Wait()
		close(s.began)
		time.Sleep(r.delay())
		return r.change(target)
	}()

	round := fmt.Sprintf("round %d: %s, then %s", number, first, second)
	if r.t.Failed() {
		r.t.Fatal(round)
	}
	// Nothing writes now, so no later invalidation can hide an old value. A node may still have to apply the last one.
	for node, n := range r.nodes {
		for _, each := range r.rows {
			eventually(r.t, fmt.Sprintf("node %d has no old value of %s (%s)", node, each.key, round), func() bool {
				version := get(r.t, n, each.key)
				return version == absent || version == each.version.Load()
			})
		}
	}
}

// The seed, which CACHE_SEED replaces, fixes the steps. The scheduler still varies how they overlap.
func TestNoOldValueOutlivesItsInvalidation(t *testing.T) {
	t.Parallel()
	seed := uint64(1)
	if text := os.Getenv("CACHE_SEED"); text != "" {
		seed = try(strconv.ParseUint(text, 10, 64)).ok(t)
	}
	r := newRace(t, seed)
	for number := range raceRounds {
		r.runRound(number)
	}

	// A cache that stores nothing would pass the rounds.
	t.Logf("seed %d: %d hits", seed, r.hits.Load())
	equal(t, r.hits.Load() >= raceRounds, true)
	for i := range r.routes {
		for j := range r.routes[i] {
			stored, rejected := r.stored[i][j].Load(), r.rejected[i][j].Load()
			t.Logf("misses at node %d, fills at node %d: %d stored, %d rejected", i, j, stored, rejected)
			equal(t, stored > 0 && rejected > 0, true)
		}
	}
}
