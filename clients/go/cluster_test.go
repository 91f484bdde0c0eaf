package authmesh

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
)

// followCluster follows the nodes of "authmesh serve --dev".
func followCluster(t *testing.T, secret string) *fixture {
	needCluster(t)
	t.Parallel()
	return startMesh(t, strings.Split(os.Getenv("NODES"), ","), func(c *Config, t *timing) {
		c.Secret, t.now = secret, systemNow
	})
}

func followAsDev(t *testing.T) *fixture {
	needCluster(t)
	f := followCluster(t, os.Getenv("AUTHMESH_SECRET"))
	eventually(t, "the mesh is coherent", func() bool { return f.Status().Coherent })
	return f
}

func readBody(t *testing.T, response *http.Response, err error) []byte {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatalf("%s: %v", response.Request.URL, err)
	}
	if response.StatusCode >= 300 {
		t.Fatalf("%s: %s, %s", response.Request.URL, response.Status, body)
	}
	return body
}

func issue(t *testing.T, claims url.Values) string {
	t.Helper()
	response, err := http.PostForm(os.Getenv("ISSUER")+"/token", claims)
	return strings.TrimSpace(string(readBody(t, response, err)))
}

func callAdmin(t *testing.T, method, path string, body object) (result object) {
	t.Helper()
	data, _ := json.Marshal(body)
	request, _ := http.NewRequest(method, os.Getenv("ADMIN")+path, bytes.NewReader(data))
	request.Header.Set("Authorization", "Bearer "+os.Getenv("ADMIN_TOKEN"))
	response, err := http.DefaultClient.Do(request)
	json.Unmarshal(readBody(t, response, err), &result)
	return result
}

func TestClusterRevokesAJWTBySubjectAndByClaim(t *testing.T) {
	f := followAsDev(t)
	user, tenant := rand.Text(), rand.Text()
	ofUser := issue(t, url.Values{"sub": {user}})
	ofTenant := issue(t, url.Values{"sub": {rand.Text()}, "tenant": {tenant}})
	userWatch, tenantWatch := f.watch(ofUser), f.watch(ofTenant)
	claims, _ := FromContext(userWatch)
	expectEqual(t, "subject", claims.Subject(), user)

	callAdmin(t, "POST", "/v1/revocations", object{"subject": user})
	expectEnd(t, userWatch, ErrRevoked)
	f.expect(ofUser, ErrRevoked)
	f.expect(ofTenant, nil)
	claim := "tenant=" + tenant
	callAdmin(t, "POST", "/v1/revocations", object{"claims": []string{claim}, "confirm": claim})
	expectEnd(t, tenantWatch, ErrRevoked)
	f.expect(ofTenant, ErrRevoked)
}

func TestClusterRevokesAnAPIKeyAndItsOwner(t *testing.T) {
	f := followAsDev(t)
	owner := rand.Text()
	create := func() string {
		return callAdmin(t, "POST", "/v1/tokens", object{"kind": "api-key", "owner": owner})["value"].(string)
	}
	first, second := create(), create()
	f.expect(first, nil)
	watch := f.watch(second)
	f.signOut(SignOutRequest{Token: first})
	f.expect(first, ErrRevoked)
	f.expect(second, nil)

	claims, _ := FromContext(watch)
	callAdmin(t, "POST", "/v1/revocations", object{"subject": owner, "issuer": claims.Issuer()})
	expectEnd(t, watch, ErrRevoked)
	f.expect(second, ErrRevoked)
}

func TestClusterSignsOutAllSessionsButOne(t *testing.T) {
	f := followAsDev(t)
	user, session := rand.Text(), rand.Text()
	kept := issue(t, url.Values{"sub": {user}, "sid": {session}})
	other := issue(t, url.Values{"sub": {user}, "sid": {rand.Text()}})
	f.expect(kept, nil)
	f.expect(other, nil)
	f.signOut(SignOutRequest{Subject: user, ExceptSession: session, Issuer: os.Getenv("ISSUER"), TokensOnly: true})
	f.expect(other, ErrRevoked)
	f.expect(kept, nil)
	f.signOut(SignOutRequest{Session: session, Issuer: os.Getenv("ISSUER"), TokensOnly: true})
	f.expect(kept, ErrRevoked)
}

func TestClusterRejectsATokenForAnotherAudience(t *testing.T) {
	f := followAsDev(t)
	f.expect(issue(t, url.Values{"aud": {"another-api"}}), ErrInvalid)
	expectEqual(t, "warnings", f.timesLogged("wrong_audience"), 1)
}

func TestClusterRejectsAWrongSecret(t *testing.T) {
	f := followCluster(t, "wrong")
	f.expect(issue(t, nil), ErrSetup)
	f.awaitCause("secret")
}
