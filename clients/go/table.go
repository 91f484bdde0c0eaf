package authmesh

import (
	"encoding/json"
	"errors"
	"math"
	"slices"
	"sync"
)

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

// A markSet holds revocations. The method covers takes no lock. All other uses need the lock of the state.
type markSet struct {
	byName sync.Map // string to []mark, which is replaced instead of modified
	size   int
}

func (s *markSet) named(name string) []mark {
	value, _ := s.byName.Load(name)
	marks, _ := value.([]mark)
	return marks
}

func (s *markSet) covers(v *verdict) bool {
	for _, name := range v.names {
		for _, m := range s.named(name) {
			if m.covers(v) {
				return true
			}
		}
	}
	return false
}

// add merges marks into the set, and reports whether the set now covers more tokens.
func (s *markSet) add(marks []mark) (coversMore bool) {
	for _, m := range marks {
		known := slices.Clone(s.named(m.name))
		i := slices.IndexFunc(known, func(other mark) bool { return other.condition == m.condition })
		if i < 0 {
			known = append(known, m)
			s.size++
			coversMore = true
		} else {
			coversMore = coversMore || m.notBefore > known[i].notBefore
			known[i].notBefore = max(known[i].notBefore, m.notBefore)
			known[i].expires = max(known[i].expires, m.expires)
		}
		s.byName.Store(m.name, known)
	}
	return coversMore
}

func (s *markSet) deleteFunc(shouldDelete func(mark) bool) {
	for name, value := range s.byName.Range {
		marks := value.([]mark)
		if !slices.ContainsFunc(marks, shouldDelete) {
			continue
		}
		kept := slices.DeleteFunc(slices.Clone(marks), shouldDelete)
		s.size -= len(marks) - len(kept)
		if len(kept) == 0 {
			s.byName.Delete(name)
		} else {
			s.byName.Store(name, kept)
		}
	}
}

// A message is one event of the stream. The node applies the rules for lifetimes, so they are not read.
type message struct {
	Key       string       `json:"key"`
	Issuers   []issuerRule `json:"issuers"`
	Past      int64        `json:"past"`
	Marks     []mark       `json:"marks"`
	Pointers  []string     `json:"claims"`
	Withdrawn []string     `json:"withdrawn"`
	Cursor    string       `json:"cursor"`
	Until     *float64     `json:"until"`
}

// A table holds the revocations of one cluster. Lookups read only key and marks, and find the rest in a view.
type table struct {
	key   string
	marks markSet
	// pointers lead to the claims by which tokens have been revoked. Views share the slice, so it only grows.
	pointers []string
	// withdrawn has the names of revoked signing keys that are no longer in the JWKS.
	withdrawn   []string
	issuers     []issuerRule
	prunedUntil int64
	cursor      string
}

// apply reports whether the message can affect a verdict.
func (t *table) apply(msg *message) (hasChanged bool) {
	if msg.Past > t.prunedUntil {
		t.prunedUntil = msg.Past
		t.marks.deleteFunc(func(m mark) bool { return m.expires <= msg.Past })
	}
	hasChanged = t.marks.add(msg.Marks)
	for _, pointer := range msg.Pointers {
		if !slices.Contains(t.pointers, pointer) {
			t.pointers = append(t.pointers, pointer)
			hasChanged = true
		}
	}
	if msg.Withdrawn != nil && !slices.Equal(msg.Withdrawn, t.withdrawn) {
		t.withdrawn = msg.Withdrawn
		hasChanged = true
	}
	if msg.Issuers != nil {
		t.issuers = msg.Issuers
	}
	if msg.Cursor != "" {
		t.cursor = msg.Cursor
	}
	return hasChanged
}
