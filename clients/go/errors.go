package authmesh

import (
	"errors"
	"net/http"

	"authmesh.invalid/authmesh/internal/refusal"
)

// A Reason says why a token was not accepted. Every error of [Mesh.Verify] wraps one. Test for a reason with
// [errors.Is], or get it from [ReasonOf]. Its value is the code that [RequireToken] sends to the client.
type Reason string

// The reasons. An outage gives [ErrBlind] or [ErrUnavailable], which say nothing about the token.
const (
	ErrMissing     Reason = "missing"            // There is no token.
	ErrInvalid     Reason = "invalid"            // The token is forged, expired or meant for another audience.
	ErrRevoked     Reason = "revoked"            // The token is revoked, or its provider reports it as inactive.
	ErrIssuer      Reason = "issuer"             // The nodes do not accept the token's issuer.
	ErrLifetime    Reason = "lifetime"           // The token lives longer than the nodes keep revocations.
	ErrScope       Reason = "insufficient_scope" // The token is valid, but lacks a required scope, role or claim.
	ErrBlind       Reason = "blind"              // Revocations may be missing, and the [BlindPolicy] forbids that.
	ErrUnavailable Reason = "unavailable"        // No node has decided.
)

var (
	// ErrSetup accompanies [ErrUnavailable] if someone has to correct the configuration.
	ErrSetup = errors.New("authmesh is not set up correctly")
	// ErrClosed accompanies [ErrUnavailable] after [Mesh.Close].
	ErrClosed = errors.New("the mesh is closed")
	// ErrUnconfirmed means that a sign-out is in effect on one node, but is not yet durable. Repeat the call.
	ErrUnconfirmed = errors.New("the sign-out is not committed")
)

// ReasonOf returns the reason that err wraps. It returns [ErrUnavailable] for any other error, and "" for nil.
func ReasonOf(err error) Reason {
	if err == nil {
		return ""
	}
	reason := ErrUnavailable
	errors.As(err, &reason)
	return reason
}

// CodeOf is more precise than [ReasonOf]. It returns the node's own reason, such as "expired" or "wrong_audience", or
// "insufficient_claims" if the token lacks a required role or claim. Otherwise, it returns the value of the [Reason].
func CodeOf(err error) string {
	var coded *refusal.Error
	if errors.As(err, &coded) {
		return coded.Code
	}
	return string(ReasonOf(err))
}

func withCode(err error, code string) error {
	if code == string(ReasonOf(err)) {
		return err
	}
	return &refusal.Error{Reason: err, Code: printable(code), Message: err.Error()}
}

// Error returns a description that is safe to send to the client.
func (r Reason) Error() string {
	switch r {
	case ErrMissing:
		return "the request has no bearer token"
	case ErrInvalid:
		return "the token is invalid or has expired"
	case ErrRevoked:
		return "the token is revoked"
	case ErrIssuer:
		return "authmesh does not know the issuer"
	case ErrLifetime:
		return "the token is valid for longer than revocations are kept"
	case ErrScope:
		return "the token lacks a required scope"
	case ErrBlind:
		return "revocations may be missing"
	default:
		return "the token cannot be verified at the moment"
	}
}

// HTTPStatus returns the status with which to respond: 401, 403 or 503.
func (r Reason) HTTPStatus() int {
	switch r {
	case ErrMissing, ErrInvalid, ErrRevoked, ErrIssuer, ErrLifetime:
		return http.StatusUnauthorized
	case ErrScope:
		return http.StatusForbidden
	default:
		return http.StatusServiceUnavailable
	}
}

func isOutage(err error) bool {
	return err != nil && ReasonOf(err).HTTPStatus() == http.StatusServiceUnavailable
}
