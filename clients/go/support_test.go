package authmesh

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const (
	// patience is how long a test waits before it fails. No timeout of a mesh is shorter, unless a test sets it.
	patience  = 30 * time.Second
	never     = time.Hour
	longLease = 24 * time.Hour
	farFuture = 4_000_000_000
	issuedAt  = 1000
)

type object = map[string]any

// A clock moves only when a test moves it.
type clock struct{ monotonic, wall atomic.Int64 }

func (c *clock) now() instant {
	return instant{time.Duration(c.monotonic.Load()), time.Duration(c.wall.Load())}
}

func (c *clock) advance(d time.Duration) {
	c.monotonic.Add(int64(d))
	c.wall.Add(int64(d))
}

// A script responds to a call. The reply is what a healthy node would send.
type script func(w http.ResponseWriter, r *http.Request, reply object)

func hang(_ http.ResponseWriter, r *http.Request, _ object) { <-r.Context().Done() }

func hangUp(http.ResponseWriter, *http.Request, object) { panic(http.ErrAbortHandler) }

func respond(status int, body string) script {
	return func(w http.ResponseWriter, _ *http.Request, _ object) {
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

// replyWith overrides fields of the reply.
func replyWith(fields object) script {
	return func(w http.ResponseWriter, _ *http.Request, reply object) {
		for name, value := range fields {
			reply[name] = value
		}
		json.NewEncoder(w).Encode(reply)
	}
}

func inactive(reason string) script {
	return replyWith(object{"active": false, "reason": reason, "description": "details"})
}

// hold delays the replies until release is called.
func hold() (s script, release func()) {
	released := make(chan struct{})
	return func(w http.ResponseWriter, r *http.Request, reply object) {
		select {
		case <-released:
			replyWith(nil)(w, r, reply)
		case <-r.Context().Done():
		}
	}, func() { close(released) }
}

// A scriptedNode does what a real node cannot do on demand. It accepts every token. The token "alice.1" has the names
// "alice.1" and "alice", and for each claim pointer a name such as "/org=alice".
type scriptedNode struct {
	*httptest.Server

	mu  sync.Mutex
	key string
	// tags is nil on a node that is still fetching a JWKS.
	tags                []string
	lease               time.Duration
	history             []object
	streams             []chan object
	cursors             []string
	requests            []verifyRequest
	reports             []report
	onReport            script
	lastSignOut         SignOutRequest
	onStream            script
	onVerify, onSignOut script
}

func newNode(t testing.TB, setUp ...func(*scriptedNode)) *scriptedNode {
	n := &scriptedNode{key: "key", lease: longLease, onVerify: replyWith(nil), onSignOut: replyWith(nil)}
	n.onReport = respond(200, "{}")
	mux := http.NewServeMux()
	mux.HandleFunc("POST /follow/report", n.report)
	mux.HandleFunc("GET /follow", n.stream)
	mux.HandleFunc("POST /follow/verify", n.verify)
	mux.HandleFunc("POST /follow/verify/slow", n.verify)
	mux.HandleFunc("POST /follow/verify/refresh", n.verify)
	mux.HandleFunc("POST /follow/sign-out", n.signOut)
	mux.HandleFunc("POST /follow/sign-out/{kind}", n.signOut)
	n.Server = httptest.NewUnstartedServer(mux)
	n.Config.ErrorLog = log.New(io.Discard, "", 0)
	for _, f := range setUp {
		f(n)
	}
	if n.URL == "" {
		n.Start()
	}
	t.Cleanup(n.Close)
	return n
}

func withLease(d time.Duration) func(*scriptedNode) { return func(n *scriptedNode) { n.lease = d } }

func withStream(s script) func(*scriptedNode) { return func(n *scriptedNode) { n.onStream = s } }

// withTags gives all verdicts the first tag.
func withTags(tags ...string) func(*scriptedNode) { return func(n *scriptedNode) { n.tags = tags } }

func (n *scriptedNode) locked(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

func (n *scriptedNode) setVerify(s script) { n.locked(func() { n.onVerify = s }) }

func (n *scriptedNode) setSignOut(s script) { n.locked(func() { n.onSignOut = s }) }

func (n *scriptedNode) calls() (requests []verifyRequest) {
	n.locked(func() { requests = slices.Clone(n.requests) })
	return requests
}

// streamCursors has the header Last-Event-ID of each request for a stream.
func (n *scriptedNode) streamCursors() (cursors []string) {
	n.locked(func() { cursors = slices.Clone(n.cursors) })
	return cursors
}

// send adds a message to the running streams and to all later ones. It returns the message's cursor.
func (n *scriptedNode) send(msg object) (cursor string) {
	n.locked(func() {
		cursor = fmt.Sprint(n.URL, "/", len(n.history))
		msg["cursor"] = cursor
		if tags, ok := msg["tags"].([]string); ok {
			n.tags = tags
			n.history = append(n.history, object{"cursor": cursor})
		} else {
			n.history = append(n.history, msg)
		}
		for _, stream := range n.streams {
			stream <- msg
		}
	})
	return cursor
}

func (n *scriptedNode) endStreams() {
	n.locked(func() {
		for _, stream := range n.streams {
			close(stream)
		}
		n.streams = nil
	})
}

func (n *scriptedNode) stream(w http.ResponseWriter, r *http.Request) {
	messages := make(chan object, 1000)
	var override script
	n.locked(func() {
		n.cursors = append(n.cursors, r.Header.Get("Last-Event-ID"))
		if override = n.onStream; override == nil {
			messages <- object{"key": n.key}
			for _, msg := range n.history {
				messages <- msg
			}
			messages <- object{"until": n.lease.Milliseconds(), "tags": n.tags}
			n.streams = append(n.streams, messages)
		}
	})
	w.Header().Set("Content-Type", "text/event-stream")
	if override != nil {
		override(w, r, nil)
		return
	}
	for {
		select {
		case msg, ok := <-messages:
			if !ok {
				return
			}
			data, _ := json.Marshal(msg)
			fmt.Fprintf(w, "data: %s\n\n", data)
			w.(http.Flusher).Flush()
		case <-r.Context().Done():
			return
		}
	}
}

func (n *scriptedNode) verify(w http.ResponseWriter, r *http.Request) {
	var request verifyRequest
	body, _ := io.ReadAll(r.Body)
	if json.Unmarshal(body, &request) != nil || len(body) > 1<<20 {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	subject, _, _ := strings.Cut(request.Token, ".")
	names := []string{request.Token, subject}
	for _, pointer := range request.Pointers {
		names = append(names, pointer+"="+subject)
	}
	reply := object{
		"active": true, "claims": object{"sub": subject, "scope": "read write"}, "names": names, "iat": issuedAt,
		"ttl_ms": 60_000, "expires_in_ms": 3_600_000, "stale": false,
	}
	var s script
	n.locked(func() {
		n.requests, s, reply["key"] = append(n.requests, request), n.onVerify, n.key
		if len(n.tags) > 0 {
			reply["tag"], reply["tag_ttl_ms"] = n.tags[0], 3_600_000
		}
	})
	s(w, r, reply)
}

func (n *scriptedNode) signOut(w http.ResponseWriter, r *http.Request) {
	var request SignOutRequest
	body, _ := io.ReadAll(r.Body)
	json.Unmarshal(body, &request)
	reply := revocationOf(request.Subject + request.Token)
	reply["receipt"] = object{"state": "committed", "succeeded": true, "effects": []Effect{{Name: "revoked", Status: "done"}}}
	var s script
	n.locked(func() { n.lastSignOut, s, reply["key"] = request, n.onSignOut, n.key })
	s(w, r, reply)
}

func (n *scriptedNode) report(w http.ResponseWriter, r *http.Request) {
	var request report
	body, _ := io.ReadAll(r.Body)
	json.Unmarshal(body, &request)
	var s script
	n.locked(func() { n.reports, s = append(n.reports, request), n.onReport })
	s(w, r, nil)
}

func revocationOf(name string) object {
	return object{"marks": [][]any{{name, issuedAt, farFuture}}}
}

// A fixture is a mesh with its clock and its log.
type fixture struct {
	*Mesh
	clock
	t testing.TB

	logMu sync.Mutex
	log   strings.Builder
}

type setting func(*Config, *timing)

// startMesh returns a mesh that starts at the first node.
func startMesh(t testing.TB, addresses []string, settings ...setting) *fixture {
	f := &fixture{t: t}
	config := Config{Nodes: addresses, Client: "dev", Secret: "secret", Logger: slog.New(slog.NewTextHandler(f, nil))}
	timing := timing{
		now: f.now, firstNode: func(int) int { return 0 }, firstRetry: time.Millisecond,
		connect: never, silence: never, shortCall: never, longCall: never, signOut: never, sweep: never,
		firstReport: never, report: never, lastReport: patience,
	}
	for _, s := range settings {
		s(&config, &timing)
	}
	var err error
	if f.Mesh, err = follow(config, timing); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

// followNode returns a mesh that has loaded the node's revocations.
func followNode(t testing.TB, n *scriptedNode, settings ...setting) *fixture {
	t.Helper()
	f := startMesh(t, []string{n.URL}, settings...)
	f.awaitTable()
	return f
}

func (f *fixture) awaitTable() {
	f.t.Helper()
	eventually(f.t, "the revocations are loaded", func() bool { return f.Status().Loaded })
}

func (f *fixture) Write(p []byte) (int, error) {
	f.logMu.Lock()
	defer f.logMu.Unlock()
	return f.log.Write(p)
}

func (f *fixture) timesLogged(text string) int {
	f.logMu.Lock()
	defer f.logMu.Unlock()
	return strings.Count(f.log.String(), text)
}

// deliver returns when the mesh has applied the message.
func (f *fixture) deliver(n *scriptedNode, msg object) {
	f.t.Helper()
	cursor := n.send(msg)
	eventually(f.t, "the message arrives", func() bool { return f.state.cursor() == cursor })
}

// moveStream returns when the mesh has a lease from the other node.
func (f *fixture) moveStream(from, to *scriptedNode) {
	f.t.Helper()
	to.locked(func() { to.onStream = nil })
	from.locked(func() { from.onStream = respond(503, "") })
	from.endStreams()
	eventually(f.t, "the stream has moved", func() bool {
		n := f.nodes.streaming.Load()
		return n != nil && n.baseURL == to.URL
	})
	f.deliver(to, object{})
}

func (f *fixture) expect(token string, want error, options ...Option) {
	f.t.Helper()
	expectResult(f.t, f.begin(f.t.Context(), token, options...), want)
}

// begin runs Verify in the background.
func (f *fixture) begin(ctx context.Context, token string, options ...Option) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := f.Verify(ctx, token, options...)
		result <- err
	}()
	return result
}

func (f *fixture) awaitWaiting(count int) {
	f.t.Helper()
	eventually(f.t, fmt.Sprint(count, " callers wait"), func() bool {
		f.calls.mu.Lock()
		defer f.calls.mu.Unlock()
		return f.calls.fast.waiting == count
	})
}

func (f *fixture) watch(token string, options ...Option) context.Context {
	ctx, stop := f.Watch(f.t.Context(), token, options...)
	f.t.Cleanup(stop)
	return ctx
}

func (f *fixture) signOut(request SignOutRequest) {
	f.t.Helper()
	if _, err := f.SignOut(f.t.Context(), request); err != nil {
		f.t.Fatalf("SignOut(%+v) = %v", request, err)
	}
}

func (n *scriptedNode) awaitCalls(t testing.TB, count int) {
	t.Helper()
	eventually(t, fmt.Sprint(count, " calls arrive"), func() bool { return len(n.calls()) >= count })
}

func readVectors[T any](t testing.TB, section string) (vectors T) {
	t.Helper()
	var sections map[string]json.RawMessage
	data, err := os.ReadFile("../vectors.json")
	if err = errors.Join(err, json.Unmarshal(data, &sections)); err == nil {
		err = json.Unmarshal(sections[section], &vectors)
	}
	if err != nil {
		t.Fatal("the vectors cannot be read:", err)
	}
	return vectors
}

func expectResult(t testing.TB, result <-chan error, want error) {
	t.Helper()
	select {
	case err := <-result:
		if !errors.Is(err, want) {
			t.Fatalf("got the error %v, want %v", err, want)
		}
	case <-time.After(patience):
		t.Fatalf("got no result, want the error %v", want)
	}
}

func expectEnd(t testing.TB, ctx context.Context, want error) {
	t.Helper()
	result := make(chan error, 1)
	context.AfterFunc(ctx, func() { result <- context.Cause(ctx) })
	expectResult(t, result, want)
}

func expectEqual[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func expectContains(t testing.TB, text any, part string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(text), part) {
		t.Fatalf("%q does not contain %q", text, part)
	}
}

func eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	deadline := time.Now().Add(patience)
	for pause := 50 * time.Microsecond; !condition(); pause = min(2*pause, 10*time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
		time.Sleep(pause)
	}
}
