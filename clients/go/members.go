package authmesh

import (
	"encoding/json"
	"iter"
	"strings"
	"unicode/utf8"
)

// members yields the name and the JSON text of each member of an object, which must be valid JSON. It takes a fraction
// of the time of decoding into a map. Decoding into a struct would not do, because that takes "SCOPE" for "scope".
//
// A parser for whole responses would take about 200 lines, and save only 7 to 8 % of the CPU time of a miss.
func members(object string) iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		var depth, start, colon int
		for i := 0; i < len(object); i++ {
			switch c := object[i]; c {
			case '"':
				for i++; object[i] != '"'; i++ {
					if object[i] == '\\' {
						i++
					}
				}
			case '{', '[':
				if depth++; depth == 1 {
					start = i + 1
				}
			case ':':
				if depth == 1 {
					colon = i
				}
			case ',', '}', ']':
				if depth == 1 && colon > start {
					if !yield(unquote(strings.TrimSpace(object[start:colon])), strings.TrimSpace(object[colon+1:i])) {
						return
					}
					start = i + 1
				}
				if c != ',' {
					depth--
				}
			}
		}
	}
}

// unquote returns the string in a valid JSON value, or "" if the value has another type.
func unquote(value string) string {
	if value[0] == '"' && !strings.Contains(value, `\`) && utf8.ValidString(value) {
		return value[1 : len(value)-1]
	}
	var s string
	if json.Unmarshal([]byte(value), &s) != nil {
		return ""
	}
	return s
}
