package authmesh

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestRequestsAreEncodedAsByTheStandardLibrary(t *testing.T) {
	for _, request := range []verifyRequest{
		{Token: "a.b-_~+/=", Timeout: 50},
		{Token: "a"},
		{Token: `a","max_age_ms":1,"b":"`, Timeout: 50},
		{Token: `\u0061`, Timeout: 50},
		{Token: "a", Timeout: 50, Pointers: []string{"/tenant"}},
		{Token: "a", Timeout: 50, MaxAge: new(int64)},
		{Token: "a", Timeout: 50, MaxBlind: new(int64)},
	} {
		got, err := encodeRequest(&request)
		want, _ := json.Marshal(request)
		expectEqual(t, "error", err, nil)
		expectEqual(t, "body", strings.TrimSpace(string(got)), string(want))
	}
}
