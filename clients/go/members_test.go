package authmesh

import (
	"encoding/json"
	"strings"
	"testing"
)

func nestedArrays(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }

func FuzzMembersAgreeWithTheStandardLibrary(f *testing.F) {
	for _, seed := range []string{
		` { } `, `{"sub":"a","sub":7,"SUB":null}`, "{\"\\u0073ub\" :\n\"a\\\\\" , \"\":\"\xff\"}",
		`{"org":{"sub":"b","teams":[{},[],"}"]},"note":"\",\"scope\":\"admin","scope":"read"}`,
		``, `[]`, `{`, `{}{}`, `{,}`, `{"a"}`, `{"a":}`, `{"a" 1}`, `{1:1}`, `{"a":1,}`, `{"a":1 "b":2}`, "\v{}",
	} {
		f.Add(seed)
	}
	for _, value := range []string{
		`-0.10e+01`, `1E-2`, `01`, `-`, `+1`, `1.`, `.1`, `1e`, `1e+`, `true`, `false`, `tru`, `nulll`, `[1 , [ ] ]`,
		`[1,]`, `[1}`, `["a":1]`, `"\"\\\/\b\f\n\r\t\u00aF"`, `"\x"`, `"\u12"`, `"\u1g34"`, `"\`, "\"\t\"", "\"\x7f\"",
		nestedArrays(maxDepth - 1), nestedArrays(maxDepth),
	} {
		f.Add(`{"a":` + value + `}`)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var want map[string]json.RawMessage
		isObject := json.Unmarshal([]byte(text), &want) == nil && want != nil
		got := map[string]string{}
		isVisited := visitMembers(text, func(name, value string) bool {
			got[name] = value
			return true
		})
		expectEqual(t, "valid", isVisited, isObject)
		if !isObject {
			return
		}
		expectEqual(t, "members", len(got), len(want))
		for name, value := range want {
			var s string
			json.Unmarshal(value, &s)
			expectEqual(t, name, got[name], string(value))
			expectEqual(t, name, unquote(got[name]), s)
		}
	})
}
