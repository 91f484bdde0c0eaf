package authmesh

import (
	"context"
	"fmt"
	"sync"
	"time"

	"authmesh.invalid/authmesh/internal/ownwatch"
	"authmesh.invalid/authmesh/internal/policy"
)

const (
	maxRetryDelay = 30 * time.Second
	// maxRefreshes leaves connections for requests when many watches are due at once.
	maxRefreshes = maxConnections / 2
)

var errExpired = withCode(fmt.Errorf("%w: it has expired", ErrInvalid), "expired")

// Watch verifies a token, and returns a context for a long-lived request such as a WebSocket. The context carries the
// claims for [FromContext]. It is cancelled when the token is revoked or expires, when a node rejects the token on a
// later check, or when the mesh is closed. An outage does not cancel it. [context.Cause] returns an error like those of
// [Mesh.Verify].
//
// If the first verification fails, even because of an outage, the context is already cancelled when Watch returns.
//
// Call the returned function to release the watch. A watch needs no goroutine while it waits.
func (m *Mesh) Watch(ctx context.Context, token string, options ...Option) (context.Context, context.CancelFunc) {
	ownwatch.Announce(ctx, token)
	p := policy.Resolve(m.maxBlind, options)
	v, err := m.verify(ctx, token, &p)
	grace, admitted := graceOf(ctx, token)
	if admitted != nil && startsGrace(err) {
		v, err = admitted, nil
	}
	if err != nil {
		m.countRejection(err)
		ctx, cancel := context.WithCancelCause(ctx)
		cancel(err)
		return ctx, func() {}
	}
	return m.startWatch(ctx, token, &p, v, grace)
}

func (m *Mesh) startWatch(
	ctx context.Context, token string, p *policy.Policy, v *verdict, grace time.Duration,
) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	w := &watch{mesh: m, ctx: ctx, cancel: cancel, token: token, policy: p, grace: grace}
	w.retryDelay = m.timing.firstRetry
	m.watches.mu.Lock()
	m.watches.all[w] = struct{}{}
	w.adopt(v)
	m.followWhileNeeded()
	m.watches.mu.Unlock()
	stop := context.AfterFunc(ctx, func() { w.lockAndEnd(nil) })
	return NewContext(ctx, v.claims), func() {
		stop()
		w.lockAndEnd(nil)
	}
}

type watchSet struct {
	// refreshes has one element for each watch that is verifying its token.
	refreshes chan struct{}

	// mu also guards the fields of each watch.
	mu  sync.Mutex
	all map[*watch]struct{}
}

func newWatchSet() *watchSet {
	return &watchSet{refreshes: make(chan struct{}, maxRefreshes), all: map[*watch]struct{}{}}
}

// checkWatches runs after each change of the revocations, and when the mesh is closed.
func (m *Mesh) checkWatches() {
	m.watches.mu.Lock()
	defer m.watches.mu.Unlock()
	for w := range m.watches.all {
		view := m.state.view.Load()
		switch standing := w.check(view); {
		case standing == lacksPointer, standing == lacksTable:
			w.refreshNow()
		// While the cache is off, every verdict is withdrawn. Each revocation would then refresh all watches.
		case standing == tagWithdrawn && w.tags != view.tags:
			w.tags = view.tags
			w.retryDelay = m.timing.firstRetry
			w.refreshNow()
		}
	}
}

type watch struct {
	mesh   *Mesh
	ctx    context.Context
	cancel context.CancelCauseFunc
	policy *policy.Policy
	grace  time.Duration

	token                     string
	verdict                   *verdict
	refreshTimer, expiryTimer *time.Timer
	retryDelay                time.Duration
	// tags is the last set that the watch has reacted to.
	tags         *tagSet
	wasTagListed bool
	// During the grace, the watch keeps its last verdict, and expiryTimer runs until the end of the grace.
	isInGrace bool
}

// check ends the watch if its token is revoked or the mesh is closed.
func (w *watch) check(view *view) standing {
	standing := view.check(w.verdict)
	w.wasTagListed = w.wasTagListed || view.tags.lists(w.verdict.tag)
	switch {
	case standing == revoked:
		w.end(ErrRevoked)
	case w.isInGrace && w.needsNode(view):
		w.end(errUnverifiable)
	case w.mesh.isClosed.Load():
		w.endAfterGrace(errMeshClosed)
	}
	return standing
}

// adopt sets the timers for a new verdict.
func (w *watch) adopt(v *verdict) {
	view := w.mesh.state.view.Load()
	w.verdict = v
	w.wasTagListed = v.checked.Load()&1 == 1
	w.tags = view.tags
	now := w.mesh.timing.now()
	if w.expiryTimer != nil {
		w.expiryTimer.Stop()
	}
	w.expiryTimer = time.AfterFunc(-now.since(v.validUntil()), func() {
		w.mesh.watches.mu.Lock()
		defer w.mesh.watches.mu.Unlock()
		w.endAfterGrace(errExpired)
	})
	if overdue := view.overdue(v, now); overdue < 0 && !view.tags.withdraws(v) {
		w.retryDelay = w.mesh.timing.firstRetry
		w.refreshTimer = time.AfterFunc(-overdue, w.refresh)
	} else {
		w.retryLater()
	}
	// The revocations may have changed since the lookup.
	if w.check(view) == lacksPointer {
		w.refreshNow()
	}
}

func (w *watch) refreshNow() {
	// Stop fails if the refresh has started, and that checks its own result.
	if w.refreshTimer.Stop() {
		w.refreshTimer.Reset(0)
	}
}

func (w *watch) retryLater() {
	w.refreshTimer = time.AfterFunc(w.retryDelay, w.refresh)
	w.retryDelay = min(2*w.retryDelay, maxRetryDelay)
}

func (w *watch) refresh() {
	set := w.mesh.watches
	select {
	case set.refreshes <- struct{}{}:
	case <-w.ctx.Done():
		return
	}
	set.mu.Lock()
	token := w.token
	v := w.verdict
	set.mu.Unlock()
	var err error
	// Each lease moves the deadline of a verdict with a listed tag.
	if view := w.mesh.state.view.Load(); view.check(v) != current || view.overdue(v, w.mesh.timing.now()) >= 0 {
		v, err = w.mesh.verify(w.ctx, token, w.policy)
	}
	<-set.refreshes

	set.mu.Lock()
	defer set.mu.Unlock()
	switch {
	case w.ctx.Err() != nil:
		w.end(nil)
	case startsGrace(err):
		w.endAfterGrace(err)
	case err != nil && !isOutage(err):
		w.end(err)
	case w.isInGrace:
	// The grace has begun during the call.
	case err == nil:
		w.adopt(v)
	case !w.mesh.timing.now().before(w.verdict.validUntil()):
		// The expiry timer is late if the machine has slept.
		w.endAfterGrace(errExpired)
	default:
		w.retryLater()
	}
}

func (w *watch) end(cause error) {
	w.cancel(cause)
	w.refreshTimer.Stop()
	w.expiryTimer.Stop()
	w.token = ""
	delete(w.mesh.watches.all, w)
	w.mesh.followWhileNeeded()
}

func (w *watch) lockAndEnd(cause error) {
	w.mesh.watches.mu.Lock()
	defer w.mesh.watches.mu.Unlock()
	w.end(cause)
}
