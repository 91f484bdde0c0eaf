//! `authmesh tokens`: manages token records through the admin API.

mod end;
mod import;
mod restored;

use std::path::PathBuf;
use std::time::Duration;

use authmesh_core::proto::time::Unix;
use authmesh_tokens::TokenId;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cli::common::args;
use crate::cli::common::client::{AdminClient, AdminResponse, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io, runtime};
use crate::cli::common::text::{TextTable, format_duration, format_relative, format_time, or_dash, sanitize};
use crate::serve::database;

const HELP: &str = "\
Exit codes:
  0  done
  1  the node rejected the request or a key to import, or an imported key differs from its record
  2  usage error, or the request to the node or the database failed
  3  no record was revoked, because none has this owner or kind

Examples:
  authmesh tokens migrate --config authmesh.toml
  authmesh tokens create --owner billing-service --scope tokens:issue --label \"sign-up service\" > key
  authmesh tokens list --owner alice
  authmesh tokens list --unused 90d
  authmesh tokens end 0197c5e1-2a00-8f3c-9d1e-52b0a4c6e7f8
  authmesh tokens rotate --compromised KID
  authmesh tokens import keys.jsonl
  authmesh tokens restored --audit /var/log/authmesh/audit.jsonl";

const MAX_LISTED: u64 = 100_000;

/// `authmesh tokens ...`
#[derive(Subcommand)]
pub(crate) enum TokensCommand {
    Migrate(MigrateArgs),
    Create(CreateArgs),
    List(TokensListArgs),
    End(end::EndArgs),
    Rotate(RotateArgs),
    Import(import::ImportArgs),
    Restored(restored::RestoredArgs),
}

/// Create or upgrade the table of token records in the configured database
#[derive(Args)]
#[command(after_help = HELP)]
pub(crate) struct MigrateArgs {
    /// Configuration file with a [tokens] section [env: AUTHMESH_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

/// Create an API key and print it. The key cannot be shown again
#[derive(Args)]
#[command(after_help = HELP)]
pub(crate) struct CreateArgs {
    /// ID of the user or service that owns the key
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    owner: String,
    /// Scope to grant to the key. Repeatable. The scopes tokens:issue, tokens:link, tokens:read, tokens:end and
    /// tokens:sign grant access to the token API for services
    #[arg(long = "scope", value_name = "SCOPE")]
    scopes: Vec<String>,
    /// Human-readable label for the key
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// Lifetime of the key, such as 90d [default: no expiry]
    #[arg(long, value_name = "TIME", value_parser = args::duration)]
    lifetime: Option<Duration>,
    #[command(flatten)]
    client: ClientArgs,
}

/// List token records by owner, or list unused tokens. Token values are never shown
#[derive(Args)]
#[command(after_help = HELP)]
#[command(group = clap::ArgGroup::new("which").required(true).multiple(true).args(["owner", "unused"]))]
pub(crate) struct TokensListArgs {
    /// List the tokens of this user or service
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    owner: Option<String>,
    /// List only valid tokens that have not been used for this long, such as 90d. Without --owner, this scans the whole
    /// table
    #[arg(long, value_name = "TIME", value_parser = args::duration)]
    unused: Option<Duration>,
    /// Maximum number of tokens to list, 1 to 100000
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=MAX_LISTED))]
    limit: u64,
    /// Print JSON: `tokens` holds the full records, and `more` is true if --limit cut the list short
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Rotate the signing key. The new key is published now, and starts signing when verifiers have had time to fetch it
#[derive(Args)]
#[command(after_help = HELP)]
pub(crate) struct RotateArgs {
    /// Remove this key from the JWKS immediately. Every node then rejects the tokens that the key has signed
    #[arg(long, value_name = "KID")]
    compromised: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) fn run(command: &TokensCommand, io: &mut Io<'_>) -> Result<Exit, Failure> {
    match command {
        TokensCommand::Migrate(args) => migrate(args, io),
        TokensCommand::Create(args) => create(args, io),
        TokensCommand::List(args) => list(args, io),
        TokensCommand::End(args) => end::run(args, io),
        TokensCommand::Rotate(args) => rotate(args, io),
        TokensCommand::Import(args) => import::run(args, io),
        TokensCommand::Restored(args) => restored::run(args, io),
    }
}

fn migrate(args: &MigrateArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let loaded = io.load_config(args.config.as_deref())?;
    let message = "there is no tokens.database in the configuration. Set it, or pass another file with --config";
    let settings = loaded.config.tokens.ok_or_else(|| Failure::new(message))?;
    runtime()?
        .block_on(database::migrate(&settings))
        .map_err(|error| Failure::new(sanitize(&error.to_string())))?;
    writeln!(io.stdout, "the table for token records is ready")?;
    Ok(Exit::Success)
}

/// Parses the body of a successful response. If the node rejected the request, prints why and returns `None`.
fn parse_unless_rejected<T: DeserializeOwned>(response: &AdminResponse, io: &mut Io<'_>) -> Result<Option<T>, Failure> {
    let is_rejected = match response.status {
        200 | 201 => return response.parse().map(Some),
        // The route exists, but the token or key that the request names does not.
        404 => !response.is_unknown_route(),
        429 => true,
        _ => response.is_rejection(),
    };
    if !is_rejected {
        return Err(Failure::new(response.problem(&[])));
    }
    // Use standard error, because standard output may be redirected to a key file.
    io.note(&format!("rejected: {}", response.problem(&[])))?;
    Ok(None)
}

#[derive(Deserialize)]
struct NewApiKey {
    id: String,
    value: String,
}

fn create(args: &CreateArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let request = json!({
        "kind": "api-key", "owner": args.owner, "scopes": args.scopes, "label": args.label,
        "lifetime_seconds": args.lifetime.map(|lifetime| lifetime.as_secs()),
    });
    let response = AdminClient::new(&args.client, io)?.post("v1/tokens", &request)?;
    let Some(api_key) = parse_unless_rejected::<NewApiKey>(&response, io)? else {
        return Ok(Exit::CheckFailed);
    };
    // Only the key goes to standard output, so that it can be redirected.
    io.note(&format!(
        "created {}. Save the key now, because it cannot be shown again:",
        sanitize(&api_key.id)
    ))?;
    writeln!(io.stdout, "{}", sanitize(&api_key.value))?;
    Ok(Exit::Success)
}

/// The fields of a token record that `list` shows.
#[derive(Deserialize)]
struct TokenSummary {
    id: String,
    owner: String,
    kind: String,
    created_at: Unix,
    expires_at: Option<Unix>,
    used_at: Option<Unix>,
    /// When the token was revoked.
    ended_at: Option<Unix>,
    #[serde(default)]
    scopes: Vec<String>,
    label: Option<String>,
}

impl TokenSummary {
    /// Whether the token is still valid, but was last used (or created, if never used) before `since`.
    fn is_unused(&self, since: Unix, now: Unix) -> bool {
        let is_live = self.ended_at.is_none() && self.expires_at.is_none_or(|at| now < at);
        is_live && self.used_at.unwrap_or(self.created_at) < since
    }
}

#[derive(Deserialize)]
struct TokenRecordPage {
    tokens: Vec<Value>,
    /// The cursor for the next page. `None` on the last page.
    next: Option<TokenId>,
}

fn list(args: &TokensListArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let admin = AdminClient::new(&args.client, io)?;
    let unused_seconds = args.unused.map(|time| time.as_secs());
    let path = match &args.owner {
        Some(owner) => format!("v1/tokens?owner={}", url_encode(owner)),
        None => format!("v1/tokens?unused_seconds={}", unused_seconds.unwrap_or_default()),
    };

    let unexpected = || Failure::new("unexpected response. Check that the node and the CLI have the same version");
    let now = io.now;
    let limit = args.limit as usize;
    let mut tokens = Vec::new();
    let mut cursor = None::<TokenId>;
    let has_more = loop {
        let after = cursor.map_or_else(String::new, |cursor| format!("&after={cursor}"));
        let response = admin.get(&format!("{path}{after}"))?;
        let Some(page) = parse_unless_rejected::<TokenRecordPage>(&response, io)? else {
            return Ok(Exit::CheckFailed);
        };
        for record in page.tokens {
            let token: TokenSummary = serde_json::from_value(record.clone()).map_err(|_| unexpected())?;
            if unused_seconds.is_none_or(|seconds| token.is_unused(now.saturating_sub(seconds), now)) {
                tokens.push((record, token));
            }
        }

        if page.next.is_none() || tokens.len() >= limit {
            break page.next.is_some() || tokens.len() > limit;
        }
        // A node that repeats pages would keep this command running forever.
        if page.next <= cursor {
            return Err(unexpected());
        }
        cursor = page.next;
    };
    tokens.truncate(limit);

    if args.json {
        let records: Vec<_> = tokens.into_iter().map(|(record, _)| record).collect();
        writeln!(io.stdout, "{}", json!({ "tokens": records, "more": has_more }))?;
        return Ok(Exit::Success);
    }

    tokens_table(tokens.into_iter().map(|(_, token)| token), now).print(io.stdout)?;
    if has_more {
        io.note("more tokens exist. Raise --limit to list them")?;
    }
    Ok(Exit::Success)
}

fn tokens_table(tokens: impl Iterator<Item = TokenSummary>, now: Unix) -> TextTable<9> {
    let mut table = TextTable::new([
        "id",
        "owner",
        "kind",
        "created",
        "used",
        "expires",
        "terminated",
        "scopes",
        "label",
    ]);

    for token in tokens {
        let time_cell = |time: Option<Unix>| time.map_or_else(|| "-".to_owned(), |at| format_time(at, now));
        table.row([
            token.id,
            token.owner,
            token.kind,
            format_time(token.created_at, now),
            time_cell(token.used_at),
            time_cell(token.expires_at),
            time_cell(token.ended_at),
            or_dash(Some(&token.scopes.join(" "))),
            or_dash(token.label.as_ref()),
        ]);
    }
    table
}

/// The response of `POST /v1/tokens/rotate`.
#[derive(Deserialize)]
struct RotateResponse {
    /// The `kid` of the old key.
    replaced: String,
    /// When the new key starts signing.
    signs_at: Unix,
    /// Nodes that have not confirmed the rotation. They may sign with the old key for up to `for_seconds`.
    may_still_sign: Vec<String>,
    for_seconds: u64,
}

fn rotate(args: &RotateArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let response =
        AdminClient::new(&args.client, io)?.post("v1/tokens/rotate", &json!({ "compromised": args.compromised }))?;
    let Some(rotation) = parse_unless_rejected::<RotateResponse>(&response, io)? else {
        return Ok(Exit::CheckFailed);
    };
    writeln!(io.stdout, "replaced: {}", sanitize(&rotation.replaced))?;
    if rotation.signs_at > io.now {
        writeln!(
            io.stdout,
            "the new key starts signing {}",
            format_relative(rotation.signs_at, io.now)
        )?;
    }
    if !rotation.may_still_sign.is_empty() {
        io.note(&format!(
            "some nodes have not confirmed the rotation and may sign with the old key for up to {}: {}. Verifiers \
             that have fetched the new JWKS reject those tokens",
            format_duration(rotation.for_seconds),
            sanitize(&rotation.may_still_sign.join(", "))
        ))?;
    }
    Ok(Exit::Success)
}

fn url_encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}
