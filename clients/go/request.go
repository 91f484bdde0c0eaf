package authmesh

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"

	"authmesh.invalid/authmesh/internal/policy"
)

// A verifyRequest has a token of visible ASCII characters.
type verifyRequest struct {
	Token    string   `json:"token"`
	Pointers []string `json:"claim_pointers,omitempty"`
	MaxAge   *int64   `json:"max_age_ms,omitempty"`
	MaxBlind *int64   `json:"max_blind_ms,omitempty"`
	Timeout  int64    `json:"timeout_ms,omitempty"`
}

func toMilliseconds(limit policy.Limit) *int64 {
	if !limit.IsSet {
		return nil
	}
	ms := limit.Max.Milliseconds()
	return &ms
}

func encodeRequest(request any) ([]byte, error) {
	// The encoder's reflection would add about 2 % to the CPU time of a miss.
	if r, ok := request.(*verifyRequest); ok && r.isUsual() {
		body := make([]byte, 0, len(r.Token)+len(`{"token":"","timeout_ms":10000}`))
		body = append(append(body, `{"token":"`...), r.Token...)
		body = strconv.AppendInt(append(body, `","timeout_ms":`...), r.Timeout, 10)
		return append(body, '}'), nil
	}
	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	// Escaping could make a token six times as long, and so exceed the node's limit.
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(request)
	return body.Bytes(), err
}

// isUsual reports whether the request has only a timeout, and a token that needs no escapes.
func (r *verifyRequest) isUsual() bool {
	hasOnlyTimeout := r.Timeout != 0 && len(r.Pointers) == 0 && r.MaxAge == nil && r.MaxBlind == nil
	return hasOnlyTimeout && !strings.Contains(r.Token, `"`) && !strings.Contains(r.Token, `\`)
}
