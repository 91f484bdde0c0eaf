//! The guide for nginx and Keycloak.

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::block;

use super::assert_order;

/// A realm of Keycloak, nginx as on the page, and commands for users.
const KEYCLOAK: &str = r#"
echo only-for-this-test > /etc/authmesh/sign-out-secret
server keycloak 8700 <<< 'BACKCHANNEL_LOGOUT_URL=https://logout.example.com/backchannel-logout NODE_EXTRA_CA_CERTS="$WORLD/authority.pem" \
  exec node "$REPOSITORY/tests/e2e/fixtures/npm/keycloak.mjs" 8700 https://sso.example.com/realms/acme'
cp docs/snippets/authmesh-*.conf "$WORLD/proxy/"
cat > "$WORLD/proxy/server.conf" <<'NGINX'
NGINX_OF_THE_PAGE
server {
  listen 443 ssl;
  server_name sso.example.com;
  location / { proxy_pass http://127.0.0.1:8700; }
}
NGINX
server proxy 443 <<< 'exec nginx -p "$WORLD/proxy" -e stderr -c nginx.conf'
sign_in() {
  curl -sS https://sso.example.com/realms/acme/protocol/openid-connect/token -d grant_type=password -d client_id=web -d "username=$1" > "$2.json"
  sed 's/.*"access_token":"//; s/".*//' "$2.json" > "$2.txt"
  sed 's/.*"refresh_token":"//; s/".*//' "$2.json" > "$2.refresh"
}
ask() { status -H "Authorization: Bearer $(cat "$1.txt")" "https://orders.example.com${2:-/}"; }
refresh() {
  status https://sso.example.com/realms/acme/protocol/openid-connect/token -d grant_type=refresh_token -d "refresh_token=$(cat "$1.refresh")"
}
sign_in alice token"#;

const NODE_SERVICE: &str = r#"
import { createServer } from "node:http";
createServer(async (request, response) => {
  if (request.url === "/log-out") await logOutEverywhere(request.headers["x-auth-subject"]);
  response.end(`hello, ${request.headers["x-auth-subject"]}\n`);
}).listen(3000, "127.0.0.1");"#;

#[tokio::test]
async fn logouts_of_keycloak_and_of_services_revoke_access_everywhere() {
    let page = "docs/providers/keycloak.md";
    let nginx = block(page, "server_name orders").text;
    let node = block(page, "export async").text;
    let services = format!(
        "export AUTHMESH_ADMIN_TOKEN=$(cat /etc/authmesh/admin-token)\ncat > service.mjs <<'CODE'\n{node}{NODE_SERVICE}\nCODE\n\
         server service 3000 <<< 'exec node service.mjs'"
    );
    let printed = Reader::new("logouts_of_keycloak_and_of_services_revoke_access_everywhere")
        .run(&KEYCLOAK.replace("NGINX_OF_THE_PAGE\n", &nginx))
        .follow_with(page, &[("config check", "cp authmesh.toml /etc/authmesh/")])
        .run(&services)
        .run("ask token; sign_in bob laptop; sign_in bob phone; ask laptop; ask phone")
        .run("echo an administrator ends a session at Keycloak")
        .run("curl -sS -X DELETE -H 'Authorization: Bearer authmesh-sign-out' \"https://sso.example.com/admin/realms/acme/sessions/$(cat laptop.refresh)\"")
        .run("ask laptop; ask phone")
        .run("echo alice uses the button; sign_in alice tablet; ask tablet /log-out; ask token; ask tablet; refresh tablet; refresh phone")
        .printed()
        .await;
    let steps = [
        "accepted",
        "200\n200\n200\nan administrator ends a session at Keycloak\n401\n200\n",
        "alice uses the button\n200\n401\n401\n400\n200\n",
    ];
    assert_order(&printed, &steps);
}
