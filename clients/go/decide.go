package authmesh

import "net/http"

type callKind int

const (
	verifyCall callKind = iota
	signOutCall
)

// An outcome classifies the response to one attempt. A higher outcome tells the caller more than a lower one.
type outcome int

const (
	outcomeNone outcome = iota
	outcomeNoResponse
	// outcomeTooOld means that the address has no such endpoint, usually because of a wrong path or proxy.
	outcomeTooOld
	outcomeRefused
	outcomeUndecided
	outcomeBlind
	outcomePending
	outcomeInvalid
	outcomeProviderFailed
	outcomeAnswer
)

// An action is what a call does after an attempt.
type action int

const (
	actionFail action = iota
	actionUse
	actionUseEarlier
	actionNext
	actionWait
	actionCache
)

// decide is the rule for choosing a node, which the packages for all languages share. The argument earlier is the
// highest outcome of the call's earlier attempts, and expectsCoherent says that some node is probably coherent.
func decide(kind callKind, r *response, earlier outcome, hasNext, expectsCoherent bool) (outcome, action) {
	switch o := classify(kind, r); {
	case o == outcomeBlind && hasNext && (expectsCoherent || kind == signOutCall):
		return o, actionNext
	case o == outcomeBlind, o == outcomeAnswer:
		return o, actionUse
	case o == outcomePending:
		return o, actionWait
	case o == outcomeInvalid:
		return o, actionFail
	// If the provider has failed, another node would only add to its load.
	case hasNext && o != outcomeProviderFailed:
		return o, actionNext
	case earlier == outcomeBlind:
		return o, actionUseEarlier
	case max(earlier, o) == outcomeNoResponse && kind == verifyCall:
		return o, actionCache
	default:
		return o, actionFail
	}
}

func classify(kind callKind, r *response) outcome {
	switch status := r.status; {
	case status == http.StatusOK && kind == verifyCall && r.Active != nil:
		if *r.Active && r.Blind {
			return outcomeBlind
		}
		return outcomeAnswer
	case status == http.StatusOK && kind == signOutCall && r.Receipt != nil:
		if r.Receipt.State != "committed" {
			return outcomeBlind
		}
		return outcomeAnswer
	case status == http.StatusAccepted && kind == verifyCall && r.Pending:
		return outcomePending
	case status == http.StatusBadRequest && r.ErrorDescription != "":
		return outcomeInvalid
	case status == http.StatusNotFound && r.ErrorDescription == "":
		return outcomeTooOld
	case status == http.StatusBadRequest, status == http.StatusUnauthorized:
		return outcomeRefused
	case status == http.StatusForbidden, status == http.StatusNotFound:
		return outcomeRefused
	case status == http.StatusServiceUnavailable && r.Reason == "could_not_ask":
		return outcomeProviderFailed
	case status == http.StatusServiceUnavailable && r.Reason != "":
		return outcomeUndecided
	}
	return outcomeNoResponse
}
