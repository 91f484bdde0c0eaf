//! `authmesh token`: commands about one token, which is read from standard input.

mod explain;
mod jwks;
mod offline;
mod proposal;
mod rules;
mod verify;

use std::io;

use authmesh_core::offline::VerifiedClaims;
use authmesh_core::proto::time::Unix;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Subcommand;

use crate::cli::common::io::{Exit, Failure, Io, TokenRejection};
use crate::cli::common::text::{format_validity, row, sanitize};

/// `authmesh token ...`
#[derive(Subcommand)]
pub(crate) enum TokenCommand {
    Verify(verify::VerifyArgs),
    Explain(explain::TokenExplainArgs),
}

pub(crate) fn run(command: &TokenCommand, io: &mut Io<'_>) -> Result<Exit, Failure> {
    match command {
        TokenCommand::Verify(args) => verify::run(args, io),
        TokenCommand::Explain(args) => explain::run(args, io),
    }
}

fn print_rejection(out: &mut dyn io::Write, rejection: &TokenRejection) -> io::Result<()> {
    writeln!(out, "rejected: {}", rejection.code)?;
    row(out, "reason", &sanitize(&rejection.reason))
}

/// Names a signing key for the output: `kid 2026-11-a RS256`.
fn key_name(kid: Option<&str>, algorithm: &str) -> String {
    let kid = kid.map_or_else(|| "without kid,".to_owned(), |kid| format!("kid {}", sanitize(kid)));
    format!("{kid} {}", sanitize(algorithm))
}

/// Describes the proof that a bound token requires, from the thumbprint of its DPoP key (`jkt`) or certificate.
fn describe_binding(jkt: Option<&str>, certificate: Option<&str>) -> String {
    let key = jkt.map(|jkt| format!("to key {} (every request needs a DPoP proof)", sanitize(jkt)));
    let certificate = certificate.map(|sha256| format!("to client certificate {} (mutual TLS)", sanitize(sha256)));
    let bindings: Vec<String> = key.into_iter().chain(certificate).collect();
    bindings.join(", and ")
}

/// Prints the claims and the key of a token that passed the offline verification.
fn print_token_details(out: &mut dyn io::Write, verdict: &VerifiedClaims, now: Unix) -> io::Result<()> {
    let or_none = |text: Option<&str>| text.map_or_else(|| "(none)".to_owned(), sanitize);
    row(out, "issuer", &or_none(verdict.issuer.as_deref()))?;
    row(out, "subject", &or_none(verdict.subject.as_deref()))?;
    row(out, "audience", &sanitize(&verdict.audiences.join(", ")))?;
    let key = key_name(verdict.kid.as_deref(), verdict.algorithm.name());
    row(out, "key", &key)?;
    let time = format_validity(verdict.issued_at, Some(verdict.expires_at), now);
    row(out, "time", &time)?;

    match &verdict.binding {
        Some(binding) => {
            let encode = |thumbprint: &[u8; 32]| URL_SAFE_NO_PAD.encode(thumbprint);
            let jkt = binding.jkt().map(encode);
            let certificate = binding.x5t_s256().map(encode);
            row(out, "bound", &describe_binding(jkt.as_deref(), certificate.as_deref()))
        }
        None => Ok(()),
    }
}
