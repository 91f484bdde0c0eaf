package authmesh

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

const (
	maxErrorBytes     = 4 << 10
	maxPlainTextBytes = 300

	addressHint = "use the node's server.listen address, without a path"
)

var (
	errNoResponse = errors.New("no node responds")
	errNotANode   = errors.New("the response is not from authmesh: " + addressHint)
)

// A response is the result of one request to a node.
type response struct {
	node      *node
	path      string
	transport *transport
	sentAt    instant
	// status is 0 if no usable response has arrived, and err then says why.
	status int
	err    error
	// plainText is the body, if that is a short explanation instead of JSON.
	plainText string
	responseBody
}

// A responseBody has the fields of all endpoints.
type responseBody struct {
	Active      *bool          `json:"active"`
	Claims      receivedClaims `json:"claims"`
	Named       receivedClaims `json:"named"`
	Names       []string       `json:"names"`
	IssuedAt    *float64       `json:"iat"`
	Key         string         `json:"key"`
	TTL         float64        `json:"ttl_ms"`
	Tag         string         `json:"tag"`
	TagTTL      float64        `json:"tag_ttl_ms"`
	ExpiresIn   *float64       `json:"expires_in_ms"`
	Leeway      float64        `json:"leeway_ms"`
	Stale       bool           `json:"stale"`
	Blind       bool           `json:"blind"`
	Reason      string         `json:"reason"`
	Description string         `json:"description"`

	Pending  bool   `json:"pending"`
	WaitsFor string `json:"waits_for"`

	Receipt *receivedReceipt `json:"receipt"`
	Marks   []mark           `json:"marks"`

	Problem          string `json:"problem"`
	ErrorDescription string `json:"error_description"`
	// The listener's own errors are problem details (RFC 9457).
	Detail string `json:"detail"`
}

// parse keeps no reference to body.
func (r *response) parse(status int, body []byte) {
	r.status = status
	if json.Unmarshal(body, &r.responseBody) == nil {
		return
	}
	r.responseBody = responseBody{}
	// A page of HTML explains nothing, and an echo of the request would contain the token.
	if len(body) <= maxPlainTextBytes && !bytes.ContainsAny(body, "<{") {
		r.plainText = string(bytes.TrimSpace(body))
	}
}

// discardIfIncomplete tells the answer of a node from that of another program.
func (r *response) discardIfIncomplete(kind callKind) {
	var isComplete bool
	switch {
	case r.status != http.StatusOK:
		return
	case kind == signOutCall:
		isComplete = r.Receipt != nil && r.Key != ""
	case r.Active != nil && *r.Active:
		isComplete = r.Claims.set != nil && r.Key != "" && len(r.Names) > 0
	case r.Active != nil:
		isComplete = r.Reason != ""
	}
	if !isComplete {
		r.status = 0
		r.err = errNotANode
	}
}

// explain says what went wrong, in the node's own words if it has sent any.
func (r *response) explain() string {
	switch text := cmp.Or(r.ErrorDescription, r.Detail, r.plainText); {
	case r.err != nil:
		return r.err.Error()
	case text == "":
		return fmt.Sprintf("status %d", r.status)
	default:
		return fmt.Sprintf("status %d (%s)", r.status, printable(text))
	}
}

// failure returns the error for a node that has responded without an answer.
func (r *response) failure(o outcome) error {
	switch o {
	case outcomeInvalid:
		return fmt.Errorf("%s rejects the request: %s", r.node.host, r.explain())
	case outcomeRefused:
		return setupError("%s: %s", r.node.host, r.explain())
	case outcomeTooOld:
		return setupError("%s has no %s: %s: check the proxy, and %s", r.node.host, r.path, r.explain(), addressHint)
	}
	reason := ErrUnavailable
	if r.Reason == "blind" {
		reason = ErrBlind
	}
	return withCode(fmt.Errorf("%w: %s: %s", reason, r.node.host, r.explain()), r.Reason)
}

func setupError(format string, args ...any) error {
	return fmt.Errorf("%w: %w: %s", ErrUnavailable, ErrSetup, fmt.Sprintf(format, args...))
}

// printable makes a string from the network fit for one line of a log.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, s[:min(len(s), maxErrorBytes)])
}
