package authmeshtest_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/authmeshtest"
)

// The fake must keep the signatures of the real mesh.
var _ = []interface {
	authmesh.Verifier
	Watch(context.Context, string, ...authmesh.Option) (context.Context, context.CancelFunc)
	SignOut(context.Context, authmesh.SignOutRequest) (authmesh.Receipt, error)
	SignOutUser(context.Context, authmesh.Claims, string) (authmesh.Receipt, error)
	SignOutSession(context.Context, authmesh.Claims, string) (authmesh.Receipt, error)
	SignOutUserWith(context.Context, authmesh.Claims, authmesh.SignOutOptions) (authmesh.Receipt, error)
	SignOutSessionWith(context.Context, authmesh.Claims, authmesh.SignOutOptions) (authmesh.Receipt, error)
	Status() authmesh.Status
	Close() error
}{(*authmesh.Mesh)(nil), (*authmeshtest.Mesh)(nil)}

func expect(t *testing.T, mesh *authmeshtest.Mesh, token string, want error, options ...authmesh.Option) {
	t.Helper()
	if _, err := mesh.Verify(t.Context(), token, options...); !errors.Is(err, want) {
		t.Errorf("Verify(%q) = %v, want %v", token, err, want)
	}
}

func TestVerifyAcceptsOnlyIssuedTokens(t *testing.T) {
	mesh := new(authmeshtest.Mesh)
	token := mesh.Issue(map[string]any{"sub": "alice", "scope": "read write"})
	expect(t, mesh, token, nil, authmesh.Scopes("write"))
	expect(t, mesh, token, authmesh.ErrScope, authmesh.Scopes("refunds"))
	expect(t, mesh, "", authmesh.ErrMissing)
	expect(t, mesh, "forged", authmesh.ErrInvalid)
	expect(t, mesh, mesh.Issue(map[string]any{"exp": time.Now().Unix() - 30}), authmesh.ErrInvalid)
	expect(t, mesh, token, nil, authmesh.ClaimAny("sub", "bob", "alice"))
	expect(t, mesh, token, authmesh.ErrScope, authmesh.RolesAny("admin"))
	want := authmesh.Status{Loaded: true, Coherent: true, Ready: true, Hits: 3, Misses: 3, Cached: 1}
	want.Rejections.UnmarshalJSON([]byte(`{"invalid":1,"expired":1,"insufficient_scope":1,"insufficient_claims":1}`))
	if got := mesh.Status(); got != want {
		t.Errorf("Status() = %+v, want %+v", got, want)
	}
}

func TestRevocationsCoverTheirTargetOnly(t *testing.T) {
	signOut := func(request authmesh.SignOutRequest) func(*authmeshtest.Mesh, string) {
		return func(mesh *authmeshtest.Mesh, _ string) {
			if _, err := mesh.SignOut(t.Context(), request); err != nil {
				t.Errorf("SignOut(%+v) = %v", request, err)
			}
			if !slices.Contains(mesh.SignOuts(), request) {
				t.Errorf("recorded %+v, want %+v", mesh.SignOuts(), request)
			}
		}
	}
	for name, revoke := range map[string]func(mesh *authmeshtest.Mesh, token string){
		"token":          (*authmeshtest.Mesh).RevokeToken,
		"claim":          func(mesh *authmeshtest.Mesh, _ string) { mesh.Revoke("teams", "7") },
		"session":        signOut(authmesh.SignOutRequest{Session: "phone"}),
		"except session": signOut(authmesh.SignOutRequest{Subject: "alice", ExceptSession: "laptop"}),
		"issuer":         signOut(authmesh.SignOutRequest{Subject: "alice", Issuer: "a"}),
	} {
		t.Run(name, func(t *testing.T) {
			mesh := new(authmeshtest.Mesh)
			claims := map[string]any{"sub": "alice", "iss": "a", "sid": "phone", "teams": []int{7}}
			phone := mesh.Issue(claims)
			laptop := mesh.Issue(map[string]any{"sub": "alice", "iss": "b", "sid": "laptop"})
			revoke(mesh, phone)
			expect(t, mesh, phone, authmesh.ErrRevoked)
			expect(t, mesh, laptop, nil)
			expect(t, mesh, mesh.Issue(claims), nil)
		})
	}
}

func TestAnOutageFollowsThePolicy(t *testing.T) {
	mesh := &authmeshtest.Mesh{WhenBlind: authmesh.ServeFor(time.Minute)}
	token := mesh.Issue(nil)
	mesh.GoBlind(time.Hour)
	expect(t, mesh, token, authmesh.ErrBlind)
	expect(t, mesh, token, nil, authmesh.WhenBlind(authmesh.Serve()))
	expect(t, mesh, token, authmesh.ErrUnavailable, authmesh.WhenBlind(authmesh.Serve()), authmesh.MaxAge(0))
	_, err := mesh.SignOut(t.Context(), authmesh.SignOutRequest{Token: token})
	if err == nil {
		t.Error("SignOut succeeded during the outage")
	}
	if mesh.Status().Coherent {
		t.Error("the mesh is coherent during the outage")
	}
	mesh.Recover()
	expect(t, mesh, token, nil)
}

func TestWatchesEndWithExpiryAndClose(t *testing.T) {
	mesh := &authmeshtest.Mesh{Leeway: -1}
	exp := float64(time.Now().UnixMilli()+20) / 1000
	expiring, stop := mesh.Watch(t.Context(), mesh.Issue(map[string]any{"exp": exp}))
	defer stop()
	lasting, stop := mesh.Watch(t.Context(), mesh.Issue(nil))
	defer stop()
	select {
	case <-expiring.Done():
	case <-time.After(time.Minute):
	}
	mesh.Close()
	if cause := context.Cause(expiring); !errors.Is(cause, authmesh.ErrInvalid) {
		t.Errorf("the expiring watch ended with %v, want %v", cause, authmesh.ErrInvalid)
	}
	if cause := context.Cause(lasting); !errors.Is(cause, authmesh.ErrClosed) {
		t.Errorf("the lasting watch ended with %v, want %v", cause, authmesh.ErrClosed)
	}
}

func TestCallersAreSignedOutButNotTheirKeys(t *testing.T) {
	mesh := new(authmeshtest.Mesh)
	laptop := mesh.Issue(map[string]any{"iss": "own", "sub": "alice", "sid": "a"})
	phone := mesh.Issue(map[string]any{"iss": "own", "sub": "alice", "sid": "b"})
	key := mesh.Issue(map[string]any{"iss": "own/api-keys", "sub": "alice"})
	claims, _ := mesh.Verify(t.Context(), laptop)
	receipt, err := mesh.SignOutSession(t.Context(), claims, "")
	check(t, err)
	if !receipt.Succeeded {
		t.Fatalf("the sign-out has not succeeded: %+v", receipt)
	}
	expect(t, mesh, laptop, authmesh.ErrRevoked)
	expect(t, mesh, phone, nil)

	var failure *authmesh.SignOutError
	claims, _ = mesh.Verify(t.Context(), key)
	if _, err := mesh.SignOutSession(t.Context(), claims, ""); !errors.As(err, &failure) {
		t.Fatalf("the session of a key: got %v, want a SignOutError", err)
	}
	if failure.Retryable {
		t.Error("the sign-out of a key's session is retryable")
	}
	if _, err := mesh.SignOutUser(t.Context(), claims, ""); err != nil {
		t.Fatal(err)
	}
	expect(t, mesh, phone, authmesh.ErrRevoked)
	expect(t, mesh, key, nil)
	mesh.GoBlind(0)
	if _, err := mesh.SignOutUser(t.Context(), claims, ""); !errors.As(err, &failure) {
		t.Fatalf("during an outage: got %v, want a SignOutError", err)
	}
	if !failure.Retryable {
		t.Error("a sign-out during an outage is not retryable")
	}
}

func TestAnAnswerOutlastsCloseButNoRevocation(t *testing.T) {
	for method, wants := range map[string][2]error{
		"GET":  {authmesh.ErrClosed, authmesh.ErrClosed},
		"POST": {nil, authmesh.ErrRevoked},
	} {
		for _, hasBegun := range []bool{false, true} {
			mesh := new(authmeshtest.Mesh)
			request := httptest.NewRequest(method, "/", nil)
			request.Header.Set("Authorization", "Bearer "+mesh.Issue(map[string]any{"sub": "alice"}))
			authmesh.RequireToken(mesh)(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if w.Header().Set("Content-Type", "text/event-stream"); hasBegun {
					w.WriteHeader(http.StatusOK)
				}
				mesh.Close()
				for _, want := range wants {
					if _, err := w.Write(nil); !errors.Is(err, want) {
						t.Errorf("%s: Write() = %v, want %v", method, err, want)
					}
					mesh.Revoke("sub", "alice")
				}
			})).ServeHTTP(httptest.NewRecorder(), request)
		}
	}
}
