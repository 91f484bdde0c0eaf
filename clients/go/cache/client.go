package cache

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"authmesh.invalid/authmesh/internal/apiclient"
)

const (
	// A node waits 250 ms for each call to Redis.
	defaultReadTimeout = time.Second
	// A write may wait 800 ms for its start, and then 2 s for its commit.
	defaultWriteTimeout = 5 * time.Second
	warningInterval     = time.Minute
)

var cacheAPI = apiclient.API{
	ExampleAddress: "http://authmesh:8700",
	// A Rust service may share the namespace, and its loaders can exceed maxValueBytes.
	MaxResponseBytes:  16 << 20,
	ErrInvalid:        ErrInvalid,
	ErrUnavailable:    ErrUnavailable,
	ErrOutcomeUnknown: ErrOutcomeUnknown,
}

// Config configures a [Client]. Nodes and Token are required.
type Config struct {
	// Nodes are the addresses of the nodes' cache_api.listen or of a load balancer, such as "http://authmesh:8700".
	Nodes []string
	// Token is the content of the nodes' cache_api.token_file.
	Token string
	// TLS sets a private certificate authority or a client certificate for https addresses.
	TLS *tls.Config
	// ReadTimeout limits the attempt at each node for [Namespace.Get] and [Namespace.GetOrLoad]. Default: 1 s.
	ReadTimeout time.Duration
	// WriteTimeout limits the attempt at each node for all other calls. Default: 5 s.
	WriteTimeout time.Duration
	// Logger gets the errors that [Namespace.GetOrLoad] does not return, at most one a minute. It never gets a key.
	// Default: [slog.Default].
	Logger *slog.Logger
}

// A Client has the connections to the nodes. It is safe for concurrent use. Pass it to [NewNamespace].
type Client struct {
	nodes                     *apiclient.Client
	readTimeout, writeTimeout time.Duration
	logger                    *slog.Logger

	mu       sync.Mutex
	warnedAt time.Time
}

// New checks the configuration, and returns a client. It does not contact a node.
func New(config Config) (*Client, error) {
	nodes, err := apiclient.New(cacheAPI, config.Nodes, config.Token, config.TLS)
	switch {
	case err != nil:
		return nil, fmt.Errorf("cache: %w", err)
	case !apiclient.IsCredential(config.Token):
		return nil, errors.New("cache: Config.Token must be the content of the nodes' cache_api.token_file")
	case config.ReadTimeout < 0:
		return nil, errors.New("cache: Config.ReadTimeout is negative")
	case config.WriteTimeout < 0:
		return nil, errors.New("cache: Config.WriteTimeout is negative")
	}
	return &Client{
		nodes:        nodes,
		readTimeout:  cmp.Or(config.ReadTimeout, defaultReadTimeout),
		writeTimeout: cmp.Or(config.WriteTimeout, defaultWriteTimeout),
		logger:       config.Logger,
	}, nil
}

// CloseIdleConnections closes the keep-alive connections, which otherwise close after a few seconds.
func (c *Client) CloseIdleConnections() { c.nodes.CloseIdleConnections() }

func (c *Client) warnUncached(namespace string, err error) {
	c.mu.Lock()
	isDue := time.Since(c.warnedAt) >= warningInterval
	if isDue {
		c.warnedAt = time.Now()
	}
	c.mu.Unlock()
	if isDue {
		// A service may set the default after it has called New.
		logger := cmp.Or(c.logger, slog.Default())
		logger.Warn("authmesh: a loaded value is not cached", "namespace", namespace, "error", err)
	}
}
