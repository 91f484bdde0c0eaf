package authmesh

import (
	"encoding/json"
	"strings"
	"unicode/utf8"
)

const (
	// maxDepth is the limit of encoding/json for nested arrays and objects.
	maxDepth = 10_000
	// invalid takes the place of an index after a syntax error.
	invalid = -1
)

// visitMembers passes the name and the JSON text of each member of an object to visit, until that returns false. It
// reports whether the whole text is a valid object, and was visited.
//
// It saves a separate pass with [json.Valid]. Decoding into a struct would not do, because that takes "SCOPE" for
// "scope".
func visitMembers(object string, visit func(name, value string) bool) bool {
	start := skipSpace(object, 0)
	if byteAt(object, start) != '{' {
		return false
	}
	return skipSpace(object, skipElements(object, start, 1, visit)) == len(object)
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

// Each function below takes the index at which something starts, and returns the index after it. Both may be invalid.

func skipValue(text string, i, depth int) int {
	switch byteAt(text, i) {
	case '"':
		return skipString(text, i)
	case '{', '[':
		return skipElements(text, i, depth+1, nil)
	case 't':
		return skipWord(text, i, "true")
	case 'f':
		return skipWord(text, i, "false")
	case 'n':
		return skipWord(text, i, "null")
	}
	return skipNumber(text, i)
}

// skipElements skips an array or an object. visit may be nil.
func skipElements(text string, i, depth int, visit func(name, value string) bool) int {
	if depth > maxDepth {
		return invalid
	}
	isObject, closer := text[i] == '{', byte(']')
	if isObject {
		closer = '}'
	}
	if i = skipSpace(text, i+1); byteAt(text, i) == closer {
		return i + 1
	}
	for {
		nameStart, nameEnd := i, i
		if isObject {
			nameEnd = skipString(text, i)
			i = skipSpace(text, skipWord(text, skipSpace(text, nameEnd), ":"))
		}
		end := skipValue(text, i, depth)
		if end == invalid || (visit != nil && !visit(unquote(text[nameStart:nameEnd]), text[i:end])) {
			return invalid
		}
		switch i = skipSpace(text, end); byteAt(text, i) {
		case closer:
			return i + 1
		case ',':
			i = skipSpace(text, i+1)
		default:
			return invalid
		}
	}
}

func skipString(text string, i int) int {
	if byteAt(text, i) != '"' {
		return invalid
	}
	for i++; i < len(text) && text[i] >= ' '; i++ {
		switch text[i] {
		case '"':
			return i + 1
		case '\\':
			if i++; byteAt(text, i) == 'u' {
				if len(text) < i+5 || strings.Trim(text[i+1:i+5], "0123456789abcdefABCDEF") != "" {
					return invalid
				}
			} else if strings.IndexByte(`"\/bfnrt`, byteAt(text, i)) < 0 {
				return invalid
			}
		}
	}
	return invalid
}

func skipNumber(text string, i int) int {
	if byteAt(text, i) == '-' {
		i++
	}
	if byteAt(text, i) == '0' {
		i++
	} else {
		i = skipDigits(text, i)
	}
	if byteAt(text, i) == '.' {
		i = skipDigits(text, i+1)
	}
	if c := byteAt(text, i); c == 'e' || c == 'E' {
		if i++; byteAt(text, i) == '+' || byteAt(text, i) == '-' {
			i++
		}
		i = skipDigits(text, i)
	}
	return i
}

func skipDigits(text string, start int) int {
	i := start
	for '0' <= byteAt(text, i) && byteAt(text, i) <= '9' {
		i++
	}
	if i == start {
		return invalid
	}
	return i
}

func skipWord(text string, i int, word string) int {
	if i == invalid || !strings.HasPrefix(text[i:], word) {
		return invalid
	}
	return i + len(word)
}

func skipSpace(text string, i int) int {
	for c := byteAt(text, i); c == ' ' || c == '\n' || c == '\r' || c == '\t'; c = byteAt(text, i) {
		i++
	}
	return i
}

// byteAt returns 0 outside of the text. Valid JSON never contains that byte.
func byteAt(text string, i int) byte {
	if uint(i) >= uint(len(text)) {
		return 0
	}
	return text[i]
}
