package records

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"authmesh.invalid/authmesh/internal/apiclient"
)

// A node gives up after 10 s by default, and then says why.
const defaultTimeout = 12 * time.Second

var tokenAPI = apiclient.API{
	ExampleAddress: "http://authmesh:8450",
	// Enough for 1,000 records of the largest size.
	MaxResponseBytes:  16 << 20,
	ErrInvalid:        ErrInvalid,
	ErrUnavailable:    ErrUnavailable,
	ErrOutcomeUnknown: ErrOutcomeUnknown,
}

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
	nodes   *apiclient.Client
	timeout time.Duration
}

// New checks the configuration, and returns a client. It does not contact a node.
func New(config Config) (*Client, error) {
	nodes, err := apiclient.New(tokenAPI, config.Nodes, config.APIKey, config.TLS)
	switch {
	case err != nil:
		return nil, fmt.Errorf("records: %w", err)
	case !apiclient.IsCredential(config.APIKey):
		return nil, errors.New("records: Config.APIKey must be a key from `authmesh tokens create`")
	case config.Timeout < 0:
		return nil, errors.New("records: Config.Timeout is negative")
	}
	return &Client{nodes: nodes, timeout: cmp.Or(config.Timeout, defaultTimeout)}, nil
}

// CloseIdleConnections closes the keep-alive connections, which otherwise close after a few seconds.
func (c *Client) CloseIdleConnections() { c.nodes.CloseIdleConnections() }
