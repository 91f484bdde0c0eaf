// These tests run against the fake and against a node, so that both follow the same rules.

package authmeshtest_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"maps"
	"os"
	"testing"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/authmeshtest"
)

const issuer = "https://issuer.invalid"

type object = map[string]any

type anyMesh interface {
	authmesh.Verifier
	Issue(object) string
	Status() authmesh.Status
	SignOut(context.Context, authmesh.SignOutRequest) (authmesh.Receipt, error)
	SignOutUser(context.Context, authmesh.Claims, string) (authmesh.Receipt, error)
	SignOutSessionWith(context.Context, authmesh.Claims, authmesh.SignOutOptions) (authmesh.Receipt, error)
}

type suite struct {
	*testing.T
	mesh anyMesh
}

func TestTheFakeBehavesLikeANode(t *testing.T) {
	named := map[string]string{"roles": "/realm_access/roles", "subject": "/user_id", "session": "/login/id"}
	t.Run("fake", func(t *testing.T) { suite{t, &authmeshtest.Mesh{NamedClaims: named}}.run() })
	t.Run("node", func(t *testing.T) { suite{t, startNode(t, named)}.run() })
}

func (s suite) run() {
	s.checkTimes()
	s.checkNamedClaims()
	s.checkRejectionVectors()
	s.checkSignOuts()
}

func in(seconds int64) int64 { return time.Now().Unix() + seconds }

func (s suite) issue(changes object) string {
	claims := object{"iss": issuer, "aud": "orders", "sub": rand.Text(), "iat": in(-100), "exp": in(600)}
	maps.Copy(claims, changes)
	return s.mesh.Issue(claims)
}

// expect takes the code of the rejection, or "".
func (s suite) expect(token, want string, options ...authmesh.Option) authmesh.Claims {
	s.Helper()
	claims, err := s.mesh.Verify(s.Context(), token, options...)
	if (err != nil || want != "") && authmesh.CodeOf(err) != want {
		s.Errorf("got %q (%v), want %q", authmesh.CodeOf(err), err, want)
	}
	return claims
}

func (s suite) checkTimes() {
	s.expect(s.issue(object{"exp": in(-1)}), "")
	s.expect(s.issue(object{"exp": in(-32)}), "expired")
	s.expect(s.issue(object{"nbf": in(25)}), "")
	s.expect(s.issue(object{"nbf": in(90)}), "not_yet_valid")
	s.expect(s.issue(object{"iat": in(90)}), "not_yet_valid")
}

func (s suite) checkNamedClaims() {
	admin, forAdmins := object{"roles": []string{"admin"}}, authmesh.RolesAny("admin")
	s.expect(s.issue(object{"user_id": 7}), "wrong_claim")
	s.expect(s.issue(admin), "insufficient_claims", forAdmins)
	s.expect(s.issue(object{"realm_access": admin, "roles": "guest"}), "", forAdmins)
	claims := s.expect(s.issue(object{"realm_access": admin, "sub": nil, "user_id": "7", "azp": "web"}), "", forAdmins)
	if claims.Get("roles") == nil {
		s.Error("the claims have no roles")
	}
	if got := claims.Subject(); got != "7" {
		s.Errorf("got the subject %q, want 7", got)
	}
	if got := claims.Get("client_id"); got != "web" {
		s.Errorf("got the client %v, want web", got)
	}
}

func (s suite) checkRejectionVectors() {
	var vectors struct {
		Rejections []struct {
			Claims    object
			Scopes    []string
			RolesAny  []string `json:"roles_any"`
			CountedAs string   `json:"counted_as"`
		}
	}
	data, err := os.ReadFile("../../vectors.json")
	check(s.T, err)
	check(s.T, json.Unmarshal(data, &vectors))
	if len(vectors.Rejections) == 0 {
		s.Fatal("the vectors have no rejections")
	}
	for _, v := range vectors.Rejections {
		want := s.mesh.Status().Rejections.ByCode()
		if v.CountedAs != "" {
			want[v.CountedAs]++
		}
		token := s.issue(object{"scope": v.Claims["scope"], "realm_access": v.Claims})
		s.expect(token, v.CountedAs, authmesh.Scopes(v.Scopes...), authmesh.RolesAny(v.RolesAny...))
		if got := s.mesh.Status().Rejections.ByCode(); !maps.Equal(got, want) {
			s.Errorf("the rejections are %v, want %v", got, want)
		}
	}
}

func (s suite) checkSignOuts() {
	signIn := func(user, session string) string {
		return s.issue(object{"user_id": user, "login": object{"id": session}})
	}
	phone, laptop, tablet := signIn("ann", "phone"), signIn("ann", "laptop"), signIn("ann", "tablet")
	bystander := signIn("ben", "desktop")
	claims := s.expect(phone, "")

	_, err := s.mesh.SignOutSessionWith(s.Context(), claims, authmesh.SignOutOptions{TokensOnly: true})
	check(s.T, err)
	s.expect(phone, "revoked")
	s.expect(laptop, "")

	_, err = s.mesh.SignOut(s.Context(), authmesh.SignOutRequest{Subject: "ann", ExceptSession: "tablet"})
	check(s.T, err)
	s.expect(laptop, "revoked")
	s.expect(tablet, "")

	_, err = s.mesh.SignOutUser(s.Context(), claims, "")
	check(s.T, err)
	s.expect(tablet, "revoked")
	s.expect(bystander, "")
	s.expect(s.issue(object{"user_id": "ann", "iat": in(0)}), "")
}
