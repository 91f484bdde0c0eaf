package authmeshtest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/internal/identity"
)

const defaultLeeway = 30 * time.Second

// maxIDBytes is the length of the longest ID that a node revokes.
const maxIDBytes = 1024

// idNames has the named claims that take the place of a standard ID.
var idNames = map[string]string{"sub": "subject", "sid": "session", "client_id": "client"}

func (m *Mesh) newToken(payload map[string]any) *issuedToken {
	t := &issuedToken{named: map[string]any{}, watches: map[*watch]struct{}{}}
	encoded, values := encode(payload), map[string]any{}
	for name := range payload {
		if value := encoded.Get(name); value != nil {
			values[name] = value
		}
	}
	for name, pointer := range m.NamedClaims {
		if !strings.HasPrefix(pointer, "/") {
			panic(fmt.Sprintf("authmeshtest: NamedClaims[%q] must be a JSON pointer, such as /realm_access/roles", name))
		}
		t.named[name] = identity.ResolvePointer(values, pointer)
	}
	setDefault := func(name string, value any) {
		if values[name] == nil && value != nil && value != "" {
			values[name] = value
		}
	}
	for name, value := range t.named {
		setDefault(name, value)
	}
	setDefault("sub", identity.ID(t.named["subject"]))
	setDefault("client_id", cmp.Or(identity.ID(t.named["client"]), identity.ID(values["azp"])))
	t.claims = toClaims(values)

	leeway := max(cmp.Or(m.Leeway, defaultLeeway), 0)
	t.expiry = toTime(values["exp"], leeway)
	starts := []time.Time{toTime(values["nbf"], -leeway), toTime(values["iat"], -leeway)}
	t.validFrom = slices.MaxFunc(starts, time.Time.Compare)
	return t
}

// toTime returns the zero time if the claim is missing.
func toTime(claim any, offset time.Duration) time.Time {
	number, ok := claim.(json.Number)
	if !ok {
		return time.Time{}
	}
	seconds, _ := number.Float64()
	return time.UnixMilli(int64(seconds * 1000)).Add(offset)
}

// claim prefers a named claim to the token's own claim of that name, even if the named claim is missing.
func (t *issuedToken) claim(name string) any {
	if value, isNamed := t.named[name]; isNamed {
		return value
	}
	return t.claims.Get(name)
}

func (t *issuedToken) hasMalformedNamedID() bool {
	for _, name := range idNames {
		if _, isString := t.named[name].(string); !isString && t.named[name] != nil {
			return true
		}
	}
	return false
}

func (t *issuedToken) hasOverlongID() bool {
	ids := []any{t.claims.Get("jti")}
	for claim, name := range idNames {
		ids = append(ids, t.claims.Get(claim), t.named[name])
	}
	return slices.ContainsFunc(ids, func(id any) bool { return len(identity.ID(id)) > maxIDBytes })
}

// hasID reports whether the ID is in this standard claim, or in the named claim that takes its place.
func (t *issuedToken) hasID(claim, id string) bool {
	return id != "" && (identity.ID(t.claims.Get(claim)) == id || identity.ID(t.named[idNames[claim]]) == id)
}

// toClaims returns the claims as a node sends them, with all scopes in the string "scope".
func toClaims(values map[string]any) authmesh.Claims {
	claims := encode(values)
	scope := claims.Get("scope")
	if scope == nil {
		scope = claims.Get("scp")
	}
	if scope == nil {
		return claims
	}
	if list, ok := scope.([]any); ok {
		scope = joinScopes(list)
	}
	values["scope"] = scope
	return encode(values)
}

func joinScopes(list []any) string {
	var names []string
	for _, element := range list {
		name, ok := element.(string)
		if !ok {
			return ""
		}
		names = append(names, name)
	}
	if len(names) > 1 {
		// After joining, such a name would pass for several scopes.
		names = slices.DeleteFunc(names, func(name string) bool { return strings.Contains(name, " ") })
	}
	return strings.Join(names, " ")
}

// isAcceptable reports whether the token is unbound, and has only IDs that can be revoked.
func isAcceptable(claims authmesh.Claims) bool {
	isMalformed := func(name string) bool {
		value := claims.Get(name)
		return value != nil && value != "" && identity.ID(value) == ""
	}
	return claims.Get("cnf") == nil && !slices.ContainsFunc([]string{"sub", "sid", "jti", "client_id"}, isMalformed)
}

func encode(values map[string]any) authmesh.Claims {
	var claims authmesh.Claims
	data, err := json.Marshal(values)
	if err == nil {
		err = json.Unmarshal(data, &claims)
	}
	if err != nil {
		panic(fmt.Sprintf("authmeshtest: the claims cannot be encoded: %v", err))
	}
	return claims
}
