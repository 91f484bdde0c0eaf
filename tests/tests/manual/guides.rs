//! Pages for a certain situation: a framework, containers, an emergency.

use authmesh_tests::manual::{Reader, block, blocks, service};

use super::{ASK, assert_order};

#[tokio::test]
async fn fastapi_asks_about_each_token() {
    let service = block("docs/services/python.md", "FastAPI()").text;
    let configuration = block("docs/services/introspection.md", "clients = ").text;
    let printed = Reader::new("fastapi_asks_about_each_token")
        .run("provider\nexport AUTHMESH_ADMIN_TOKEN=only-for-this-test")
        .run("authmesh keyring generate /etc/authmesh/key-ring.toml > /dev/null")
        .run(&format!("cat > authmesh.toml <<'CONFIGURATION'\n{configuration}CONFIGURATION"))
        .run("server authmesh 8400 <<< 'exec authmesh serve --config authmesh.toml'")
        .run("export AUTHMESH_CLIENT_SECRET=$(authmesh client-secret orders-api --config authmesh.toml)")
        .run(&format!("cat > service.py <<'CODE'\n{service}CODE"))
        .run("server service 3000 <<< 'exec \"$PYTHON\" -m uvicorn service:app --port 3000'")
        .run("alice=$(token); ask() { curl -s -w ' %{http_code}\\n' -H \"Authorization: Bearer $1\" http://127.0.0.1:3000/orders; }")
        .run("ask \"$alice\"; ask invented; ask \"$(token https://app.example.com)\"")
        .run("authmesh revoke --subject alice > /dev/null; ask \"$alice\"; stop authmesh; ask \"$alice\"")
        .printed()
        .await;
    let refused = "{\"detail\":\"the token is not valid\"} 401\n";
    let expected = format!(
        "{{\"orders_of\":\"alice\"}} 200\n{refused}{refused}{refused}{{\"detail\":\"the token could not be checked\"}} 503\n"
    );
    assert_eq!(printed, expected);
}

/// `docker` without an engine: the containers of the tutorial are programs on the reader's machine.
const COMPOSE: &str = r#"
docker() {
  case "$*" in
    "compose up "*) eval "$("$PYTHON" "$REPOSITORY/tests/src/manual/compose.py" "$REPOSITORY")" ;;
    "compose exec authmesh bash") ;;
    *) echo "unknown command: docker $*"; return 1 ;;
  esac
}"#;

#[tokio::test]
async fn compose_starts_what_the_tutorial_needs() {
    let page = "docs/start/redis-outage.md";
    let mut reader = Reader::new("compose_starts_what_the_tutorial_needs")
        .run(COMPOSE)
        .follow(page);
    // What follows in the shell of the container.
    let all = blocks(page);
    let first = all.iter().position(|block| block.text.starts_with("curl -i")).unwrap();
    let commands = all.iter().skip(first).filter(|block| block.language == "sh");
    for block in commands.take_while(|block| !block.text.starts_with("redis-server")) {
        reader = reader.run(&block.text);
    }
    let printed = reader.printed().await;
    assert_order(
        &printed,
        &["401", "hello, alice", "committed", "401\n401\n401\n", "hello, bob"],
    );
}

/// `docker run` and `docker exec` for a container with a volume, without an engine.
const DOCKER: &str = r#"
docker() {
  local command=$1
  shift
  case "$command" in
    load) ;;
    run)
      while [[ "$1" == --* ]]; do
        [ "$1" = --env ] && export "$2"
        [ "$1" = --read-only ] && shift || shift 2
      done
      STATE_DIRECTORY=/var/lib/authmesh exec authmesh serve ;;
    exec) shift; "$@" ;;
  esac
}"#;

#[tokio::test]
async fn a_container_with_a_volume_revokes_without_a_chosen_credential() {
    let page = "docs/start/install.md";
    let (run, revoke) = (block(page, "docker run").text, block(page, "docker exec").text);
    let printed = Reader::new("a_container_with_a_volume_revokes_without_a_chosen_credential")
        .run("provider")
        .run(DOCKER)
        .run(&format!("server authmesh 8400 <<'COMMANDS'\n{run}COMMANDS"))
        .run("alice=$(token); again() { status -H \"Authorization: Bearer $alice\" http://127.0.0.1:8400/verify; }; again")
        .run(&revoke)
        .run("again")
        .run(&format!("server authmesh 8400 <<'COMMANDS'\n{run}COMMANDS"))
        .run("again; authmesh status | head -n 1")
        .printed()
        .await;
    assert_order(
        &printed,
        &["200\n", "state    committed", "401\n401\n", "coherent, ready"],
    );
}

#[tokio::test]
async fn authmesh_leaves_the_path_without_trust_in_clients() {
    let service = service();
    let printed = Reader::new("authmesh_leaves_the_path_without_trust_in_clients")
        .run("provider\nexport AUTHMESH_ISSUERS_0_URL=https://login.example.com AUTHMESH_ISSUERS_0_AUDIENCE=orders-api")
        .run("server authmesh 8400 <<< 'exec authmesh serve'")
        .run(ASK)
        .run(&format!("server service 3000 <<'COMMANDS'\n{service}COMMANDS"))
        .run("proxy 127.0.0.1:8080 '/auth_request \\//d'")
        .run("stop authmesh; curl -s -H 'X-Auth-Subject: mallory' -H 'X-Auth_Subject: mallory' http://127.0.0.1:8080/")
        .printed()
        .await;
    assert_eq!(printed, "401\n200\nhello, undefined\n");
}
