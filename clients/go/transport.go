package authmesh

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// dialTimeout includes the name lookup.
	dialTimeout      = 20 * time.Second
	handshakeTimeout = 3 * time.Second
	idleTimeout      = time.Minute
	maxConnections   = 32
	maxHeaderBytes   = 64 << 10
	maxResponseBytes = 2 << 20
)

var (
	errTimeout        = errors.New("no response in time")
	errConnectTimeout = errors.New("no connection in time")

	responseBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}
)

// newTransport returns a transport without a proxy. It is used without an [http.Client], which would follow redirects.
func newTransport(config *tls.Config, connectTimeout time.Duration) *http.Transport {
	if config != nil {
		config = config.Clone()
		// A configuration that the service also uses elsewhere may offer HTTP/2, which this transport does not speak.
		config.NextProtos = nil
	}
	return &http.Transport{
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return dial(ctx, net.DefaultResolver, address, connectTimeout)
		},
		TLSClientConfig:        config,
		TLSHandshakeTimeout:    handshakeTimeout,
		DisableCompression:     true,
		MaxConnsPerHost:        maxConnections,
		MaxIdleConnsPerHost:    maxConnections,
		IdleConnTimeout:        idleTimeout,
		MaxResponseHeaderBytes: maxHeaderBytes,
	}
}

func dial(ctx context.Context, resolver *net.Resolver, address string, connectTimeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(dialTimeout, func() { cancel(errConnectTimeout) })
	defer timer.Stop()
	// The dialer calls Control just before it connects to an IP address.
	dialer := net.Dialer{Resolver: resolver, Control: func(string, string, syscall.RawConn) error {
		timer.Reset(connectTimeout)
		return nil
	}}
	connection, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return connection, err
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

// A pool has connections to all nodes. Calls in one pool never wait for those in another.
type pool struct {
	nodes      *nodeList
	transports []atomic.Pointer[transport]
}

// A transport has the connections of one pool to one address.
//
// It uses net/http, although that is most of the cost of a miss. A client of our own would need its own pool, timeouts
// and retries.
type transport struct {
	*http.Transport
	// slot is the place in the pool, which holds this transport until it is retired.
	slot *atomic.Pointer[transport]
}

func newPool(nodes *nodeList) *pool {
	return &pool{nodes: nodes, transports: make([]atomic.Pointer[transport], len(nodes.all))}
}

func (p *pool) transportTo(n *node) *transport {
	for slot := &p.transports[n.index]; ; {
		if t := slot.Load(); t != nil {
			return t
		}
		slot.CompareAndSwap(nil, &transport{newTransport(p.nodes.tls, p.nodes.connectTimeout), slot})
	}
}

// retire makes later requests connect again, so that a load balancer can choose another node. Closing only the idle
// connections would not do, because a busy one could be handed to the next request.
func (t *transport) retire() {
	t.slot.CompareAndSwap(t, nil)
	t.CloseIdleConnections()
}

func (p *pool) close() {
	for i := range p.transports {
		if t := p.transports[i].Load(); t != nil {
			t.retire()
		}
	}
}

// post sends one request with a body in JSON.
func (p *pool) post(ctx context.Context, n *node, path string, body any, timeout time.Duration) *response {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errTimeout)
	defer cancel()
	t := p.transportTo(n)
	r := &response{node: n, path: path, transport: t, sentAt: p.nodes.now()}
	if err := r.fetch(ctx, body); err != nil {
		r.err = explainTransportError(ctx, err)
	}
	if t.slot.Load() != t {
		t.CloseIdleConnections()
	}
	return r
}

func (r *response) fetch(ctx context.Context, body any) error {
	encoded, err := encodeRequest(body)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, r.node.baseURL+r.path, bytes.NewReader(encoded))
	if err != nil {
		return err
	}
	request.Header = r.node.postHeader
	received, err := r.transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer received.Body.Close()

	buffer := responseBuffers.Get().(*bytes.Buffer)
	defer responseBuffers.Put(buffer)
	buffer.Reset()
	if _, err := buffer.ReadFrom(io.LimitReader(received.Body, maxResponseBytes+1)); err != nil {
		return err
	}
	if buffer.Len() > maxResponseBytes {
		return errors.New("the response is longer than 2 MiB")
	}
	r.parse(received.StatusCode, buffer.Bytes())
	return nil
}
