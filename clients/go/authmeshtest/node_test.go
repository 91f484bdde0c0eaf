package authmeshtest_test

import (
	"bufio"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"authmesh.invalid/authmesh"
)

const nodeConfig = `
server = { listen = "127.0.0.1:0", followers = ["orders"], followers_may_sign_out = ["orders"] }
danger = { allow_http = true }
admin = { listen = "127.0.0.1:0" }

[[issuers]]
url = %q
audience = "orders"
jwks_url = %q
claims = [%s]
`

var base64URL = base64.RawURLEncoding.EncodeToString

// A realMesh follows a node that trusts its key.
type realMesh struct {
	*authmesh.Mesh
	key ed25519.PrivateKey
}

func (m realMesh) Issue(claims map[string]any) string {
	payload, _ := json.Marshal(claims)
	input := base64URL([]byte(`{"alg":"EdDSA","kid":"k"}`)) + "." + base64URL(payload)
	return input + "." + base64URL(ed25519.Sign(m.key, []byte(input)))
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startNode starts a node of its own, because those of "serve --dev" have no named claims.
func startNode(t *testing.T, namedClaims map[string]string) realMesh {
	if os.Getenv("AUTHMESH_BIN") == "" || testing.Short() {
		t.Skip("this test needs AUTHMESH_BIN, and does not run with -short")
	}
	public, key, _ := ed25519.GenerateKey(nil)
	jwks := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"k","x":%q}]}`, base64URL(public))
	}))
	t.Cleanup(jwks.Close)
	var entries string
	for name, pointer := range namedClaims {
		entries += fmt.Sprintf(`"%s=%s",`, name, pointer)
	}
	folder := t.TempDir()
	config := filepath.Join(folder, "authmesh.toml")
	check(t, os.WriteFile(config, fmt.Appendf(nil, nodeConfig, issuer, jwks.URL, entries), 0o600))
	command := func(args ...string) *exec.Cmd {
		args = append(args, "--config", config, "--state-dir", filepath.Join(folder, "state"))
		cmd := exec.CommandContext(t.Context(), os.Getenv("AUTHMESH_BIN"), args...)
		cmd.Env = []string{}
		return cmd
	}

	address := serve(t, command("serve"))
	secret, err := command("client-secret", "orders", "--follower").Output()
	check(t, err)
	mesh, err := authmesh.Follow(authmesh.Config{
		Nodes: []string{"http://" + address}, Client: "orders", Secret: strings.TrimSpace(string(secret)),
	})
	check(t, err)
	t.Cleanup(func() { mesh.Close() })
	for start := time.Now(); !mesh.Status().Coherent; time.Sleep(10 * time.Millisecond) {
		if time.Since(start) > time.Minute {
			t.Fatal(mesh.Status().Cause)
		}
	}
	return realMesh{mesh, key}
}

func serve(t *testing.T, node *exec.Cmd) (address string) {
	log, err := node.StderrPipe()
	check(t, err)
	check(t, node.Start())
	t.Cleanup(func() { node.Wait() })
	isServing := regexp.MustCompile(`is serving.*address\W+([\d.:]+)`)
	for lines := bufio.NewScanner(log); lines.Scan(); t.Log(lines.Text()) {
		if match := isServing.FindStringSubmatch(lines.Text()); match != nil {
			go io.Copy(io.Discard, log)
			return match[1]
		}
	}
	t.Fatal("the node did not start")
	return ""
}
