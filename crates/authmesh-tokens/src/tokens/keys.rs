//! Signs access tokens, rotates the signing keys, and revokes a compromised key on all nodes.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::jose::base64url;
use authmesh_core::{KeyRing, SigningKey};
use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::Unix;
use tokio::time::Instant;

use super::Tokens;
use super::background::KEY_RELOAD_INTERVAL;
use super::issue_time::{MAX_CUTOFF_WAIT, MAX_IMMEDIATE_LEAD_SECS, MAX_LEAD_SECS};
use super::revoked::session_claims;
use crate::access::Access;
use crate::error::Error;
use crate::signing::Claims;
use crate::store::Row;

/// How long a blind node, which cannot learn of a withdrawal, keeps signing without rereading its keys.
const MAX_UNCONFIRMED_KEY_AGE: Duration = Duration::from_secs(2 * KEY_RELOAD_INTERVAL.as_secs());

/// The result of rotating a signing key.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct RotationOutcome {
    /// The `kid` of the replaced key.
    pub replaced: String,
    /// When the next key starts signing, in seconds since 1970.
    pub signs_at: Unix,
    /// Nodes that have not confirmed the withdrawal of a compromised key. They may keep signing with that key until
    /// they reach the other nodes or the database again.
    pub may_still_sign: Vec<String>,
    /// The longest time, in seconds, for which those nodes may keep signing with the compromised key.
    pub for_seconds: u64,
}

impl Tokens {
    /// Signs an access token, without any I/O.
    ///
    /// Right after a revocation of its user, a token without a session is dated up to 1 s ahead. The call fails if
    /// that is not enough, so prefer [`Tokens::wait_and_sign`] there.
    ///
    /// A second sign-out in the same second misses such a token if its node has neither signed nor seen it.
    /// `revoke_all`, `consume` and `consume_code` avoid this case by waiting for up to 5 s after their revocation.
    ///
    /// # Errors
    /// [`Error::Invalid`] if this process has no key ring, a claim is reserved, or this node would reject the token's
    /// claims or size. [`Error::Unavailable`] before the signing keys are first read, briefly after the current key is
    /// withdrawn, and when this node has reached neither the other nodes nor the database for 2 min. Also if a
    /// revocation would cover the token.
    /// [`Error::Refused`] if the claims are those of a record that has expired.
    pub fn sign(&self, claims: Claims) -> Result<String, Error> {
        self.count_call("sign", "access-token", self.sign_inner(claims, MAX_IMMEDIATE_LEAD_SECS))
    }

    /// Like [`Tokens::sign`], but first waits for up to 2 s while a revocation covers the current second.
    ///
    /// # Errors
    /// As [`Tokens::sign`].
    pub async fn wait_and_sign(&self, claims: Claims) -> Result<String, Error> {
        if claims.issued_at().is_none() {
            self.wait_while(Instant::now() + MAX_CUTOFF_WAIT, |at| self.is_revoked_at(&claims, at))
                .await;
        }
        self.count_call("sign", "access-token", self.sign_inner(claims, MAX_LEAD_SECS))
    }

    fn sign_inner(&self, claims: Claims, max_lead: Unix) -> Result<String, Error> {
        let signing = &self.0.signing;
        if self.stop_signing_if_withdrawn() {
            // Wakes the background task that reloads the keys.
            self.0.signing_key_revoked.notify_one();
        }
        if signing.is_cache_older_than(MAX_UNCONFIRMED_KEY_AGE) && !self.0.mesh.health().coherent {
            let what =
                "the signing key may have been withdrawn: this node can reach neither the other nodes nor the database";
            return Err(Error::unavailable(what));
        }
        let issued_at = self.issue_time(&claims, max_lead)?;
        self.sign_within_size_limit(&claims.dated(issued_at))
    }

    fn sign_within_size_limit(&self, claims: &Claims) -> Result<String, Error> {
        let token = self.0.signing.sign(claims)?;
        let limit = self.0.mesh.verifier().policy().max_token_bytes;
        if token.len() > limit {
            return Err(Error::Invalid(format!(
                "the signed token would have {} bytes, and this node accepts at most {limit}: use fewer scopes or claims",
                token.len()
            )));
        }
        Ok(token)
    }

    /// Fails if the session could never get an access token with these settings. Call it before they are stored.
    pub(super) fn check_access(&self, session: &Row, access: Option<&Access>) -> Result<(), Error> {
        if access.is_none_or(|access| access.audience.is_none()) {
            return Ok(());
        }
        // The size depends on the signing key, so this signs a token and discards it.
        match self.sign_within_size_limit(&session_claims(session, access)) {
            Err(error @ Error::Invalid(_)) => Err(error),
            // Other errors pass, and say nothing about the settings.
            _ => Ok(()),
        }
    }

    /// Stops signing with the current key if it was withdrawn. Returns whether it was.
    pub(super) fn stop_signing_if_withdrawn(&self) -> bool {
        let signing = &self.0.signing;
        let Some(kid) = signing.signer_kid() else { return false };
        // The `kid` of these keys is their thumbprint (RFC 7638), by which revocations identify a key.
        let Some(thumbprint) = base64url::decode(kid.as_bytes()) else {
            return false;
        };
        // The key is withdrawn if a token that it signs from now on would be revoked because of the key.
        let ids = [(ScopeKind::SigningKey, &thumbprint[..])];
        let issued_at = self.now() + 1;
        let is_withdrawn = self.0.mesh.revoked_by(signing.issuer(), issued_at, &ids) == Some(ScopeKind::SigningKey);
        if is_withdrawn {
            signing.drop_signer(&kid);
        }
        is_withdrawn
    }

    /// Switches to a newer version of the token records' key ring, without a restart. The ring's first key creates
    /// refresh tokens and one-time codes, and encrypts signing keys. Its other keys only verify and decrypt.
    ///
    /// # Errors
    /// [`Error::Invalid`] if this process has no key ring, or if `ring` is a different ring. All versions of a ring
    /// share one key that is never rotated, the naming key.
    pub fn set_key_ring(&self, ring: &KeyRing) -> Result<(), Error> {
        let problem =
            "has a different naming key than the current key ring, so it is not a newer version of that key ring";
        if self.ring()?.update(ring) {
            Ok(())
        } else {
            Err(Error::Invalid(problem.into()))
        }
    }

    /// Returns the JWKS (RFC 7517) without any I/O. Serve it at the issuer's `/.well-known/jwks.json`. Verifiers may
    /// cache it for 5 min.
    #[must_use]
    pub fn jwks(&self) -> Arc<str> {
        self.0.signing.document().unwrap_or_else(|| r#"{"keys":[]}"#.into())
    }

    /// Rotates the signing key like [`Tokens::rotate_key`], but returns only the `kid` of the replaced key.
    ///
    /// # Errors
    /// As [`Tokens::rotate_key`].
    pub async fn rotate(&self, compromised: Option<&str>) -> Result<Option<String>, Error> {
        Ok(self.rotate_key(compromised).await?.map(|rotated| rotated.replaced))
    }

    /// Switches to another signing key. It starts to sign within 6 min, after verifiers have refreshed their JWKS.
    /// With `compromised`, the key with that `kid` leaves the JWKS on every node immediately, its tokens are rejected,
    /// and another key signs from now on. Returns `None` if no key has that `kid`.
    ///
    /// Cancel safety: the rotation runs to its end.
    ///
    /// # Errors
    /// When the key ring is missing, or the database is unavailable. With `compromised`, also when this node's clock is
    /// a minute behind, because the revocation could then miss the newest tokens.
    pub async fn rotate_key(&self, compromised: Option<&str>) -> Result<Option<RotationOutcome>, Error> {
        self.run_to_end("rotation of a signing key", compromised, |tokens| {
            let compromised = compromised.map(str::to_owned);
            async move { tokens.rotate_and_announce(compromised.as_deref()).await }
        })
        .await
    }

    async fn rotate_and_announce(&self, compromised: Option<&str>) -> Result<Option<RotationOutcome>, Error> {
        let signing = &self.0.signing;
        if compromised.is_some() {
            self.check_clock()?;
        }
        let Some(rotation) = signing.rotate(compromised).await? else {
            return Ok(None);
        };
        let may_still_sign = match compromised {
            Some(_) => self.withdraw(&rotation.replaced_kid).await?,
            None => Vec::new(),
        };
        self.announce_key_change().await;
        let max_secs = MAX_UNCONFIRMED_KEY_AGE.as_secs();
        Ok(Some(RotationOutcome {
            replaced: rotation.replaced_kid,
            signs_at: rotation.signs_at,
            for_seconds: if may_still_sign.is_empty() { 0 } else { max_secs },
            may_still_sign,
        }))
    }

    /// Makes every node reject the key's tokens and stop signing with it. Returns the nodes that have not confirmed.
    async fn withdraw(&self, kid: &str) -> Result<Vec<String>, Error> {
        let key = SigningKey::thumbprint(self.0.signing.issuer(), kid);
        let receipt = self
            .0
            .mesh
            .revoke(key)
            .not_before(self.revocation_cutoff())
            .why("the signing key was compromised")
            .await
            .map_err(|error| Error::from(error).with_revocation_in_effect())?;
        Ok(receipt.missing.into_iter().map(|member| member.node).collect())
    }
}
