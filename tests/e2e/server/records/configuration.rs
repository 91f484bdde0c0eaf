//! Commands take their configuration in every form that users would try.

use authmesh_test_support::process::command;
use authmesh_test_support::tools;
use serde_json::json;

use super::{Records, authmesh, run, text};

#[tokio::test(flavor = "multi_thread")]
async fn the_configuration_file_needs_no_option() {
    let records = Records::start().await;
    let folder = records.folder.path();
    for name in ["node.toml", "node"] {
        std::fs::copy(records.node.config_file(), folder.join(name)).unwrap();
    }
    let key = format!(r#"{{"sha256": "{}", "owner": "ann"}}"#, "0".repeat(64));
    std::fs::write(folder.join("keys.jsonl"), &key).unwrap();
    for (line, code, message) in [
        ("config check node.toml", 0, "no problems"),
        ("config check --config node.toml", 0, "no problems"),
        ("config print --config node", 0, "[tokens]"),
        ("doctor node.toml --json", 0, "token records"),
        ("health node", 0, "ready"),
        ("status node.toml", 0, "coherent"),
        ("tokens migrate node.toml", 0, "is ready"),
        ("tokens import node.toml", 0, "imported 1 key"),
        ("tokens import keys.jsonl node.toml", 0, "1 already present"),
        ("tokens import keys.jsonl --config node", 0, "1 already present"),
        ("tokens end --owner ann --kind api-key node.toml", 0, "revoked 1 token"),
        // The running node has the port.
        ("serve node.toml", 2, "Stop the process that uses this address"),
        ("serve missing.toml", 2, "missing.toml"),
        ("serve node.toml --nodez", 2, "unexpected argument '--nodez'"),
        ("serve node.toml --config node.toml", 2, "--config"),
        ("status everything", 2, "unexpected argument 'everything'"),
        ("man a node.toml", 2, "unexpected argument 'node.toml'"),
    ] {
        let mut program = command(tools::authmesh_binary());
        program.args(line.split(' ')).current_dir(folder);
        let result = run(program, &key).await;
        assert_eq!(result.0, code, "{line}: {result:?}");
        assert!(result.1.contains(message), "{line}: {result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_needs_no_other_setting() {
    let mut records = Records::start().await;
    let folder = records.folder.path().to_owned();
    let snapshot = format!("[revocations]\nsnapshot = \"{}/revocations\"\n", folder.display());
    records.node.reconfigure(&snapshot).await;
    let token = records.session("ann", json!({})).await["access_token"].clone();
    let receipt = records.node.revoke(&json!({ "token": token })).await;
    assert_eq!(receipt["forgotten_at_restart"], false);
    records.restart().await;
    records.node.verify(text(&token)).await.expect(401, "after a restart");
    let (code, output) = records.command(&["client-secret", "shop"], "").await;
    assert_eq!(code, 0, "the command finds the key ring: {output}");

    records.node.process().kill();
    std::fs::remove_file(folder.join("key-ring.toml")).unwrap();
    let (code, output) = authmesh(&["serve"], &records.node.config_file(), "").await;
    assert_eq!(code, 2, "{output}");
    assert!(output.contains("cannot be read without its key ring"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn gossip_and_the_token_api_need_different_ports() {
    let folder = tempfile::tempdir().unwrap();
    let (config, _) = super::configure(folder.path(), "sqlite://tokens.db");
    let mut program = command(tools::authmesh_binary());
    program.args(["config", "check"]).arg(config);
    program.envs(["AUTHMESH_TOKENS_LISTEN", "AUTHMESH_GOSSIP_BIND"].map(|name| (name, "127.0.0.1:7946")));
    let (code, output) = run(program, "").await;
    assert_eq!(code, 1, "{output}");
    assert!(
        output.contains("gossip.bind is the same port as tokens.listen"),
        "{output}"
    );
}
