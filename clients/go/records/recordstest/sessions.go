package recordstest

import (
	"cmp"
	"maps"

	"authmesh.invalid/authmesh/internal/identity"
	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/internal/wire"
)

const (
	sessionIdleTimeout    = 30 * day
	defaultAccessLifetime = 10 * minute
	defaultRetryFor       = minute
	// leeway is how long an access token is accepted after it has expired.
	leeway = 30
	// reuseGrace is the longest time that a refresh token works after its successor was first exchanged.
	reuseGrace = 2 * minute
)

type accessToken struct {
	value, subject string
	expiresAt      int64
}

func (n *Node) startSession(r *row) wire.Issued {
	r.deadline = r.ExpiresAt
	r.values = []string{r.newRefreshToken()}
	return n.renew(r)
}

func (r *row) newRefreshToken() string { return identity.FakeRefreshPrefix + r.ID + "." + newID() }

func (n *Node) findSession(token string) (*row, *wire.Problem) {
	r, p := n.findLive(records.KindSession, records.KindSession, token)
	if p != nil {
		return nil, p
	}
	exchanges := r.exchangedAt[r.indexOf(token):]
	isLateRetry := len(exchanges) > 0 && n.now >= exchanges[0]+cmp.Or(seconds(r.request.RetryFor), defaultRetryFor)
	if isLateRetry || len(exchanges) > 1 && n.now >= exchanges[1]+reuseGrace {
		n.end(r)
		return nil, refused(records.ReasonCopied)
	}
	return r, nil
}

func (n *Node) refresh(use wire.Use) any {
	if p := checkAccess(use.Access); p != nil {
		return p
	}
	r, p := n.findSession(*use.Token)
	if p != nil {
		return p
	}
	if r.indexOf(*use.Token) == len(r.values)-1 {
		r.exchangedAt = append(r.exchangedAt, n.now)
		r.values = append(r.values, r.newRefreshToken())
	}
	if old := r.request.Access; old != nil && use.Access != nil {
		use.Access.Lifetime = cmp.Or(use.Access.Lifetime, old.Lifetime)
		if use.Access.Claims == nil {
			use.Access.Claims = old.Claims
		}
	}
	r.request.Access = cmp.Or(use.Access, r.request.Access)
	r.UsedAt = n.now
	return n.renew(r)
}

// renew restarts the session's idle timeout, and returns its latest refresh token with a new access token.
func (n *Node) renew(r *row) wire.Issued {
	r.ExpiresAt = min(r.deadline, n.now+sessionIdleTimeout)
	issued := wire.Issued{Record: r.Record, Value: r.values[len(r.values)-1]}
	claims := baseClaims(Issuer, r.Owner, r.ID, r.Scopes)
	claims["sid"] = r.ID
	if access := r.request.Access; access != nil {
		maps.Copy(claims, access.Claims)
		issued.Signed = n.issueAccessToken(wire.Sign{Subject: r.request.Owner, Scopes: r.Scopes, Access: *access}, r)
	}
	r.meshToken = n.Mesh.Issue(claims)
	return issued
}

func (n *Node) sign(s wire.Sign) any {
	if p := cmp.Or(checkScopes(s.Scopes), checkAccess(&s.Access)); p != nil {
		return p
	}
	return n.issueAccessToken(s, nil)
}

func (n *Node) issueAccessToken(s wire.Sign, session *row) wire.Signed {
	claims := baseClaims(Issuer, string(s.Subject), newID(), s.Scopes)
	claims["aud"] = s.Audience
	lifetime := cmp.Or(seconds(s.Lifetime), defaultAccessLifetime)
	if session != nil {
		claims["sid"] = session.ID
		lifetime = min(lifetime, session.ExpiresAt-n.now)
	}
	maps.Copy(claims, s.Claims)
	signed := wire.Signed{AccessToken: n.Mesh.Issue(claims), ExpiresIn: lifetime}
	n.accessTokens = append(n.accessTokens, accessToken{signed.AccessToken, string(s.Subject), n.now + signed.ExpiresIn})
	return signed
}

func (n *Node) revokeAccessTokens(covers func(accessToken) bool) {
	for _, t := range n.accessTokens {
		if covers(t) {
			n.Mesh.RevokeToken(t.value)
		}
	}
}
