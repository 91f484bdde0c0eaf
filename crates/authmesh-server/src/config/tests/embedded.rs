//! The SDK's `join_from_env` reads the same variables as the server, with the same result.

use std::collections::BTreeMap;

use authmesh_core::keyring::RingFile;
use authmesh_core::setup::variables::Variables;
use authmesh_core::{AuthMesh, BuildError, Builder, Policy, WhenBlind};
use authmesh_gossip::GossipConfig;
use authmesh_redis::RedisConfig;
use authmesh_testkit::TestIssuer;
use tempfile::TempDir;

use crate::config::Config;
use crate::config::settings::catalog::SETTINGS;

type Environment = BTreeMap<String, String>;

/// A value other than the default for each setting of a member. `@` is the folder.
const VALID: &str = "
    CLUSTER_NAME='shop'
    CLUSTER_NODE=users-1
    CLUSTER_UNIQUE_NAMES=True
    CLUSTER_EXISTING=true
    CLUSTER_KEY_RING_FILE=@/ring
    CLUSTER_WHEN_BLIND=DENY
    REDIS_URL=rediss://a.test:26379, rediss://b.test:26379
    REDIS_USERNAME=node
    REDIS_PASSWORD=s3 cret
    REDIS_PASSWORD_FILE=@/password
    REDIS_SENTINEL_PRIMARY=main
    REDIS_SENTINEL_USERNAME=watcher
    REDIS_SENTINEL_PASSWORD=s3cret
    REDIS_SENTINEL_PASSWORD_FILE=@/password
    REDIS_CA_FILE=@/cert
    REDIS_CLIENT_CERT_FILE=@/cert
    REDIS_CLIENT_KEY_FILE=@/key
    REDIS_PREFIX=auth
    REDIS_CONNECT_TIMEOUT=2S
    REDIS_RESPONSE_TIMEOUT=1500ms
    REDIS_LOG_ENTRIES=256
    GOSSIP_BIND=localhost:7000
    GOSSIP_ADVERTISE=127.0.0.2:0
    GOSSIP_SEEDS=['a.test:7000', 'b.test:7000']
    GOSSIP_EXPECT=3
    GOSSIP_PROBE_PERIOD=2s
    GOSSIP_PROBE_RTT=100ms
    GOSSIP_SUSPICION=1m
    REVOCATIONS_SNAPSHOT=@/snapshot
    DANGER_ANY_EVICTION_POLICY=true";

fn valid() -> (TempDir, Environment) {
    let folder = tempfile::tempdir().unwrap();
    RingFile::generate()
        .unwrap()
        .create(&folder.path().join("ring"))
        .unwrap();
    let pair = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    for (name, text) in [
        ("cert", pair.cert.pem()),
        ("key", pair.signing_key.serialize_pem()),
        ("password", "s3cret".into()),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let text = VALID.replace('@', folder.path().to_str().unwrap());
    let pairs = text.lines().filter_map(|line| line.trim().split_once('='));
    let env = pairs
        .map(|(name, value)| (format!("AUTHMESH_{name}"), value.to_owned()))
        .collect();
    (folder, env)
}

fn with(env: &Environment, name: &str, value: &str) -> Environment {
    let mut env = env.clone();
    env.insert(name.to_owned(), value.to_owned());
    env
}

/// The builder, which gets no adapters, and a description of the adapters' settings.
fn sdk(env: Environment) -> Result<(Builder, String), BuildError> {
    let mut env = Variables::new(env);
    let redis = RedisConfig::from_variables(&mut env)?;
    let gossip = GossipConfig::from_variables(&mut env)?;
    let builder = env.configure(AuthMesh::builder())?;
    let redis = redis.map(|redis| redis.cluster(builder.cluster_name()));
    Ok((builder, format!("{redis:?} {gossip:?}")))
}

fn server(env: &Environment) -> Option<String> {
    let env = with(env, "AUTHMESH_ISSUERS_0_URL", "https://login.example.com");
    let env = with(&env, "AUTHMESH_ISSUERS_0_AUDIENCE", "api");
    let config = Config::load(None, env.into_iter()).ok()?.config;
    Some(format!(
        "{:?} {:?}",
        crate::redis::settings(&config).ok()?,
        crate::gossip::settings(&config)
    ))
}

#[test]
fn the_sdk_reads_or_ignores_every_setting() {
    let (_folder, mut env) = valid();
    assert_eq!(sdk(env.clone()).unwrap().1, server(&env).unwrap());
    for setting in SETTINGS.iter() {
        let name = setting.variable(0);
        let is_for_members = ["cluster", "redis", "gossip", "revocations"].contains(&setting.section());
        assert!(
            !is_for_members || env.contains_key(&name),
            "read {name} in the SDK, and add it here"
        );
        env.entry(name).or_insert_with(|| "ignored".to_owned());
    }
    drop(sdk(with(&env, "AUTHMESH_GOSSIP_SERVICE_PORT", "7946")).unwrap());
}

#[test]
fn the_sdk_and_the_server_accept_the_same_values() {
    let (_folder, valid) = valid();
    for name in valid.keys() {
        for value in ["", "0", "${UNSET}", "two words", "61s"] {
            let env = with(&valid, name, value);
            let expected = server(&env);
            let result = sdk(env).map(|(_, adapters)| adapters);
            if let Err(error) = &result {
                assert_eq!(error.setting, name, "{value}: {error}");
            }
            assert_eq!(result.ok(), expected, "{name}={value}");
        }
    }
}

#[test]
fn the_sdk_names_a_wrong_variable_and_hides_its_value() {
    let (_folder, mut env) = valid();
    env.retain(|name, _| name.ends_with("_KEY_RING_FILE"));
    let only_gossip = with(&env, "AUTHMESH_GOSSIP_BIND", ":7946");
    assert_eq!(sdk(only_gossip).unwrap_err().setting, "AUTHMESH_GOSSIP_EXPECT");
    let env = with(&env, "AUTHMESH_REDIS_URL", "redis://a.test");
    for (name, value) in [
        ("AUTHMESH_REDIS_URL", ""),
        ("AUTHMESH_REDIS_URL", "redis://:s3cret@a.test"),
        ("AUTHMESH_REDIS_URL", "redis://a.test/2"),
        ("AUTHMESH_REDIS_PASWORD", "s3cret"),
        ("AUTHMESH_REDIS_RESPONSE_TIMEOUT", "50ms"),
        ("AUTHMESH_CLUSTER", "shop"),
        ("AUTHMESH_CLUSTER_KEY_RING_FILE", "s3cret"),
        ("AUTHMESH_GOSSIP_SEEDS", "a.test:7946"),
        ("STATE_DIRECTORY", "/dev/null"),
    ] {
        let error = sdk(with(&env, name, value)).unwrap_err().to_string();
        assert!(error.contains(name), "{error}");
        assert!(!error.contains("s3cret"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_variables_reach_the_node() {
    let (folder, env) = valid();
    let env = with(&env, "AUTHMESH_REVOCATIONS_SNAPSHOT", "");
    let (builder, _) = sdk(with(&env, "STATE_DIRECTORY", folder.path().to_str().unwrap())).unwrap();
    let builder = TestIssuer::new().add_to(builder).policy(Policy::default());
    let mesh = builder.start().await.unwrap();
    assert_eq!(mesh.stats().node, "users-1");
    assert_eq!(mesh.verifier().policy().when_blind, WhenBlind::Deny);
    assert!(
        !mesh.is_ready(),
        "the cluster exists, and has not supplied its revocations"
    );
    assert!(folder.path().join("marks.lock").exists());
}
