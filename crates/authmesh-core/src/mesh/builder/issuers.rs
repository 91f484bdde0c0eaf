//! Builds the issuers, and the state that all verifiers share, from the builder's settings.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::keys::KeyPolicy;
use authmesh_proto::time::Moment;

use super::Builder;
use crate::base::error::BuildError;
use crate::base::telemetry::Latencies;
use crate::cluster::cache::Caches;
use crate::cluster::l1::{Pool, Store};
use crate::cluster::node::Node;
use crate::ports::TokenSource;
use crate::verify::claims::IdFormats;
use crate::verify::introspection::Upstream;
use crate::verify::issuer::{Issuer, Registry, Template};
use crate::verify::misses::Misses;
use crate::verify::possession::ReplayCache;
use crate::verify::recheck::Rechecker;
use crate::verify::verifier::{TemporaryLimit, VERDICT_NAMESPACE, Verifier, VerifierState};

type ByIssuer<T> = BTreeMap<Arc<str>, Arc<T>>;

/// The providers that validate or recheck tokens.
pub(super) type Providers = Vec<(Arc<Upstream>, Arc<dyn TokenSource>)>;

impl Builder {
    /// Also adds each issuer's rules to the policy.
    pub(super) fn build_verifier_state(
        &mut self,
        node: &Arc<Node>,
        caches: Arc<Caches>,
        registry: &Arc<Registry>,
        shared_pool: Option<Arc<Pool>>,
        now: Moment,
    ) -> Result<(Arc<VerifierState>, Providers), BuildError> {
        let issuers = self.build_issuers(node, registry, now)?;
        let logout_issuers = self.build_logout_issuers(node, registry, now)?;
        let templates = self.build_templates(registry)?;

        // Every verdict has this cache tag, so invalidating the tag clears all verdicts.
        let all_verdicts = node.codec.namer.scope(ScopeKind::Tag, VERDICT_NAMESPACE, b"");
        node.validity.invalidations.track_clears(all_verdicts);

        let mut providers = Vec::new();
        let upstreams = self.build_upstreams(node, &caches, all_verdicts, &issuers, &mut providers)?;
        let rechecks = self.build_rechecks(node, &caches, all_verdicts, &issuers, &mut providers)?;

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
        Ok((state, providers))
    }

    pub(super) fn build_verifier(&mut self, state: &Arc<VerifierState>) -> Result<Verifier, BuildError> {
        for (issuer, rules) in &self.policy.issuers {
            rules.warn_of_claim_rules(issuer);
        }

        let verifier = Verifier::new(Arc::clone(state), take(&mut self.policy))?;
        if let Some(issuer) = self.sign_outs.keys().find(|issuer| !verifier.accepts_issuer(issuer)) {
            let problem = format!("{issuer} is not one of the mesh's issuers; add it with `issuer` too");
            return Err(BuildError::new("sign_out", problem));
        }
        Ok(verifier)
    }

    fn build_issuers(
        &mut self,
        node: &Arc<Node>,
        registry: &Registry,
        now: Moment,
    ) -> Result<ByIssuer<Issuer>, BuildError> {
        let mut issuers = BTreeMap::new();
        for (url, source, key_policy, rules) in take(&mut self.issuers) {
            check_key_policy(&url, &key_policy)?;
            let issuer = Arc::new(Issuer::new(&url, source, key_policy, now, node).with_claims(&rules.claims));
            if let Some(keys) = self.local_keys.get(&url) {
                issuer.set_local_keys(node, keys);
            }

            registry.add(&issuer);
            if issuers.insert(Arc::clone(&issuer.url), issuer).is_some() {
                return Err(BuildError::new("issuers", format!("{url} is configured twice")));
            }
            self.policy.issuers.insert(url, rules);
        }
        Ok(issuers)
    }

    fn build_logout_issuers(
        &mut self,
        node: &Arc<Node>,
        registry: &Registry,
        now: Moment,
    ) -> Result<ByIssuer<Issuer>, BuildError> {
        let mut logout_issuers = BTreeMap::new();
        for (url, (source, key_policy)) in take(&mut self.logout_keys) {
            check_key_policy(&url, &key_policy)?;
            let issuer = Arc::new(Issuer::new(&url, Some(source), key_policy, now, node).for_logout_only());
            registry.add(&issuer);
            logout_issuers.insert(Arc::clone(&issuer.url), issuer);
        }
        Ok(logout_issuers)
    }

    fn build_templates(&mut self, registry: &Arc<Registry>) -> Result<Vec<Arc<Template>>, BuildError> {
        let mut templates: Vec<Arc<Template>> = Vec::new();
        for (template, factory, key_policy, rules) in take(&mut self.templates) {
            let template = Template::new(&template, factory, key_policy, &rules.claims, registry)?;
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

    fn build_upstreams(
        &mut self,
        node: &Arc<Node>,
        caches: &Arc<Caches>,
        all_verdicts: ScopeId,
        issuers: &ByIssuer<Issuer>,
        providers: &mut Providers,
    ) -> Result<ByIssuer<Upstream>, BuildError> {
        let mut upstreams = BTreeMap::new();
        for (issuer, source, rules) in take(&mut self.upstreams) {
            let tokens = rules.tokens.clone();
            let upstream = Arc::new(Upstream::new(
                &issuer,
                Arc::clone(&source),
                rules,
                node,
                caches,
                all_verdicts,
            ));
            providers.push((Arc::clone(&upstream), source));

            let name = Arc::clone(&upstream.provider.issuer);
            if issuers.contains_key(&name) || upstreams.insert(name, upstream).is_some() {
                return Err(BuildError::new("upstream", format!("{issuer} is configured twice")));
            }
            self.policy.issuers.insert(issuer, tokens);
        }
        Ok(upstreams)
    }

    fn build_rechecks(
        &mut self,
        node: &Arc<Node>,
        caches: &Arc<Caches>,
        all_verdicts: ScopeId,
        issuers: &ByIssuer<Issuer>,
        providers: &mut Providers,
    ) -> Result<ByIssuer<Rechecker>, BuildError> {
        let mut rechecks = BTreeMap::new();
        for (issuer, (source, mut rules)) in take(&mut self.rechecks) {
            let (true, Some(token_rules)) = (issuers.contains_key(&*issuer), self.policy.issuers.get(&issuer)) else {
                let problem = format!("{issuer} is not an issuer with keys; add it with `issuer` too");
                return Err(BuildError::new("recheck", problem));
            };
            if token_rules.own.is_some() {
                let problem = format!("{issuer} signs its own tokens, so no provider can confirm them");
                return Err(BuildError::new("recheck", problem));
            }

            rules.check(&issuer)?;
            rules.tokens = token_rules.clone();
            let rechecker = Rechecker::new(&issuer, Arc::clone(&source), rules, node, caches, all_verdicts);
            providers.push((Arc::clone(&rechecker.upstream), source));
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
