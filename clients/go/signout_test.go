package authmesh

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

func TestASignOutAppliesBeforeTheStreamDeliversIt(t *testing.T) {
	t.Parallel()
	for name, stream := range map[string]script{"with a table": nil, "without a table": respond(503, "")} {
		t.Run(name, func(t *testing.T) {
			node := newNode(t, withStream(stream))
			f := startMesh(t, []string{node.URL})
			if stream == nil {
				f.awaitTable()
			}
			watch := f.watch("alice.1")
			held, release := hold()
			node.setVerify(held)
			running := f.begin(t.Context(), "alice.2")
			node.awaitCalls(t, 2)

			f.signOut(SignOutRequest{Subject: "alice"})
			expectEqual(t, "the watch has ended", watch.Err() != nil, true)
			release()
			expectResult(t, running, ErrRevoked)
			node.locked(func() { node.onStream = nil })
			f.awaitTable()
			f.expect("alice.1", ErrRevoked)
			f.expect("bob", nil)
		})
	}
}

func TestSignOutsOutsideTheTableAreBoundedAndExpire(t *testing.T) {
	s := newState(new(clock).now, func() {})
	marks := make([]mark, maxEarlyMarks+1)
	for i := range marks {
		marks[i] = mark{name: fmt.Sprint(i), expires: int64(i + 1)}
	}
	s.applySignOut("key", marks)
	early := s.view.Load().early
	expectEqual(t, "size", early.size, maxEarlyMarks*9/10)
	s.apply(s.tableFor("key"), &message{Past: maxEarlyMarks}, instant{}, false)
	expectEqual(t, "size", early.size, 1)
}

func TestAReceiptSaysWhatIsMissing(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	receipt, err := f.SignOut(t.Context(), SignOutRequest{Subject: "alice"})
	expectEqual(t, "outcome", fmt.Sprint(receipt.Complete, err, f.timesLogged("not complete")), "true <nil> 0")

	effects := []object{{"name": "clock", "status": "warning", "time": issuedAt}}
	node.setSignOut(replyWith(object{"receipt": object{"state": "committed", "succeeded": true, "effects": effects, "missing": 1}}))
	receipt, err = f.SignOut(t.Context(), SignOutRequest{Subject: "bob"})
	expectEqual(t, "outcome", fmt.Sprint(receipt.Complete, err, f.timesLogged("not complete")), "false <nil> 1")
	expectContains(t, string(receipt.Raw), "missing")
	expectEqual(t, "time", receipt.Effects[0].Time, issuedAt)

	node.setSignOut(replyWith(object{"receipt": object{"state": "unconfirmed"}}))
	receipt, err = f.SignOut(t.Context(), SignOutRequest{Subject: "carol"})
	expectEqual(t, "is unconfirmed", errors.Is(err, ErrUnconfirmed), true)
	expectEqual(t, "state", receipt.State, "unconfirmed")
	f.expect("carol", ErrRevoked)
}

func TestASignOutTriesTheNextNodeAndReportsFailure(t *testing.T) {
	first, second := newNode(t), newNode(t)
	first.setSignOut(hangUp)
	startMesh(t, []string{first.URL, second.URL}).signOut(SignOutRequest{Subject: "alice"})

	second.setSignOut(hang)
	f := startMesh(t, []string{first.URL, second.URL}, func(_ *Config, t *timing) { t.signOut = time.Millisecond })
	_, err := f.SignOut(t.Context(), SignOutRequest{Subject: "alice"})
	expectEqual(t, "is unavailable", errors.Is(err, ErrUnavailable), true)
	expectContains(t, err, "the sign-out failed: no node responds")
}

func TestASignOutNeedsOneTarget(t *testing.T) {
	f := followNode(t, newNode(t))
	for _, request := range []SignOutRequest{
		{Why: "no target"}, {Subject: "a", Token: "b"}, {Session: "a", ExceptSession: "b"}, {Subject: "\xff"},
	} {
		if _, err := f.SignOut(t.Context(), request); err == nil {
			t.Errorf("SignOut(%+v) succeeded", request)
		}
	}
}

type signOutVectors struct {
	Receipts []struct {
		Receipt              object
		Succeeded, Retryable bool
	}
}

func expectFailure(t *testing.T, err error, hasReceipt, isRetryable bool) {
	t.Helper()
	var failure *SignOutError
	if !errors.As(err, &failure) {
		t.Fatalf("got %v, want a SignOutError", err)
	}
	expectEqual(t, "has a receipt", failure.Receipt != nil, hasReceipt)
	expectEqual(t, "retryable", failure.Retryable, isRetryable)
}

func TestASignOutAppliesItsMarksAndFailsUnlessItHasSucceeded(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	for kind, signOut := range map[string]func() (Receipt, error){
		"user": func() (Receipt, error) { return f.SignOutUser(t.Context(), Claims{}, "") },
		"id":   func() (Receipt, error) { return f.SignOut(t.Context(), SignOutRequest{Subject: "alice"}) },
	} {
		for i, v := range readVectors[signOutVectors](t, "sign_outs").Receipts {
			user := fmt.Sprint(kind, i)
			node.setSignOut(replyWith(object{"receipt": v.Receipt, "marks": revocationOf(user)["marks"]}))
			receipt, err := signOut()
			got := [2]bool{receipt.Succeeded, err == nil}
			expectEqual(t, fmt.Sprint(kind, v.Receipt), got, [2]bool{v.Succeeded, v.Succeeded})
			if !v.Succeeded {
				expectFailure(t, err, true, v.Retryable)
			}
			f.expect(user, ErrRevoked)
		}
	}
}

func TestAnErrorWithoutAReceiptSaysWhetherRepeatingCanHelp(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	for _, status := range []int{400, 401, 403, 404, 502, 503} {
		node.setSignOut(respond(status, ""))
		_, err := f.SignOutUser(t.Context(), Claims{}, "")
		expectFailure(t, err, false, status > 500)
		_, err = f.SignOut(t.Context(), SignOutRequest{Subject: "alice"})
		expectFailure(t, err, false, status > 500)
	}
	f.Close()
	_, err := f.SignOutUser(t.Context(), Claims{}, "")
	expectFailure(t, err, false, false)
}

func TestTheOptionsOfASignOutReachTheNode(t *testing.T) {
	node := newNode(t)
	_, err := followNode(t, node).SignOutSessionWith(t.Context(), Claims{}, SignOutOptions{Why: "logout", TokensOnly: true})
	expectEqual(t, "error", err, nil)
	node.locked(func() { expectEqual(t, "request", node.lastSignOut, SignOutRequest{Why: "logout", TokensOnly: true}) })
}
