package authmesh

import (
	"fmt"
	"time"
)

const (
	verifyPath     = "/follow/verify"
	slowVerifyPath = "/follow/verify/slow"
	// These are the times for which a node may wait for an issuer: at first, and once the call is in a slow queue.
	fastWait = 50 * time.Millisecond
	slowWait = 10 * time.Second
)

var errStillPending = fmt.Errorf("%w: the node is still waiting for the issuer", ErrUnavailable)

// A miss verifies one token at the nodes.
//
// Running it on the request's goroutine would save less than 3 % of its CPU time. An aborted request would then have to
// close its connection to the node, so anyone could make the service reconnect at a high rate.
type miss struct {
	mesh    *Mesh
	call    *call
	request verifyRequest
	// held is the queue in which the miss has a connection, or nil.
	held *queue
}

// run waits for a connection, calls the nodes, and updates the cache.
func (x *miss) run(token string, key callKey) (*verdict, error) {
	m := x.mesh
	defer x.release()
	if err := x.acquire(); err != nil {
		return nil, err
	}
	// The outage may have begun during the wait.
	if !m.maySend(x.call) {
		return nil, errStillDown
	}

	x.request = verifyRequest{
		Token:    token,
		Pointers: m.state.view.Load().pointers,
		MaxAge:   toMilliseconds(key.maxAge),
		MaxBlind: toMilliseconds(key.maxBlind),
	}
	r, err := m.callNodes(m.lifetime, nodeCall{kind: verifyCall, send: x.send, wait: x.wait})
	m.recordResult(err)
	m.recordSetup(err)
	if err != nil {
		return nil, err
	}

	if !*r.Active {
		m.cache.deleteToken(key.digest)
		return nil, m.rejection(r)
	}

	v := r.verdict(key.cacheKey, x.request.Pointers)
	if r.sentAt.before(v.deadline) && m.state.view.Load().check(v) == current {
		m.cache.put(v)
	}
	return v, nil
}

func (x *miss) send(a attempt) *response {
	return x.post(a.node, verifyPath, fastWait, x.mesh.timing.shortCall)
}

func (x *miss) wait(pending *response) (*response, error) {
	m := x.mesh
	if x.held == m.calls.fast {
		x.release()
		if err := m.calls.moveToSlowQueue(x.call, pending.WaitsFor); err != nil {
			return nil, err
		}
		if err := x.acquire(); err != nil {
			return nil, err
		}
	}
	r := x.post(pending.node, slowVerifyPath, slowWait, m.timing.longCall)
	if classify(verifyCall, r) == outcomePending {
		return nil, errStillPending
	}
	return r, nil
}

func (x *miss) post(n *node, path string, nodeWait, timeout time.Duration) *response {
	x.request.Timeout = nodeWait.Milliseconds()
	return x.held.post(x.mesh.lifetime, n, path, &x.request, timeout)
}

func (x *miss) acquire() error {
	err := x.call.queue.acquire(x.mesh.lifetime, x.mesh.timing.longCall)
	if err == nil {
		x.held = x.call.queue
	}
	return err
}

func (x *miss) release() {
	if x.held != nil {
		x.held.release()
		x.held = nil
	}
}

func (m *Mesh) rejection(r *response) error {
	description := printable(r.Description)
	reason := ErrInvalid
	switch r.Reason {
	case "revoked", "inactive":
		reason = ErrRevoked
	case "wrong_issuer":
		reason = ErrIssuer
	case "lifetime_too_long":
		reason = ErrLifetime
	}
	switch r.Reason {
	case "wrong_audience", "wrong_issuer", "bound":
		m.logger.warn("authmesh: a token was rejected as "+r.Reason+": check the set-up", "detail", description)
	}
	if description == "" || description == reason.Error() {
		return withCode(reason, r.Reason)
	}
	return withCode(fmt.Errorf("%w: %s", reason, description), r.Reason)
}
