package authmeshtest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/internal/identity"
	"authmesh.invalid/authmesh/internal/refusal"
)

const maxTokenLifetime = 7 * 24 * time.Hour

var (
	conditionSyntax = regexp.MustCompile(`^(?:(!?)(/[^=]+)|(/[^=]+?)(!?)=(.+))$`)
	refreshType     = regexp.MustCompile(`(?i)^refresh(_token)?$`)
	errWrongType    = invalid("wrong_type")
)

// OwnTokens has the settings of an issuer with [issuers.own]. Name its subject and session in [Mesh.NamedClaims].
type OwnTokens struct {
	// Issuer is the issuer's url. It is required.
	Issuer string
	// Audience may be empty, and the fake then ignores "aud".
	Audience   string
	ClaimRules []string
	// RefreshRules may be empty, and no token is a refresh token then.
	RefreshRules []string
	// IssuedAtClaim is a JSON pointer to the time of issue, for tokens without "iat".
	IssuedAtClaim string
	// MaxTokenLifetime is at most 7 days. If it is zero, the fake accepts any lifetime, but a node's default is 24 hours.
	MaxTokenLifetime time.Duration
}

// A revocation is kept for the application's tokens, which the fake may see only after it.
type revocation struct {
	covers func(token string, t *issuedToken) bool
	// notBefore is the last second whose tokens are revoked.
	notBefore    int64
	isOfOneToken bool
}

// VerifyRefreshToken is like [authmesh.Mesh.VerifyRefreshToken]. It needs [Mesh.OwnTokens], and fails during a
// simulated outage.
func (m *Mesh) VerifyRefreshToken(_ context.Context, token string) (authmesh.Claims, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t, err := m.checkRefreshToken(token)
	if err != nil {
		m.rejections.Add(authmesh.CodeOf(err))
		return authmesh.Claims{}, err
	}
	return t.claims, nil
}

func (m *Mesh) checkRefreshToken(token string) (*issuedToken, error) {
	switch {
	case token == "":
		return nil, authmesh.ErrMissing
	case m.isClosed:
		return nil, errClosed
	case !m.blindSince.IsZero():
		return nil, errOutage
	case m.OwnTokens == nil:
		return nil, fmt.Errorf("%w: the fake takes refresh tokens only with OwnTokens", authmesh.ErrInvalid)
	}
	t, err := m.readOwnToken(token, true)
	if err != nil {
		return nil, err
	}
	return t, t.validate()
}

// find returns an access token from Issue or from the application.
func (m *Mesh) find(token string) (*issuedToken, error) {
	if t := m.tokens[token]; t != nil {
		return t, nil
	}
	t, err := m.readOwnToken(token, false)
	if err == nil {
		m.add(token, t)
	}
	return t, err
}

func (m *Mesh) readOwnToken(token string, isRefresh bool) (*issuedToken, error) {
	payload := parsePayload(token)
	if m.OwnTokens == nil || payload == nil {
		return nil, authmesh.ErrInvalid
	}
	claims, err := m.OwnTokens.complete(payload, m.NamedClaims)
	if err == nil {
		err = m.OwnTokens.checkKind(payload, isRefresh)
	}
	if err != nil {
		return nil, err
	}
	t := m.newToken(claims)
	// The standard claims now have these IDs as strings.
	for _, claim := range []string{"sub", "sid"} {
		if t.named[idNames[claim]] != nil {
			t.named[idNames[claim]] = claims[claim]
		}
	}
	issuedAt := toTime(claims["iat"], 0).Unix()
	t.isRevoked = slices.ContainsFunc(m.revocations, func(r revocation) bool {
		return (r.isOfOneToken || issuedAt <= r.notBefore) && r.covers(token, t)
	})
	return t, nil
}

// awaitNextSecond lets a sign-in after a sign-out get a token that is not revoked.
func awaitNextSecond(ctx context.Context) {
	select {
	case <-time.After(time.Second - time.Duration(time.Now().Nanosecond())):
	case <-ctx.Done():
	}
}

// parsePayload returns nil if the token is not a JWT.
func parsePayload(token string) map[string]any {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return nil
	}
	data, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return nil
	}
	return decodeObject(data)
}

// decodeObject keeps long integers exact. It returns nil if data is not a JSON object.
func decodeObject(data []byte) (payload map[string]any) {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if decoder.Decode(&payload) != nil {
		return nil
	}
	return payload
}

// targetOf finds whom to sign out in claims that no node has completed.
func (o *OwnTokens) targetOf(
	kind identity.Kind, claims authmesh.Claims, named map[string]string,
) (identity.Target, error) {
	data, _ := claims.MarshalJSON()
	payload := decodeObject(data)

	ids := map[string]any{
		"iss": o.Issuer,
		"sub": identity.ResolvePointer(payload, cmp.Or(named["subject"], "/sub")),
		"sid": cmp.Or(identity.ResolvePointer(payload, cmp.Or(named["session"], "/sid")), payload["sid"]),
	}
	return identity.TargetOf(kind, func(claim string) any { return ids[claim] })
}

// complete adds the standard claims that the token omits or keeps elsewhere.
func (o *OwnTokens) complete(payload map[string]any, named map[string]string) (map[string]any, error) {
	issuedAt := cmp.Or(o.IssuedAtClaim, "/iat")
	if o.Issuer == "" || !strings.HasPrefix(issuedAt, "/") {
		panic(`authmeshtest: OwnTokens must look like {Issuer: "orders", IssuedAtClaim: "/nbf"}`)
	}
	if payload["iss"] != nil && payload["iss"] != o.Issuer {
		return nil, &refusal.Error{Reason: authmesh.ErrIssuer, Code: "wrong_issuer", Message: authmesh.ErrIssuer.Error()}
	}

	claims := maps.Clone(payload)
	if o.Audience != "" && claims["aud"] == nil {
		claims["aud"] = []any{o.Audience}
	}
	if o.Audience != "" && !hasValue(claims["aud"], o.Audience) {
		return nil, invalid("wrong_audience")
	}

	if payload["iat"] != nil {
		issuedAt = "/iat"
	}
	for _, pointer := range []string{"/exp", issuedAt} {
		if _, isNumber := identity.ResolvePointer(payload, pointer).(json.Number); !isNumber {
			return nil, refuseClaim(payload, pointer)
		}
	}

	subject, session := cmp.Or(named["subject"], "/sub"), cmp.Or(named["session"], "/sid")
	if claims["sub"] = identity.ID(identity.ResolvePointer(payload, subject)); claims["sub"] == "" {
		return nil, refuseClaim(payload, subject)
	}
	if id := identity.ResolvePointer(payload, session); id != nil {
		if claims["sid"] = identity.ID(id); claims["sid"] == "" {
			return nil, refuseClaim(payload, session)
		}
	}

	claims["iss"], claims["iat"] = o.Issuer, identity.ResolvePointer(payload, issuedAt)
	return claims, o.checkLifetime(claims)
}

func (o *OwnTokens) checkLifetime(claims map[string]any) error {
	if o.MaxTokenLifetime < 0 || o.MaxTokenLifetime > maxTokenLifetime {
		panic("authmeshtest: MaxTokenLifetime must not be negative, and a node allows at most 7 days")
	}
	seconds := toTime(claims["exp"], 0).Unix() - toTime(claims["iat"], 0).Unix()
	if o.MaxTokenLifetime == 0 || seconds <= int64(o.MaxTokenLifetime.Seconds()) {
		return nil
	}
	return &refusal.Error{Reason: authmesh.ErrLifetime, Code: "lifetime_too_long", Message: authmesh.ErrLifetime.Error()}
}

// checkKind accepts a token that meets the rules of both kinds as neither.
func (o *OwnTokens) checkKind(payload map[string]any, isRefresh bool) error {
	asAccess, asRefresh := checkRules(o.ClaimRules, payload), checkRules(o.RefreshRules, payload)
	if refreshType.MatchString(identity.ID(payload["type"])) || refreshType.MatchString(identity.ID(payload["token_type"])) {
		asAccess = errWrongType
	}
	if len(o.RefreshRules) == 0 {
		asRefresh = errWrongType
	}
	asWanted, asOther := asAccess, asRefresh
	if isRefresh {
		asWanted, asOther = asRefresh, asAccess
	}
	if asOther == nil {
		return errWrongType
	}
	return asWanted
}

func checkRules(rules []string, payload map[string]any) (err error) {
	for _, rule := range rules {
		err = cmp.Or(err, checkRule(rule, payload))
	}
	return err
}

func checkRule(rule string, payload map[string]any) error {
	var pointers []string
	for condition := range strings.SplitSeq(rule, " or ") {
		found := conditionSyntax.FindStringSubmatch(strings.TrimSpace(condition))
		if found == nil {
			panic(fmt.Sprintf("authmeshtest: %q is not a claim rule, such as /claim, !/claim or /claim=value", rule))
		}
		pointer, value, isNegated := found[2]+found[3], found[5], found[1]+found[4] != ""
		claim := identity.ResolvePointer(payload, pointer)
		if (claim != nil && (value == "" || hasValue(claim, value))) != isNegated {
			return nil
		}
		pointers = append(pointers, pointer)
	}
	return refuseClaim(payload, pointers...)
}

// hasValue reports whether the claim is the value, or has it as an element or as a key.
func hasValue(claim any, value string) bool {
	isValue := func(v any) bool { return v != nil && fmt.Sprint(v) == value }
	switch claim := claim.(type) {
	case []any:
		return slices.ContainsFunc(claim, isValue)
	case map[string]any:
		return claim[value] != nil && claim[value] != false
	}
	return isValue(claim)
}

func refuseClaim(payload map[string]any, pointers ...string) error {
	problem := "missing"
	if slices.ContainsFunc(pointers, func(p string) bool { return identity.ResolvePointer(payload, p) != nil }) {
		problem = "wrong"
	}
	message := fmt.Sprintf("%v: the claim %s is %s", authmesh.ErrInvalid, strings.Join(pointers, " or "), problem)
	return &refusal.Error{Reason: authmesh.ErrInvalid, Code: problem + "_claim", Message: message}
}
