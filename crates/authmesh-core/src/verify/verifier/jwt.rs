//! The L1 miss of a JWT: verifies its signature and claims, and caches the verdict.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use super::{VERDICT_NAMESPACE, VerdictEntry, VerdictSource, Verifier, token_scopes};
use crate::base::error::VerifyError;
use crate::cluster::l1::RowState;
use crate::cluster::node::Revocable;
use crate::jose::{AlgorithmSet, CompactJws, JwsError, VerificationKey};
use crate::verify::claims::{self, TokenKind};
use crate::verify::issuer::{Keys, time_for_new_issuer};
use crate::verify::verdict::{Basis, Level, Outcome, Verdict, Verification};

impl Verifier {
    pub(super) async fn verify_jwt(&self, token: &[u8], kind: TokenKind) -> Result<Verification, VerifyError> {
        let jws = self.parse_jws(token)?;
        let payload = claims::parse(&jws)?;
        // Keys are only ever fetched from the token's own issuer.
        let issuer_url = self.issuer_of(&payload)?;
        let matched = self
            .shared
            .find_issuer(issuer_url)
            .ok_or_else(|| self.reject_issuer(issuer_url, &jws, &payload))?;
        let rules = self.rules_for(issuer_url, &matched).ok_or(VerifyError::WrongIssuer)?;
        if !rules.algorithms.contains(jws.header().algorithm()) {
            return Err(JwsError::AlgorithmNotAllowed(jws.header().algorithm()).into());
        }

        let node = &self.shared.node;
        let issuer = &self.shared.get_or_learn_issuer(&matched, issuer_url, || {
            // Do not add a new issuer (from a template) for a token whose claims are invalid anyway.
            claims::check(rules, jws.header().typ(), time_for_new_issuer(node, &payload), &payload).map(drop)
        })?;
        let keys = self.shared.keys_for(issuer, &jws).await.inspect_err(|_| {
            // Issuers that a template added are removed when idle. During an outage, valid tokens still count as use.
            let now = node.issuer_now(issuer_url);
            issuer.record_use_if_genuine(now.boot, |old_keys| {
                claims::check(rules, jws.header().typ(), now.wall, &payload).is_ok()
                    && check_signature(old_keys, &jws, rules.algorithms).is_ok()
            });
        })?;
        let rechecker = self.shared.rechecks.get(&issuer.url);
        // The verdict gets the same `EntryName` as its recheck's response, so that one invalidation covers both.
        let name = match rechecker {
            Some(rechecker) => rechecker.upstream.entry_name(token),
            None => node.codec.namer.entry(VERDICT_NAMESPACE, token),
        };
        // Captured before the checks, so that a hit notices any invalidation or revocation that arrives during them.
        let version = node.validity.invalidations.tokens.version();
        let revocation_counter = node.validity.revocation_counter.load();

        let key = check_signature(&keys, &jws, rules.algorithms)
            .inspect_err(|_| issuer.signature_failed(node.monotonic_now()))?;
        let now = issuer.time_for_signed(node);
        let claims = claims::check_as(kind, rules, jws.header().typ(), now.wall, &payload)?;
        let json = claims.json(jws.payload());
        node.check_lifetime(claims.issued_at, claims.expires_at, now.wall)?;
        // Verdicts with the same key, algorithm and JWKS generation share one `signer`.
        let signer = keys
            .signers
            .signer(&key, jws.header().algorithm(), keys.generation())
            .ok_or(JwsError::KeyMismatch)?;

        let scopes = token_scopes(node, &issuer.url, &jws.signing_input_sha256(), Some(&key), &claims);
        self.check_revocations(&Revocable {
            scopes: &scopes,
            issuer: &issuer.url,
            claims: &json,
        })?;

        if let Some(iat) = claims.issued_at {
            issuer.record_issued_at(iat);
            // Sign-outs already allow for a provider's clock, which the node reads with its JWKS.
            if rules.own.is_some() || !issuer.has_source() {
                issuer.compare_issued_at(iat, now);
            }
        }
        issuer.record_valid_token(node);
        // Learns what this issuer's IDs look like, to warn of revocations that probably match no token.
        self.shared
            .id_formats
            .record(&issuer.url, &claims, &issuer.claims, &payload);
        let basis = Basis::Key {
            issuer: Arc::clone(issuer),
            signer,
        };
        let verdict = Arc::new(Verdict::new(basis, &claims, scopes, &json)?);
        let (source, outcome) = match rechecker {
            // Boxed, so that the future stays small for all other issuers.
            Some(rechecker) => Box::pin(self.recheck(token, &verdict, issuer, rechecker)).await?,
            None => (VerdictSource::Keys(Arc::clone(issuer)), Outcome::Verified),
        };
        let entry = VerdictEntry {
            state: RowState::new(self.digest(token)),
            verdict: Arc::clone(&verdict),
            source,
            name: (&name).into(),
            stamp: version.into(),
            revocation_counter: AtomicU64::new(revocation_counter),
            jwks_version: AtomicU64::new(keys.jwks_version),
            verified_at: now.boot,
            valid_from: claims.valid_from,
            valid_until: claims.valid_until,
        };
        if self.shared.keeps_verdicts() && kind == TokenKind::Access {
            // If the verdict was invalidated meanwhile, its stamp is outdated, and no hit will use it.
            self.shared.verdicts.insert(Arc::new(entry));
        }
        self.make_verification(verdict, outcome, Level::Source, Duration::ZERO)
    }
}

pub(crate) fn check_signature(
    keys: &Keys,
    jws: &CompactJws<'_>,
    algorithms: AlgorithmSet,
) -> Result<Arc<VerificationKey>, VerifyError> {
    let mut last_error = JwsError::UnknownKey;
    for key in keys.jwks.candidates(jws.header())? {
        match key.verify(jws, algorithms) {
            Ok(_) => return Ok(Arc::clone(key)),
            Err(error) => last_error = error,
        }
    }
    Err(last_error.into())
}
