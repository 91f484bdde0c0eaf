package authmesh

import (
	"context"
	"fmt"
	"net/http"
	"runtime"
	"testing"
	"time"
)

func (f *fixture) watchCount() int {
	f.watches.mu.Lock()
	defer f.watches.mu.Unlock()
	return len(f.watches.all)
}

func TestAWatchEndsWhenItsTokenIsRevoked(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	alice, bob, carol := f.watch("alice"), f.watch("bob"), f.watch("carol")
	claims, _ := FromContext(alice)
	expectEqual(t, "subject", claims.Subject(), "alice")
	f.deliver(node, revocationOf("alice"))
	expectEnd(t, alice, ErrRevoked)

	byClaim := revocationOf("/org=bob")
	byClaim["claims"] = []string{"/org"}
	f.deliver(node, byClaim)
	expectEnd(t, bob, ErrRevoked)
	expectEqual(t, "the error of another watch", carol.Err(), nil)
	expectEqual(t, "a new watch is cancelled", f.watch("alice").Err(), context.Canceled)
}

func TestAWatchSurvivesOutagesAndEndsWithARejection(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(replyWith(object{"ttl_ms": 5}))
	watch := f.watch("alice", WhenBlind(Deny()))
	for _, s := range []script{respond(502, ""), respond(401, ""), replyWith(object{"ttl_ms": 0})} {
		node.setVerify(s)
		f.advance(time.Second)
		node.awaitCalls(t, len(node.calls())+2)
		expectEqual(t, "error", watch.Err(), nil)
	}
	node.setVerify(inactive("inactive"))
	expectEnd(t, watch, ErrRevoked)
}

func TestAWatchEndsAtExpiryWhileItsNodeHangs(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(func(w http.ResponseWriter, r *http.Request, reply object) {
		node.setVerify(hang)
		replyWith(object{"ttl_ms": 0, "expires_in_ms": 30})(w, r, reply)
	})
	expectEnd(t, f.watch("alice"), errExpired)
}

func TestAWatchLastsThroughTheLeeway(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(func(w http.ResponseWriter, r *http.Request, reply object) {
		node.setVerify(replyWith(object{"active": false, "reason": "revoked"}))
		replyWith(object{"ttl_ms": 0, "expires_in_ms": 0, "leeway_ms": 200_000})(w, r, reply)
	})
	expectEnd(t, f.watch("alice"), ErrRevoked)
}

func TestTheRetriesOfAWatchSlowDown(t *testing.T) {
	w := &watch{retryDelay: time.Second}
	var delays []time.Duration
	for range 6 {
		w.retryLater()
		w.refreshTimer.Stop()
		delays = append(delays, w.retryDelay)
	}
	expectEqual(t, "delays", fmt.Sprint(delays), "[2s 4s 8s 16s 30s 30s]")
}

func TestWatchesNeedNoGoroutineAndLeaveNothingBehind(t *testing.T) {
	f := followNode(t, newNode(t))
	before := runtime.NumGoroutine()
	parent, cancel := context.WithCancel(t.Context())
	var stop context.CancelFunc
	for range 1000 {
		_, stop = f.Watch(parent, "alice")
	}
	if added := runtime.NumGoroutine() - before; added > 100 {
		t.Fatalf("1,000 watches have started %d goroutines", added)
	}
	stop()
	expectEqual(t, "watches", f.watchCount(), 999)
	cancel()
	eventually(t, "no watch is left", func() bool { return f.watchCount() == 0 })
}

func TestDueWatchesLeaveConnectionsForRequests(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	const count = 2 * maxConnections
	for i := range count {
		f.watch(fmt.Sprint("alice.", i))
	}
	node.setVerify(hang)
	f.deliver(node, object{"claims": []string{"/org"}})
	node.awaitCalls(t, count+maxRefreshes)
	node.setVerify(replyWith(nil))
	f.expect("bob", nil)
	expectEqual(t, "calls", len(node.calls()), count+maxRefreshes+1)
}
