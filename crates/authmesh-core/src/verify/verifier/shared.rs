//! The state that all verifiers of a node share.

use std::collections::BTreeMap;
use std::sync::Arc;

use authmesh_proto::ident::ScopeId;
use authmesh_proto::internal::Fetcher;
use authmesh_proto::time::Moment;

use super::{TemporaryLimit, VerdictEntry};
use crate::base::error::VerifyError;
use crate::base::telemetry::Latencies;
use crate::cluster::cache::Caches;
use crate::cluster::l1::Store;
use crate::cluster::node::Node;
use crate::jose::{CompactJws, JwsError, KeySet};
use crate::verify::claims::IdFormats;
use crate::verify::introspection::Upstream;
use crate::verify::issuer::{Issuer, Keys, Template};
use crate::verify::misses::Misses;
use crate::verify::policy::ClaimNames;
use crate::verify::possession::ReplayCache;
use crate::verify::recheck::Rechecker;

/// The issuers, providers, caches and statistics that all verifiers of a node share.
#[derive(Debug)]
pub(crate) struct VerifierState {
    pub(crate) node: Arc<Node>,
    pub(crate) caches: Arc<Caches>,
    pub(crate) verdicts: Store<VerdictEntry>,
    /// The configured issuers with a JWKS, by URL.
    pub(crate) issuers: BTreeMap<Arc<str>, Arc<Issuer>>,
    /// Issuers whose JWKS verifies only logout tokens, because a provider validates their access tokens.
    pub(crate) logout_issuers: BTreeMap<Arc<str>, Arc<Issuer>>,
    /// URL patterns by which the node adds ("learns") issuers when their tokens arrive. No issuer matches two.
    pub(crate) templates: Vec<Arc<Template>>,
    /// The issuers whose tokens are validated by a call to their provider, such as introspection.
    pub(crate) upstreams: BTreeMap<Arc<str>, Arc<Upstream>>,
    /// By issuer, the components that confirm with the provider that a signed token is still active.
    pub(crate) rechecks: BTreeMap<Arc<str>, Arc<Rechecker>>,
    pub(crate) latencies: Latencies,
    pub(crate) misses: Misses,
    /// The ID formats in accepted tokens. Used to warn about revocations that probably match no token.
    pub(crate) id_formats: IdFormats,
    /// The DPoP proofs that were already used.
    pub(crate) replays: ReplayCache,
    /// A limit on the age of verdicts that an operator has set for debugging.
    pub(crate) temporary_limit: TemporaryLimit,
    /// The cache tag that all verdicts have. Invalidating it clears them on every node.
    pub(crate) all_verdicts: ScopeId,
}

/// An issuer with a JWKS, which is either configured or matches a template.
pub(crate) enum KnownIssuer<'a> {
    Issuer(&'a Arc<Issuer>),
    Template(&'a Arc<Template>),
}

impl KnownIssuer<'_> {
    /// The issuer's name in policies. For a learned issuer, this is the template's pattern.
    pub(crate) fn name<'a>(&'a self, issuer: &'a str) -> &'a str {
        match self {
            Self::Issuer(_) => issuer,
            Self::Template(template) => template.name(),
        }
    }
}

impl VerifierState {
    pub(crate) fn is_configured(&self, issuer: &str) -> bool {
        self.issuers.contains_key(issuer) || self.upstreams.contains_key(issuer)
    }

    pub(crate) fn has_issuer(&self, issuer: &str) -> bool {
        self.is_configured(issuer) || self.find_issuer(issuer).is_some()
    }

    /// Finds an issuer with a JWKS. An issuer in `issuers` or `upstreams` never matches a template.
    pub(crate) fn find_issuer(&self, issuer: &str) -> Option<KnownIssuer<'_>> {
        if let Some(issuer) = self.issuers.get(issuer) {
            return Some(KnownIssuer::Issuer(issuer));
        }
        if self.upstreams.contains_key(issuer) {
            return None;
        }
        self.templates
            .iter()
            .find(|template| template.matches(issuer))
            .map(KnownIssuer::Template)
    }

    /// Finds the issuer whose JWKS verifies a logout token.
    pub(crate) fn find_logout_issuer(&self, issuer: &str) -> Option<KnownIssuer<'_>> {
        let logout_only = self.logout_issuers.get(issuer).map(KnownIssuer::Issuer);
        logout_only.or_else(|| self.find_issuer(issuer))
    }

    /// The aliases, such as `roles`, that an issuer defines for claims. `issuer` may also be the pattern of a template.
    pub(crate) fn claim_names(&self, issuer: &str) -> Option<&ClaimNames> {
        if let Some(upstream) = self.upstreams.get(issuer) {
            return Some(&upstream.provider.claims);
        }
        match self.find_issuer(issuer) {
            Some(KnownIssuer::Issuer(issuer)) => Some(&issuer.claims),
            Some(KnownIssuer::Template(template)) => Some(template.claims()),
            None => self.template_named(issuer).map(|template| template.claims()),
        }
    }

    /// A configured or learned issuer with keys.
    pub(crate) fn issuer(&self, issuer: &str) -> Option<Arc<Issuer>> {
        match self.find_issuer(issuer)? {
            KnownIssuer::Issuer(issuer) => Some(Arc::clone(issuer)),
            KnownIssuer::Template(template) => template.find_learned(issuer),
        }
    }

    /// Returns the issuer. If it only matches a template so far, learns it, provided that `may_learn` succeeds.
    pub(crate) fn get_or_learn_issuer<E: From<VerifyError>>(
        &self,
        known_issuer: &KnownIssuer<'_>,
        issuer: &str,
        may_learn: impl FnOnce() -> Result<(), E>,
    ) -> Result<Arc<Issuer>, E> {
        match known_issuer {
            KnownIssuer::Issuer(issuer) => Ok(Arc::clone(issuer)),
            KnownIssuer::Template(template) => match template.find_learned(issuer) {
                Some(issuer) => Ok(issuer),
                None => {
                    may_learn()?;
                    Ok(template.learn(&self.node, issuer)?)
                }
            },
        }
    }

    pub(crate) fn template_named(&self, name: &str) -> Option<&Arc<Template>> {
        self.templates.iter().find(|template| template.name() == name)
    }

    /// All issuers with keys: the configured ones, then the learned ones.
    pub(crate) fn all_issuers(&self) -> impl Iterator<Item = Arc<Issuer>> + '_ {
        let learned = self.templates.iter().flat_map(|template| template.all());
        let configured = self.issuers.values().chain(self.logout_issuers.values());
        configured.cloned().chain(learned)
    }

    /// The URLs of all configured and learned issuers, including `upstreams`.
    pub(crate) fn issuer_urls(&self) -> Vec<String> {
        let with_keys = self.all_issuers().map(|issuer| issuer.url.to_string());
        with_keys
            .chain(self.upstreams.keys().map(ToString::to_string))
            .collect()
    }

    /// The issuer's keys. Fetches them again if the token's key is missing.
    pub(crate) async fn keys_for(&self, issuer: &Arc<Issuer>, jws: &CompactJws<'_>) -> Result<Arc<Keys>, VerifyError> {
        let node = &self.node;
        let keys = issuer.use_keys(node).await?;
        let has_key = |jwks: &KeySet| !matches!(jwks.candidates(jws.header()), Err(JwsError::UnknownKey));
        if has_key(&keys.jwks) {
            return Ok(keys);
        }
        let kid = jws.header().kid().map_or("", |kid| kid);
        issuer.await_key(node, kid, Fetcher::Owners, has_key).await
    }

    pub(crate) fn now(&self) -> Moment {
        self.node.monotonic_now()
    }
}
