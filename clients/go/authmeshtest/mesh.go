// Package authmeshtest provides a fake of [authmesh.Mesh] for unit tests. It needs no node and no network.
//
// To use it, let your code accept an [authmesh.Verifier], or your own interface with the methods that it calls.
package authmeshtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/internal/identity"
	"authmesh.invalid/authmesh/internal/policy"
	"authmesh.invalid/authmesh/internal/refusal"
)

var (
	errClosed  = fmt.Errorf("%w: %w", authmesh.ErrUnavailable, authmesh.ErrClosed)
	errExpired = invalid("expired")
	errOutage  = fmt.Errorf("%w: the outage is simulated", authmesh.ErrUnavailable)
)

func invalid(code string) error {
	return &refusal.Error{Reason: authmesh.ErrInvalid, Code: code, Message: authmesh.ErrInvalid.Error()}
}

// A Mesh accepts the tokens that it has issued, until they are revoked or expire. It is safe for concurrent use.
// The zero value is ready to use. Set the fields before the first call.
//
// A sign-out with claims that lack "iss" assumes your application's issuer, and fails if the fake has issued a token
// for another one. That does not apply once the fake has issued a token without "iss". The fake does not check omits.
type Mesh struct {
	// WhenBlind is like the field of [authmesh.Config].
	WhenBlind authmesh.BlindPolicy
	// NamedClaims maps the issuer's named claims to JSON pointers. For Keycloak, "roles" is "/realm_access/roles".
	NamedClaims map[string]string
	// Leeway is for how long a token is accepted after its "exp" and before its "nbf". Default: 30 s, as at a node.
	// A negative value means none.
	Leeway time.Duration
	// OwnTokens makes the fake accept the JWTs that your application signs, without checking their signatures. Like a
	// node, it then returns from a user's sign-out only in the next second.
	OwnTokens *OwnTokens

	mu         sync.Mutex
	tokens     map[string]*issuedToken
	signOuts   []authmesh.SignOutRequest
	blindSince time.Time
	isClosed   bool
	closedAt   time.Time
	counts     authmesh.Status
	rejections refusal.Counts

	revocations []revocation
}

type issuedToken struct {
	claims              authmesh.Claims
	named               map[string]any
	validFrom, expiry   time.Time
	isRevoked, isCached bool
	watches             map[*watch]struct{}
}

// Issue returns a new token with the given claims, such as "sub", "sid" and "scope". The token expires only if it has
// the claim "exp". Issue panics if the claims cannot be encoded as JSON.
func (m *Mesh) Issue(claims map[string]any) string {
	t := m.newToken(claims)
	m.mu.Lock()
	defer m.mu.Unlock()
	token := fmt.Sprintf("test-token-%d", len(m.tokens)+1)
	m.add(token, t)
	return token
}

func (m *Mesh) add(token string, t *issuedToken) {
	if m.tokens == nil {
		m.tokens = map[string]*issuedToken{}
	}
	m.tokens[token] = t
}

// Verify is like [authmesh.Mesh.Verify]. It ignores [authmesh.MaxAge] unless an outage is simulated.
func (m *Mesh) Verify(_ context.Context, token string, options ...authmesh.Option) (authmesh.Claims, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t, err := m.verify(token, options)
	if err != nil {
		return authmesh.Claims{}, err
	}
	return t.claims, nil
}

func (m *Mesh) verify(token string, options []authmesh.Option) (*issuedToken, error) {
	t, err := m.check(token, policy.Resolve(policy.Limit(m.WhenBlind), options))
	if err != nil {
		m.rejections.Add(authmesh.CodeOf(err))
	}
	return t, err
}

func (m *Mesh) check(token string, p policy.Policy) (*issuedToken, error) {
	t, err := m.find(token)
	isBlind := !m.blindSince.IsZero()
	switch {
	case token == "":
		return nil, authmesh.ErrMissing
	case m.isClosed:
		return nil, errClosed
	case t != nil && t.isCached:
		m.counts.Hits++
	default:
		m.counts.Misses++
	}

	if err == nil {
		err = t.validate()
	}
	switch {
	case err != nil:
		return nil, err
	case isBlind && !p.MaxBlind.Allows(time.Since(m.blindSince)):
		return nil, authmesh.ErrBlind
	case isBlind && !p.MaxAge.Allows(time.Since(m.blindSince)):
		return nil, authmesh.ErrUnavailable
	case isBlind:
		m.counts.Stale++
	}

	if !t.isCached {
		t.isCached = true
		m.counts.Cached++
	}

	for _, scope := range p.Scopes {
		if !t.claims.HasScope(scope) {
			return nil, fmt.Errorf("%w: %s", authmesh.ErrScope, scope)
		}
	}
	return t, p.CheckClaims(t.claim, authmesh.ErrScope)
}

func (t *issuedToken) validate() error {
	switch {
	case !isAcceptable(t.claims):
		return authmesh.ErrInvalid
	case !t.expiry.IsZero() && !time.Now().Before(t.expiry):
		return errExpired
	case time.Now().Before(t.validFrom):
		return invalid("not_yet_valid")
	case t.hasMalformedNamedID():
		return invalid("wrong_claim")
	case t.hasOverlongID():
		return invalid("invalid_claim")
	case t.isRevoked:
		return authmesh.ErrRevoked
	}
	return nil
}

// SignOut is like [authmesh.Mesh.SignOut]. It fails during a simulated outage.
func (m *Mesh) SignOut(ctx context.Context, request authmesh.SignOutRequest) (authmesh.Receipt, error) {
	receipt, err := m.signOut(request)
	if err == nil && m.OwnTokens != nil && request.Subject != "" {
		awaitNextSecond(ctx)
	}
	return receipt, err
}

func (m *Mesh) signOut(request authmesh.SignOutRequest) (authmesh.Receipt, error) {
	if err := request.Validate(); err != nil {
		return authmesh.Receipt{}, &authmesh.SignOutError{Err: err}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.isClosed:
		return authmesh.Receipt{}, &authmesh.SignOutError{Err: errClosed}
	case !m.blindSince.IsZero():
		return authmesh.Receipt{}, &authmesh.SignOutError{Err: errOutage, Retryable: true}
	}

	m.signOuts = append(m.signOuts, request)
	if rest, isRefreshToken := strings.CutPrefix(request.Token, identity.FakeRefreshPrefix); isRefreshToken {
		session, _, _ := strings.Cut(rest, ".")
		request = authmesh.SignOutRequest{Session: session}
	}
	m.revokeFunc(request.Token != "", func(token string, t *issuedToken) bool {
		return isTarget(request, token, t)
	})

	raw := json.RawMessage(`{"state":"committed","succeeded":true,"retryable":false,"effects":[]}`)
	return authmesh.Receipt{State: "committed", Succeeded: true, Complete: true, Raw: raw}, nil
}

func isTarget(request authmesh.SignOutRequest, token string, t *issuedToken) bool {
	claims := t.claims
	switch {
	case request.Token != "":
		return token == request.Token
	case request.Issuer != "" && claims.Issuer() != "" && claims.Issuer() != request.Issuer:
		return false
	case request.Issuer == "" && strings.HasSuffix(claims.Issuer(), identity.APIKeysSuffix):
		return false
	case request.Session != "":
		return t.hasID("sid", request.Session)
	}
	return t.hasID("sub", request.Subject) && !t.hasID("sid", request.ExceptSession)
}

// SignOutUser is like [authmesh.Mesh.SignOutUser]. It fails during a simulated outage.
func (m *Mesh) SignOutUser(ctx context.Context, claims authmesh.Claims, why string) (authmesh.Receipt, error) {
	return m.signOutCaller(ctx, identity.User, claims, authmesh.SignOutOptions{Why: why})
}

// SignOutSession is like [authmesh.Mesh.SignOutSession]. It fails during a simulated outage.
func (m *Mesh) SignOutSession(ctx context.Context, claims authmesh.Claims, why string) (authmesh.Receipt, error) {
	return m.signOutCaller(ctx, identity.Session, claims, authmesh.SignOutOptions{Why: why})
}

// SignOutUserWith is [Mesh.SignOutUser] with options.
func (m *Mesh) SignOutUserWith(
	ctx context.Context, claims authmesh.Claims, options authmesh.SignOutOptions,
) (authmesh.Receipt, error) {
	return m.signOutCaller(ctx, identity.User, claims, options)
}

// SignOutSessionWith is [Mesh.SignOutSession] with options.
func (m *Mesh) SignOutSessionWith(
	ctx context.Context, claims authmesh.Claims, options authmesh.SignOutOptions,
) (authmesh.Receipt, error) {
	return m.signOutCaller(ctx, identity.Session, claims, options)
}

func (m *Mesh) signOutCaller(
	ctx context.Context, kind identity.Kind, claims authmesh.Claims, options authmesh.SignOutOptions,
) (authmesh.Receipt, error) {
	t, err := m.targetOf(kind, claims)
	if err != nil {
		return authmesh.Receipt{}, &authmesh.SignOutError{Err: err}
	}
	return m.SignOut(ctx, authmesh.SignOutRequest{
		Subject: t.Subject, Session: t.Session, Issuer: t.Issuer, Why: options.Why, TokensOnly: options.TokensOnly,
	})
}

// targetOf finds whom to sign out. As at a node, claims without "iss" belong to the issuer whose tokens omit it.
func (m *Mesh) targetOf(kind identity.Kind, claims authmesh.Claims) (identity.Target, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if claims.Issuer() == "" && !m.hasTokenWithoutIssuer() {
		for _, t := range m.tokens {
			if m.OwnTokens == nil || t.claims.Issuer() != m.OwnTokens.Issuer {
				return identity.Target{}, errors.New("the claims have no iss, but a provider's tokens have one")
			}
		}
		if m.OwnTokens != nil {
			return m.OwnTokens.targetOf(kind, claims, m.NamedClaims)
		}
	}

	return identity.TargetOf(kind, func(claim string) any {
		if name := idNames[claim]; m.NamedClaims[name] != "" && claims.Get(name) != nil {
			return claims.Get(name)
		}
		return claims.Get(claim)
	})
}

func (m *Mesh) hasTokenWithoutIssuer() bool {
	for _, t := range m.tokens {
		if t.claims.Issuer() == "" {
			return true
		}
	}
	return false
}

// SignOuts returns each successful sign-out, as a request for [Mesh.SignOut].
func (m *Mesh) SignOuts() []authmesh.SignOutRequest {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.signOuts)
}

// Revoke acts like an operator: it revokes the tokens issued so far whose claim is the value, or is a list with it.
func (m *Mesh) Revoke(claim, value string) {
	isValue := func(v any) bool { return v != nil && fmt.Sprint(v) == value }
	m.mu.Lock()
	defer m.mu.Unlock()
	m.revokeFunc(false, func(_ string, t *issuedToken) bool {
		if list, ok := t.claim(claim).([]any); ok {
			return slices.ContainsFunc(list, isValue)
		}
		return isValue(t.claim(claim)) || t.hasID(claim, value)
	})
}

// RevokeToken revokes one token.
func (m *Mesh) RevokeToken(token string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.revokeFunc(true, func(other string, _ *issuedToken) bool { return other == token })
}

func (m *Mesh) revokeFunc(isOfOneToken bool, covers func(token string, t *issuedToken) bool) {
	m.counts.Revocations++
	m.revocations = append(m.revocations, revocation{covers, time.Now().Unix(), isOfOneToken})
	for token, t := range m.tokens {
		if covers(token, t) {
			t.isRevoked = true
			for w := range t.watches {
				w.cancel(authmesh.ErrRevoked)
			}
		}
	}
}

// GoBlind simulates an outage of all nodes that has already lasted for d. All issued tokens count as cached, so the
// [authmesh.BlindPolicy] decides about them.
func (m *Mesh) GoBlind(d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.blindSince = time.Now().Add(-d)
}

// Recover ends the outage.
func (m *Mesh) Recover() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counts.BlindTime += m.blindTime()
	m.blindSince = time.Time{}
}

func (m *Mesh) blindTime() time.Duration {
	if m.blindSince.IsZero() {
		return 0
	}
	return time.Since(m.blindSince)
}

// Status is like [authmesh.Mesh.Status].
func (m *Mesh) Status() authmesh.Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	status := m.counts
	status.Loaded, status.BlindSince = true, m.blindSince
	status.Ready = !m.isClosed
	status.BlindTime += m.blindTime()
	rejections, _ := json.Marshal(m.rejections.ByCode())
	status.Rejections.UnmarshalJSON(rejections)
	switch {
	case m.isClosed:
		status.Cause = authmesh.ErrClosed.Error()
	case !m.blindSince.IsZero():
		status.Cause = "the outage is simulated"
	default:
		status.Coherent = true
	}
	return status
}

// Close is like [authmesh.Mesh.Close].
func (m *Mesh) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.isClosed {
		return nil
	}
	m.isClosed, m.closedAt = true, time.Now()
	for _, t := range m.tokens {
		for w := range t.watches {
			w.endAfterGrace(m.closedAt, errClosed)
		}
	}
	return nil
}
