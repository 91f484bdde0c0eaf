package authmesh

// This file has the watches of event streams that may outlast their token or their mesh. See StreamGrace.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"authmesh.invalid/authmesh/internal/identity"
	"authmesh.invalid/authmesh/internal/ownwatch"
)

const defaultStreamGrace = 5 * time.Minute

var errUnverifiable = fmt.Errorf("%w: its key, its rules or the revoked claims have changed", ErrUnavailable)

// graceOf returns the grace of a watch that the middleware starts through a wrapper of the mesh. If there is one, it
// also returns the verdict that has admitted the request, unless the wrapper has replaced the claims.
func graceOf(ctx context.Context, token string) (time.Duration, *verdict) {
	stream := ownwatch.StreamOf(ctx)
	claims, _ := stream.Claims.(Claims)
	if v := claims.orEmpty().origin; stream.Grace > 0 && v != nil && v.cacheKey.digest == hashToken(token) {
		return stream.Grace, v
	}
	return stream.Grace, nil
}

func startsGrace(err error) bool { return CodeOf(err) == "expired" || errors.Is(err, ErrClosed) }

// endAfterGrace counts from the token's expiry, from Close or from now, whichever is first.
func (w *watch) endAfterGrace(cause error) {
	if w.isInGrace || w.ctx.Err() != nil {
		return
	}
	now := w.mesh.timing.now()
	elapsed := max(now.since(w.verdict.validUntil()), 0)
	if w.mesh.isClosed.Load() {
		elapsed = max(elapsed, now.since(w.mesh.closedAt))
	}
	if elapsed >= w.grace {
		w.end(cause)
		return
	}
	w.isInGrace = true
	w.refreshTimer.Stop()
	w.expiryTimer.Stop()
	w.expiryTimer = time.AfterFunc(w.grace-elapsed, func() { w.lockAndEnd(cause) })
	w.check(w.mesh.state.view.Load())
}

// needsNode reports whether only a node could tell that the verdict still holds. During the grace, none can.
func (w *watch) needsNode(view *view) bool {
	v := w.verdict
	mayCover := func(pointer string) bool {
		return !slices.Contains(v.pointers, pointer) &&
			identity.ResolvePointer(v.claims.orEmpty().values(), pointer) != nil
	}
	hasLostTag := w.wasTagListed && len(view.tags.validFrom) > 0 && !view.tags.lists(v.tag)
	isOtherCluster := view.table != nil && view.table.key != v.clusterKey
	return hasLostTag || isOtherCluster || slices.ContainsFunc(view.pointers, mayCover)
}

// followWhileNeeded keeps the stream of revocations open while the mesh is open or has watches. A request that was
// admitted before Close may start its watch afterwards. The caller holds the lock of the watches.
func (m *Mesh) followWhileNeeded() {
	m.follower.setRunning(!m.isClosed.Load() || len(m.watches.all) > 0)
}
