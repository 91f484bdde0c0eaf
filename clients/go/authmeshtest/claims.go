package authmeshtest

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/internal/identity"
)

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
	values = maps.Clone(values)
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
