//! Pages for those who protect a service.

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::{block, service};
use serde_json::Value;

use super::assert_order;

/// The login server, and the node's issuer for pages whose configuration has none.
const ISSUER: &str = "provider
export AUTHMESH_ISSUERS_0_URL=https://login.example.com AUTHMESH_ISSUERS_0_AUDIENCE=orders-api";

const NODE: &str = "server authmesh 8400 <<< 'exec authmesh serve --config authmesh.toml'";

/// Saves a configuration of a page.
fn configuration(page: &str, part: &str) -> String {
    format!(
        "cat > authmesh.toml <<'CONFIGURATION'\n{}CONFIGURATION",
        block(page, part).text
    )
}

/// The members of a JSON object.
#[track_caller]
fn names(text: &str) -> Vec<String> {
    let object: Value = serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"));
    object.as_object().unwrap().keys().cloned().collect()
}

/// Checks that an answer has everything that the page shows.
#[track_caller]
fn assert_shown(page: &str, part: &str, answer: &str) {
    let answered = names(answer);
    for name in names(&block(page, part).text) {
        assert!(
            answered.contains(&name),
            "{page} shows {name}, which is missing in {answer}"
        );
    }
}

#[tokio::test]
async fn mcp_clients_read_the_metadata_without_a_token() {
    let page = "docs/proxies/forward-auth.md";
    let location = block(page, "oauth-protected-resource").text;
    let printed = Reader::new("mcp_clients_read_the_metadata_without_a_token")
        .run(ISSUER)
        .run(&configuration(page, "resource = "))
        .run(NODE)
        .run(&format!(
            "proxy 127.0.0.1:8080 '/location \\/ {{/i {}'",
            location.trim()
        ))
        .run("curl -s http://api.example.com:8080/.well-known/oauth-protected-resource/mcp")
        .printed()
        .await;
    assert_order(&printed, &[r#""resource":"https://api.example.com/mcp""#]);
}

#[tokio::test]
async fn services_in_any_language_check_tokens_over_http() {
    let page = "docs/services/introspection.md";
    let node = format!("{NODE}\ntoken https://app.example.com > token.txt");
    let script = block(page, "await fetch")
        .text
        .replace("authmesh:8400", "127.0.0.1:8400");
    let script = format!(
        "import {{ readFileSync }} from 'node:fs';\nconst token = readFileSync('token.txt', 'utf8').trim();\n{script}\
         console.log(JSON.stringify(caller));\n"
    );
    let printed = Reader::new("services_in_any_language_check_tokens_over_http")
        .run("provider\nexport AUTHMESH_ADMIN_TOKEN=only-for-this-test")
        .run("authmesh keyring generate /etc/authmesh/key-ring.toml > /dev/null")
        .follow_with(page, &[("client-secret", &node)])
        .run(&format!("echo\ncat > ask.mjs <<'CODE'\n{script}CODE"))
        .run("BILLING_SECRET=$(cat billing.secret) node ask.mjs")
        .printed()
        .await;
    let mut answers = printed.lines();
    assert_shown(page, r#""active": true"#, answers.next().unwrap());
    assert_shown(page, r#""active": true"#, answers.next().unwrap());
}

#[tokio::test]
async fn nginx_passes_the_certificates_of_clients() {
    let page = "docs/proxies/forward-auth.md";
    let header = block(page, "X-Client-Cert $").text;
    let service = service();
    let printed = Reader::new("nginx_passes_the_certificates_of_clients")
        .run("provider")
        .run(&configuration(page, "require_bound"))
        .run(NODE)
        .run(&format!("server service 3000 <<'COMMANDS'\n{service}COMMANDS"))
        .run(&format!(
            "proxy '127.0.0.1:8080 ssl' '/location = \\/_authmesh/a {}'",
            header.trim()
        ))
        .run(
            r#"
certificate=(--cert "$WORLD/client.pem" --key "$WORLD/client.key")
bound="Authorization: Bearer $(token urn:orders-api holder "${certificate[@]}")"
curl -s "${certificate[@]}" -H "$bound" https://api.example.com:8080/
status -H "$bound" https://api.example.com:8080/
status "${certificate[@]}" -H "Authorization: Bearer $(token)" https://api.example.com:8080/"#,
        )
        .printed()
        .await;
    assert_eq!(printed, "hello, holder\n401\n401\n");
}

#[tokio::test]
async fn users_are_signed_out_at_a_terminal() {
    let printed = Reader::new("users_are_signed_out_at_a_terminal")
        .run("export AUTHMESH_ADMIN_TOKEN=only-for-this-test")
        .follow("docs/run/monitoring.md")
        .run("curl -s -d sub=alice http://127.0.0.1:8600/token > token.txt")
        .follow("docs/sign-out/revoke.md")
        .run("status -H \"Authorization: Bearer $(cat token.txt)\" http://127.0.0.1:8402/verify")
        .run("curl -s http://127.0.0.1:8500/ | grep -o '<title>.*</title>'")
        .printed()
        .await;
    let parts = [
        "committed",
        "committed",
        "committed",
        "committed",
        "app removed",
        "\n401\n",
        "<title>",
    ];
    assert_order(&printed, &parts);
}

#[tokio::test]
async fn a_service_signs_a_user_in_as_documented() {
    authmesh_test_support::tools::require("jq");
    let page = "docs/token-records.md";
    let printed = Reader::new("a_service_signs_a_user_in_as_documented")
        .run(ISSUER)
        .run("database\necho unused > database-password")
        .follow_with(
            page,
            &[
                ("tokens create", NODE),
                ("/v1/tokens", "echo"),
                ("keyring status", "echo"),
                (
                    "tokens restored",
                    "echo '{\"action\": \"POST /v1/tokens\"}' > audit.jsonl",
                ),
            ],
        )
        .printed()
        .await;
    for part in ["access_token", "may_still_sign"] {
        let answer = printed.lines().find(|line| line.contains(part)).unwrap();
        assert_shown(page, part, answer);
    }
    for part in ["removable", "replaced the signing keys"] {
        let shown = block(page, part).text;
        assert!(
            printed.contains(shown.trim_end()),
            "{page} shows {shown}, which is missing in:\n{printed}"
        );
    }
}
