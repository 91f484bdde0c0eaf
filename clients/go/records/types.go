package records

import (
	"encoding/json"
	"time"

	"authmesh.invalid/authmesh/records/internal/wire"
)

// These kinds select tokens. The purpose of links and codes, such as "reset", is a kind too.
const (
	KindAPIKey  = "api-key"
	KindSession = "session"
	KindLink    = "link" // Links with any purpose.
	KindCode    = "code" // Codes with any purpose.
)

// APIKey describes an API key to create.
type APIKey struct {
	// Owner is the ID of the user, at most 256 bytes. Required.
	Owner string
	// Label is a name for people, at most 200 bytes.
	Label string
	// Scopes are at most 64 OAuth scopes. Those that start with "tokens:" give [ErrForbidden].
	Scopes []string
	// Data is your own data, at most 4 KiB as JSON. It becomes the key's claim "data".
	Data any
	// Lifetime is rounded down to seconds, like all durations. Default: unlimited.
	Lifetime time.Duration
}

// Session describes a session to create. Owner, Label, Scopes and Data have the same limits as in [APIKey].
type Session struct {
	Owner, Label string
	Scopes       []string
	Data         any
	// Lifetime is at most 90 days, which is the default. A session also expires after 30 days without a refresh.
	Lifetime time.Duration
	// RetryFor is how long a refresh token works after it was exchanged. Default: one minute.
	RetryFor time.Duration
	// Access describes the session's access tokens. Default: none are signed.
	Access *Access
}

// Link describes a single-use link to create. Owner, Label, Scopes and Data have the same limits as in [APIKey].
type Link struct {
	Owner, Label string
	Scopes       []string
	Data         any
	// Purpose, such as "reset", has up to 32 lower-case letters, digits, hyphens and underscores. Required.
	Purpose string
	// Lifetime is at most 30 days. Default: 1 hour.
	Lifetime time.Duration
	// Ends is a kind, such as [KindSession]. Consuming the link also revokes the owner's tokens of this kind.
	Ends string
}

// Code describes a one-time code of six digits to create. Its Lifetime is at most 1 hour. Default: 10 minutes.
type Code Link

// Access describes an access token, which is a JWT.
type Access struct {
	// Audience is the service that the token is for. Required.
	Audience string
	// Lifetime is at most 24 hours. Default: 10 minutes.
	Lifetime time.Duration
	// Claims are your own claims, at most 4 KiB as JSON.
	Claims map[string]any
}

func (a *Access) toWire() *wire.Access {
	if a == nil {
		return nil
	}
	return &wire.Access{Audience: a.Audience, Lifetime: wire.Seconds(a.Lifetime), Claims: a.Claims}
}

// A Record describes a token, without its secret value.
type Record struct {
	// ID is the claim "jti" of an API key, or the claim "sid" of a session's access tokens.
	ID    string `json:"id"`
	Owner string `json:"owner"`
	// Kind is [KindAPIKey], [KindSession], or the purpose of a link or code.
	Kind      string          `json:"kind"`
	Label     string          `json:"label,omitzero"`
	Scopes    []string        `json:"scopes,omitzero"`
	Data      json.RawMessage `json:"data,omitzero"`
	CreatedAt time.Time       `json:"created_at"`
	// ExpiresAt is zero if the token never expires.
	ExpiresAt time.Time `json:"expires_at,omitzero"`
	// UsedAt is the last use, or zero. It may not show the uses of the last two hours.
	UsedAt time.Time `json:"used_at,omitzero"`
	// EndedAt is when the token was revoked or consumed, or zero.
	EndedAt time.Time `json:"ended_at,omitzero"`
}

// Signed is a signed access token.
type Signed struct {
	AccessToken string `json:"access_token,omitzero"`
	// ExpiresIn is the access token's lifetime in seconds, as in an OAuth token response.
	ExpiresIn int64 `json:"expires_in,omitzero"`
}

// Issued is a new or refreshed token. It contains secrets, so do not log it.
type Issued struct {
	Record
	// Value is the API key, the refresh token, the link's token or the code. It cannot be read again later.
	Value string `json:"value"`
	// Signed is set for a session with [Access].
	Signed
}

// Ended is the result of revoking an owner's tokens.
type Ended struct {
	// Count is the number of records that were revoked or deleted. It omits those of an attempt at a node that failed.
	Count int
	// Spared is the number of API keys that stay valid, because they have "tokens:" scopes and so belong to a service
	// with the owner's name. If there are any, [Client.DeleteOwner] revokes the other records instead of deleting them.
	Spared int
}

func toRecord(r wire.Record) Record {
	return Record{
		ID: r.ID, Owner: r.Owner, Kind: r.Kind, Label: r.Label, Scopes: r.Scopes, Data: r.Data,
		CreatedAt: toTime(r.CreatedAt), ExpiresAt: toTime(r.ExpiresAt),
		UsedAt: toTime(r.UsedAt), EndedAt: toTime(r.EndedAt),
	}
}

func toIssued(i wire.Issued) Issued {
	return Issued{Record: toRecord(i.Record), Value: i.Value, Signed: Signed(i.Signed)}
}

func toTime(unix int64) time.Time {
	if unix == 0 {
		return time.Time{}
	}
	return time.Unix(unix, 0).UTC()
}
