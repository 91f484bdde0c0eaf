//! `authmesh members`: lists the members of the cluster, and removes dead ones.

use std::io::{self, Write};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{TextTable, format_duration, or_dash, row, sanitize, yes_or_no};

/// Enough hex digits to tell the values of `incarnation` apart in a table.
const SHOWN_INCARNATION_DIGITS: usize = 12;
const INCARNATION_DIGITS: usize = 32;

const LIST_HELP: &str = "\
Columns:
  incarnation  unique ID of the member's process, which changes on every restart
  live         the member renews its registration in Redis, or responds to SWIM gossip
  seen         when the member last renewed its registration
  reachable    the member responds to gossip
  in view      this node needs recent evidence from the member to stay coherent through gossip
  evidence     age of the latest proof that this node has the member's revocations
               (\"awaiting ack\": the member has not admitted this node yet)

A node is coherent while it can prove that it has every revocation.

Exit codes:
  0  the members were listed
  2  usage error, or the request to the node failed

Examples:
  authmesh members list
  authmesh members list --json | jq '.members[] | select(.live | not)'";

const FORGET_HELP: &str = "\
While Redis is unavailable, a node must be in contact with every member to prove that it has every
revocation. One crashed member therefore leaves all nodes blind (unable to prove that) until you remove
it with this command. A member that shuts down normally leaves the cluster automatically.

Removal is permanent. If the removed process is still running, it becomes blind and must be restarted.
`authmesh serve` exits with code 3 in that case.

Make sure first that the member's process has stopped, because a network partition looks like a crash.
If each side of a partition removes the other, both sides keep serving. For up to an hour, each side
then accepts tokens that the other side has revoked. For this reason, the command prompts twice if Redis
is configured but unreachable. --yes skips both prompts.

Exit codes:
  0  the member was removed
  1  the request was rejected, or you did not confirm
  2  usage error, or the request to the node failed

Examples:
  authmesh members forget orders-5d
  authmesh members forget 92b9f0c1fd054b10d259c6cecbabb12e --yes";

/// `authmesh members ...`
#[derive(Subcommand)]
pub(crate) enum MembersCommand {
    List(MembersListArgs),
    Forget(ForgetArgs),
}

/// List the members of the cluster as seen by one node
#[derive(Args)]
#[command(after_help = LIST_HELP)]
pub(crate) struct MembersListArgs {
    /// Print all details of the members as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Permanently remove a crashed member from the cluster
#[derive(Args)]
#[command(after_help = FORGET_HELP)]
pub(crate) struct ForgetArgs {
    /// Name of the member, or its incarnation if several members have the same name
    #[arg(value_name = "MEMBER", value_parser = NonEmptyStringValueParser::new())]
    member: String,
    /// Remove the member even if it is live
    #[arg(long)]
    force: bool,
    /// Skip the confirmation prompt. Required if standard input is not a terminal
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// The response of `GET /v1/members`.
#[derive(Deserialize)]
pub(crate) struct MemberList {
    pub(crate) members: Vec<Member>,
}

/// A member of the cluster, as the queried node sees it.
#[derive(Deserialize)]
pub(crate) struct Member {
    /// The member's name.
    pub(crate) node: String,
    pub(crate) incarnation: String,
    pub(crate) address: Option<String>,
    pub(crate) version: Option<String>,
    /// Time since the member last renewed its registration in Redis.
    pub(crate) age_seconds: Option<u64>,
    /// Whether the member renews its registration or responds to gossip.
    pub(crate) live: bool,
    #[serde(rename = "this")]
    pub(crate) is_self: bool,
    /// Whether the member is registered in Redis.
    pub(crate) registered: bool,
    /// The member's gossip address. Empty if the member does not use gossip.
    pub(crate) gossip: String,
    /// Whether gossip reaches the member. `None` if the queried node does not use gossip.
    #[serde(rename = "found")]
    pub(crate) is_reachable: Option<bool>,
    /// Whether the queried node must keep proving that it has this member's revocations to stay coherent by gossip.
    pub(crate) in_view: bool,
    /// Age of the latest proof that the queried node has the member's revocations.
    pub(crate) evidence_age_ms: Option<u64>,
    /// Whether the queried node still waits for this member to acknowledge it as a new member.
    #[serde(rename = "waited_for")]
    pub(crate) is_awaiting_ack: bool,
}

impl Member {
    pub(crate) fn last_seen(&self) -> String {
        match self.age_seconds {
            _ if self.is_self => "this node".to_owned(),
            Some(age) if self.registered => format!("{} ago", format_duration(age)),
            _ => "-".to_owned(),
        }
    }

    fn label(&self) -> String {
        format!("{} ({})", sanitize(&self.node), sanitize(&self.incarnation))
    }
}

pub(crate) fn run(command: &MembersCommand, io: &mut Io<'_>) -> Result<Exit, Failure> {
    match command {
        MembersCommand::List(args) => list(args, io),
        MembersCommand::Forget(args) => forget(args, io),
    }
}

fn list(args: &MembersListArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let admin = AdminClient::new(&args.client, io)?;
    let response = admin.get("v1/members")?;
    response.check_status(&[])?;
    if args.json {
        let members = response.parse::<Value>()?.get("members").cloned();
        writeln!(io.stdout, "{}", json!({ "members": members }))?;
    } else {
        print_table(io.stdout, &response.parse::<MemberList>()?.members)?;
    }
    Ok(Exit::Success)
}

fn print_table(out: &mut dyn Write, members: &[Member]) -> io::Result<()> {
    let mut table = TextTable::new([
        "node",
        "incarnation",
        "live",
        "seen",
        "reachable",
        "in view",
        "evidence",
        "version",
        "address",
        "gossip",
    ]);

    for member in members {
        let evidence = match member.evidence_age_ms {
            _ if member.is_self => "-".to_owned(),
            _ if member.is_awaiting_ack => "awaiting ack".to_owned(),
            Some(age) => format!("{age} ms old"),
            None if member.in_view => "none".to_owned(),
            None => "-".to_owned(),
        };
        table.row([
            member.node.clone(),
            member.incarnation.chars().take(SHOWN_INCARNATION_DIGITS).collect(),
            yes_or_no(member.live),
            member.last_seen(),
            member.is_reachable.map_or_else(|| "-".to_owned(), yes_or_no),
            yes_or_no(member.in_view),
            evidence,
            or_dash(member.version.as_ref()),
            or_dash(member.address.as_ref()),
            or_dash(Some(&member.gossip)),
        ]);
    }
    table.print(out)
}

fn forget(args: &ForgetArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let admin = AdminClient::new(&args.client, io)?;
    let MemberList { members } = admin.get("v1/members")?.check_status(&[])?.parse()?;
    let member = match find_member(&members, &args.member) {
        Ok(member) => member,
        Err(reason) => return print_rejection(io, &reason),
    };

    // Validate the incarnation, because it becomes part of the request's path.
    if member.incarnation.len() != INCARNATION_DIGITS
        || !member.incarnation.bytes().all(|byte| byte.is_ascii_hexdigit())
    {
        return Err(Failure::new(
            "the node returned an invalid incarnation. Check that the URL points to a node's admin API and that the \
             node and the CLI have the same version",
        ));
    }

    if member.is_self {
        let reason = format!(
            "{} is the node that this command is connected to. Stop the node instead: it leaves the cluster when it \
             shuts down",
            member.label()
        );
        return print_rejection(io, &reason);
    }
    if member.live && !args.force {
        let reason = format!(
            "{} is live. Stop the node instead: it leaves the cluster when it shuts down. If you remove a running \
             node, it is blind until you restart it. Use --force to remove it anyway",
            member.label()
        );
        return print_rejection(io, &reason);
    }

    if !args.yes && !confirm_removal(member, &admin, io)? {
        io.note("no member was removed")?;
        return Ok(Exit::CheckFailed);
    }

    let force = if args.force { "?force=true" } else { "" };
    let response = admin.delete(&format!("v1/members/{}{force}", member.incarnation))?;
    match response.status {
        200 => {
            writeln!(io.stdout, "removed: {}", member.label())?;
            let body: Value = response.parse().unwrap_or_default();
            if let Some(warning) = body["warning"].as_str() {
                io.note(&format!("warning: {}", sanitize(warning)))?;
            }
            Ok(Exit::Success)
        }
        404 | 409 => print_rejection(io, &response.problem(&[])),
        _ => Err(Failure::new(response.problem(&[]))),
    }
}

/// Prompts the operator. Returns whether they agreed to every consequence.
fn confirm_removal(member: &Member, admin: &AdminClient, io: &mut Io<'_>) -> Result<bool, Failure> {
    let prompts = prompts(member, is_redis_unavailable(admin));
    if !io.is_stdin_terminal {
        return Err(Failure::new(format!(
            "{} No member was removed: add --yes, because standard input is not a terminal",
            prompts.join(" ")
        )));
    }

    for prompt in prompts {
        if !io.confirm(&prompt)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn prompts(member: &Member, is_redis_unavailable: bool) -> Vec<String> {
    let label = member.label();
    let state = if member.live {
        "which is live"
    } else {
        "which is not live"
    };
    let mut prompts = vec![format!(
        "This permanently removes {label}, {state}, from the cluster. If its process is still running, it becomes \
         blind and must be restarted."
    )];
    if is_redis_unavailable {
        prompts.push(format!(
            "The node cannot reach Redis, so {label} may still be running behind a network partition. In that case \
             both sides keep serving, and for up to an hour each side accepts tokens that the other side has \
             revoked, even after a complete receipt. Are you sure that the member's process has stopped?"
        ));
    }
    prompts
}

fn is_redis_unavailable(admin: &AdminClient) -> bool {
    #[derive(Deserialize)]
    struct RedisHealth {
        redis: Option<String>,
    }
    admin
        .get("v1/health")
        .and_then(|response| response.parse::<RedisHealth>())
        .is_ok_and(|health| health.redis.as_deref() == Some("unavailable"))
}

fn find_member<'a>(members: &'a [Member], name: &str) -> Result<&'a Member, String> {
    let by_incarnation = members
        .iter()
        .find(|member| member.incarnation.eq_ignore_ascii_case(name));
    if let Some(member) = by_incarnation {
        return Ok(member);
    }
    let matches: Vec<&Member> = members.iter().filter(|member| member.node == name).collect();
    match matches[..] {
        [member] => Ok(member),
        [] => Err("no member has this name or incarnation. See `authmesh members list`".to_owned()),
        _ => {
            let candidates: Vec<String> = matches
                .iter()
                .map(|member| {
                    let state = if member.live { "live" } else { "not live" };
                    format!("{} ({state})", sanitize(&member.incarnation))
                })
                .collect();
            Err(format!(
                "{} members have this name. Use an incarnation instead: {}",
                matches.len(),
                candidates.join(", ")
            ))
        }
    }
}

fn print_rejection(io: &mut Io<'_>, reason: &str) -> Result<Exit, Failure> {
    writeln!(io.stdout, "rejected: no member was removed")?;
    row(io.stdout, "reason", reason)?;
    Ok(Exit::CheckFailed)
}
