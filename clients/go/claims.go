package authmesh

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
)

// Claims are the claims of a verified token. They are immutable, because concurrent requests share them.
// The zero value has no claims.
type Claims struct {
	set *claimSet
}

type claimSet struct {
	text   string
	values map[string]any
	scopes []string
}

// Subject returns the claim "sub", or "" if the token has none.
func (c Claims) Subject() string { return c.GetString("sub") }

// Issuer returns the claim "iss", or "" if the token has none.
func (c Claims) Issuer() string { return c.GetString("iss") }

// HasScope reports whether the token has an OAuth scope.
func (c Claims) HasScope(name string) bool {
	return c.set != nil && slices.Contains(c.set.scopes, name)
}

// GetString returns a claim, or "" if the claim is missing or is not a string.
func (c Claims) GetString(name string) string {
	if c.set == nil {
		return ""
	}
	value, _ := c.set.values[name].(string)
	return value
}

// Get returns a copy of a claim, or nil if the claim is missing. The types are those of [json.Unmarshal], except that a
// number is a [json.Number].
func (c Claims) Get(name string) any {
	if c.set == nil {
		return nil
	}
	return cloneValue(c.set.values[name])
}

// Decode stores the claims in the value that v points to, as [json.Unmarshal] does. It parses them on every call.
func (c Claims) Decode(v any) error {
	return json.Unmarshal(c.bytes(), v)
}

// MarshalJSON implements [json.Marshaler].
func (c Claims) MarshalJSON() ([]byte, error) {
	return c.bytes(), nil
}

// UnmarshalJSON implements [json.Unmarshaler]. It does not affect copies of c.
func (c *Claims) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		return nil
	}
	set := &claimSet{text: string(data)}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if decoder.Decode(&set.values) != nil {
		return errors.New("the claims are not a JSON object")
	}
	scope, _ := set.values["scope"].(string)
	// Only a space separates scopes (RFC 6749, section 3.3).
	set.scopes = strings.FieldsFunc(scope, func(r rune) bool { return r == ' ' })
	c.set = set
	return nil
}

func (c Claims) bytes() []byte {
	if c.set == nil {
		return []byte("{}")
	}
	return []byte(c.set.text)
}

func cloneValue(value any) any {
	switch value := value.(type) {
	case map[string]any:
		clone := make(map[string]any, len(value))
		for key, element := range value {
			clone[key] = cloneValue(element)
		}
		return clone
	case []any:
		clone := make([]any, len(value))
		for i, element := range value {
			clone[i] = cloneValue(element)
		}
		return clone
	}
	return value
}

type claimsKey struct{}

// NewContext returns a context that carries the claims.
func NewContext(ctx context.Context, claims Claims) context.Context {
	return context.WithValue(ctx, claimsKey{}, claims)
}

// FromContext returns the claims that [RequireToken], [Mesh.Watch] or [NewContext] has stored in ctx, if any.
func FromContext(ctx context.Context) (Claims, bool) {
	claims, ok := ctx.Value(claimsKey{}).(Claims)
	return claims, ok
}
