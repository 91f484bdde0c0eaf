//! Tests that the chart refuses exactly the settings that a node refuses.

use std::fs;

use authmesh_test_support::certificates::Authority;
use authmesh_test_support::process::command;
use authmesh_test_support::tools;
use serde_json::{Value, json};

use super::cases::{merge, rendered, with};
use super::config::{Root, usual};
use super::live::output;

/// Returns values, and whether they are valid.
pub(crate) fn cases() -> Vec<(Value, bool)> {
    let mut all = Vec::new();
    // Merge the values into valid ones.
    let mut add = |good: bool, values: Value| all.push((with(values), good));
    for (url, good) in [
        ("rediss://r", true),
        ("rediss://r:6379/0", true),
        ("rediss://[2001:db8::7]:6379", true),
        ("rediss://a:1,rediss://b:2", true),
        ("rediss://r:6379/1", false),
        ("rediss://r:6379?protocol=3", false),
        ("rediss://r#insecure", false),
        ("rediss://r:0", false),
        ("rediss://r:65536", false),
        ("rediss://r s", false),
        ("rediss://", false),
        ("unix:///run/redis.sock", false),
        ("rediss://a,redis://b", false),
    ] {
        add(good, json!({"redis": {"url": url}}));
        add(good, json!({"redis": {"url": url.split(',').collect::<Vec<_>>()}}));
    }
    add(false, json!({"redis": {"username": "a b"}}));
    for (count, good) in [(64, true), (65, false)] {
        let services = (0..count).map(|number| json!({"name": number.to_string(), "audience": "orders-api"}));
        add(good, json!({"services": services.collect::<Vec<_>>()}));
    }
    for (server, good) in [
        (json!({"clients": "a"}), false),
        (json!({"followers": "a"}), true),
        (json!({"followers": "a=b"}), false),
        (json!({"followers_may_sign_out": "a"}), false),
    ] {
        add(good, json!({"config": {"server": server}}));
    }
    for allow_http in [false, true] {
        let preset = json!({"name": "keycloak", "server": "http://keycloak", "realm": "acme"});
        let config = json!({"danger": {"allow_http": allow_http}});
        add(
            allow_http,
            json!({"issuers": [{"preset": preset, "audience": "a"}], "config": config}),
        );
    }
    let issuer = |more: Value| {
        let mut issuer = json!({"url": "https://login.example.com", "audience": "orders-api"});
        merge(&mut issuer, more);
        json!({"issuers": [issuer]})
    };
    for (more, good) in [
        (json!({"url": "https://login.example.com:8443/realms/x/"}), true),
        (json!({"url": "http://login.example.com"}), false),
        (json!({"url": "https://login.example.com?x=1"}), false),
        (json!({"url": "https://login.example.com/#x"}), false),
        (json!({"url": "login.example.com"}), false),
        (json!({"url": "http://a/trust", "jwks_url": "https://a/keys"}), true),
        (json!({"url": "urn:example:login", "jwks_url": "https://a/keys"}), true),
        (json!({"url": "https:/a", "jwks_url": "https://a/keys"}), false),
        (
            json!({"url": "urn:a", "jwks_url": "https://a/keys", "recheck": "userinfo"}),
            false,
        ),
        (json!({"url": "https://user:pw@login.example.com"}), false),
        (json!({"url": "https://login.example.com:0"}), false),
        (json!({"jwks_url": "https://login.example.com/keys?v=1"}), true),
        (json!({"jwks_url": "http://login.example.com/keys"}), false),
        (json!({"jwks_url": "/keys"}), false),
        (
            json!({"upstream": {"endpoint": "http://login.example.com/introspect"}}),
            false,
        ),
        (json!({"algorithms": ["ES256", "EdDSA"]}), true),
        (json!({"algorithms": "RS256"}), true),
        (json!({"algorithms": ["HS256"]}), false),
        (json!({"algorithms": ["none"]}), false),
        (json!({"algorithms": ["rs256"]}), false),
        (json!({"algorithms": ["ES512"]}), false),
        (json!({"algorithms": []}), false),
        (json!({"algorithms": ["ES256", "ES256"]}), false),
        (json!({"typ": ["application/at+jwt"]}), true),
        (json!({"typ": ["at jwt"]}), false),
        (json!({"leeway": "5m"}), true),
        (json!({"leeway": "6m"}), false),
        (json!({"leeway": "4m 30.5s"}), true),
        (json!({"leeway": "4.5m30s"}), false),
        (json!({"leeway": "30s4m"}), false),
        (json!({"max_token_lifetime": "1.5d"}), false),
        (json!({"max_token_lifetime": "1d1.5h"}), true),
        (json!({"leeway": "0h5m1s"}), false),
        (json!({"leeway": "0.0001s"}), false),
        (json!({"max_token_lifetime": "5M"}), false),
        (json!({"max_token_lifetime": "10s"}), false),
        (json!({"required_claims": ["a\u{7}"]}), false),
        (
            json!({"claims": ["tenant=/org_id", "roles=/https:~1~1x.test~1r"]}),
            true,
        ),
        (json!({"claims": ["tenant=org_id"]}), false),
        (json!({"http": {"total_timeout": "1s"}}), true),
        (json!({"http": {"total_timeout": "1s", "connect_timeout": "2s"}}), false),
        (json!({"keys": {"attempts": 11}}), false),
        (json!({"keys": {"max_trust_age": "30m"}}), true),
        (json!({"keys": {"soft_lifetime": "2h"}}), true),
        (
            json!({"keys": {"max_trust_age": "1d", "lifetime_ceiling": "23h"}}),
            true,
        ),
        (
            json!({"keys": {"max_trust_age": "23h", "lifetime_ceiling": "1d"}}),
            false,
        ),
        (
            json!({"keys": {"max_trust_age": "30m", "lifetime_ceiling": "30m"}}),
            false,
        ),
        (json!({"keys": {"unknown_kid_burst": 2}}), true),
        (json!({"keys": {"unknown_kid_burst": 2, "reserve": 2}}), false),
        (json!({"validate": "introspection"}), false),
        (json!({"validate": "userinfo", "upstream": {"signed": true}}), false),
        (json!({"recheck": "userinfo", "upstream": {"lifetime": "30s"}}), true),
        (json!({"recheck": "userinfo", "validate": "userinfo"}), false),
        (json!({"recheck": "introspection"}), false),
        (json!({"upstream": {"soft_timeout": "20s"}}), true),
        (
            json!({"upstream": {"soft_timeout": "20s", "hard_timeout": "10s"}}),
            false,
        ),
        (json!({"upstream": {"stale_for": "2h"}}), false),
        (json!({"upstream": {"inactive_cap": 0}}), false),
    ] {
        add(good, issuer(more));
    }
    let mut logout = issuer(json!({"logout": {"client_ids": ["a"]}, "validate": "userinfo"}));
    logout["logout"] = json!({"enabled": true});
    add(true, logout);
    let upstream = json!({"client_id": "a", "client_secret_file": "/run/secrets/idp/secret"});
    let introspection = issuer(json!({"validate": "introspection", "upstream": upstream}));
    add(false, introspection.clone());
    let mut mounted = introspection;
    mounted["secretFiles"] = json!([{"name": "idp", "secretName": "idp"}]);
    add(true, mounted);
    for (more, good) in [
        (json!({"url": "any name", "algorithms": "HS512"}), true),
        (
            json!({"claim_rules": [], "own": {"signs_only_access_tokens": true}}),
            true,
        ),
        (json!({"claim_rules": []}), false),
        (json!({"algorithms": "RS256"}), false),
        (json!({"recheck": "userinfo"}), false),
        (json!({"jwks_url": "https://login.example.com/keys"}), false),
        (json!({"own": {"secret_files": []}}), false),
        (json!({"own": {"secret_files": ["/run/secrets/other/secret"]}}), false),
    ] {
        let own = json!({"secret_files": ["/run/secrets/idp/secret"], "omits": ["iss", "aud"]});
        let mut values = issuer(json!({"claim_rules": ["/type=access"], "own": own}));
        merge(&mut values["issuers"][0], more);
        values["secretFiles"] = json!([{"name": "idp", "secretName": "idp"}]);
        add(good, values);
    }
    for (preset, good) in [
        (json!({"name": "auth0", "tenant": "acme.eu.auth0.com"}), true),
        (json!({"name": "auth0", "tenant": "https://acme.eu.auth0.com"}), false),
        (json!({"name": "auth0"}), false),
        (json!({"name": "auth1"}), false),
        (
            json!({"name": "auth0", "tenant": "acme.eu.auth0.com", "realm": "x"}),
            false,
        ),
        (
            json!({"name": "cognito", "region": "eu-central-1", "pool": "eu-central-1_AbC"}),
            true,
        ),
        (
            json!({"name": "cognito", "region": "eu-west-1", "pool": "eu-central-1_AbC"}),
            false,
        ),
    ] {
        add(good, json!({"issuers": [{"preset": preset, "audience": "orders-api"}]}));
    }
    let two = json!({"url": "https://login.example.com", "audience": "orders-api"});
    add(false, json!({"issuers": [two, two]}));
    for (routes, good) in [
        (json!([{"path": "/admin"}, {"path": "/"}]), true),
        (json!([{"path": "/"}, {"path": "/admin"}]), false),
        (json!([{"path": "/", "methods": ["GET"]}, {"path": "/admin"}]), true),
        (
            json!([{"path": "/", "host": "a.example.com"}, {"path": "/", "host": "b.example.com"}]),
            true,
        ),
        (json!([{"path": "admin"}]), false),
        (json!([{"path": ""}]), false),
        (json!([{"path": "/admin/*"}]), false),
        (json!([{"path": "/admin/{id}"}]), false),
        (json!([{"path": "/admin?x"}]), false),
        (json!([{"path": "/a//b"}]), false),
        (json!([{"path": "/a/../b"}]), false),
        (json!([{"path": "/a%2fb"}]), false),
        (json!([{"path": "/", "host": "*.example.com"}]), false),
        (json!([{"path": "/", "host": "https://a.example.com"}]), false),
        (json!([{"path": "/", "host": ".example.com"}]), false),
        (json!([{"path": "/", "host": "_"}]), false),
        (json!([{"path": "/users/:id"}]), false),
        (json!([{"path": "/(billing|refunds)"}]), false),
        (json!([{"path": "/staff,/payroll"}]), false),
        (json!([{"path": "/v1/projects:batchGet"}, {"path": "/$metadata"}]), true),
        (json!([{"path": "/", "methods": "GET|POST"}]), false),
        (json!([{"path": "/", "methods": ["GETS"]}]), false),
        (
            json!([{"path": "/admin", "methods": ["*"]}, {"path": "/", "methods": "any"}]),
            true,
        ),
        (json!([{"path": "/", "methods": ["*"]}, {"path": "/admin"}]), false),
        (json!([{"path": "/", "methods": ["get"]}]), false),
        (json!([{"path": "/", "methods": ["GET", "GET"]}]), false),
        (json!([{"path": "/", "scopes": ["a b"]}]), false),
        (json!([{"path": "/", "scopes": ["a"], "access": "public"}]), false),
        (json!([{"path": "/", "when_blind": "serve 5m"}]), true),
        (json!([{"path": "/", "when_blind": "serve 5"}]), false),
        (json!([{"path": "/", "when_blind": "serve 2h"}]), true),
        (json!([{"path": "/", "when_blind": "serve 7d"}]), true),
        (json!([{"path": "/", "when_blind": "serve 8d"}]), false),
        (json!([{"path": "/", "when_blind": "serve"}]), true),
        (json!([{"path": "/", "when_blind": "allow"}]), false),
        (
            json!([{"path": "/", "when_blind": "serve 5m", "sensitive": true}]),
            false,
        ),
        (json!([{"path": "/", "audience": "orders-api"}]), true),
        (json!([{"path": "/", "audience": "billing-api"}]), false),
        (json!([{"path": "/", "max_age": "25h"}]), false),
    ] {
        add(good, json!({"routes": routes}));
    }
    for (config, good) in [
        (json!({"server": {"cookie": "__Host-auth"}}), true),
        (json!({"server": {"cookie": "a=b"}}), false),
        (json!({"server": {"drain": "11m"}}), false),
        (json!({"server": {"headers": {"subject": "Authorization"}}}), false),
        (json!({"server": {"headers": {"subject": "x-forwarded-user"}}}), false),
        (json!({"server": {"headers": {"subject": "X Auth"}}}), false),
        (json!({"server": {"headers": {"subject": "x_auth_email"}}}), false),
        (
            json!({"server": {"headers": {"subject": "x_auth_email", "email": ""}}}),
            true,
        ),
        (
            json!({"possession": {"origins": ["https://api.example.com/v1"]}}),
            false,
        ),
        (json!({"possession": {"window": "10m"}}), false),
        (json!({"cache": {"verdict_bytes": "1KiB"}}), false),
        (json!({"cache": {"verdict_bytes": "65GiB"}}), false),
        (json!({"cache": {"verdict_bytes": "99999999999999999999GiB"}}), false),
        (json!({"cache": {"max_verdict_age": "0s"}}), false),
        (json!({"redis": {"prefix": "a/b"}}), false),
        (json!({"redis": {"connect_timeout": "2m"}}), false),
        (json!({"gossip": {"probe_rtt": "2s"}}), true),
        (json!({"gossip": {"probe_period": "5s", "suspicion": "10s"}}), true),
        (json!({"gossip": {"probe_period": "5s", "suspicion": "4s"}}), false),
        (json!({"telemetry": {"endpoint": "http://otel:4318/v1/traces"}}), false),
        (json!({"telemetry": {"endpoint": "otel:4318"}}), false),
        (json!({"telemetry": {"sample": "2"}}), false),
        (json!({"telemetry": {"sample": "0.25"}}), true),
        (json!({"telemetry": {"sample": 0.25}}), true),
        (json!({"telemetry": {"sample": 1}}), true),
        (json!({"telemetry": {"sample": 1.5}}), false),
        (json!({"telemetry": {"attributes": ["prod"]}}), false),
    ] {
        add(good, json!({"config": config}));
    }
    for (seed, good) in [
        ("authmesh-b-gossip.prod.svc:7946", true),
        ("[2001:db8::7]:7946", true),
        ("http://authmesh-b:7946", false),
        ("0.0.0.0:7946", false),
        ("authmesh-b:0", false),
    ] {
        add(good, json!({"gossip": {"extraSeeds": [seed]}}));
    }
    let tokens = json!({
        "database": "postgres://auth@db.example.com/auth?sslmode=verify-full",
        "key_ring_file": "/run/secrets/idp/ring",
        "issuer": "https://auth.example.com",
        "audience": "orders-api",
    });
    for (more, good) in [
        (json!({}), true),
        (json!({"listen": "[::]:8450"}), true),
        (json!({"listen": "off"}), true),
        (json!({"listen": "0.0.0.0:8400"}), false),
        (json!({"listen": "tokens:8450"}), false),
        (json!({"listen": ":8450"}), true),
        (json!({"listen": "LocalHost:8450"}), true),
        (json!({"listen": ":8400"}), false),
        (json!({"issuer": "http://auth.example.com"}), false),
        (json!({"issuer": "https://login.example.com"}), false),
        (json!({"database": "postgres://auth:s3cret@db.example.com/auth"}), false),
        (json!({"database": null}), false),
        (json!({"key_ring_file": null}), false),
        (json!({"issuer": null}), false),
        (json!({"audience": null}), false),
    ] {
        let mut tokens = tokens.clone();
        merge(&mut tokens, more);
        let secret = json!([{"name": "idp", "secretName": "idp"}]);
        add(good, json!({"config": {"tokens": tokens}, "secretFiles": secret}));
    }
    for (size, good) in [("1.5GiB", true), ("2MB", true), ("1MB", false), ("64M", false)] {
        add(good, json!({"config": {"cache": {"verdict_bytes": size}}}));
    }
    for (expiry_warning, good) in [("365d", true), ("366d", false)] {
        let config = json!({"tls": {"expiry_warning": expiry_warning}});
        add(good, json!({"tls": {"existingSecret": "a"}, "config": config}));
    }
    let ca_file = json!({"name": "AUTHMESH_CA_FILE", "value": "/run/secrets/idp/ca.crt"});
    add(true, json!({"workload": {"extraEnv": [ca_file]}}));
    all.extend(super::sections::CASES.iter().map(|case| (case.values.clone(), true)));
    all
}

#[test]
fn chart_and_node_refuse_the_same_settings() {
    let authority = Authority::new();
    let rendered = rendered();
    let content = usual(&authority);
    let root = Root::of(&rendered.shapes["presets"], &content);
    root.put_secret(&root.path("/run/secrets/idp"), &content);
    let file = root.path("/etc/authmesh/authmesh.toml");
    let cases = cases();
    assert_eq!(cases.len(), rendered.settings_refused.len());
    let mut wrong = Vec::new();
    for ((values, good), (chart, config)) in cases.iter().zip(&rendered.settings_refused) {
        fs::write(&file, root.text(config)).unwrap();
        let (is_valid, node) = output(command(tools::authmesh_binary()).args(["config", "check"]).arg(&file));
        // Here, the node can read files that are not mounted in the pod.
        let unmounted = chart
            .as_ref()
            .is_some_and(|error| error.contains("not in a mounted volume"));
        if is_valid != *good && !unmounted {
            wrong.push(format!("a node: {node}\n{values}"));
        }
        if chart.is_none() != *good {
            wrong.push(format!("the chart: {chart:?}\n{values}"));
        }
        if chart
            .as_ref()
            .is_some_and(|error| error.contains("nil pointer") || error.contains("wrong type"))
        {
            wrong.push(format!("the chart fails internally: {chart:?}\n{values}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}
