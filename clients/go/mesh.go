package authmesh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"authmesh.invalid/authmesh/internal/policy"
)

var errMeshClosed = fmt.Errorf("%w: %w", ErrUnavailable, ErrClosed)

// A Mesh is a cache of verified tokens that follows the revocations of a cluster. It is safe for concurrent use.
// A process needs only one.
type Mesh struct {
	isClosed atomic.Bool
	timing   timing
	maxBlind policy.Limit
	state    *state
	cache    *cache
	calls    *callGroup
	watches  *watchSet
	logger   *logger
	nodes    *nodeList
	signOuts *pool

	hits, misses, stale *counter

	// lifetime ends with Close, which then waits for the goroutines in background.
	lifetime   context.Context
	end        context.CancelCauseFunc
	background *sync.WaitGroup
}

// Follow returns a mesh, which connects in the background and can be used at once. It fails only if config is invalid.
func Follow(config Config) (*Mesh, error) {
	return follow(config, defaultTiming)
}

func follow(config Config, timing timing) (*Mesh, error) {
	addresses, err := config.parseNodes()
	if err != nil {
		return nil, err
	}
	if config.CacheSize < 0 {
		return nil, errors.New("authmesh: Config.CacheSize is negative")
	}
	nodes := &nodeList{all: addresses, tls: config.TLS.Clone(), now: timing.now}
	nodes.lastCoherent.Store(addresses[timing.firstNode(len(addresses))])
	m := &Mesh{
		timing:     timing,
		maxBlind:   policy.Limit(config.WhenBlind),
		cache:      newCache(cmp.Or(config.CacheSize, defaultCacheSize)),
		calls:      newCallGroup(nodes),
		watches:    newWatchSet(),
		nodes:      nodes,
		signOuts:   newPool(nodes),
		hits:       newCounter(),
		misses:     newCounter(),
		stale:      newCounter(),
		background: new(sync.WaitGroup),
	}
	m.lifetime, m.end = context.WithCancelCause(context.Background())
	m.state = newState(timing.now, m.checkWatches)
	m.logger = newLogger(config.Logger, m.state)

	f := &follower{nodes: nodes, transport: newTransport(config.TLS), state: m.state, silenceTimeout: timing.silence}
	f.transport.DisableKeepAlives = true
	m.spawn(func() {
		f.run(m.lifetime)
		// This also ends an attempt to connect, which outlives its request.
		f.transport.CloseIdleConnections()
	})
	// The log polls the state, because no event announces the end of a lease.
	m.repeat(logInterval, m.logger.logState)
	m.repeat(timing.sweep, m.sweep)
	return m, nil
}

func (m *Mesh) spawn(task func()) {
	m.background.Add(1)
	go func() {
		defer m.background.Done()
		task()
	}()
}

func (m *Mesh) repeat(interval time.Duration, task func()) {
	m.spawn(func() {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case <-m.lifetime.Done():
				return
			case <-ticker.C:
				task()
			}
		}
	})
}

func (m *Mesh) sweep() {
	now := m.timing.now()
	m.cache.sweep(func(v *verdict) bool { return m.state.view.Load().isDead(v, now) })
	m.calls.dropIdleQueues()
}

// Close closes the connections, stops the mesh's goroutines, and cancels all watches. Running and later calls fail with
// [ErrClosed]. Close may be called more than once, and always returns nil.
func (m *Mesh) Close() error {
	// Calls start under this lock, so none starts during the wait.
	m.calls.mu.Lock()
	m.isClosed.Store(true)
	m.end(errMeshClosed)
	m.calls.mu.Unlock()
	m.checkWatches()
	m.background.Wait()
	m.state.endLease()
	m.calls.closeConnections()
	m.signOuts.close()
	return nil
}

// Status describes a mesh, for health checks and metrics.
type Status struct {
	// Loaded says that the revocations have arrived. It stays true during an outage, so it suits a readiness probe.
	Loaded bool `json:"loaded"`
	// Coherent says that a node guarantees that the mesh has every revocation.
	Coherent bool `json:"coherent"`
	// Cause says why the mesh is not coherent.
	Cause string `json:"cause,omitzero"`
	// BlindSince is the time since which the mesh has not been coherent.
	BlindSince time.Time `json:"blind_since,omitzero"`
	// Revocations is the number of revocations in memory.
	Revocations int `json:"revocations"`
	// Hits counts the lookups that the cache has decided.
	Hits uint64 `json:"hits"`
	// Misses counts the lookups that needed a node.
	Misses uint64 `json:"misses"`
	// Stale counts the hits and misses that accepted a token although the mesh or the node was blind or cut off.
	Stale uint64 `json:"stale"`
	// Cached is the number of cached tokens.
	Cached int `json:"cached"`
}

// Status returns the current status. It makes no network call.
func (m *Mesh) Status() Status {
	view, now := m.state.view.Load(), m.timing.now()
	status := Status{
		Loaded:      view.table != nil,
		Coherent:    view.blindTime(now) < 0,
		Revocations: m.state.revocationCount(),
		Hits:        m.hits.total(),
		Misses:      m.misses.total(),
		Stale:       m.stale.total(),
		Cached:      m.cache.size(),
	}
	if !status.Coherent {
		status.BlindSince = now.time().Add(-view.blindTime(now))
		if status.Cause, _ = m.state.cause(); m.isClosed.Load() {
			status.Cause = ErrClosed.Error()
		}
	}
	return status
}
