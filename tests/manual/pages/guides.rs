//! Pages for a certain situation: a framework, containers, an emergency.

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::{block, service};
use authmesh_test_support::tools;

use super::{BESIDE_THE_CLONE, PRINT_STATUSES, PYTHON, assert_order};

#[tokio::test]
async fn one_node_signs_a_user_out() {
    let verify = "status -H \"Authorization: Bearer $alice\" http://127.0.0.1:8400/verify";
    let diagnose = block("docs/run/troubleshooting.md", "authmesh status").text;
    let before = format!("{verify}\necho \"$alice\" > token.txt\n{diagnose}");
    let printed = Reader::new("one_node_signs_a_user_out")
        .run("provider\nalice=$(token)")
        .follow_with("docs/run/one-node.md", &[("authmesh revoke", before.as_str())])
        .run(verify)
        .run("ls state")
        .printed()
        .await;
    let files = ["admin-token", "key-ring.toml", "marks"];
    let steps = ["200\n", "coherent, ready", "accepted", "committed", "\n401\n"];
    assert_order(&printed, &steps);
    assert_order(&printed, &files);
}

#[tokio::test]
async fn an_application_signs_out_its_own_tokens() {
    tools::require("jq");
    let page = "docs/sign-out/own-tokens.md";
    let text = |part| block(page, part).text;
    let sign = r#"import jwt, time; print(jwt.encode({"user_id": 41, "iat": int(time.time())}, "x" * 32))"#;
    let wait = "for port in 8001 8002; do curl -so /dev/null --retry 60 --retry-connrefused --retry-delay 1 \
                http://127.0.0.1:$port; done";
    let printed = Reader::new("an_application_signs_out_its_own_tokens")
        .run(BESIDE_THE_CLONE)
        .run(PYTHON)
        .run("export JWT_SECRET=0123456789abcdef0123456789abcdef")
        .run(&format!("\"$PYTHON\" -c '{sign}' > token.txt"))
        .run(&format!("{} || true", text("token explain").trim_end()))
        .run(&format!("cat > authmesh.toml <<'TOML'\n{}TOML", text("[issuers.own]")))
        .run(&format!(
            "server authmesh 8400 <<'COMMANDS'\n{}COMMANDS",
            text("authmesh serve")
        ))
        .run(&format!("cat > main.py <<'CODE'\n{}CODE", text("FastAPI()")))
        .run("pip install ../authmesh/clients/python")
        .run(&format!("{{\n{}}} > uvicorn.log 2>&1", text("client-secret")))
        .run(wait)
        .run(&text("/sign-in)"))
        .printed()
        .await;
    let rejected = "401 Unauthorized";
    assert_order(
        &printed,
        &["subject=/user_id", "orders of 41", "204 No Content", rejected, rejected],
    );
}

#[tokio::test]
async fn fastapi_signs_a_user_out_without_a_proxy() {
    let node = "docs/run/one-node.md";
    let service = block("README.md", "FastAPI()").text;
    let configuration = block(node, "[[issuers]]").text;
    let serve = block(node, "authmesh serve").text;
    let curl = r#"curl -si -H "Authorization: Bearer $(cat token.txt)" http://127.0.0.1:8000"#;
    let printed = Reader::new("fastapi_signs_a_user_out_without_a_proxy")
        .run("provider\ntoken > token.txt")
        .run(BESIDE_THE_CLONE)
        .run(PYTHON)
        .run(&format!(
            "cat > authmesh.toml <<'CONFIGURATION'\n{configuration}CONFIGURATION"
        ))
        .run(&format!("server authmesh 8400 <<'COMMANDS'\n{serve}COMMANDS"))
        .run("curl -s http://127.0.0.1:8400/livez > /dev/null")
        .run(&block(node, "AUTHMESH_STATE_DIR").text)
        .run(&block(node, "client-secret").text)
        .run(&format!("cat > main.py <<'CODE'\n{service}CODE"))
        .run("pip install ../authmesh/clients/python")
        .run("server uvicorn 8000 <<'COMMANDS'\nuvicorn main:app\nCOMMANDS")
        .run(&format!("{curl}/orders; {curl}/sign-out -X POST; {curl}/orders"))
        .printed()
        .await;
    assert_order(
        &printed,
        &["200 OK", "orders of alice", "204 No Content", "401 Unauthorized"],
    );
}

#[tokio::test]
async fn npm_installs_the_package_from_a_clone() {
    let printed = Reader::new("npm_installs_the_package_from_a_clone")
        .run(BESIDE_THE_CLONE)
        .run("echo {} > package.json; export npm_config_offline=true")
        .run(&block("clients/node/README.md", "npm pack").text.replace(" express", ""))
        .run("node -p \"typeof require('authmesh').follow\"")
        .printed()
        .await;
    assert!(printed.ends_with("function\n"), "{printed}");
}

#[tokio::test]
async fn bypassing_authmesh_does_not_trust_client_headers() {
    let service = service();
    let printed = Reader::new("bypassing_authmesh_does_not_trust_client_headers")
        .run("provider\nexport AUTHMESH_ISSUERS_0_URL=https://login.example.com AUTHMESH_ISSUERS_0_AUDIENCE=orders-api")
        .run("server authmesh 8400 <<< 'exec authmesh serve'")
        .run(PRINT_STATUSES)
        .run(&format!("server service 3000 <<'COMMANDS'\n{service}COMMANDS"))
        .run("proxy 127.0.0.1:8080 '/auth_request \\//d'")
        .run("stop authmesh; curl -s -H 'X-Auth-Subject: mallory' -H 'X-Auth_Subject: mallory' http://127.0.0.1:8080/")
        .printed()
        .await;
    assert_eq!(printed, "401\n200\nhello, undefined\n");
}
