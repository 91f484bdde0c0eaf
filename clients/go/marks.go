package authmesh

import (
	"encoding/json"
	"errors"
	"hash/maphash"
	"iter"
	"math"
	"slices"
	"sync/atomic"
)

const minSlots = 16

var markSeed = maphash.MakeSeed()

// A mark is one revocation. It covers the tokens that have its name and were issued at or before notBefore.
type mark struct {
	name      string
	notBefore int64
	expires   int64
	// condition is empty, "+NAME" for only the tokens that also have that name, or "-NAME" for all others.
	condition string
}

func (m *mark) UnmarshalJSON(data []byte) error {
	// A notBefore of null covers every time of issue.
	*m = mark{notBefore: math.MaxInt64}
	var notBefore *int64
	fields := []any{&m.name, &notBefore, &m.expires, &m.condition}
	if err := json.Unmarshal(data, &fields); err != nil {
		return err
	}
	if len(fields) < 3 {
		return errors.New("a revocation has too few fields")
	}
	if notBefore != nil {
		m.notBefore = *notBefore
	}
	return nil
}

func (m mark) covers(v *verdict) bool {
	if v.issuedAt > m.notBefore {
		return false
	}
	return m.condition == "" || slices.Contains(v.names, m.condition[1:]) == (m.condition[0] == '+')
}

// A markSet holds revocations in less than half the memory of a [sync.Map]. The method covers takes no lock. All other
// uses need the lock of the state.
type markSet struct {
	slots atomic.Pointer[markSlots]
	size  int
}

// markSlots is a hash table with linear probing that is at most half full. Marks are immutable and no slot is ever
// emptied, so a concurrent lookup misses nothing.
type markSlots []atomic.Pointer[mark]

// find returns the first mark with this name that matches, and its slot. Otherwise, it returns nil and an empty slot.
func (s markSlots) find(name string, matches func(*mark) bool) (*mark, *atomic.Pointer[mark]) {
	for i := int(maphash.String(markSeed, name) % uint64(len(s))); ; i = (i + 1) % len(s) {
		if m := s[i].Load(); m == nil || (m.name == name && matches(m)) {
			return m, &s[i]
		}
	}
}

func (s *markSet) covers(v *verdict) bool {
	slots := s.slots.Load()
	return slots != nil && slices.ContainsFunc(v.names, func(name string) bool {
		m, _ := slots.find(name, func(m *mark) bool { return m.covers(v) })
		return m != nil
	})
}

// add merges marks into the set, and reports whether the set now covers more tokens.
func (s *markSet) add(marks []mark) (coversMore bool) {
	for _, m := range marks {
		if slots := s.slots.Load(); slots == nil || 2*s.size >= len(*slots) {
			s.rebuild(slices.Collect(s.all()))
		}
		known, slot := s.slots.Load().find(m.name, func(other *mark) bool { return other.condition == m.condition })
		coversMore = coversMore || known == nil || m.notBefore > known.notBefore
		if known == nil {
			s.size++
		} else {
			m.notBefore = max(known.notBefore, m.notBefore)
			m.expires = max(known.expires, m.expires)
		}
		slot.Store(&m)
	}
	return coversMore
}

func (s *markSet) deleteFunc(shouldDelete func(*mark) bool) {
	for m := range s.all() {
		if shouldDelete(m) {
			s.rebuild(slices.DeleteFunc(slices.Collect(s.all()), shouldDelete))
			return
		}
	}
}

func (s *markSet) rebuild(marks []*mark) {
	slots := make(markSlots, max(minSlots, 3*len(marks)))
	for _, m := range marks {
		_, slot := slots.find(m.name, func(*mark) bool { return false })
		slot.Store(m)
	}
	s.size = len(marks)
	s.slots.Store(&slots)
}

func (s *markSet) all() iter.Seq[*mark] {
	return func(yield func(*mark) bool) {
		slots := s.slots.Load()
		for i := 0; slots != nil && i < len(*slots); i++ {
			if m := (*slots)[i].Load(); m != nil && !yield(m) {
				return
			}
		}
	}
}
