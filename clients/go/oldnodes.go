package authmesh

// This file has the sign-outs at nodes that take no claims, and whose receipts lack "succeeded".

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"

	"authmesh.invalid/authmesh/internal/identity"
)

const upgradeHint = "upgrade the nodes, which cannot sign out exactly this caller"

// For an ID that does not match plainID, an old node may also revoke other spellings, which can belong to other users.
var plainID = regexp.MustCompile(`^[\w|@.:+/=-]*$`)

// An issuerRule is an entry of the stream's field "issuers".
type issuerRule struct {
	pattern     string
	extraClaims []extraClaim
}

func (r *issuerRule) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(data, &[]any{&r.pattern, &r.extraClaims})
}

// An extraClaim holds an ID beside the standard claim of its kind.
type extraClaim struct {
	kind    int
	pointer string
}

func (c *extraClaim) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(data, &[]any{&c.kind, &c.pointer})
}

// equivalentRequest fails unless a sign-out by ID does exactly what a sign-out by claims would.
func equivalentRequest(w *view, kind identity.Kind, claims Claims, why string) (SignOutRequest, error) {
	if w.table == nil {
		return SignOutRequest{}, fmt.Errorf("%w: %s before the revocations have loaded", ErrUnavailable, upgradeHint)
	}
	id := identity.ID(claims.Get(kind.Claim))
	rule := slices.IndexFunc(w.issuers, func(r issuerRule) bool {
		matches, _ := regexp.MatchString("^(?:"+r.pattern+")$", claims.Issuer())
		return matches
	})
	isOtherID := func(c extraClaim) bool {
		value := identity.ResolvePointer(claims.orEmpty().values(), c.pointer)
		return c.kind == kind.Number && value != nil && value != id
	}
	if rule < 0 || slices.ContainsFunc(w.issuers[rule].extraClaims, isOtherID) || !plainID.MatchString(id) {
		return SignOutRequest{}, setupError(upgradeHint)
	}
	target, err := identity.TargetOf(kind, claims.Get)
	return SignOutRequest{Subject: target.Subject, Session: target.Session, Issuer: target.Issuer, Why: why}, err
}

// inferOutcome sets Succeeded and Retryable unless the node has.
func (r *Receipt) inferOutcome() {
	var fields struct {
		Succeeded     json.RawMessage
		Provider      struct{ State string }
		Records       string
		RecordsReason string `json:"records_reason"`
	}
	if json.Unmarshal(r.Raw, &fields) != nil || fields.Succeeded != nil {
		return
	}
	isCommitted, provider := r.State == "committed", cmp.Or(fields.Provider.State, "ended")
	areRecordsPending := fields.Records == "pending"
	hasFailed := slices.ContainsFunc(r.Effects, func(e Effect) bool { return e.Status == "failed" }) ||
		(areRecordsPending && fields.RecordsReason != "")
	r.Succeeded = isCommitted && !hasFailed && (provider == "ended" || provider == "not configured")
	r.Retryable = !r.Succeeded && (!isCommitted || provider == "failed" || provider == "pending" || areRecordsPending)
}
