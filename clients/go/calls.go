package authmesh

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"authmesh.invalid/authmesh/internal/policy"
)

// probeInterval is the pause between calls while no node responds.
const probeInterval = time.Second

var errStillDown = fmt.Errorf("%w: %w", ErrUnavailable, errNoResponse)

// Misses share a call if their keys are equal.
type callKey struct {
	cacheKey
	maxBlind policy.Limit
	// A request that arrives after a tag was removed must not get the response to a call from before.
	tags *tagSet
}

type call struct {
	done    chan struct{}
	verdict *verdict
	err     error

	// The lock of the callGroup guards these fields. Only the call's own goroutine changes the queue.
	queue               *queue
	waiting, queueLimit int
}

// A callGroup holds the running verifications.
type callGroup struct {
	// Every call starts in the fast queue.
	fast *queue
	// idleWorkers goroutines are receiving from tasks.
	tasks       chan func()
	idleWorkers atomic.Int32

	mu     sync.Mutex
	shared map[callKey]*call
	// slow has a queue for each issuer that the nodes are waiting for.
	slow map[string]*queue
	// isDown says that the last call reached no node.
	isDown bool
	// probe is the one call that runs during an outage.
	probe     *call
	nextProbe instant
}

func newCallGroup(nodes *nodeList) *callGroup {
	return &callGroup{
		fast:   newQueue(nodes),
		tasks:  make(chan func()),
		shared: map[callKey]*call{},
		slow:   map[string]*queue{},
	}
}

// awaitCall starts or joins a call. The call does not end with ctx, because other callers may be waiting for it.
func (m *Mesh) awaitCall(ctx context.Context, token string, key callKey, hasOverdueVerdict bool) (*verdict, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	c, err := m.joinCall(token, key, hasOverdueVerdict)
	if err != nil {
		m.logCallError(err)
		return nil, err
	}
	defer func() {
		m.calls.mu.Lock()
		defer m.calls.mu.Unlock()
		c.waiting--
		c.queue.waiting--
	}()
	select {
	case <-c.done:
		return c.verdict, c.err
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, ctx.Err())
	}
}

func (m *Mesh) joinCall(token string, key callKey, hasOverdueVerdict bool) (*call, error) {
	g := m.calls
	g.mu.Lock()
	defer g.mu.Unlock()

	c := g.shared[key]
	limit := maxWaiting
	if m.cache.get(key.cacheKey) != nil {
		limit += reservedForCached
	}

	isProbe := m.isCutOff()
	switch {
	case m.isClosed.Load():
		return nil, errMeshClosed
	case isProbe && (c != nil || g.probe != nil || m.timing.now().before(g.nextProbe)):
		return nil, errStillDown
	case c != nil && c.queue.waiting >= limit, c == nil && max(g.fast.running, g.fast.waiting) >= limit:
		return nil, errOverloaded
	case c == nil:
		c = m.startCall(token, key, limit)
	}

	if isProbe {
		g.probe = c
		g.nextProbe = m.timing.now().add(probeInterval)
		// Only the caller that starts a probe waits for it, and only if it would otherwise be rejected.
		if hasOverdueVerdict {
			return nil, errStillDown
		}
	}

	c.waiting++
	c.queue.waiting++
	return c, nil
}

// startCall needs the lock of the calls.
func (m *Mesh) startCall(token string, key callKey, queueLimit int) *call {
	g := m.calls
	c := &call{done: make(chan struct{}), queue: g.fast, queueLimit: queueLimit}
	c.queue.running++
	// With a maximum age of 0, a call that has already been sent is too old.
	if key.maxAge.Allows(0) {
		g.shared[key] = c
	}
	m.dispatch(func() {
		c.verdict, c.err = m.runCall(c, token, key)
		g.mu.Lock()
		c.queue.running--
		delete(g.shared, key)
		if g.probe == c {
			g.probe = nil
		}
		g.mu.Unlock()
		close(c.done)
	})
	return c
}

// dispatch reuses goroutines, because growing a new stack takes a twentieth of a miss's CPU time.
func (m *Mesh) dispatch(task func()) {
	select {
	case m.calls.tasks <- task:
	default:
		m.spawn(func() {
			for task != nil {
				task()
				// An idle goroutine must not hold on to the token.
				task = nil
				if m.calls.idleWorkers.Add(1) <= maxConnections {
					select {
					case task = <-m.calls.tasks:
					case <-m.lifetime.Done():
					}
				}
				m.calls.idleWorkers.Add(-1)
			}
		})
	}
}

func (m *Mesh) runCall(c *call, token string, key callKey) (*verdict, error) {
	v, err := (&miss{mesh: m, call: c}).run(token, key)
	if m.isClosed.Load() {
		return nil, errMeshClosed
	}
	if isOutage(err) {
		m.logCallError(err)
		if !errors.As(err, new(Reason)) {
			err = fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
	}
	return v, err
}

// isCutOff reports whether both the stream and the last call have failed. It needs the lock of the calls.
func (m *Mesh) isCutOff() bool {
	_, isBlind := m.state.view.Load().blindTime(m.timing.now())
	return m.calls.isDown && isBlind
}

func (m *Mesh) maySend(c *call) bool {
	m.calls.mu.Lock()
	defer m.calls.mu.Unlock()
	return m.calls.probe == c || !m.isCutOff()
}

// recordResult takes the error of a call to the nodes, or nil if one has answered.
func (m *Mesh) recordResult(err error) {
	g := m.calls
	g.mu.Lock()
	defer g.mu.Unlock()
	wasDown := g.isDown
	if g.isDown = errors.Is(err, errNoResponse); g.isDown && !wasDown {
		g.nextProbe = m.timing.now().add(probeInterval)
	}
}

func (m *Mesh) logCallError(err error) {
	switch {
	case err == errStillDown || err == errMeshClosed:
	case err == errOverloaded:
		m.logger.warn("authmesh: too many requests are waiting for a node")
	case errors.Is(err, ErrSetup):
		m.logger.warn("authmesh: tokens cannot be verified until the set-up is corrected", "error", err)
	default:
		m.logger.warn("authmesh: a token could not be verified", "error", err)
	}
}
