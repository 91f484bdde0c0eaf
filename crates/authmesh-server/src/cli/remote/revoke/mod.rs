//! `authmesh revoke`: revokes tokens on every node.

mod bulk;
mod journal;
pub(crate) mod json;
pub(crate) mod list;
mod meter;
mod receipt;
mod report;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use authmesh_core::internal::API_KEYS_SUFFIX;
use authmesh_core::internal::sign_out::SignOutReceipt;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::cli::common::args::{deadline, require_stdin};
use crate::cli::common::client::{AdminClient, AdminResponse, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io, MAX_INPUT_BYTES, extract_token, read_up_to};
use crate::cli::common::target::{Target, TargetArgs, read_token_text};
use crate::cli::common::text::{count, row, sanitize};

const AFTER_HELP: &str = "\
The command prints a receipt that says whether every node has applied the revocation. The admin
credential comes from AUTHMESH_ADMIN_TOKEN or --token-file.

Selecting tokens:
  - Repeat an option to revoke several values. Either all of the values are revoked or none is.
  - Combine two of --subject, --session, --client and --claim to revoke the tokens that match both.
  - Before revoking a client, a claim, a signing key or a whole issuer, the command shows the effect and
    prompts for confirmation. --yes skips the prompt.
  - --whole-issuer on the issuer of API keys (ISSUER/api-keys) permanently revokes every API key.

Revoking a list with --from:
  - The command checks the whole file, shows the number of values, and prompts for confirmation.
  - Rows that a spreadsheet has damaged are reported by line number. The other rows are revoked.
  - The command limits its rate, so that other revocations are not delayed.
  - Progress is saved in FILE.progress. To resume after an interruption, run the same command again.
  - Lines that begin with # and a space are comments. See docs/sign-out/many-users.md for the file formats.

Exit codes:
  0  the sign-out has succeeded (with --confirm all-live: and every live member has confirmed it)
  1  the node rejected the request, you did not confirm, or some rows of --from failed
  2  the sign-out has not succeeded: the revocation is unconfirmed, the node's clock is behind, the provider
     has not terminated the sessions, or token records were not revoked. Also a failed request to the node,
     or a usage error. It is safe to run the command again
  3  with --strict: the ID was revoked, but it probably matches no token, or has tokens at another issuer

Examples:
  authmesh revoke --subject alice --why \"password changed\"
  authmesh revoke --subject alice --except-session 08a5019c --tokens-only --why \"signed out elsewhere\"
  authmesh revoke --subject alice --subject bob --why \"left the company\"
  authmesh revoke --subject alice --all-issuers --why \"left the company\"
  authmesh revoke --subject alice --client shop-app --tokens-only --why \"app removed\"
  authmesh revoke --claim tenant=org_acme --why \"contract ended\"
  authmesh revoke --subject mallory --confirm all-live --deadline 10s
  authmesh revoke --token - --why \"found in a log\" < token.txt
  authmesh revoke --from leavers.txt --why \"left the company\"
  authmesh revoke --from users.csv --column user_id --yes --why \"database leaked\"
  authmesh revoke --whole-issuer --issuer https://login.example.com --why \"key stolen\"";

/// Additional time that the node may need to terminate sessions at the provider.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(16);
/// The default of `--deadline`, which is also the node's default.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(2);

/// Revoke tokens on every node of the cluster
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Revoke each ID exactly as given: skip the ID checks, and do not also revoke its normalized or percent-decoded
    /// forms
    #[arg(long, conflicts_with = "token")]
    exact: bool,
    /// Revoke access tokens only. Do not call the identity provider to terminate the user's sessions and refresh tokens
    #[arg(long)]
    tokens_only: bool,
    /// Exit with code 3 if an ID does not resemble the IDs in the issuer's tokens, or also has tokens at another issuer.
    /// The ID is still revoked
    #[arg(long, conflicts_with = "token")]
    strict: bool,
    /// Revoke every value in this file, or in standard input for `-`. The file is a list with one value per line, a
    /// table, or JSON (see --column)
    #[arg(long, value_name = "FILE", group = "TargetArgs",
          conflicts_with_all = ["subject", "session", "jti", "client", "claim", "kid", "thumbprint", "whole_issuer", "token",
                                "except_session", "except_token_file", "deadline"])]
    from: Option<PathBuf>,
    /// With --from: the kind of ID in the file [default: subject]
    #[arg(long = "as", value_name = "WHAT", requires = "from", value_parser = ["subject", "session", "client", "jti"])]
    kind: Option<String>,
    /// With --from: header name of the column to read. For JSON, the name of a member or a JSON pointer
    #[arg(long, value_name = "NAME", requires = "from", value_parser = NonEmptyStringValueParser::new())]
    column: Option<String>,
    /// With --from: maximum revocations per second [default: half of the rate that the cluster can commit]
    #[arg(long, value_name = "N", requires = "from", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// With --from: file in which to save progress [default: FILE.progress; none for standard input]
    #[arg(long, value_name = "FILE", requires = "from")]
    progress: Option<PathBuf>,
    /// Print the node's receipts as JSON. With --from, print a summary as JSON
    #[arg(long)]
    json: bool,
    /// Issuer of the tokens [default: the node's issuer, if it has only one]
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "token")]
    issuer: Option<String>,
    /// Revoke the subject at every issuer that the node knows. This permanently revokes the subject's API keys,
    /// links and codes too
    #[arg(long, conflicts_with_all = ["issuer", "session", "jti", "kid", "thumbprint", "whole_issuer", "token", "except_token_file"])]
    all_issuers: bool,
    /// Reason to record with the revocation, at most 256 bytes. Do not put secrets in it
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    why: Option<String>,
    /// Operator to record with the revocation, at most 256 bytes [default: admin]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    by: Option<String>,
    /// Keep the tokens of this session (`sid`) valid
    #[arg(long, value_name = "SID", value_parser = NonEmptyStringValueParser::new(),
          conflicts_with_all = ["session", "jti", "token"])]
    except_session: Option<String>,
    /// Exempt the token in this file from the revocation. The token must be valid. Use this option for tokens without
    /// `sid`
    #[arg(long, value_name = "FILE", conflicts_with_all = ["except_session", "jti", "token"])]
    except_token_file: Option<PathBuf>,
    /// When to return. `committed` waits until no coherent node can miss the revocation. `all-live` also waits until
    /// every live member has confirmed it
    #[arg(long, value_name = "WHAT", value_parser = ["committed", "all-live"], default_value = "committed")]
    confirm: String,
    /// Maximum time to wait for each revocation of a sign-out, up to 60s. After the deadline, the node keeps
    /// distributing the revocation in the background
    #[arg(long, value_name = "TIME", value_parser = deadline, default_value = "2s")]
    deadline: Duration,
    /// Skip the confirmation prompt. Required for broad revocations and --from if standard input is not a terminal
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) fn run(args: &RevokeArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    if let Some(from) = &args.from {
        return bulk::run(args, from, io);
    }
    args.reject_list_options()?;
    if let Some(argument) = &args.target.token {
        require_stdin(argument)?;
    }
    let targets = args.target.to_targets(args.exact)?;
    let exempt_token = args.except_token_file.as_deref().map(read_token_file).transpose()?;
    let admin = AdminClient::new(&args.client, io)?;
    if let Some(broad_target) = targets.iter().find(|target| target.is_broad())
        && !args.yes
        && !io.is_stdin_terminal
    {
        return Err(Failure::new(format!(
            "{} Nothing was revoked: add --yes, because standard input is not a terminal",
            args.describe_consequences(broad_target, args.issuer.as_deref())
        )));
    }

    let mut bodies: Vec<Map<String, Value>> = targets.iter().map(|target| args.body(target)).collect();
    let mut token_to_redact = exempt_token.unwrap_or_default();
    if !token_to_redact.is_empty() {
        for body in &mut bodies {
            body.insert("except_token".into(), token_to_redact.clone().into());
        }
    }
    if args.target.token.is_some() {
        match read_token_text(io)? {
            Ok(token) => {
                token_to_redact.clone_from(&token);
                let mut body = args.common_fields();
                body.insert("token".into(), token.into());
                bodies.push(body);
            }
            Err(reason) => {
                writeln!(io.stdout, "rejected")?;
                row(io.stdout, "reason", &reason)?;
                return Ok(Exit::CheckFailed);
            }
        }
    }

    let Some(response) = args.send(&admin, io, &targets, &mut bodies)? else {
        io.note("nothing was revoked")?;
        return Ok(Exit::CheckFailed);
    };
    match response.status {
        200 => {
            let is_single = bodies.len() == 1 && !args.all_issuers;
            let receipts = if is_single {
                vec![response.parse::<SignOutReceipt>()?]
            } else {
                response.parse::<Receipts>()?.receipts
            };
            if args.json {
                let output = response.parse::<Value>()?;
                let output = if is_single {
                    json!({ "receipts": [output] })
                } else {
                    output
                };
                writeln!(io.stdout, "{output}")?;
            } else {
                for (index, receipt) in receipts.iter().enumerate() {
                    // `at` is the index of the target. With `--all-issuers`, a target has one receipt for each issuer.
                    let target = targets.get(receipt.at.unwrap_or(index)).or(targets.first());
                    let mut label = target.map_or_else(|| receipt.scope().to_owned(), Target::label);
                    if let Some(issuer) = receipt.issuer.as_ref().filter(|_| args.all_issuers) {
                        label += &format!(" at {}", sanitize(issuer));
                    }
                    receipt::print(receipt, &label, io)?;
                }
            }
            Ok(receipt::select_exit(&receipts, args.confirm == "all-live", args.strict))
        }
        _ if response.is_rejection() => {
            writeln!(io.stdout, "rejected: nothing was revoked")?;
            row(io.stdout, "reason", &response.problem(&[&token_to_redact]))?;
            Ok(Exit::CheckFailed)
        }
        _ => Err(Failure::new(response.problem(&[&token_to_redact]))),
    }
}

/// Reads a token from a file. Errors do not repeat the path, because it may be the token itself.
fn read_token_file(path: &Path) -> Result<String, Failure> {
    let bytes = File::open(path)
        .and_then(|file| read_up_to(file, MAX_INPUT_BYTES + 1))
        .map_err(|error| {
            Failure::new(format!(
                "--except-token-file: cannot read the file: {}. Use a file that contains the token to keep valid",
                sanitize(&error.to_string())
            ))
        })?;
    if bytes.len() as u64 > MAX_INPUT_BYTES {
        return Err(Failure::new(format!(
            "--except-token-file: the file must contain one token and nothing else, at most {MAX_INPUT_BYTES} bytes"
        )));
    }
    match extract_token(&bytes) {
        Ok(token) => Ok(token.into_text()),
        Err(reason) => Err(Failure::new(format!(
            "--except-token-file: the file must contain one token and nothing else, but it {reason}"
        ))),
    }
}

/// The body of a 409 response to a broad revocation.
#[derive(Deserialize)]
struct ConfirmationRequest {
    /// The value that the request must repeat in its field `confirm`. It is unrelated to the option `--confirm`.
    confirm: String,
    /// Number of matching tokens in the node's cache.
    verdicts: u64,
    /// Index of the target that needs the confirmation.
    #[serde(default)]
    at: usize,
}

impl RevokeArgs {
    /// Rejects options that need `--from`. clap ignores their `requires = "from"` when another target is given,
    /// because that target conflicts with `--from`.
    fn reject_list_options(&self) -> Result<(), Failure> {
        let options = [
            ("--as", self.kind.is_some()),
            ("--column", self.column.is_some()),
            ("--rate", self.rate.is_some()),
            ("--progress", self.progress.is_some()),
        ];
        match options.into_iter().find(|(_, is_given)| *is_given) {
            Some((option, _)) => Err(Failure::new(format!("{option} requires --from"))),
            None => Ok(()),
        }
    }

    /// Sends the revocation, and asks the user whenever the node requires confirmation. `None` if the user declines.
    fn send(
        &self,
        admin: &AdminClient,
        io: &mut Io<'_>,
        targets: &[Target<'_>],
        bodies: &mut [Map<String, Value>],
    ) -> Result<Option<AdminResponse>, Failure> {
        if self.yes {
            for (body, target) in bodies.iter_mut().zip(targets) {
                let value = target.confirmation_value(self.issuer.as_deref());
                if let Some(value) = value.filter(|_| target.is_broad()) {
                    body.insert("confirm".into(), value.into());
                }
            }
        }

        let mut confirmations = 0;
        loop {
            let request = match &*bodies {
                [body] => Value::Object(body.clone()),
                all_bodies => Value::Array(all_bodies.iter().cloned().map(Value::Object).collect()),
            };
            let response = admin.post_slow("v1/revocations?count=true", &request, self.deadline + PROVIDER_TIMEOUT)?;

            // Each target needs at most one confirmation. Stop if the node keeps asking.
            if response.status != 409 || confirmations >= bodies.len() {
                return Ok(Some(response));
            }
            let Ok(confirmation) = response.parse::<ConfirmationRequest>() else {
                return Ok(Some(response));
            };
            let (Some(body), Some(target)) = (bodies.get_mut(confirmation.at), targets.get(confirmation.at)) else {
                return Ok(Some(response));
            };

            confirmations += 1;
            let question = format!(
                "{} This node has {}, and other nodes may have more.",
                self.describe_consequences(target, Some(&confirmation.confirm)),
                count(confirmation.verdicts, "matching token cached", "matching tokens cached"),
            );
            if !self.yes && !io.confirm(&question)? {
                return Ok(None);
            }
            body.insert("confirm".into(), confirmation.confirm.into());
        }
    }

    fn describe_issuer(&self) -> String {
        match &self.issuer {
            Some(issuer) => format!("the issuer {}", sanitize(issuer)),
            None if self.all_issuers => "all issuers".to_owned(),
            None => "the node's issuer".to_owned(),
        }
    }

    /// Describes a broad revocation. `issuer_url` is read only if the target is a whole issuer.
    fn describe_consequences(&self, target: &Target<'_>, issuer_url: Option<&str>) -> String {
        let issuer = self.describe_issuer();
        if target.field == "whole_issuer" && issuer_url.is_some_and(|url| url.ends_with(API_KEYS_SUFFIX)) {
            return format!("This permanently revokes every API key of {issuer}. Their owners need new keys.");
        }
        if target.field == "whole_issuer" {
            return format!("This revokes every token of {issuer} on every node, so all users have to sign in again.");
        }
        format!(
            "This revokes every token of the {} from {issuer} on every node.",
            target.label()
        )
    }

    fn body(&self, target: &Target<'_>) -> Map<String, Value> {
        let mut body = self.common_fields();
        body.extend(target.body());
        body
    }

    /// The request fields that are the same for all targets.
    fn common_fields(&self) -> Map<String, Value> {
        let mut body = self.bulk_fields();
        body.extend(self.wait_fields());
        body
    }

    /// The subset of `common_fields` that the bulk endpoint, which `--from` uses, accepts too.
    fn bulk_fields(&self) -> Map<String, Value> {
        let exact = self.exact.then(|| ("exact".to_owned(), true.into()));
        let all_issuers = self.all_issuers.then(|| ("all_issuers".to_owned(), true.into()));
        let tokens_only = self.tokens_only.then(|| ("provider".to_owned(), false.into()));
        let text_fields = [
            ("issuer", &self.issuer),
            ("why", &self.why),
            ("by", &self.by),
            ("except_session", &self.except_session),
        ]
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value.as_deref()?.into())));
        text_fields.chain(exact).chain(all_issuers).chain(tokens_only).collect()
    }

    /// The fields that say how long to wait. Omits the node's defaults.
    fn wait_fields(&self) -> impl Iterator<Item = (String, Value)> {
        let all_live = (self.confirm == "all-live").then(|| ("wait_for".to_owned(), "all_live".into()));
        let deadline_field = (self.deadline != DEFAULT_DEADLINE)
            .then(|| ("deadline_seconds".to_owned(), self.deadline.as_secs().into()));
        all_live.into_iter().chain(deadline_field)
    }
}

#[derive(Deserialize)]
struct Receipts {
    receipts: Vec<SignOutReceipt>,
}
