use std::time::Duration;

use authmesh_proto::crypto::{KeyRing, ServerNonces};
use authmesh_proto::time::{Moment, Now};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::proof::{ExpectedProof, Proof};
use super::replay::ReplayError;
use super::*;
use crate::base::error::VerifyError;
use crate::jose::{Algorithm, AlgorithmSet, base64url};

/// RFC 9449, figures 12 and 13: the proof of a request for a protected resource, its token, and the thumbprint of its
/// key.
const PROOF: &str = "eyJ0eXAiOiJkcG9wK2p3dCIsImFsZyI6IkVTMjU2IiwiandrIjp7Imt0eSI6IkVDIiwieCI6Imw4dEZyaHgtMzR0VjNoUklDUkRZ\
                     OXpDa0RscEJoRjQyVVFVZldWQVdCRnMiLCJ5IjoiOVZFNGpmX09rX282NHpiVFRsY3VOSmFqSG10NnY5VERWclUwQ2R2R1JEQSIs\
                     ImNydiI6IlAtMjU2In19.eyJqdGkiOiJlMWozVl9iS2ljOC1MQUVCIiwiaHRtIjoiR0VUIiwiaHR1IjoiaHR0cHM6Ly9yZXNvdXJj\
                     ZS5leGFtcGxlLm9yZy9wcm90ZWN0ZWRyZXNvdXJjZSIsImlhdCI6MTU2MjI2MjYxOCwiYXRoIjoiZlVIeU8ycjJaM0RaNTNFc05y\
                     V0JiMHhXWG9hTnk1OUlpS0NBcWtzbVFFbyJ9.2oW9RP35yRqzhrtNP86L-Ey71EOptxRimPPToA1plemAgR6pxHF8y6-yqyVnmcw6\
                     Fy1dqd-jfxSYoMxhAJpLjA";
const TOKEN: &str = "Kz~8mXK1EalYznwH-LC-1fBAo.4Ljp~zsPE_NeO.gxU";
const JKT: &str = "0ZcOCORZNYy-DWpqq30jZyJGHTN0d2HglBV3uiguA4I";
const URI: &str = "https://resource.example.org/protectedresource";
const IAT: u64 = 1_562_262_618;
/// RFC 9449, figure 2: a proof of the same key for a token endpoint, without a token.
const TOKENLESS: &str = "eyJ0eXAiOiJkcG9wK2p3dCIsImFsZyI6IkVTMjU2IiwiandrIjp7Imt0eSI6IkVDIiwieCI6Imw4dEZyaHgtMzR0VjNoUklDUkRZ\
                         OXpDa0RscEJoRjQyVVFVZldWQVdCRnMiLCJ5IjoiOVZFNGpmX09rX282NHpiVFRsY3VOSmFqSG10NnY5VERWclUwQ2R2R1JEQSIs\
                         ImNydiI6IlAtMjU2In19.eyJqdGkiOiItQndDM0VTYzZhY2MybFRjIiwiaHRtIjoiUE9TVCIsImh0dSI6Imh0dHBzOi8vc2VydmVy\
                         LmV4YW1wbGUuY29tL3Rva2VuIiwiaWF0IjoxNTYyMjYyNjE2fQ.2-GxA6T8lP4vfrg8v-FdWP0A0zdrj8igiMLvqRMUvwnQg4PtFL\
                         bdLXiOSsX0x7NVY-FNyJK70nfbV37xRZT3Lg";

/// What a proof must match.
struct Case {
    token: &'static str,
    request: Option<(&'static str, &'static str)>,
    jkt: [u8; 32],
    rules: DpopRules,
    now: u64,
}

fn rfc() -> Case {
    Case {
        token: TOKEN,
        request: Some(("GET", URI)),
        jkt: thumbprint(JKT),
        rules: DpopRules::default(),
        now: IAT,
    }
}

fn thumbprint(text: &str) -> [u8; 32] {
    base64url::decode(text.as_bytes()).unwrap().try_into().unwrap()
}

impl Case {
    fn check(&self, proof: impl AsRef<[u8]>) -> Result<Proof, ProofError> {
        let expected = ExpectedProof {
            token: self.token.as_bytes(),
            request: self.request.map(|(method, uri)| (method, RequestUri::absolute(uri))),
            jkt: &self.jkt,
            rules: &self.rules,
            max_skew: Duration::from_secs(30),
            now: self.now,
        };
        super::proof::check(proof.as_ref(), &expected)
    }
}

#[test]
fn the_proof_of_rfc_9449_is_valid() {
    let proof = rfc().check(PROOF).unwrap();
    assert_eq!((proof.issued_at, proof.nonce), (IAT, None));
    let uri = "HTTPS://resource.EXAMPLE.org:443/x/../protected%72esource?page=2#top";
    let request = Some(("GET", uri));
    assert_eq!(Case { request, ..rfc() }.check(PROOF).unwrap().id, proof.id);
}

/// The method, the URI, the token and the key all have to match.
#[test]
fn a_proof_for_anything_else_is_refused() {
    let refused = |case: Case| case.check(PROOF).unwrap_err();
    for method in ["POST", "get", "GET ", ""] {
        let request = Some((method, URI));
        let refused = refused(Case { request, ..rfc() });
        assert_eq!(refused, ProofError::WrongMethod, "{method:?}");
    }
    for uri in [
        "http://resource.example.org/protectedresource",
        "https://resource.example.org:8443/protectedresource",
        "https://other.example.org/protectedresource",
        "https://resource.example.org/protectedresource/",
        "https://resource.example.org/ProtectedResource",
        "https://resource.example.org/",
    ] {
        let request = Some(("GET", uri));
        assert_eq!(refused(Case { request, ..rfc() }), ProofError::WrongUri, "{uri}");
    }
    for request in [None, Some(("GET", "/protectedresource"))] {
        assert_eq!(refused(Case { request, ..rfc() }), ProofError::UnknownRequest);
    }
    let token = "Kz~8mXK1EalYznwH-LC-1fBAo.4Ljp~zsPE_NeO.gxV";
    assert_eq!(refused(Case { token, ..rfc() }), ProofError::WrongToken);
    for bit in 0..256 {
        let mut jkt = thumbprint(JKT);
        jkt[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(refused(Case { jkt, ..rfc() }), ProofError::WrongKey);
    }
    let rules = DpopRules {
        algorithms: AlgorithmSet::of(&[Algorithm::EdDSA, Algorithm::PS256]),
        ..DpopRules::default()
    };
    assert!(matches!(refused(Case { rules, ..rfc() }), ProofError::Unsupported(_)));
    let request = Some(("POST", "https://server.example.com/token"));
    let tokenless = Case { request, ..rfc() }.check(TOKENLESS);
    assert_eq!(tokenless.unwrap_err(), ProofError::MissingClaim("ath"));
}

#[test]
fn a_proof_is_valid_for_its_window_and_the_skew() {
    let at = |now: u64| Case { now, ..rfc() }.check(PROOF);
    for now in [IAT - 30, IAT, IAT + 60] {
        assert!(at(now).is_ok(), "{now}");
    }
    let ahead = Duration::from_secs(31);
    let ago = Duration::from_secs(61);
    assert_eq!(at(IAT - 31).unwrap_err(), ProofError::Early { ahead });
    assert_eq!(at(IAT + 61).unwrap_err(), ProofError::TooOld { ago });
    assert!(matches!(at(0), Err(ProofError::Early { .. })));
    assert!(matches!(at(u64::MAX), Err(ProofError::TooOld { .. })));
}

/// An ES256 signature has a second valid form, which differs in many bits. One flipped bit never gives another valid
/// proof.
#[test]
fn every_bit_flip_of_a_proof_is_refused() {
    let case = rfc();
    let good = PROOF.as_bytes();
    for bit in 0..good.len() * 8 {
        let mut bent = good.to_vec();
        bent[bit / 8] ^= 1 << (bit % 8);
        assert!(case.check(&bent).is_err(), "bit {bit}");
    }
    for end in 0..good.len() {
        assert!(case.check(&good[..end]).is_err(), "{end} bytes");
    }
}

#[test]
fn a_long_proof_is_refused() {
    let long = format!("{PROOF}{}", "A".repeat(8 * 1024));
    assert!(matches!(rfc().check(long), Err(ProofError::TooLarge { limit: 8192 })));
}

fn binding(cnf: Value) -> Result<Option<Binding>, VerifyError> {
    Binding::from_claims(json!({ "cnf": cnf }).as_object().unwrap())
}

#[test]
fn a_binding_needs_a_supported_member_and_no_invalid_one() {
    let x5t = "bwcK0esc3ACC3DB2Y5_lESsXE8o9ltc05O89jdN-dg2";
    assert_eq!(Binding::from_claims(json!({}).as_object().unwrap()).unwrap(), None);
    assert_eq!(binding(Value::Null).unwrap(), None);
    let key = binding(json!({ "jkt": JKT })).unwrap().unwrap();
    assert_eq!((key.jkt(), key.x5t_s256()), (Some(&thumbprint(JKT)), None));
    assert_eq!(x5t.len(), 43);
    assert!(base64url::decode(x5t.as_bytes()).is_none(), "it has stray bits");
    let certificate = "A4DtL2JmUMhAsvJj5tKyn64SqzmuXbMrJa0n761y5v0";
    let both = binding(json!({ "jkt": JKT, "x5t#S256": certificate }));
    let both = both.unwrap().unwrap();
    assert_eq!(
        (both.jkt(), both.x5t_s256()),
        (key.jkt(), Some(&thumbprint(certificate)))
    );
    assert!(format!("{both:?}").contains(JKT));
    for odd in [
        json!({}),
        json!([]),
        json!("jkt"),
        json!(7),
        json!(true),
        json!({"jkt": null}),
        json!({"jkt": [JKT]}),
        json!({"jkt": ""}),
        json!({ "jkt": &JKT[1..] }),
        json!({ "jkt": format!("{JKT}=") }),
        json!({ "JKT": JKT }),
        json!({"x5t#S256": x5t}),
        json!({"kid": "k1"}),
        json!({"jwk": {"kty": "EC"}}),
        json!({"kc-jkt-type": "DPoP"}),
        json!({ "jkt": JKT, "x5t#S256": null }),
    ] {
        let refused = binding(odd.clone()).unwrap_err();
        assert_eq!(refused.code(), "unsupported_binding", "{odd}");
    }
}

#[test]
fn two_sources_must_agree_on_a_binding() {
    let one = binding(json!({ "jkt": JKT })).unwrap();
    let other = binding(json!({ "x5t#S256": JKT })).unwrap();
    assert_eq!(Binding::merge(one, None).unwrap(), one);
    assert_eq!(Binding::merge(None, one).unwrap(), one);
    assert_eq!(Binding::merge(one, one).unwrap(), one);
    assert_eq!(Binding::merge(None, None).unwrap(), None);
    assert_eq!(Binding::merge(one, other).unwrap_err().code(), "unsupported_binding");
}

fn at(seconds: u64) -> Now {
    Now {
        boot: Moment::ORIGIN.plus(Duration::from_secs(seconds)),
        wall: IAT + seconds,
    }
}

fn memory(proofs: usize, of_one_key: usize) -> ReplayCache {
    let replays = ReplayCache::new(ProofMemory { proofs, of_one_key });
    replays.keep_for(Duration::from_secs(92));
    replays
}

fn key(number: u8) -> [u8; 32] {
    [number; 32]
}

#[test]
fn a_proof_is_accepted_once() {
    let replays = memory(100, 100);
    replays.add(&key(1), [7; 16], IAT + 30, at(0)).unwrap();
    for later in [0, 1, 60, 90, 91, 92, 120, 183, 184, 300, 3000] {
        let again = replays.add(&key(1), [7; 16], IAT + 30, at(later));
        assert_eq!(again, Err(ReplayError::Replayed), "{later}");
    }
    // Another key, another proof.
    replays.add(&key(2), [7; 16], IAT + 3000, at(3000)).unwrap();
    replays.add(&key(1), [8; 16], IAT + 3000, at(3000)).unwrap();
}

/// If a clock is set back, old proofs look new again.
#[test]
fn a_forgotten_proof_is_not_accepted_again() {
    let replays = memory(100, 100);
    replays.add(&key(1), [7; 16], IAT, at(0)).unwrap();
    replays.add(&key(1), [8; 16], IAT + 1000, at(1000)).unwrap();
    assert_eq!(replays.proof_count(), 1, "the first is gone");
    let set_back = Now { wall: IAT, ..at(1001) };
    assert_eq!(replays.add(&key(1), [7; 16], IAT, set_back), Err(ReplayError::Replayed));
    replays.add(&key(1), [9; 16], IAT + 1, set_back).unwrap();
}

#[test]
fn a_full_replay_cache_rejects_new_proofs() {
    let replays = memory(10, 4);
    for proof in 0..4 {
        replays.add(&key(1), [proof; 16], IAT, at(0)).unwrap();
    }
    let full =
        |result| matches!(result, Err(ReplayError::Full { retry_after }) if retry_after <= Duration::from_secs(92));
    let one_more = replays.add(&key(1), [9; 16], IAT, at(1));
    assert!(full(one_more), "the limit of one key");
    for proof in 0..6 {
        replays.add(&key(2 + proof / 3), [proof; 16], IAT, at(1)).unwrap();
    }
    assert!(full(replays.add(&key(9), [0; 16], IAT, at(2))), "the total limit");
    assert_eq!(replays.proof_count(), 10);
    for proof in 0..4 {
        assert_eq!(
            replays.add(&key(1), [proof; 16], IAT, at(3)),
            Err(ReplayError::Replayed)
        );
    }
    // Expired proofs of all shards make room.
    replays.add(&key(9), [0; 16], IAT + 190, at(190)).unwrap();
    assert_eq!(replays.proof_count(), 1);
}

proptest! {
    /// Compares the memory with a complete list.
    #[test]
    fn replays_are_refused_and_new_proofs_accepted(
        steps in proptest::collection::vec((0_u64..40, 0_u8..4, 0_u8..6, 0_u64..90), 1..80)
    ) {
        let replays = memory(1000, 1000);
        let mut taken = std::collections::BTreeSet::new();
        let mut now = 0;
        for (wait, holder, jti, age) in steps {
            now += wait;
            // Within the window: up to 60 s old, or 30 s ahead.
            let issued_at = IAT + now + 30 - age;
            let proof = [[jti; 8], issued_at.to_be_bytes()].concat().try_into().unwrap();
            let result = replays.add(&key(holder), proof, issued_at, at(now));
            let is_new = taken.insert((holder, proof));
            prop_assert_eq!(result.is_ok(), is_new);
        }
    }
}

#[test]
fn a_nonce_is_valid_in_its_period_and_the_next() {
    let nonces = |first: u8| ServerNonces::new(&KeyRing::new([1; 32], [[first; 32]]).unwrap(), "authmesh");
    let ours = nonces(2);
    let rules = DpopRules::default();
    let skew = Duration::from_secs(5);
    let start = 1_800_000_000;
    let nonce = super::nonce::make(&ours, &rules, start);
    let is_valid = |now| super::nonce::is_valid(&ours, &rules, &nonce, now, skew);
    assert!(is_valid(start), "for two periods");
    assert!(is_valid(start + 119), "for two periods");
    assert!(!is_valid(start + 120));
    assert!(!is_valid(start + 1000));
    assert!(is_valid(start - 5), "a member's clock was ahead");
    assert!(!is_valid(start - 6));
    let elsewhere = super::nonce::is_valid(&nonces(3), &rules, &nonce, start, skew);
    assert!(!elsewhere, "another cluster accepts it");
    for odd in ["", "AA", "not base64url!", &nonce[1..], &format!("{nonce}A")] {
        assert!(!super::nonce::is_valid(&ours, &rules, odd, start, skew), "{odd}");
    }
}

#[test]
fn invalid_rules_are_refused() {
    let with = |change: fn(&mut DpopRules)| {
        let mut rules = DpopRules::default();
        change(&mut rules);
        rules.check()
    };
    with(|_| ()).unwrap();
    for change in [
        (|rules| rules.algorithms = AlgorithmSet::of(&[])) as fn(&mut DpopRules),
        |rules| rules.window = Duration::ZERO,
        |rules| rules.window = Duration::from_secs(301),
        |rules| rules.nonce_lifetime = Duration::from_secs(9),
        |rules| rules.nonce_lifetime = Duration::from_secs(3601),
    ] {
        with(change).unwrap_err();
    }
    for (proofs, of_one_key) in [(0, 0), (1, 0), (1, 2)] {
        ProofMemory { proofs, of_one_key }.check().unwrap_err();
    }
}

#[test]
fn debug_shows_neither_token_nor_proof() {
    let presentation = Presentation::new("secret", Scheme::Dpop)
        .proofs(["secret"])
        .request("GET", RequestUri::absolute("https://h/secret"));
    let shown = format!("{presentation:?}");
    assert!(!shown.contains("secret"), "{shown}");
}
