package authmesh

import (
	"encoding/json"
	"maps"
	"strings"
	"testing"
)

func FuzzMembersAgreeWithTheStandardLibrary(f *testing.F) {
	for _, seed := range []string{
		` { } `, `{"sub":"a","sub":7,"SUB":null}`, "{\"\\u0073ub\" :\n\"a\\\\\" , \"\":\"\xff\"}",
		`{"org":{"sub":"b","teams":[{},[],"}"]},"note":"\",\"scope\":\"admin","scope":"read"}`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var want map[string]json.RawMessage
		if json.Unmarshal([]byte(text), &want) != nil || strings.TrimSpace(text) == "null" {
			t.Skip()
		}
		got := maps.Collect(members(text))
		expectEqual(t, "members", len(got), len(want))
		for name, value := range want {
			var s string
			json.Unmarshal(value, &s)
			expectEqual(t, name, got[name], string(value))
			expectEqual(t, name, unquote(got[name]), s)
		}
	})
}
