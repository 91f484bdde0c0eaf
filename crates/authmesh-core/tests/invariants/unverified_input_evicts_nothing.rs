//! Invariant 7: unverified input evicts no verified entry, makes no revocation, and causes only a budgeted number of
//! upstream calls.

use authmesh_core::{KeyPolicy, RevokeError, Token, VerifyError};
use authmesh_test_support::rng::Rng;
use authmesh_testkit::forge::with_broken_signature;
use serde_json::json;

use crate::support::{all_accepted, assert_all_hit, builder, join, manual_clock_cluster, user_tokens};

const GOOD: usize = 100;
const BAD: usize = 20_000;

fn random_text(rng: &mut Rng, length: usize) -> String {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_..";
    (0..length).map(|_| char::from(*rng.choose(ALPHABET))).collect()
}

/// Fetches for unknown `kid`s have a budget, a token that fails its check changes no cached verdict, and `revoke`
/// checks the token first.
#[tokio::test]
async fn a_flood_of_bad_tokens_changes_nothing() {
    let (_, cluster, issuer) = manual_clock_cluster();
    // Room for the good ones and a few more.
    let mesh = join(builder("a", &issuer).verdict_bytes(256 << 10), &cluster).await;
    let good = user_tokens(&issuer, GOOD);
    all_accepted(&mesh, &good).await;
    assert_all_hit(&mesh, &good).await;
    let fetches = issuer.requests();

    let mut rng = Rng::new(1, &[]);
    let claims = issuer.claims(json!({}));
    let template = issuer.token_with(json!({}));
    let (input, _) = template.rsplit_once('.').unwrap();
    let unsigned = "A".repeat(86);
    for n in 0..BAD {
        let bad = match n % 4 {
            0 => random_text(&mut rng, 300),
            1 => format!(
                "{input}.{}{}",
                &unsigned[..80],
                random_text(&mut rng, 6).replace('.', "A")
            ),
            2 => {
                let kid = format!("k-{}", rng.next_u64());
                with_broken_signature(&issuer.sign(json!({"kid": kid}), &claims))
            }
            _ => issuer.sign(json!({"alg": "none"}), &claims),
        };
        let error = mesh.verifier().verify(&bad).await.unwrap_err();
        let expected = match n % 4 {
            0 => matches!(error, VerifyError::Malformed(_)),
            1 => matches!(error, VerifyError::BadSignature | VerifyError::Malformed(_)),
            2 => matches!(error, VerifyError::UnknownKey | VerifyError::CouldNotAsk { .. }),
            _ => matches!(error, VerifyError::Unsupported(_)),
        };
        assert!(expected, "{n}: {error:?}");
        if n % 999 == 0 {
            assert!(matches!(mesh.revoke(Token::new(bad)).await, Err(RevokeError::Token(_))));
        }
    }

    let budget = u64::from(KeyPolicy::default().unknown_kid_burst);
    let caused = issuer.requests() - fetches;
    assert!((1..=budget).contains(&caused), "{caused} fetches");
    assert_all_hit(&mesh, &good).await;
    let stats = mesh.stats();
    assert_eq!((stats.revocations(), stats.outbox, stats.verdicts), (0, 0, GOOD as u64));
}
