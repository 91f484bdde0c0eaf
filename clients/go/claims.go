package authmesh

import (
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
)

// Claims are the claims of a verified token. They are immutable, because concurrent requests share them.
// The zero value has no claims.
type Claims struct {
	set *claimSet
}

var (
	noClaims       = &claimSet{text: "{}"}
	errNotAnObject = errors.New("the claims are not a JSON object")
)

type claimSet struct {
	subject, issuer, scope string
	text                   string
	decodeOnce             sync.Once
	decodedBytes           atomic.Int32
	decoded                map[string]any
	// origin is the verdict that has these claims, if any.
	origin *verdict
}

// values decodes the claims on first use. Most services never need that, and the garbage collector would scan them.
func (s *claimSet) values() map[string]any {
	s.decodeOnce.Do(s.decode)
	return s.decoded
}

func (s *claimSet) decode() {
	s.decoded = decodeObject(s.text)
	if s.origin == nil {
		return
	}

	s.decodedBytes.Store(int32(decodedSize(s.decoded)))
	if owner := s.origin.owner.Load(); owner != nil {
		owner.recount(s.origin)
	}
}

// Subject returns the claim "sub", or "" if the token has none.
func (c Claims) Subject() string { return c.orEmpty().subject }

// Issuer returns the claim "iss", or "" if the token has none.
func (c Claims) Issuer() string { return c.orEmpty().issuer }

// HasScope reports whether the token has an OAuth scope.
func (c Claims) HasScope(name string) bool {
	// Only a space separates scopes (RFC 6749, section 3.3).
	for rest := c.orEmpty().scope; rest != "" && name != ""; {
		var scope string
		if scope, rest, _ = strings.Cut(rest, " "); scope == name {
			return true
		}
	}
	return false
}

// GetString returns a claim, or "" if the claim is missing or is not a string.
func (c Claims) GetString(name string) string {
	value, _ := c.orEmpty().values()[name].(string)
	return value
}

// Get returns a copy of a claim, or nil if the claim is missing. The types are those of [json.Unmarshal], except that a
// number is a [json.Number].
func (c Claims) Get(name string) any {
	return cloneValue(c.orEmpty().values()[name])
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
	if !json.Valid(data) {
		return errNotAnObject
	}
	return (*receivedClaims)(c).UnmarshalJSON(data)
}

// receivedClaims are a field of a response, whose syntax [json.Unmarshal] has already checked.
type receivedClaims Claims

func (c *receivedClaims) UnmarshalJSON(data []byte) error {
	set := &claimSet{text: string(data)}
	if set.text == "null" {
		return nil
	}
	if strings.TrimSpace(set.text)[0] != '{' {
		return errNotAnObject
	}

	for name, value := range members(set.text) {
		switch name {
		case "sub":
			set.subject = unquote(value)
		case "iss":
			set.issuer = unquote(value)
		case "scope":
			set.scope = unquote(value)
		}
	}
	c.set = set
	return nil
}

func (c Claims) orEmpty() *claimSet {
	if c.set == nil {
		return noClaims
	}
	return c.set
}

func (c Claims) bytes() []byte {
	return []byte(c.orEmpty().text)
}

// decodeObject returns nil if text is not a JSON object.
func decodeObject(text string) (values map[string]any) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(&values) != nil {
		return nil
	}
	return values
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
