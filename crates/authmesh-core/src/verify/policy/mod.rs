//! Policies for the verification of tokens.

mod claim_rule;
mod names;
mod own;
mod proofs;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::base::error::BuildError;
use crate::base::limits;
use crate::base::text::is_pointer;
use crate::cluster::node::WhenBlind;
use crate::jose::AlgorithmSet;

pub use claim_rule::ClaimRule;
pub(crate) use claim_rule::Condition;
pub use names::ClaimNames;
pub(crate) use own::OwnRules;
pub use proofs::{DpopRules, ProofMemory};

pub(crate) const AUDIENCE: &str = "aud";

/// Defines which tokens a verifier accepts. A verdict is only valid under the policy that produced it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// The accepted issuers (`iss`, compared byte by byte), with the rules for their tokens.
    pub issuers: BTreeMap<String, Rules>,
    /// The maximum size of a token, in bytes. Default: 16 KiB.
    pub max_token_bytes: usize,
    /// How long a verdict may be used before the signature is checked again; never beyond `exp`. Default: 5 min.
    pub max_verdict_age: Duration,
    /// What to do while the node is blind. Default: serve.
    pub when_blind: WhenBlind,
    /// Rules for the proofs of tokens that are bound to a key. Default: [`DpopRules::default`].
    pub dpop: DpopRules,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            issuers: BTreeMap::new(),
            max_token_bytes: 16 * 1024,
            max_verdict_age: Duration::from_secs(300),
            when_blind: WhenBlind::default(),
            dpop: DpopRules::default(),
        }
    }
}

/// A predicate that recognizes an issuer's opaque tokens by their format. The wrapper makes it comparable.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TokenMatcher(fn(&[u8]) -> bool);

impl PartialEq for TokenMatcher {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::fn_addr_eq(self.0, other.0)
    }
}

impl Eq for TokenMatcher {}

/// Rules for the tokens of one issuer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// The accepted audiences. `None`: all, see [`Rules::danger_any_audience`].
    pub(crate) audiences: Option<Vec<String>>,
    /// The accepted `alg`s. Default: all nine asymmetric ones, or the three HMACs if the issuer has a secret.
    pub algorithms: AlgorithmSet,
    /// The accepted `typ`s, compared by RFC 7515 section 4.1.9. Empty accepts `JWT`, `at+jwt` (RFC 9068) and tokens
    /// without `typ`. Logout tokens (`logout+jwt`) and other security events (with an object `events`, RFC 8417) are
    /// never accepted. Default: empty.
    pub types: Vec<String>,
    /// The tolerance for the issuer's clock. At most 5 min. Default: 30 s.
    pub leeway: Duration,
    /// The longest time between `iat` and `exp`. Revocations are kept for this long. Default: 24 h.
    pub max_token_lifetime: Duration,
    /// Required claims besides `iss`, `exp`, `iat` and, if there are accepted audiences, `aud`. Default: none.
    ///
    /// A preset fills this list, so add to it instead of replacing it, or use [`Rules::claim_rule`].
    pub required_claims: Vec<String>,
    /// Whether the issuer's provider validates all opaque tokens that no other issuer recognizes.
    pub(crate) opaque: bool,
    /// The prefix and the format by which the issuer's opaque tokens are recognized, if any.
    pub(crate) opaque_prefix: Option<String>,
    pub(crate) opaque_form: Option<TokenMatcher>,
    /// The claim from which the audiences are read, normally `aud`.
    pub(crate) audience_claim: String,
    /// The accepted API URLs. `None` without [`Rules::check_resource`].
    pub(crate) resources: Option<Vec<String>>,
    /// The claims that must equal one of the given strings.
    pub(crate) exact_claims: BTreeMap<String, BTreeSet<String>>,
    pub(crate) claim_rules: BTreeSet<String>,
    /// Short names for claims, each with its JSON pointer. See [`Rules::named_claim`].
    pub(crate) claims: ClaimNames,
    /// A JSON pointer to a second user ID.
    pub(crate) also_subject: Option<String>,
    /// Whether only tokens that are bound to a key or a certificate are accepted.
    pub(crate) require_bound: bool,
    /// Whether bound tokens are accepted without a proof of possession.
    pub(crate) bound_as_bearer: bool,
    /// Whether tokens without `iat` are accepted.
    pub(crate) without_issued_at: bool,
    /// Whether a provider's response without `iat` counts as issued `max_token_lifetime` before its `exp`.
    pub(crate) issued_at_from_exp: bool,
    /// Whether tokens without an audience are accepted.
    pub(crate) without_audience: bool,
    /// A JSON pointer to the time of issue of tokens without `iat`.
    pub(crate) issued_at_claim: Option<String>,
    /// `Some` if the application signs the tokens itself.
    pub(crate) own: Option<OwnRules>,
}

impl Rules {
    /// Rules for tokens with one of these audiences.
    #[must_use]
    pub fn for_audiences<S: Into<String>>(audiences: impl IntoIterator<Item = S>) -> Self {
        Self {
            audiences: Some(audiences.into_iter().map(Into::into).collect()),
            ..Self::danger_any_audience()
        }
    }

    /// Rules that accept tokens for **any** service of the issuer: a token for another service can be used here.
    #[must_use]
    pub fn danger_any_audience() -> Self {
        Self {
            audiences: None,
            algorithms: AlgorithmSet::ALL,
            types: Vec::new(),
            leeway: Duration::from_secs(30),
            max_token_lifetime: limits::DEFAULT_TOKEN_LIFETIME,
            required_claims: Vec::new(),
            opaque: false,
            opaque_prefix: None,
            opaque_form: None,
            audience_claim: AUDIENCE.to_owned(),
            resources: None,
            exact_claims: BTreeMap::new(),
            claim_rules: BTreeSet::new(),
            claims: ClaimNames::default(),
            also_subject: None,
            require_bound: false,
            bound_as_bearer: false,
            without_issued_at: false,
            issued_at_from_exp: false,
            without_audience: false,
            issued_at_claim: None,
            own: None,
        }
    }

    /// Adds a rule that every token must meet, beside all earlier rules and those of a preset. The node does not start
    /// if a rule is invalid.
    ///
    /// | rule | the claim at the JSON pointer `/p` |
    /// | --- | --- |
    /// | `/p` | is present, and not `null` |
    /// | `!/p` | is absent or `null` |
    /// | `/p=value` | [has](crate::claim_has) the value |
    /// | `/p!=value` | is absent, or does not have the value |
    ///
    /// Join alternatives with ` or `, as in `/scp or /roles`.
    #[must_use]
    pub fn claim_rule(mut self, rule: impl Into<String>) -> Self {
        self.claim_rules.insert(rule.into());
        self
    }

    /// Removes a [claim rule](Rules::claim_rule) of a preset, spelled as in its description. A required claim counts as
    /// the rule `/name`. Tokens then pass that the provider's own verifier may reject.
    #[must_use]
    pub fn danger_skip_claim_rule(mut self, rule: &str) -> Self {
        self.claim_rules.remove(rule);
        self.required_claims.retain(|name| rule.strip_prefix('/') != Some(name));
        self
    }

    /// Requires that a claim is exactly this string. Lists, numbers and booleans never match. Replaces an earlier value
    /// for the claim, even that of a preset. [`Rules::claim_rule`] replaces nothing.
    #[must_use]
    pub fn claim_equals(self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.claim_one_of(name, [value])
    }

    /// Requires that a claim is one of these strings, like [`Rules::claim_equals`].
    #[must_use]
    pub fn claim_one_of<S: Into<String>>(
        mut self,
        name: impl Into<String>,
        values: impl IntoIterator<Item = S>,
    ) -> Self {
        let values = values.into_iter().map(Into::into).collect();
        self.exact_claims.insert(name.into(), values);
        self
    }

    /// Reads the audiences of a token from another claim in place of `aud`, for instance from `client_id` if the issuer
    /// sends no `aud`. [`Verdict::audiences`](crate::Verdict::audiences) returns its value. Default: `aud` (RFC 7519
    /// section 4.1.3).
    #[must_use]
    pub fn audience_claim(mut self, name: impl Into<String>) -> Self {
        self.audience_claim = name.into();
        self
    }

    /// Checks `aud` in addition to the [audience claim](Rules::audience_claim), for an issuer that can bind a token to
    /// an API (RFC 8707). If the audiences include a URL, a token that has `aud` must name one of them there.
    #[must_use]
    pub fn check_resource(mut self) -> Self {
        self.resources = Some(urls_among(self.audiences().unwrap_or_default()));
        self
    }

    /// Whether tokens without an audience are accepted ([`Rules::danger_without_audience`]).
    #[must_use]
    pub const fn accepts_without_audience(&self) -> bool {
        self.without_audience
    }

    /// Names a claim, so that routes, headers and [`Verdict::named_claims`](crate::Verdict::named_claims) can refer to
    /// it. `pointer` is a JSON pointer (RFC 6901), such as `/org_id` or `/realm_access/roles`. Replaces an earlier
    /// pointer for the same name. An issuer can have at most [`ClaimNames::MAX`] names.
    ///
    /// The names `subject`, `client` and `session` replace the standard claims if a token has the named claim. For
    /// example, `Verdict::session` and revocations of a session then use the claim named `session`.
    ///
    /// The names belong to the issuer: set them in the rules that you pass to the node's builder. Default: none, or
    /// those of the provider's preset.
    #[must_use]
    pub fn named_claim(mut self, name: impl Into<String>, pointer: impl Into<String>) -> Self {
        let is_from_preset = false;
        self.claims.insert(name.into(), pointer.into(), is_from_preset);
        self
    }

    /// Like [`Rules::named_claim`], for provider presets. For the name `roles`, `/roles` is tried before `pointer`.
    #[doc(hidden)]
    #[must_use]
    pub fn named_by_preset(mut self, name: impl Into<String>, pointer: impl Into<String>) -> Self {
        let is_from_preset = true;
        self.claims.insert(name.into(), pointer.into(), is_from_preset);
        self
    }

    /// A JSON pointer to a second user ID, such as `/oid` at Entra ID, whose `sub` differs for each API. Revoking a
    /// [`Subject`](crate::Subject) by either ID revokes the token. [`Verdict::subject`](crate::Verdict::subject) does
    /// not change. Default: none, or the preset's pointer.
    #[must_use]
    pub fn also_subject(mut self, pointer: impl Into<String>) -> Self {
        self.also_subject = Some(pointer.into());
        self
    }

    /// A JSON pointer to the claim that stands for `iat` in tokens without one, such as `/nbf`. Its value must be the
    /// time of issue, in seconds since the Unix epoch. A later time would let a token escape a sign-out. Default: none.
    #[must_use]
    pub fn issued_at_claim(mut self, pointer: impl Into<String>) -> Self {
        self.issued_at_claim = Some(pointer.into());
        self
    }

    /// The named claims.
    #[must_use]
    pub const fn claim_names(&self) -> &ClaimNames {
        &self.claims
    }

    /// Accepts only tokens that are bound to a key (DPoP, RFC 9449) or a client certificate (RFC 8705), which a thief
    /// cannot use without the key. Default: also accepts bearer tokens.
    #[must_use]
    pub const fn require_bound(mut self) -> Self {
        self.require_bound = true;
        self
    }

    /// Accepts tokens that are bound to a key or certificate (`cnf`: DPoP, RFC 9449; mutual TLS, RFC 8705) without a
    /// proof: a thief can use them. Only for services behind a component that checks the proof **on every request**.
    #[must_use]
    pub fn danger_bound_as_bearer(mut self) -> Self {
        self.bound_as_bearer = true;
        self
    }

    /// Accepts tokens without `iat`. A revocation covers such tokens regardless of when they were issued, so **a user
    /// who signs out cannot sign in again until the revocation expires**.
    ///
    /// A token that is valid for longer than [`Rules::max_token_lifetime`] can outlive its revocation.
    /// Without `iat`, a node cannot tell how long a token is valid, so it cannot reject such a token.
    #[must_use]
    pub fn danger_without_issued_at(mut self) -> Self {
        self.without_issued_at = true;
        self
    }

    /// Counts a token as issued `lifetime` before its `exp`, if its provider's response has `exp` but no `iat`. Also sets
    /// [`Rules::max_token_lifetime`]. A token is rejected while that time lies in the future by more than the leeway.
    /// Tokens that are verified by their signature are not affected. Default: such tokens are rejected.
    ///
    /// `lifetime` must be exactly that of the provider's tokens. **A token that lives longer can be accepted again after
    /// a sign-out.** If tokens live shorter, a sign-out also rejects the user's new tokens, for the difference.
    #[must_use]
    pub fn danger_issued_at_from_exp(mut self, lifetime: Duration) -> Self {
        self.issued_at_from_exp = true;
        self.max_token_lifetime = lifetime;
        self
    }

    /// Accepts tokens without an audience. An audience that is present must still match. Use this only if no other
    /// service uses the issuer's tokens without an audience, or if the introspection endpoint itself checks that this
    /// service may accept them (RFC 7662 section 4). Otherwise a token for another service can be used here.
    #[must_use]
    pub fn danger_without_audience(mut self) -> Self {
        self.without_audience = true;
        self
    }

    /// Whether this issuer's provider ([`Builder::upstream`](crate::Builder::upstream)) validates opaque tokens, which
    /// are those that are not a compact JWS. At most one issuer of a policy can do this. Default: no.
    #[must_use]
    pub const fn opaque(mut self, opaque: bool) -> Self {
        self.opaque = opaque;
        self
    }

    /// Makes this issuer's provider validate opaque tokens that begin with `prefix`. Unlike [`Rules::opaque`], this
    /// works for several issuers of a policy, if no prefix starts with another prefix. Default: none.
    #[must_use]
    pub fn opaque_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.opaque_prefix = Some(prefix.into());
        self
    }

    /// Makes this issuer's provider also validate opaque tokens for which `has_format` is true, unless they have
    /// another issuer's prefix. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub const fn opaque_form(mut self, has_format: fn(&[u8]) -> bool) -> Self {
        self.opaque_form = Some(TokenMatcher(has_format));
        self
    }

    pub(crate) const fn has_opaque(&self) -> bool {
        self.opaque || self.opaque_prefix.is_some()
    }

    /// The same rules with other audiences.
    #[must_use]
    pub fn with_audiences<S: Into<String>>(&self, audiences: impl IntoIterator<Item = S>) -> Self {
        let mut rules = self.clone();
        rules.without_audience = false;
        rules.set_audiences(audiences.into_iter().map(Into::into).collect());
        // A route that lists only a client must not admit that client's tokens for other APIs.
        if rules.resources.as_ref().is_some_and(Vec::is_empty) {
            rules.resources.clone_from(&self.resources);
        }
        rules
    }

    pub(crate) fn set_audiences(&mut self, audiences: Vec<String>) {
        self.resources = self.resources.is_some().then(|| urls_among(&audiences));
        self.audiences = Some(audiences);
    }

    /// The accepted audiences; `None`: all.
    #[must_use]
    pub fn audiences(&self) -> Option<&[String]> {
        self.audiences.as_deref()
    }
}

fn urls_among(audiences: &[String]) -> Vec<String> {
    audiences
        .iter()
        .filter(|audience| audience.contains("://"))
        .cloned()
        .collect()
}

/// A valid policy, with its fingerprint: a hash that keeps the verdicts of different policies apart.
#[derive(Debug)]
pub(crate) struct CompiledPolicy {
    pub(crate) policy: Policy,
    pub(crate) fingerprint: [u8; 32],
    /// The issuer of opaque tokens without a known prefix.
    default_opaque_issuer: Option<String>,
    /// The prefixes of opaque tokens, and their issuers.
    opaque_prefixes: Vec<(String, String)>,
    /// The issuer of JWTs without `iss`.
    pub(crate) implied_issuer: Option<String>,
    pub(crate) has_secret: bool,
}

impl CompiledPolicy {
    pub(crate) fn new(policy: Policy) -> Result<Self, BuildError> {
        check(&policy)?;

        let fingerprint = fingerprint(&policy);
        let default_opaque_issuer = policy
            .issuers
            .iter()
            .find(|(_, rules)| rules.opaque)
            .map(|(issuer, _)| issuer.clone());
        let prefixes = policy
            .issuers
            .iter()
            .filter_map(|(issuer, rules)| Some((rules.opaque_prefix.clone()?, issuer.clone())));
        let without_iss = policy.issuers.iter().find(|(_, rules)| rules.omits_issuer());
        Ok(Self {
            opaque_prefixes: prefixes.collect(),
            implied_issuer: without_iss.map(|(issuer, _)| issuer.clone()),
            has_secret: policy.issuers.values().any(Rules::has_secret),
            policy,
            fingerprint,
            default_opaque_issuer,
        })
    }

    /// The issuer whose provider validates this opaque token.
    pub(crate) fn opaque_issuer(&self, token: &[u8]) -> Option<&str> {
        let by_prefix = self
            .opaque_prefixes
            .iter()
            .find(|(prefix, _)| token.starts_with(prefix.as_bytes()));
        if let Some((_, issuer)) = by_prefix {
            return Some(issuer);
        }

        self.policy
            .issuers
            .iter()
            .find(|(_, rules)| rules.opaque_form.is_some_and(|matcher| (matcher.0)(token)))
            .map(|(issuer, _)| &**issuer)
            .or(self.default_opaque_issuer.as_deref())
    }
}

fn check(policy: &Policy) -> Result<(), BuildError> {
    policy.dpop.check()?;
    if !(256..=1 << 20).contains(&policy.max_token_bytes) {
        return Err(BuildError::new("max_token_bytes", "must be 256 bytes to 1 MiB"));
    }

    check_unambiguous(policy)?;

    for (issuer, rules) in &policy.issuers {
        check_rules(issuer, rules)?;
    }
    Ok(())
}

/// Checks that a token which does not name its issuer can belong to only one.
fn check_unambiguous(policy: &Policy) -> Result<(), BuildError> {
    let opaque: Vec<_> = policy.issuers.iter().filter(|(_, rules)| rules.opaque).collect();
    if let [(first, _), (second, _), ..] = opaque.as_slice() {
        let problem = format!(
            "both {first} and {second} have opaque tokens, which do not identify their issuer: use two policies"
        );
        return Err(BuildError::new("opaque", problem));
    }

    let mut without_iss = policy.issuers.iter().filter(|(_, rules)| rules.omits_issuer());
    if let (Some((first, _)), Some((second, _))) = (without_iss.next(), without_iss.next()) {
        let problem = format!("a token without iss could belong to {first} or {second}: let one of them add iss");
        return Err(BuildError::new("omits_issuer", problem));
    }

    let mut prefixes: Vec<_> = policy
        .issuers
        .iter()
        .filter_map(|(issuer, rules)| Some((rules.opaque_prefix.as_deref()?, issuer)))
        .collect();
    prefixes.sort_unstable();
    // After sorting, a prefix is directly followed by the prefixes that start with it.
    let ambiguous_pair = prefixes
        .windows(2)
        .find(|pair| matches!(pair, [(a, _), (b, _)] if b.starts_with(a)));
    if let Some([(prefix, first), (_, second)]) = ambiguous_pair {
        let problem =
            format!("tokens that begin with {prefix:?} could belong to {first} or {second}: use two policies");
        return Err(BuildError::new("opaque_prefix", problem));
    }
    Ok(())
}

fn check_rules(issuer: &str, rules: &Rules) -> Result<(), BuildError> {
    let reject = |setting, problem: &str| Err(BuildError::new(setting, format!("{issuer}: {problem}")));
    if rules
        .audiences
        .as_ref()
        .is_some_and(|list| list.is_empty() || list.iter().any(String::is_empty))
    {
        return reject(
            "audience",
            "is empty: set your service's audience, or use danger_any_audience",
        );
    }
    if rules.algorithms.is_empty() {
        return reject("algorithms", "is empty: no token could be accepted. List at least one");
    }
    if rules.opaque_prefix.as_ref().is_some_and(String::is_empty) {
        return reject("opaque_prefix", "is empty. Use `opaque` for all opaque tokens");
    }
    if rules.audience_claim.is_empty() {
        return reject("audience_claim", "is empty. Set a claim, or keep the default, aud");
    }

    if let Some((name, _)) = rules
        .exact_claims
        .iter()
        .find(|(name, values)| name.is_empty() || values.is_empty())
    {
        let problem = format!("{name:?} has no name or no value: no token could be accepted");
        return reject("claim_one_of", &problem);
    }
    for rule in &rules.claim_rules {
        if let Err(problem) = ClaimRule::parse(rule) {
            return reject("claim_rule", &format!("{rule:?} {problem}"));
        }
    }

    rules.claims.check(issuer)?;
    if rules.also_subject.as_deref().is_some_and(|path| !is_pointer(path)) {
        return reject("also_subject", "must be a JSON pointer, such as \"/oid\"");
    }
    if let Some(pointer) = &rules.issued_at_claim
        && (!is_pointer(pointer) || pointer == "/exp")
    {
        return reject(
            "issued_at_claim",
            "must be a JSON pointer to the time of issue, such as \"/nbf\"",
        );
    }
    rules.check_own(issuer)?;

    if rules.leeway > Duration::from_secs(300) {
        return reject("leeway", "must be at most 5 minutes: correct the clocks instead");
    }
    let lifetime = rules.max_token_lifetime;
    if lifetime < Duration::from_secs(60) || lifetime > limits::TOKEN_LIFETIME {
        return reject("max_token_lifetime", "must be 1 minute to 7 days");
    }
    Ok(())
}

/// SHA-256 over all settings that decide whether a token is accepted, except for `when_blind`, `max_verdict_age` and
/// `dpop`, which even a cache hit checks. Named claims are the same in all policies of a node, so they are left out
/// too. So is `opaque_form`, which is a function.
fn fingerprint(policy: &Policy) -> [u8; 32] {
    let mut hasher = Sha256::new();
    let mut hash = |value: &str| {
        hasher.update((value.len() as u64).to_be_bytes());
        hasher.update(value);
    };

    hash("authmesh policy v4");
    hash(&policy.max_token_bytes.to_string());
    for (issuer, rules) in &policy.issuers {
        hash(issuer);
        for list in [
            rules.audiences.as_ref(),
            Some(&rules.types),
            Some(&rules.required_claims),
        ] {
            let sorted: BTreeSet<&String> = list.into_iter().flatten().collect();
            hash(if list.is_some() { "list" } else { "any" });
            hash(&sorted.len().to_string());
            sorted.into_iter().for_each(|value| hash(value));
        }
        for algorithm in rules.algorithms.iter() {
            hash(algorithm.name());
        }

        hash(&rules.audience_claim);
        hash(&rules.exact_claims.len().to_string());
        for (name, values) in &rules.exact_claims {
            hash(name);
            hash(&values.len().to_string());
            values.iter().for_each(|value| hash(value));
        }

        hash(&format!(
            "{} {} {} {} {} {} {}",
            rules.leeway.as_nanos(),
            rules.max_token_lifetime.as_nanos(),
            rules.without_issued_at,
            rules.without_audience,
            rules.opaque,
            rules.bound_as_bearer,
            rules.require_bound
        ));
        hash(rules.opaque_prefix.as_deref().unwrap_or_default());
        if let Some(pointer) = &rules.also_subject {
            hash(pointer);
        }

        // An empty list adds nothing, so that followers keep their tags at nodes that lack these settings.
        for rule in &rules.claim_rules {
            hash("claim rule");
            hash(rule);
        }
        for resource in rules.resources.iter().flatten().collect::<BTreeSet<_>>() {
            hash("resource");
            hash(resource);
        }
        if let Some(pointer) = &rules.issued_at_claim {
            hash("issued at");
            hash(pointer);
        }
        if rules.issued_at_from_exp {
            hash("issued at from exp");
        }
        if let Some(own) = &rules.own {
            let implied_audiences = own.implied_audiences.as_ref().map(BTreeSet::from_iter);
            hash(&json!(["own", own.implied_issuer, implied_audiences, own.refresh_rules]).to_string());
        }
    }

    hasher.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compile(rules: Rules) -> Result<CompiledPolicy, BuildError> {
        CompiledPolicy::new(Policy {
            issuers: BTreeMap::from([("https://issuer.test".to_owned(), rules)]),
            ..Policy::default()
        })
    }

    /// Otherwise a verdict by lax rules could be used for strict ones.
    #[test]
    fn the_fingerprint_includes_all_rules_for_claims() {
        let plain = || Rules::for_audiences(["api"]);
        let all = [
            plain(),
            plain().audience_claim("client_id"),
            plain().audience_claim("azp"),
            plain().claim_equals("a", "b"),
            plain().claim_equals("a", "c"),
            plain().claim_equals("b", "a"),
            plain().claim_one_of("a", ["b", "c"]),
            plain().claim_equals("a", "b").claim_equals("c", "d"),
            plain().claim_one_of("a", ["b", "c", "d"]),
            plain().claim_rule("/a"),
            plain().also_subject("/a"),
            plain().claim_rule("/a or /b"),
            plain().claim_rule("/a").claim_rule("/b"),
            Rules::for_audiences(["https://a"])
                .check_resource()
                .with_audiences(["api"]),
            plain().require_bound(),
            plain().danger_bound_as_bearer(),
            plain().opaque_prefix("acme_"),
            plain().issued_at_claim("/nbf"),
            plain().danger_issued_at_from_exp(plain().max_token_lifetime),
        ];
        let prints: BTreeSet<_> = all
            .iter()
            .map(|rules| compile(rules.clone()).unwrap().fingerprint)
            .collect();
        assert_eq!(prints.len(), all.len());
        let order = compile(plain().claim_one_of("a", ["c", "b"])).unwrap().fingerprint;
        assert!(prints.contains(&order), "the order of values does not matter");
    }

    #[test]
    fn rules_that_no_token_can_meet_are_refused() {
        let plain = || Rules::for_audiences(["api"]);
        for rules in [
            plain().opaque_prefix(""),
            plain().audience_claim(""),
            plain().claim_rule("a=b"),
            plain().issued_at_claim("nbf"),
            plain().issued_at_claim("/exp"),
            plain().claim_equals("", "x"),
            plain().claim_one_of("a", [] as [&str; 0]),
        ] {
            compile(rules).unwrap_err();
        }
    }

    #[test]
    fn an_opaque_token_goes_to_the_issuer_of_its_prefix() {
        let policy = |prefixes: &[&str]| {
            let issuers = prefixes.iter().enumerate().map(|(n, prefix)| {
                let rules = Rules::for_audiences(["api"]).opaque_prefix(*prefix);
                (n.to_string(), rules)
            });
            let rest = ("rest".to_owned(), Rules::for_audiences(["api"]).opaque(true));
            CompiledPolicy::new(Policy {
                issuers: issuers.chain([rest]).collect(),
                ..Policy::default()
            })
        };
        let compiled = policy(&["acme_", "ac_"]).unwrap();
        for (token, issuer) in [("acme_x", "0"), ("ac_x", "1"), ("acme", "rest"), ("", "rest")] {
            assert_eq!(compiled.opaque_issuer(token.as_bytes()), Some(issuer));
        }
        for ambiguous in [["a", "ab"], ["ab", "a"], ["a", "a"]] {
            policy(&ambiguous).unwrap_err();
        }
    }
}
