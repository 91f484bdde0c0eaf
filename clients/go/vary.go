package authmesh

import (
	"net/http"
	"strings"
)

const credentialHeaders = "Cookie, Authorization"

// varyByCredentials keeps a shared cache from giving one user's response to another. It leaves a single Vary line,
// because some caches read only one.
func varyByCredentials(header http.Header) {
	switch vary := strings.Join(header["Vary"], ", "); vary {
	case credentialHeaders:
	case "":
		header["Vary"] = []string{credentialHeaders}
	default:
		for name := range strings.SplitSeq(credentialHeaders, ", ") {
			if !variesBy(vary, name) {
				vary += ", " + name
			}
		}
		header["Vary"] = []string{vary}
	}
}

func variesBy(vary, name string) bool {
	for listed := range strings.SplitSeq(vary, ",") {
		if listed = strings.TrimSpace(listed); listed == "*" || strings.EqualFold(listed, name) {
			return true
		}
	}
	return false
}
