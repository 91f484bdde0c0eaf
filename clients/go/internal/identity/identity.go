// Package identity reads IDs from claims for the mesh and its fakes.
package identity

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
)

// ID returns the string by which an ID is revoked, or "" if the claim is neither a string nor an integer.
func ID(claim any) string {
	if number, ok := claim.(json.Number); ok && !strings.ContainsAny(number.String(), ".eE") {
		return number.String()
	}
	id, _ := claim.(string)
	return id
}

// ResolvePointer returns the value at a JSON pointer (RFC 6901), or nil.
func ResolvePointer(value any, pointer string) any {
	for _, part := range strings.Split(pointer, "/")[1:] {
		list, _ := value.([]any)
		members, _ := value.(map[string]any)
		if index, err := strconv.Atoi(part); err == nil && index >= 0 && index < len(list) {
			value = list[index]
		} else {
			value = members[strings.NewReplacer("~1", "/", "~0", "~").Replace(part)]
		}
	}
	return value
}

// FakeRefreshPrefix begins a refresh token of package recordstest. The session's ID and a dot follow.
const FakeRefreshPrefix = "test-refresh-"

// A Kind says what a sign-out of a caller covers.
type Kind struct {
	// Name is the last part of the endpoint's path.
	Name string
	// Claim is the standard claim with the ID.
	Claim string
}

// The kinds.
var (
	User    = Kind{"user", "sub"}
	Session = Kind{"session", "sid"}
)

// APIKeysSuffix ends the issuer of API keys. The sessions of their owners are at the issuer without it.
const APIKeysSuffix = "/api-keys"

// A Target has either a subject or a session.
type Target struct{ Subject, Session, Issuer string }

// TargetOf finds whom to sign out by the standard claims, which get returns.
func TargetOf(kind Kind, get func(claim string) any) (Target, error) {
	issuer, isAPIKey := strings.CutSuffix(ID(get("iss")), APIKeysSuffix)
	switch id := ID(get(kind.Claim)); {
	case id != "" && kind == User:
		return Target{Subject: id, Issuer: issuer}, nil
	case id != "" && !isAPIKey:
		return Target{Session: id, Issuer: issuer}, nil
	}
	return Target{}, fmt.Errorf("the claims have no %s ID", kind.Name)
}
