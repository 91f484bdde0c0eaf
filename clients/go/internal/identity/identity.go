// Package identity reads IDs from claims, so that the mesh and its fake read them alike.
package identity

import (
	"encoding/json"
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
