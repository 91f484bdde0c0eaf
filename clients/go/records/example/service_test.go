package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/internal/backend"
	"authmesh.invalid/authmesh/records/recordstest"
)

type site struct {
	t       *testing.T
	service http.Handler
	// inbox has the token of the last link to each address.
	inbox map[string]string
}

func newSite(t *testing.T, tokens *records.Client, mesh authmesh.Verifier) site {
	inbox := map[string]string{}
	mail := func(to, link string) { _, inbox[to], _ = strings.Cut(link, "token=") }
	return site{t, newService(tokens, mesh, &userStore{iterations: 1}, mail), inbox}
}

func (s site) send(route, bearer string, in input) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(route, " ")
	form := url.Values{"email": {in.Email}, "password": {in.Password}, "token": {in.Token}, "label": {in.Label}}
	request := httptest.NewRequest(method, path, strings.NewReader(form.Encode()))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Authorization", "Bearer "+bearer)
	response := httptest.NewRecorder()
	s.service.ServeHTTP(response, request)
	return response
}

func (s site) expect(status int, route, bearer string, in input) string {
	s.t.Helper()
	response := s.send(route, bearer, in)
	if response.Code != status {
		s.t.Fatalf("%s: got %d, want %d", route, response.Code, status)
	}
	return response.Body.String()
}

func (s site) issue(route, bearer string, in input) (issued records.Issued) {
	s.t.Helper()
	if err := json.Unmarshal([]byte(s.expect(200, route, bearer, in)), &issued); err != nil {
		s.t.Fatal(err)
	}
	return issued
}

func (s site) signIn(email, password string) records.Issued {
	s.t.Helper()
	return s.issue("POST /sign-in", "", input{Email: email, Password: password})
}

func (s site) signUp(email, password string) records.Issued {
	s.t.Helper()
	s.expect(200, "POST /sign-up", "", input{Email: email})
	s.expect(401, "POST /sign-in", "", input{Email: email, Password: password})
	for _, status := range []int{200, 401} {
		s.expect(status, "POST /confirm-email", "", input{Token: s.inbox[email], Password: password})
	}
	return s.signIn(email, password)
}

func (s site) resetToken(email string) string {
	s.t.Helper()
	s.expect(200, "POST /forgot-password", "", input{Email: email})
	return s.inbox[email]
}

func TestUsersManageOnlyTheirOwnKeys(t *testing.T) {
	b := backend.New(t)
	s := newSite(t, b.Client, b.Mesh)
	alice, bob := s.signUp(b.Alice, "old").AccessToken, s.signUp(b.Bob, "old").AccessToken
	key := s.issue("POST /keys", alice, input{Label: "CI"})
	seesKey := func(user string) bool { return strings.Contains(s.expect(200, "GET /keys", user, input{}), key.ID) }
	if !seesKey(alice) {
		t.Error("the owner does not see the key")
	}
	if seesKey(bob) {
		t.Error("another user sees the key")
	}
	s.expect(404, "DELETE /keys/"+key.ID, bob, input{})
	s.expect(403, "DELETE /account", key.Value, input{})
	s.expect(200, "GET /me", key.Value, input{})
	b.Eventually("the key is revoked", func() bool { return s.send("DELETE /keys/"+key.ID, alice, input{}).Code == 200 })
	b.Rejects(key.Value)
	if seesKey(alice) {
		t.Error("the revoked key is listed")
	}
}

func TestEveryEarlierTokenIsRefusedAndANewSignInWorksAtOnce(t *testing.T) {
	for _, event := range []string{"reset", "deletion"} {
		t.Run(event, func(t *testing.T) {
			b := backend.New(t)
			s := newSite(t, b.Client, b.Mesh)
			first, bystander := s.signUp(b.Alice, "old"), s.signUp(b.Bob, "old")
			rotated := s.issue("POST /refresh", "", input{Token: first.Value})
			second := s.signIn(b.Alice, "old")
			key := s.issue("POST /keys", rotated.AccessToken, input{})
			link := s.resetToken(b.Alice)
			bearers := []string{first.AccessToken, rotated.AccessToken, second.AccessToken, key.Value}
			for _, bearer := range bearers {
				s.expect(200, "GET /me", bearer, input{})
			}

			// A busy cluster may confirm too late. The user then gets 503, and tries again.
			var fresh records.Issued
			if event == "reset" {
				b.Eventually("the password is reset", func() bool {
					return s.send("POST /reset", "", input{Token: s.resetToken(b.Alice), Password: "new"}).Code == 200
				})
				fresh = s.signIn(b.Alice, "new")
			} else {
				b.Eventually("the account is deleted", func() bool {
					return s.send("DELETE /account", s.signIn(b.Alice, "old").AccessToken, input{}).Code == 200
				})
				fresh = s.signUp(b.Alice, "new")
			}

			b.Rejects(bearers...)
			for _, session := range []records.Issued{first, rotated, second} {
				s.expect(401, "POST /refresh", "", input{Token: session.Value})
			}
			s.expect(401, "POST /reset", "", input{Token: link, Password: "other"})
			s.expect(401, "POST /sign-in", "", input{Email: b.Alice, Password: "old"})
			for _, session := range []records.Issued{fresh, bystander} {
				s.expect(200, "GET /me", session.AccessToken, input{})
				s.expect(200, "POST /refresh", "", input{Token: session.Value})
			}
		})
	}
}

// A slowBody lets something happen after a request's token was verified.
type slowBody func()

func (meanwhile slowBody) Read([]byte) (int, error) {
	meanwhile()
	return 0, io.EOF
}

func TestASlowRequestGetsNoKeyAfterAResetOrADeletion(t *testing.T) {
	for _, route := range []string{"POST /reset", "DELETE /account"} {
		t.Run(route, func(t *testing.T) {
			b := backend.New(t)
			s := newSite(t, b.Client, b.Mesh)
			bearer := s.signUp(b.Alice, "old").AccessToken
			request := httptest.NewRequest(http.MethodPost, "/keys", slowBody(func() {
				s.send(route, bearer, input{Token: s.resetToken(b.Alice), Password: "new"})
			}))
			request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			request.Header.Set("Authorization", "Bearer "+bearer)
			response := httptest.NewRecorder()
			s.service.ServeHTTP(response, request)
			keys, err := b.List(t.Context(), b.Alice, records.KindAPIKey)
			if err != nil {
				t.Fatal(err)
			}
			if response.Code == 200 {
				t.Error("the request succeeded")
			}
			if len(keys) > 0 {
				t.Errorf("got %d keys, want none", len(keys))
			}
		})
	}
}

func TestAFailureIsNeitherASuccessNorASignOut(t *testing.T) {
	node := recordstest.NewNode()
	defer node.Close()
	s := newSite(t, node.Client, node.Mesh)
	session := s.signUp("alice", "old")
	node.Simulate(recordstest.Outage)
	s.expect(503, "POST /refresh", "", input{Token: session.Value})
	node.Simulate(recordstest.Unconfirmed)
	s.expect(503, "DELETE /account", session.AccessToken, input{})
	s.expect(503, "POST /reset", "", input{Token: s.resetToken("alice"), Password: "new"})
}

func TestTheLimitOnLinksRevealsNoAccount(t *testing.T) {
	node := recordstest.NewNode()
	defer node.Close()
	s := newSite(t, node.Client, node.Mesh)
	s.signUp("alice", "old")
	for range 6 {
		if s.resetToken("alice") == "" {
			t.Error("the user got no link")
		}
		if s.resetToken("stranger") != "" {
			t.Error("a stranger got a link")
		}
	}
}

func TestABadPasswordDoesNotUseTheLinkUp(t *testing.T) {
	node := recordstest.NewNode()
	defer node.Close()
	s := newSite(t, node.Client, node.Mesh)
	for _, pair := range [][2]string{{"POST /sign-up", "POST /confirm-email"}, {"POST /forgot-password", "POST /reset"}} {
		s.expect(200, pair[0], "", input{Email: "alice"})
		s.expect(400, pair[1], "", input{Token: s.inbox["alice"]})
		s.expect(200, pair[1], "", input{Token: s.inbox["alice"], Password: "good"})
	}
}
