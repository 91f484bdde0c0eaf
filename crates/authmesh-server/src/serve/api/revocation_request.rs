//! Parses and validates the body of a revocation request, and turns it into sign-outs.

use std::time::Duration;

use authmesh_core::internal::API_KEYS_SUFFIX;
use authmesh_core::internal::sign_out::{
    IdCheck, ProviderId, RecordSelector, RecordSet, SessionOwner, SignOutRequest, Wait,
};
use authmesh_core::internal::text::{self, id, unquote};
use authmesh_core::{
    AuthMesh, Claim, Client, Confirm, JwtId, RevocationRequest, Session, SigningKey, Subject, Target, WholeIssuer,
};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::ids;
use crate::serve::api::rest::lists::capped;
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::node::sign_out::SignOutService;
use crate::serve::observe::trail::current_client_address;

pub(crate) const MAX_BATCH: usize = 1000;
pub(crate) const MAX_DEADLINE: Duration = Duration::from_secs(60);

/// Declares a struct whose first fields select a target. `#[serde(flatten)]` would accept unknown fields.
macro_rules! target_request {
    ($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* }) => {
        #[derive(Clone, Default, Deserialize, JsonSchema)]
        #[serde(deny_unknown_fields)]
        $(#[$doc])*
        pub(crate) struct $name {
            /// A user, identified by the `sub` claim.
            subject: Option<String>,
            /// A session, identified by the `sid` claim.
            session: Option<String>,
            /// One token, identified by its `jti` claim.
            jti: Option<String>,
            /// An OAuth client, identified by the `client_id` or `azp` claim.
            client: Option<String>,
            /// Up to two claim values, each as `NAME=VALUE`. `NAME` is a claim name from the issuer's configuration
            /// (`tenant=org_acme`) or a JSON pointer (`/org_id=org_acme`).
            #[serde(default, deserialize_with = "capped::<2, _, _>")]
            #[schemars(length(max = 2))]
            claims: Vec<String>,
            /// A signing key, identified by its key ID in the issuer's current JWKS.
            kid: Option<String>,
            /// A signing key, identified by its SHA-256 thumbprint (RFC 7638) in base64url.
            #[schemars(length(equal = 43))]
            thumbprint: Option<String>,
            /// One token, given in full.
            token: Option<String>,
            /// All tokens of the issuer.
            #[serde(default)]
            whole_issuer: bool,
            /// The issuer's URL. Required if several issuers are configured.
            issuer: Option<String>,
            /// Matches IDs exactly as given. By default, an ID also matches in its percent-decoded form and without
            /// surrounding characters such as spaces and quotes.
            #[serde(default)]
            exact: bool,
            $($(#[$attribute])* $field: $type,)*
        }

        impl $name {
            /// The IDs of users, sessions, tokens and clients, each with its field.
            fn ids(&self) -> impl Iterator<Item = (&'static str, &str)> {
                let ids = [
                    ("subject", &self.subject),
                    ("session", &self.session),
                    ("jti", &self.jti),
                    ("client", &self.client),
                ];
                ids.into_iter().filter_map(|(field, id)| Some((field, id.as_deref()?)))
            }

            pub(crate) fn parse_target(&self, sign_outs: &SignOutService) -> Result<ParsedTarget, Problem> {
                if !self.exact {
                    self.ids().try_for_each(|(field, id)| validate_id(field, id))?;
                }
                let keys = [("kid", &self.kid), ("thumbprint", &self.thumbprint)]
                    .into_iter()
                    .filter_map(|(kind, key)| Some((kind, key.as_deref()?)))
                    .map(|(kind, key)| (kind, if self.exact { key } else { unquote(key) }));
                let values = self.ids().chain(keys).chain(self.token.as_deref().map(|token| ("token", token)));
                let claims = self.claims.iter().map(|claim| ("claim", claim.as_str()));
                let whole_issuer = self.whole_issuer.then_some(("issuer", ""));
                let values: Vec<_> = values.chain(claims).chain(whole_issuer).collect();
                parse_target(sign_outs, &values, self.issuer.as_deref(), self.exact)
            }
        }
    };
}

pub(crate) fn validate_id(field: &str, id: &str) -> Result<(), Problem> {
    match ids::find_error(id) {
        Some(reason) => Err(Problem::new(problem::BAD_VALUE, format!("`{field}` {reason}"))),
        None => Ok(()),
    }
}

target_request! {
    /// Set exactly one of `subject`, `session`, `jti`, `client`, `claims`, `kid`, `thumbprint`, `token` and
    /// `whole_issuer`. You can also combine two of `subject`, `session`, `client` and `claims`; a token must then match
    /// both.
    #[schemars(rename = "Revocation")]
    RevokeRequest {
        /// Revokes the `subject` at every issuer that this node knows, instead of at one `issuer`. This includes the
        /// subject's sessions, API keys, links and codes in the token records. The response has one receipt for each
        /// issuer.
        #[serde(default)]
        all_issuers: bool,
        /// The reason for the revocation, which is recorded in the audit trail.
        #[schemars(length(max = 256))]
        why: Option<String>,
        /// The person or system that requested the revocation. With an operator's credential, it is recorded after the
        /// operator's name.
        #[schemars(length(max = 256))]
        by: Option<String>,
        /// A session that remains valid.
        except_session: Option<String>,
        /// A token that remains valid. It must be a valid token from the same issuer. Cannot be combined with
        /// `except_session`.
        except_token: Option<String>,
        /// Revokes tokens that were issued up to and including this second (Unix time, by the issuer's clock). Default:
        /// now.
        not_before: Option<u64>,
        /// Required to revoke a client, a claim, a signing key or a whole issuer. Repeat the client ID, claim, key ID,
        /// thumbprint or issuer URL here. Without `confirm`, the response is 409 and contains the number of affected
        /// tokens in this node's L1 cache.
        confirm: Option<String>,
        /// Whether to also terminate the sessions and refresh tokens of the subject or session at the provider.
        /// Default: true if `sign_out` is configured for the issuer.
        provider: Option<bool>,
        /// The response waits for the commit and for the confirmations of the other nodes, by default for up to 2 s.
        /// `all_live` raises that default to 4 s, by which time every coherent node has applied a committed revocation.
        /// If one revocation in a batch sets `all_live`, it applies to the whole batch.
        #[schemars(with = "Option<String>", extend("enum" = ["committed", "all_live"], "default" = "committed"))]
        wait_for: Option<Confirm>,
        /// Maximum time to wait for each revocation of a sign-out, in seconds. After this time, the response reports
        /// what has been confirmed so far. In a batch, the longest deadline applies to all revocations.
        #[schemars(range(min = 0, max = 60), extend("default" = 2))]
        deadline_seconds: Option<f64>,
        /// Whether the response for a `subject` waits until the second of the cutoff has passed, so that the user's
        /// next token is valid. The revocation takes effect at once. Lists and requests with `not_before` never wait.
        #[schemars(with = "Option<bool>", extend("default" = true))]
        wait_for_next_second: Option<bool>,
    }
}

target_request! {
    /// Set exactly one of `subject`, `session`, `jti`, `client`, `claims`, `kid`, `thumbprint`, `token` and
    /// `whole_issuer`. You can also combine two of `subject`, `session`, `client` and `claims`; a token must then match
    /// both.
    #[schemars(rename = "Target")]
    ExplainRequest {}
}

/// The revocations that a service may request. None of them affects more than one user.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UserRequest {
    pub(crate) subject: Option<String>,
    pub(crate) session: Option<String>,
    pub(crate) token: Option<String>,
    pub(crate) issuer: Option<String>,
    pub(crate) except_session: Option<String>,
    pub(crate) why: Option<String>,
    #[serde(default)]
    pub(crate) tokens_only: bool,
    /// The ID of an API key. Only the node sets it.
    #[serde(skip)]
    pub(crate) jti: Option<String>,
}

impl From<UserRequest> for RevokeRequest {
    fn from(request: UserRequest) -> Self {
        Self {
            subject: request.subject,
            session: request.session,
            token: request.token,
            issuer: request.issuer,
            except_session: request.except_session,
            why: request.why,
            jti: request.jti,
            provider: request.tokens_only.then_some(false),
            // Users may choose their IDs, so another spelling can be another user.
            exact: true,
            ..Self::default()
        }
    }
}

pub(crate) fn parse_token(field: &str, input: &str) -> Result<String, Problem> {
    text::token(input).map_err(|reason| Problem::new(problem::BODY, format!("`{field}` {reason}")))
}

pub(crate) struct ParsedTarget {
    pub(crate) target: Target,
    /// Set if the request must repeat the target in its field `confirm`.
    broad: Option<BroadTarget>,
    /// The token records to revoke, if the target is a token that is given in full.
    records: Option<RecordSet>,
}

/// A target that affects tokens of many users.
struct BroadTarget {
    kind: &'static str,
    /// The value that `confirm` must repeat.
    confirmation: String,
}

/// `values` has the kind and value of each target field that the request sets. `whole_issuer` has the kind `issuer`.
fn parse_target(
    sign_outs: &SignOutService,
    values: &[(&'static str, &str)],
    issuer: Option<&str>,
    exact: bool,
) -> Result<ParsedTarget, Problem> {
    let invalid = |detail: &'static str| Problem::new(problem::INVALID_REVOCATION, detail);
    let can_combine = |(kind, _): (&str, &str)| matches!(kind, "subject" | "session" | "client" | "claim");
    let (first, second) = match *values {
        [first] => (first, None),
        [first, second] if can_combine(first) && can_combine(second) => (first, Some(second)),
        _ => {
            return Err(invalid(
                "set exactly one of subject, session, jti, client, claims, kid, thumbprint, token and whole_issuer, \
                 or combine two of subject, session, client and claims",
            ));
        }
    };

    if let ("token", value) = first {
        let (target, records) = sign_outs.resolve_token(&parse_token("token", value)?);
        return Ok(ParsedTarget {
            target,
            broad: None,
            records: Some(records),
        });
    }

    let issuer = issuer
        .or_else(|| sign_outs.default_issuer())
        .ok_or_else(|| {
            invalid("this node has several issuers or none: select one with `issuer`, or revoke a subject with `all_issuers`")
        })?
        .to_owned();

    // A combination with a subject or session affects only one user, so it needs no confirmation.
    let broad = match (first, second) {
        (("issuer", _), None) => Some(("issuer", issuer.as_str())),
        (("kid" | "thumbprint", name), None) => Some(("key", name)),
        ((kind @ ("client" | "claim"), name), None) => Some((kind, name)),
        (("client", _), Some(("claim", name))) | (("claim", name), Some(("claim", _))) => Some(("claim", name)),
        _ => None,
    };
    let broad = broad.map(|(kind, name)| BroadTarget {
        kind,
        confirmation: name.to_owned(),
    });

    let target = match second {
        None => field_target(&issuer, first, exact)?,
        // `only` narrows the first target to the tokens that also match the second.
        Some(second) => field_target(&issuer, first, exact)?.only(field_target(&issuer, second, exact)?),
    };
    Ok(ParsedTarget {
        target,
        broad,
        records: None,
    })
}

/// Builds the target of one field, given as its kind and value.
fn field_target(issuer: &str, (kind, value): (&str, &str), exact: bool) -> Result<Target, Problem> {
    let issuer = issuer.to_owned();
    Ok(match kind {
        "subject" if exact => Subject::exact(issuer, value).into(),
        "session" if exact => Session::exact(issuer, value).into(),
        "jti" if exact => JwtId::exact(issuer, value).into(),
        "client" if exact => Client::exact(issuer, value).into(),
        "subject" => Subject::new(issuer, value).into(),
        "session" => Session::new(issuer, value).into(),
        "jti" => JwtId::new(issuer, value).into(),
        "client" => Client::new(issuer, value).into(),
        "claim" => {
            let (claim, value) = value.split_once('=').ok_or_else(|| {
                Problem::new(
                    problem::INVALID_REVOCATION,
                    "each element of `claims` must have the form NAME=VALUE, such as \"tenant=org_acme\"",
                )
            })?;
            Claim::new(issuer, claim, value).into()
        }
        "kid" => SigningKey::kid(issuer, value).into(),
        "thumbprint" => SigningKey::thumbprint(issuer, value).into(),
        _ => WholeIssuer::new(issuer).into(),
    })
}

impl RevokeRequest {
    pub(crate) const fn has_all_issuers(&self) -> bool {
        self.all_issuers
    }

    /// The person or system that the request names as its author.
    pub(crate) fn stated_author(&self) -> Option<String> {
        self.by.clone()
    }

    pub(crate) fn waits_for_next_second(&self) -> bool {
        self.wait_for_next_second.unwrap_or(true)
    }

    pub(crate) const fn sets_wait(&self) -> bool {
        self.wait_for.is_some() || self.deadline_seconds.is_some()
    }

    /// Which acknowledgements of other nodes to wait for (`Confirm`, unrelated to the field `confirm`), and how long.
    pub(crate) fn wait(&self) -> Result<Wait, Problem> {
        let detail = "`deadline_seconds` must be a number between 0 and 60";
        let timeout = self.deadline_seconds.map(|seconds| {
            Duration::try_from_secs_f64(seconds)
                .ok()
                .filter(|timeout| *timeout <= MAX_DEADLINE)
                .ok_or_else(|| Problem::new(problem::INVALID_REVOCATION, detail))
        });
        Ok(Wait {
            confirm: self.wait_for.unwrap_or_default(),
            timeout: timeout.transpose()?,
        })
    }

    /// The spellings of an ID: as given, percent-decoded, and trimmed. The last is most likely what the caller meant.
    fn spellings(&self, id: &str) -> Vec<String> {
        if self.exact { vec![id.to_owned()] } else { id::forms(id) }
    }

    /// Returns the first message that `check` produces for an ID, prefixed with the field's name.
    fn id_message(&self, check: fn(&str) -> Option<&'static str>) -> Option<String> {
        let mut ids = self.ids().filter(|_| !self.exact);
        ids.find_map(|(field, id)| Some(format!("the {field} {}", check(id)?)))
    }

    fn issuer<'a>(&'a self, sign_outs: &'a SignOutService) -> Option<&'a str> {
        self.issuer.as_deref().or_else(|| sign_outs.default_issuer())
    }

    fn revokes_all_api_keys(&self, sign_outs: &SignOutService) -> bool {
        self.whole_issuer
            && self
                .issuer(sign_outs)
                .is_some_and(|issuer| issuer.ends_with(API_KEYS_SUFFIX))
    }

    /// The token records that the target covers. For a token that is given in full, [`ParsedTarget`] has them instead.
    fn records(&self, sign_outs: &SignOutService) -> Option<RecordSet> {
        let select = |id: &Option<String>, selector: fn(String) -> RecordSelector| {
            Some(self.spellings(id.as_deref()?).into_iter().map(selector).collect())
        };
        // A client or a claim only narrows another selector, or else all of the issuer's records. `Filtered` need not
        // store the value, because each selected record is later checked against the revocation itself.
        let by_client = self.client.is_some();
        let is_filtered = by_client || !self.claims.is_empty();
        let mut selectors: Vec<_> = select(&self.subject, RecordSelector::Subject)
            .or_else(|| select(&self.session, RecordSelector::Session))
            .or_else(|| select(&self.jti, RecordSelector::Jti))
            .or_else(|| (self.whole_issuer || is_filtered).then(|| vec![RecordSelector::WholeIssuer]))?;
        if is_filtered {
            selectors = selectors
                .into_iter()
                .map(Box::new)
                .map(|within| RecordSelector::Filtered { within, by_client })
                .collect();
        }
        let issuer = self.issuer(sign_outs).map(str::to_owned);
        Some(RecordSet { issuer, selectors })
    }

    /// Returns whose sessions to terminate at the provider. There is no provider if authmesh itself is the issuer.
    async fn session_owner(&self, sign_outs: &SignOutService) -> Option<SessionOwner> {
        let ids = match (&self.subject, &self.session) {
            (Some(subject), _) => self.spellings(subject).into_iter().map(ProviderId::Subject).collect(),
            (None, session) => self
                .spellings(session.as_ref()?)
                .into_iter()
                .map(ProviderId::Session)
                .collect(),
        };
        let issuer = self
            .issuer(sign_outs)
            .filter(|issuer| self.provider != Some(false) && !sign_outs.steps.is_records_issuer(issuer))
            .filter(|issuer| !issuer.ends_with(API_KEYS_SUFFIX))?;
        Some(SessionOwner {
            issuer: issuer.to_owned(),
            ids,
            has_exception: self.except_session.is_some() || self.except_token.is_some(),
            kept_session: self.kept_session(sign_outs).await,
            has_condition: self.ids().count() + self.claims.len() > 1 || self.not_before.is_some(),
        })
    }

    /// The session that `except_session` or `except_token` excludes.
    async fn kept_session(&self, sign_outs: &SignOutService) -> Option<String> {
        match &self.except_session {
            Some(session) if self.exact => return Some(session.clone()),
            Some(session) => return Some(id::cleaned(session)),
            None => {}
        }
        let token = parse_token("except_token", self.except_token.as_deref()?).ok()?;
        let verdict = sign_outs.mesh.verifier().verify(token).await.ok()?;
        verdict.session().map(str::to_owned)
    }

    /// Validates the request, and returns a sign-out for each of its issuers. The audit trail names `author`.
    /// With `count_cached`, each sign-out also counts the cached tokens that it will evict.
    pub(crate) async fn into_sign_outs(
        self,
        sign_outs: &SignOutService,
        author: &str,
        entry_index: Option<usize>,
        count_cached: bool,
    ) -> Result<Vec<SignOutRequest>, Problem> {
        let mut planned = Vec::new();
        for request in self.split_by_issuer(sign_outs)? {
            let sign_out = request.into_sign_out(sign_outs, author, count_cached).await?;
            planned.push(SignOutRequest {
                entry_index,
                ..sign_out.with_client_address(current_client_address())
            });
        }
        // The ID has to resemble those of only one issuer.
        IdCheck::accept_any_match(planned.iter_mut().map(|sign_out| &mut sign_out.id_check).collect());
        Ok(planned)
    }

    fn split_by_issuer(self, sign_outs: &SignOutService) -> Result<Vec<Self>, Problem> {
        if !self.all_issuers {
            return Ok(vec![self]);
        }
        let invalid = |detail: &'static str| Err(Problem::new(problem::INVALID_REVOCATION, detail));
        if self.subject.is_none() || self.issuer.is_some() || self.except_token.is_some() {
            return invalid("`all_issuers` requires `subject`, and cannot be combined with `issuer` or `except_token`");
        }
        let issuers = sign_outs.mesh.known_issuers();
        if !(1..=MAX_BATCH).contains(&issuers.len()) {
            return invalid("`all_issuers` requires that the node knows 1 to 1,000 issuers: select one with `issuer`");
        }
        Ok(issuers
            .into_iter()
            .map(|issuer| Self {
                issuer: Some(issuer),
                ..self.clone()
            })
            .collect())
    }

    /// Returns a warning if an ID is a whole token, which `exact` permits. Revoking that ID leaves the token valid.
    fn find_token_as_id(&self) -> Option<String> {
        let (field, _) = self.ids().find(|(_, id)| self.exact && id::is_token(id))?;
        Some(format!(
            "the {field} is a whole token, which is still valid: revoke it with `--token -`"
        ))
    }

    /// Fails if the request has both a token and an issuer, and the token is known to be another issuer's.
    async fn check_issuer_of_token(&self, sign_outs: &SignOutService) -> Result<(), Problem> {
        let (Some(token), Some(named)) = (&self.token, &self.issuer) else {
            return Ok(());
        };
        let token = parse_token("token", token)?;
        let actual = match sign_outs.issuer_of_refresh_token(&token) {
            None => sign_outs
                .steps
                .verify_briefly(&token)
                .await
                .and_then(Result::ok)
                .map(|verdict| verdict.issuer().to_owned()),
            Some(issuer) => Some(issuer.to_owned()),
        };
        // The issuer of the token records also stands for their API keys.
        let is_named = |issuer: &str| issuer.trim_end_matches('/') == named.trim_end_matches('/');
        if actual.is_none_or(|actual| is_named(&actual) || is_named(actual.trim_end_matches(API_KEYS_SUFFIX))) {
            Ok(())
        } else {
            Err(Problem::new(
                problem::BAD_VALUE,
                "the token is not from the issuer in `issuer`",
            ))
        }
    }

    async fn into_sign_out(
        self,
        sign_outs: &SignOutService,
        author: &str,
        count_cached: bool,
    ) -> Result<SignOutRequest, Problem> {
        let ParsedTarget { target, broad, records } = self.parse_target(sign_outs)?;
        self.check_issuer_of_token(sign_outs).await?;

        let confirm = self.confirm.as_deref();
        if let Some(broad) = broad
            && !confirm
                .is_some_and(|confirm| confirm == broad.confirmation || confirm == id::cleaned(&broad.confirmation))
        {
            let has_confirm = confirm.is_some();
            let is_permanent = self.revokes_all_api_keys(sign_outs);
            let problem = broad.into_problem(&sign_outs.mesh, target, has_confirm, is_permanent);
            return Err(problem.await);
        }

        let id_warning = self.id_message(ids::find_warning);
        let api_keys_warning = self
            .revokes_all_api_keys(sign_outs)
            .then(|| "every API key is revoked permanently, so all owners need new keys".to_owned());
        let warning = id_warning.or(api_keys_warning);
        let mistake = self.id_message(ids::find_mistake).or_else(|| self.find_token_as_id());
        let id_check = IdCheck::run(&sign_outs.steps, &target, mistake, warning, count_cached).await;

        let sessions = self.session_owner(sign_outs).await;
        let records = records.or_else(|| self.records(sign_outs));
        let issuer = self
            .issuer(sign_outs)
            .filter(|_| self.token.is_none())
            .map(str::to_owned);
        let has_one_target = self.ids().count() + self.claims.len() == 1;
        let subject = self.subject.as_deref().filter(|_| has_one_target);
        let subjects = subject.map(|subject| self.spellings(subject)).unwrap_or_default();

        let mut order = RevocationRequest::new(target).by(author);
        if let Some(reason) = self.why {
            order = order.why(reason);
        }
        if let Some(mut session) = self.except_session {
            if !self.exact {
                validate_id("except_session", &session)?;
                session = id::cleaned(&session);
            }
            order = order.except_session(session);
        }
        if let Some(token) = self.except_token {
            order = order.except_token(parse_token("except_token", &token)?);
        }
        if let Some(at) = self.not_before {
            order = order.not_before(at);
        }

        Ok(SignOutRequest {
            order,
            entry_index: None,
            issuer,
            subjects,
            id_check,
            sessions,
            records,
        })
    }
}

impl BroadTarget {
    /// The response that explains the effect and asks for a confirmation. `has_confirm`: `confirm` is set, but wrong.
    /// `is_permanent`: the revocation covers API keys, which their owners cannot get back by signing in.
    async fn into_problem(self, mesh: &AuthMesh, target: Target, has_confirm: bool, is_permanent: bool) -> Problem {
        let verdicts = match mesh.preview(target).await {
            Ok(verdicts) => verdicts,
            Err(error) => return error.into(),
        };
        let Self { kind, confirmation } = self;
        let problem = if has_confirm {
            format!("`confirm` does not match the {kind} to be revoked")
        } else {
            let noun = if kind == "claim" {
                "group of tokens by a claim"
            } else {
                kind
            };
            format!("revoking a whole {noun} requires a confirmation")
        };
        let effect = if is_permanent {
            "permanently revokes every API key, and affects"
        } else {
            "affects"
        };
        Problem::new(
            problem::CONFIRMATION_REQUIRED,
            format!(
                "{problem}. The revocation {effect} at least {verdicts} cached tokens on this node, and more on other \
                 nodes. Nothing was revoked. To continue, repeat the request with the `confirm` value from this \
                 response"
            ),
        )
        .with("confirm", confirmation)
        .with("verdicts", verdicts)
    }
}
