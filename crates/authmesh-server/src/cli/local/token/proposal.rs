//! Proposes the configuration for a token that an application has signed itself.
//!
//! The token is unverified, and one token does not show what else the key signs. So the proposal leaves that decision
//! open, and does not load until the user has made it.

use std::io::{self, Write};

use authmesh_core::ClaimRule;
use authmesh_core::jose::{AlgorithmSet, CompactJws, Header, json};
use serde_json::{Value, json};

use crate::cli::common::text::sanitize;

/// In the order of preference. An application that has `user_id` may have the same `sub` in all tokens.
const USER_POINTERS: [&str; 12] = [
    "/user_id",
    "/userId",
    "/sub",
    "/uid",
    "/id",
    "/user/id",
    "/user",
    "/nameid",
    "/http:~1~1schemas.xmlsoap.org~1ws~12005~105~1identity~1claims~1nameidentifier",
    "/email",
    "/username",
    "/name",
];
const SESSION_POINTERS: [&str; 3] = ["/sid", "/session_id", "/sessionId"];
const KIND_POINTERS: [&str; 5] = ["/token_type", "/type", "/typ", "/token_use", "/purpose"];
/// The names in the guide, so that its commands work with the proposal.
const ISSUER_NAME: &str = "orders";
const SERVICE_NAME: &str = "orders-api";
const HOUR: f64 = 3600.0;
const DEFAULT_LIFETIME_HOURS: f64 = 24.0;
const MAX_LIFETIME_HOURS: f64 = 168.0;
/// As seconds, this is after the year 5000. As milliseconds, it is in 1973.
const MIN_MILLISECONDS: f64 = 1e11;

const REFRESH_TOKEN_REQUEST: &str = "\
If it has refresh tokens that are JWTs, run this command with one of them too. They usually last
longer, and max_token_lifetime must cover both kinds.";

#[derive(Debug, Default)]
pub(super) struct Proposal {
    /// A refresh token only adds to the proposal for an access token.
    is_for_refresh_token: bool,
    /// The lines of `[server]`.
    server: Vec<String>,
    /// The lines of `[[issuers]]`.
    issuer: Vec<String>,
    /// The lines of `[issuers.own]`.
    own: Vec<String>,
    /// What the application must change.
    changes: Vec<&'static str>,
}

impl Proposal {
    /// `None` if the token is no JWT, or looks like a provider's.
    pub(super) fn for_token(token: &str) -> Option<Self> {
        let jws = CompactJws::parse_with_hmac(token).ok()?;
        let claims = Value::Object(json::parse_object(jws.payload()).ok()?);
        let has_secret = AlgorithmSet::HMAC.contains(jws.header().algorithm());
        let is_url = |issuer: &str| issuer.starts_with("https://") || issuer.starts_with("http://");
        if !has_secret && jws.header().kid().is_some() && claims["iss"].as_str().is_some_and(is_url) {
            return None;
        }

        let mut proposal = Self::default();
        if let Some((pointer, kind)) = find_kind(&claims, "refresh") {
            proposal.is_for_refresh_token = true;
            proposal.add_times(&claims);
            proposal
                .own
                .push(setting("refresh_rules", &json!([format!("{pointer}={kind}")])));
            return Some(proposal);
        }

        proposal.add_service(&claims);
        proposal.own.push(if has_secret {
            setting("secret_files", &json!(["jwt-secret"]))
        } else {
            setting("public_key_files", &json!(["jwt-public-key.pem"]))
        });
        proposal.add_names(&claims);
        proposal.add_header(jws.header());
        proposal.add_times(&claims);
        proposal.add_ids(&claims);
        proposal.add_kind(&claims);
        Some(proposal)
    }

    fn add_service(&mut self, claims: &Value) {
        let follower = match claims["aud"].as_str().or(claims["aud"][0].as_str()) {
            None | Some(SERVICE_NAME) => SERVICE_NAME.to_owned(),
            Some(audience) => format!("{SERVICE_NAME}={audience}"),
        };
        self.server = vec![
            setting("followers", &json!([follower])) + "  # your service",
            setting("followers_may_sign_out", &json!([SERVICE_NAME])),
        ];
    }

    fn add_names(&mut self, claims: &Value) {
        let mut omits = Vec::new();
        for (key, claim, placeholder) in [("url", "iss", ISSUER_NAME), ("audience", "aud", SERVICE_NAME)] {
            if claims[claim].is_null() {
                omits.push(claim);
                self.issuer
                    .push(setting(key, &json!(placeholder)) + "  # any name, but choose it once");
            } else {
                self.issuer.push(setting(key, &claims[claim]));
            }
        }
        if !omits.is_empty() {
            self.own.push(setting("omits", &json!(omits)));
        }
    }

    fn add_header(&mut self, header: &Header) {
        self.issuer.push(setting("algorithms", &json!([header.algorithm()])));
        if let Some(typ) = header
            .typ()
            .filter(|_| !header.typ_is("JWT") && !header.typ_is("at+jwt"))
        {
            self.issuer.push(setting("typ", &json!([typ])));
        }
    }

    fn add_times(&mut self, claims: &Value) {
        let times = ["iat", "nbf", "exp"].map(|name| claims[name].as_f64());
        if times.iter().flatten().any(|time| *time >= MIN_MILLISECONDS) {
            return self
                .changes
                .push("write `iat`, `nbf` and `exp` in seconds, not in milliseconds. Then run this command again");
        }

        let [issued_at, not_before, expires_at] = times;
        match (issued_at, not_before) {
            (Some(_), _) => {}
            _ if !claims["iat"].is_null() => self.changes.push("write `iat` as a number of seconds since 1970"),
            (None, Some(_)) => {
                let line = setting("issued_at_claim", &json!("/nbf"));
                self.issuer.push(line + "  # only if nbf is the time of issue");
            }
            (None, None) => self.changes.push(
                "add `iat`, the time of issue. If its tokens then last over 24 hours, also set max_token_lifetime",
            ),
        }
        let Some(expires_at) = expires_at else {
            return self.changes.push("add `exp`, at most 7 days after `iat`");
        };
        let hours = issued_at
            .or(not_before)
            .map_or(0.0, |start| ((expires_at - start) / HOUR).ceil());
        if hours > MAX_LIFETIME_HOURS {
            self.changes.push("lower the lifetime of its tokens to 7 days or less");
        }
        if hours > DEFAULT_LIFETIME_HOURS {
            let lifetime = format!("{}h", hours.min(MAX_LIFETIME_HOURS));
            self.issuer.push(setting("max_token_lifetime", &json!(lifetime)));
        }
    }

    fn add_ids(&mut self, claims: &Value) {
        let user = find_id_pointer(claims, &USER_POINTERS);
        if user.is_none() {
            self.changes
                .push("put the user's ID into `sub`, unless you name its claim in `claims`");
        }
        let subject = user
            .filter(|pointer| *pointer != "/sub")
            .map(|pointer| format!("subject={pointer}"));
        let session = find_id_pointer(claims, &SESSION_POINTERS).filter(|pointer| *pointer != "/sid");
        let names: Vec<String> = subject
            .into_iter()
            .chain(session.map(|pointer| format!("session={pointer}")))
            .collect();
        if !names.is_empty() {
            let line = setting("claims", &json!(names));
            self.issuer.push(line + "  # check that these are unique");
        }
    }

    fn add_kind(&mut self, claims: &Value) {
        if let Some((pointer, kind)) = find_kind(claims, "access") {
            self.issuer
                .push(setting("claim_rules", &json!([format!("{pointer}={kind}")])));
            let refresh_rules = setting("refresh_rules", &json!([format!("{pointer}=refresh")]));
            self.own
                .push(format!("# {refresh_rules}  # if its refresh tokens are JWTs too"));
        } else {
            let advice = [
                "# If this key signs other tokens too, such as for a refresh or a password reset, add",
                "# claim_rules above that only access tokens meet. Otherwise enable the next line.",
                "# signs_only_access_tokens = true",
            ];
            self.own.extend(advice.map(str::to_owned));
        }
    }

    pub(super) fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        let introduction = if self.is_for_refresh_token {
            "This is a refresh token. Merge these settings into the proposal for an access token:"
        } else {
            "If this is an access token of your own application, add this to the configuration:"
        };
        writeln!(out, "\n{introduction}")?;

        let sections = [
            ("[server]", &self.server),
            ("[[issuers]]", &self.issuer),
            ("[issuers.own]", &self.own),
        ];
        for (title, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
            writeln!(out, "\n{title}\n{}", lines.join("\n"))?;
        }

        self.print_changes(out)?;
        if !self.is_for_refresh_token {
            writeln!(out, "\n{REFRESH_TOKEN_REQUEST}")?;
        }
        Ok(())
    }

    fn print_changes(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.changes.is_empty() {
            return writeln!(out, "\nThe application can keep this token as it is.");
        }
        writeln!(out, "\nThe application must:")?;
        self.changes.iter().try_for_each(|change| writeln!(out, "  - {change}"))
    }
}

/// Returns the first of `pointers` whose claim can be an ID.
fn find_id_pointer(claims: &Value, pointers: &[&'static str]) -> Option<&'static str> {
    pointers.iter().copied().find(|pointer| {
        claims
            .pointer(pointer)
            .is_some_and(|value| value.is_string() || value.is_i64() || value.is_u64())
    })
}

/// The pointer and the value of the claim that names the token's kind, if that value starts with `prefix`.
fn find_kind<'a>(claims: &'a Value, prefix: &str) -> Option<(&'static str, &'a str)> {
    let (pointer, kind) = KIND_POINTERS
        .iter()
        .find_map(|pointer| Some((*pointer, claims.pointer(pointer)?.as_str()?)))?;
    let fits_a_rule = ClaimRule::parse(&format!("{pointer}={kind}")).is_ok();
    (fits_a_rule && kind.to_ascii_lowercase().starts_with(prefix)).then_some((pointer, kind))
}

/// A string or a list of strings in JSON is also TOML.
fn setting(key: &str, value: &Value) -> String {
    format!("{key} = {}", sanitize(&value.to_string()))
}
