//! A node reports what lets an application's tokens escape a sign-out.

use std::fs;
use std::time::Duration;

use authmesh_core::{AuthMesh, OwnTokens};
use authmesh_testkit::TestMesh;
use serde_json::json;
use tokio::time::sleep;

use super::{NAME, SECRET, own_tokens, rules, start_default, token, token_by};
use crate::support::{START, accepted, refused};

const OTHER_SECRET: &str = "fedcba9876543210fedcba9876543210";
/// Enough to reload a file, to renew a registration, and to read it.
const SPREAD_TIME: Duration = Duration::from_secs(40);

fn subjects_of(mesh: &AuthMesh, kind: &str) -> Vec<String> {
    let problems = mesh.health().problems.into_iter();
    problems
        .filter(|problem| problem.kind == kind)
        .filter_map(|problem| problem.subject)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_fast_clock_is_listed_for_ten_minutes() {
    let mesh = start_default().await;
    accepted(&mesh, token(json!({"iat": START + 5}))).await;
    refused(&mesh, token_by(OTHER_SECRET, json!({"iat": START + 15}))).await;
    assert_eq!(subjects_of(&mesh, "clock_skew"), [""; 0]);

    accepted(&mesh, token(json!({"iat": START + 6}))).await;
    sleep(Duration::from_secs(599)).await;
    assert_eq!(subjects_of(&mesh, "clock_skew"), [NAME]);

    sleep(Duration::from_secs(2)).await;
    assert_eq!(subjects_of(&mesh, "clock_skew"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn two_names_are_listed_while_they_share_a_key() {
    for has_redis in [true, false] {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), OTHER_SECRET).unwrap();
        let path = file.path().to_owned();
        let nodes = TestMesh::builder()
            .nodes(4)
            .redis(has_redis)
            .gossip(!has_redis)
            .customize(move |node, builder| match node {
                0 | 1 => builder.own_tokens(NAME, own_tokens(OwnTokens::secret(SECRET)), rules()),
                2 => builder.own_tokens("shop", own_tokens(OwnTokens::secret_files([&path])), rules()),
                // Its tokens have `iss`, so no other issuer accepts them.
                _ => builder.own_tokens("billing", OwnTokens::secret(SECRET), rules()),
            })
            .start()
            .await;

        for (secret, expected) in [
            (OTHER_SECRET, [""; 4]),
            (SECRET, [NAME, NAME, "shop", ""]),
            (OTHER_SECRET, [""; 4]),
        ] {
            fs::write(file.path(), secret).unwrap();
            sleep(SPREAD_TIME).await;
            let listed = [0, 1, 2, 3].map(|node| subjects_of(&nodes[node], "issuer_name_differs").concat());
            assert_eq!(listed, expected, "Redis: {has_redis}");
        }
        nodes.shutdown().await;
    }
}
