package authmesh

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

const (
	connectTimeout   = time.Second
	handshakeTimeout = 3 * time.Second
	idleTimeout      = time.Minute
	maxConnections   = 16
	maxHeaderBytes   = 64 << 10
	maxResponseBytes = 2 << 20
	maxErrorBytes    = 4 << 10

	addressHint = "use the node's server.listen address, without a path"
	secretHint  = "check the secret, and that server.followers lists the client"
)

var (
	errNoResponse = errors.New("no node responds")
	errTooOld     = errors.New("upgrade the nodes")
	errTimeout    = errors.New("no response in time")
)

type node struct {
	baseURL, host string
	authorization string
}

func (n node) newRequest(ctx context.Context, method, path string, body io.Reader) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, method, n.baseURL+path, body)
	if err == nil {
		request.Header.Set("Authorization", n.authorization)
	}
	return request, err
}

// newTransport returns a transport without a proxy. It is used without an [http.Client], which would follow redirects.
func newTransport(config *tls.Config) *http.Transport {
	if config != nil {
		config = config.Clone()
		// A configuration that the service also uses elsewhere may offer HTTP/2, which this transport does not speak.
		config.NextProtos = nil
	}
	return &http.Transport{
		DialContext:            (&net.Dialer{Timeout: connectTimeout}).DialContext,
		TLSClientConfig:        config,
		TLSHandshakeTimeout:    handshakeTimeout,
		DisableCompression:     true,
		MaxConnsPerHost:        maxConnections,
		MaxIdleConnsPerHost:    maxConnections,
		IdleConnTimeout:        idleTimeout,
		MaxResponseHeaderBytes: maxHeaderBytes,
	}
}

func explainTransportError(ctx context.Context, err error) error {
	var certificate *tls.CertificateVerificationError
	var record tls.RecordHeaderError
	var network *net.OpError
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.As(err, &certificate), errors.As(err, &record):
		return fmt.Errorf("%w: check the scheme of the address, and Config.TLS", err)
	case errors.As(err, &network):
		// The full text has the local port, which would make each failure look like a new cause in the log.
		return network.Err
	}
	return err
}

// A problem is a response with a status other than 200.
type problem struct {
	status      int
	Reason      string `json:"reason"`
	Description string `json:"error_description"`
}

func parseProblem(status int, body []byte) problem {
	var p problem
	if json.Unmarshal(body, &p) != nil {
		// The body is from a proxy or another program.
		p = problem{}
	}
	p.status = status
	return p
}

func (p problem) String() string {
	if p.Description == "" {
		return fmt.Sprintf("status %d", p.status)
	}
	return fmt.Sprintf("status %d (%s)", p.status, printable(p.Description))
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

// An endpoint sends requests for one path to the first node that decides. Each endpoint has its own connections, so a
// flood of tokens cannot delay a sign-out.
type endpoint struct {
	path      string
	nodes     []node
	transport *http.Transport
	// preferred is the index of the node that decided last. The endpoints share it.
	preferred *atomic.Int32
}

// below returns the endpoint for a subpath, which shares the connections.
func (e endpoint) below(name string) *endpoint {
	e.path += "/" + name
	return &e
}

// A reply is the body of a response with status 200.
type reply interface {
	// isComplete tells the response of a node from that of another program.
	isComplete() bool
}

// post returns the first complete reply. The last node gets lastTimeout to respond, and each other node gets timeout.
// The error wraps errNoResponse if no node has responded.
func post[R reply](ctx context.Context, e *endpoint, request any, timeout, lastTimeout time.Duration) (R, error) {
	var none R
	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	// Escaping could make a token six times as long, and so exceed the node's limit.
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(request); err != nil {
		return none, err
	}

	var undecided, tooOld error
	var failures []string
	first := int(e.preferred.Load())
	for attempt := range e.nodes {
		index := (first + attempt) % len(e.nodes)
		host := e.nodes[index].host
		if attempt == len(e.nodes)-1 {
			timeout = lastTimeout
		}
		status, data, err := e.exchange(ctx, e.nodes[index], body.Bytes(), timeout)
		if err != nil {
			if ctx.Err() != nil {
				return none, fmt.Errorf("%w: %w", ErrUnavailable, context.Cause(ctx))
			}
			failures = append(failures, fmt.Sprintf("%s: %v", host, err))
			continue
		}
		if status == http.StatusOK {
			var result R
			if json.Unmarshal(data, &result) == nil && result.isComplete() {
				e.preferred.Store(int32(index))
				return result, nil
			}
			failures = append(failures, fmt.Sprintf("%s: the response is not from authmesh: %s", host, addressHint))
			continue
		}
		switch p := parseProblem(status, data); {
		case status == http.StatusBadRequest:
			return none, fmt.Errorf("%s rejects the request: %v", host, p)
		case status == http.StatusUnauthorized:
			return none, setupError("%s: %v: %s", host, p, secretHint)
		case status == http.StatusForbidden, status == http.StatusNotFound && p.Description != "":
			return none, setupError("%s: %v", host, p)
		case status == http.StatusNotFound:
			tooOld = fmt.Errorf("%w: %w, and %s", setupError("%s has no %s", host, e.path), errTooOld, addressHint)
		case status == http.StatusServiceUnavailable && p.Reason != "":
			undecided = fmt.Errorf("%w: %s: %v", undecidedReason(p.Reason), host, p)
			// The provider has failed, so another node would only add to its load.
			if p.Reason == "could_not_ask" {
				e.preferred.Store(int32(index))
				return none, undecided
			}
		default:
			failures = append(failures, fmt.Sprintf("%s: %v", host, p))
		}
	}
	noResponse := fmt.Errorf("%w: %w: %s", ErrUnavailable, errNoResponse, strings.Join(failures, "; "))
	return none, cmp.Or(undecided, tooOld, noResponse)
}

func (e *endpoint) exchange(ctx context.Context, n node, body []byte, timeout time.Duration) (int, []byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errTimeout)
	defer cancel()
	request, err := n.newRequest(ctx, http.MethodPost, e.path, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	// This header is not sent. It lets the transport retry if the node has closed a keep-alive connection.
	request.Header["Idempotency-Key"] = nil
	response, err := e.transport.RoundTrip(request)
	if err != nil {
		return 0, nil, explainTransportError(ctx, err)
	}
	defer response.Body.Close()
	data, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes+1))
	if err != nil {
		return 0, nil, explainTransportError(ctx, err)
	}
	if len(data) > maxResponseBytes {
		return 0, nil, errors.New("the response is longer than 2 MiB")
	}
	return response.StatusCode, data, nil
}

func setupError(format string, args ...any) error {
	return fmt.Errorf("%w: %w: %s", ErrUnavailable, ErrSetup, fmt.Sprintf(format, args...))
}

func undecidedReason(code string) Reason {
	if code == "blind" {
		return ErrBlind
	}
	return ErrUnavailable
}
