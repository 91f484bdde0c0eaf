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
	"authmesh.invalid/authmesh/internal/refusal"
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
	reporter *reporter
	follower *follower

	refreshes *refreshQueue

	hits, misses, stale *counter
	// These are pointers, so that misses and rejections do not write to a cache line that hits read.
	missTime   *atomic.Int64
	rejections *refusal.Counts
	setupError atomic.Pointer[string]

	// lifetime ends with Close, which then waits for the goroutines in background.
	lifetime   context.Context
	end        context.CancelCauseFunc
	background *sync.WaitGroup
	closeOnce  sync.Once
	// closedAt is valid once isClosed is true.
	closedAt instant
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

	nodes := &nodeList{all: addresses, tls: config.TLS.Clone(), connectTimeout: timing.connect, now: timing.now}
	nodes.lastCoherent.Store(addresses[timing.firstNode(len(addresses))])
	nodes.lastStream.Store(nodes.lastCoherent.Load())

	m := &Mesh{
		timing:     timing,
		maxBlind:   policy.Limit(config.WhenBlind),
		cache:      newCache(cmp.Or(config.CacheSize, defaultCacheSize)),
		calls:      newCallGroup(nodes),
		watches:    newWatchSet(),
		nodes:      nodes,
		signOuts:   newPool(nodes),
		refreshes:  &refreshQueue{queue: newQueue(nodes)},
		hits:       newCounter(),
		misses:     newCounter(),
		stale:      newCounter(),
		missTime:   new(atomic.Int64),
		rejections: new(refusal.Counts),
		background: new(sync.WaitGroup),
	}

	m.lifetime, m.end = context.WithCancelCause(context.Background())
	m.state = newState(timing.now, m.checkWatches)
	m.logger = newLogger(config.Logger, m.state)
	m.reporter = newReporter(m)

	m.follower = &follower{
		nodes:          nodes,
		transport:      newTransport(config.TLS, timing.connect),
		state:          m.state,
		silenceTimeout: timing.silence,
		onFirstLease:   m.reporter.onNewStream,
	}
	m.follower.transport.DisableKeepAlives = true
	m.follower.setRunning(true)
	m.spawn(func() { m.reporter.run(m.lifetime) })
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
//
// Close does not wait for event streams that have a [StreamGrace]. The mesh receives revocations until they have ended.
//
// Call it before the process exits. It spends at most 0.5 s on telling a node that this is no failure.
func (m *Mesh) Close() error {
	// Calls start under this lock, so none starts during the wait.
	m.calls.mu.Lock()
	if !m.isClosed.Load() {
		m.closedAt = m.timing.now()
		m.isClosed.Store(true)
	}
	m.end(errMeshClosed)
	m.calls.mu.Unlock()
	m.checkWatches()
	m.releaseFollower()
	m.background.Wait()
	m.closeOnce.Do(m.reporter.close)
	m.state.endLease()
	m.calls.closeConnections()
	m.signOuts.close()
	m.refreshes.queue.close()
	return nil
}

// releaseFollower stops the follower and waits for it, unless a watch still needs it.
func (m *Mesh) releaseFollower() {
	m.watches.mu.Lock()
	m.followWhileNeeded()
	isStopping, stopped := m.follower.stop == nil, m.follower.stopped
	m.watches.mu.Unlock()
	if isStopping {
		<-stopped
	}
}
