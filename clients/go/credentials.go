package authmesh

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"authmesh.invalid/authmesh/internal/identity"
)

// maxTokensInRequest bounds the calls that one request can cause.
const maxTokensInRequest = 4

var (
	errSeveralTokens = fmt.Errorf("%w: the request has several tokens", ErrInvalid)
	errSubprotocol   = fmt.Errorf("%w: the subprotocol bearer must come once, followed by the token", ErrInvalid)
)

// BearerToken returns the token in the value of an Authorization header, or "" if the scheme is not Bearer.
func BearerToken(authorization string) string {
	scheme, token, _ := strings.Cut(authorization, " ")
	if !isBearer(scheme) {
		return ""
	}
	return strings.Trim(token, " ")
}

func isBearer(s string) bool { return strings.EqualFold(s, "Bearer") }

// findToken returns the request's token, or "" if it has none. The rules are those of the node's forward auth.
func (g *guard) findToken(r *http.Request) (token string, err error) {
	if values := r.Header["Authorization"]; len(values) > 0 {
		if token = BearerToken(values[0]); token == "" && strings.HasPrefix(strings.ToLower(values[0]), "bearer\t") {
			// The request must not pass as anonymous.
			return "", ErrMissing
		}
	}
	if g.policy.HasSubprotocol {
		switch offered, err := subprotocolToken(r.Header); {
		case err != nil:
			return "", err
		case token == "":
			token = offered
		case offered != "":
			return "", errSeveralTokens
		}
	}
	if g.policy.Cookie == nil {
		return token, nil
	}

	var tokens []string
	if token != "" {
		tokens = append(tokens, token)
	}
	for _, cookie := range r.CookiesNamed(*g.policy.Cookie) {
		// Any other value belongs to another application, or was emptied by a sign-out.
		if isB64Token(cookie.Value) && !slices.Contains(tokens, cookie.Value) {
			if tokens = append(tokens, cookie.Value); len(tokens) > maxTokensInRequest {
				return "", errSeveralTokens
			}
		}
	}
	switch len(tokens) {
	case 0:
		return "", nil
	case 1:
		return tokens[0], nil
	}
	return g.chooseToken(r.Context(), tokens, token)
}

func subprotocolToken(header http.Header) (string, error) {
	protocols := strings.Split(strings.Join(header.Values("Sec-WebSocket-Protocol"), ","), ",")
	for i := range protocols {
		protocols[i] = strings.TrimSpace(protocols[i])
	}
	marker := slices.IndexFunc(protocols, isBearer)
	if marker < 0 {
		return "", nil
	}
	rest := protocols[marker+1:]
	if len(rest) == 0 || !isB64Token(rest[0]) || slices.ContainsFunc(rest, isBearer) {
		return "", errSubprotocol
	}
	return rest[0], nil
}

// chooseToken tolerates stale cookies, which signing in again does not remove. It prefers explicit, the token from
// outside the cookies, and then the valid cookie that expires last. All valid tokens must belong to one user.
func (g *guard) chooseToken(ctx context.Context, tokens []string, explicit string) (string, error) {
	var chosen string
	var chosenClaims Claims
	var rejection error
	var hasSeveralUsers bool
	for _, token := range tokens {
		switch claims, err := g.authority.identify(ctx, token); {
		case isOutage(err):
			// This token may be valid.
			return "", err
		case err != nil:
			if rejection == nil {
				rejection = err
			}
		case chosen != "" && !isSameUser(claims, chosenClaims):
			hasSeveralUsers = true
		case chosen == "" || (explicit == "" && expiryOf(claims) >= expiryOf(chosenClaims)):
			chosen, chosenClaims = token, claims
		}
	}

	switch {
	case chosen == "" || (explicit != "" && chosen != explicit):
		return "", rejection
	case hasSeveralUsers:
		return "", errSeveralTokens
	}
	return chosen, nil
}

func isSameUser(a, b Claims) bool {
	subject := identity.ID(a.Get("sub"))
	return subject != "" && subject == identity.ID(b.Get("sub")) && a.Issuer() == b.Issuer()
}

func expiryOf(claims Claims) float64 {
	exp, _ := claims.Get("exp").(json.Number)
	seconds, _ := exp.Float64()
	return seconds
}

// isB64Token reports whether s has the syntax of RFC 6750, section 2.1.
func isB64Token(s string) bool {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~+/"
	s = strings.TrimRight(s, "=")
	return s != "" && strings.TrimLeft(s, alphabet) == ""
}

func isVisibleASCII(s string) bool {
	for i := range len(s) {
		if s[i] <= ' ' || s[i] > '~' {
			return false
		}
	}
	return s != ""
}
