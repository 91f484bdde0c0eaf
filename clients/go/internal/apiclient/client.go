// Package apiclient calls an HTTP API of the nodes with failover, for the packages records and cache.
package apiclient

import (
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
	connectTimeout = 3 * time.Second
	// Shorter than a node's or proxy's, because a write fails if its connection is being closed.
	idleTimeout    = 4 * time.Second
	maxConnections = 256
	maxHeaderBytes = 64 << 10
)

// An API has what differs between the packages, whatever their configuration.
type API struct {
	// ExampleAddress appears in the error for a malformed address.
	ExampleAddress   string
	MaxResponseBytes int64
	// The errors of [Client.Call] wrap these.
	ErrInvalid, ErrUnavailable, ErrOutcomeUnknown error
}

// A Client is safe for concurrent use.
type Client struct {
	api           API
	nodes         []string
	authorization string
	// transport has no proxy. It is used without an [http.Client], which would follow redirects.
	transport *http.Transport
	// preferred is the index of the node at which calls start.
	preferred atomic.Int32
}

// IsCredential reports whether a string can be sent as a bearer token. [New] removes whitespace around it.
func IsCredential(credential string) bool {
	credential = strings.TrimSpace(credential)
	return credential != "" && !strings.ContainsFunc(credential, func(r rune) bool { return r <= ' ' || r > '~' })
}

// New checks the addresses, and returns a client. Its errors name the fields Nodes and TLS of the package's Config.
func New(api API, addresses []string, credential string, tlsConfig *tls.Config) (*Client, error) {
	if len(addresses) == 0 {
		return nil, errors.New("Config.Nodes is empty")
	}
	nodes := make([]string, len(addresses))
	for i, address := range addresses {
		u, err := url.Parse(strings.TrimSpace(address))
		if err != nil || !isNodeAddress(u) {
			// The message omits the address, which could contain a password.
			return nil, fmt.Errorf("Config.Nodes[%d] must be one address like %s", i, api.ExampleAddress)
		}
		if tlsConfig != nil && u.Scheme != "https" {
			return nil, fmt.Errorf("Config.TLS is set, but Config.Nodes[%d] does not start with https://", i)
		}
		nodes[i] = u.Scheme + "://" + u.Host + strings.TrimRight(u.EscapedPath(), "/")
	}

	return &Client{
		api:           api,
		nodes:         nodes,
		authorization: "Bearer " + strings.TrimSpace(credential),
		transport:     newTransport(tlsConfig),
	}, nil
}

// NodeCount returns the number of addresses.
func (c *Client) NodeCount() int { return len(c.nodes) }

// CloseIdleConnections closes the keep-alive connections.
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
