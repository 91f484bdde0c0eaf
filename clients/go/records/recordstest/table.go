package recordstest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/internal/wire"
)

const maxListed = 1000

var notFound = problem(http.StatusNotFound, "token-not-found", "no token has this ID, or it has another owner")

type row struct {
	wire.Record
	request wire.Create
	// values has the token's value. For a session, it has all refresh tokens, oldest first.
	values []string
	// meshToken stands for an API key or a session in the mesh. If it is revoked there, the record ends.
	meshToken string
	// exchangedAt has the time of the first exchange of each refresh token but the last.
	exchangedAt []int64
	// deadline is when a session expires even if it is refreshed.
	deadline int64
	guesses  int
}

func (n *Node) create(c wire.Create) any {
	if p := cmp.Or(checkCreate(c), n.checkRate(c)); p != nil {
		return p
	}

	r := &row{request: c, Record: wire.Record{
		ID: newID(), Owner: string(c.Owner), Kind: cmp.Or(c.Purpose, c.Kind),
		Label: c.Label, Scopes: c.Scopes, CreatedAt: n.now,
	}}
	if c.Data != nil {
		r.Data = encode(c.Data)
	}
	if lifetime := cmp.Or(seconds(c.Lifetime), lifetimes[c.Kind].byDefault); lifetime != 0 {
		r.ExpiresAt = n.now + lifetime
	}
	n.rows = slices.Insert(n.rows, 0, r)

	switch c.Kind {
	case records.KindSession:
		return n.startSession(r)
	case records.KindAPIKey:
		r.meshToken = n.Mesh.Issue(keyClaims(r))
		r.values = []string{r.meshToken}
	case records.KindCode:
		earlier := n.findByOwner(r.Owner, records.KindCode)
		n.end(slices.DeleteFunc(earlier, func(other *row) bool { return other == r || other.Kind != r.Kind })...)
		r.values = []string{fmt.Sprintf("%06d", rand.N(1_000_000))}
	default:
		r.values = []string{"test-link-" + newID()}
	}
	return wire.Issued{Record: r.Record, Value: r.values[0]}
}

func newID() string {
	return fmt.Sprintf("%08x-0000-8000-8000-%012x", rand.Uint32(), rand.Uint64N(1<<48))
}

func keyClaims(r *row) map[string]any {
	claims := baseClaims(Issuer+"/api-keys", r.Owner, r.ID, r.Scopes)
	if r.Label != "" {
		claims["label"] = r.Label
	}
	if r.Data != nil {
		claims["data"] = r.Data
	}
	return claims
}

func baseClaims(issuer, subject, id string, scopes []string) map[string]any {
	claims := map[string]any{"iss": issuer, "sub": subject, "jti": id}
	if len(scopes) > 0 {
		claims["scope"] = strings.Join(scopes, " ")
	}
	return claims
}

// find returns the matching rows, after ending those that were revoked in the mesh.
func (n *Node) find(matches func(*row) bool) (found []*row) {
	for _, r := range n.rows {
		if !matches(r) {
			continue
		}
		if r.meshToken != "" && r.IsLive(n.now) {
			if _, err := n.Mesh.Verify(context.Background(), r.meshToken); errors.Is(err, authmesh.ErrRevoked) {
				n.end(r)
			}
		}
		found = append(found, r)
	}
	return found
}

func (n *Node) findByOwner(owner, kind string) []*row {
	return n.find(func(r *row) bool {
		return r.Owner == owner && (kind == "" || kind == r.Kind || kind == r.request.Kind)
	})
}

func (n *Node) findByID(request *http.Request) []*row {
	return n.find(func(r *row) bool {
		return r.Owner == request.FormValue("owner") && strings.EqualFold(r.ID, request.PathValue("id"))
	})
}

// findLive returns the valid token with this value. For a link, createdAs is "link", and kind is its purpose.
func (n *Node) findLive(createdAs, kind, value string) (*row, *wire.Problem) {
	found := n.find(func(r *row) bool { return r.request.Kind == createdAs && r.Kind == kind && r.indexOf(value) >= 0 })
	switch {
	case found == nil:
		return nil, refused(records.ReasonUnknown)
	case found[0].EndedAt != 0:
		return nil, refused(records.ReasonEnded)
	case !found[0].IsLive(n.now):
		return nil, refused(records.ReasonExpired)
	}
	return found[0], nil
}

func (r *row) indexOf(value string) int { return slices.Index(r.values, strings.TrimSpace(value)) }

func (n *Node) get(request *http.Request) any {
	if found := n.findByID(request); found != nil {
		return found[0].Record
	}
	return notFound
}

func (n *Node) list(request *http.Request) any {
	kind := request.FormValue("kind")
	if p := require(!pluralKinds.MatchString(kind), "a kind of token is written in the singular"); p != nil {
		return p
	}
	list := []wire.Record{}
	for _, r := range n.findByOwner(request.FormValue("owner"), kind) {
		if r.IsLive(n.now) || request.FormValue("live") != "true" {
			list = append(list, r.Record)
		}
	}
	return wire.List{Tokens: list[:min(len(list), maxListed)]}
}

func (n *Node) endByID(request *http.Request) any {
	if found := n.findByID(request); found != nil {
		return n.end(found...)
	}
	return notFound
}

func (n *Node) endByOwner(request *http.Request) any {
	owner := request.FormValue("owner")
	kind := request.FormValue("kind")
	if p := checkKind(kind); p != nil {
		return p
	}
	ended := n.endKind(owner, kind)
	if kind == "" && *ended.Confirmed {
		ended.Rows = len(n.findByOwner(owner, ""))
		n.rows = slices.DeleteFunc(n.rows, func(r *row) bool { return r.Owner == owner })
	}
	return ended
}

func (n *Node) endKind(owner, kind string) wire.Ended {
	if kind == "" || kind == records.KindSession {
		n.revokeAccessTokens(func(t accessToken) bool { return t.subject == owner })
	}
	return n.end(n.findByOwner(owner, kind)...)
}

func (n *Node) end(rows ...*row) wire.Ended {
	isConfirmed := n.fault != Unconfirmed
	ended := wire.Ended{Confirmed: &isConfirmed}
	for _, r := range rows {
		if r.IsLive(n.now) {
			r.EndedAt = n.now
			ended.Rows++
		}
		switch r.Kind {
		case records.KindAPIKey:
			n.Mesh.RevokeToken(r.meshToken)
		case records.KindSession:
			n.Mesh.Revoke("sid", r.ID)
		}
	}
	return ended
}
