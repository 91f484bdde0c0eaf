package records

import (
	"context"
	"net/http"

	"authmesh.invalid/authmesh/records/internal/wire"
)

const tokensPath = "/v1/tokens"

// CreateAPIKey creates an API key. Scope: tokens:issue.
func (c *Client) CreateAPIKey(ctx context.Context, key APIKey) (Issued, error) {
	return c.create(ctx, wire.Create{
		Kind: KindAPIKey, Owner: wire.Owner(key.Owner), Label: key.Label, Scopes: key.Scopes, Data: key.Data,
		Lifetime: wire.Seconds(key.Lifetime),
	})
}

// CreateSession signs a user in. The result's Value is the refresh token. Scope: tokens:issue.
func (c *Client) CreateSession(ctx context.Context, s Session) (Issued, error) {
	return c.create(ctx, wire.Create{
		Kind: KindSession, Owner: wire.Owner(s.Owner), Label: s.Label, Scopes: s.Scopes, Data: s.Data,
		Lifetime: wire.Seconds(s.Lifetime), RetryFor: wire.Seconds(s.RetryFor), Access: s.Access.toWire(),
	})
}

// CreateLink creates the token for a single-use link. Scope: tokens:link or tokens:issue. If the link ends another kind
// than [KindSession], the call also needs tokens:end.
func (c *Client) CreateLink(ctx context.Context, link Link) (Issued, error) {
	return c.createSingleUse(ctx, KindLink, link)
}

// CreateCode creates a one-time code. It needs the same scopes as [Client.CreateLink].
func (c *Client) CreateCode(ctx context.Context, code Code) (Issued, error) {
	return c.createSingleUse(ctx, KindCode, Link(code))
}

func (c *Client) createSingleUse(ctx context.Context, kind string, link Link) (Issued, error) {
	return c.create(ctx, wire.Create{
		Kind: kind, Owner: wire.Owner(link.Owner), Label: link.Label, Scopes: link.Scopes, Data: link.Data,
		Lifetime: wire.Seconds(link.Lifetime), Purpose: link.Purpose, Ends: link.Ends,
	})
}

func (c *Client) create(ctx context.Context, body wire.Create) (Issued, error) {
	r := request{method: http.MethodPost, path: tokensPath, body: body, atMostOnce: true}
	issued, err := call[wire.Issued](ctx, c, r)
	return toIssued(issued), err
}

// Refresh exchanges a refresh token for a new one and a new access token. After [ErrRefused], the user must sign in
// again. After any other error, the user can retry with the same token, within [Session.RetryFor].
// Scope: tokens:issue.
//
// Unless changes is nil, it applies to this and all later access tokens. A zero Lifetime and nil Claims keep their
// values, and an empty map removes the claims.
func (c *Client) Refresh(ctx context.Context, refreshToken string, changes *Access) (Issued, error) {
	body := wire.Use{Token: &refreshToken, Access: changes.toWire()}
	issued, err := call[wire.Issued](ctx, c, request{method: http.MethodPost, path: tokensPath + "/refresh", body: body})
	return toIssued(issued), err
}

// PeekSession returns the session of a refresh token without exchanging the token, so that you can look up its user
// first. As in [Client.Refresh], a reused token revokes its session. Otherwise a service that peeks first would never
// detect a theft. Scope: tokens:issue.
func (c *Client) PeekSession(ctx context.Context, refreshToken string) (Record, error) {
	return c.peek(ctx, wire.Use{Token: &refreshToken})
}

// PeekLink checks a link without consuming it. Call it when the link's page loads, because mail scanners follow links.
// Scope: tokens:link or tokens:issue.
func (c *Client) PeekLink(ctx context.Context, purpose, token string) (Record, error) {
	return c.peek(ctx, wire.Use{Purpose: &purpose, Token: &token})
}

func (c *Client) peek(ctx context.Context, body wire.Use) (Record, error) {
	r := request{method: http.MethodPost, path: tokensPath + "/peek", body: body}
	record, err := call[wire.Record](ctx, c, r)
	return toRecord(record), err
}

// ConsumeLink uses a link up, and revokes the other links and codes with its owner and purpose. Of concurrent calls,
// one succeeds. Scope: tokens:link or tokens:issue.
//
// With [ErrUnconfirmed], it still returns the record: the link is used up, but the revocation of [Link.Ends] is not yet
// durable. Repeat that with [Client.EndAll].
func (c *Client) ConsumeLink(ctx context.Context, purpose, token string) (Record, error) {
	return c.consume(ctx, wire.Use{Purpose: &purpose, Token: &token})
}

// ConsumeCode is like [Client.ConsumeLink]. Only the owner's latest code is valid, and it allows 5 guesses.
func (c *Client) ConsumeCode(ctx context.Context, purpose, owner, code string) (Record, error) {
	return c.consume(ctx, wire.Use{Purpose: &purpose, Owner: (*wire.Owner)(&owner), Code: &code})
}

func (c *Client) consume(ctx context.Context, body wire.Use) (Record, error) {
	r := request{method: http.MethodPost, path: tokensPath + "/consume", body: body, atMostOnce: true}
	consumed, err := call[wire.Consumption](ctx, c, r)
	if err == nil && !consumed.Confirmed {
		err = ErrUnconfirmed
	}
	return toRecord(consumed.Record), err
}

// Sign signs an access token that has neither a session nor a record. Scope: tokens:sign.
func (c *Client) Sign(ctx context.Context, subject string, access Access, scopes ...string) (Signed, error) {
	body := wire.Sign{Subject: wire.Owner(subject), Scopes: scopes, Access: *access.toWire()}
	signed, err := call[wire.Signed](ctx, c, request{method: http.MethodPost, path: "/v1/sign", body: body})
	return Signed(signed), err
}
