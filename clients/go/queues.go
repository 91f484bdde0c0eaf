package authmesh

import (
	"context"
	"fmt"
	"time"
)

const (
	// maxWaiting bounds the callers in a queue. It also bounds the calls, which can outlive their callers.
	maxWaiting = 1000
	// reservedForCached is added for tokens that were valid before, so that a flood of others cannot lock them out.
	reservedForCached = 250
	// maxSlowQueues bounds the issuers that have a queue of their own. All others share one.
	maxSlowQueues = 16
)

var errOverloaded = fmt.Errorf("%w: too many requests are waiting for a node", ErrUnavailable)

// A queue holds the verifications that share a pool of connections. The lock of the callGroup guards its numbers.
type queue struct {
	*pool
	// connections has one element for each call that uses a connection.
	connections      chan struct{}
	running, waiting int
	// wasUsed says that a call has entered since the last sweep.
	wasUsed bool
}

func newQueue(nodes *nodeList) *queue {
	return &queue{pool: newPool(nodes), connections: make(chan struct{}, maxConnections)}
}

func (q *queue) acquire(ctx context.Context, timeout time.Duration) error {
	select {
	case q.connections <- struct{}{}:
		return nil
	default:
	}
	select {
	case q.connections <- struct{}{}:
		return nil
	case <-time.After(timeout):
		return errOverloaded
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (q *queue) release() { <-q.connections }

// moveToSlowQueue takes a call and its callers out of the way of the calls that need not wait for this issuer.
func (g *callGroup) moveToSlowQueue(c *call, issuer string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isDown = false
	if g.slow[issuer] == nil && len(g.slow) >= maxSlowQueues {
		issuer = ""
	}
	q := g.slow[issuer]
	if q == nil {
		q = newQueue(g.fast.nodes)
		g.slow[issuer] = q
	}
	if max(q.running, q.waiting) >= c.queueLimit {
		return errOverloaded
	}
	c.queue.running--
	c.queue.waiting -= c.waiting
	c.queue = q
	q.running++
	q.waiting += c.waiting
	q.wasUsed = true
	return nil
}

func (g *callGroup) dropIdleQueues() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for issuer, q := range g.slow {
		if q.running == 0 && !q.wasUsed {
			q.close()
			delete(g.slow, issuer)
		}
		q.wasUsed = false
	}
}

func (g *callGroup) closeConnections() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.fast.close()
	for _, q := range g.slow {
		q.close()
	}
}
