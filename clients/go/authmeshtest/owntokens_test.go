// These tests run against the fake and against a node, with tokens that an application signs itself.

package authmeshtest_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"os/exec"
	"reflect"
	"testing"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/authmeshtest"
)

type ownFixture struct {
	Issuers map[string]struct {
		NamedClaims   map[string]string `json:"named_claims"`
		ClaimRules    []string          `json:"claim_rules"`
		RefreshRules  []string          `json:"refresh_rules"`
		IssuedAtClaim string            `json:"issued_at_claim"`
	}
	Cases []struct {
		Changes, Claims object
		Access, Refresh string
	}
}

type ownMesh interface {
	authmesh.Verifier
	VerifyRefreshToken(context.Context, string) (authmesh.Claims, error)
	SignOut(context.Context, authmesh.SignOutRequest) (authmesh.Receipt, error)
	SignOutUser(context.Context, authmesh.Claims, string) (authmesh.Receipt, error)
	SignOutSession(context.Context, authmesh.Claims, string) (authmesh.Receipt, error)
}

type ownSuite struct {
	*testing.T
	mesh   ownMesh
	secret string
}

func TestTheFakeReadsOwnTokensLikeANode(t *testing.T) {
	data, err := os.ReadFile("../../../tests/e2e/fixtures/own-tokens.json")
	if err != nil {
		t.Skip("only a clone of authmesh has the cases")
	}
	var fixture ownFixture
	check(t, json.Unmarshal(data, &fixture))
	issuer := fixture.Issuers["cases"]
	t.Run("fake", func(t *testing.T) {
		ownSuite{T: t, mesh: &authmeshtest.Mesh{NamedClaims: issuer.NamedClaims, OwnTokens: &authmeshtest.OwnTokens{
			Issuer: "orders", Audience: "orders-api", MaxTokenLifetime: 24 * time.Hour,
			ClaimRules: issuer.ClaimRules, RefreshRules: issuer.RefreshRules, IssuedAtClaim: issuer.IssuedAtClaim,
		}}}.run(fixture)
	})
	t.Run("node", func(t *testing.T) { startOwnNode(t).run(fixture) })
}

func TestOwnTokensInTheFakeAreOptionalAndFollowItsState(t *testing.T) {
	fake := new(authmeshtest.Mesh)
	s := ownSuite{T: t, mesh: fake}
	access, refresh := s.sign(object{"sub": "ann", "iat": 5}), s.sign(object{"sub": "ann", "token_type": "refresh"})
	s.expect(access, "invalid", "invalid")

	fake.OwnTokens = &authmeshtest.OwnTokens{Issuer: "orders", RefreshRules: []string{"/token_type=refresh"}}
	watch, stop := fake.Watch(t.Context(), s.sign(object{"sub": "ben"}))
	defer stop()
	check(t, watch.Err())
	fake.Revoke("sub", "ben")
	if !errors.Is(context.Cause(watch), authmesh.ErrRevoked) {
		t.Errorf("the watch ends with %v", context.Cause(watch))
	}
	fake.RevokeToken(access)
	s.expect(access, "revoked", "wrong_type")
	s.expect(fake.Issue(object{"sub": "ann"}), "", "invalid")
	s.expect(refresh, "wrong_type", "")
	fake.GoBlind(0)
	s.expect(refresh, "wrong_type", "unavailable")
}

func TestClaimsWithoutAnIssuerNeverBelongToAProvider(t *testing.T) {
	for _, own := range []*authmeshtest.OwnTokens{nil, {Issuer: "orders"}} {
		fake := &authmeshtest.Mesh{OwnTokens: own}
		fake.Issue(object{"iss": "provider", "sub": "41"})
		if (ownSuite{T: t, mesh: fake}).signOutPayload(`{"sub":"41"}`) == nil {
			t.Error("the sign-out has succeeded")
		}
	}
}

func startOwnNode(t *testing.T) ownSuite {
	if os.Getenv("AUTHMESH_BIN") == "" || testing.Short() {
		t.Skip("this test needs AUTHMESH_BIN, and does not run with -short")
	}
	script := exec.Command("python3", "../../../tests/support/tools/own_tokens.py", "node", "cases")
	script.Stderr = os.Stderr
	input, _ := script.StdinPipe()
	output, _ := script.StdoutPipe()
	check(t, script.Start())
	t.Cleanup(func() {
		input.Close()
		script.Wait()
	})
	var variables map[string]string
	check(t, json.NewDecoder(output).Decode(&variables))
	mesh, err := authmesh.Follow(authmesh.Config{
		Nodes: []string{variables["AUTHMESH_URL"]}, Client: "orders-api", Secret: variables["AUTHMESH_SECRET"],
	})
	check(t, err)
	t.Cleanup(func() { mesh.Close() })
	return ownSuite{t, mesh, variables["JWT_SECRET"]}
}

func (s ownSuite) sign(changes object) string {
	claims := object{"iat": 0, "exp": 600, "user_id": 7, "token_type": "access"}
	maps.Copy(claims, changes)
	maps.DeleteFunc(claims, func(_ string, value any) bool { return value == nil })
	now := time.Now().Unix()
	for _, name := range []string{"iat", "exp", "created"} {
		if seconds := claims[name]; seconds != nil {
			claims[name] = now + reflect.ValueOf(seconds).Convert(reflect.TypeFor[int64]()).Int()
		}
	}
	payload, _ := json.Marshal(claims)
	input := base64URL([]byte(`{"alg":"HS256","typ":"JWT"}`)) + "." + base64URL(payload)
	mac := hmac.New(sha256.New, []byte(s.secret))
	mac.Write([]byte(input))
	return input + "." + base64URL(mac.Sum(nil))
}

// expect takes the code of each rejection, or "". It returns the claims from the call that accepts the token.
func (s ownSuite) expect(token, asAccess, asRefresh string) authmesh.Claims {
	s.Helper()
	claims, accessErr := s.mesh.Verify(s.Context(), token)
	refreshClaims, refreshErr := s.mesh.VerifyRefreshToken(s.Context(), token)
	if authmesh.CodeOf(accessErr) != asAccess {
		s.Errorf("%s as an access token: got %v, want %q", token, accessErr, asAccess)
	}
	if authmesh.CodeOf(refreshErr) != asRefresh {
		s.Errorf("%s as a refresh token: got %v, want %q", token, refreshErr, asRefresh)
	}
	if accessErr != nil {
		return refreshClaims
	}
	return claims
}

func (s ownSuite) run(fixture ownFixture) {
	for _, c := range fixture.Cases {
		var claims object
		check(s.T, s.expect(s.sign(c.Changes), c.Access, c.Refresh).Decode(&claims))
		for name, want := range c.Claims {
			if !reflect.DeepEqual(claims[name], want) {
				s.Errorf("%v: %s is %v, want %v", c.Changes, name, claims[name], want)
			}
		}
	}

	expired := s.sign(object{"iat": -200, "exp": -100, "token_type": "refresh"})
	if _, err := s.mesh.VerifyRefreshToken(s.Context(), expired); authmesh.CodeOf(err) != "expired" {
		s.Errorf("an expired refresh token: %v", err)
	}

	signIn := func(user, session int) (access, refresh string) {
		login := object{"id": session}
		return s.sign(object{"user_id": user, "login": login}),
			s.sign(object{"user_id": user, "login": login, "token_type": "refresh"})
	}
	expectPair := func(access, refresh, want string) authmesh.Claims {
		s.Helper()
		s.expect(access, want, "wrong_type")
		return s.expect(refresh, "wrong_type", want)
	}
	phone, phoneRefresh := signIn(41, 1)
	laptop, laptopRefresh := signIn(41, 2)
	unseen, unseenRefresh := signIn(41, 3)
	bystander, bystanderRefresh := signIn(42, 4)

	_, err := s.mesh.SignOutSession(s.Context(), expectPair(phone, phoneRefresh, ""), "")
	check(s.T, err)
	expectPair(phone, phoneRefresh, "revoked")
	claims := expectPair(laptop, laptopRefresh, "")

	_, err = s.mesh.SignOut(s.Context(), authmesh.SignOutRequest{Token: laptopRefresh})
	check(s.T, err)
	s.expect(laptopRefresh, "wrong_type", "revoked")
	s.expect(laptop, "", "wrong_type")

	_, err = s.mesh.SignOutUser(s.Context(), claims, "")
	check(s.T, err)
	renewed, renewedRefresh := signIn(41, 5)
	expectPair(renewed, renewedRefresh, "")
	expectPair(unseen, unseenRefresh, "revoked")
	expectPair(bystander, bystanderRefresh, "")

	if s.signOutPayload(`{"sub":"42"}`) == nil {
		s.Error("claims without the named subject were signed out")
	}
	check(s.T, s.signOutPayload(`{"user_id":42}`))
	expectPair(bystander, bystanderRefresh, "revoked")
}

// signOutPayload signs out claims that no node has completed.
func (s ownSuite) signOutPayload(payload string) error {
	var claims authmesh.Claims
	check(s.T, json.Unmarshal([]byte(payload), &claims))
	_, err := s.mesh.SignOutUser(s.Context(), claims, "")
	return err
}
