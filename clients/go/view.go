package authmesh

import (
	"slices"
	"time"
)

// A standing is the result of checking a verdict against the revocations.
type standing int

const (
	current standing = iota
	revoked
	// lacksPointer means that tokens have been revoked by a claim for which the verdict has no names.
	lacksPointer
	// lacksTable means that the revocations of the verdict's cluster are not loaded.
	lacksTable
	// tagWithdrawn means that the verdict may rest on a key or a rule that is gone, or that the cache was cleared.
	tagWithdrawn
)

// A view is what a lookup reads from the state, with one atomic load.
//
// A revocation is added to its markSet before the view with the next version is published. A lookup loads the view
// first, so it cannot record a version without having seen that version's revocations.
type view struct {
	version uint64
	// leaseEnd is the time until which the table is guaranteed to be complete. It starts as the time of creation.
	leaseEnd instant
	// tagsEnd is the time until which a listed tag extends the life of a verdict.
	tagsEnd instant
	tags    *tagSet
	// table is nil until a node has sent all revocations.
	table     *table
	pointers  []string
	withdrawn []string
	// early has the sign-outs of this process for which no table was loaded.
	early *markSet
	// pastBlindTime is the sum of the gaps between leases.
	pastBlindTime time.Duration
	hasHadLease   bool
}

func (w *view) check(v *verdict) standing {
	if v.checked.Load()>>1 == w.version {
		return current
	}

	isWithdrawn := func(name string) bool { return slices.Contains(w.withdrawn, name) }
	isLacking := func(pointer string) bool { return !slices.Contains(v.pointers, pointer) }
	switch {
	case w.early.covers(v):
		v.wasRevoked.Store(true)
		return revoked
	case w.table == nil || w.table.key != v.clusterKey:
		return lacksTable
	case v.wasRevoked.Load() || w.table.marks.covers(v) || slices.ContainsFunc(v.names, isWithdrawn):
		v.wasRevoked.Store(true)
		return revoked
	case !slices.Equal(w.pointers, v.pointers) && slices.ContainsFunc(w.pointers, isLacking):
		return lacksPointer
	case w.tags.withdraws(v):
		return tagWithdrawn
	case w.tags.lists(v.tag):
		v.checked.Store(w.version<<1 | 1)
	default:
		v.checked.Store(w.version << 1)
	}
	return current
}

// overdue returns the time since the verdict's deadline. It is negative before the deadline.
func (w *view) overdue(v *verdict, now instant) time.Duration {
	checked := v.checked.Load()
	isListed := checked&1 == 1
	if checked>>1 != w.version {
		isListed = w.tags.lists(v.tag)
	}
	if !isListed {
		return now.since(v.deadline)
	}
	return min(now.since(v.deadline), max(now.since(v.deadline)-v.tagExtension, now.since(w.tagsEnd)))
}

// isDead reports whether a cached verdict can never be served again, not even in an outage.
func (w *view) isDead(v *verdict, now instant) bool {
	overdue := now.since(v.deadline) - v.tagExtension
	return !now.before(v.expiry) || overdue > maxOverdue || (v.cacheKey.maxAge.IsSet && overdue >= 0) ||
		w.table.key != v.clusterKey || w.tags.withdraws(v)
}

// blindTime returns for how long revocations may have been missing.
func (w *view) blindTime(now instant) (blindFor time.Duration, isBlind bool) {
	sinceLeaseEnd := now.since(w.leaseEnd)
	return max(sinceLeaseEnd, 0), sinceLeaseEnd >= 0
}

// totalBlindTime uses only the monotonic clock, so that it never falls.
func (w *view) totalBlindTime(now instant) time.Duration {
	if !w.hasHadLease {
		return 0
	}
	return w.pastBlindTime + max(now.monotonic-w.leaseEnd.monotonic, 0)
}
