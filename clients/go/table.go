package authmesh

import "slices"

// A message is one event of the stream. The node applies the rules for issuers and lifetimes, so they are not read.
type message struct {
	Key       string   `json:"key"`
	Past      int64    `json:"past"`
	Marks     []mark   `json:"marks"`
	Pointers  []string `json:"claims"`
	Withdrawn []string `json:"withdrawn"`
	Tags      []string `json:"tags"`
	Cursor    string   `json:"cursor"`
	Until     *float64 `json:"until"`
}

func (m *message) grantsLease() bool {
	return m.Until != nil && *m.Until > 0
}

// A table holds the revocations of one cluster. Lookups read only key and marks, and find the rest in a view.
type table struct {
	key   string
	marks markSet
	// pointers lead to the claims by which tokens have been revoked. Views share the slice, so it only grows.
	pointers []string
	// withdrawn has the names of revoked signing keys that are no longer in the JWKS.
	withdrawn   []string
	tags        *tagSet
	prunedUntil int64
	cursor      string
}

// apply reports whether the message can affect a verdict.
func (t *table) apply(msg *message, now instant) (hasChanged bool) {
	if msg.Past > t.prunedUntil {
		t.prunedUntil = msg.Past
		t.marks.deleteFunc(func(m *mark) bool { return m.expires <= msg.Past })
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

	if msg.Cursor != "" {
		t.cursor = msg.Cursor
	}

	before := t.tags
	if msg.Tags != nil {
		t.tags = t.tags.replace(msg.Tags, now)
	}
	return hasChanged || t.tags != before
}
