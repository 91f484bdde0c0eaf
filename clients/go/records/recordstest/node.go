// Package recordstest provides a fake node for unit tests of code that uses package records.
//
// The fake runs in the test's process, as an [httptest.Server] does, and needs no database. Your code keeps its real
// [records.Client], because an interface for both could never gain a method.
package recordstest

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"time"

	"authmesh.invalid/authmesh/authmeshtest"
	"authmesh.invalid/authmesh/internal/apiclient"
	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/internal/wire"
)

// Issuer is the claim "iss" of the fake's access tokens.
const Issuer = "https://auth.example.com"

const serviceKey = "test-service-key"

// A Fault is a failure that a [Node] simulates.
type Fault int

// The faults.
const (
	NoFault      Fault = iota
	Outage             // Calls have no effect, and return [records.ErrUnavailable].
	LostResponse       // Calls take effect, but return [records.ErrUnavailable].
	Unconfirmed        // Revocations take effect, but return [records.ErrUnconfirmed].
)

// A Node keeps token records in memory, by the rules of a real node. It is safe for concurrent use.
//
// Its access tokens are not JWTs, and lack the claims "iat", "exp" and "client_id". It checks no audience, and does not
// record the use of an API key.
type Node struct {
	// Mesh accepts the node's API keys and access tokens. A sign-out there also ends the node's sessions.
	Mesh *authmeshtest.Mesh
	// Client calls the node, with all scopes.
	Client *records.Client
	// Config is the configuration of Client.
	Config records.Config

	server *httptest.Server
	mu     sync.Mutex
	fault  Fault
	// now stands still, so that a slow test sees no token expire.
	now int64
	// rows has the newest record first.
	rows         []*row
	accessTokens []accessToken
}

// NewNode starts a node. Call [Node.Close] when you are done.
func NewNode() *Node {
	n := &Node{Mesh: new(authmeshtest.Mesh), now: time.Now().Unix()}
	mux := http.NewServeMux()
	for pattern, handle := range map[string]handler{
		"POST /v1/tokens":         withBody(n.create),
		"POST /v1/tokens/refresh": withBody(n.refresh),
		"POST /v1/tokens/peek":    withBody(n.peek),
		"POST /v1/tokens/consume": withBody(n.consume),
		"POST /v1/sign":           withBody(n.sign),
		"GET /v1/tokens":          n.list,
		"GET /v1/tokens/{id}":     n.get,
		"DELETE /v1/tokens":       n.endByOwner,
		"DELETE /v1/tokens/{id}":  n.endByID,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { respond(w, n.serve(r, handle)) })
	}
	n.server = httptest.NewServer(mux)
	n.Config = records.Config{Nodes: []string{n.server.URL}, APIKey: serviceKey}
	client, err := records.New(n.Config)
	if err != nil {
		panic(err)
	}
	n.Client = client
	return n
}

// Close stops the node.
func (n *Node) Close() {
	n.Client.CloseIdleConnections()
	n.server.Close()
}

// Simulate applies a fault to all later calls. It does not affect [Node.Mesh].
func (n *Node) Simulate(fault Fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.fault = fault
}

// Advance moves the node's clock forward by whole seconds. Tokens expire only in this way. [Node.Mesh] reports an
// expired token as revoked. Like a node, it accepts an access token for another 30 s.
func (n *Node) Advance(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.now += seconds(d)
	n.revokeAccessTokens(func(t accessToken) bool { return t.expiresAt+leeway <= n.now })
	for _, r := range n.rows {
		if r.Kind == records.KindAPIKey && !r.IsLive(n.now) {
			n.Mesh.RevokeToken(r.meshToken)
		}
	}
}

// A handler returns a [wire.Response] or a *[wire.Problem].
type handler func(*http.Request) any

func withBody[T any](handle func(T) any) handler {
	return func(r *http.Request) any {
		var body T
		decoder := json.NewDecoder(r.Body)
		decoder.UseNumber()
		if err := decoder.Decode(&body); err != nil {
			return problem(http.StatusBadRequest, "body", err.Error())
		}
		return handle(body)
	}
}

func (n *Node) serve(r *http.Request, handle handler) any {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r.Header.Get("Authorization") != "Bearer "+serviceKey {
		return problem(http.StatusUnauthorized, "token-credential", "use the API key in Node.Config")
	}
	if n.fault == Outage {
		return problem(http.StatusServiceUnavailable, "store", "the outage is simulated")
	}
	response := handle(r)
	if n.fault == LostResponse {
		panic(http.ErrAbortHandler)
	}
	return response
}

func respond(w http.ResponseWriter, response any) {
	if p, ok := response.(*wire.Problem); ok {
		w.Header().Set("Retry-After", strconv.FormatInt(p.RetryAfter, 10))
		w.WriteHeader(p.Status)
	}
	w.Write(encode(response))
}

func problem(status int, name, detail string) *wire.Problem {
	return &wire.Problem{Status: status, Type: apiclient.ProblemPrefix + name, Detail: detail}
}

func refused(reason records.Reason) *wire.Problem {
	p := problem(http.StatusUnprocessableEntity, "token-refused", "the token is rejected: "+string(reason))
	p.Reason = string(reason)
	return p
}

func seconds[D ~int64](d D) int64 { return int64(time.Duration(d) / time.Second) }
