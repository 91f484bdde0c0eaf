package authmesh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"authmesh.invalid/authmesh/internal/policy"
)

const (
	maxTokenBytes = 256 << 10
	// maxOverdue is for how long after its deadline a verdict may be served while no node responds.
	maxOverdue = 5 * time.Minute
	// maxAttempts bounds the calls of one lookup while new claim pointers keep arriving.
	maxAttempts = 3
)

var errNotAToken = fmt.Errorf("%w: it is too long, or has characters that a bearer token cannot have", ErrInvalid)

// Verify returns the claims of a valid token, from the cache or from a node. The token has no "Bearer " in front.
//
// The error wraps a [Reason]. If ctx ends while Verify waits for a node, the error wraps [ErrUnavailable] and the
// context's error.
func (m *Mesh) Verify(ctx context.Context, token string, options ...Option) (Claims, error) {
	p := policy.Resolve(m.maxBlind, options)
	v, err := m.verify(ctx, token, &p)
	if err != nil {
		m.countRejection(err)
		return Claims{}, err
	}
	return v.claims, nil
}

func (m *Mesh) verify(ctx context.Context, token string, p *policy.Policy) (*verdict, error) {
	v, err := m.lookUp(ctx, token, p)
	if err != nil {
		return nil, err
	}
	for _, scope := range p.Scopes {
		if !v.claims.HasScope(scope) {
			return nil, fmt.Errorf("%w: %s", ErrScope, scope)
		}
	}
	if len(p.Claims) == 0 {
		return v, nil
	}
	if err := p.CheckClaims(v.claim, ErrScope); err != nil {
		return nil, err
	}
	return v, nil
}

func (m *Mesh) lookUp(ctx context.Context, token string, p *policy.Policy) (*verdict, error) {
	switch {
	case token == "":
		return nil, ErrMissing
	case len(token) > maxTokenBytes:
		return nil, errNotAToken
	case m.isClosed.Load():
		return nil, errMeshClosed
	}

	key := cacheKey{digest: hashToken(token), maxAge: p.MaxAge}
	if v := m.cache.get(key); v != nil {
		if view, now := m.state.view.Load(), m.timing.now(); view.overdue(v, now) < 0 {
			blindTime, isBlind := view.blindTime(now)
			switch standing := view.check(v); {
			case standing == revoked:
				m.countHit(ctx, ErrRevoked)
				return nil, ErrRevoked
			case standing == current && (!isBlind || p.MaxBlind.Allows(blindTime)):
				m.countHit(ctx, nil)
				if isBlind {
					m.stale.increment()
				}
				return v, nil
			}
		}
	}

	// Only tokens that pass this test are cached, so a hit does not need it.
	if !isVisibleASCII(token) {
		return nil, errNotAToken
	}

	return m.lookUpAsMiss(ctx, token, key, p)
}

// lookUpAsMiss counts and times a lookup at a node.
func (m *Mesh) lookUpAsMiss(ctx context.Context, token string, key cacheKey, p *policy.Policy) (*verdict, error) {
	m.misses.increment()
	start := m.timing.now()
	v, err := m.lookUpAtNode(ctx, token, key, p.MaxBlind)
	elapsed := m.timing.now().monotonic - start.monotonic
	m.missTime.Add(int64(elapsed))

	if m.logger.isDebugging.Load() {
		result := cmp.Or(CodeOf(err), "valid")
		m.logger.log().DebugContext(ctx, "authmesh: cache miss", "result", result, "took", elapsed)
	}
	return v, err
}

func (m *Mesh) countHit(ctx context.Context, err error) {
	m.hits.increment()
	if m.logger.isDebugging.Load() {
		m.logger.log().DebugContext(ctx, "authmesh: cache hit", "result", cmp.Or(CodeOf(err), "valid"))
	}
}

func (m *Mesh) lookUpAtNode(ctx context.Context, token string, key cacheKey, maxBlind policy.Limit) (*verdict, error) {
	for range maxAttempts {
		request := callKey{cacheKey: key, maxBlind: maxBlind, tags: m.state.view.Load().tags}
		if m.isTooBlind(maxBlind) {
			request.maxBlind = policy.AtMost(0)
		}

		v, err := m.awaitCall(ctx, token, request, m.overdueVerdict(key, maxBlind) != nil)
		if isOutage(err) {
			return m.lookUpAfterFailure(key, maxBlind, err)
		}
		if err != nil {
			return nil, err
		}

		// Each caller checks for itself, because it may have joined the call after a sign-out had returned.
		switch m.state.view.Load().check(v) {
		case revoked:
			return nil, ErrRevoked
		case current, lacksTable, tagWithdrawn:
			if v.isStale {
				m.stale.increment()
			}
			return v, nil
		}
	}
	return nil, fmt.Errorf("%w: revocations by new claims keep arriving", ErrUnavailable)
}

func (m *Mesh) lookUpAfterFailure(key cacheKey, maxBlind policy.Limit, failure error) (*verdict, error) {
	view := m.state.view.Load()
	for v := range m.cache.verdictsOn(key.digest) {
		if view.check(v) == revoked {
			return nil, ErrRevoked
		}
	}
	if !errors.Is(failure, errNoResponse) {
		return nil, failure
	}
	if v := m.overdueVerdict(key, maxBlind); v != nil {
		m.stale.increment()
		return v, nil
	}
	if m.isTooBlind(maxBlind) {
		return nil, fmt.Errorf("%w: %w", ErrBlind, errNoResponse)
	}
	return nil, failure
}

func (m *Mesh) isTooBlind(maxBlind policy.Limit) bool {
	blindTime, isBlind := m.state.view.Load().blindTime(m.timing.now())
	return isBlind && !maxBlind.Allows(blindTime)
}

// overdueVerdict returns the cached verdict that may be served if no node responds, or nil.
func (m *Mesh) overdueVerdict(key cacheKey, maxBlind policy.Limit) *verdict {
	v := m.cache.get(key)
	if v == nil || key.maxAge.IsSet {
		return nil
	}
	view, now := m.state.view.Load(), m.timing.now()
	overdue := view.overdue(v, now)
	isRecent := overdue <= maxOverdue && now.before(v.expiry) && maxBlind.Allows(overdue)
	if !isRecent || m.isTooBlind(maxBlind) || view.check(v) != current {
		return nil
	}
	return v
}
