package cache

import (
	"errors"
	"fmt"
	"net/http"

	"authmesh.invalid/authmesh/internal/apiclient"
)

// Every error of a call wraps at least one of these, unless it comes from your loader. Test for them with [errors.Is].
var (
	// ErrInvalid means that an argument is invalid. Nothing has changed.
	ErrInvalid = errors.New("invalid argument")
	// ErrWrongType means that the cached value does not decode into the namespace's type, or is not a counter.
	ErrWrongType = errors.New("the key has a value of another type")
	// ErrForbidden means that the node rejects [Config.Token].
	ErrForbidden = errors.New("the node rejects Config.Token")
	// ErrUnconfirmed means that an invalidation is in effect on one node, but the cluster has not committed it. Other
	// nodes may still serve the old values, and a counter may have kept its count. Repeat the call.
	ErrUnconfirmed = errors.New("the invalidation is not confirmed")
	// ErrStoredLocally means that [Namespace.Set] has stored the value on only one node, as while Redis is down or for
	// a TTL under 1 s. During an outage, other nodes may still serve the old value.
	ErrStoredLocally = errors.New("only one node has the value")
	// ErrUnavailable means that no node has completed the call. It does not mean that the key has no value.
	ErrUnavailable = errors.New("the cache is unavailable")
)

// ErrOutcomeUnknown accompanies [ErrUnavailable] if [Namespace.Increment] may have counted, or [Namespace.SetIfAbsent]
// may have stored its value.
var ErrOutcomeUnknown = errors.New("the call may have taken effect")

// judgeError reads a response that is not one of a call's results. A proxy's status says nothing about the call.
func judgeError(response apiclient.Response) (apiclient.Outcome, error) {
	name, detail := response.Problem()
	wrap := func(kind error) error { return fmt.Errorf("%w: %s: %q", kind, name, detail) }
	switch status := response.Status; {
	case name == "cache-credential":
		return apiclient.Decided, wrap(ErrForbidden)
	case name == "", status == http.StatusUnauthorized, status == http.StatusNotFound:
		return apiclient.Unknown, fmt.Errorf(
			"%w: the response with status %d is not from the cache API at a node's cache_api.listen",
			ErrUnavailable, status)
	case status == http.StatusBadRequest, status == http.StatusRequestEntityTooLarge:
		return apiclient.Decided, wrap(ErrInvalid)
	case status == http.StatusConflict:
		return apiclient.Decided, wrap(ErrWrongType)
	case name == "busy":
		return apiclient.NoEffect, wrap(ErrUnavailable)
	}
	return apiclient.Unknown, wrap(ErrUnavailable)
}
