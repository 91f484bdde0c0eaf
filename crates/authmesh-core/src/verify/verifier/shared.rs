//! What the verifiers of a mesh share.

use std::collections::BTreeMap;
use std::sync::Arc;

use authmesh_proto::ident::ScopeId;
use authmesh_proto::time::Moment;

use super::{TemporaryLimit, VerdictEntry};
use crate::base::error::VerifyError;
use crate::base::telemetry::Latencies;
use crate::cluster::cache::Caches;
use crate::cluster::l1::Store;
use crate::cluster::node::Node;
use crate::jose::{CompactJws, JwsError, KeySet};
use crate::verify::claims::Forms;
use crate::verify::introspection::Upstream;
use crate::verify::issuer::{Issuer, Keys, Template};
use crate::verify::misses::Misses;
use crate::verify::policy::ClaimNames;
use crate::verify::possession::Replays;

/// The issuers of a mesh, its verdicts, and more that its verifiers share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) node: Arc<Node>,
    pub(crate) caches: Arc<Caches>,
    pub(crate) verdicts: Store<VerdictEntry>,
    pub(crate) issuers: BTreeMap<Arc<str>, Arc<Issuer>>,
    /// Templates of issuers. No issuer matches two of them.
    pub(crate) templates: Vec<Arc<Template>>,
    /// Providers that validate tokens, by issuer.
    pub(crate) upstreams: BTreeMap<Arc<str>, Arc<Upstream>>,
    /// How long answers took.
    pub(crate) latencies: Latencies,
    /// Who causes misses.
    pub(crate) misses: Misses,
    /// What the names in their tokens look like.
    pub(crate) forms: Forms,
    /// Recently used proofs of possession.
    pub(crate) replays: Replays,
    pub(crate) temporary_limit: TemporaryLimit,
    /// The tag of all verdicts, for `clear`.
    pub(crate) all_verdicts: ScopeId,
}

/// How the mesh knows an issuer with keys.
pub(crate) enum Known<'a> {
    /// It is configured.
    Issuer(&'a Arc<Issuer>),
    /// It matches a template.
    Template(&'a Arc<Template>),
}

impl Known<'_> {
    /// The name of the issuer in policies: that of its template, if it has one.
    pub(crate) fn name<'a>(&'a self, issuer: &'a str) -> &'a str {
        match self {
            Self::Issuer(_) => issuer,
            Self::Template(template) => template.name(),
        }
    }
}

impl Shared {
    /// Whether an issuer is configured.
    pub(crate) fn is_configured(&self, issuer: &str) -> bool {
        self.issuers.contains_key(issuer) || self.upstreams.contains_key(issuer)
    }

    /// Whether the mesh can verify tokens of an issuer.
    pub(crate) fn knows(&self, issuer: &str) -> bool {
        self.is_configured(issuer) || self.known(issuer).is_some()
    }

    /// Finds an issuer with keys. Configured issuers, also those with a provider, take precedence over templates.
    pub(crate) fn known(&self, issuer: &str) -> Option<Known<'_>> {
        if let Some(issuer) = self.issuers.get(issuer) {
            return Some(Known::Issuer(issuer));
        }
        if self.upstreams.contains_key(issuer) {
            return None;
        }
        self.templates
            .iter()
            .find(|template| template.fits(issuer))
            .map(Known::Template)
    }

    /// The named claims of an issuer, or of a template by its pattern. `None`: the mesh does not know it.
    pub(crate) fn claim_names(&self, issuer: &str) -> Option<&ClaimNames> {
        if let Some(upstream) = self.upstreams.get(issuer) {
            return Some(&upstream.provider.claims);
        }
        match self.known(issuer) {
            Some(Known::Issuer(issuer)) => Some(&issuer.claims),
            Some(Known::Template(template)) => Some(template.claims()),
            None => self.template_named(issuer).map(|template| template.claims()),
        }
    }

    /// A configured or learned issuer with keys.
    pub(crate) fn issuer(&self, issuer: &str) -> Option<Arc<Issuer>> {
        match self.known(issuer)? {
            Known::Issuer(issuer) => Some(Arc::clone(issuer)),
            Known::Template(template) => template.known(issuer),
        }
    }

    /// The issuer itself. Learns it if it matches a template and `may_learn` succeeds.
    pub(crate) fn issuer_for<E: From<VerifyError>>(
        &self,
        known: &Known<'_>,
        issuer: &str,
        may_learn: impl FnOnce() -> Result<(), E>,
    ) -> Result<Arc<Issuer>, E> {
        match known {
            Known::Issuer(issuer) => Ok(Arc::clone(issuer)),
            Known::Template(template) => match template.known(issuer) {
                Some(issuer) => Ok(issuer),
                None => {
                    may_learn()?;
                    Ok(template.learn(&self.node, issuer)?)
                }
            },
        }
    }

    /// The template with this name in policies.
    pub(crate) fn template_named(&self, name: &str) -> Option<&Arc<Template>> {
        self.templates.iter().find(|template| template.name() == name)
    }

    /// All issuers with keys: the configured ones, then the learned ones.
    pub(crate) fn all_issuers(&self) -> impl Iterator<Item = Arc<Issuer>> + '_ {
        let learned = self.templates.iter().flat_map(|template| template.all());
        self.issuers.values().cloned().chain(learned)
    }

    /// The issuer's keys. Fetches them again if the token's key is missing.
    pub(crate) async fn keys_for(&self, issuer: &Arc<Issuer>, jws: &CompactJws<'_>) -> Result<Arc<Keys>, VerifyError> {
        let node = &self.node;
        let keys = issuer.in_use(node).await?;
        match keys.set.candidates(jws.header()) {
            Ok(_) => return Ok(keys),
            Err(JwsError::UnknownKey) => {}
            Err(other) => return Err(other.into()),
        }
        let kid = jws.header().kid().map_or("", |kid| kid);
        let holds = |set: &KeySet| !matches!(set.candidates(jws.header()), Err(JwsError::UnknownKey));
        issuer.keys_with(node, kid, true, holds).await
    }

    /// Fetches an issuer's keys now.
    pub(crate) async fn refresh(&self, issuer: &str) -> Option<Result<(), VerifyError>> {
        let issuer = self.issuer(issuer)?;
        Some(issuer.refresh(&self.node).await)
    }

    pub(crate) fn now(&self) -> Moment {
        self.node.boot()
    }
}
