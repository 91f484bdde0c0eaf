package authmesh

import (
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/url"
	"strings"
	"time"
)

const defaultCacheSize = 10_000

// Config configures a [Mesh]. Nodes, Client and Secret are required.
type Config struct {
	// Nodes are the addresses of nodes or of a load balancer, such as "http://authmesh:8400".
	Nodes []string
	// Client is the service's name in the nodes' setting server.followers.
	Client string
	// Secret is the output of "authmesh client-secret NAME --follower".
	Secret string
	// WhenBlind applies to calls without the option [WhenBlind]. Default: [Serve].
	WhenBlind BlindPolicy
	// CacheSize is the maximum number of cached tokens. Default: 10,000.
	CacheSize int
	// TLS sets a private certificate authority or a client certificate for https addresses.
	TLS *tls.Config
	// Logger gets warnings about outages and mistakes in the configuration, and each hit and miss at debug level.
	// It never gets a token. Default: [slog.Default].
	Logger *slog.Logger
}

func (c Config) parseNodes() ([]*node, error) {
	secret := strings.TrimSpace(c.Secret)
	switch {
	case len(c.Nodes) == 0:
		return nil, errors.New("authmesh: Config.Nodes is empty")
	case c.Client == "":
		return nil, errors.New("authmesh: Config.Client must be a name from server.followers")
	case secret == "":
		return nil, fmt.Errorf("authmesh: Config.Secret is empty: run `authmesh client-secret %s --follower`", c.Client)
	}

	authorization := "Basic " + base64.StdEncoding.EncodeToString([]byte(c.Client+":"+secret))
	nodes := make([]*node, len(c.Nodes))
	for i, address := range c.Nodes {
		if address = strings.TrimSpace(address); address == "" {
			return nil, fmt.Errorf("authmesh: Config.Nodes[%d] is empty: check that its environment variable is set", i)
		}
		u, err := url.Parse(address)
		if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || strings.Contains(u.Host, ",") {
			// The message omits the address, which could contain a password.
			return nil, fmt.Errorf("authmesh: Config.Nodes[%d] must be one address like http://authmesh:8400", i)
		}
		if c.TLS != nil && u.Scheme != "https" {
			return nil, fmt.Errorf("authmesh: Config.TLS is set, but Config.Nodes[%d] does not start with https://", i)
		}
		baseURL := u.Scheme + "://" + u.Host + strings.TrimRight(u.EscapedPath(), "/")
		nodes[i] = newAddress(i, baseURL, u.Host, authorization)
	}
	return nodes, nil
}

// timing has what tests replace: the clock, chance and the timeouts.
type timing struct {
	now func() instant
	// firstNode chooses one of n nodes. A random start spreads the followers over the nodes.
	firstNode func(n int) int
	// connect starts after the name lookup.
	connect time.Duration
	// silence ends a stream without data.
	silence time.Duration
	// longCall applies if the node may be waiting for a provider, and shortCall otherwise.
	shortCall, longCall time.Duration
	signOut             time.Duration
	// firstRetry is the first pause of a watch that has got no verdict with a deadline.
	firstRetry time.Duration
	// sweep is the pause between sweeps of the cache.
	sweep time.Duration
	// firstReport is the pause after a new stream, and report the pause after a report. lastReport is a timeout.
	firstReport, report, lastReport time.Duration
}

var defaultTiming = timing{
	now:       systemNow,
	firstNode: rand.IntN,
	connect:   time.Second,
	silence:   3 * time.Second,
	shortCall: 3 * time.Second,
	// A node may wait 10 s for its provider.
	longCall: 12 * time.Second,
	// A node may wait 16 s for the sign-out at the provider, and then for the next second.
	signOut:     20 * time.Second,
	firstRetry:  time.Second,
	sweep:       10 * time.Second,
	firstReport: time.Second,
	report:      10 * time.Second,
	lastReport:  500 * time.Millisecond,
}
