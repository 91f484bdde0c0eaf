package authmesh

import (
	"net/http"
	"testing"
)

// beginRefresh runs VerifyRefreshToken in the background.
func (f *fixture) beginRefresh(token string) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := f.VerifyRefreshToken(f.t.Context(), token)
		result <- err
	}()
	return result
}

func TestARefreshTokenIsNeitherCachedNorShared(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	held, release := hold()
	node.setVerify(func(w http.ResponseWriter, r *http.Request, reply object) {
		if r.URL.Path != refreshPath {
			reply["active"], reply["reason"] = false, "wrong_type"
		}
		held(w, r, reply)
	})
	asAccess, first, second := f.begin(t.Context(), "ann"), f.beginRefresh("ann"), f.beginRefresh("ann")
	node.awaitCalls(t, 3)
	release()
	expectResult(t, asAccess, ErrInvalid)
	expectResult(t, first, nil)
	expectResult(t, second, nil)
	expectResult(t, f.beginRefresh("ann"), nil)
	f.expect("ann", ErrInvalid)
	expectEqual(t, "calls", len(node.calls()), 5)
}

func TestOnlyACoherentNodeAcceptsARefreshToken(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.expect("ann", nil)
	for _, c := range []struct {
		script script
		want   error
	}{
		{hangUp, ErrUnavailable},
		{respond(503, `{"reason":"blind"}`), ErrBlind},
		{respond(202, `{"pending":true}`), ErrUnavailable},
		{respond(400, `{"error_description":"no"}`), ErrUnavailable},
		{replyWith(object{"stale": true, "blind": true}), ErrBlind},
		{inactive("wrong_type"), ErrInvalid},
	} {
		node.setVerify(c.script)
		expectResult(t, f.beginRefresh("ann"), c.want)
	}
	expectEqual(t, "rejections", f.Status().Rejections.ByCode()["wrong_type"], 1)
	f.expect("ann", nil)
	expectResult(t, f.beginRefresh(""), ErrMissing)
	expectResult(t, f.beginRefresh("a b"), errNotAToken)
}

func TestASignOutOrCloseOvertakesARefreshToken(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	held, release := hold()
	node.setVerify(held)
	bySubject, byClaim := f.beginRefresh("ann"), f.beginRefresh("ben")
	node.awaitCalls(t, 2)
	f.signOut(SignOutRequest{Subject: "ann"})
	f.deliver(node, object{"claims": []string{"/org"}, "marks": revocationOf("/org=ben")["marks"]})
	release()
	expectResult(t, bySubject, ErrRevoked)
	expectResult(t, byClaim, ErrRevoked)

	node.setVerify(hang)
	calls, pending := len(node.calls()), f.beginRefresh("cat")
	node.awaitCalls(t, calls+1)
	f.Close()
	expectResult(t, pending, ErrClosed)
}

func TestARefreshTokenSkipsAWrongAddress(t *testing.T) {
	wrong, right := newNode(t), newNode(t, withStream(respond(503, "")))
	f := startMesh(t, []string{wrong.URL, right.URL})
	f.awaitTable()
	wrong.setVerify(respond(404, ""))
	expectResult(t, f.beginRefresh("ann"), nil)
	right.setVerify(respond(404, ""))
	err := <-f.beginRefresh("ann")
	expectEqual(t, "the reason", ReasonOf(err), ErrUnavailable)
	expectContains(t, err, "without a path")
	expectEqual(t, "ready", f.Status().Ready, true)
}
