package authmesh

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/iotest"
	"time"
)

// A streamModel is the plainest reading of a stream. It keeps every revocation in a map by its name and condition.
type streamModel struct {
	key      string
	isLoaded bool
	lease    time.Duration
	past     int64
	marks    map[[2]string]mark
	tags     []string
}

func readModel(stream []byte) streamModel {
	s := streamModel{marks: map[[2]string]mark{}}
	lines := bytes.Split(stream, []byte("\n"))
	for _, line := range lines[:len(lines)-1] {
		var msg message
		if !bytes.HasPrefix(line, []byte("data:")) {
			continue
		}
		if json.Unmarshal(line[len("data:"):], &msg) != nil || len(msg.Tags) > maxTags || s.key+msg.Key == "" {
			break
		}
		s.apply(msg)
	}
	return s
}

func (s *streamModel) apply(msg message) {
	if s.key == "" {
		s.key = msg.Key
	}
	if msg.Past > s.past {
		s.past = msg.Past
		maps.DeleteFunc(s.marks, func(_ [2]string, m mark) bool { return m.expires <= s.past })
	}
	for _, m := range msg.Marks {
		id := [2]string{m.name, m.condition}
		if known, ok := s.marks[id]; ok {
			m.notBefore = max(m.notBefore, known.notBefore)
			m.expires = max(m.expires, known.expires)
		}
		s.marks[id] = m
	}
	if msg.Tags != nil {
		s.tags = slices.Compact(slices.Sorted(slices.Values(msg.Tags)))
	}
	if msg.Until != nil {
		s.isLoaded = true
		s.lease = max(s.lease, fromMilliseconds(*msg.Until))
	}
}

// render turns every three bytes into a valid message, because few mutations of JSON are valid.
func render(script []byte) (stream []byte) {
	for b := script; len(b) >= 3; b = b[3:] {
		condition := []string{"", "+0", "-1"}[b[0]/32%3]
		msg := object{"key": "key", "marks": [][]any{{fmt.Sprint(b[0] % 32), b[1], b[2], condition}}}
		if b[0] >= 224 {
			msg = object{"key": "key", "past": b[1], "until": b[2], "tags": []string{"a", "b", "c"}[b[0]%4:]}
		}
		data, _ := json.Marshal(msg)
		stream = fmt.Appendf(stream, "data: %s\n\n", data)
	}
	return stream
}

// Whatever bytes arrive, in whatever pieces, the mesh has exactly the revocations, the tags and the lease of the
// complete messages before the first malformed one. So no lease ever vouches for a revocation that was skipped.
func FuzzStream(f *testing.F) {
	var recorded []byte
	for _, msg := range readVectors[[]object](f, "messages") {
		data, _ := json.Marshal(msg)
		recorded = fmt.Appendf(recorded, "data: %s\n\n", data)
	}
	f.Add(append(recorded, "data: {\"until\":3000}\n\n"...), []byte{})
	for _, rest := range []string{
		`{"marks":[["a",1,10],["a",null,11,"-b"],["c",1,11],["c",2,5]],"until":0}` + "\ndata: {\"past\":9}\n",
		`{"tags":["a","b"],"until":3000}` + "\r\n: comment\ndata: {\"tags\":[]}\ndata: {\"until\":4000}",
		`{"marks":[["a"]]}` + "\ndata: {\"until\":3000}\n",
	} {
		f.Add([]byte("data: {\"key\":\"key\"}\n\ndata: {}\n\ndata: "+rest), make([]byte, 12))
	}
	// A script has an effect only once it grants a lease.
	f.Add([]byte{}, []byte{1, 5, 20, 2, 6, 30, 33, 7, 40, 224, 10, 100})
	f.Fuzz(func(t *testing.T, raw, script []byte) {
		stream := append(render(script), raw...)
		if len(stream) >= maxMessageBytes {
			t.Skip()
		}
		nodes := &nodeList{all: []*node{{}}}
		state := newState(new(clock).now, func() {})
		s := &session{follower: &follower{nodes: nodes, state: state, onFirstLease: func() {}}, node: nodes.all[0]}
		s.receiveAll(t.Context(), iotest.OneByteReader(bytes.NewReader(stream)))

		got, want := state.view.Load(), readModel(stream)
		expectEqual(t, "loaded", got.table != nil, want.isLoaded)
		expectEqual(t, "lease", got.leaseEnd.monotonic, want.lease)
		if !want.isLoaded {
			return
		}
		expectEqual(t, "key", got.table.key, want.key)
		expectEqual(t, "the tags agree", slices.Equal(slices.Sorted(maps.Keys(got.tags.validFrom)), want.tags), true)
		expectEqual(t, "revocations", state.revocationCount(), len(want.marks))
		for m := range got.table.marks.all() {
			expectEqual(t, "revocation", *m, want.marks[[2]string{m.name, m.condition}])
			if v := (&verdict{clusterKey: want.key, names: []string{m.name}, issuedAt: m.notBefore}); m.covers(v) {
				expectEqual(t, "standing", got.check(v), revoked)
			}
		}
	})
}
