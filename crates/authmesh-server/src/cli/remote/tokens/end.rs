//! `authmesh tokens end`: revokes one token, or an owner's tokens of one kind.

use std::collections::BTreeSet;

use authmesh_core::internal::text::id;
use authmesh_tokens::TokenId;
use clap::Args;
use serde::Deserialize;

use super::{HELP, TokenRecordPage, parse_unless_rejected, url_encode};
use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{count, sanitize};

/// Revoke one token, or all of an owner's tokens of one kind, on every node
#[derive(Args)]
#[command(after_help = HELP)]
#[command(group = clap::ArgGroup::new("what").required(true).args(["id", "owner"]))]
pub(crate) struct EndArgs {
    /// ID of the token, as shown by `authmesh tokens list`
    #[arg(value_name = "ID")]
    id: Option<String>,
    /// Revoke the tokens of this owner. If no record has this owner, the command also tries the ID percent-decoded, and
    /// without surrounding white space and quotation marks. Requires --kind
    #[arg(long, value_name = "ID", requires = "kind")]
    owner: Option<String>,
    /// With --owner: the kind of tokens to revoke. Use session, api-key, link, code, or the purpose of a link or code
    #[arg(long, value_name = "KIND", conflicts_with = "id")]
    kind: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Deserialize)]
struct RevokeResponse {
    /// Number of tokens that the request revoked.
    rows: u64,
    /// Whether the cluster confirmed the revocation in time.
    confirmed: bool,
}

pub(super) fn run(args: &EndArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    match (&args.id, &args.owner, &args.kind) {
        (Some(id), ..) => {
            // The error omits the argument, which may be the token itself.
            let id = id
                .parse::<TokenId>()
                .map_err(|error| Failure::new(format!("{error}: see `authmesh tokens list`")))?;
            let response = AdminClient::new(&args.client, io)?.delete(&format!("v1/tokens/{id}"))?;
            match parse_unless_rejected::<RevokeResponse>(&response, io)? {
                Some(result) => print(&result, io),
                None => Ok(Exit::CheckFailed),
            }
        }
        (None, Some(owner), Some(kind)) => revoke_by_owner(&AdminClient::new(&args.client, io)?, owner, kind, io),
        _ => Err(Failure::new("pass the ID of a token, or --owner and --kind")),
    }
}

/// Revokes an owner's tokens of one kind. Tries the ID as given, then percent-decoded or unquoted, and stops at the
/// first spelling that has records. Trying more could hit another user, and this revocation is permanent.
fn revoke_by_owner(admin: &AdminClient, owner: &str, kind: &str, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let other_spellings = id::forms(owner).into_iter().filter(|spelling| spelling != owner);
    for spelling in [owner.to_owned()].into_iter().chain(other_spellings) {
        let path = format!("v1/tokens?owner={}", url_encode(&spelling));
        let list = || -> Result<TokenRecordPage, Failure> { admin.get(&path)?.check_status(&[])?.parse() };
        // Revoking sessions also revokes the signed tokens of an owner who has no records.
        if spelling != owner && list()?.tokens.is_empty() {
            continue;
        }

        let response = admin.delete(&format!("{path}&kind={}", url_encode(kind)))?;
        let Some(result) = parse_unless_rejected::<RevokeResponse>(&response, io)? else {
            return Ok(Exit::CheckFailed);
        };
        if result.rows > 0 {
            return print(&result, io);
        }

        // Nothing was revoked. List the owner's records to find out whether the owner or the kind is wrong.
        let page = list()?;
        let kinds: BTreeSet<_> = page.tokens.iter().filter_map(|token| token["kind"].as_str()).collect();
        if kinds.is_empty() {
            continue;
        }
        // If the kind is built in or the owner has records of it, it is not a typo: there was just nothing to revoke.
        if kinds.contains(kind) || ["api-key", "session", "link", "code"].contains(&kind) {
            return print(&result, io);
        }
        io.note(&format!(
            "nothing was revoked, because the owner has no record of this kind. The owner's records have these kinds: {}",
            sanitize(&Vec::from_iter(kinds).join(", "))
        ))?;
        return Ok(Exit::Warning);
    }

    io.note("no record was revoked, because no record has this owner. Check the ID, including upper and lower case")?;
    Ok(Exit::Warning)
}

fn print(result: &RevokeResponse, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let extent = if result.confirmed {
        "in effect on all nodes"
    } else {
        "in effect on this node, and on the other nodes shortly"
    };
    writeln!(io.stdout, "revoked {}, {extent}", count(result.rows, "token", "tokens"))?;
    Ok(Exit::Success)
}
