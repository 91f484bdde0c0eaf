package authmeshtest_test

import (
	"encoding/json"
	"os"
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
	if err != nil || json.Unmarshal(data, &vectors) != nil || len(vectors.Scopes) == 0 {
		t.Fatal("the vectors cannot be read:", err)
	}
	mesh := new(authmeshtest.Mesh)
	for _, v := range vectors.Scopes {
		var payload map[string]any
		if err := v.Claims.Decode(&payload); err != nil {
			t.Fatal(err)
		}
		_, err := mesh.Verify(t.Context(), mesh.Issue(payload), authmesh.Scopes(v.Required))
		if inResponse := v.Claims.HasScope(v.Required); inResponse != v.InResponse || (err == nil) != v.InToken {
			t.Errorf("%v: HasScope = %v, and Verify = %v", payload, inResponse, err)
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
