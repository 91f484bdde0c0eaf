package recordstest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/internal/wire"
)

// The fake counts time in seconds.
const (
	minute = 60
	hour   = 60 * minute
	day    = 24 * hour
)

const maxDataBytes = 4096

var (
	purposePattern = regexp.MustCompile(`^[a-z0-9_-]{1,32}$`)
	reservedKinds  = regexp.MustCompile(`^(api[_-]key|session|signing[_-]key)$`)
	pluralKinds    = regexp.MustCompile(`^(api[_-]key|session|signing[_-]key|link|code)s$`)
	scopePattern   = regexp.MustCompile(`^[!#-\[\]-~]{1,128}$`)
	reservedClaims = []string{"iss", "sub", "aud", "exp", "iat", "nbf", "jti", "sid", "scope", "cnf"}
	// An API key's lifetime is unlimited.
	lifetimes = map[string]struct{ byDefault, max int64 }{
		records.KindSession: {90 * day, 90 * day},
		records.KindLink:    {hour, 30 * day},
		records.KindCode:    {10 * minute, hour},
	}
)

func require(isValid bool, detail string) *wire.Problem {
	if isValid {
		return nil
	}
	return problem(http.StatusBadRequest, "bad-value", detail)
}

func checkCreate(c wire.Create) *wire.Problem {
	if slices.ContainsFunc(c.Scopes, func(scope string) bool { return strings.HasPrefix(scope, "tokens:") }) {
		return problem(http.StatusForbidden, "token-scope", "only operators can grant scopes that begin with `tokens:`")
	}
	return cmp.Or(
		checkScopes(c.Scopes),
		checkAccess(c.Access),
		checkKind(c.Ends),
		require(!isSingleUse(c.Kind) || isPurpose(c.Purpose),
			"a purpose must be unreserved, and match "+purposePattern.String()),
		require(len(c.Label) <= 200, "a label may have at most 200 bytes"),
		require(len(encode(c.Data)) <= maxDataBytes, "the data may have at most 4 KiB"),
		require(c.Kind == records.KindAPIKey || seconds(c.Lifetime) <= lifetimes[c.Kind].max, "the lifetime is too long"),
	)
}

func checkAccess(access *wire.Access) *wire.Problem {
	if access == nil {
		return nil
	}
	for name := range access.Claims {
		if p := require(!slices.Contains(reservedClaims, name), "authmesh sets the claim "+name); p != nil {
			return p
		}
	}
	return cmp.Or(
		require(access.Audience != "" && len(access.Audience) <= 1024, "the audience must have 1 to 1024 bytes"),
		require(seconds(access.Lifetime) <= day, "the lifetime of a signed token must be 1 s to 24 h"),
		require(len(encode(access.Claims)) <= maxDataBytes, "the claims may have at most 4 KiB"),
	)
}

func checkScopes(scopes []string) *wire.Problem {
	isInvalid := func(scope string) bool { return !scopePattern.MatchString(scope) }
	return require(len(scopes) <= 64 && !slices.ContainsFunc(scopes, isInvalid),
		"a token may have at most 64 scopes of 1 to 128 characters, without spaces or quotes")
}

func checkKind(kind string) *wire.Problem {
	return require(kind == "" || kind == records.KindAPIKey || kind == records.KindSession || isPurpose(kind),
		"a kind must be api-key, session, link, code or a purpose")
}

func isPurpose(s string) bool {
	return purposePattern.MatchString(s) && !reservedKinds.MatchString(s) && !pluralKinds.MatchString(s)
}

func isSingleUse(kind string) bool { return kind == records.KindLink || kind == records.KindCode }

// encode writes JSON as a node does. It cannot fail, because all values were decoded from JSON.
func encode(value any) []byte {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	encoder.Encode(value)
	return bytes.TrimSpace(buffer.Bytes())
}
