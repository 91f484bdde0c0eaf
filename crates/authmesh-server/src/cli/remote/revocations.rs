//! `authmesh revocations`: lists and explains revocations.

use std::io::{self, Write};

use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::proto::time::Unix;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser};
use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cli::common::args::require_stdin;
use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::target::{TargetArgs, read_token_text};
use crate::cli::common::text::{TextTable, format_time, or_dash, row};

const MAX_LISTED: u64 = 100_000;
const MAX_PAGE_SIZE: u64 = 1000;
/// Enough to tell keyed hashes apart in a table.
const SHOWN_HASH_CHARS: usize = 12;

const LIST_HELP: &str = "\
A revocation stores a keyed hash of the revoked ID, not the ID itself. To look up a known ID, use
`authmesh revocations explain`.

Exit codes:
  0  the revocations were listed
  2  usage error, or the request to the node failed

Examples:
  authmesh revocations list
  authmesh revocations list --kind issuer
  authmesh revocations list --limit 100000 --json | jq '.marks[] | select(.by == \"jo\")'";

const EXPLAIN_HELP: &str = "\
Exit codes:
  0  at least one revocation applies
  1  no revocation applies, or the node rejected the request
  2  usage error, or the request to the node failed

Examples:
  authmesh revocations explain --subject alice
  authmesh revocations explain --client old-app --issuer https://login.example.com --json
  authmesh revocations explain --token - < token.txt";

/// `authmesh revocations ...`
#[derive(Subcommand)]
pub(crate) enum RevocationsCommand {
    List(RevocationsListArgs),
    Explain(RevocationsExplainArgs),
}

/// List the revocations in a node's revocation table
#[derive(Args)]
#[command(after_help = LIST_HELP)]
pub(crate) struct RevocationsListArgs {
    /// List only revocations of this kind [default: every kind except tag, which invalidates cached data]
    #[arg(long, value_name = "KIND", value_parser = PossibleValuesParser::new(ScopeKind::ALL.map(ScopeKind::as_str)))]
    kind: Option<String>,
    /// Maximum number of revocations to list, 1 to 100000
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=MAX_LISTED))]
    limit: u64,
    /// Print JSON: `marks` holds the revocations, and `more` is true if --limit cut the list short
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Show the revocations that apply to a subject, session, token, client, key or issuer
#[derive(Args)]
#[command(after_help = EXPLAIN_HELP)]
pub(crate) struct RevocationsExplainArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Look up the ID exactly as given, without its normalized or percent-decoded forms
    #[arg(long, conflicts_with = "token")]
    exact: bool,
    /// Issuer of the tokens [default: the node's issuer, if it has only one]
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "token")]
    issuer: Option<String>,
    /// Print JSON: `marks` holds the revocations
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// The response of `GET /v1/marks` and `POST /v1/marks/explain`.
#[derive(Deserialize)]
struct RevocationListResponse {
    #[serde(rename = "marks")]
    revocations: Vec<ListedRevocation>,
    /// The cursor for the next page. `None` on the last page.
    next: Option<String>,
}

#[derive(Deserialize, Serialize)]
struct ListedRevocation {
    kind: String,
    /// The keyed hash of the revoked ID.
    scope: String,
    /// The keyed hash of a session or token that stays valid.
    except: Option<String>,
    /// The keyed hash of a second value, of kind `only_kind`, that a token must also have to be revoked.
    only: Option<String>,
    only_kind: Option<String>,
    /// Tokens issued in or before this second are revoked. `None` if the time of issue does not matter.
    not_before: Option<Unix>,
    expires: Unix,
    /// When the revocation was created.
    at: Unix,
    /// Who created it.
    by: String,
    why: String,
}

pub(crate) fn run(command: &RevocationsCommand, io: &mut Io<'_>) -> Result<Exit, Failure> {
    match command {
        RevocationsCommand::List(args) => list(args, io),
        RevocationsCommand::Explain(args) => explain(args, io),
    }
}

fn list(args: &RevocationsListArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let admin = AdminClient::new(&args.client, io)?;
    let kind = args
        .kind
        .as_ref()
        .map_or_else(String::new, |kind| format!("&kind={kind}"));

    let mut entries = Vec::new();
    let mut next = None::<String>;
    loop {
        let remaining = args.limit - entries.len() as u64;
        let after = next.as_ref().map_or_else(String::new, |next| format!("&after={next}"));
        let response = admin.get(&format!("v1/marks?limit={}{kind}{after}", remaining.min(MAX_PAGE_SIZE)))?;
        let page: RevocationListResponse = response.check_status(&[])?.parse()?;

        // A node that repeats pages would keep this command running forever.
        let has_advanced = page.next.is_none() || next.is_none() || page.next > next;
        let is_valid_cursor = page
            .next
            .as_ref()
            .is_none_or(|next| next.parse::<authmesh_core::RevocationId>().is_ok());
        if !has_advanced || !is_valid_cursor || page.revocations.len() as u64 > remaining {
            return Err(Failure::new(
                "the node returned inconsistent pages. Check that the URL points to a node's admin API and that the \
                 node and the CLI have the same version",
            ));
        }

        entries.extend(page.revocations);
        next = page.next;
        if next.is_none() || entries.len() as u64 == args.limit {
            break;
        }
    }

    if args.json {
        writeln!(io.stdout, "{}", json!({ "marks": entries, "more": next.is_some() }))?;
        return Ok(Exit::Success);
    }
    if entries.is_empty() {
        writeln!(io.stdout, "no revocations")?;
        return Ok(Exit::Success);
    }
    print_table(io.stdout, &entries, io.now)?;
    if next.is_some() {
        io.note("more revocations exist. Raise --limit to list them")?;
    }
    Ok(Exit::Success)
}

fn explain(args: &RevocationsExplainArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    if let Some(argument) = &args.target.token {
        require_stdin(argument)?;
    }
    let targets = args.target.to_targets(args.exact)?;
    let admin = AdminClient::new(&args.client, io)?;

    let mut sent_token = String::new();
    let mut body = match &*targets {
        [target] => target.body(),
        // `--token -` gives no target. `sent_token` keeps the token, so that error messages can hide it.
        [] => match read_token_text(io)? {
            Ok(token) => {
                sent_token.clone_from(&token);
                [("token".to_owned(), Value::from(token))].into_iter().collect()
            }
            Err(reason) => return print_rejection(io, &reason),
        },
        _ => return Err(Failure::new("`revocations explain` accepts only one value")),
    };
    if let Some(issuer) = &args.issuer {
        body.insert("issuer".into(), issuer.as_str().into());
    }
    if args.exact {
        body.insert("exact".into(), true.into());
    }

    let response = admin.post("v1/marks/explain", &Value::Object(body))?;
    let revocations = match response.status {
        200 => response.parse::<RevocationListResponse>()?.revocations,
        _ if response.is_rejection() => return print_rejection(io, &response.problem(&[&sent_token])),
        _ => return Err(Failure::new(response.problem(&[&sent_token]))),
    };

    if args.json {
        writeln!(io.stdout, "{}", json!({ "marks": revocations }))?;
    } else if revocations.is_empty() && sent_token.is_empty() {
        writeln!(io.stdout, "no revocation applies")?;
    } else if revocations.is_empty() {
        writeln!(
            io.stdout,
            "the token itself is not revoked. Run `authmesh token explain` to check its subject, session and client \
             too"
        )?;
    } else {
        print_table(io.stdout, &revocations, io.now)?;
    }

    Ok(if revocations.is_empty() {
        Exit::CheckFailed
    } else {
        Exit::Success
    })
}

fn print_rejection(io: &mut Io<'_>, reason: &str) -> Result<Exit, Failure> {
    writeln!(io.stdout, "rejected")?;
    row(io.stdout, "reason", reason)?;
    Ok(Exit::CheckFailed)
}

fn print_table(out: &mut dyn Write, revocations: &[ListedRevocation], now: Unix) -> io::Result<()> {
    let mut table = TextTable::new([
        "kind",
        "ID hash",
        "except",
        "issued up to",
        "kept until",
        "created",
        "by",
        "why",
    ]);

    let shorten = |hash: &str| hash.chars().take(SHOWN_HASH_CHARS).collect::<String>();
    for entry in revocations {
        table.row([
            match &entry.only_kind {
                Some(condition_kind) => format!("{}+{condition_kind}", entry.kind),
                None => entry.kind.clone(),
            },
            shorten(&entry.scope),
            or_dash(entry.except.as_deref().map(shorten).as_ref()),
            entry
                .not_before
                .map_or_else(|| "any time".to_owned(), |at| format_time(at, now)),
            format_time(entry.expires, now),
            format_time(entry.at, now),
            or_dash(Some(&entry.by)),
            or_dash(Some(&entry.why)),
        ]);
    }
    table.print(out)
}
