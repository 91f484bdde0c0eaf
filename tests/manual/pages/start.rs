//! The first guides that a new user follows.

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::{block, blocks};

use super::{BESIDE_THE_CLONE, PYTHON, assert_order};

const QUICKSTART: &str = "docs/start/quickstart.md";

/// Leaves the reader only the binary that the README's `cargo run` has built.
const ONLY_THE_FIRST_BUILD: &str = r#"
mkdir -p target/debug
mv "$WORLD/bin/authmesh" target/debug/
cargo() { [ "$1 $2" = "run --" ] && target/debug/authmesh "${@:3}"; }"#;

/// `docker` without an engine: the containers of the tutorial are programs on the reader's machine.
const COMPOSE: &str = r#"
docker() {
  case "$*" in
    "compose up "*) eval "$("$PYTHON" "$REPOSITORY/tests/manual/machine/compose.py" "$REPOSITORY")" ;;
    "compose exec authmesh bash") ;;
    *) echo "unknown command: docker $*"; return 1 ;;
  esac
}"#;

/// The virtual environment stays empty, because [`PYTHON`] provides `pip` and `uvicorn`.
const VENV: &str = r#"
python3() {
  if [ "$*" = "-m venv venv" ]; then mkdir -p venv/bin && touch venv/bin/activate; else "$PYTHON" "$@"; fi
}"#;

/// Counts from the first sign-in, because the node also calls the provider when it starts.
const COUNT_INTROSPECTIONS: &str =
    r#"echo introspections: $(sed -n '\|POST /token|,$p' "$WORLD/servers.log" | grep -c 'POST /introspect')"#;

/// Checks the output of the quickstart's steps 3 to 5.
#[track_caller]
fn assert_quickstart_output(printed: &str) {
    let shown = |part| block(QUICKSTART, part).text;
    let rejected = "401 Unauthorized";
    let steps = [
        rejected,
        &shown("hello, alice"),
        "committed",
        rejected,
        &shown("hello, bob"),
    ];
    assert_order(printed, &steps);
}

#[tokio::test]
async fn quickstart_signs_a_user_out_with_and_without_redis() {
    let redis = block(QUICKSTART, "redis-server --port").text;
    let printed = Reader::new("quickstart_signs_a_user_out_with_and_without_redis")
        .run(ONLY_THE_FIRST_BUILD)
        .follow(QUICKSTART)
        .run(&format!("server redis 6390 <<'COMMANDS'\n{redis}COMMANDS"))
        .run("echo Redis is back")
        .run("status -H \"Authorization: Bearer $(cat bob.txt)\" http://127.0.0.1:8080/")
        .printed()
        .await;
    assert_quickstart_output(&printed);
    assert!(printed.ends_with("Redis is back\n401\n"), "{printed}");
}

#[tokio::test]
async fn compose_starts_what_the_tutorial_needs() {
    let mut reader = Reader::new("compose_starts_what_the_tutorial_needs")
        .run(COMPOSE)
        .follow(QUICKSTART);
    // From step 3 on, the commands run in the shell of the container.
    let commands = blocks(QUICKSTART).into_iter().filter(|block| block.language == "sh");
    for block in commands.skip_while(|block| !block.text.starts_with("curl ")) {
        reader = reader.run(&block.text);
    }
    assert_quickstart_output(&reader.printed().await);
}

#[tokio::test]
async fn fastapi_caches_the_responses_of_a_provider() {
    let text = |part| block("docs/start/fastapi-provider-api.md", part).text;
    let server = |name: &str, port: u16, part| format!("server {name} {port} <<'COMMANDS'\n{}COMMANDS", text(part));
    let save = |file: &str, part| format!("cat > {file} <<'FILE'\n{}FILE", text(part));
    let printed = Reader::new("fastapi_caches_the_responses_of_a_provider")
        .run(BESIDE_THE_CLONE)
        .run(PYTHON)
        .run(VENV)
        .run(&server("provider", 8700, "provider.py"))
        .run(&save("authmesh.toml", "[[issuers]]"))
        .run(&server("authmesh", 8400, "authmesh serve"))
        .run("until curl -fs http://127.0.0.1:8400/readyz > /dev/null; do sleep 0.1; done")
        .run(&save("main.py", "FastAPI()"))
        .run(&server("service", 8000, "uvicorn main:app"))
        .run(&text("sub=alice"))
        .run(COUNT_INTROSPECTIONS)
        .run(&text("sub=bob"))
        .run("for user in carol dave; do curl -s -d sub=$user http://127.0.0.1:8700/token > $user.txt; done")
        .run("call carol GET /orders; stop provider")
        .run("call carol GET /orders; call carol POST /refunds; call dave GET /orders")
        .printed()
        .await;
    let expected: [&str; 5] = [
        &text("/sign-out 204"),
        "introspections: 1\n",
        &text("/refunds 401"),
        "carol GET /orders 200\n",
        // The provider is down.
        "carol GET /orders 200\ncarol POST /refunds 503\ndave GET /orders 503\n",
    ];
    assert_eq!(printed, expected.concat());
}
