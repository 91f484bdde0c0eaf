//! `authmesh token verify`: verifies a token offline with a JWKS from a file.

use std::path::PathBuf;

use authmesh_core::VerifyError;
use authmesh_core::jose::{JwsError, KeySet, verify_jws};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use serde_json::json;

use super::rules::{CLAIM_OPTIONS, RuleArgs};
use super::{jwks, print_rejection, print_token_details};
use crate::cli::common::args::FromStdin;
use crate::cli::common::io::{Exit, Failure, Io, Token, TokenRejection};

const AFTER_HELP: &str = "\
This command does not check revocations. To check them, use `authmesh token explain`, which queries a node.

Exit codes:
  0  the token is accepted
  1  the token is rejected
  2  usage error, or the JWKS could not be read

Examples:
  authmesh token verify --jwks keys.json --issuer https://login.example.com --audience orders-api - < token.txt
  authmesh token verify --jwks keys.json --json - < token.txt | jq .code
  authmesh token verify --jwks keys.json --jws-only - < signed.jws > payload";

/// Verify a token offline, against a JWKS file
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct VerifyArgs {
    /// File with the issuer's JWKS (RFC 7517), at most 512 KiB
    #[arg(long, value_name = "FILE")]
    jwks: PathBuf,
    #[command(flatten)]
    rules: RuleArgs,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    /// Check only the signature, and print the payload unchanged. With --json, the payload is base64url-encoded
    #[arg(long, conflicts_with_all = CLAIM_OPTIONS)]
    jws_only: bool,
    #[command(flatten)]
    source: FromStdin,
}

pub(super) fn run(args: &VerifyArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    // The argument `-`, which stands for standard input.
    let is_dash_optional = false;
    args.source.check(is_dash_optional)?;
    let keys = jwks::load(&args.jwks, io)?;
    let token = match io.read_token()? {
        Ok(token) => token,
        Err(rejection) => return reject(args, io, &rejection),
    };

    if args.jws_only {
        return verify_signature(args, io, &token, &keys);
    }
    let verdict = match args.rules.check(&token, &keys, io)? {
        Ok(verdict) => verdict,
        Err(rejection) => return reject(args, io, &rejection),
    };

    if args.json {
        let output = json!({
            "accepted": true,
            "algorithm": verdict.algorithm,
            "kid": verdict.kid.as_deref(),
            "claims": verdict.claims,
        });
        writeln!(io.stdout, "{output}")?;
    } else {
        let now = args.rules.now(io);
        writeln!(io.stdout, "accepted")?;
        print_token_details(io.stdout, &verdict, now)?;
    }
    Ok(Exit::Success)
}

fn verify_signature(args: &VerifyArgs, io: &mut Io<'_>, token: &Token, keys: &KeySet) -> Result<Exit, Failure> {
    let jws = match verify_jws(token.as_bytes(), keys, args.rules.algorithms()) {
        Ok(jws) => jws,
        Err(error) => return reject(args, io, &signature_rejection(error)),
    };
    if args.json {
        let identity = jws.key_identity();
        let output = json!({
            "accepted": true,
            "algorithm": identity.alg,
            "kid": identity.kid.as_deref(),
            "payload": URL_SAFE_NO_PAD.encode(jws.payload()),
        });
        writeln!(io.stdout, "{output}")?;
    } else {
        io.stdout.write_all(jws.payload())?;
    }
    Ok(Exit::Success)
}

/// Takes the error code from [`VerifyError`], and the more precise reason from the [`JwsError`] itself.
fn signature_rejection(error: JwsError) -> TokenRejection {
    TokenRejection {
        code: VerifyError::from(error).code(),
        reason: error.to_string(),
    }
}

fn reject(args: &VerifyArgs, io: &mut Io<'_>, rejection: &TokenRejection) -> Result<Exit, Failure> {
    if args.json {
        let output = json!({ "accepted": false, "code": rejection.code, "reason": rejection.reason });
        writeln!(io.stdout, "{output}")?;
    } else if args.jws_only {
        // Standard output is reserved for the payload.
        print_rejection(io.stderr, rejection)?;
    } else {
        print_rejection(io.stdout, rejection)?;
    }
    Ok(Exit::CheckFailed)
}
