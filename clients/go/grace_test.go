package authmesh

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// answer runs the handler of an event stream for the token "alice". The stream begins with the first call of send.
func answer(verifier Verifier, method string, handler func(ctx context.Context, send func() error), options ...Option) {
	request := httptest.NewRequest(method, "/", nil)
	request.Header.Set("Authorization", "Bearer alice")
	recorder := httptest.NewRecorder()
	RequireToken(verifier, options...)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", eventStreamType)
		handler(r.Context(), http.NewResponseController(w).Flush)
	})).ServeHTTP(recorder, request)
	if recorder.Code != http.StatusOK {
		panic(recorder.Body)
	}
}

func (f *fixture) awaitGrace() {
	f.t.Helper()
	eventually(f.t, "each watch is in its grace or has ended", func() bool {
		f.watches.mu.Lock()
		defer f.watches.mu.Unlock()
		for w := range f.watches.all {
			if !w.isInGrace {
				return false
			}
		}
		return true
	})
}

// forEachGrace runs a test for each event that starts the grace, also through a wrapper of the mesh.
func forEachGrace(t *testing.T, test func(f *fixture, node *scriptedNode, verifier Verifier, start func())) {
	for _, cause := range []string{"expiry", "rejection", "close"} {
		for _, isWrapped := range []bool{false, true} {
			t.Run(fmt.Sprint(cause, ", wrapped: ", isWrapped), func(t *testing.T) {
				node := newNode(t, withTags("a"))
				f := followNode(t, node)
				reply := object{"ttl_ms": 0, "tag_ttl_ms": 0}
				start := func() { node.setVerify(inactive("expired")) }
				switch cause {
				case "expiry":
					reply["expires_in_ms"] = 0
				case "close":
					start = func() { f.Close() }
				}
				node.setVerify(replyWith(reply))
				test(f, node, map[bool]Verifier{false: f.Mesh, true: f}[isWrapped], start)
			})
		}
	}
}

func TestAnAnswerContinuesDuringItsGraceUnlessItMayBeRevoked(t *testing.T) {
	for _, test := range []struct {
		hasBegun bool
		message  object
		want     error
	}{
		{true, revocationOf("alice"), ErrRevoked},
		{false, revocationOf("alice"), ErrRevoked},
		{true, object{"tags": []string{"b"}}, errUnverifiable},
		{true, object{"claims": []string{"/sub"}}, errUnverifiable},
	} {
		forEachGrace(t, func(f *fixture, node *scriptedNode, verifier Verifier, start func()) {
			answer(verifier, "POST", func(ctx context.Context, send func() error) {
				if test.hasBegun {
					send()
				}
				start()
				send()
				f.awaitGrace()
				f.deliver(node, object{"claims": []string{"/org"}, "tags": []string{}})
				f.deliver(node, revocationOf("bob"))
				expectEqual(f.t, "error during the grace", send(), nil)
				node.send(test.message)
				expectEnd(f.t, ctx, test.want)
			})
		})
	}
}

func TestTheGraceIsLimitedAndDoesNotApplyToGET(t *testing.T) {
	for method, grace := range map[string]time.Duration{"GET": never, "HEAD": never, "POST": 0, "PUT": 1} {
		forEachGrace(t, func(f *fixture, _ *scriptedNode, verifier Verifier, start func()) {
			answer(verifier, method, func(ctx context.Context, send func() error) {
				send()
				start()
				eventually(f.t, "the stream is aborted", func() bool { return startsGrace(context.Cause(ctx)) })
			}, StreamGrace(grace))
		})
	}
}

func TestTheGraceCountsFromCloseEvenIfTheAnswerBeginsLater(t *testing.T) {
	f := followNode(t, newNode(t))
	answer(f.Mesh, "POST", func(_ context.Context, send func() error) {
		f.Close()
		f.advance(5 * time.Minute)
		expectEqual(t, "error", send(), errMeshClosed)
	})
}

func TestAClosedMeshFollowsItsNodeOnlyForItsAnswers(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	answer(f.Mesh, "POST", func(ctx context.Context, send func() error) {
		own, stop := f.Watch(ctx, "alice", StreamGrace(never))
		defer stop()
		send()
		f.Close()
		expectEnd(t, own, ErrClosed)
		f.expect("alice", ErrClosed)
		f.deliver(node, object{"until": longLease.Milliseconds()})
		expectEqual(t, "coherent", f.Status().Coherent, false)
		expectEqual(t, "watches", f.watchCount(), 1)
	})
	eventually(t, "the stream is closed", func() bool { return f.nodes.streaming.Load() == nil })
}

func TestAnExpiredTokenIsNotOneThatOnlyAWrapperKnows(t *testing.T) {
	node := newNode(t)
	node.setVerify(inactive("expired"))
	answer(legacyVerifier{followNode(t, node).Mesh}, "GET", func(_ context.Context, send func() error) {
		expectEqual(t, "code", CodeOf(send()), "expired")
	})
}
