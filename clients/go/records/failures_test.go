package records_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"authmesh.invalid/authmesh/internal/apiclient"
	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/internal/backend"
)

func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func respondWith(t *testing.T, status int, body string) string {
	return serve(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, status) })
}

func problemBody(name string) string { return fmt.Sprintf(`{"type":%q}`, apiclient.ProblemPrefix+name) }

func proxyTo(t *testing.T, b *backend.Backend) http.Handler {
	return httputil.NewSingleHostReverseProxy(try(url.Parse(b.Config.Nodes[0])).ok(t))
}

// startingAt returns a client that tries this address before the backend's last node.
func startingAt(t *testing.T, b *backend.Backend, address string) *records.Client {
	config := b.Config
	config.Nodes = []string{address, config.Nodes[len(config.Nodes)-1]}
	return try(records.New(config)).ok(t)
}

func TestALostResponseRepeatsNoCreationAndNoConsumption(t *testing.T) {
	for name, lose := range map[string]func(http.ResponseWriter){
		"closed connection": func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
		"truncated body":    func(w http.ResponseWriter) { w.Header().Set("Content-Length", "100") },
		"proxy's error":     func(w http.ResponseWriter) { w.WriteHeader(http.StatusBadGateway) },
		"node's timeout": func(w http.ResponseWriter) {
			http.Error(w, problemBody("timed-out"), http.StatusServiceUnavailable)
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := backend.New(t)
			ctx := t.Context()
			proxy := proxyTo(t, b)
			var lost atomic.Int32
			address := serve(t, func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodGet {
					proxy.ServeHTTP(w, r)
					return
				}
				proxy.ServeHTTP(httptest.NewRecorder(), r)
				lost.Add(1)
				lose(w)
			})
			// The client has a keep-alive connection, on which net/http repeats some requests by itself.
			lossy := func() *records.Client {
				client := startingAt(t, b, address)
				try(client.List(ctx, b.Bob, "")).ok(t)
				return client
			}

			client := lossy()
			try(client.CreateAPIKey(ctx, records.APIKey{Owner: b.Alice})).fails(t, records.ErrOutcomeUnknown)
			equal(t, len(try(b.List(ctx, b.Alice, "")).ok(t)), 1)

			// The next call avoids the node that has failed.
			link := try(client.CreateLink(ctx, records.Link{Owner: b.Alice, Purpose: "reset"})).ok(t)
			// A repetition would report the link as used.
			try(lossy().ConsumeLink(ctx, "reset", link.Value)).fails(t, records.ErrOutcomeUnknown)
			try(b.ConsumeLink(ctx, "reset", link.Value)).refused(t, records.ReasonEnded)
			equal(t, lost.Load(), 2)

			// Other calls are safe to repeat.
			session := try(b.CreateSession(ctx, records.Session{Owner: b.Alice})).ok(t)
			next := try(lossy().Refresh(ctx, session.Value, nil)).ok(t)
			try(b.Refresh(ctx, next.Value, nil)).ok(t)
			try(lossy().EndAll(ctx, b.Alice, records.KindAPIKey)).inEffect(t)
		})
	}
}

func TestARequestThatWasNotSentGoesToTheNextNode(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	// The handshake fails. The port of a closed server could go to another test.
	unreachable := strings.Replace(respondWith(t, 200, ""), "http:", "https:", 1)
	link := try(startingAt(t, b, unreachable).CreateLink(ctx, records.Link{Owner: b.Alice, Purpose: "x"})).ok(t)

	alone := try(records.New(records.Config{Nodes: []string{unreachable}, APIKey: "key"})).ok(t)
	_, err := alone.ConsumeLink(ctx, "x", link.Value)
	equal(t, errors.Is(err, records.ErrUnavailable), true)
	equal(t, errors.Is(err, records.ErrOutcomeUnknown), false)
	try(startingAt(t, b, unreachable).ConsumeLink(ctx, "x", link.Value)).ok(t)
}

// A manualDeadline expires when its context is cancelled.
type manualDeadline struct{ context.Context }

func (d manualDeadline) Err() error {
	if d.Context.Err() == nil {
		return nil
	}
	return context.DeadlineExceeded
}

func TestACancelledCallStaysAtItsNode(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	healthy := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if ctx.Err() == nil {
			cancel()
			<-r.Context().Done()
		}
		io.WriteString(w, `{"tokens":[]}`)
	})
	other := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the client has changed its node") })
	client := try(records.New(records.Config{Nodes: []string{healthy, other}, APIKey: "key", Timeout: time.Hour})).ok(t)
	for _, ended := range []context.Context{ctx, manualDeadline{ctx}} {
		try(client.List(ended, "alice", "")).fails(t, records.ErrUnavailable)
		try(client.List(t.Context(), "alice", "")).ok(t)
	}
}

func TestAHangingNodeFailsOnlyOneCall(t *testing.T) {
	b := backend.New(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	hanging := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		cancel()
		<-r.Context().Done()
	})
	client := startingAt(t, b, hanging)
	created := try(client.CreateAPIKey(manualDeadline{ctx}, records.APIKey{Owner: b.Alice}))
	created.fails(t, context.Canceled)
	created.fails(t, records.ErrOutcomeUnknown)
	try(client.CreateAPIKey(t.Context(), records.APIKey{Owner: b.Alice})).ok(t)

	client = try(records.New(records.Config{Nodes: []string{hanging}, APIKey: "key", Timeout: time.Millisecond})).ok(t)
	try(client.List(t.Context(), b.Alice, "")).fails(t, records.ErrUnavailable)
}

func TestOnlyANodesResponseCounts(t *testing.T) {
	ctx := t.Context()
	for status, body := range map[int]string{200: "{}", 201: "null", 202: "<html>", 307: "", 401: "{}", 404: "", 422: ""} {
		client := try(records.New(records.Config{Nodes: []string{respondWith(t, status, body)}, APIKey: "secret"})).ok(t)
		for _, err := range []error{
			errorOf(client.Refresh(ctx, "secret", nil)),
			errorOf(client.ConsumeLink(ctx, "x", "secret")),
			errorOf(client.Sign(ctx, "secret", orders)),
			errorOf(client.List(ctx, "secret", "")),
			errorOf(client.DeleteOwner(ctx, "secret")),
		} {
			if got := records.HTTPStatus(err); got != http.StatusServiceUnavailable {
				t.Fatalf("%d %s: got %d (%v), want 503", status, body, got, err)
			}
			if strings.Contains(err.Error(), "secret") {
				t.Errorf("%d %s: the error shows the secret: %v", status, body, err)
			}
		}
	}
}

func TestOnlyAServicesAPIKeyIssuesTokens(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	usersKey := try(b.CreateAPIKey(ctx, records.APIKey{Owner: b.Alice})).ok(t).Value
	for _, key := range []string{usersKey, cmp.Or(os.Getenv("RECORDS_FOLLOW_SECRET"), "secret")} {
		client := try(records.New(records.Config{Nodes: b.Config.Nodes, APIKey: key})).ok(t)
		created := try(client.CreateSession(ctx, records.Session{Owner: b.Bob}))
		created.fails(t, records.ErrForbidden)
		equal(t, records.HTTPStatus(created.err), http.StatusInternalServerError)
	}
}

func TestWithoutRedisNoRevocationIsConfirmed(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	b.RequireRedisOutage()
	key := try(b.CreateAPIKey(ctx, records.APIKey{Owner: b.Alice})).ok(t)
	link := try(b.CreateLink(ctx, records.Link{Owner: b.Alice, Purpose: "x", Ends: records.KindSession})).ok(t)
	equal(t, try(b.ConsumeLink(ctx, "x", link.Value)).fails(t, records.ErrUnconfirmed).Owner, b.Alice)
	try(0, b.End(ctx, b.Alice, key.ID)).fails(t, records.ErrUnconfirmed)
	try(b.EndAll(ctx, b.Alice, records.KindAPIKey)).fails(t, records.ErrUnconfirmed)
	try(b.DeleteOwner(ctx, b.Alice)).fails(t, records.ErrUnconfirmed)
}

func TestAnUnconfirmedRevocationGoesToTheNextNode(t *testing.T) {
	client := try(records.New(records.Config{APIKey: "key", Nodes: []string{
		respondWith(t, 200, `{"rows":1,"confirmed":false}`), respondWith(t, 200, `{"rows":0,"confirmed":true}`),
	}})).ok(t)
	equal(t, try(client.EndAll(t.Context(), "alice", records.KindAPIKey)).ok(t).Count, 1)
	try(client.DeleteOwner(t.Context(), "alice")).fails(t, records.ErrUnconfirmed)
}

func TestAPrivateCertificateAuthority(t *testing.T) {
	b := backend.New(t)
	server := httptest.NewTLSServer(proxyTo(t, b))
	defer server.Close()
	config := b.Config
	config.Nodes = []string{server.URL + "/"}
	try(try(records.New(config)).ok(t).List(t.Context(), b.Alice, "")).fails(t, records.ErrUnavailable)
	config.TLS = server.Client().Transport.(*http.Transport).TLSClientConfig
	try(try(records.New(config)).ok(t).List(t.Context(), b.Alice, "")).ok(t)
}

func TestNewNamesTheWrongSetting(t *testing.T) {
	const node = "http://node.invalid"
	for setting, config := range map[string]records.Config{
		"Nodes is": {APIKey: "secret"},
		"Nodes[0]": {APIKey: "secret", Nodes: []string{node + "," + node}},
		"Nodes[1]": {APIKey: "secret", Nodes: []string{node, "http://user:secret@node.invalid"}},
		"APIKey":   {APIKey: "Bearer secret", Nodes: []string{node}},
		"TLS":      {APIKey: "secret", Nodes: []string{node}, TLS: new(tls.Config)},
		"Timeout":  {APIKey: "secret", Nodes: []string{node}, Timeout: -1},
	} {
		message := fmt.Sprint(errorOf(records.New(config)))
		if !strings.Contains(message, "Config."+setting) {
			t.Errorf("the error does not name %s: %s", setting, message)
		}
		if strings.Contains(message, "secret") {
			t.Errorf("the error for %s shows the secret: %s", setting, message)
		}
	}
}

func TestWithoutTheDatabaseEndReportsThatAnyNodeHasRevokedTheKey(t *testing.T) {
	for _, isRefused := range [][2]bool{{false, false}, {true, false}, {false, true}} {
		var nodes []string
		for _, each := range isRefused {
			body := fmt.Sprintf(`{"type":%q,"refused_already":%t}`, apiclient.ProblemPrefix+"store", each)
			nodes = append(nodes, respondWith(t, http.StatusServiceUnavailable, body))
		}
		client := try(records.New(records.Config{Nodes: nodes, APIKey: "key"})).ok(t)
		ended := try(0, client.End(t.Context(), "alice", "0197c5e1-2a00-8f3c-9d1e-52b0a4c6e7f8"))
		equal(t, ended.problem(t, records.ErrUnavailable).RefusedAlready, isRefused[0] || isRefused[1])
	}
}
