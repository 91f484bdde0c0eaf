//! Builds the issuers, and the state that all verifiers share, from the builder's settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::keys::KeyPolicy;
use authmesh_proto::time::Moment;

use super::{IssuerSettings, VerifierSettings};
use crate::base::error::BuildError;
use crate::base::telemetry::Latencies;
use crate::cluster::cache::Caches;
use crate::cluster::l1::{Pool, Store};
use crate::cluster::node::Node;
use crate::ports::{KeySource, TokenSource};
use crate::verify::claims::IdFormats;
use crate::verify::introspection::{Upstream, UpstreamRules};
use crate::verify::issuer::{Factory, Issuer, IssuerTemplate, LocalKey, Registry, Template};
use crate::verify::misses::Misses;
use crate::verify::policy::{Policy, Rules};
use crate::verify::possession::ReplayCache;
use crate::verify::recheck::Rechecker;
use crate::verify::verifier::{TemporaryLimit, VERDICT_NAMESPACE, Verifier, VerifierState};

type ByIssuer<T> = BTreeMap<Arc<str>, Arc<T>>;

/// The providers that validate or recheck tokens.
pub(super) type Providers = Vec<(Arc<Upstream>, Arc<dyn TokenSource>)>;

impl VerifierSettings {
    pub(super) fn build(
        self,
        node: &Arc<Node>,
        caches: Arc<Caches>,
        registry: &Arc<Registry>,
        shared_pool: Option<Arc<Pool>>,
        now: Moment,
    ) -> Result<(Verifier, Providers), BuildError> {
        let mut policy = self.policy;
        let mut issuer_builder = IssuerBuilder {
            node,
            registry,
            now,
            policy: &mut policy,
        };
        let issuers = issuer_builder.build_issuers(self.issuers, &self.local_keys)?;
        let logout_issuers = issuer_builder.build_logout_issuers(self.logout_keys)?;
        let templates = issuer_builder.build_templates(self.templates)?;

        // Every verdict has this cache tag, so invalidating the tag clears all verdicts.
        let all_verdicts = node.codec.namer.scope(ScopeKind::Tag, VERDICT_NAMESPACE, b"");
        node.validity.invalidations.track_clears(all_verdicts);

        let mut provider_builder = ProviderBuilder {
            node,
            caches: &caches,
            all_verdicts,
            issuers: &issuers,
            policy: &mut policy,
            providers: Vec::new(),
        };
        let upstreams = provider_builder.build_upstreams(self.upstreams)?;
        let rechecks = provider_builder.build_rechecks(self.rechecks)?;
        let providers = provider_builder.providers;

        let verdict_pool = shared_pool.unwrap_or_else(|| Pool::new(self.verdict_bytes));
        let has_several_issuers = issuers.len() + upstreams.len() > 1 || !templates.is_empty();
        let state = Arc::new(VerifierState {
            node: Arc::clone(node),
            caches,
            verdicts: Store::new(&verdict_pool),
            issuers,
            logout_issuers,
            templates,
            upstreams,
            rechecks,
            latencies: Latencies::default(),
            misses: Misses::default(),
            id_formats: IdFormats::new(has_several_issuers),
            replays: ReplayCache::new(self.proof_memory),
            temporary_limit: TemporaryLimit::default(),
            all_verdicts,
        });

        for (issuer, rules) in &policy.issuers {
            rules.warn_of_claim_rules(issuer);
        }
        Ok((Verifier::new(state, policy)?, providers))
    }
}

/// Builds the issuers that have signing keys, and adds their rules to the policy.
struct IssuerBuilder<'a> {
    node: &'a Arc<Node>,
    registry: &'a Arc<Registry>,
    now: Moment,
    policy: &'a mut Policy,
}

impl IssuerBuilder<'_> {
    fn build_issuers(
        &mut self,
        settings: Vec<IssuerSettings>,
        local_keys: &BTreeMap<String, Vec<LocalKey>>,
    ) -> Result<ByIssuer<Issuer>, BuildError> {
        let mut issuers = BTreeMap::new();
        for (url, source, key_policy, rules) in settings {
            check_key_policy(&url, &key_policy)?;
            let issuer =
                Arc::new(Issuer::new(&url, source, key_policy, self.now, self.node).with_claims(&rules.claims));
            if let Some(keys) = local_keys.get(&url) {
                issuer.set_local_keys(self.node, keys);
            }

            self.registry.add(&issuer);
            if issuers.insert(Arc::clone(&issuer.url), issuer).is_some() {
                return Err(BuildError::new("issuers", format!("{url} is configured twice")));
            }
            self.policy.issuers.insert(url, rules);
        }
        Ok(issuers)
    }

    fn build_logout_issuers(
        &self,
        settings: BTreeMap<String, (Arc<dyn KeySource>, KeyPolicy)>,
    ) -> Result<ByIssuer<Issuer>, BuildError> {
        let mut logout_issuers = BTreeMap::new();
        for (url, (source, key_policy)) in settings {
            check_key_policy(&url, &key_policy)?;
            let issuer = Arc::new(Issuer::new(&url, Some(source), key_policy, self.now, self.node).for_logout_only());
            self.registry.add(&issuer);
            logout_issuers.insert(Arc::clone(&issuer.url), issuer);
        }
        Ok(logout_issuers)
    }

    fn build_templates(
        &mut self,
        settings: Vec<(IssuerTemplate, Factory, KeyPolicy, Rules)>,
    ) -> Result<Vec<Arc<Template>>, BuildError> {
        let mut templates: Vec<Arc<Template>> = Vec::new();
        for (template, factory, key_policy, rules) in settings {
            let template = Template::new(&template, factory, key_policy, &rules.claims, self.registry)?;
            if let Some(other) = templates.iter().find(|other| other.overlaps(&template)) {
                let first = other.name();
                let second = template.name();
                let problem = format!("an issuer could match both {first} and {second}: make the patterns distinct");
                return Err(BuildError::new("issuer_template", problem));
            }
            self.policy.issuers.insert(template.name().to_owned(), rules);
            templates.push(template);
        }
        Ok(templates)
    }
}

/// Builds the providers that validate or recheck tokens. Adds the rules of those that validate to the policy.
struct ProviderBuilder<'a> {
    node: &'a Arc<Node>,
    caches: &'a Arc<Caches>,
    all_verdicts: ScopeId,
    issuers: &'a ByIssuer<Issuer>,
    policy: &'a mut Policy,
    providers: Providers,
}

impl ProviderBuilder<'_> {
    fn build_upstreams(
        &mut self,
        settings: Vec<(String, Arc<dyn TokenSource>, UpstreamRules)>,
    ) -> Result<ByIssuer<Upstream>, BuildError> {
        let mut upstreams = BTreeMap::new();
        for (issuer, source, rules) in settings {
            let tokens = rules.tokens.clone();
            let upstream = Arc::new(Upstream::new(
                &issuer,
                Arc::clone(&source),
                rules,
                self.node,
                self.caches,
                self.all_verdicts,
            ));
            self.providers.push((Arc::clone(&upstream), source));

            let name = Arc::clone(&upstream.provider.issuer);
            if self.issuers.contains_key(&name) || upstreams.insert(name, upstream).is_some() {
                return Err(BuildError::new("upstream", format!("{issuer} is configured twice")));
            }
            self.policy.issuers.insert(issuer, tokens);
        }
        Ok(upstreams)
    }

    fn build_rechecks(
        &mut self,
        settings: BTreeMap<String, (Arc<dyn TokenSource>, UpstreamRules)>,
    ) -> Result<ByIssuer<Rechecker>, BuildError> {
        let mut rechecks = BTreeMap::new();
        for (issuer, (source, mut rules)) in settings {
            let has_keys = self.issuers.contains_key(&*issuer);
            let Some(token_rules) = self.policy.issuers.get(&issuer).filter(|_| has_keys) else {
                let problem = format!("{issuer} is not an issuer with keys; add it with `issuer` too");
                return Err(BuildError::new("recheck", problem));
            };
            if token_rules.own.is_some() {
                let problem = format!("{issuer} signs its own tokens, so no provider can confirm them");
                return Err(BuildError::new("recheck", problem));
            }

            rules.check(&issuer)?;
            rules.tokens = token_rules.clone();
            let rechecker = Rechecker::new(
                &issuer,
                Arc::clone(&source),
                rules,
                self.node,
                self.caches,
                self.all_verdicts,
            );
            self.providers.push((Arc::clone(&rechecker.upstream), source));
            rechecks.insert(issuer.into(), Arc::new(rechecker));
        }
        Ok(rechecks)
    }
}

fn check_key_policy(url: &str, key_policy: &KeyPolicy) -> Result<(), BuildError> {
    key_policy
        .check()
        .map_err(|conflict| BuildError::new(conflict.setting, format!("{url}: {}", conflict.problem)))
}
