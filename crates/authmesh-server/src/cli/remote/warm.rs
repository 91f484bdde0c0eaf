//! `authmesh warm`: fetches keys and verifies tokens before requests need them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::time::Duration;

use authmesh_core::internal::text;
use clap::Args;
use serde::Deserialize;
use serde_json::json;

use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io, read_up_to};
use crate::cli::common::text::{count, row, sanitize};

/// Added to the request's timeout, because fetching an issuer's JWKS takes up to a minute.
const EXTRA_TIMEOUT: Duration = Duration::from_secs(70);

const MAX_LIST_BYTES: u64 = 256 << 20;
/// No node accepts a longer token.
const MAX_TOKEN_BYTES: usize = 1 << 20;
// A batch is at most half of what the node accepts in one request.
const MAX_BATCH_TOKENS: usize = 500;
const MAX_BATCH_BYTES: usize = 1 << 20;

const AFTER_HELP: &str = "\
The node fetches the JWKS of each of its issuers. With --tokens, the node also verifies the given tokens
and caches the results in its L1 (in-process) cache. Results from introspection or userinfo are shared
with the other nodes.

Pass the tokens in a file or on standard input, one per line. Rejected tokens are counted but not printed.

Exit codes:
  0  done, even if some tokens were rejected
  1  a JWKS could not be fetched, or a token could not be checked
  2  usage error, or the request to the node failed

Examples:
  authmesh warm
  authmesh warm --tokens hot-tokens.txt
  hot-tokens | authmesh warm --tokens -";

/// Warm a node's cache: fetch every JWKS, and optionally verify a list of tokens
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct WarmArgs {
    /// File with one token per line, or `-` for standard input
    #[arg(long, value_name = "FILE")]
    tokens: Option<OsString>,
    /// Verify the tokens without fetching each JWKS first
    #[arg(long, requires = "tokens")]
    no_keys: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// The response of `POST /v1/keys/refresh`.
#[derive(Deserialize)]
struct KeyRefreshResponse {
    issuers: Vec<IssuerRefresh>,
}

#[derive(Deserialize)]
struct IssuerRefresh {
    issuer: String,
    refreshed: bool,
    problem: Option<String>,
}

/// The response of `POST /v1/warm`, and the sum of several.
#[derive(Deserialize, Default)]
struct WarmCounts {
    accepted: u64,
    /// Number of rejected tokens, by error code.
    #[serde(rename = "refused")]
    rejected: BTreeMap<String, u64>,
    /// Number of tokens that could not be checked, by error code.
    #[serde(rename = "unanswered")]
    unchecked: BTreeMap<String, u64>,
}

impl WarmCounts {
    fn add(&mut self, other: Self) {
        self.accepted += other.accepted;
        for (sum, counts) in [
            (&mut self.rejected, other.rejected),
            (&mut self.unchecked, other.unchecked),
        ] {
            for (code, number) in counts {
                *sum.entry(code).or_default() += number;
            }
        }
    }
}

pub(crate) fn run(args: &WarmArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let admin = AdminClient::new(&args.client, io)?;
    // Read all tokens before sending any, so that an invalid list is not processed partly.
    let tokens = args.tokens.as_ref().map(|path| read_tokens(path, io)).transpose()?;
    let keys_ok = args.no_keys || fetch_keys(&admin, io)?;
    let tokens_ok = match tokens {
        Some(tokens) => verify(&admin, &tokens, io)?,
        None => true,
    };
    Ok(if keys_ok && tokens_ok {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

/// Makes the node fetch every JWKS. Returns whether all fetches succeeded.
fn fetch_keys(admin: &AdminClient, io: &mut Io<'_>) -> Result<bool, Failure> {
    let response = admin.post_slow("v1/keys/refresh", &json!({}), EXTRA_TIMEOUT)?;
    let KeyRefreshResponse { issuers } = response.check_status(&[])?.parse()?;
    let fetched = issuers.iter().filter(|issuer| issuer.refreshed).count();
    writeln!(
        io.stdout,
        "keys     {fetched} of {} fetched",
        count(issuers.len() as u64, "JWKS", "JWKS")
    )?;
    for issuer in issuers.iter().filter(|issuer| !issuer.refreshed) {
        let reason = issuer.problem.as_deref().unwrap_or("unknown reason");
        let message = format!("{}: {}", sanitize(&issuer.issuer), sanitize(reason));
        row(io.stdout, "failed", &message)?;
    }
    Ok(fetched == issuers.len())
}

/// Verifies the tokens. Returns whether all could be checked.
fn verify(admin: &AdminClient, tokens: &[String], io: &mut Io<'_>) -> Result<bool, Failure> {
    let mut sum = WarmCounts::default();
    let mut checked_count = 0;
    for batch in batches(tokens) {
        let response = admin.post_slow("v1/warm", &json!({ "tokens": batch }), EXTRA_TIMEOUT)?;
        let redactions: Vec<&str> = batch.iter().map(String::as_str).collect();
        sum.add(response.check_status(&redactions)?.parse()?);
        checked_count += batch.len();
        if checked_count < tokens.len() {
            io.note(&format!("checked {checked_count} of {} tokens", tokens.len()))?;
        }
    }
    writeln!(
        io.stdout,
        "tokens   {} of {} accepted",
        sum.accepted,
        count(tokens.len() as u64, "token", "tokens")
    )?;
    for (label, counts) in [("rejected", &sum.rejected), ("failed", &sum.unchecked)] {
        for (code, number) in counts {
            row(io.stdout, label, &format!("{number} {}", sanitize(code)))?;
        }
    }
    Ok(sum.unchecked.is_empty())
}

fn batches(tokens: &[String]) -> impl Iterator<Item = &[String]> {
    let mut rest = tokens;
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = rest.iter().take(MAX_BATCH_TOKENS).take_while(|token| {
            let is_first = bytes == 0;
            bytes += token.len();
            is_first || bytes <= MAX_BATCH_BYTES
        });
        let (batch, remainder) = rest.split_at(fitting.count());
        rest = remainder;
        (!batch.is_empty()).then_some(batch)
    })
}

/// Reads one token per line. Errors do not repeat the path, because it may be a token passed by mistake.
fn read_tokens(path: &OsString, io: &mut Io<'_>) -> Result<Vec<String>, Failure> {
    let bytes = if path == "-" {
        read_up_to(&mut *io.stdin, MAX_LIST_BYTES + 1)
    } else {
        File::open(path).and_then(|file| read_up_to(file, MAX_LIST_BYTES + 1))
    };
    let bytes = bytes.map_err(|error| {
        Failure::new(format!(
            "--tokens: cannot read the file: {}. Pass a file with one token per line, or `-` for standard input. \
             Tokens are not accepted as arguments",
            sanitize(&error.to_string())
        ))
    })?;
    if bytes.len() as u64 > MAX_LIST_BYTES {
        return Err(Failure::new(format!(
            "--tokens: the input is larger than {} MiB. Split it across several commands",
            MAX_LIST_BYTES >> 20
        )));
    }

    let invalid =
        |line: usize, reason: &str| Failure::new(format!("--tokens: line {line} is not a token: it {reason}"));
    let text = text::decode(&bytes).map_err(|error| invalid(error.line, &error.to_string()))?;
    let tokens = text::tokens(&text).map_err(|(line, reason)| invalid(line, &reason))?;
    match tokens.iter().position(|token| token.len() > MAX_TOKEN_BYTES) {
        None => Ok(tokens),
        Some(index) => Err(Failure::new(format!(
            "--tokens: token number {} is longer than {MAX_TOKEN_BYTES} bytes, which no node accepts",
            index + 1
        ))),
    }
}
