//! The section `[redis]`.

use std::time::Duration;

use crate::config::tests::*;

/// A file with `redis` from line 7.
fn setup(redis: &str) -> Setup {
    clustered(&format!("[redis]\n{redis}"))
        .with("password", " s3cret-of-redis\n")
        .with("pem", PEM)
}

#[test]
fn redis_settings_are_read() {
    let setup = setup(
        "url = [\"rediss://a:6379\", \"rediss://b:6380\"]\nusername = \"node\"\npassword_file = \"password\"\n\
         ca_file = \"pem\"\nclient_cert_file = \"pem\"\nclient_key_file = \"pem\"\nprefix = \"prod.auth\"\n\
         connect_timeout = \"2s\"\nresponse_timeout = \"300ms\"\nlog_entries = 512\n\
         [danger]\nany_eviction_policy = true\n",
    );
    let loaded = setup.loaded(&[]);
    let file = |name: &str| Some(setup.folder.path().join(name));
    let redis = loaded.config.redis.as_ref().unwrap();
    assert_eq!(redis.url, ["rediss://a:6379", "rediss://b:6380"]);
    assert_eq!(redis.username.as_deref(), Some("node"));
    assert_eq!(redis.password_file, file("password"));
    assert_eq!(redis.ca_file, file("pem"));
    assert_eq!(redis.client_cert_file, file("pem"));
    assert_eq!(redis.client_key_file, file("pem"));
    assert_eq!(redis.prefix, "prod.auth");
    assert_eq!(redis.connect_timeout, Duration::from_secs(2));
    assert_eq!(redis.response_timeout, Duration::from_millis(300));
    assert_eq!(redis.log_entries, 512);
    assert!(loaded.config.danger.any_eviction_policy);

    assert!(!loaded.print().contains("s3cret"), "{}", loaded.print());
    assert_print_loads_the_same(&loaded);
}

#[test]
fn redis_defaults() {
    let redis = setup("url = \"redis://127.0.0.1\"\n").loaded(&[]).config.redis.unwrap();
    assert_eq!((&redis.username, &redis.password_file), (&None, &None));
    assert_eq!((&redis.ca_file, &redis.client_cert_file), (&None, &None));
    assert_eq!(redis.prefix, "authmesh");
    assert_eq!(redis.connect_timeout, Duration::from_secs(1));
    assert_eq!(redis.response_timeout, Duration::from_secs(1));
    assert_eq!(redis.log_entries, 4096);
}

#[test]
fn redis_can_be_configured_by_variables() {
    let setup = file("").with("ring", "").with("password", "s3cret").with("pem", PEM);
    let [ring, password, pem] = ["ring", "password", "pem"].map(|name| setup.path(name));
    let LoadedConfig { config, .. } = setup.loaded(&[
        ("AUTHMESH_CLUSTER_KEY_RING_FILE", &ring),
        ("AUTHMESH_REDIS_URL", "rediss://a, rediss://b"),
        ("AUTHMESH_REDIS_USERNAME", "node"),
        ("AUTHMESH_REDIS_PASSWORD_FILE", &password),
        ("AUTHMESH_REDIS_CA_FILE", &pem),
        ("AUTHMESH_REDIS_CLIENT_CERT_FILE", &pem),
        ("AUTHMESH_REDIS_CLIENT_KEY_FILE", &pem),
        ("AUTHMESH_REDIS_PREFIX", "p"),
        ("AUTHMESH_REDIS_CONNECT_TIMEOUT", "3s"),
        ("AUTHMESH_REDIS_RESPONSE_TIMEOUT", "4s"),
        ("AUTHMESH_REDIS_LOG_ENTRIES", "200"),
        ("AUTHMESH_DANGER_ANY_EVICTION_POLICY", "true"),
    ]);
    let redis = config.redis.unwrap();
    assert_eq!(redis.url, ["rediss://a", "rediss://b"]);
    assert!(redis.username.is_some());
    assert!(redis.password_file.is_some());
    assert!(redis.ca_file.is_some());
    assert!(redis.client_cert_file.is_some());
    assert!(redis.client_key_file.is_some());
    assert!(config.danger.any_eviction_policy);
    assert_eq!((redis.prefix.as_str(), redis.log_entries), ("p", 200));
    assert_eq!(redis.connect_timeout, Duration::from_secs(3));
    assert_eq!(redis.response_timeout, Duration::from_secs(4));
}

#[test]
fn credentials_in_urls_are_rejected_and_hidden() {
    for url in ["redis://:s3cret@h", "rediss://node:s3cret@h:1/0", "redis://s3cret@h"] {
        let found = setup(&format!("url = \"{url}\"\n")).problems(&[]);
        assert_one(&found, "authmesh.toml:7: redis.url[0] has a user name or password");
        assert!(found[0].contains("redis.password_file"));
        assert!(!found[0].contains("s3cret"));
    }
}

#[test]
fn redis_needs_a_shared_key_ring() {
    file("[redis]\nurl = \"redis://127.0.0.1\"").assert_rejected(
        "5: cluster.key_ring_file is missing: nodes that share a Redis need the same key ring. Create one with \
         `authmesh keyring generate FILE`",
    );
}

#[test]
fn redis_settings_without_effect_are_rejected() {
    setup("prefix = \"p\"\nusername = \"node\"").assert_rejected("8: redis.username is set, but redis.url is not");
    setup("url = []\npassword_file = \"password\"")
        .assert_rejected("8: redis.password_file is set, but redis.url is not");
    setup("url = \"redis://127.0.0.1\"\nca_file = \"pem\"")
        .assert_rejected("8: redis.ca_file is set, but redis.url does not use TLS");
    setup("url = \"rediss://h\"\nclient_cert_file = \"pem\"")
        .assert_rejected("8: redis.client_cert_file is set, but redis.client_key_file is not");
    setup("url = \"rediss://h\"\nclient_key_file = \"pem\"")
        .assert_rejected("8: redis.client_key_file is set, but redis.client_cert_file is not");
    setup("url = \"rediss://h\"\nsentinel_username = \"node\"")
        .assert_rejected("8: redis.sentinel_username is set, but redis.sentinel_primary is not");
    setup("url = [\"rediss://h\", \"redis://i\"]").assert_rejected("7: redis.url mixes URLs with and without TLS");
    setup("url = \"redis://127.0.0.1\"\npassword_file = \"ring\"")
        .assert_rejected("8: redis.password_file names a file that is empty");
    setup("url = \"redis://127.0.0.1\"\nlog_entries = 127").assert_rejected("8: redis.log_entries is out of range");
}

#[test]
fn remote_redis_without_tls_gives_a_warning() {
    for url in [
        "redis://127.0.0.1:6379",
        "redis://localhost",
        "redis://[::1]:6379",
        "rediss://redis.example.com",
    ] {
        let warnings = setup(&format!("url = \"{url}\"")).warnings(&[]);
        assert!(warnings.is_empty(), "{url}: {warnings:?}");
    }
    for host in ["redis.example.com", "10.0.0.7:6379", "localhost.example.com"] {
        setup(&format!("url = \"redis://{host}\""))
            .assert_warning("7: redis.url connects to another machine without TLS");
    }
    let danger = setup("url = \"rediss://h\"\n[danger]\nany_eviction_policy = true\n").warnings(&[]);
    assert!(danger[0].contains("Redis may evict revocations"), "{danger:?}");
}
