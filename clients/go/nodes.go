package authmesh

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// demotionTime is for how long a node goes last after it has failed to respond.
	demotionTime = 5 * time.Second
	// maxMoveTime is for how long a mesh can be blind while its stream moves to a coherent node.
	maxMoveTime = 3 * time.Second
	// maxAttemptsAtOneAddress applies to a single address, which may be that of a load balancer.
	maxAttemptsAtOneAddress = 3
	// streamCheckInterval is how often a slow sign-out checks where the stream is.
	streamCheckInterval = 250 * time.Millisecond
)

type node struct {
	index         int
	baseURL, host string
	authorization string
	// All calls share postHeader, which the transport only reads.
	postHeader http.Header
	// failedAt is nil if the node has responded to the last call.
	failedAt atomic.Pointer[instant]
}

func newAddress(index int, baseURL, host, authorization string) *node {
	return &node{index: index, baseURL: baseURL, host: host, authorization: authorization, postHeader: http.Header{
		"Authorization": {authorization},
		"Content-Type":  {"application/json"},
		// This header is not sent. It lets the transport retry if the node has closed a keep-alive connection.
		"Idempotency-Key": nil,
	}}
}

// A nodeList knows in which order to call the nodes.
type nodeList struct {
	all            []*node
	tls            *tls.Config
	connectTimeout time.Duration
	now            func() instant
	// streaming is the node whose stream grants leases, or nil. lastCoherent is never nil.
	streaming, lastCoherent atomic.Pointer[node]
	// lastStream is the last node that has sent all revocations, even if it is blind. It is never nil.
	lastStream atomic.Pointer[node]
}

func (l *nodeList) after(n *node, steps int) *node { return l.all[(n.index+steps)%len(l.all)] }

// An attempt is the turn of one node in a call.
type attempt struct {
	node *node
	// streaming is where the stream was when the node was chosen.
	streaming *node
	// tried has the nodes of the call's attempts, including this one.
	tried []*node
}

// nextAttempt starts at the node of the stream. Nodes that have just failed to respond go last, in the order of their
// failures. Only a single address is tried twice.
func (l *nodeList) nextAttempt(tried []*node) attempt {
	streaming := l.streaming.Load()
	first := cmp.Or(streaming, l.lastCoherent.Load())
	best := first
	longest := time.Duration(math.MinInt64)
	for i := range l.all {
		n := l.after(first, i)
		sinceFailure := demotionTime
		if failedAt := n.failedAt.Load(); failedAt != nil {
			sinceFailure = min(l.now().since(*failedAt), demotionTime)
		}
		if sinceFailure > longest && !slices.Contains(tried, n) {
			best, longest = n, sinceFailure
		}
	}
	return attempt{node: best, streaming: streaming, tried: append(tried, best)}
}

// hasNext reports whether another attempt is left after this number of attempts, of which the last had the outcome o.
func (l *nodeList) hasNext(attempts int, o outcome, expectsCoherent bool) bool {
	if len(l.all) > 1 {
		return attempts < len(l.all)
	}
	mayDiffer := o == outcomeRefused || o == outcomeUndecided || (o == outcomeBlind && expectsCoherent)
	return mayDiffer && attempts < maxAttemptsAtOneAddress
}

// cancelForBetterNode ends an attempt after minWait, once the stream has moved to an untried node. If the stream was
// there all along, calls to that node have failed. Only the stream tells a frozen node from one that waits for the
// provider.
func (l *nodeList) cancelForBetterNode(ctx context.Context, cancel func(error), a attempt, minWait time.Duration) {
	for wait := minWait; ; wait = streamCheckInterval {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
			if n := l.streaming.Load(); n != nil && n != a.streaming && !slices.Contains(a.tried, n) {
				cancel(errTimeout)
			}
		}
	}
}

// learn lets an attempt affect where the later ones go.
func (l *nodeList) learn(r *response, o outcome, expectsCoherent bool) {
	if o == outcomeNoResponse {
		now := l.now()
		r.node.failedAt.Store(&now)
	} else {
		r.node.failedAt.Store(nil)
	}
	switch {
	case o == outcomeAnswer:
		l.lastCoherent.Store(r.node)
	case o == outcomeTooOld, o == outcomeBlind && !expectsCoherent && r.Receipt == nil:
		// At a wrong address or in a blind cluster, every request is a miss, and would need a new connection.
	case o <= outcomeBlind:
		r.transport.retire()
	}
}

// A nodeCall makes the attempts of one call.
type nodeCall struct {
	kind callKind
	send func(attempt) *response
	// wait repeats a request to which the node has responded that it is pending. Only a verification needs it.
	wait func(pending *response) (*response, error)
}

// callNodes returns the response to use. The error wraps errNoResponse if no node has responded.
func (m *Mesh) callNodes(ctx context.Context, c nodeCall) (*response, error) {
	var best *response
	var bestOutcome outcome
	var failures []string

	a := m.nodes.nextAttempt(nil)
	r := c.send(a)
	for {
		if r.err != nil && ctx.Err() != nil {
			return nil, fmt.Errorf("%w: %w", ErrUnavailable, context.Cause(ctx))
		}

		r.discardIfIncomplete(c.kind)
		blindTime, _ := m.state.view.Load().blindTime(m.timing.now())
		expectsCoherent := blindTime < maxMoveTime
		hasNext := m.nodes.hasNext(len(a.tried), classify(c.kind, r), expectsCoherent)
		o, action := decide(c.kind, r, bestOutcome, hasNext, expectsCoherent)
		m.nodes.learn(r, o, expectsCoherent)

		switch action {
		case actionUse:
			return r, nil
		case actionUseEarlier:
			return best, nil
		case actionWait:
			var err error
			if r, err = c.wait(r); err != nil {
				return nil, err
			}
			continue
		}

		if o >= bestOutcome {
			best, bestOutcome = r, o
		}
		failures = append(failures, r.node.host+": "+r.explain())
		switch {
		case action == actionNext:
			a = m.nodes.nextAttempt(a.tried)
			r = c.send(a)
		case bestOutcome == outcomeNoResponse:
			return nil, fmt.Errorf("%w: %w: %s", ErrUnavailable, errNoResponse, strings.Join(failures, "; "))
		default:
			return nil, best.failure(bestOutcome)
		}
	}
}
