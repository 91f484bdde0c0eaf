package authmeshtest_test

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/authmeshtest"
)

func TestScopesAgreeWithTheVectors(t *testing.T) {
	var vectors struct {
		Scopes []struct {
			Claims     authmesh.Claims
			Required   string
			InResponse bool `json:"in_response"`
			InToken    bool `json:"in_token"`
		}
	}
	data, err := os.ReadFile("../../vectors.json")
	check(t, err)
	check(t, json.Unmarshal(data, &vectors))
	if len(vectors.Scopes) == 0 {
		t.Fatal("the vectors have no scopes")
	}
	mesh := new(authmeshtest.Mesh)
	for _, v := range vectors.Scopes {
		var payload map[string]any
		if err := v.Claims.Decode(&payload); err != nil {
			t.Fatal(err)
		}
		_, err := mesh.Verify(t.Context(), mesh.Issue(payload), authmesh.Scopes(v.Required))
		if got := v.Claims.HasScope(v.Required); got != v.InResponse {
			t.Errorf("%v: HasScope = %v, want %v", payload, got, v.InResponse)
		}
		if (err == nil) != v.InToken {
			t.Errorf("%v: Verify = %v, want success: %v", payload, err, v.InToken)
		}
	}
}

func TestOnlyUnboundTokensThatCanBeRevokedAreAccepted(t *testing.T) {
	mesh := new(authmeshtest.Mesh)
	expect(t, mesh, mesh.Issue(map[string]any{"cnf": map[string]any{"jkt": "a"}}), authmesh.ErrInvalid)
	expect(t, mesh, mesh.Issue(map[string]any{"sub": []string{"alice"}}), authmesh.ErrInvalid)
	numeric := mesh.Issue(map[string]any{"sub": 42})
	expect(t, mesh, numeric, nil)
	if _, err := mesh.SignOut(t.Context(), authmesh.SignOutRequest{Subject: "42"}); err != nil {
		t.Fatal(err)
	}
	expect(t, mesh, numeric, authmesh.ErrRevoked)
}

func TestAnIDThatIsTooLongToRevokeIsRejected(t *testing.T) {
	mesh := &authmeshtest.Mesh{NamedClaims: map[string]string{"subject": "/uid"}}
	longest := strings.Repeat("é", 512)
	for _, claim := range []string{"sub", "sid", "jti", "client_id", "azp", "uid"} {
		expect(t, mesh, mesh.Issue(map[string]any{"sub": "alice", claim: longest}), nil)
		expect(t, mesh, mesh.Issue(map[string]any{"sub": "alice", claim: longest + "x"}), authmesh.ErrInvalid)
	}
}
