package authmesh

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"authmesh.invalid/authmesh/internal/identity"
)

const signOutPath = "/follow/sign-out"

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
	// Issuer is the issuer of Subject or Session. It is required if several providers accept the service's audience.
	Issuer string `json:"issuer,omitempty"`
	// Why is the reason, for the audit trail.
	Why string `json:"why,omitempty"`
	// TokensOnly is like the field of [SignOutOptions].
	TokensOnly bool `json:"tokens_only,omitempty"`
}

// SignOutOptions are the options for signing out a caller.
type SignOutOptions struct {
	// Why is the reason, for the audit trail.
	Why string `json:"why,omitempty"`
	// TokensOnly leaves the identity provider out, so the user's session there continues. Use it with a provider that
	// cannot terminate a single session. Token records are still revoked.
	TokensOnly bool `json:"tokens_only,omitempty"`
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
	// Succeeded says that the revocation is committed, and every configured step has succeeded.
	Succeeded bool `json:"succeeded"`
	// Retryable says that the sign-out has not succeeded, and that repeating it can help.
	Retryable bool `json:"retryable"`
	// Failure says why the sign-out has not succeeded.
	Failure string `json:"failure,omitempty"`
	// Complete says that no effect has the status "warning" or "failed".
	Complete bool `json:"complete"`
	// Effects describe the parts of the sign-out, such as ending the sessions at the identity provider.
	Effects []Effect `json:"effects"`
	// Raw is the node's receipt with all of its fields.
	Raw json.RawMessage `json:"-"`
}

func (r *Receipt) shortfalls() (shortfalls []string) {
	for _, effect := range r.Effects {
		if effect.Status == "warning" || effect.Status == "failed" {
			// The text is left out, because it can contain the user's ID.
			shortfalls = append(shortfalls, effect.Name+": "+effect.Status)
		}
	}
	return shortfalls
}

// An Effect is one part of a sign-out.
type Effect struct {
	Name string `json:"name"`
	// Status is "done", "info", "warning" or "failed".
	Status string `json:"status"`
	Text   string `json:"text"`
	// Time is a Unix time that completes a text such as "tokens issued up to", or 0.
	Time int64 `json:"time,omitzero"`
}

// A receivedReceipt is a Receipt that fills in Raw and Complete.
type receivedReceipt struct {
	Receipt
	// err says that a field has the wrong type.
	err error
}

func (r *receivedReceipt) UnmarshalJSON(data []byte) error {
	if data[0] != '{' {
		return errors.New("the receipt is not a JSON object")
	}
	r.Raw = slices.Clone(data)
	if r.err = json.Unmarshal(data, &r.Receipt); r.err == nil {
		r.Complete = len(r.shortfalls()) == 0
	}
	return nil
}

// SignOut revokes tokens in the whole cluster. When it returns, this mesh already rejects them and has cancelled their
// watches. The nodes must list the service in server.followers_may_sign_out. Repeating a sign-out is safe.
//
// It returns a [*SignOutError] unless the revocation is committed and every configured step has succeeded, such as the
// call to the identity provider. To sign out the caller, use [Mesh.SignOutUser] instead.
//
// If ctx ends first, the outcome is unknown. Use [context.WithoutCancel] to sign a client out even if it disconnects.
func (m *Mesh) SignOut(ctx context.Context, request SignOutRequest) (Receipt, error) {
	if err := request.Validate(); err != nil {
		return Receipt{}, &SignOutError{Err: err}
	}
	receipt, err := m.sendSignOut(ctx, signOutPath, request)
	if err == nil && !receipt.Complete {
		m.logger.log().Warn("authmesh: a sign-out is not complete", "effects", receipt.shortfalls())
	}
	return receipt, err
}

// SignOutUser signs the user of these verified claims out of all sessions. The user of an API key is its owner, and no
// key is revoked. The reason why is for the audit trail, and may be empty.
//
// In all other respects, it is like [Mesh.SignOut].
func (m *Mesh) SignOutUser(ctx context.Context, claims Claims, why string) (Receipt, error) {
	return m.signOutCaller(ctx, identity.User, claims, SignOutOptions{Why: why})
}

// SignOutSession is like [Mesh.SignOutUser], for only the session of these claims. It fails if they have no session ID.
func (m *Mesh) SignOutSession(ctx context.Context, claims Claims, why string) (Receipt, error) {
	return m.signOutCaller(ctx, identity.Session, claims, SignOutOptions{Why: why})
}

// SignOutUserWith is [Mesh.SignOutUser] with options.
func (m *Mesh) SignOutUserWith(ctx context.Context, claims Claims, options SignOutOptions) (Receipt, error) {
	return m.signOutCaller(ctx, identity.User, claims, options)
}

// SignOutSessionWith is [Mesh.SignOutSession] with options.
func (m *Mesh) SignOutSessionWith(ctx context.Context, claims Claims, options SignOutOptions) (Receipt, error) {
	return m.signOutCaller(ctx, identity.Session, claims, options)
}

type callerRequest struct {
	Claims Claims `json:"claims"`
	SignOutOptions
}

func (m *Mesh) signOutCaller(
	ctx context.Context, kind identity.Kind, claims Claims, options SignOutOptions,
) (Receipt, error) {
	return m.sendSignOut(ctx, signOutPath+"/"+kind.Name, callerRequest{claims, options})
}

// sendSignOut calls a node and applies the revocations. It fails unless the sign-out has succeeded.
func (m *Mesh) sendSignOut(ctx context.Context, path string, request any) (Receipt, error) {
	if m.isClosed.Load() {
		return Receipt{}, errorWithoutReceipt(errMeshClosed)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(m.lifetime, func() { cancel(ErrClosed) })()

	r, err := m.callNodes(ctx, nodeCall{kind: signOutCall, send: func(a attempt) *response {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		go m.nodes.cancelForBetterNode(ctx, cancel, a, m.timing.shortCall)
		r := m.signOuts.post(ctx, a.node, path, request, m.timing.signOut)
		// The revocations hold even if the call goes on to another node.
		if r.status == http.StatusOK && r.Key != "" {
			m.state.applySignOut(r.Key, r.Marks)
		}
		return r
	}})
	if err != nil {
		return Receipt{}, errorWithoutReceipt(err)
	}
	receipt := r.Receipt.Receipt
	if err := r.Receipt.err; err != nil {
		return receipt, errorWithReceipt(fmt.Errorf("%w: the receipt is malformed: %w", ErrUnconfirmed, err), receipt)
	}
	if receipt.Succeeded {
		return receipt, nil
	}
	shortfalls := strings.Join(receipt.shortfalls(), "; ")
	cause := errors.New(printable(cmp.Or(receipt.Failure, shortfalls, "see its receipt")))
	if receipt.State != "committed" {
		cause = fmt.Errorf("%w: its state is %q", ErrUnconfirmed, receipt.State)
	}
	err = errorWithReceipt(cause, receipt)
	m.logger.log().Warn("authmesh: a sign-out has failed", "error", err)
	return receipt, err
}

// A SignOutError is the error of every sign-out that fails. Get it with [errors.As].
type SignOutError struct {
	// Err is the cause.
	Err error
	// Receipt is nil unless a node has applied the revocation.
	Receipt *Receipt
	// Retryable says that repeating the call can help.
	Retryable bool
}

// Error omits the description of [ErrUnavailable], which is about verifying a token.
func (e *SignOutError) Error() string {
	return "the sign-out failed: " + strings.TrimPrefix(fmt.Sprint(e.Err), ErrUnavailable.Error()+": ")
}

// Unwrap returns the cause.
func (e *SignOutError) Unwrap() error { return e.Err }

func errorWithReceipt(cause error, receipt Receipt) error {
	return &SignOutError{Err: cause, Receipt: &receipt, Retryable: receipt.Retryable}
}

func errorWithoutReceipt(cause error) error {
	isTemporary := errors.As(cause, new(Reason)) && !errors.Is(cause, ErrSetup) && !errors.Is(cause, ErrClosed)
	return &SignOutError{Err: cause, Retryable: isTemporary}
}
