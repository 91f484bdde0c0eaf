package authmesh

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestAVerdictIsCachedUntilItsDeadlineOnEitherClock(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.expect("alice", nil)
	f.advance(time.Minute - 1)
	f.expect("alice", nil)
	want := Status{Loaded: true, Coherent: true, Ready: true, Hits: 1, Misses: 1, Cached: 1, CacheBytes: f.cache.memory()}
	expectEqual(t, "status", f.Status(), want)
	f.monotonic.Add(1)
	f.expect("alice", nil)
	f.wall.Add(int64(time.Minute))
	f.expect("alice", nil)
	expectEqual(t, "calls", len(node.calls()), 3)
}

func TestTheTTLCountsFromTheRequest(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(func(w http.ResponseWriter, r *http.Request, reply object) {
		f.advance(time.Minute)
		replyWith(nil)(w, r, reply)
	})
	f.expect("alice", nil)
	f.expect("alice", nil)
	expectEqual(t, "calls", len(node.calls()), 2)
}

func TestSomeVerdictsAreAcceptedButNotCached(t *testing.T) {
	for name, fields := range map[string]object{"no TTL": {"ttl_ms": 0}, "another cluster": {"key": "other"}} {
		t.Run(name, func(t *testing.T) {
			node := newNode(t)
			f := followNode(t, node)
			node.setVerify(replyWith(fields))
			f.expect("alice", nil)
			expectEqual(t, "cached", f.Status().Cached, 0)
		})
	}
	t.Run("no table", func(t *testing.T) {
		f := startMesh(t, []string{newNode(t, withStream(hang)).URL})
		f.expect("alice", nil, WhenBlind(Deny()))
		expectEqual(t, "cached", f.Status().Cached, 0)
	})
}

func TestRevocationsCoverCachedTokens(t *testing.T) {
	marks := func(marks ...[]any) object { return object{"marks": marks} }
	for name, test := range map[string]struct {
		iat     any
		message object
		want    error
	}{
		"same second":       {1000.9, marks([]any{"alice", 1000, farFuture}), ErrRevoked},
		"issued later":      {1001, marks([]any{"alice", 1000, farFuture}), nil},
		"any time":          {1001, marks([]any{"alice", nil, farFuture}), ErrRevoked},
		"no iat":            {nil, marks([]any{"alice", 0, farFuture}), ErrRevoked},
		"another name":      {1000, marks([]any{"bob", 1000, farFuture}), nil},
		"exempt":            {1000, marks([]any{"alice", 1000, farFuture, "-alice.1"}), nil},
		"another is exempt": {1000, marks([]any{"alice", 1000, farFuture, "-alice.2"}), ErrRevoked},
		"condition met":     {1000, marks([]any{"alice", 1000, farFuture, "+alice.1"}), ErrRevoked},
		"condition not met": {1000, marks([]any{"alice", 1000, farFuture, "+alice.2"}), nil},
		"merged":            {1000, marks([]any{"alice", 1000, farFuture}, []any{"alice", 1, 1}), ErrRevoked},
		"unknown field":     {1000, marks([]any{"alice", 1000, farFuture, "", "future"}), ErrRevoked},
		"withdrawn key":     {farFuture, object{"withdrawn": []string{"alice"}}, ErrRevoked},
	} {
		t.Run(name, func(t *testing.T) {
			node := newNode(t)
			f := followNode(t, node)
			node.setVerify(replyWith(object{"iat": test.iat}))
			f.expect("alice.1", nil)
			f.deliver(node, test.message)
			f.expect("alice.1", test.want)
			expectEqual(t, "calls", len(node.calls()), 1)
		})
	}
}

func TestASecondRevocationOfANameCoversNewerTokens(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.deliver(node, object{"marks": [][]any{{"alice", issuedAt - 1, farFuture}}})
	f.expect("alice", nil)
	f.deliver(node, revocationOf("alice"))
	f.expect("alice", ErrRevoked)
}

func TestARevocationDuringAMissIsNotLost(t *testing.T) {
	byClaim := revocationOf("/org=alice")
	byClaim["claims"] = []string{"/org"}
	for name, message := range map[string]object{"subject": revocationOf("alice"), "new claim": byClaim} {
		t.Run(name, func(t *testing.T) {
			node := newNode(t)
			f := followNode(t, node)
			held, release := hold()
			node.setVerify(held)
			result := f.begin(t.Context(), "alice")
			node.awaitCalls(t, 1)
			f.deliver(node, message)
			release()
			expectResult(t, result, ErrRevoked)
			expectEqual(t, "cached", f.Status().Cached, 0)
		})
	}
}

func TestANewClaimPointerOutdatesVerdicts(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.expect("alice", nil)
	f.deliver(node, object{"claims": []string{"/org"}})
	f.expect("alice", nil)
	f.deliver(node, object{"claims": []string{"/org"}})
	f.expect("alice", nil)
	expectEqual(t, "calls", len(node.calls()), 2)

	f.deliver(node, object{"claims": []string{"/team"}})
	node.setVerify(hangUp)
	f.expect("alice", ErrUnavailable)
}

func TestALookupGivesUpIfPointersKeepArriving(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(func(w http.ResponseWriter, r *http.Request, reply object) {
		f.deliver(node, object{"claims": []string{fmt.Sprint("/", len(node.calls()))}})
		replyWith(nil)(w, r, reply)
	})
	f.expect("alice", ErrUnavailable)
	expectEqual(t, "calls", len(node.calls()), maxAttempts)
}

func TestMissesShareACallOnlyIfTheirLimitsAreEqual(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	held, release := hold()
	node.setVerify(held)
	ctx, cancel := context.WithCancel(t.Context())
	first := f.begin(ctx, "alice")
	node.awaitCalls(t, 1)
	var others []<-chan error
	for _, option := range []Option{Scopes("read"), MaxAge(time.Second), WhenBlind(Deny()), MaxAge(0)} {
		others = append(others, f.begin(t.Context(), "alice", option), f.begin(t.Context(), "alice", option))
	}
	f.awaitWaiting(9)
	cancel()
	expectResult(t, first, context.Canceled)
	release()
	for _, result := range others {
		expectResult(t, result, nil)
	}
	expectEqual(t, "calls", len(node.calls()), 5)
}

func TestAMaximumAgeHasItsOwnVerdictAndARejectionDeletesAll(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.expect("alice", nil)
	f.expect("alice", nil, MaxAge(time.Second))
	f.expect("alice", nil, MaxAge(time.Second))
	expectEqual(t, "calls", len(node.calls()), 2)
	expectEqual(t, "max_age_ms", *node.calls()[1].MaxAge, 1000)
	f.advance(time.Second)
	node.setVerify(hangUp)
	f.expect("alice", ErrUnavailable, MaxAge(time.Second))
	node.setVerify(inactive("inactive"))
	f.expect("alice", ErrRevoked, MaxAge(0))
	expectEqual(t, "cached", f.Status().Cached, 0)
}

func TestRejectionsHaveAReasonAndSomeAreLogged(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	for code, want := range map[string]Reason{
		"revoked": ErrRevoked, "inactive": ErrRevoked, "wrong_issuer": ErrIssuer, "lifetime_too_long": ErrLifetime,
		"expired": ErrInvalid, "wrong_audience": ErrInvalid, "bound": ErrInvalid,
	} {
		node.setVerify(inactive(code))
		f.expect("alice", want)
		_, err := f.Verify(t.Context(), "alice")
		expectContains(t, err, "details")
		expectEqual(t, "code", CodeOf(err), code)
	}
	expectEqual(t, "warnings", f.timesLogged("was rejected"), 3)
	f.advance(reminderInterval)
	node.setVerify(inactive("bound"))
	f.expect("alice", ErrInvalid)
	expectEqual(t, "warnings", f.timesLogged("was rejected"), 4)
	expectEqual(t, "tokens in the log", f.timesLogged("alice"), 0)
}

func TestWhatCannotBeATokenNeedsNoCall(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.expect("", ErrMissing)
	for _, token := range []string{"a b", "ä", "a\n", "\x7f", strings.Repeat("a", maxTokenBytes+1)} {
		f.expect(token, ErrInvalid)
	}
	expectEqual(t, "calls", len(node.calls()), 0)
	f.expect("a."+strings.Repeat("<", maxTokenBytes-2), nil)
}

func TestTheCacheIsBoundedAndKeepsBusyTokens(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node, func(c *Config, _ *timing) { c.CacheSize = 4 })
	for i := range 20 {
		f.expect("busy", nil)
		f.expect(fmt.Sprint("idle.", i), nil)
	}
	expectEqual(t, "calls", len(node.calls()), 21)
	node.setVerify(inactive("malformed"))
	for i := range 20 {
		f.expect(fmt.Sprint("forged.", i), ErrInvalid)
	}
	expectEqual(t, "cached", f.Status().Cached, 4)
	f.expect("idle.19", nil)
	f.expect("idle.0", ErrInvalid)
}

func TestCallersCannotModifyCachedClaims(t *testing.T) {
	const text = `{"id":9007199254740993,"org":{"teams":[{"name":"a"}]}}`
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(replyWith(object{"claims": json.RawMessage(text)}))
	claims, _ := f.Verify(t.Context(), "alice")
	claims.Get("org").(object)["teams"].([]any)[0].(object)["name"] = "b"
	data, _ := claims.MarshalJSON()
	clear(data)
	claims.UnmarshalJSON([]byte(`{"sub":"mallory"}`))

	claims, _ = f.Verify(t.Context(), "alice")
	data, _ = json.Marshal(claims)
	expectEqual(t, "JSON", string(data), text)
	expectEqual(t, "id", fmt.Sprint(claims.Get("id")), "9007199254740993")
	expectEqual(t, "org", fmt.Sprint(claims.Get("org")), "map[teams:[map[name:a]]]")
}

func TestAFloodIsBoundedAndSparesCachedTokensAndSignOuts(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.expect("due", nil)
	f.advance(time.Minute)
	f.expect("fresh", nil)
	held, release := hold()
	node.setVerify(held)
	ctx, cancel := context.WithCancel(t.Context())
	for i := range maxWaiting {
		f.begin(ctx, fmt.Sprint("flood.", i))
	}
	f.awaitWaiting(maxWaiting)
	node.awaitCalls(t, 2+maxConnections)
	f.expect("flood.0", ErrUnavailable)
	f.expect("fresh", nil)
	f.signOut(SignOutRequest{Subject: "bob"})

	// The calls outlive their callers, and still count.
	cancel()
	f.awaitWaiting(0)
	f.expect("one-more", ErrUnavailable)
	due := f.begin(t.Context(), "due")
	f.awaitWaiting(1)
	expectEqual(t, "calls", len(node.calls()), 2+maxConnections)
	release()
	expectResult(t, due, nil)
}

func TestARevokedVerdictOutlastsItsRevocation(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.expect("alice", nil)
	f.deliver(node, revocationOf("alice"))
	f.expect("alice", ErrRevoked)
	f.deliver(node, object{"past": farFuture})
	f.expect("alice", ErrRevoked)
	node.setVerify(hangUp)
	f.advance(2 * time.Minute)
	f.expect("alice", ErrRevoked)
}
