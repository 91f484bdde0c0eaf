package authmesh

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// maxEarlyMarks bounds the revocations of this process's sign-outs that are kept outside the table.
const maxEarlyMarks = 10_000

// A standing is the result of checking a verdict against the revocations.
type standing int

const (
	current standing = iota
	revoked
	// lacksPointer means that tokens have been revoked by a claim for which the verdict has no names.
	lacksPointer
	// lacksTable means that the revocations of the verdict's cluster are not loaded.
	lacksTable
)

// A view is what a lookup reads from the state, with one atomic load.
//
// A revocation is added to its markSet before the view with the next version is published. A lookup loads the view
// first, so it cannot record a version without having seen that version's revocations.
type view struct {
	version uint64
	// table is nil until a node has sent all revocations.
	table     *table
	pointers  []string
	withdrawn []string
	// early has the sign-outs of this process for which no table was loaded.
	early *markSet
	// leaseEnd is the time until which the table is guaranteed to be complete. It starts as the time of creation.
	leaseEnd instant
	issuers  []issuerRule
}

func (w *view) check(v *verdict) standing {
	if v.checkedVersion.Load() == w.version {
		return current
	}
	isWithdrawn := func(name string) bool { return slices.Contains(w.withdrawn, name) }
	isLacking := func(pointer string) bool { return !slices.Contains(v.pointers, pointer) }
	switch {
	case w.early.covers(v):
		return revoked
	case w.table == nil || w.table.key != v.clusterKey:
		return lacksTable
	case w.table.marks.covers(v) || slices.ContainsFunc(v.names, isWithdrawn):
		return revoked
	case !slices.Equal(w.pointers, v.pointers) && slices.ContainsFunc(w.pointers, isLacking):
		return lacksPointer
	}
	v.checkedVersion.Store(w.version)
	return current
}

// blindTime returns for how long revocations may have been missing. It is negative while the lease lasts.
func (w *view) blindTime(now instant) time.Duration {
	return now.since(w.leaseEnd)
}

// The state is what the mesh has learned from the nodes: the revocations, the lease, and the failures of the stream.
type state struct {
	now func() instant
	// onChange runs without the lock after each change that can affect a verdict.
	onChange func()
	view     atomic.Pointer[view]

	mu sync.Mutex
	// failures has the last failure of each host since the last lease.
	failures map[string]string
}

func newState(now func() instant, onChange func()) *state {
	s := &state{now: now, onChange: onChange, failures: map[string]string{}}
	s.view.Store(&view{version: 1, early: &markSet{}, leaseEnd: now()})
	return s
}

// update publishes the view as edit leaves it. The result of edit says whether verdicts must be checked again.
func (s *state) update(edit func(*view) bool) {
	s.mu.Lock()
	next := *s.view.Load()
	hasChanged := edit(&next)
	if hasChanged {
		next.version++
	}
	s.view.Store(&next)
	s.mu.Unlock()
	if hasChanged {
		s.onChange()
	}
}

// tableFor returns the table for a stream that has started. The table of another cluster stays in use until the new
// one is complete.
func (s *state) tableFor(key string) *table {
	if t := s.view.Load().table; t != nil && t.key == key {
		return t
	}
	return &table{key: key}
}

func (s *state) cursor() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.view.Load().table; t != nil {
		return t.cursor
	}
	return ""
}

// apply adds a message to t. A lease counts from sentAt, the time of the stream's request, so that a message that was
// delayed on its way cannot extend it.
func (s *state) apply(t *table, msg *message, sentAt instant) {
	s.update(func(w *view) bool {
		hasChanged := t.apply(msg)
		if msg.Past > 0 {
			w.early.deleteFunc(func(m mark) bool { return m.expires <= msg.Past })
		}
		now := s.now()
		if w.table != t {
			if msg.Until == nil {
				return false
			}
			w.table, hasChanged = t, true
			// The lease was for the table of another cluster.
			if now.before(w.leaseEnd) {
				w.leaseEnd = now
			}
		}
		w.pointers, w.withdrawn, w.issuers = t.pointers, t.withdrawn, t.issuers
		if msg.Until != nil {
			if end := sentAt.add(fromMilliseconds(*msg.Until)); now.before(end) {
				clear(s.failures)
				if now.since(end) < w.blindTime(now) {
					w.leaseEnd = end
				}
			}
		}
		return hasChanged
	})
}

// applySignOut adds the revocations of a sign-out, which the stream may deliver only later.
func (s *state) applySignOut(key string, marks []mark) {
	s.update(func(w *view) bool {
		if w.table != nil && w.table.key == key {
			w.table.marks.add(marks)
		} else {
			w.early.add(marks)
			trimEarlyMarks(w.early, s.now().time().Unix())
		}
		// Even if the stream was first, its goroutine may not have ended the watches yet.
		return true
	})
}

// trimEarlyMarks makes room in a full set. It deletes the expired marks, and the tenth that expires first.
func trimEarlyMarks(set *markSet, now int64) {
	if set.size <= maxEarlyMarks {
		return
	}
	var all []mark
	for _, marks := range set.byName.Range {
		all = append(all, marks.([]mark)...)
	}
	slices.SortFunc(all, func(a, b mark) int { return cmp.Compare(a.expires, b.expires) })
	oldest := map[mark]bool{}
	for _, m := range all[:len(all)-maxEarlyMarks*9/10] {
		oldest[m] = true
	}
	set.deleteFunc(func(m mark) bool { return m.expires <= now || oldest[m] })
}

func (s *state) endLease() {
	s.update(func(w *view) bool {
		if now := s.now(); now.before(w.leaseEnd) {
			w.leaseEnd = now
		}
		return false
	})
}

func (s *state) revocationCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.view.Load().table; t != nil {
		return t.marks.size
	}
	return 0
}

func (s *state) recordFailure(host string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures[host] = err.Error()
}

func (s *state) clearFailure(host string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.failures, host)
}

// cause says why there is no lease, and whether a connection has failed.
func (s *state) cause() (cause string, hasFailed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var causes []string
	for _, host := range slices.Sorted(maps.Keys(s.failures)) {
		causes = append(causes, host+": "+s.failures[host])
	}
	switch {
	case len(causes) > 0:
		return strings.Join(causes, "; "), true
	case s.view.Load().table == nil:
		return "the revocations are still loading", false
	default:
		return "no lease has arrived in time: the node or the network is slow, or this process was paused", false
	}
}
