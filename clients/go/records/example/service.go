package main

import (
	"cmp"
	"context"
	"errors"
	"net/http"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/records"
)

func newService(tokens *records.Client, mesh authmesh.Verifier, users *userStore, mail mailer) http.Handler {
	mux := http.NewServeMux()
	public := func(pattern string, h handler) { mux.Handle(pattern, h) }
	// Only sessions have this scope, so a leaked API key cannot take over the account.
	requireSession := authmesh.RequireToken(mesh, authmesh.Scopes("account"))
	signedIn := func(pattern string, h handler) { mux.Handle(pattern, requireSession(h)) }

	// sendLink responds alike whether or not the address has an account.
	sendLink := func(purpose string, needsAccount bool) handler {
		return func(ctx context.Context, in input) (any, error) {
			if users.exists(in.Email) != needsAccount {
				return nil, nil
			}
			link, err := tokens.CreateLink(ctx, records.Link{Owner: in.Email, Purpose: purpose})
			if err == nil {
				mail(in.Email, "https://app.example.com/"+purpose+"?token="+link.Value)
			} else if !errors.Is(err, records.ErrTooMany) {
				return nil, err
			}
			return nil, nil
		}
	}
	public("POST /sign-up", sendLink("confirm_email", false))
	public("POST /forgot-password", sendLink("reset", true))

	// setPassword checks the password first, so that a bad one does not use the link up.
	setPassword := func(ctx context.Context, purpose string, in input) (owner string, err error) {
		hash, err := users.hashNewPassword(in.Password)
		if err != nil {
			return "", err
		}
		link, err := tokens.ConsumeLink(ctx, purpose, in.Token)
		if err != nil {
			return "", err
		}
		users.setPassword(link.Owner, hash)
		return link.Owner, nil
	}
	public("POST /confirm-email", func(ctx context.Context, in input) (any, error) {
		_, err := setPassword(ctx, "confirm_email", in)
		return nil, err
	})
	public("POST /reset", func(ctx context.Context, in input) (any, error) {
		// In this order, a thief can get neither a new session with the old password, nor a key with an old session.
		owner, err := setPassword(ctx, "reset", in)
		if err != nil {
			return nil, err
		}
		_, sessionsErr := tokens.EndAll(ctx, owner, records.KindSession)
		_, keysErr := tokens.EndAll(ctx, owner, records.KindAPIKey)
		return nil, errors.Join(sessionsErr, keysErr)
	})
	public("POST /sign-in", func(ctx context.Context, in input) (any, error) {
		return users.withPassword(in.Email, in.Password, func() (any, error) {
			return tokens.CreateSession(ctx, records.Session{
				Owner: in.Email, Scopes: []string{"account"}, Access: &records.Access{Audience: "orders-api"},
			})
		})
	})
	public("POST /refresh", func(ctx context.Context, in input) (any, error) {
		session, err := tokens.PeekSession(ctx, in.Token)
		if err != nil {
			return nil, err
		}
		if !users.exists(session.Owner) {
			return nil, records.ErrRefused
		}
		return tokens.Refresh(ctx, in.Token, nil)
	})

	signedIn("POST /keys", func(ctx context.Context, in input) (any, error) {
		key, err := tokens.CreateAPIKey(ctx, records.APIKey{Owner: in.Caller, Label: in.Label})
		if err != nil {
			return nil, err
		}
		// A reset or a deletion since the start of this request may have missed the key.
		if session, err := tokens.Get(ctx, in.Caller, in.Session); err != nil || !session.EndedAt.IsZero() {
			return nil, errors.Join(cmp.Or(err, records.ErrRefused), tokens.End(ctx, in.Caller, key.ID))
		}
		return key, nil
	})
	signedIn("GET /keys", func(ctx context.Context, in input) (any, error) {
		return tokens.List(ctx, in.Caller, records.KindAPIKey)
	})
	signedIn("DELETE /keys/{id}", func(ctx context.Context, in input) (any, error) {
		return nil, tokens.End(ctx, in.Caller, in.ID)
	})
	signedIn("DELETE /account", func(ctx context.Context, in input) (any, error) {
		undo := users.delete(in.Caller)
		_, err := tokens.DeleteOwner(ctx, in.Caller)
		if err != nil {
			// The user can sign in and try again.
			undo()
		}
		return nil, err
	})
	mux.Handle("GET /me", authmesh.RequireToken(mesh)(handler(func(_ context.Context, in input) (any, error) {
		return in.Caller, nil
	})))
	return mux
}
