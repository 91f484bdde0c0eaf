package authmesh

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// A SignOutRequest says whom to sign out. Set exactly one of Subject, Session and Token.
type SignOutRequest struct {
	// Subject revokes all current tokens with this claim "sub".
	Subject string `json:"subject,omitempty"`
	// Session revokes the tokens of one session.
	Session string `json:"session,omitempty"`
	// Token revokes one token.
	Token string `json:"token,omitempty"`
	// ExceptSession is a session of Subject that stays valid.
	ExceptSession string `json:"except_session,omitempty"`
	// Issuer is the issuer of Subject or Session. It is required if several issuers accept the service's audience.
	Issuer string `json:"issuer,omitempty"`
	// Why is the reason, for the audit trail.
	Why string `json:"why,omitempty"`
}

// Validate returns the error with which [Mesh.SignOut] would reject the request without calling a node.
func (r SignOutRequest) Validate() error {
	targets := slices.DeleteFunc([]string{r.Subject, r.Session, r.Token}, func(s string) bool { return s == "" })
	switch {
	case len(targets) != 1:
		return errors.New("a sign-out needs exactly one of Subject, Session and Token")
	case r.ExceptSession != "" && r.Subject == "":
		return errors.New("a sign-out with ExceptSession needs a Subject")
	case !utf8.ValidString(targets[0]) || !utf8.ValidString(r.ExceptSession):
		// Encoding would replace the invalid bytes, and the node would confirm the revocation of another ID.
		return errors.New("the IDs of a sign-out must be valid UTF-8")
	}
	return nil
}

// A Receipt says what a sign-out has achieved.
type Receipt struct {
	// State is "committed" if the revocation is durable, and reaches every coherent node.
	State string `json:"state"`
	// Complete says that no effect has the status "warning" or "failed".
	Complete bool `json:"complete"`
	// Effects describe the parts of the sign-out, such as ending the sessions at the identity provider.
	Effects []Effect `json:"effects"`
	// Raw is the node's receipt with all of its fields.
	Raw json.RawMessage `json:"-"`
}

// An Effect is one part of a sign-out.
type Effect struct {
	Name string `json:"name"`
	// Status is "done", "info", "warning" or "failed".
	Status string `json:"status"`
	Text   string `json:"text"`
}

type signOutReply struct {
	Receipt json.RawMessage `json:"receipt"`
	Marks   []mark          `json:"marks"`
	Key     string          `json:"key"`
}

func (r signOutReply) isComplete() bool {
	return r.Receipt != nil && r.Key != ""
}

// SignOut revokes tokens in the whole cluster. When it returns, this mesh already rejects them and has cancelled their
// watches. The nodes must list the service in server.followers_may_sign_out. Repeating a sign-out is safe.
//
// The error is nil only if the revocation is committed. With [ErrUnconfirmed], SignOut also returns the receipt.
//
// If ctx ends first, the outcome is unknown. Use [context.WithoutCancel] to sign a client out even if it disconnects.
func (m *Mesh) SignOut(ctx context.Context, request SignOutRequest) (Receipt, error) {
	if err := request.Validate(); err != nil {
		return Receipt{}, err
	}
	if m.isClosed.Load() {
		return Receipt{}, signOutError{errMeshClosed}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(m.lifetime, func() { cancel(ErrClosed) })()

	reply, err := post[signOutReply](ctx, m.signOutEndpoint, request, m.timing.signOut, m.timing.signOut)
	if err != nil {
		return Receipt{}, signOutError{err}
	}
	m.state.applySignOut(reply.Key, reply.Marks)

	receipt := Receipt{Raw: reply.Receipt}
	if err := json.Unmarshal(reply.Receipt, &receipt); err != nil {
		return receipt, fmt.Errorf("%w: the receipt is malformed: %w", ErrUnconfirmed, err)
	}
	var shortfalls []string
	for _, effect := range receipt.Effects {
		if effect.Status == "warning" || effect.Status == "failed" {
			// The text is left out, because it can contain the user's ID.
			shortfalls = append(shortfalls, effect.Name+": "+effect.Status)
		}
	}
	if receipt.Complete = len(shortfalls) == 0; !receipt.Complete {
		m.reporter.log().Warn("authmesh: a sign-out is not complete", "effects", shortfalls)
	}
	if receipt.State != "committed" {
		return receipt, fmt.Errorf("%w: its state is %q", ErrUnconfirmed, receipt.State)
	}
	return receipt, nil
}

// A signOutError omits the description of [ErrUnavailable], which is about verifying a token.
type signOutError struct{ cause error }

func (e signOutError) Error() string {
	return "the sign-out failed: " + strings.TrimPrefix(e.cause.Error(), ErrUnavailable.Error()+": ")
}

func (e signOutError) Unwrap() error { return e.cause }
