package authmesh

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

func (f *fixture) awaitCause(part string) {
	f.t.Helper()
	eventually(f.t, "the cause has "+part, func() bool { return strings.Contains(f.Status().Cause, part) })
}

func TestALeaseCountsFromTheRequestOnBothClocks(t *testing.T) {
	node := newNode(t, withLease(3*time.Second))
	f := followNode(t, node)
	f.deliver(node, object{"until": 0})
	f.deliver(node, object{"until": 1000})
	f.advance(3*time.Second - 1)
	expectEqual(t, "coherent after shorter leases", f.Status().Coherent, true)
	f.monotonic.Add(1)
	f.deliver(node, object{"until": 3000})
	expectEqual(t, "coherent after a delayed lease", f.Status().Coherent, false)
	f.deliver(node, object{"until": 6000})
	expectEqual(t, "coherent after a new lease", f.Status().Coherent, true)
	f.wall.Add(int64(time.Minute))
	expectEqual(t, "coherent after a sleep", f.Status().Coherent, false)
	expectEqual(t, "blind since", f.Status().BlindSince.Unix(), 6)
}

func TestBlindnessAndRecoveryAreLogged(t *testing.T) {
	t.Parallel()
	node := newNode(t, withLease(0))
	f := followNode(t, node)
	eventually(t, "the warning is logged", func() bool { return f.timesLogged("cannot prove") == 1 })
	f.advance(reminderInterval)
	eventually(t, "the warning is repeated", func() bool { return f.timesLogged("cannot prove") == 2 })
	f.deliver(node, object{"until": longLease.Milliseconds()})
	eventually(t, "the recovery is logged", func() bool { return f.timesLogged("complete again") == 1 })
}

func TestAStreamResumesAndKeepsItsRevocations(t *testing.T) {
	t.Parallel()
	node := newNode(t)
	f := followNode(t, node)
	f.deliver(node, revocationOf("alice"))
	node.locked(func() { node.history = []object{{"cursor": "resumed"}} })
	node.endStreams()
	eventually(t, "the stream resumes", func() bool { return f.state.cursor() == "resumed" })
	expectEqual(t, "Last-Event-ID", node.streamCursors()[1], node.URL+"/0")
	f.expect("alice", ErrRevoked)
}

func TestAnotherClusterReplacesTableLeaseAndVerdicts(t *testing.T) {
	t.Parallel()
	node := newNode(t)
	f := followNode(t, node)
	f.expect("bob", nil)
	f.deliver(node, revocationOf("alice"))
	node.locked(func() { node.key, node.history, node.lease = "other", nil, 0 })
	node.endStreams()
	eventually(t, "the table is replaced", func() bool { return f.Status().Revocations == 0 })
	expectEqual(t, "coherent", f.Status().Coherent, false)
	f.expect("bob", nil)
	expectEqual(t, "calls", len(node.calls()), 2)
}

func TestExpiredRevocationsAreDeleted(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.deliver(node, object{"marks": [][]any{{"a", 1, 10}, {"a", 1, 11, "-b"}, {"c", 1, 11}, {"c", 1, 5}, {"d", 1, 9}}})
	expectEqual(t, "revocations", f.Status().Revocations, 4)
	f.deliver(node, object{"past": 10})
	expectEqual(t, "revocations", f.Status().Revocations, 2)
}

func TestTheFollowerLeavesABlindNode(t *testing.T) {
	t.Parallel()
	blind, healthy := newNode(t, withLease(0)), newNode(t, withStream(respond(503, "")))
	f := startMesh(t, []string{blind.URL, healthy.URL})
	f.awaitCause("cannot prove")
	healthy.locked(func() { healthy.onStream = nil })
	eventually(t, "the mesh is coherent", func() bool { return f.Status().Coherent })
}

func TestTheFollowerReconnectsIfLeasesStayLate(t *testing.T) {
	t.Parallel()
	node := newNode(t, withLease(500*time.Millisecond))
	f := followNode(t, node)
	f.deliver(node, object{})
	f.advance(maxLateTime)
	node.send(object{"until": 3500})
	eventually(t, "it reconnects", func() bool { return len(node.streamCursors()) > 1 })
}

func TestAFailedStreamNamesItsCause(t *testing.T) {
	t.Parallel()
	const start = "data: {\"key\":\"key\"}\n\n"
	silent := func(w http.ResponseWriter, r *http.Request, _ object) {
		io.WriteString(w, start)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}
	for cause, s := range map[string]script{
		"(wrong secret)":           respond(401, `{"error_description":"wrong secret"}`),
		"(use https?)":             respond(400, "use https\x1b\n"),
		"set server.followers":     respond(404, ""),
		"not a stream of authmesh": respond(200, "data: {}\n\n"),
		"malformed":                respond(200, start+"data: {\"marks\":[[\"a\"]]}\n\n"),
		"ended before":             respond(200, start+"data: {\"until\":3000}"),
		"longer than 1 MiB":        respond(200, strings.Repeat("a", maxMessageBytes+1)),
		"no data arrives":          silent,
	} {
		t.Run(cause, func(t *testing.T) {
			f := startMesh(t, []string{newNode(t, withStream(s)).URL}, func(_ *Config, t *timing) {
				if cause == "no data arrives" {
					t.silence = 100 * time.Millisecond
				}
			})
			f.awaitCause(cause)
			expectEqual(t, "loaded", f.Status().Loaded, false)
		})
	}
}

func TestTheReconnectDelayGrowsAfterAllNodesHaveFailed(t *testing.T) {
	for failures, ms := range map[int]time.Duration{0: 100, 1: 100, 2: 200, 3: 100, 4: 400, 10: 3000, 1000: 3000} {
		expectEqual(t, "delay", reconnectDelay(failures, 2), ms*time.Millisecond)
	}
}
