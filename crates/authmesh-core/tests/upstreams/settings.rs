//! Contradictory settings are refused with the reason, before anything runs.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::FixedKeys;
use authmesh_core::{BuildError, Namespace, Rules, UpstreamRules};

use crate::support::policy;
use crate::upstreams::provider::{ISSUER, Provider, SECOND, UpstreamSetup, jws_only_rules, rules, rules_with};

async fn refusal(rules: UpstreamRules) -> Option<BuildError> {
    let setup = UpstreamSetup::new();
    let builder = setup.builder("a").upstream(ISSUER, Provider::new() as _, rules);
    builder.start().await.err()
}

#[tokio::test(start_paused = true)]
async fn contradictory_settings_are_refused_with_the_reason() {
    type Change = fn(&mut UpstreamRules);
    let hour = 3600 * SECOND;
    assert_eq!(refusal(rules()).await, None);
    assert_eq!(refusal(rules_with(|rules| rules.stale_for = 3600 * SECOND)).await, None);
    assert_eq!(refusal(rules().danger_stale_for(24 * hour)).await, None);
    let bad: [(&str, Change); 16] = [
        ("lifetime", |rules| rules.lifetime = Duration::ZERO),
        ("lifetime", |rules| rules.lifetime = 86_401 * SECOND),
        ("inactive_lifetime", |rules| rules.inactive_lifetime = 61 * SECOND),
        ("inactive_cap", |rules| rules.inactive_cap = 0),
        ("stale_for", |rules| rules.stale_for = 3601 * SECOND),
        ("stale_for", |rules| {
            *rules = rules.clone().danger_stale_for(86_401 * SECOND)
        }),
        ("soft_timeout", |rules| rules.soft_timeout = rules.hard_timeout),
        ("soft_timeout", |rules| rules.soft_timeout = 2 * rules.hard_timeout),
        ("hard_timeout", |rules| rules.hard_timeout = Duration::ZERO),
        ("hard_timeout", |rules| rules.hard_timeout = 61 * SECOND),
        ("calls", |rules| rules.calls = 0),
        ("calls", |rules| rules.reserved_calls = 0),
        ("queue", |rules| rules.queue = 65_537),
        ("failures", |rules| rules.failures = 0),
        ("backoff_floor", |rules| rules.backoff_floor = 31 * SECOND),
        ("backoff_ceiling", |rules| rules.backoff_ceiling = 601 * SECOND),
    ];
    for (n, (setting, change)) in bad.into_iter().enumerate() {
        let error = refusal(rules_with(change)).await.unwrap();
        assert_eq!(error.setting, setting, "{n}: {error}");
        assert!(error.problem.contains(ISSUER), "{error}");
        assert!(error.problem.len() > ISSUER.len() + 10, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_policy_sends_opaque_tokens_to_one_issuer() {
    let setup = UpstreamSetup::new();
    let second = "https://second.test";
    let both = |of_second| {
        let builder = setup.builder("a").upstream(ISSUER, Provider::new() as _, rules());
        builder
            .upstream(second, Provider::named("second") as _, of_second)
            .start()
    };
    let error = both(rules_with(|rules| rules.stale_for = SECOND)).await.unwrap_err();
    let names_both = error.problem.contains(ISSUER) && error.problem.contains(second);
    assert_eq!(error.setting, "opaque", "{error}");
    assert!(names_both, "{error}");

    let keys = Arc::new(FixedKeys::new("{\"keys\":[]}"));
    let api = Rules::for_audiences(["api"]);
    let signed = setup
        .builder("a")
        .issuer(ISSUER, keys.clone() as _, api.clone().opaque(true));
    assert_eq!(signed.start().await.unwrap_err().setting, "opaque");
    let twice = setup.builder("a").issuer(ISSUER, keys as _, api);
    let twice = twice.upstream(ISSUER, Provider::new() as _, rules());
    assert_eq!(twice.start().await.unwrap_err().setting, "upstream");

    // Two issuers in separate policies are fine.
    let mesh = both(jws_only_rules()).await.unwrap();
    mesh.verifier_for(policy(second, rules().tokens)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_sdks_own_namespaces_cannot_be_declared() {
    let (_, mesh) = UpstreamSetup::with_node().await;
    for name in [
        "authmesh/upstream",
        "authmesh/verdict",
        "authmesh-tokens/owners",
        "authmesh-tokens/",
    ] {
        let refused = mesh.cache::<String>(Namespace::new(name)).unwrap_err();
        assert_eq!(refused.setting, "namespace", "{name}");
    }
    for name in [
        "authmesh-orders",
        "authmesh-tokens",
        "authmesh-tokens2/owners",
        "authmesh",
    ] {
        mesh.cache::<String>(Namespace::new(name)).unwrap();
    }
}
