package records

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// A node gives up after 10 s by default, and then says why.
	defaultTimeout = 12 * time.Second
	connectTimeout = 3 * time.Second
	// Shorter than a node's or proxy's, because a creation fails if its connection is being closed.
	idleTimeout    = 4 * time.Second
	maxConnections = 256
	maxHeaderBytes = 64 << 10
)

// Config configures a [Client]. Nodes and APIKey are required.
type Config struct {
	// Nodes are the addresses of the nodes' tokens.listen or of a load balancer, such as "http://authmesh:8450".
	Nodes []string
	// APIKey is the service's own key, from "authmesh tokens create". A follower's secret does not work here.
	APIKey string
	// TLS sets a private certificate authority or a client certificate for https addresses.
	TLS *tls.Config
	// Timeout limits the attempt at each node. The context limits the whole call. Default: 12 s.
	Timeout time.Duration
}

// A Client manages token records. It is safe for concurrent use. Each method names the scope that it needs.
type Client struct {
	nodes         []string
	authorization string
	timeout       time.Duration
	// transport has no proxy. It is used without an [http.Client], which would follow redirects.
	transport *http.Transport
	// preferred is the index of the node at which calls start.
	preferred atomic.Int32
}

// New checks the configuration, and returns a client. It does not contact a node.
func New(config Config) (*Client, error) {
	key := strings.TrimSpace(config.APIKey)
	switch {
	case len(config.Nodes) == 0:
		return nil, errors.New("records: Config.Nodes is empty")
	case key == "" || strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r > '~' }):
		return nil, errors.New("records: Config.APIKey must be a key from `authmesh tokens create`")
	case config.Timeout < 0:
		return nil, errors.New("records: Config.Timeout is negative")
	}

	nodes := make([]string, len(config.Nodes))
	for i, address := range config.Nodes {
		u, err := url.Parse(strings.TrimSpace(address))
		if err != nil || !isNodeAddress(u) {
			// The message omits the address, which could contain a password.
			return nil, fmt.Errorf("records: Config.Nodes[%d] must be one address like http://authmesh:8450", i)
		}
		if config.TLS != nil && u.Scheme != "https" {
			return nil, fmt.Errorf("records: Config.TLS is set, but Config.Nodes[%d] does not start with https://", i)
		}
		nodes[i] = u.Scheme + "://" + u.Host + strings.TrimRight(u.EscapedPath(), "/")
	}

	return &Client{
		nodes:         nodes,
		authorization: "Bearer " + key,
		timeout:       cmp.Or(config.Timeout, defaultTimeout),
		transport:     newTransport(config.TLS),
	}, nil
}

// CloseIdleConnections closes the keep-alive connections, which otherwise close after a few seconds.
func (c *Client) CloseIdleConnections() { c.transport.CloseIdleConnections() }

func isNodeAddress(u *url.URL) bool {
	return (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" && u.User == nil && u.RawQuery == "" &&
		!strings.Contains(u.Host+u.Path, ",")
}

func newTransport(config *tls.Config) *http.Transport {
	if config != nil {
		config = config.Clone()
		// A configuration that the service also uses elsewhere may offer HTTP/2, which this transport does not speak.
		config.NextProtos = nil
	}
	return &http.Transport{
		DialContext:            (&net.Dialer{Timeout: connectTimeout}).DialContext,
		TLSClientConfig:        config,
		TLSHandshakeTimeout:    connectTimeout,
		DisableCompression:     true,
		MaxConnsPerHost:        maxConnections,
		MaxIdleConnsPerHost:    maxConnections,
		IdleConnTimeout:        idleTimeout,
		MaxResponseHeaderBytes: maxHeaderBytes,
	}
}
