package records

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"authmesh.invalid/authmesh/internal/apiclient"
	"authmesh.invalid/authmesh/records/internal/wire"
)

// Every error of a call wraps one of these. Test for them with [errors.Is].
var (
	// ErrRefused means that a link, code or refresh token is not valid. [Error.Reason] says why.
	ErrRefused = errors.New("the token is refused")
	// ErrNotFound means that the owner has no record with this ID.
	ErrNotFound = errors.New("the owner has no token with this ID")
	// ErrInvalid means that an argument is invalid. Nothing has changed.
	ErrInvalid = errors.New("invalid argument")
	// ErrTooMany means that the owner has got 5 links or codes with this purpose in the last hour.
	ErrTooMany = errors.New("too many links or codes")
	// ErrForbidden means that the nodes reject [Config.APIKey], or that its scopes do not allow the call.
	ErrForbidden = errors.New("the service's API key does not allow the call")
	// ErrUnconfirmed means that a revocation is in effect on one node, but is not yet durable. Repeat the revocation.
	ErrUnconfirmed = errors.New("the revocation is not confirmed")
	// ErrUnavailable means that no node has completed the call. It says nothing about the user's token.
	ErrUnavailable = errors.New("token records are unavailable")
)

// ErrOutcomeUnknown accompanies [ErrUnavailable] if the token may have been created or consumed nevertheless.
var ErrOutcomeUnknown = errors.New("the call may have taken effect")

// A Reason says why a token is refused.
type Reason string

// The reasons. A code is always refused with ReasonUnknown, so that it reveals nothing about its owner.
const (
	ReasonUnknown Reason = "unknown" // The token does not exist, or has another purpose.
	ReasonEnded   Reason = "ended"   // The token was revoked or consumed.
	ReasonExpired Reason = "expired" // The token has expired.
	ReasonCopied  Reason = "copied"  // An old refresh token was reused, so its session is now revoked.
)

// An Error is a node's error response. Get it with [errors.As].
type Error struct {
	// Problem is the name in the manual's list of error responses, such as "token-refused".
	Problem string
	// Detail is the node's explanation.
	Detail string
	// Reason is set with [ErrRefused].
	Reason Reason
	// RetryAfter is how long to wait after [ErrTooMany] or [ErrUnavailable].
	RetryAfter time.Duration
	// RefusedAlready is true if a revocation has failed only in the database. The nodes already reject the tokens.
	RefusedAlready bool
}

// Error implements the error interface.
func (e *Error) Error() string { return fmt.Sprintf("%s: %q", e.Problem, e.Detail) }

// Unwrap returns the error of this package that the response stands for.
func (e *Error) Unwrap() error {
	switch e.Problem {
	case "token-refused":
		return ErrRefused
	case "token-not-found":
		return ErrNotFound
	case "bad-value", "body", "body-too-large", "query":
		return ErrInvalid
	case "too-many-tokens":
		return ErrTooMany
	case "token-credential", "token-scope":
		return ErrForbidden
	}
	return ErrUnavailable
}

// HTTPStatus returns the status with which your service can respond to its user. It is 401 only for [ErrRefused], so an
// outage or a mistake in the configuration signs no one out.
func HTTPStatus(err error) int {
	switch {
	case err == nil:
		return http.StatusOK
	case errors.Is(err, ErrUnavailable), errors.Is(err, ErrUnconfirmed):
		return http.StatusServiceUnavailable
	case errors.Is(err, ErrRefused):
		return http.StatusUnauthorized
	case errors.Is(err, ErrNotFound):
		return http.StatusNotFound
	case errors.Is(err, ErrInvalid):
		return http.StatusBadRequest
	case errors.Is(err, ErrTooMany):
		return http.StatusTooManyRequests
	}
	return http.StatusInternalServerError
}

// judgeError ignores the status, because a proxy's 401 or 404 says nothing about a token.
func judgeError(response apiclient.Response) (apiclient.Outcome, error) {
	name, detail := response.Problem()
	var fields wire.Problem
	// The two names come from a node's other listeners.
	isFromTokenAPI := name != "" && name != "not-found" && name != "admin-credential"
	if !isFromTokenAPI || json.Unmarshal(response.Body, &fields) != nil {
		return apiclient.Unknown, fmt.Errorf(
			"%w: the response with status %d is not from the token API at a node's tokens.listen",
			ErrUnavailable, response.Status)
	}
	seconds, _ := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 32)
	err := &Error{
		Problem:        name,
		Detail:         detail,
		Reason:         Reason(fields.Reason),
		RetryAfter:     time.Duration(seconds) * time.Second,
		RefusedAlready: fields.RefusedAlready,
	}
	switch {
	case !errors.Is(err, ErrUnavailable):
		return apiclient.Decided, err
	case err.RefusedAlready:
		return apiclient.Incomplete, err
	}
	return apiclient.Unknown, err
}
