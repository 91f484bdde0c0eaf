//! Sets up a cluster, and removes a crashed node from it.

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::block;

use super::assert_order;

const PAGE: &str = "docs/run/cluster.md";

/// Returns commands that start a Redis, which admits only the user of the page.
fn redis_with_the_documented_user() -> String {
    let create_user = block(PAGE, "ACL SETUSER").text;
    format!(
        "shared_redis
redis-cli --tls --cacert \"$WORLD/authority.pem\" <<'REDIS'
{create_user}CONFIG SET protected-mode no
ACL SETUSER default off
REDIS"
    )
}

#[tokio::test]
async fn three_machines_form_a_cluster() {
    let text = |part| block(PAGE, part).text;
    let start_nodes = r#"
neighbors 12 13
for host in 12 13; do cp -p authmesh.toml key-ring.toml redis-password "$WORLD/host-$host"; done
server authmesh 8400 <<< "$serve"
for host in 12 13; do server "node-$host" 8400 "10.0.0.$host" <<< 'on_neighbor $host "$serve"'; done
for host in 11 12 13; do until curl -sfo /dev/null "http://10.0.0.$host:8400/readyz"; do sleep 0.1; done; done
until [ "$(authmesh members list --state-dir state | awk '/^host-/ && $3 == "yes"' | wc -l)" = 2 ]; do sleep 0.1; done"#;

    let printed = Reader::new("three_machines_form_a_cluster")
        .run("provider\nTOKEN=$(token)")
        .run(&redis_with_the_documented_user())
        .run(&text("keyring generate"))
        .run(&format!("cat > authmesh.toml <<'TOML'\n{}TOML", text("orders-prod")))
        .run(&format!("serve='{}'", text("authmesh serve")))
        .run(start_nodes)
        .run(&text("authmesh status"))
        .run(&text("authmesh revoke"))
        .run("ls state")
        .printed()
        .await;

    assert_order(&printed, &["coherent, ready", "host-12", "host-13"]);
    assert_order(&printed, &["200 OK", "committed", "401 Unauthorized", "admin-token"]);
}

#[tokio::test]
async fn a_signed_out_user_stays_out_when_one_node_becomes_a_cluster() {
    let settings = block(PAGE, "orders-prod").text;
    let steps = r#"
cp state/key-ring.toml .
echo PASSWORD > redis-password
grep -v '^name =' cluster.toml > authmesh.toml
start() {
  server "node-$1" "840$1" <<< "AUTHMESH_CLUSTER_NODE=node-$1 AUTHMESH_GOSSIP_BIND=127.0.0.1:794$1 \
    AUTHMESH_SERVER_LISTEN=127.0.0.1:840$1 AUTHMESH_ADMIN_LISTEN=127.0.0.1:850$1 \
    exec authmesh serve --config authmesh.toml --state-dir $2"
  until authmesh status --state-dir "$2" 2> /dev/null | grep 'coherent, ready'; do sleep 0.1; done
  echo "$2: $(status -H "Authorization: Bearer $alice" "http://127.0.0.1:840$1/verify")"
}
start 6 state
start 7 new-state"#;
    let printed = Reader::new("one_node_signs_a_user_out")
        .run("provider\nalice=$(token)")
        .run(&redis_with_the_documented_user())
        .follow_with(
            "docs/run/one-node.md",
            &[(
                "authmesh revoke",
                "status -H \"Authorization: Bearer $alice\" http://127.0.0.1:8400/verify",
            )],
        )
        .run(&format!("stop authmesh\ncat > cluster.toml <<'TOML'\n{settings}TOML"))
        .run(steps)
        .printed()
        .await;
    assert_order(&printed, &["200\n", "committed", "\nstate: 401", "new-state: 401"]);
}

#[tokio::test]
async fn a_crashed_node_is_forgotten_as_documented() {
    // Three nodes with the configuration before the commands. The second answers nothing more.
    let crash = r#"
authmesh keyring generate key-ring.toml
printf '127.0.0.%s authmesh.prod.svc\n' 2 3 >> /etc/hosts
node() {
  server "orders-5$1" 7946 <<< "AUTHMESH_CLUSTER_NODE=orders-5$1 AUTHMESH_GOSSIP_BIND=127.0.0.$2:7946 \
    AUTHMESH_SERVER_LISTEN=127.0.0.$2:8400 AUTHMESH_ADMIN_LISTEN=127.0.0.$2:8500 exec authmesh serve --config authmesh.toml"
}
node b 1; node c 2; node d 3
until_it_is() { until command authmesh status 2> /dev/null | grep "^node.* $1"; do sleep 0.1; done; }
until_it_is coherent
kill -KILL -- "-${servers[orders-5d]}"
until_it_is blind
until authmesh members list | awk '$1 == "orders-5d" && $3 != "yes" { gone = 1 } END { exit !gone }'; do sleep 0.1; done
# In a terminal, the command asks.
authmesh() { script -qec "$(printf '%q ' command authmesh "$@")" /dev/null <<< yes; }
"#;
    let printed = Reader::new("a_crashed_node_is_forgotten_as_documented")
        .run("provider\nexport AUTHMESH_ADMIN_TOKEN=only-for-this-test")
        .run("export AUTHMESH_ISSUERS_0_URL=https://login.example.com AUTHMESH_ISSUERS_0_AUDIENCE=orders-api")
        .follow_with(PAGE, &[("members forget", crash)])
        .run("until_it_is coherent")
        .printed()
        .await;
    assert_order(
        &printed,
        &["coherent", "blind", "orders-5d", "removed: orders-5d", "coherent"],
    );
}
