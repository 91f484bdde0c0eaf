package authmesh

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestWhileBlindThePolicyDecidesBetweenCacheAndNode(t *testing.T) {
	node := newNode(t, withLease(3*time.Second))
	f := followNode(t, node, func(c *Config, _ *timing) { c.WhenBlind = ServeFor(10 * time.Second) })
	f.expect("alice", nil)
	expectEqual(t, "max_blind_ms", *node.calls()[0].MaxBlind, 10_000)
	f.advance(13*time.Second - 1)
	f.expect("alice", nil)
	expectEqual(t, "stale", f.Status().Stale, 1)
	f.advance(1)
	f.expect("alice", nil, WhenBlind(Serve()))
	expectEqual(t, "calls", len(node.calls()), 1)
	f.expect("alice", nil)
	expectEqual(t, "max_blind_ms", *node.calls()[1].MaxBlind, 0)
	f.expect("bob", nil, WhenBlind(Serve()))
	expectEqual(t, "max_blind_ms", node.calls()[2].MaxBlind, nil)
	node.setVerify(hangUp)
	f.expect("alice", ErrBlind)
}

func TestOverdueVerdictsAreServedWithinLimits(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	f.expect("alice", nil)
	f.expect("revoked", nil)
	node.setVerify(replyWith(object{"expires_in_ms": 70_000}))
	f.expect("expiring", nil)
	f.deliver(node, revocationOf("revoked"))
	node.setVerify(hangUp)

	f.advance(time.Minute + time.Second)
	f.expect("alice", nil)
	f.expect("alice", nil, WhenBlind(ServeFor(2*time.Second)))
	f.expect("expiring", nil)
	expectEqual(t, "stale", f.Status().Stale, 3)
	f.expect("alice", ErrUnavailable, WhenBlind(ServeFor(time.Second)))
	f.expect("alice", ErrUnavailable, WhenBlind(Deny()))
	f.expect("revoked", ErrRevoked)
	f.expect("revoked", ErrRevoked, MaxAge(0))
	f.expect("unknown", ErrUnavailable)

	f.advance(maxOverdue - time.Second)
	f.expect("alice", nil)
	f.expect("expiring", ErrUnavailable)
	f.advance(1)
	f.expect("alice", ErrUnavailable)
}

func TestEachResponseHasItsConsequence(t *testing.T) {
	const problem = `{"error_description":"details"}`
	redirect := func(w http.ResponseWriter, r *http.Request, _ object) {
		http.Redirect(w, r, r.URL.Path, http.StatusTemporaryRedirect)
	}
	for name, test := range map[string]struct {
		script    script
		triesNext bool
		// want is the result for an overdue token if no other node is left.
		want    error
		message string
	}{
		"invalid request": {respond(400, problem), false, ErrUnavailable, "details"},
		"wrong secret":    {respond(401, problem), true, ErrSetup, "details"},
		"wrong scheme":    {respond(400, "use https"), true, ErrSetup, "use https"},
		"problem details": {respond(400, `{"detail":"use https"}`), true, ErrSetup, "use https"},
		"forbidden":       {respond(403, problem), true, ErrSetup, "details"},
		"no followers":    {respond(404, problem), true, ErrSetup, "details"},
		"wrong address":   {respond(404, "not found"), true, ErrSetup, "without a path"},
		"provider down":   {respond(503, `{"reason":"could_not_ask"}`), false, ErrUnavailable, "status 503"},
		"blind":           {respond(503, `{"reason":"blind"}`), true, ErrBlind, "status 503"},
		"starting":        {respond(503, problem), true, nil, "details"},
		"proxy":           {respond(502, "<html>"), true, nil, "status 502"},
		"redirect":        {redirect, true, nil, "status 307"},
		"another program": {respond(200, "{}"), true, nil, "not from authmesh"},
		"no names":        {replyWith(object{"names": nil}), true, nil, "not from authmesh"},
		"too long":        {respond(200, strings.Repeat(" ", maxResponseBytes+1)), true, nil, "longer than"},
	} {
		t.Run(name, func(t *testing.T) {
			node := newNode(t)
			alone := followNode(t, node)
			alone.expect("alice", nil)
			alone.advance(time.Minute)
			node.setVerify(test.script)
			alone.expect("alice", test.want)
			_, err := alone.Verify(t.Context(), "bob")
			expectEqual(t, "status", ReasonOf(err).HTTPStatus(), 503)
			expectContains(t, err, test.message)
			expectEqual(t, "warnings", alone.timesLogged(test.message), 1)

			_, err = startMesh(t, []string{node.URL, newNode(t).URL}).Verify(t.Context(), "bob")
			expectEqual(t, "the next node has decided", err == nil, test.triesNext)
		})
	}
}

func TestAHangingNodeIsSkippedAndThenAvoided(t *testing.T) {
	hanging, healthy := newNode(t), newNode(t)
	hanging.setVerify(hang)
	hanging.setSignOut(hang)
	short := func(_ *Config, t *timing) { t.shortCall = 100 * time.Millisecond }
	f := startMesh(t, []string{hanging.URL, healthy.URL}, short)
	f.awaitTable()
	// On a busy machine, the healthy node can miss the timeout too.
	eventually(t, "the healthy node responds", func() bool {
		_, err := f.Verify(t.Context(), "alice")
		return err == nil
	})
	f.signOut(SignOutRequest{Subject: "alice"})
}

func TestNoRequestThatTheCacheCanServeWaitsForAProbe(t *testing.T) {
	node := newNode(t, withLease(3*time.Second))
	f := followNode(t, node)
	f.expect("alice", nil)
	f.advance(time.Minute)
	node.setVerify(respond(502, ""))
	f.expect("alice", nil)

	node.setVerify(hang)
	for range 3 {
		f.advance(probeInterval)
		f.expect("alice", nil)
		f.expect("bob", ErrUnavailable)
		node.awaitCalls(t, 3)
	}
	expectEqual(t, "calls", len(node.calls()), 3)
}

func TestTheWaitsForAConnectionAndForTheLastNodeEnd(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node, func(_ *Config, t *timing) {
		t.shortCall, t.longCall = 10*time.Millisecond, 10*time.Millisecond
	})
	node.setVerify(hang)
	f.expect("alice", ErrUnavailable)
	for range maxConnections {
		f.calls.fast.connections <- struct{}{}
	}
	f.expect("alice", errOverloaded)
}

func TestACallIsRepeatedIfTheNodeClosesAKeepAliveConnection(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	var usedConnections sync.Map
	node.setVerify(func(w http.ResponseWriter, r *http.Request, reply object) {
		if _, isReused := usedConnections.LoadOrStore(r.RemoteAddr, true); isReused {
			hangUp(w, r, reply)
		}
		replyWith(nil)(w, r, reply)
	})
	lookups := 0
	eventually(t, "a call is repeated", func() bool {
		f.expect("alice", nil, MaxAge(0))
		lookups++
		return len(node.calls()) > lookups
	})
}

func TestDuringAnOutageOneCallPerSecondProbes(t *testing.T) {
	node := newNode(t, withStream(hang))
	f := startMesh(t, []string{node.URL})
	node.setVerify(respond(502, ""))
	for i := range 5 {
		f.expect(fmt.Sprint("alice.", i), ErrUnavailable)
	}
	expectEqual(t, "calls", len(node.calls()), 1)

	held, release := hold()
	node.setVerify(held)
	f.advance(probeInterval)
	probe := f.begin(t.Context(), "alice")
	node.awaitCalls(t, 2)
	f.advance(probeInterval)
	f.expect("alice", ErrUnavailable)
	f.expect("bob", ErrUnavailable)
	release()
	expectResult(t, probe, nil)
	f.expect("bob", nil)
}

func TestAllCallsTrustAPrivateAuthority(t *testing.T) {
	node := newNode(t, func(n *scriptedNode) {
		n.EnableHTTP2 = true
		n.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
		n.StartTLS()
	})
	roots := x509.NewCertPool()
	roots.AddCert(node.Certificate())
	f := followNode(t, node, func(c *Config, _ *timing) {
		c.TLS = &tls.Config{RootCAs: roots, NextProtos: []string{"h2", "http/1.1"}}
	})
	f.expect("alice", nil)
	f.signOut(SignOutRequest{Subject: "alice"})

	distrusting := startMesh(t, []string{node.URL}, func(c *Config, _ *timing) {
		c.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
	})
	_, err := distrusting.Verify(t.Context(), "alice")
	expectEqual(t, "is unavailable", errors.Is(err, ErrUnavailable), true)
	expectContains(t, err, "Config.TLS")
}
