package policy

import (
	"encoding/json"
	"slices"
	"strconv"

	"authmesh.invalid/authmesh/internal/refusal"
)

// LacksClaim describes a rejection by [Policy.CheckClaims].
const LacksClaim = "the token lacks a required claim"

// A Claim requires that the claim with this name matches one of the values.
type Claim struct {
	Name   string
	Values []string
}

// CheckClaims returns an error that wraps reason unless the token has all required claims, which get returns.
func (p *Policy) CheckClaims(get func(name string) any, reason error) error {
	for _, required := range p.Claims {
		claim := get(required.Name)
		if !slices.ContainsFunc(required.Values, func(value string) bool { return matches(claim, value) }) {
			message := LacksClaim + ": " + required.Name
			return &refusal.Error{Reason: reason, Code: refusal.InsufficientClaims, Message: message}
		}
	}
	return nil
}

// matches is the rule of the node's routes.
func matches(claim any, value string) bool {
	switch claim := claim.(type) {
	case string:
		return claim == value
	case json.Number:
		return claim.String() == value
	case bool:
		return strconv.FormatBool(claim) == value
	case map[string]any:
		return claim[value] != nil && claim[value] != false
	case []any:
		isFlat := !slices.ContainsFunc(claim, isContainer)
		return slices.ContainsFunc(claim, func(element any) bool {
			return element == value || (isFlat && matches(element, value))
		})
	}
	return false
}

func isContainer(value any) bool {
	switch value.(type) {
	case []any, map[string]any:
		return true
	}
	return false
}
