package records

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"regexp"

	"authmesh.invalid/authmesh/records/internal/wire"
)

// An ID usually comes from a user, and becomes part of a path.
var idPattern = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

// Get returns one of the owner's records, even if it has ended. Scope: tokens:read.
func (c *Client) Get(ctx context.Context, owner, id string) (Record, error) {
	if !idPattern.MatchString(id) {
		return Record{}, ErrNotFound
	}
	r := request{method: http.MethodGet, path: tokensPath + "/" + id, query: ownerQuery(owner, "")}
	record, err := call[wire.Record](ctx, c, r)
	return toRecord(record), err
}

// List returns up to 1,000 of the owner's valid tokens, newest first. With an empty kind, it lists all kinds.
// Scope: tokens:read.
func (c *Client) List(ctx context.Context, owner, kind string) ([]Record, error) {
	query := ownerQuery(owner, kind)
	query.Set("live", "true")
	return c.list(ctx, query)
}

// ListWithEnded is like [Client.List], but includes the revoked, consumed and expired tokens that the table still has.
func (c *Client) ListWithEnded(ctx context.Context, owner, kind string) ([]Record, error) {
	return c.list(ctx, ownerQuery(owner, kind))
}

func (c *Client) list(ctx context.Context, query url.Values) ([]Record, error) {
	response, err := call[wire.List](ctx, c, request{method: http.MethodGet, path: tokensPath, query: query})
	if err != nil {
		return nil, err
	}
	list := make([]Record, len(response.Tokens))
	for i, record := range response.Tokens {
		list[i] = toRecord(record)
	}
	return list, nil
}

// End revokes one of the owner's tokens. Revoking a session also revokes its access tokens. It is no error if the token
// has already ended. Scope: tokens:end.
//
// While the database is down, End fails, but still revokes an API key that is in use. See [Error.RefusedAlready].
func (c *Client) End(ctx context.Context, owner, id string) error {
	if !idPattern.MatchString(id) {
		return ErrNotFound
	}
	_, err := c.end(ctx, tokensPath+"/"+id, ownerQuery(owner, ""))
	return err
}

// EndAll revokes the owner's tokens of one kind. [KindSession] also revokes the owner's tokens from [Client.Sign].
// Scope: tokens:end.
func (c *Client) EndAll(ctx context.Context, owner, kind string) (Ended, error) {
	// Without a kind, the request would delete the owner.
	if kind == "" {
		return Ended{}, fmt.Errorf("%w: the kind is empty", ErrInvalid)
	}
	return c.end(ctx, tokensPath, ownerQuery(owner, kind))
}

// DeleteOwner revokes all tokens of the owner, and deletes their records. Scope: tokens:end.
func (c *Client) DeleteOwner(ctx context.Context, owner string) (Ended, error) {
	return c.end(ctx, tokensPath, ownerQuery(owner, ""))
}

func (c *Client) end(ctx context.Context, path string, query url.Values) (Ended, error) {
	r := request{method: http.MethodDelete, path: path, query: query}
	ended, err := call[wire.Ended](ctx, c, r)
	// A node that is cut off from the cluster never confirms, so ask the others. After a deletion, they may find no
	// records, and confirm without revoking anything.
	keepsRecords := path != tokensPath || query.Has("kind")
	for r.offset = 1; keepsRecords && err == nil && !*ended.Confirmed && r.offset < c.nodes.NodeCount(); r.offset++ {
		if again, err := call[wire.Ended](ctx, c, r); err == nil {
			ended.Confirmed = again.Confirmed
		}
	}
	if err == nil && !*ended.Confirmed {
		err = ErrUnconfirmed
	}
	return Ended{Count: ended.Rows, Spared: ended.Spared}, err
}

func ownerQuery(owner, kind string) url.Values {
	query := url.Values{"owner": {owner}}
	if kind != "" {
		query.Set("kind", kind)
	}
	return query
}
