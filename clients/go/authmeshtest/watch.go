package authmeshtest

import (
	"context"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/internal/ownwatch"
)

type watch struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	grace  time.Duration
}

// Watch is like [authmesh.Mesh.Watch].
func (m *Mesh) Watch(
	ctx context.Context, token string, options ...authmesh.Option,
) (context.Context, context.CancelFunc) {
	ownwatch.Announce(ctx, token)
	ctx, cancel := context.WithCancelCause(ctx)
	w := &watch{ctx: ctx, cancel: cancel, grace: ownwatch.StreamOf(ctx).Grace}

	m.mu.Lock()
	defer m.mu.Unlock()
	t, _ := m.find(token)
	// With a grace, the middleware has admitted the request, and it does not matter if the token has expired since.
	if w.grace == 0 || t == nil || t.isRevoked {
		if _, err := m.verify(token, options); err != nil {
			cancel(err)
			return ctx, func() {}
		}
	}

	t.watches[w] = struct{}{}
	w.endAfterGrace(t.expiry, errExpired)
	w.endAfterGrace(m.closedAt, errClosed)
	context.AfterFunc(ctx, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(t.watches, w)
	})
	return authmesh.NewContext(ctx, t.claims), func() { cancel(nil) }
}

// endAfterGrace does nothing if start is zero.
func (w *watch) endAfterGrace(start time.Time, cause error) {
	switch left := time.Until(start.Add(w.grace)); {
	case start.IsZero():
	case left <= 0:
		w.cancel(cause)
	default:
		timer := time.AfterFunc(left, func() { w.cancel(cause) })
		context.AfterFunc(w.ctx, func() { timer.Stop() })
	}
}
