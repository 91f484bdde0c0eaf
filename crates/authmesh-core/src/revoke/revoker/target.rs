//! The targets of revocations. Each resolves to a [`Scope`].

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::statement::ClaimLocation;

use super::Revoker;
use super::collapse::TokenSubject;
use super::combined::{Claim, NOT_COMBINED};
use crate::base::error::{RevokeError, VerifyError};
use crate::base::limits;
use crate::base::text::{id, unquote};
use crate::jose::{self, CompactJws, base64url};
use crate::verify::claims::{self, RevocationWarning};
use crate::verify::verdict::Verdict;
use crate::verify::verifier::ProviderQuery;

/// How long the revocation of a token waits for the token's provider.
const PROVIDER_WAIT: Duration = Duration::from_secs(1);

macro_rules! targets {
    ($($(#[$doc:meta])* $name:ident => $kind:ident;)*) => {
        $(
            $(#[$doc])*
            #[derive(Debug, Clone, PartialEq, Eq)]
            pub struct $name {
                issuer: String,
                value: String,
                is_exact: bool,
            }

            impl $name {
                /// An ID together with its issuer, since another issuer may use the same ID for something else.
                ///
                /// A revocation covers the ID as given. It also covers the ID without surrounding quotation marks and
                /// white space, and its percent-decoded form, in case the ID was copied from an HTTP header. It fails
                /// if the ID is empty or a whole token.
                #[must_use]
                pub fn new(issuer: impl Into<String>, value: impl Into<String>) -> Self {
                    Self { issuer: issuer.into(), value: value.into(), is_exact: false }
                }

                /// Covers this ID and no other spelling of it. Use it for an ID from a verified token, so that a user
                /// who registers as `%61nn` cannot sign out `ann`.
                #[must_use]
                pub fn exact(issuer: impl Into<String>, value: impl Into<String>) -> Self {
                    Self { is_exact: true, ..Self::new(issuer, value) }
                }
            }

            impl From<$name> for Target {
                fn from(target: $name) -> Self {
                    let kind = if target.is_exact { TargetKind::Exact } else { TargetKind::AnySpelling };
                    Self(kind(ScopeKind::$kind, target.issuer, target.value))
                }
            }
        )*
    };
}

/// The tokens that a revocation covers. Converted from [`Subject`], [`Session`], [`JwtId`], [`Client`], [`Claim`],
/// [`SigningKey`], [`WholeIssuer`] or [`Token`].
#[derive(Debug, Clone)]
pub struct Target(pub(super) TargetKind);

#[derive(Clone)]
pub(super) enum TargetKind {
    /// The kind of ID, the issuer, and the ID in exactly this spelling. The ID is empty for a whole issuer.
    Exact(ScopeKind, String, String),
    /// Like `Exact`, for every spelling of the value: as given, unquoted and percent-decoded.
    AnySpelling(ScopeKind, String, String),
    Claim(Claim),
    /// A token must match both targets.
    Both(Box<(Target, Target)>),
    Key(SigningKey),
    Token(Token),
    /// The token of a verdict.
    VerifiedToken(Box<Scope>),
}

impl std::fmt::Debug for TargetKind {
    // Subjects, sessions and tokens must not appear in a log.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Exact(kind, issuer, _) | Self::AnySpelling(kind, issuer, _) => write!(f, "{kind} of {issuer}"),
            Self::Claim(claim) => claim.fmt(f),
            Self::Both(both) => write!(f, "{:?} and {:?}", both.0, both.1),
            Self::Key(key) => key.fmt(f),
            Self::Token(_) | Self::VerifiedToken(_) => f.write_str("token"),
        }
    }
}

targets! {
    /// Every token of a subject (`sub`) that was issued up to now.
    Subject => Subject;
    /// Every token of a session (`sid`) that was issued up to now.
    Session => Session;
    /// The tokens with this `jti`, whenever they were issued.
    JwtId => JwtId;
    /// Every token of a client (`client_id`, else `azp`) that was issued up to now.
    Client => Client;
}

/// Every token that a signing key signed and that was issued up to now.
///
/// Like every revocation that compares times, this spares tokens with a later `iat`, and a thief of the key can write
/// any `iat`. So first remove a stolen key from the issuer's JWKS. That invalidates all its tokens on every node that
/// has fetched the new JWKS (`AuthMesh::refresh_keys`). The revocation covers the time until then, and the case that an
/// old JWKS brings the key back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SigningKey {
    issuer: String,
    name: KeyName,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum KeyName {
    Thumbprint(String),
    Kid(String),
}

impl SigningKey {
    /// The key with this SHA-256 thumbprint (RFC 7638, 43 base64url characters). It need not be in the issuer's JWKS.
    #[must_use]
    pub fn thumbprint(issuer: impl Into<String>, thumbprint: impl Into<String>) -> Self {
        Self {
            issuer: issuer.into(),
            name: KeyName::Thumbprint(thumbprint.into()),
        }
    }

    /// The key with this `kid` in this node's copy of the issuer's JWKS.
    #[must_use]
    pub fn kid(issuer: impl Into<String>, kid: impl Into<String>) -> Self {
        Self {
            issuer: issuer.into(),
            name: KeyName::Kid(kid.into()),
        }
    }

    fn name(&self) -> &str {
        match &self.name {
            KeyName::Thumbprint(name) | KeyName::Kid(name) => name,
        }
    }

    /// The scopes of the key's `kid`s. They are revoked along with its thumbprint, because services that verify tokens
    /// themselves know a key only by its `kid`. If the key has already left the JWKS, no node can look up its `kid`.
    /// This then assumes that the `kid` was the thumbprint, as it is for the keys that sign token records.
    fn kid_scopes(&self, revoker: &Revoker) -> Result<Vec<Scope>, RevokeError> {
        let thumbprint = self.resolve_thumbprint(revoker)?;
        let issuer = revoker.shared.issuer(&self.issuer);
        let keys = issuer.and_then(|issuer| issuer.current_keys());
        let jwks = keys.iter().flat_map(|keys| keys.jwks.iter());
        let same_key = jwks.filter(|key| key.thumbprint()[..] == thumbprint[..]);
        let mut kids: BTreeSet<&str> = same_key.filter_map(|key| key.kid()).map(|kid| &**kid).collect();
        if kids.is_empty() {
            kids.insert(self.name());
        }

        kids.into_iter()
            .map(|kid| {
                let issuer = self.issuer.clone();
                let audit_id = Some(kid.to_owned());
                Scope::new(revoker, ScopeKind::SigningKey, issuer, kid.as_bytes(), audit_id)
            })
            .collect()
    }

    fn resolve_thumbprint(&self, revoker: &Revoker) -> Result<Vec<u8>, RevokeError> {
        match &self.name {
            KeyName::Thumbprint(text) => base64url::decode(text.as_bytes())
                .filter(|bytes| bytes.len() == 32)
                .ok_or(RevokeError::BadValue(
                    "a thumbprint must be 43 base64url characters (SHA-256, RFC 7638)",
                )),
            KeyName::Kid(kid) => {
                let shared = &revoker.shared;
                let issuer = shared.issuer(&self.issuer);
                // An issuer that only matches a template is not learned until its first token arrives.
                if issuer.is_none() && shared.find_issuer(&self.issuer).is_some() {
                    return Err(RevokeError::UnknownKey(
                        "this node has not learned the issuer yet, so it has no JWKS for it; identify the key by its thumbprint",
                    ));
                }

                let issuer = issuer.ok_or(RevokeError::UnknownIssuer)?;
                let keys = issuer.current_keys();
                // Some issuers list a key once for each algorithm.
                let mut thumbprints = keys
                    .iter()
                    .flat_map(|keys| keys.jwks.iter())
                    .filter(|key| key.kid().is_some_and(|key_kid| **key_kid == **kid))
                    .map(|key| key.thumbprint().to_vec())
                    .collect::<BTreeSet<_>>()
                    .into_iter();
                match (thumbprints.next(), thumbprints.next()) {
                    (Some(thumbprint), None) => Ok(thumbprint),
                    (None, _) => Err(RevokeError::UnknownKey(
                        "the issuer's current JWKS has no key with this kid; identify the key by its thumbprint",
                    )),
                    (Some(_), Some(_)) => Err(RevokeError::UnknownKey(
                        "the issuer's current JWKS has several keys with this kid; identify the key by its thumbprint",
                    )),
                }
            }
        }
    }
}

impl From<SigningKey> for Target {
    fn from(target: SigningKey) -> Self {
        Self(TargetKind::Key(target))
    }
}

/// Every token of an issuer that was issued up to now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WholeIssuer(String);

impl WholeIssuer {
    /// Targets all tokens of this issuer.
    #[must_use]
    pub fn new(issuer: impl Into<String>) -> Self {
        Self(issuer.into())
    }
}

impl From<WholeIssuer> for Target {
    fn from(target: WholeIssuer) -> Self {
        Self(TargetKind::Exact(ScopeKind::Issuer, target.0, String::new()))
    }
}

/// One token. It is verified first, since only valid tokens can be revoked. If the provider of an opaque token is
/// unavailable, the token is revoked without that check.
#[derive(Clone)]
pub struct Token {
    value: Vec<u8>,
    pub(super) may_be_inactive: bool,
}

impl Token {
    /// The token, as in an `Authorization` header.
    #[must_use]
    pub fn new(token: impl Into<Vec<u8>>) -> Self {
        Self {
            value: token.into(),
            may_be_inactive: false,
        }
    }

    /// Verifies the token, and returns what identifies it. `Revoked` and `Blind` are not errors here, because they are
    /// only reported after the signature and the claims have passed.
    pub(super) async fn resolve(&self, revoker: &Revoker) -> Result<TokenIdentity, RevokeError> {
        let verifier = revoker.verifier.load_full();
        // Revoking a key-bound token needs no DPoP proof. `provider_query` is `None` for a token that is verified by
        // its signature, and `Some` for one that the provider validates.
        let verification = verifier.answer_without_proof(&self.value);
        let table_cap = revoker.node().revocations().cap();
        let has_room = |table_cap| revoker.unverified.has_room(revoker.node().now().wall, table_cap);

        verifier.check_size(&self.value)?;
        let query = verifier.provider_query(&self.value)?;
        let mut result = match &query {
            Some(query) if has_room(table_cap) => {
                match tokio::time::timeout(PROVIDER_WAIT, verification).await {
                    Ok(Err(VerifyError::CouldNotAsk { .. })) | Err(_) => return Ok(TokenIdentity::unverified(query)),
                    // Made-up tokens are inactive too, so half of the room is left for outages.
                    Ok(Err(VerifyError::Inactive)) if self.may_be_inactive && has_room(table_cap / 2) => {
                        return Ok(TokenIdentity::unverified(query));
                    }
                    Ok(result) => result,
                }
            }
            _ => verification.await,
        };

        if matches!(result, Err(VerifyError::BadSignature | VerifyError::Unsupported(_)))
            && let Some(issuer) = verifier.unverified_issuer(&self.value)
            && let Some(issuer) = verifier.shared.issuer(&issuer)
            && issuer.await_replaced_key(verifier.shared.now()).await
        {
            result = verifier.answer_without_proof(&self.value).await;
        }

        let verdict = match verifier.or_as_refresh_token(&self.value, result).await {
            Ok(verification) => Some(verification.verdict),
            Err(VerifyError::Revoked(_) | VerifyError::Blind { .. }) => None,
            // A signed token that is inactive at the provider may become active again, so it is worth revoking.
            Err(VerifyError::Inactive) if query.is_none() => None,
            Err(error) => return Err(error.into()),
        };

        let (issuer, token_hash, subject, issued_at) = match query {
            Some(query) => (
                query.upstream.issuer().to_owned(),
                query.token_hash().to_vec(),
                // Taken from the provider's response. An inactive token has no subject.
                verdict.as_deref().and_then(user_of),
                verdict.as_ref().and_then(|verdict| verdict.issued_at()),
            ),
            None => {
                let jws = verifier.parse_jws(&self.value).map_err(VerifyError::from)?;
                let payload = claims::parse(&jws)?;
                let issuer = verifier.issuer_of(&payload)?;
                let rules = verifier.rules_by_issuer(issuer).ok_or(VerifyError::WrongIssuer)?;
                let completed = claims::complete(rules, &payload)?;
                let claims = completed.as_ref().unwrap_or(&payload);
                let sub = claims::text(claims, "sub")?;
                (
                    issuer.to_owned(),
                    jws.signing_input_sha256().to_vec(),
                    claims::user(&rules.claims, claims, sub.as_deref()).map(Cow::into_owned),
                    claims::time(claims, "iat")?,
                )
            }
        };

        let token_subject = revoker.collapsible_subject(&issuer, subject.as_deref(), issued_at);
        Ok(TokenIdentity {
            issuer,
            token_hash,
            subject,
            token_subject,
            is_unverified: false,
        })
    }

    /// The token's `sid`, if that session is a token record. Such IDs are UUIDs of version 8, so a node without the
    /// database recognizes them too. Does not verify the token.
    pub(super) fn token_record_session(&self) -> Option<String> {
        let claims = jose::json::parse_object(CompactJws::parse(&self.value).ok()?.payload()).ok()?;
        let session = claims.get("sid")?.as_str()?;
        let is_uuid = session.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        (is_uuid && session.as_bytes().get(14) == Some(&b'8')).then(|| session.to_owned())
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token(..)")
    }
}

impl From<Token> for Target {
    fn from(target: Token) -> Self {
        Self(TargetKind::Token(target))
    }
}

fn user_of(verdict: &Verdict) -> Option<String> {
    let named = verdict.named_claims();
    claims::user(named.names(), named.all(), verdict.subject()).map(Cow::into_owned)
}

pub(super) struct TokenIdentity {
    pub(super) issuer: String,
    /// The hash of the token's signing input, or of the whole opaque token.
    pub(super) token_hash: Vec<u8>,
    subject: Option<String>,
    /// `None` if the token's revocation must never be replaced by a revocation of its whole subject.
    token_subject: Option<TokenSubject>,
    is_unverified: bool,
}

impl TokenIdentity {
    fn unverified(query: &ProviderQuery<'_>) -> Self {
        Self {
            issuer: query.upstream.issuer().to_owned(),
            token_hash: query.token_hash().to_vec(),
            subject: None,
            token_subject: None,
            is_unverified: true,
        }
    }
}

/// A resolved target.
#[derive(Debug, Clone)]
pub(crate) struct Scope {
    pub(crate) kind: ScopeKind,
    pub(crate) issuer: String,
    /// The revoked ID, for the audit log. For a token, its subject.
    pub(crate) audit_id: Option<String>,
    /// The keyed hash of the kind, the issuer and the revoked ID, made by the node's `namer`.
    pub(crate) id: ScopeId,
    /// Whether this is a single token that its provider has not confirmed.
    pub(super) is_unverified: bool,
    /// Set for a single token whose revocation may be replaced by a revocation of its subject.
    pub(super) token_subject: Option<TokenSubject>,
    /// For a combination of two targets: the second scope, which a token must also match.
    pub(super) only: Option<(ScopeKind, ScopeId)>,
    /// The issuers and JSON pointers of the claims that the target uses.
    pub(super) claims: Vec<ClaimLocation>,
}

const BAD_LENGTH: RevokeError = RevokeError::BadValue("the value to revoke must have 1 to 1,024 bytes");

impl Target {
    /// The token of a verdict, which holds only the token's keyed hash.
    pub(crate) fn verified_token(revoker: &Revoker, verdict: &Verdict) -> Result<Self, RevokeError> {
        let issuer = Scope::new(revoker, ScopeKind::Issuer, verdict.issuer().to_owned(), b"", None)?;
        let scopes = &verdict.revocable_by;
        // The scopes for the issuer's own spelling come last. A hash under another cluster's key would match nothing.
        let token = scopes.iter().filter(|(kind, _)| *kind == ScopeKind::Token).last();
        let Some((kind, id)) = token.filter(|_| scopes.issuer() == issuer.id) else {
            return Err(RevokeError::BadValue("the token was verified by another cluster"));
        };

        let user = user_of(verdict);
        Ok(Self(TargetKind::VerifiedToken(Box::new(Scope {
            kind,
            id,
            token_subject: revoker.collapsible_subject(verdict.issuer(), user.as_deref(), verdict.issued_at()),
            audit_id: user,
            ..issuer
        }))))
    }

    /// The ID for the audit log, as far as it is known before the target is resolved.
    pub(super) fn audit_id(&self) -> Option<&str> {
        match &self.0 {
            TargetKind::Exact(_, _, id) | TargetKind::AnySpelling(_, _, id) => Some(id),
            TargetKind::Both(both) => both.0.audit_id(),
            TargetKind::Key(key) => Some(key.name()),
            TargetKind::VerifiedToken(scope) => scope.audit_id.as_deref(),
            TargetKind::Claim(_) | TargetKind::Token(_) => None,
        }
    }

    /// One target for each spelling of its IDs. The first one has the IDs as they were given.
    pub(super) fn spellings(&self) -> Result<Vec<Self>, RevokeError> {
        let spellings: Vec<_> = match &self.0 {
            TargetKind::AnySpelling(_, _, value) if unquote(value).is_empty() => Vec::new(),
            TargetKind::AnySpelling(_, _, value) if id::is_token(value) => {
                return Err(RevokeError::BadValue("the ID is a whole token: revoke it as a token"));
            }
            TargetKind::AnySpelling(kind, issuer, value) => id::forms(value)
                .into_iter()
                .map(|spelling| Self(TargetKind::Exact(*kind, issuer.clone(), spelling)))
                .collect(),
            TargetKind::Both(both) => {
                let firsts = both.0.spellings()?;
                let seconds = both.1.spellings()?;
                firsts
                    .into_iter()
                    .flat_map(|first| seconds.iter().map(move |second| first.clone().only(second.clone())))
                    .collect()
            }
            _ => vec![self.clone()],
        };

        if spellings.is_empty() {
            Err(BAD_LENGTH)
        } else {
            Ok(spellings)
        }
    }

    pub(super) async fn resolve_spellings(&self, revoker: &Revoker) -> Result<Vec<Scope>, RevokeError> {
        let mut scopes = Vec::new();
        for spelling in self.spellings()? {
            scopes.push(spelling.resolve(revoker).await?);
        }
        if let TargetKind::Key(key) = &self.0 {
            scopes.extend(key.kid_scopes(revoker)?);
        }
        Ok(scopes)
    }

    /// Finds the scope of one form. If the target is a token, verifies it, which may fetch a JWKS.
    async fn resolve(&self, revoker: &Revoker) -> Result<Scope, RevokeError> {
        match &self.0 {
            TargetKind::Both(both) => Scope::combine(both.0.resolve_id(revoker)?, both.1.resolve_id(revoker)?),
            TargetKind::Exact(..) | TargetKind::AnySpelling(..) | TargetKind::Claim(_) => self.resolve_id(revoker),
            TargetKind::Key(key) => {
                let audit_id = Some(key.name().to_owned());
                let thumbprint = key.resolve_thumbprint(revoker)?;
                Scope::new(
                    revoker,
                    ScopeKind::SigningKey,
                    key.issuer.clone(),
                    &thumbprint,
                    audit_id,
                )
            }
            TargetKind::VerifiedToken(scope) => Ok(Scope::clone(scope)),
            TargetKind::Token(token) => {
                let token = token.resolve(revoker).await?;
                Ok(Scope {
                    token_subject: token.token_subject,
                    is_unverified: token.is_unverified,
                    ..Scope::new(
                        revoker,
                        ScopeKind::Token,
                        token.issuer,
                        &token.token_hash,
                        token.subject,
                    )?
                })
            }
        }
    }

    /// A warning if the target probably matches no token, because its ID does not look like those in recent tokens.
    pub(crate) fn id_warning(&self, revoker: &Revoker) -> Option<RevocationWarning> {
        let formats = &revoker.shared.id_formats;
        match &self.0 {
            TargetKind::Exact(kind, issuer, value) => formats.id_warning(issuer, *kind, None, value),
            TargetKind::AnySpelling(kind, issuer, value) => {
                let warnings = id::forms(value)
                    .into_iter()
                    .map(|spelling| formats.id_warning(issuer, *kind, None, &spelling));
                // Warns only if every form has a warning.
                warnings.collect::<Option<Vec<_>>>()?.pop()
            }
            TargetKind::Claim(claim) => claim.id_warning(revoker),
            TargetKind::Both(both) => {
                let first = both.0.id_warning(revoker);
                let second = both.1.id_warning(revoker);
                // A mismatch with the known ID formats says more than the warning that no formats are known yet.
                first
                    .clone()
                    .filter(|warning| matches!(warning, RevocationWarning::Unlike(_)))
                    .or(second)
                    .or(first)
            }
            TargetKind::Key(_) | TargetKind::Token(_) | TargetKind::VerifiedToken(_) => None,
        }
    }

    /// Resolves a target that is given by an ID or a claim value.
    fn resolve_id(&self, revoker: &Revoker) -> Result<Scope, RevokeError> {
        match &self.0 {
            TargetKind::Exact(kind, issuer, value) | TargetKind::AnySpelling(kind, issuer, value) => {
                let audit_id = Some(value.clone()).filter(|value| !value.is_empty());
                if (value.is_empty() && *kind != ScopeKind::Issuer) || value.len() > limits::MAX_REVOKED_VALUE_BYTES {
                    return Err(BAD_LENGTH);
                }
                Scope::new(revoker, *kind, issuer.clone(), value.as_bytes(), audit_id)
            }
            TargetKind::Claim(claim) => claim.resolve(revoker),
            TargetKind::Both(_) | TargetKind::Key(_) | TargetKind::Token(_) | TargetKind::VerifiedToken(_) => {
                Err(NOT_COMBINED)
            }
        }
    }
}

impl Scope {
    pub(super) fn new(
        revoker: &Revoker,
        kind: ScopeKind,
        issuer: String,
        value: &[u8],
        audit_id: Option<String>,
    ) -> Result<Self, RevokeError> {
        if !revoker.shared.has_issuer(&issuer) {
            return Err(RevokeError::UnknownIssuer);
        }
        Ok(Self {
            kind,
            id: revoker.node().codec.namer.scope(kind, &issuer, value),
            issuer,
            audit_id,
            is_unverified: false,
            token_subject: None,
            only: None,
            claims: Vec::new(),
        })
    }
}
