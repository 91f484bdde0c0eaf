//! `authmesh measure`: how long a revoked token keeps working behind a real proxy.

mod probe;
mod series;

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use reqwest::Url;
use serde_json::json;

use self::probe::{Prober, TokenLocation};
use self::series::RunOutcome;
use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io, Token, extract_token, read_up_to};
use crate::cli::common::text::{TextTable, count, sanitize};

const TOTAL_TIME_LIMIT: Duration = Duration::from_secs(60);
const MAX_TOKEN_BYTES: u64 = 64 * 1024;

const AFTER_HELP: &str = "\
Each run has these steps:
  1. Run the --token command to get a fresh token.
  2. Send a GET request with the token to ADDRESS every 10 ms.
  3. Revoke the token.
  4. Stop when every request has been rejected for 2 s.

Use a URL that requires a token, behind the same proxy and load balancer that your users go through.
Probe requests go only to this URL, for at most 60 s across all runs. Times are measured from the start
of the revocation.

By default, authmesh revokes the token. To measure another system, pass a --revoke command. That command
receives the token on standard input and in $TOKEN.

Exit codes:
  0  every revoked token was eventually rejected
  1  a revoked token was still accepted when the time ran out
  2  usage error, the URL did not respond as expected, or a command failed

Examples:
  authmesh measure https://shop.example.com/orders --token ./sign-in.sh
  authmesh measure https://shop.example.com/orders --token ./sign-in.sh --revoke 'redis-cli -x sadd revoked'";

/// Measure how long a revoked token keeps working
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct MeasureArgs {
    /// URL to send requests to. It must accept fresh tokens and reject requests without a token
    address: Url,
    /// Shell command that prints a fresh token
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    token: String,
    /// Shell command that revokes the token, for measuring a system other than authmesh
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new(),
          conflicts_with_all = ["admin_url", "config", "token_file"])]
    revoke: Option<String>,
    /// Number of runs, 1 to 20
    #[arg(long, value_name = "NUMBER", default_value = "5", value_parser = clap::value_parser!(u32).range(1..=20))]
    runs: u32,
    /// Send the token in this cookie instead of the Authorization header
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    cookie: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
}

/// What revokes the token: a node's admin API, or the shell command in `--revoke`.
enum Revoker<'a> {
    Authmesh(Box<AdminClient>),
    Command(&'a str),
}

pub(crate) fn run(args: &MeasureArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let revoker = match &args.revoke {
        Some(command) => Revoker::Command(command),
        None => Revoker::Authmesh(Box::new(AdminClient::new(&args.client, io)?)),
    };
    let location = args
        .cookie
        .as_deref()
        .map_or(TokenLocation::Header, TokenLocation::Cookie);

    let mut table = TextTable::new(["run", "revocation took", "last accepted", "rejected from"]);
    let mut time_left = TOTAL_TIME_LIMIT;
    let mut outcomes = Vec::new();
    for run in 1..=args.runs {
        let token = fetch_token(&args.token)?;
        let prober = Prober::new(&args.address, location, &token, args.client.tls.private_roots(io)?)?;
        let measurement = prober.measure(time_left, || revoker.revoke(&token))?;
        time_left = time_left.saturating_sub(measurement.duration);

        let outcome = measurement.outcome;
        // `last_accepted` is `None` if no request was accepted after the revocation began. `steady_from` is when the
        // final, unbroken series of rejections began, and `None` if there was no such series.
        table.row([
            run.to_string(),
            format_millis(outcome.revocation_time),
            outcome.last_accepted.map_or_else(|| "before".into(), format_millis),
            outcome.steady_from.map_or_else(|| "not seen".into(), format_millis),
        ]);
        outcomes.push(outcome);

        // Stop if the token still works, or if no further run fits. A run ends after `SETTLE_TIME` of rejections.
        if outcome.steady_from.is_none() || (time_left < series::SETTLE_TIME * 2 && run < args.runs) {
            break;
        }
    }

    table.print(io.stdout)?;
    report(&outcomes, args.runs, io)
}

fn report(outcomes: &[RunOutcome], planned_runs: u32, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let inconclusive: u64 = outcomes.iter().map(|outcome| outcome.inconclusive).sum();
    if inconclusive > 0 {
        io.note(&format!(
            "ignored {} that the service neither accepted nor rejected",
            count(inconclusive, "request", "requests")
        ))?;
    }
    let run_count = outcomes.len() as u64;
    if outcomes.iter().any(|outcome| outcome.steady_from.is_none()) {
        let last_accepted = outcomes.iter().filter_map(|outcome| outcome.last_accepted).max();
        let last_accepted = format_millis(last_accepted.unwrap_or_default());
        writeln!(io.stdout, "\nA revoked token still worked after {last_accepted}.")?;
        return Ok(Exit::CheckFailed);
    }
    let max_delay = outcomes.iter().filter_map(|outcome| outcome.steady_from).max();
    writeln!(
        io.stdout,
        "\nRevoked tokens worked for at most {}, in {}, with a request every 10 ms.",
        format_millis(max_delay.unwrap_or_default()),
        count(run_count, "run", "runs")
    )?;
    if run_count < u64::from(planned_runs) {
        io.note("skipped the remaining runs, because all runs together are limited to 60 s")?;
    }
    Ok(Exit::Success)
}

impl Revoker<'_> {
    fn revoke(&self, token: &Token) -> Result<(), Failure> {
        match self {
            Self::Authmesh(admin) => {
                let request = json!({ "token": token.as_text(), "why": "authmesh measure" });
                let response = admin.post("v1/revocations", &request)?;
                let secrets_to_hide = [token.as_text()];
                response.check_status(&secrets_to_hide).map(|_| ())
            }
            Self::Command(command) => {
                let mut shell = shell(command);
                shell.env("TOKEN", token.as_text()).stdin(Stdio::piped());
                let exit_status = shell.spawn().and_then(|mut child| {
                    if let Some(mut stdin) = child.stdin.take() {
                        // A command that uses $TOKEN may not read standard input.
                        let _ = stdin.write_all(token.as_bytes());
                    }
                    child.wait()
                });
                check_exit_status("--revoke", &exit_status)
            }
        }
    }
}

fn fetch_token(command: &str) -> Result<Token, Failure> {
    let mut shell = shell(command);
    let mut output = Ok(Vec::new());
    shell.stdin(Stdio::null()).stdout(Stdio::piped());
    let exit_status = shell.spawn().and_then(|mut child| {
        if let Some(stdout) = child.stdout.take() {
            output = read_up_to(stdout, MAX_TOKEN_BYTES);
        }
        child.wait()
    });
    check_exit_status("--token", &exit_status)?;
    let output = output.map_err(|error| Failure::new(format!("--token: {}", sanitize(&error.to_string()))))?;
    extract_token(&output).map_err(|reason| Failure::new(format!("--token: the output of the command {reason}")))
}

/// Prepares a shell command. Its output goes to standard error, so that it does not mix with the report.
fn shell(command: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).stdout(std::io::stderr());
    shell
}

fn check_exit_status(option: &str, exit_status: &std::io::Result<std::process::ExitStatus>) -> Result<(), Failure> {
    match exit_status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::new(format!("{option}: the command failed with {status}"))),
        Err(error) => Err(Failure::new(format!(
            "{option}: cannot run sh: {}",
            sanitize(&error.to_string())
        ))),
    }
}

fn format_millis(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_still_works_is_reported() {
        let rejected = RunOutcome {
            revocation_time: Duration::from_millis(4),
            last_accepted: None,
            steady_from: Some(Duration::ZERO),
            inconclusive: 0,
        };
        let works = RunOutcome {
            last_accepted: Some(Duration::from_secs(59)),
            steady_from: None,
            inconclusive: 2,
            ..rejected
        };
        for (outcomes, exit, text, note) in [
            (
                vec![rejected, works],
                Exit::CheckFailed,
                "\nA revoked token still worked after 59000 ms.\n",
                "ignored 2 requests that",
            ),
            (
                vec![rejected],
                Exit::Success,
                "\nRevoked tokens worked for at most 0 ms, in 1 run, with a request every 10 ms.\n",
                "skipped the remaining runs",
            ),
        ] {
            let mut stdout = Vec::new();
            let mut stderr = Vec::new();
            let ran = Io::with_process(|io| {
                let mut io = Io {
                    stdin: &mut *io.stdin,
                    stdout: &mut stdout,
                    stderr: &mut stderr,
                    is_stdin_terminal: false,
                    is_stderr_terminal: false,
                    timer: &mut *io.timer,
                    env: Vec::new(),
                    now: 0,
                };
                report(&outcomes, 2, &mut io).unwrap()
            });
            assert_eq!(ran, exit);
            assert_eq!(String::from_utf8(stdout).unwrap(), text);
            assert!(String::from_utf8(stderr).unwrap().contains(note));
        }
    }
}
