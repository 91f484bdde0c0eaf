package authmesh

import (
	"fmt"
	"testing"
	"time"
)

// setTags returns just after the mesh has applied the tags.
func (f *fixture) setTags(n *scriptedNode, tags ...string) {
	f.t.Helper()
	f.deliver(n, object{"tags": append([]string{}, tags...)})
	f.advance(1)
}

// expectHits verifies a valid token once for each element of want, which says whether the lookup is a hit.
func (f *fixture) expectHits(token string, want ...bool) {
	f.t.Helper()
	for i, isHit := range want {
		before := f.Status().Hits
		f.expect(token, nil)
		expectEqual(f.t, fmt.Sprintf("lookup %d of %s is a hit", i, token), f.Status().Hits > before, isHit)
	}
}

func TestOnlyAListedTagExtendsAVerdict(t *testing.T) {
	node := newNode(t, withTags("a"))
	f := followNode(t, node)
	f.expect("listed", nil)
	f.expect("listed", nil, MaxAge(2*time.Minute))
	node.setVerify(replyWith(object{"tag": "b"}))
	f.expect("unlisted", nil)
	f.expect("listed-later", nil)

	f.advance(time.Hour - 2)
	f.expectHits("listed", true)
	f.expectHits("unlisted", false, true)
	f.setTags(node, "a", "b")
	f.expectHits("listed-later", true)
	node.setVerify(hangUp)
	f.expect("listed", ErrUnavailable, MaxAge(2*time.Minute))
	f.advance(1)
	f.expect("listed", ErrUnavailable)
}

func TestARemovedTagWithdrawsItsVerdictsAndTheUnlistedOnes(t *testing.T) {
	node := newNode(t, withTags("stays", "leaves"))
	f := followNode(t, node)
	for _, tag := range []string{"stays", "leaves", "unlisted"} {
		node.setVerify(replyWith(object{"tag": tag}))
		f.expect(tag, nil)
	}
	f.setTags(node, "stays")
	// The node that responds may lag behind the stream's node.
	f.expectHits("lagging", false, false)
	f.advance(maxNodeLag)
	f.expectHits("lagging", false, true)

	node.setVerify(hangUp)
	f.expectHits("stays", true)
	f.expect("unlisted", ErrUnavailable)
	f.expect("leaves", ErrUnavailable)
	f.setTags(node, "stays", "leaves")
	f.expect("leaves", ErrUnavailable)
}

func TestAnEmptyListTurnsTheCacheOff(t *testing.T) {
	t.Parallel()
	first := newNode(t)
	f := followNode(t, first)
	f.setTags(first, "a")
	f.expect("alice", nil)
	f.setTags(first)
	f.deliver(first, object{"until": longLease.Milliseconds()})
	f.advance(2 * maxNodeLag)
	f.expectHits("alice", false, false)
	f.setTags(first, "a")
	f.expectHits("alice", false, true)
}

func TestOnlyTheRequestsFromBeforeARemovalUseACallFromBefore(t *testing.T) {
	node := newNode(t, withTags("a"))
	f := followNode(t, node)
	held, release := hold()
	node.setVerify(held)
	before := f.begin(t.Context(), "alice")
	node.awaitCalls(t, 1)
	f.setTags(node, "b")
	node.setVerify(inactive("unknown_key"))
	f.expect("alice", ErrInvalid)
	release()
	expectResult(t, before, nil)
	expectEqual(t, "cached", f.Status().Cached, 0)
}

func TestTagsDoNotStretchAnOutage(t *testing.T) {
	const lease = 10 * time.Minute
	node := newNode(t, withTags("a"), withLease(lease))
	f := followNode(t, node)
	f.expect("alice", nil)
	node.setVerify(hangUp)
	f.advance(lease + tagGrace - 1)
	f.expectHits("alice", true)
	f.advance(1 + maxOverdue)
	f.expectHits("alice", false)
	f.advance(1)
	f.expect("alice", ErrUnavailable)
	f.sweep()
	f.deliver(node, object{"until": longLease.Milliseconds()})
	f.expectHits("alice", true)
}

func TestAMoveKeepsTheVerdictsButAStartingNodeConfirmsNoTags(t *testing.T) {
	t.Parallel()
	const lease = 10 * time.Minute
	f, first, second := followTwo(t, withTags("a"), withLease(lease))
	f.expect("alice", nil)
	f.advance(lease)
	f.moveStream(first, second)
	f.advance(lease)
	first.locked(func() { first.tags = nil })
	f.moveStream(second, first)
	f.expectHits("alice", true)
	f.advance(tagGrace)
	f.expectHits("alice", false)
}

func TestAWatchVerifiesAgainWhenItsTagIsRemoved(t *testing.T) {
	node := newNode(t, withTags("a"))
	f := followNode(t, node, func(_ *Config, t *timing) { t.firstRetry = never })
	watch := f.watch("alice")
	node.setVerify(inactive("unknown_key"))
	f.setTags(node, "b")
	expectEnd(t, watch, ErrInvalid)
}

func TestAnIdleCacheLosesWhatItCanNeverServeAgain(t *testing.T) {
	node := newNode(t, withTags("a"))
	f := followNode(t, node, func(_ *Config, t *timing) { t.sweep = time.Millisecond })
	awaitSize := func(size int) {
		t.Helper()
		eventually(t, fmt.Sprint(size, " are cached"), func() bool { return f.Status().Cached == size })
	}
	f.expect("lasting", nil)
	f.expect("lasting", nil, MaxAge(time.Minute))
	node.setVerify(replyWith(object{"tag_ttl_ms": 60_000}))
	f.expect("opaque", nil)
	node.setVerify(replyWith(object{"expires_in_ms": 1000}))
	f.expect("expiring", nil)
	f.advance(time.Minute)
	awaitSize(2)
	f.advance(maxOverdue + 1)
	awaitSize(1)
	f.setTags(node, "b")
	awaitSize(0)
}

func TestOneSweepReachesEverySlice(t *testing.T) {
	c := newCache(defaultCacheSize)
	for i := range int64(3 * (sweepSlice + 1)) {
		c.put(&verdict{cacheKey: cacheKey{digest: hashToken(fmt.Sprint(i))}, issuedAt: i})
	}
	c.sweep(func(v *verdict) bool { return v.issuedAt%3 != 1 })
	expectEqual(t, "size", c.size(), sweepSlice+1)
}
