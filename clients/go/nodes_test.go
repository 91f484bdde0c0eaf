package authmesh

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

var (
	blindVerdict = replyWith(object{"blind": true, "stale": true, "ttl_ms": 0})
	unconfirmed  = replyWith(object{"receipt": object{"state": "unconfirmed", "retryable": true}})
)

func TestDecisionsAgreeWithTheVectors(t *testing.T) {
	outcomes := []string{
		"", "no_response", "too_old", "refused", "undecided", "blind",
		"pending", "invalid", "provider_failed", "answer",
	}
	actions := []string{"fail", "use", "use_earlier", "next", "wait", "cache"}
	kinds := map[string]callKind{"verify": verifyCall, "sign_out": signOutCall}
	for i, v := range readVectors[[]struct {
		Call, Earlier, Outcome, Action string
		Response                       struct {
			Status int
			Body   json.RawMessage
		}
		HasNext         bool `json:"has_next"`
		ExpectsCoherent bool `json:"expects_coherent"`
	}](t, "decisions") {
		var r response
		r.parse(v.Response.Status, v.Response.Body)
		o, a := decide(kinds[v.Call], &r, outcome(slices.Index(outcomes, v.Earlier)), v.HasNext, v.ExpectsCoherent)
		expectEqual(t, fmt.Sprint("decision ", i), outcomes[o]+" "+actions[a], v.Outcome+" "+v.Action)
	}
}

func followTwo(t *testing.T, setUp ...func(*scriptedNode)) (f *fixture, first, second *scriptedNode) {
	first, second = newNode(t, setUp...), newNode(t, setUp...)
	f = startMesh(t, []string{first.URL, second.URL})
	f.awaitTable()
	return f, first, second
}

func TestCallsFollowTheStream(t *testing.T) {
	t.Parallel()
	f, first, second := followTwo(t)
	f.expect("alice", nil)
	f.moveStream(first, second)
	first.setVerify(hang)
	first.setSignOut(hang)
	f.expect("bob", nil)
	f.signOut(SignOutRequest{Subject: "bob"})
}

func TestANodeThatHasNotRespondedGoesLastForAWhile(t *testing.T) {
	f, first, _ := followTwo(t)
	first.setVerify(respond(502, ""))
	f.expect("alice", nil)
	f.expect("bob", nil)
	expectEqual(t, "calls", len(first.calls()), 1)
	f.advance(demotionTime)
	f.expect("carol", nil)
	expectEqual(t, "calls", len(first.calls()), 2)
}

func TestTheNodeThatFailedLastGoesLast(t *testing.T) {
	f, first, second := followTwo(t)
	first.setVerify(respond(401, ""))
	second.setVerify(respond(502, ""))
	f.expect("alice", ErrUnavailable)
	f.advance(time.Second)
	now := f.now()
	f.nodes.all[0].failedAt.Store(&now)
	second.setVerify(replyWith(nil))
	f.expect("bob", nil)
	expectEqual(t, "calls", len(first.calls()), 1)
}

func TestASignOutWaitsForANodeUntilTheStreamMovesAndThenFollowsIt(t *testing.T) {
	t.Parallel()
	first, second, third := newNode(t), newNode(t, withStream(respond(503, ""))), newNode(t)
	second.setSignOut(respond(400, `{"error_description":"this node does not have the stream"}`))
	addresses := []string{first.URL, second.URL, third.URL}
	f := startMesh(t, addresses, func(_ *Config, t *timing) { t.shortCall = time.Millisecond })
	f.awaitTable()
	result := make(chan error, 1)
	first.setSignOut(func(w http.ResponseWriter, r *http.Request, reply object) {
		result <- nil
		hang(w, r, reply)
	})
	go func() {
		_, err := f.SignOut(t.Context(), SignOutRequest{Subject: "alice"})
		result <- err
	}()
	expectResult(t, result, nil)
	time.Sleep(streamCheckInterval)
	expectEqual(t, "results while the node has the stream", len(result), 0)
	f.moveStream(first, third)
	expectResult(t, result, nil)
}

func TestABlindAnswerIsTheLastResort(t *testing.T) {
	f, first, second := followTwo(t)
	first.setVerify(blindVerdict)
	first.setSignOut(unconfirmed)
	f.expect("alice", nil)
	expectEqual(t, "cached", f.Status().Cached, 1)
	second.setSignOut(replyWith(object{"marks": nil}))
	f.signOut(SignOutRequest{Subject: "alice"})
	f.expect("alice", ErrRevoked)

	second.setVerify(respond(502, ""))
	second.setSignOut(respond(502, ""))
	f.expect("bob", nil)
	expectEqual(t, "stale", f.Status().Stale, 1)
	_, err := f.SignOut(t.Context(), SignOutRequest{Subject: "bob"})
	expectFailure(t, err, true, true)
}

// balanced acts like a load balancer that sends the first badConnections connections to a node with the script bad.
func balanced(badConnections int, bad script) script {
	var mu sync.Mutex
	var seen []string
	return func(w http.ResponseWriter, r *http.Request, reply object) {
		mu.Lock()
		defer mu.Unlock()
		if !slices.Contains(seen, r.RemoteAddr) {
			seen = append(seen, r.RemoteAddr)
		}
		if slices.Index(seen, r.RemoteAddr) < badConnections {
			bad(w, r, reply)
		} else {
			replyWith(nil)(w, r, reply)
		}
	}
}

func TestASingleAddressGetsThreeAttemptsOnNewConnections(t *testing.T) {
	for _, bad := range []script{blindVerdict, respond(401, ""), respond(503, `{"reason":"blind"}`)} {
		for badConnections, cached := range map[int]int{2: 1, 3: 0} {
			node := newNode(t)
			f := followNode(t, node)
			node.setVerify(balanced(badConnections, bad))
			f.Verify(t.Context(), "alice")
			expectEqual(t, "cached", f.Status().Cached, cached)
			node.setSignOut(balanced(2, unconfirmed))
			f.signOut(SignOutRequest{Subject: "alice"})
		}
	}
}

func TestAWrongAddressKeepsItsConnections(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(respond(404, ""))
	f.expect("alice", ErrSetup)
	expectEqual(t, "is connected", f.calls.fast.transports[0].Load() != nil, true)
}

func TestABlindClusterGetsOneAttemptAndKeepsItsConnections(t *testing.T) {
	node := newNode(t, withLease(0))
	f := followNode(t, node)
	f.advance(maxMoveTime)
	node.setSignOut(balanced(1, unconfirmed))
	_, err := f.SignOut(t.Context(), SignOutRequest{Subject: "bob"})
	expectFailure(t, err, true, true)

	node.setVerify(blindVerdict)
	f.expect("alice", nil)
	expectEqual(t, "calls", len(node.calls()), 1)
	expectEqual(t, "is connected", f.calls.fast.transports[0].Load() != nil, true)
}

// waitsFor makes the tokens of each user whose name starts with "slow" wait for an issuer of that name.
func waitsFor(slow script) script {
	return func(w http.ResponseWriter, r *http.Request, reply object) {
		switch user := reply["claims"].(object)["sub"].(string); {
		case r.URL.Path == slowVerifyPath:
			slow(w, r, reply)
		case strings.HasPrefix(user, "slow"):
			respond(202, fmt.Sprintf(`{"pending":true,"waits_for":%q}`, user))(w, r, reply)
		default:
			replyWith(nil)(w, r, reply)
		}
	}
}

func (f *fixture) slowQueues() int {
	f.calls.mu.Lock()
	defer f.calls.mu.Unlock()
	return len(f.calls.slow)
}

func TestASlowIssuerDelaysOnlyItsOwnTokens(t *testing.T) {
	t.Parallel()
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(waitsFor(hang))
	for i := range maxWaiting {
		f.begin(t.Context(), fmt.Sprint("slow.", i%(2*maxConnections)))
	}
	node.awaitCalls(t, 3*maxConnections)
	eventually(t, "all callers are in the slow queue", func() bool {
		f.calls.mu.Lock()
		defer f.calls.mu.Unlock()
		return f.calls.slow["slow"].waiting == maxWaiting
	})
	f.expect("slow.0", errOverloaded)
	f.expect("slow.one-more", errOverloaded)
	f.expect("alice", nil)
	node.setVerify(waitsFor(replyWith(nil)))
	f.expect("slow-too", nil)
}

func TestSlowQueuesAreBoundedAndDroppedWhenIdle(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(waitsFor(replyWith(nil)))
	for i := range maxSlowQueues + 3 {
		f.expect(fmt.Sprint("slow-", i), nil)
	}
	f.sweep()
	expectEqual(t, "queues", f.slowQueues(), maxSlowQueues+1)
	f.sweep()
	expectEqual(t, "queues", f.slowQueues(), 0)
}

func TestAWaitingNodeIsNoOutage(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.expect("slow", nil)
	f.advance(time.Minute)
	for _, s := range []script{respond(503, `{"reason":"could_not_ask"}`), respond(202, `{"pending":true}`)} {
		node.setVerify(waitsFor(s))
		f.expect("slow", ErrUnavailable)
	}
}

// answerSlowly responds to one DNS query over TCP (RFC 1035). Every name has the address 127.0.0.1.
func answerSlowly(connection net.Conn) {
	defer connection.Close()
	var length uint16
	binary.Read(connection, binary.BigEndian, &length)
	query := make([]byte, length)
	io.ReadFull(connection, query)
	time.Sleep(defaultTiming.connect + 100*time.Millisecond)
	question := query[12 : 12+slices.Index(query[12:], 0)+5]
	record := []byte{0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1}
	answer := slices.Concat(query[:2], []byte{0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0}, question, record)
	connection.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(answer))), answer...))
}

func TestTheConnectTimeoutExcludesTheNameLookup(t *testing.T) {
	t.Parallel()
	resolver := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go answerSlowly(server)
		return client, nil
	}}
	_, port, _ := net.SplitHostPort(newNode(t).Listener.Addr().String())
	connection, err := dial(t.Context(), resolver, "authmesh.test.:"+port, defaultTiming.connect)
	expectEqual(t, "error", err, nil)
	connection.Close()
}
