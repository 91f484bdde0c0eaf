// Package wire has the JSON bodies of the token API, for the client and its fake.
package wire

import (
	"encoding/json"
	"errors"
	"strings"
	"time"
	"unicode/utf8"
)

// Seconds is a duration that is sent in whole seconds, rounded down.
type Seconds time.Duration

// MarshalJSON implements [json.Marshaler].
func (s Seconds) MarshalJSON() ([]byte, error) {
	if time.Duration(s) < time.Second {
		return nil, errors.New("a duration must be at least 1 s, or 0 for the default")
	}
	return json.Marshal(time.Duration(s) / time.Second)
}

// UnmarshalJSON implements [json.Unmarshaler].
func (s *Seconds) UnmarshalJSON(data []byte) error {
	err := json.Unmarshal(data, (*int64)(s))
	*s *= Seconds(time.Second)
	return err
}

const maxOwnerBytes = 256

// Owner is the ID of a user.
type Owner string

// MarshalText checks the ID. Package json would replace invalid UTF-8, and so merge different users.
func (o Owner) MarshalText() ([]byte, error) {
	if o == "" || len(o) > maxOwnerBytes || strings.ContainsRune(string(o), 0) || !utf8.ValidString(string(o)) {
		return nil, errors.New("the ID of the user must be 1 to 256 bytes of UTF-8, without NUL")
	}
	return []byte(o), nil
}

// Access describes an access token. Empty claims differ from missing ones.
type Access struct {
	Audience string         `json:"audience"`
	Lifetime Seconds        `json:"lifetime_seconds,omitzero"`
	Claims   map[string]any `json:"claims,omitzero"`
}

// Create is the request that creates a token.
type Create struct {
	Kind     string   `json:"kind"`
	Owner    Owner    `json:"owner"`
	Purpose  string   `json:"purpose,omitzero"`
	Scopes   []string `json:"scopes,omitzero"`
	Label    string   `json:"label,omitzero"`
	Data     any      `json:"data,omitzero"`
	Lifetime Seconds  `json:"lifetime_seconds,omitzero"`
	Ends     string   `json:"ends,omitzero"`
	RetryFor Seconds  `json:"retry_for_seconds,omitzero"`
	Access   *Access  `json:"access,omitzero"`
}

// Use is the request that peeks at, consumes or refreshes a token. The fields that are present select the kind of
// token, so an empty string must not count as missing.
type Use struct {
	Purpose *string `json:"purpose,omitzero"`
	Token   *string `json:"token,omitzero"`
	Owner   *Owner  `json:"owner,omitzero"`
	Code    *string `json:"code,omitzero"`
	Access  *Access `json:"access,omitzero"`
}

// Sign is the request that signs an access token.
type Sign struct {
	Subject Owner    `json:"subject"`
	Scopes  []string `json:"scopes,omitzero"`
	Access
}

// A Response is the body of a successful response.
type Response interface {
	// IsValid tells a node's response from other JSON.
	IsValid() bool
}

// Record is a token's record. Its times are Unix times, or 0.
type Record struct {
	ID        string          `json:"id"`
	Owner     string          `json:"owner"`
	Kind      string          `json:"kind"`
	CreatedAt int64           `json:"created_at"`
	ExpiresAt int64           `json:"expires_at,omitzero"`
	UsedAt    int64           `json:"used_at,omitzero"`
	EndedAt   int64           `json:"ended_at,omitzero"`
	Scopes    []string        `json:"scopes,omitempty"`
	Label     string          `json:"label,omitzero"`
	Data      json.RawMessage `json:"data,omitzero"`
}

// IsValid implements [Response].
func (r Record) IsValid() bool { return r.ID != "" && r.Owner != "" }

// IsLive reports whether the token is neither revoked, consumed nor expired.
func (r Record) IsLive(now int64) bool {
	return r.EndedAt == 0 && (r.ExpiresAt == 0 || now < r.ExpiresAt)
}

// Signed is an access token.
type Signed struct {
	AccessToken string `json:"access_token,omitzero"`
	ExpiresIn   int64  `json:"expires_in,omitzero"`
}

// IsValid implements [Response].
func (s Signed) IsValid() bool { return s.AccessToken != "" }

// Issued is a new or refreshed token.
type Issued struct {
	Record
	Value string `json:"value"`
	Signed
}

// IsValid implements [Response].
func (i Issued) IsValid() bool { return i.Record.IsValid() && i.Value != "" }

// Consumption is a consumed link or code.
type Consumption struct {
	Record
	Confirmed bool `json:"confirmed"`
}

// List has an owner's records.
type List struct {
	Tokens []Record `json:"tokens"`
}

// IsValid implements [Response].
func (l List) IsValid() bool { return l.Tokens != nil }

// Ended is the result of a revocation.
type Ended struct {
	Rows      int   `json:"rows"`
	Confirmed *bool `json:"confirmed"`
	Spared    int   `json:"spared,omitzero"`
}

// IsValid implements [Response].
func (e Ended) IsValid() bool { return e.Confirmed != nil }

// Problem is an error response (RFC 9457).
type Problem struct {
	Type           string `json:"type"`
	Status         int    `json:"status"`
	Detail         string `json:"detail"`
	Reason         string `json:"reason,omitzero"`
	RefusedAlready bool   `json:"refused_already,omitzero"`
	// RetryAfter is sent in a header.
	RetryAfter int64 `json:"-"`
}
