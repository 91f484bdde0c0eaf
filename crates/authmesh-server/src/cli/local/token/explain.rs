//! `authmesh token explain`: explains why a token is accepted or rejected.

use std::path::PathBuf;

use authmesh_core::jose::{CompactJws, json};
use authmesh_core::proto::time::Unix;
use clap::Args;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::proposal::Proposal;
use super::rules::RuleArgs;
use super::{describe_binding, jwks, key_name, offline, print_rejection};
use crate::cli::common::args::FromStdin;
use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io, TokenRejection};
use crate::cli::common::text::{format_duration, format_time, format_validity, row, sanitize};

const AFTER_HELP: &str = "\
By default, the command sends the token to a node, which checks it against its issuers, their signing
keys and all revocations. The admin credential comes from AUTHMESH_ADMIN_TOKEN or --token-file.

With --jwks, the command works offline. It applies the rules given by --issuer, --audience and the
related options, and cannot check revocations.

If no issuer accepts a token that an application seems to have signed itself, the command proposes
a section for the configuration. It does that even if no node is running yet.

Exit codes:
  0  the token is accepted
  1  the token is rejected
  2  the node could not decide, the request to the node failed, or usage error

Examples:
  authmesh token explain < token.txt
  authmesh token explain --method DELETE --path /orders/7 < token.txt
  authmesh token explain --admin-url https://authmesh-0.prod.example:8500 < token.txt
  authmesh token explain --jwks keys.json --audience orders-api < token.txt";

const MAX_LISTED_ISSUERS: usize = 10;

/// Explain why a token is accepted or rejected
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct TokenExplainArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Verify offline, against the JWKS in this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["admin_url", "config", "state_dir", "token_file", "ca_file"])]
    jwks: Option<PathBuf>,
    /// Also apply the node's routes for a request to this path, to explain a 403
    #[arg(long, value_name = "PATH", conflicts_with = "jwks")]
    path: Option<String>,
    /// The method of that request [default: GET]
    #[arg(long, value_name = "METHOD", requires = "path")]
    method: Option<String>,
    /// The host of that request, if the routes depend on the host
    #[arg(long, value_name = "HOST", requires = "path")]
    host: Option<String>,
    #[command(flatten)]
    rules: RuleArgs,
    /// Print the response of `POST /v1/explain` as JSON, with any proposal as text in `proposal`. With --jwks, it has
    /// only `decision`, `code` and `reason`
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: FromStdin,
}

pub(super) fn run(args: &TokenExplainArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    // The token always comes from standard input, so the argument `-` may be omitted.
    let is_dash_optional = true;
    args.source.check(is_dash_optional)?;
    if let Some(path) = &args.jwks {
        let keys = jwks::load(path, io)?;
        return match io.read_token()? {
            Ok(token) if args.json => match args.rules.check(&token, &keys, io)? {
                Ok(_) => {
                    writeln!(io.stdout, "{}", serde_json::json!({ "decision": "accepted" }))?;
                    Ok(Exit::Success)
                }
                Err(rejection) => reject(args, &rejection, io),
            },
            Ok(token) => offline::explain(&args.rules, &token, &keys, io),
            Err(rejection) => reject(args, &rejection, io),
        };
    }

    // A proposal needs no node, so this error waits until there is a token.
    let admin = AdminClient::new(&args.client, io);
    let token = match io.read_token() {
        Ok(Ok(token)) => token,
        Ok(Err(rejection)) => return admin.and_then(|_| reject(args, &rejection, io)),
        Err(failure) => return admin.and(Err(failure)),
    };

    let token = token.as_text();
    let (explanation, fields) = match admin.and_then(|admin| request_explanation(&admin, args, token)) {
        Ok((explanation, fields)) => (Ok(explanation), fields),
        Err(failure) => (Err(failure), Map::new()),
    };
    let issuer = explanation
        .as_ref()
        .ok()
        .and_then(|explanation| explanation.issuer.as_ref());
    let proposal = Proposal::for_token(token).filter(|_| !issuer.is_some_and(|issuer| issuer.known));

    if args.json {
        print_json(fields, proposal.as_ref(), io)?;
    } else {
        if let Ok(explanation) = &explanation {
            explanation.print(UnverifiedClaims::parse(token).as_ref(), io)?;
        }
        if let Some(proposal) = proposal {
            proposal.print(io.stdout)?;
        }
    }
    explanation.map(|explanation| explanation.decision.exit())
}

fn reject(args: &TokenExplainArgs, rejection: &TokenRejection, io: &mut Io<'_>) -> Result<Exit, Failure> {
    if args.json {
        let output = serde_json::json!({ "decision": "refused", "code": rejection.code, "reason": rejection.reason });
        writeln!(io.stdout, "{output}")?;
    } else {
        print_rejection(io.stdout, rejection)?;
    }
    Ok(Exit::CheckFailed)
}

fn print_json(mut fields: Map<String, Value>, proposal: Option<&Proposal>, io: &mut Io<'_>) -> Result<(), Failure> {
    if let Some(proposal) = proposal {
        let mut text = Vec::new();
        proposal.print(&mut text)?;
        fields.insert("proposal".to_owned(), String::from_utf8_lossy(&text).trim().into());
    }
    if !fields.is_empty() {
        writeln!(io.stdout, "{}", Value::Object(fields))?;
    }
    Ok(())
}

/// Also returns all fields of the response, including those that this version does not know.
fn request_explanation(
    admin: &AdminClient,
    args: &TokenExplainArgs,
    token: &str,
) -> Result<(Explanation, Map<String, Value>), Failure> {
    let method = args.method.as_deref().map(str::to_ascii_uppercase);
    let request = serde_json::json!({ "token": token, "path": args.path, "method": method, "host": args.host });
    let response = admin.post("v1/explain", &request)?;
    // `check_status` hides the token if an error message echoes it.
    let response = response.check_status(&[token])?;
    Ok((response.parse()?, response.parse()?))
}

/// Claims that are read from the token itself and may be forged. The node's response does not include claims.
struct UnverifiedClaims {
    subject: Option<String>,
    audience: String,
}

impl UnverifiedClaims {
    fn parse(token: &str) -> Option<Self> {
        let jws = CompactJws::parse_with_hmac(token.as_bytes()).ok()?;
        let claims = json::parse_object(jws.payload()).ok()?;
        let audiences: Vec<&str> = match claims.get("aud") {
            Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).collect(),
            value => value.and_then(Value::as_str).into_iter().collect(),
        };
        Some(Self {
            subject: claims.get("sub").and_then(Value::as_str).map(sanitize),
            audience: if audiences.is_empty() {
                "(none)".to_owned()
            } else {
                sanitize(&audiences.join(", "))
            },
        })
    }
}

/// The response of `POST /v1/explain`. Times are Unix times.
#[derive(Deserialize)]
struct Explanation {
    decision: Decision,
    /// The error code, if the token is not accepted.
    code: Option<String>,
    #[serde(default)]
    reason: String,
    hint: Option<String>,
    /// How the node accepted the token, such as `hit` (from the cache) or `verified`.
    outcome: Option<String>,
    /// The cache level that had the result, such as `l1`.
    level: Option<String>,
    /// Time since the signature was verified or the provider was called.
    age_seconds: Option<u64>,
    /// How long the node has been blind, if it is.
    blind_for_seconds: Option<u64>,
    issuer: Option<IssuerDetails>,
    /// The issuers that the node accepts. Empty unless it rejects the token's issuer.
    #[serde(default)]
    accepted_issuers: Vec<String>,
    /// The audiences that the node accepts. Empty unless it rejects the token's audience.
    #[serde(default)]
    accepted_audiences: Vec<String>,
    key: Option<KeyDetails>,
    time: Option<TimeDetails>,
    binding: Option<Binding>,
    provider: Option<ProviderDetails>,
    /// The result of confirming a signed token with the provider, if its issuer has rechecks.
    recheck: Option<String>,
    revoked: Option<RevocationDetails>,
}

#[derive(Deserialize, Clone, Copy)]
#[serde(rename_all = "snake_case")]
enum Decision {
    Accepted,
    #[serde(rename = "refused")]
    Rejected,
    #[serde(rename = "could_not_tell")]
    Undecided,
}

#[derive(Deserialize)]
struct IssuerDetails {
    url: String,
    /// Whether the node accepts this issuer.
    known: bool,
    keys_age_seconds: Option<u64>,
    /// The version number of the issuer's JWKS.
    generation: Option<u64>,
}

#[derive(Deserialize)]
struct KeyDetails {
    kid: Option<String>,
    alg: String,
    /// Whether the issuer's current JWKS contains the key.
    in_current_set: Option<bool>,
}

#[derive(Deserialize)]
struct TimeDetails {
    issued_at: Option<Unix>,
    expires_at: Option<Unix>,
    now: Unix,
}

/// The thumbprint of the DPoP key (`jkt`) or of the client certificate to which the token is bound.
#[derive(Deserialize)]
struct Binding {
    jkt: Option<String>,
    #[serde(rename = "x5t#S256")]
    x5t_s256: Option<String>,
}

/// The status of the node's introspection or userinfo calls to the provider.
#[derive(Deserialize)]
struct ProviderDetails {
    #[serde(rename = "asked_seconds_ago")]
    called_seconds_ago: Option<u64>,
    /// Number of failed calls since the last successful one.
    failures: u64,
    #[serde(rename = "trouble")]
    last_error: Option<String>,
}

#[derive(Deserialize)]
struct RevocationDetails {
    /// What was revoked, such as `subject` or `session`.
    scope: String,
    at: Option<Unix>,
    /// Who revoked it.
    by: Option<String>,
    why: Option<String>,
    /// The revocation covers tokens that were issued in or before this second.
    not_before: Option<Unix>,
}

impl Decision {
    const fn exit(self) -> Exit {
        match self {
            Self::Accepted => Exit::Success,
            Self::Rejected => Exit::CheckFailed,
            Self::Undecided => Exit::Error,
        }
    }
}

impl Explanation {
    fn print(&self, claims: Option<&UnverifiedClaims>, io: &mut Io<'_>) -> Result<(), Failure> {
        let headline = match self.decision {
            Decision::Accepted => "accepted",
            Decision::Rejected => "rejected",
            Decision::Undecided => "could not decide",
        };
        match self.code.as_ref().or(self.outcome.as_ref()) {
            Some(detail) => writeln!(io.stdout, "{headline}: {}", sanitize(detail))?,
            None => writeln!(io.stdout, "{headline}")?,
        }

        // Use the node's clock, because the node decided by it.
        let now = self.time.as_ref().map_or(io.now, |time| time.now);
        if let Some(served) = self.describe_served() {
            row(io.stdout, "served", &served)?;
        }
        if let Some(issuer) = &self.issuer {
            // A provider that is called for anything but a recheck validates the token instead of the node.
            let validates_remotely = self.provider.is_some() && self.recheck.is_none();
            row(io.stdout, "issuer", &issuer.describe(validates_remotely))?;
        }
        for issuer in self.accepted_issuers.iter().take(MAX_LISTED_ISSUERS) {
            row(io.stdout, "accepts", &sanitize(issuer))?;
        }
        if let Some(unlisted @ 1..) = self.accepted_issuers.len().checked_sub(MAX_LISTED_ISSUERS) {
            row(io.stdout, "accepts", &format!("and {unlisted} more"))?;
        }

        if let Some(claims) = claims {
            if let Some(subject) = &claims.subject {
                row(io.stdout, "subject", subject)?;
            }
            row(io.stdout, "audience", &claims.audience)?;
        }
        if !self.accepted_audiences.is_empty() {
            row(io.stdout, "accepts", &sanitize(&self.accepted_audiences.join(", ")))?;
        }

        if let Some(key) = &self.key {
            let has_jwks = self
                .issuer
                .as_ref()
                .is_some_and(|issuer| issuer.known && (issuer.keys_age_seconds.is_some() || issuer.has_local_keys()));
            row(io.stdout, "key", &key.describe(has_jwks))?;
        }
        if let Some(binding) = &self.binding {
            let description = describe_binding(binding.jkt.as_deref(), binding.x5t_s256.as_deref());
            row(io.stdout, "bound", &description)?;
        }

        if let Some(result) = &self.recheck {
            row(io.stdout, "recheck", &describe_recheck(result))?;
        }
        if let Some(provider) = &self.provider {
            row(io.stdout, "provider", &provider.describe())?;
        }
        if let Some(time) = &self.time {
            let validity = format_validity(time.issued_at, time.expires_at, now);
            row(io.stdout, "time", &validity)?;
        }

        if let Some(revoked) = &self.revoked {
            row(io.stdout, "revoked", &revoked.describe(now))?;
        } else if self.decision.exit() != Exit::Success && !self.reason.is_empty() {
            row(io.stdout, "reason", &sanitize(&self.reason))?;
        }
        if let Some(hint) = &self.hint {
            row(io.stdout, "hint", &sanitize(hint))?;
        }
        Ok(())
    }

    /// The `served` row, such as `from l1, verified 12 s ago, while the node was blind for 5 s`.
    fn describe_served(&self) -> Option<String> {
        let mut parts = Vec::new();
        parts.extend(self.level.as_ref().map(|level| format!("from {}", sanitize(level))));
        parts.extend(
            self.age_seconds
                .map(|age| format!("verified {} ago", format_duration(age))),
        );
        let blind = self.blind_for_seconds;
        parts.extend(blind.map(|seconds| format!("while the node was blind for {}", format_duration(seconds))));
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}

impl IssuerDetails {
    fn has_local_keys(&self) -> bool {
        self.keys_age_seconds.is_none() && self.generation.is_some_and(|generation| generation > 0)
    }

    fn describe(&self, validates_remotely: bool) -> String {
        let url = sanitize(&self.url);
        if !self.known {
            return format!("{url} (not an accepted issuer)");
        }
        let keys = match (self.keys_age_seconds, validates_remotely) {
            (Some(age), _) => format!("keys fetched {} ago", format_duration(age)),
            (None, _) if self.has_local_keys() => "local keys".to_owned(),
            (None, true) => "the provider validates its tokens".to_owned(),
            (None, false) => "keys never fetched".to_owned(),
        };
        let generation = self.generation.map(|number| format!(", generation {number}"));
        format!("{url} (known, {keys}{})", generation.unwrap_or_default())
    }
}

fn describe_recheck(result: &str) -> String {
    let text = match result {
        "not_due" => "not due yet: the token was issued recently",
        "active" => "the provider reports the token as active",
        "inactive" => "the provider has reported the token as inactive",
        "unsupported" => "the provider cannot check this token, so its signature decides",
        "overdue" => "overdue: the provider has not responded, so the signature decides",
        _ => return sanitize(result).to_string(),
    };
    text.to_owned()
}

impl ProviderDetails {
    fn describe(&self) -> String {
        let mut text = match self.called_seconds_ago {
            Some(ago) => format!("last called {} ago", format_duration(ago)),
            None => "no cached response for this token".to_owned(),
        };
        if self.failures > 0 {
            text.push_str(&format!(
                ", {} failed calls since the last successful one",
                self.failures
            ));
        }
        if let Some(error) = &self.last_error {
            text.push_str(&format!(": {}", sanitize(error)));
        }
        text
    }
}

impl KeyDetails {
    /// `has_jwks` says whether the node has the JWKS of the token's issuer. Without it, `in_current_set` is ignored.
    fn describe(&self, has_jwks: bool) -> String {
        let name = key_name(self.kid.as_deref(), &self.alg);
        match self.in_current_set.filter(|_| has_jwks) {
            Some(true) => format!("{name}, in the current set of signing keys"),
            Some(false) => format!("{name}, not in the current set of signing keys"),
            None => name,
        }
    }
}

impl RevocationDetails {
    fn describe(&self, now: Unix) -> String {
        let mut text = sanitize(&self.scope);
        if let Some(at) = self.at {
            text.push_str(&format!(" at {} UTC", format_time(at, now)));
        }
        if let Some(by) = &self.by {
            text.push_str(&format!(" by {}", sanitize(by)));
        }
        if let Some(why) = &self.why {
            text.push_str(&format!(", why: \"{}\"", sanitize(why)));
        }
        if let Some(limit) = self.not_before {
            text.push_str(&format!(", covers tokens issued up to {} UTC", format_time(limit, now)));
        }
        text
    }
}
