//! A token that is bound to a key or a certificate is verified and cached like any other, but its sender proves
//! possession on every call. A cached verdict never replaces the proof.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::clock::ManualClock;
use authmesh_core::possession::{DpopRules, Presentation, ProofError, ProofMemory, RequestProof, RequestUri, Scheme};
use authmesh_core::{AuthMesh, Builder, CommitState, Fault, Outcome, Policy, Rules, Token, Verifier, VerifyError};
use serde_json::{Value, json};

use crate::support::{
    Holder, Request, START, TestIssuer, builder, eventually, manual_clock, manual_clock_cluster, node, policy, refused,
    with_malleated_signature,
};

const URI: &str = "https://api.example.com/orders";

struct BoundToken {
    issuer: TestIssuer,
    clock: Arc<ManualClock>,
    mesh: AuthMesh,
    holder: Holder,
    token: String,
}

async fn setup() -> BoundToken {
    world_of(Holder::new(), |builder| builder).await
}

async fn world_of(holder: Holder, change: impl FnOnce(Builder) -> Builder) -> BoundToken {
    let clock = manual_clock();
    let issuer = TestIssuer::at(clock.clone());
    let mesh = change(builder("a", &issuer)).start().await.unwrap();
    let token = issuer.token_with(json!({ "cnf": holder.cnf() }));
    BoundToken {
        issuer,
        clock,
        mesh,
        holder,
        token,
    }
}

fn invalid(error: ProofError) -> VerifyError {
    VerifyError::InvalidDpopProof(error)
}

/// The request that proofs are for. Each proof has its own `jti`.
fn request<'a>(token: &'a str, at: u64, jti: &'a str) -> Request<'a> {
    Request {
        token,
        method: "POST",
        uri: URI,
        at,
        jti,
    }
}

/// A token with a proof, in that request.
fn presented<'a, P: AsRef<[u8]> + ?Sized>(token: &'a str, proof: &'a P) -> Presentation<'a> {
    let presentation = Presentation::new(token, Scheme::Dpop).proofs([proof]);
    presentation.request("POST", RequestUri::absolute(URI))
}

impl BoundToken {
    fn request<'a>(&'a self, jti: &'a str) -> Request<'a> {
        request(&self.token, self.issuer.now(), jti)
    }

    fn proof(&self, jti: &str) -> String {
        self.holder.proof(&self.request(jti))
    }

    /// A proof for another token.
    fn proof_of(&self, holder: &Holder, token: &str, jti: &str) -> String {
        holder.proof(&request(token, self.issuer.now(), jti))
    }

    fn presentation<'a>(&'a self, proof: &'a str) -> Presentation<'a> {
        presented(&self.token, proof)
    }

    async fn present(&self, proof: &str) -> Result<Outcome, VerifyError> {
        self.present_token(&self.token, proof).await
    }

    async fn present_token(&self, token: &str, proof: &str) -> Result<Outcome, VerifyError> {
        let answer = self.mesh.verifier().verify_with_proof(&presented(token, proof)).await?;
        Ok(answer.outcome)
    }

    /// Presents a proof with something wrong in it.
    async fn present_with(&self, jti: &str, header: Value, claims: Value) -> Result<Outcome, VerifyError> {
        self.present(&self.holder.proof_with(&self.request(jti), header, claims))
            .await
    }

    /// Brings the token into memory, so that every later answer is a hit.
    async fn warm(&self) {
        eventually("the token is in memory", || async {
            let proof = self.proof(&format!("warm {}", unique_number()));
            self.present(&proof).await.unwrap() == Outcome::Hit
        })
        .await;
    }

    fn verifier(&self, rules: Rules, dpop: DpopRules) -> Verifier {
        let policy = policy(self.issuer.url(), rules);
        self.mesh.verifier_for(Policy { dpop, ..policy }).unwrap()
    }
}

fn unique_number() -> u64 {
    use std::sync::atomic::{AtomicU64, Ordering};
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

#[tokio::test]
async fn the_holder_of_the_key_is_accepted() {
    for holder in [Holder::new(), Holder::ed25519()] {
        let setup = world_of(holder, |builder| builder).await;
        assert_eq!(setup.present(&setup.proof("1")).await, Ok(Outcome::Verified));
        setup.warm().await;
        let proof = setup.proof("2");
        let hit = setup.mesh.verifier().try_hit_presented(&setup.presentation(&proof));
        let verdict = hit.unwrap().unwrap().verdict;
        assert!(verdict.binding().unwrap().jkt().is_some());
        assert!(setup.mesh.stats().counts.possession_proven >= 3);
    }
}

/// The first call verifies the token, and later ones find its verdict in memory.
#[tokio::test]
async fn a_bound_token_is_refused_as_a_bearer_token() {
    let setup = setup().await;
    let verifier = setup.mesh.verifier();
    for round in 0..3 {
        assert_eq!(verifier.verify(&setup.token).await.unwrap_err(), VerifyError::Bound);
        assert_eq!(
            verifier.verify_detailed(&setup.token).await.unwrap_err(),
            VerifyError::Bound
        );
        if let Some(hit) = verifier.try_hit(&setup.token) {
            assert_eq!(hit.unwrap_err(), VerifyError::Bound);
        } else {
            assert_eq!(round, 0);
        }
        // A valid proof does not help: the scheme has to be DPoP (RFC 9449 section 7.2).
        let proof = setup.proof("bearer");
        let bearer = Presentation::bearer(&setup.token).proofs([&proof]);
        let bearer = bearer.request("POST", RequestUri::absolute(URI));
        let refused = verifier.verify_with_proof(&bearer).await.unwrap_err();
        assert_eq!(refused, VerifyError::Bound);
        setup.warm().await;
    }
}

#[tokio::test]
async fn an_unbound_token_is_refused_with_the_dpop_scheme() {
    let setup = setup().await;
    let token = setup.issuer.token_with(json!({}));
    for _ in 0..2 {
        let proof = setup.proof_of(&setup.holder, &token, "1");
        assert_eq!(setup.present_token(&token, &proof).await, Err(VerifyError::NotBound));
        setup.mesh.verifier().verify(&token).await.unwrap();
    }
    let strict = setup.verifier(setup.issuer.rules().require_bound(), DpopRules::default());
    assert_eq!(strict.verify(&token).await.unwrap_err(), VerifyError::NotBound);
    let proof = setup.proof("2");
    strict.verify_with_proof(&setup.presentation(&proof)).await.unwrap();
}

/// Each case runs without and with a verdict in memory.
#[tokio::test]
async fn a_proof_must_match_its_request_token_and_key() {
    for from_memory in [false, true] {
        let setup = setup().await;
        if from_memory {
            setup.warm().await;
        }
        let none = json!({});
        let other = Holder::new();
        let refused = |header: Value, claims: Value| {
            let setup = &setup;
            async move { setup.present_with("1", header, claims).await.unwrap_err() }
        };
        for (claims, error) in [
            (json!({"htm": "GET"}), ProofError::WrongMethod),
            (json!({"htm": "post"}), ProofError::WrongMethod),
            (json!({"htu": "https://api.example.com/refunds"}), ProofError::WrongUri),
            (json!({"htu": "http://api.example.com/orders"}), ProofError::WrongUri),
            (json!({"htu": "/orders"}), ProofError::InvalidClaim("htu")),
            (
                json!({"ath": "fUHyO2r2Z3DZ53EsNrWBb0xWXoaNy59IiKCAqksmQEo"}),
                ProofError::WrongToken,
            ),
            (json!({"ath": null}), ProofError::MissingClaim("ath")),
            (json!({"jti": null}), ProofError::MissingClaim("jti")),
            (json!({"jti": ""}), ProofError::InvalidClaim("jti")),
            (json!({"jti": "x".repeat(257)}), ProofError::InvalidClaim("jti")),
            (json!({"jti": 7}), ProofError::InvalidClaim("jti")),
            (json!({"htm": null}), ProofError::MissingClaim("htm")),
            (json!({"htu": ["x"]}), ProofError::InvalidClaim("htu")),
            (json!({"iat": null}), ProofError::MissingClaim("iat")),
            (json!({"iat": "now"}), ProofError::InvalidClaim("iat")),
            (json!({"nonce": 7}), ProofError::InvalidClaim("nonce")),
            (
                json!({"iat": START - 61}),
                ProofError::TooOld {
                    ago: Duration::from_secs(61),
                },
            ),
            (
                json!({"iat": START + 31}),
                ProofError::Early {
                    ahead: Duration::from_secs(31),
                },
            ),
        ] {
            assert_eq!(refused(none.clone(), claims.clone()).await, invalid(error), "{claims}");
        }
        for typ in [json!("JWT"), json!("at+jwt"), Value::Null] {
            let refused = refused(json!({ "typ": typ }), none.clone()).await;
            assert_eq!(refused, invalid(ProofError::WrongType));
        }
        let mut with_private = setup.holder.jwk();
        with_private["d"] = json!("AA");
        for (jwk, error) in [
            (other.jwk(), ProofError::WrongKey),
            (with_private, ProofError::PrivateKey),
            (json!({"kty": "oct", "k": "AA"}), ProofError::BadKey("it is symmetric")),
            (Value::Null, ProofError::BadKey("it is missing")),
        ] {
            assert_eq!(refused(json!({ "jwk": jwk }), none.clone()).await, invalid(error));
        }
        for alg in ["none", "HS256"] {
            let refused = refused(json!({ "alg": alg }), none.clone()).await;
            assert!(matches!(
                refused,
                VerifyError::InvalidDpopProof(ProofError::Unsupported(_))
            ));
        }
        // A proof of another key, and one that names the right key without having it.
        let foreign = other.proof(&setup.request("1"));
        assert_eq!(setup.present(&foreign).await, Err(invalid(ProofError::WrongKey)));
        let forged = other.proof_with(&setup.request("1"), json!({"jwk": setup.holder.jwk()}), none.clone());
        assert_eq!(setup.present(&forged).await, Err(invalid(ProofError::BadSignature)));
        // None of them has used up the `jti`.
        setup.present_with("1", none, json!({"jti": "1"})).await.unwrap();
    }
}

#[tokio::test]
async fn a_bound_token_needs_one_proof_and_a_known_request() {
    let setup = setup().await;
    let verifier = setup.mesh.verifier();
    let proof = setup.proof("1");
    let plain = Presentation::new(&setup.token, Scheme::Dpop);
    let uri = RequestUri::absolute(URI);
    for _ in 0..2 {
        for (presentation, error) in [
            (plain.request("POST", uri), ProofError::Missing),
            (plain.request("POST", uri).proofs([&proof, &proof]), ProofError::Several),
            (
                plain.request("POST", uri).proofs([""]),
                ProofError::Malformed("it does not have three dot-separated parts"),
            ),
            (plain.proofs([&proof]), ProofError::UnknownRequest),
            (
                plain.proofs([&proof]).request("POST", RequestUri::absolute("/orders")),
                ProofError::UnknownRequest,
            ),
        ] {
            let refused = verifier.verify_with_proof(&presentation).await.unwrap_err();
            assert_eq!(refused, invalid(error), "{presentation:?}");
            assert_eq!((refused.fault(), refused.code()), (Fault::Token, "invalid_dpop_proof"));
        }
        setup.warm().await;
    }
    // The URI comes in parts and with a query, and the token from a place without a scheme, such as a cookie.
    let parts = RequestUri::from_parts("https", "API.example.com:443", "/orders?page=2");
    let unnamed = Presentation::new(&setup.token, Scheme::Unnamed).proofs([&proof]);
    let unnamed = unnamed.request("POST", parts);
    verifier.verify_with_proof(&unnamed).await.unwrap();
}

#[tokio::test]
async fn a_proof_with_a_flipped_bit_is_refused() {
    let setup = setup().await;
    setup.warm().await;
    let good = setup.proof("1").into_bytes();
    let verifier = setup.mesh.verifier();
    for bit in 0..good.len() * 8 {
        let mut corrupted = good.clone();
        corrupted[bit / 8] ^= 1 << (bit % 8);
        let refused = verifier.verify_with_proof(&presented(&setup.token, &corrupted)).await;
        assert!(refused.is_err(), "bit {bit}");
    }
    setup.present(std::str::from_utf8(&good).unwrap()).await.unwrap();
}

#[tokio::test]
async fn a_proof_is_accepted_once() {
    let setup = setup().await;
    let proof = setup.proof("1");
    setup.present(&proof).await.unwrap();
    let replayed = invalid(ProofError::Replayed);
    for step in [0, 1, 59, 1, 300] {
        setup.clock.advance(Duration::from_secs(step));
        let refused = setup.present(&proof).await.unwrap_err();
        let old = matches!(refused, VerifyError::InvalidDpopProof(ProofError::TooOld { .. }));
        assert!(old || refused == replayed, "{refused}");
    }
    // The same proof with another signature is still the same proof.
    let again = setup.proof("2");
    setup.present(&again).await.unwrap();
    assert_eq!(
        setup.present(&with_malleated_signature(&again)).await.unwrap_err(),
        replayed
    );
    let resigned = setup.proof("2");
    assert_ne!(resigned, again);
    assert_eq!(setup.present(&resigned).await.unwrap_err(), replayed);
    // A `jti` counts for one holder only.
    let other = Holder::new();
    let token = setup.issuer.token_with(json!({ "cnf": other.cnf() }));
    let proof = setup.proof_of(&other, &token, "2");
    setup.present_token(&token, &proof).await.unwrap();
    assert!(setup.mesh.stats().counts.possession_replayed >= 4);
}

/// Two layers and a handler may check the proof of their common request. In another request it is a replay.
#[tokio::test]
async fn one_request_may_check_its_proof_repeatedly() {
    let setup = setup().await;
    let request = RequestProof::new();
    let proof = setup.proof("1");
    let verifier = setup.mesh.verifier();
    let presentation = setup.presentation(&proof).request_proof(&request);
    verifier.verify_with_proof(&presentation).await.unwrap();
    let fresh = verifier.clone().max_age(Duration::ZERO);
    fresh.verify_with_proof(&presentation).await.unwrap();
    let replayed = invalid(ProofError::Replayed);
    let other = RequestProof::new();
    for elsewhere in [
        setup.presentation(&proof),
        setup.presentation(&proof).request_proof(&other),
    ] {
        assert_eq!(verifier.verify_with_proof(&elsewhere).await.unwrap_err(), replayed);
    }
    // Each check is a full one.
    let moved = presentation.request("DELETE", RequestUri::absolute(URI));
    let refused = verifier.verify_with_proof(&moved).await.unwrap_err();
    assert_eq!(refused, invalid(ProofError::WrongMethod));
}

/// A full memory refuses new proofs rather than forget old ones, and each client has a limited share of it.
#[tokio::test]
async fn one_client_cannot_fill_the_replay_cache() {
    let memory = ProofMemory {
        proofs: 6,
        of_one_key: 4,
    };
    let setup = world_of(Holder::new(), |builder| builder.proof_memory(memory)).await;
    let proofs: Vec<String> = (0..5).map(|n| setup.proof(&n.to_string())).collect();
    for proof in &proofs[..4] {
        setup.present(proof).await.unwrap();
    }
    let refused = setup.present(&proofs[4]).await.unwrap_err();
    assert_eq!((refused.code(), refused.fault()), ("too_many_proofs", Fault::Service));
    assert!(refused.retry_after().unwrap() > Duration::ZERO);
    for proof in &proofs[..4] {
        assert_eq!(setup.present(proof).await.unwrap_err(), invalid(ProofError::Replayed));
    }
    // Another client is not affected, and garbage takes no room.
    let other = Holder::new();
    let token = setup.issuer.token_with(json!({ "cnf": other.cnf() }));
    for n in 0..20 {
        let proof = setup.proof_of(&Holder::new(), &token, &n.to_string());
        setup.present_token(&token, &proof).await.unwrap_err();
    }
    let proof = setup.proof_of(&other, &token, "1");
    setup.present_token(&token, &proof).await.unwrap();
    // Old proofs make room again.
    setup.clock.advance(Duration::from_secs(190));
    setup.present(&setup.proof("later")).await.unwrap();
}

#[tokio::test]
async fn a_policy_can_demand_a_nonce_of_any_node() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let mut demanding = policy(issuer.url(), issuer.rules());
    demanding.dpop.require_nonce = true;
    let a = node("a", &cluster, &issuer).await;
    let b = node("b", &cluster, &issuer).await;
    let [a, b] = [&a, &b].map(|mesh| mesh.verifier_for(demanding.clone()).unwrap());
    let holder = Holder::new();
    let token = issuer.token_with(json!({ "cnf": holder.cnf() }));
    let present = async |verifier: &Verifier, claims: Value| {
        let jti = unique_number().to_string();
        let proof = holder.proof_with(&request(&token, issuer.now(), &jti), json!({}), claims);
        verifier.verify_with_proof(&presented(&token, &proof)).await.map(drop)
    };
    let demanded = |result: Result<(), VerifyError>| match result {
        Err(VerifyError::UseDpopNonce { nonce }) => nonce,
        other => panic!("{other:?}"),
    };
    let nonce = demanded(present(&a, json!({})).await);
    assert_eq!(a.dpop_nonce(), Some(nonce.clone()));
    assert_eq!(demanded(present(&a, json!({"nonce": "made up"})).await), nonce);
    present(&a, json!({ "nonce": nonce })).await.unwrap();
    present(&b, json!({ "nonce": nonce })).await.unwrap();
    clock.advance(Duration::from_secs(180));
    let newer = demanded(present(&b, json!({ "nonce": nonce })).await);
    assert_ne!(newer, nonce);
    present(&a, json!({ "nonce": newer })).await.unwrap();
}

#[tokio::test]
async fn a_certificate_is_compared_on_every_call() {
    let setup = setup().await;
    let thumbprint = "A4DtL2JmUMhAsvJj5tKyn64SqzmuXbMrJa0n761y5v0";
    let sha256: [u8; 32] = {
        use base64::Engine as _;
        let decoded = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(thumbprint);
        decoded.unwrap().try_into().unwrap()
    };
    let token = setup.issuer.token_with(json!({"cnf": {"x5t#S256": thumbprint}}));
    let verifier = setup.mesh.verifier();
    let bearer = Presentation::bearer(&token);
    for _ in 0..3 {
        let none = verifier.verify_with_proof(&bearer).await.unwrap_err();
        assert_eq!(none, VerifyError::CertificateMismatch("the connection has none"));
        assert_eq!(verifier.verify(&token).await.unwrap_err(), none);
        let other = bearer.certificate([7; 32]);
        let other = verifier.verify_with_proof(&other).await.unwrap_err();
        let mismatch = VerifyError::CertificateMismatch("the connection has a different one");
        assert_eq!(other, mismatch);
        let own = bearer.certificate(sha256);
        verifier.verify_with_proof(&own).await.unwrap();
        // The token is bound, but not to a key.
        let dpop = Presentation::new(&token, Scheme::Dpop).certificate(sha256);
        let refused = verifier.verify_with_proof(&dpop).await.unwrap_err();
        assert_eq!(refused, VerifyError::NotBound);
    }
    // A token that is bound to both needs both.
    let mut cnf = setup.holder.cnf();
    cnf["x5t#S256"] = json!(thumbprint);
    let token = setup.issuer.token_with(json!({ "cnf": cnf }));
    let proof = setup.proof_of(&setup.holder, &token, "both");
    let plain = Presentation::new(&token, Scheme::Dpop).request("POST", RequestUri::absolute(URI));
    let proven = plain.proofs([&proof]);
    let refused = verifier.verify_with_proof(&proven).await.unwrap_err();
    assert_eq!(refused, VerifyError::CertificateMismatch("the connection has none"));
    let refused = verifier
        .verify_with_proof(&plain.certificate(sha256))
        .await
        .unwrap_err();
    assert_eq!(refused, invalid(ProofError::Missing));
    verifier.verify_with_proof(&proven.certificate(sha256)).await.unwrap();
}

#[tokio::test]
async fn revoking_or_explaining_a_token_needs_no_proof() {
    let setup = setup().await;
    let explained = setup.mesh.verifier().explain(&setup.token).await;
    let binding = explained.binding.unwrap();
    assert_eq!(binding.jkt.unwrap(), setup.holder.cnf()["jkt"].as_str().unwrap());
    assert!(explained.reason.contains("proof"), "{}", explained.reason);
    setup.warm().await;
    let receipt = setup.mesh.revoke(Token::new(setup.token.clone())).await.unwrap();
    assert_eq!(receipt.state, CommitState::Committed);
    let refused = setup.present(&setup.proof("after")).await.unwrap_err();
    assert_eq!(refused.code(), "revoked");
}

#[tokio::test]
async fn the_token_is_checked_before_its_proof() {
    let setup = setup().await;
    setup.warm().await;
    setup.clock.advance(Duration::from_secs(3600));
    let refused = setup.present("garbage").await.unwrap_err();
    assert_eq!(refused.code(), "expired");
}

#[tokio::test]
async fn only_a_danger_rule_accepts_a_bound_token_as_bearer() {
    let setup = setup().await;
    let lax = setup.verifier(setup.issuer.rules().danger_bound_as_bearer(), DpopRules::default());
    for _ in 0..2 {
        let verdict = lax.verify(&setup.token).await.unwrap();
        assert!(verdict.binding().is_some());
        assert_eq!(refused(&setup.mesh, &setup.token).await, VerifyError::Bound);
        // A caller that uses the DPoP scheme still needs a valid proof.
        let error = lax.verify_with_proof(&setup.presentation("garbage")).await.unwrap_err();
        assert_eq!(error.code(), "invalid_dpop_proof");
    }
    let mut off = DpopRules::default();
    off.accepted = false;
    let off = setup.verifier(setup.issuer.rules(), off);
    let proof = setup.proof("off");
    let bound = off.verify_with_proof(&setup.presentation(&proof)).await.unwrap_err();
    assert_eq!(bound, VerifyError::Bound);
}
