//! Which tokens pass, as what, and with which claims.

use std::collections::BTreeMap;

use authmesh_core::{OwnTokens, Policy, Rules};
use serde_json::{Value, json};

use super::{NAME, SECRET, builder, own_tokens, refresh, refresh_token, rules, start, start_default, token};
use crate::support::{START, accepted, outcome, outcome_of, refused};

#[tokio::test(start_paused = true)]
async fn the_claims_are_completed() {
    let rules = rules().named_claim("session", "/device").issued_at_claim("/nbf");
    // Rules see the claims as the application has signed them.
    let mesh = start(
        own_tokens(OwnTokens::secret(SECRET)),
        rules.claim_rule("/sub=same for all"),
    )
    .await;
    let changes = json!({"sub": "same for all", "device": 7, "jti": 9, "iat": null, "nbf": START, "aud": null});
    let verdict = accepted(&mesh, token(changes)).await;
    let expected = json!({"iss": NAME, "aud": ["orders-api"], "sub": "41", "sid": "7", "jti": "9", "iat": START,
        "user_id": 41, "device": 7, "nbf": START, "exp": START + 3600, "token_type": "access"});
    assert_eq!(verdict.claims::<Value>().unwrap(), expected);
    assert_eq!(
        (verdict.subject(), verdict.session(), verdict.issued_at()),
        (Some("41"), Some("7"), Some(START))
    );
}

#[tokio::test(start_paused = true)]
async fn a_token_that_a_sign_out_could_miss_is_rejected() {
    let mesh = start(
        own_tokens(OwnTokens::secret(SECRET)),
        rules().danger_without_issued_at(),
    )
    .await;
    for (changes, code) in [
        (json!({"user_id": null, "sub": "41"}), "missing_claim"),
        (json!({"user_id": ""}), "missing_claim"),
        (json!({"user_id": 41.0}), "wrong_claim"),
        (json!({"user_id": [41]}), "wrong_claim"),
        (json!({"sid": 1.5}), "wrong_claim"),
        (json!({"exp": START + 86_401}), "lifetime_too_long"),
    ] {
        assert_eq!(outcome(&mesh, &token(changes.clone())).await, code, "{changes}");
    }
    let error = refused(&mesh, token(json!({"iat": null}))).await.to_string();
    assert!(error.contains("iat is missing: let the issuer add it"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_token_never_goes_to_the_wrong_issuer_or_service() {
    let mesh = start_default().await;
    for (changes, code) in [
        (json!({"iss": null, "aud": null}), "verified"),
        (json!({"iss": "billing"}), "wrong_issuer"),
        (json!({"iss": NAME}), "wrong_issuer"),
        (json!({"iss": ""}), "wrong_issuer"),
        (json!({"aud": "orders-api"}), "wrong_audience"),
    ] {
        assert_eq!(outcome(&mesh, &token(changes.clone())).await, code, "{changes}");
    }
    let for_billing = mesh
        .verifier_for(policy(Rules::for_audiences(["billing-api"])))
        .unwrap();
    assert_eq!(outcome_of(&for_billing, &token(json!({}))).await, "wrong_audience");

    mesh.set_audiences([(NAME, &["billing-api".to_owned()][..])]).unwrap();
    let verdict = accepted(&mesh, token(json!({}))).await;
    assert_eq!(verdict.audiences().collect::<Vec<_>>(), ["billing-api"]);
}

fn policy(rules: Rules) -> Policy {
    Policy {
        issuers: BTreeMap::from([(NAME.to_owned(), rules)]),
        ..Policy::default()
    }
}

#[tokio::test(start_paused = true)]
async fn no_other_token_passes_as_an_access_token() {
    let mesh = start_default().await;
    let reset_token = token(json!({"token_type": "reset"}));
    assert_eq!(refresh(&mesh, &refresh_token()).await, "refreshed");
    let other_policy = mesh.verifier_for(policy(Rules::for_audiences(["orders-api"]))).unwrap();
    for verifier in [mesh.verifier(), other_policy] {
        verifier.verify(token(json!({}))).await.unwrap();
        assert_eq!(outcome_of(&verifier, &refresh_token()).await, "wrong_type");
        assert_eq!(outcome_of(&verifier, &reset_token).await, "wrong_claim");
    }

    let careless = OwnTokens::secret(SECRET).omits_issuer().signs_only_access_tokens();
    let mesh = start(careless, Rules::danger_any_audience()).await;
    for (changes, code) in [
        (json!({"sub": 41}), "verified"),
        (json!({"sub": 41, "token_type": "refresh"}), "wrong_type"),
        (json!({"sub": 41, "type": "Refresh"}), "wrong_type"),
    ] {
        assert_eq!(outcome(&mesh, &token(changes.clone())).await, code, "{changes}");
        assert_eq!(refresh(&mesh, &token(changes)).await, "wrong_type");
    }
}

#[tokio::test(start_paused = true)]
async fn no_other_token_passes_as_a_refresh_token() {
    let mesh = start_default().await;
    assert_eq!(outcome(&mesh, &token(json!({}))).await, "verified");
    for (changes, code) in [
        (json!({}), "wrong_type"),
        (json!({"token_type": "reset"}), "wrong_claim"),
        (json!({"token_type": "refresh", "user_id": null}), "missing_claim"),
        (
            json!({"token_type": "refresh", "exp": START + 86_401}),
            "lifetime_too_long",
        ),
    ] {
        assert_eq!(refresh(&mesh, &token(changes.clone())).await, code, "{changes}");
    }

    let overlapping = OwnTokens::secret(SECRET).omits_issuer().omits_audience();
    let mesh = start(overlapping.refresh_rule("/device"), rules()).await;
    let ambiguous = token(json!({"device": 1}));
    assert_eq!(outcome(&mesh, &ambiguous).await, "wrong_type");
    assert_eq!(refresh(&mesh, &ambiguous).await, "wrong_type");
}

#[tokio::test(start_paused = true)]
async fn ambiguous_settings_fail_the_start() {
    let secret = || OwnTokens::secret(SECRET);
    let plain = || Rules::for_audiences(["orders-api"]);
    let only_refresh_rules = secret().signs_only_access_tokens().refresh_rule("/a");
    let second_without_iss = builder().own_tokens("billing", secret().omits_issuer(), rules());
    for (builder, setting) in [
        (builder().own_tokens(NAME, secret(), plain()), "own_tokens"),
        (builder().own_tokens(NAME, only_refresh_rules, plain()), "refresh_rule"),
        (
            builder().own_tokens(NAME, secret().refresh_rule("a"), rules()),
            "refresh_rule",
        ),
        (
            builder().own_tokens(NAME, secret(), rules().named_claim("tenant", "/sub/org")),
            "named_claim",
        ),
        (
            builder().own_tokens(NAME, secret(), rules().named_claim("username", "/sub")),
            "named_claim",
        ),
        (
            second_without_iss.own_tokens(NAME, secret().omits_issuer(), rules()),
            "omits_issuer",
        ),
    ] {
        assert_eq!(builder.start().await.unwrap_err().setting, setting);
    }
}
