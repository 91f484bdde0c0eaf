package authmesh

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"authmesh.invalid/authmesh/internal/policy"
)

const (
	// maxWaiting bounds the callers that wait for a node. It also bounds the calls, which can outlive their callers.
	maxWaiting = 1000
	// reservedForCached is added for tokens that were valid before, so that a flood of others cannot lock them out.
	reservedForCached = 250
	// probeInterval is the pause between calls while no node responds.
	probeInterval = time.Second
)

var (
	errOverloaded = fmt.Errorf("%w: too many requests are waiting for a node", ErrUnavailable)
	errStillDown  = fmt.Errorf("%w: %w", ErrUnavailable, errNoResponse)
)

// Misses share a call if their keys are equal.
type callKey struct {
	cacheKey
	maxBlind policy.Limit
}

type call struct {
	done    chan struct{}
	verdict *verdict
	err     error
}

// A callGroup holds the running calls to /follow/verify.
type callGroup struct {
	// connections has one element for each call that uses a connection.
	connections chan struct{}

	mu               sync.Mutex
	shared           map[callKey]*call
	running, waiting int
	// isDown says that the last call reached no node.
	isDown    bool
	nextProbe instant
}

func newCallGroup() *callGroup {
	return &callGroup{connections: make(chan struct{}, maxConnections), shared: map[callKey]*call{}}
}

// awaitCall starts or joins a call. The call does not end with ctx, because other callers may be waiting for it.
func (m *Mesh) awaitCall(ctx context.Context, token string, key callKey, hasOverdueVerdict bool) (*verdict, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	c, err := m.joinCall(token, key, hasOverdueVerdict)
	if err != nil {
		m.reportCallError(err)
		return nil, err
	}
	defer func() {
		m.calls.mu.Lock()
		defer m.calls.mu.Unlock()
		m.calls.waiting--
	}()
	select {
	case <-c.done:
		return c.verdict, c.err
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, ctx.Err())
	}
}

func (m *Mesh) joinCall(token string, key callKey, hasOverdueVerdict bool) (*call, error) {
	g := m.calls
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.shared[key]
	limit := maxWaiting
	if m.cache.get(key.cacheKey) != nil {
		limit += reservedForCached
	}
	// During an outage, only the caller that starts a probe waits for it.
	isProbe := m.isCutOff()
	switch now := m.timing.now(); {
	case m.isClosed.Load():
		return nil, errMeshClosed
	case isProbe && (c != nil || now.before(g.nextProbe)):
		return nil, errStillDown
	case g.waiting >= limit || (c == nil && g.running >= limit):
		return nil, errOverloaded
	case isProbe:
		g.nextProbe = now.add(probeInterval)
	}
	g.waiting++
	if c != nil {
		return c, nil
	}

	c = &call{done: make(chan struct{})}
	g.running++
	// With a maximum age of 0, a call that has already been sent is too old.
	if key.maxAge.Allows(0) {
		g.shared[key] = c
	}
	m.spawn(func() {
		c.verdict, c.err = m.runCall(token, key, hasOverdueVerdict, isProbe)
		g.mu.Lock()
		g.running--
		delete(g.shared, key)
		g.mu.Unlock()
		close(c.done)
	})
	return c, nil
}

// isCutOff reports whether both the stream and the last call have failed. It needs the lock of the calls.
func (m *Mesh) isCutOff() bool {
	return m.calls.isDown && m.state.view.Load().blindTime(m.timing.now()) >= 0
}

// runCall waits for a connection, calls a node, and updates the cache.
func (m *Mesh) runCall(token string, key callKey, hasOverdueVerdict, isProbe bool) (*verdict, error) {
	g := m.calls
	select {
	case g.connections <- struct{}{}:
		defer func() { <-g.connections }()
	case <-time.After(m.timing.longCall):
		m.reportCallError(errOverloaded)
		return nil, errOverloaded
	case <-m.lifetime.Done():
		return nil, errMeshClosed
	}
	g.mu.Lock()
	isCutOff := m.isCutOff()
	g.mu.Unlock()
	if isCutOff && !isProbe {
		return nil, errStillDown
	}

	lastTimeout := m.timing.longCall
	if hasOverdueVerdict {
		lastTimeout = m.timing.shortCall
	}
	request := verifyRequest{
		Token:    token,
		Pointers: m.state.view.Load().pointers,
		MaxAge:   toMilliseconds(key.maxAge),
		MaxBlind: toMilliseconds(key.maxBlind),
	}
	sentAt := m.timing.now()
	reply, err := post[verifyReply](m.lifetime, m.verifyEndpoint, request, m.timing.shortCall, lastTimeout)

	g.mu.Lock()
	wasDown := g.isDown
	if g.isDown = errors.Is(err, errNoResponse); g.isDown && !wasDown {
		g.nextProbe = m.timing.now().add(probeInterval)
	}
	g.mu.Unlock()

	switch {
	case m.isClosed.Load():
		return nil, errMeshClosed
	case err != nil:
		m.reportCallError(err)
		if !errors.As(err, new(Reason)) {
			err = fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
		return nil, err
	case !*reply.Active:
		m.cache.deleteToken(key.digest)
		return nil, m.rejection(reply)
	}
	v := reply.verdict(key.cacheKey, request.Pointers, sentAt)
	if sentAt.before(v.deadline) && m.state.view.Load().check(v) == current {
		m.cache.put(v)
	}
	return v, nil
}

func (m *Mesh) reportCallError(err error) {
	switch {
	case err == errStillDown || err == errMeshClosed:
	case err == errOverloaded:
		m.reporter.warn("authmesh: too many requests are waiting for a node")
	case errors.Is(err, ErrSetup):
		m.reporter.warn("authmesh: tokens cannot be verified until the set-up is corrected", "error", err)
	default:
		m.reporter.warn("authmesh: a token could not be verified", "error", err)
	}
}

func (m *Mesh) rejection(reply verifyReply) error {
	description := printable(reply.Description)
	reason := ErrInvalid
	switch reply.Reason {
	case "revoked", "inactive":
		reason = ErrRevoked
	case "wrong_issuer":
		reason = ErrIssuer
	case "lifetime_too_long":
		reason = ErrLifetime
	}
	switch reply.Reason {
	case "wrong_audience", "wrong_issuer", "bound":
		m.reporter.warn("authmesh: a token was rejected as "+reply.Reason+": check the set-up", "detail", description)
	}
	if description == "" || description == reason.Error() {
		return reason
	}
	return fmt.Errorf("%w: %s", reason, description)
}

type verifyRequest struct {
	Token    string   `json:"token"`
	Pointers []string `json:"claim_pointers,omitempty"`
	MaxAge   *int64   `json:"max_age_ms,omitempty"`
	MaxBlind *int64   `json:"max_blind_ms,omitempty"`
}

func toMilliseconds(limit policy.Limit) *int64 {
	if !limit.IsSet {
		return nil
	}
	ms := limit.Max.Milliseconds()
	return &ms
}

type verifyReply struct {
	Active      *bool    `json:"active"`
	Claims      Claims   `json:"claims"`
	Names       []string `json:"names"`
	IssuedAt    *float64 `json:"iat"`
	Key         string   `json:"key"`
	TTL         float64  `json:"ttl_ms"`
	ExpiresIn   *float64 `json:"expires_in_ms"`
	Stale       bool     `json:"stale"`
	Reason      string   `json:"reason"`
	Description string   `json:"description"`
}

func (r verifyReply) isComplete() bool {
	if r.Active == nil {
		return false
	}
	if !*r.Active {
		return r.Reason != ""
	}
	return r.Claims.set != nil && r.Key != "" && len(r.Names) > 0
}

func (r verifyReply) verdict(key cacheKey, pointers []string, sentAt instant) *verdict {
	expiresIn := maxSpan
	if r.ExpiresIn != nil {
		expiresIn = fromMilliseconds(*r.ExpiresIn)
	}
	ttl := min(fromMilliseconds(r.TTL), expiresIn)
	if key.maxAge.IsSet {
		ttl = min(ttl, key.maxAge.Max)
	}
	// Every revocation of its names covers a token without a time of issue.
	issuedAt := int64(math.MinInt64)
	if r.IssuedAt != nil {
		issuedAt = int64(math.Floor(min(max(*r.IssuedAt, -1<<62), 1<<62)))
	}
	return &verdict{
		cacheKey:   key,
		claims:     r.Claims,
		names:      r.Names,
		clusterKey: r.Key,
		pointers:   pointers,
		issuedAt:   issuedAt,
		deadline:   sentAt.add(ttl),
		expiry:     sentAt.add(expiresIn),
		isStale:    r.Stale,
	}
}
