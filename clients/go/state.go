package authmesh

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// maxEarlyMarks bounds the revocations of this process's sign-outs that are kept outside the table.
const maxEarlyMarks = 10_000

// The state is what the mesh has learned from the nodes: the revocations, the lease, and the failures of the stream.
type state struct {
	now func() instant
	// onChange runs without the lock after each change that can affect a verdict.
	onChange func()
	view     atomic.Pointer[view]

	mu sync.Mutex
	// failures has the last failure of each host since the last lease.
	failures map[string]string
	// isClosed keeps a stream that outlasts the mesh from making it coherent again.
	isClosed bool
}

func newState(now func() instant, onChange func()) *state {
	s := &state{now: now, onChange: onChange, failures: map[string]string{}}
	s.view.Store(&view{version: 1, early: &markSet{}, leaseEnd: now(), tagsEnd: now(), tags: noTags})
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
	switch t := s.view.Load().table; {
	case t == nil:
		return &table{key: key, tags: noTags}
	case t.key != key:
		// If the mesh has followed this cluster before, the verdicts from then must not come back to life.
		return &table{key: key, tags: &tagSet{lastRemoval: s.now().monotonic}}
	default:
		return t
	}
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
// delayed on its way cannot extend it. hasTags says that the stream has sent tags.
func (s *state) apply(t *table, msg *message, sentAt instant, hasTags bool) {
	s.update(func(w *view) bool {
		now := s.now()
		hasChanged := t.apply(msg, now)
		if msg.Past > 0 {
			w.early.deleteFunc(func(m *mark) bool { return m.expires <= msg.Past })
		}

		if w.table != t {
			if msg.Until == nil {
				return false
			}
			w.table, hasChanged = t, true
			// The lease was for the table of another cluster.
			w.tagsEnd = now
			if now.before(w.leaseEnd) {
				w.leaseEnd = now
			}
		}
		w.pointers, w.withdrawn, w.tags = t.pointers, t.withdrawn, t.tags

		if msg.Until != nil && !s.isClosed {
			if end := sentAt.add(fromMilliseconds(*msg.Until)); now.before(end) {
				clear(s.failures)
				w.extendLease(end, now)
				if hasTags {
					w.tagsEnd = end.add(tagGrace)
				}
			}
		}
		return hasChanged
	})
}

// extendLease ignores a lease that ends before the current one.
func (w *view) extendLease(end, now instant) {
	if now.since(end) < now.since(w.leaseEnd) {
		w.pastBlindTime = w.totalBlindTime(now)
		w.hasHadLease = true
		w.leaseEnd = end
	}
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
	all := slices.SortedFunc(set.all(), func(a, b *mark) int { return cmp.Compare(b.expires, a.expires) })
	set.rebuild(slices.DeleteFunc(all[:maxEarlyMarks*9/10], func(m *mark) bool { return m.expires <= now }))
}

func (s *state) endLease() {
	s.update(func(w *view) bool {
		s.isClosed = true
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
