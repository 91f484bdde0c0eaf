//! `authmesh presets`: lists the presets for known identity providers.

use std::io;

use authmesh_oidc::presets::{self, Preset};
use clap::Args;
use serde_json::{Value, json};

use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::row;

const AFTER_HELP: &str = "\
Exit codes:
  0  the presets were listed
  1  unknown preset
  2  usage error

Examples:
  authmesh presets
  authmesh presets entra
  authmesh presets --json | jq '.presets[].name'";

/// List the identity provider presets for `[issuers.preset]`, with their parameters
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct PresetsArgs {
    /// Show only this preset
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Print one JSON object: {"presets": [{"name", "title", "about", "issuer", "audience", "why", "note", "parameters", "claims", "claim_rules", "docs"}]}
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &PresetsArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let names: Vec<&str> = presets::names()
        .filter(|name| args.name.as_deref().is_none_or(|filter| filter == *name))
        .collect();
    if names.is_empty() {
        let all_names: Vec<&str> = presets::names().collect();
        io.note(&format!("unknown preset. Available: {}", all_names.join(", ")))?;
        return Ok(Exit::CheckFailed);
    }
    let selection = names
        .into_iter()
        .map(Preset::named)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| Failure::new(error.to_string()))?;
    if args.json {
        let presets: Vec<Value> = selection.iter().map(as_json).collect();
        writeln!(io.stdout, "{}", json!({ "presets": presets }))?;
        return Ok(Exit::Success);
    }
    for (index, preset) in selection.iter().enumerate() {
        if index > 0 {
            writeln!(io.stdout)?;
        }
        print(io.stdout, preset)?;
    }
    Ok(Exit::Success)
}

fn as_json(preset: &Preset) -> Value {
    let parameters: Vec<Value> = preset
        .parameters()
        .map(|parameter| json!({ "name": parameter.name, "about": parameter.about, "example": parameter.example, "default": parameter.default }))
        .collect();
    json!({
        "name": preset.name(),
        "title": preset.title(),
        "about": preset.about(),
        "issuer": preset.issuer_template(),
        "audience": preset.audience_description(),
        "why": preset.rationale(),
        "note": preset.note(),
        "parameters": parameters,
        "claims": preset.claims().collect::<std::collections::BTreeMap<_, _>>(),
        "claim_rules": preset.claim_rules().collect::<Vec<_>>(),
        "docs": preset.docs().collect::<Vec<_>>(),
    })
}

/// Prints a description and a section to copy into the configuration.
fn print(out: &mut dyn io::Write, preset: &Preset) -> io::Result<()> {
    writeln!(out, "{}   {}", preset.name(), preset.about())?;
    row(out, "issuer", preset.issuer_template())?;
    row(out, "audience", preset.audience_description())?;
    if !preset.rationale().is_empty() {
        row(out, "why", preset.rationale())?;
    }
    if !preset.note().is_empty() {
        row(out, "note", preset.note())?;
    }
    if let Some(verifier) = preset.provider_verifier() {
        row(
            out,
            "verifier",
            &format!("{} makes further checks. {}", verifier.name, verifier.further_checks),
        )?;
    }
    if let Some(needs) = preset.sign_out_requirements() {
        row(out, "sign_out", needs)?;
    }

    for parameter in preset.parameters() {
        row(out, parameter.name, parameter.about)?;
    }
    for rule in preset.claim_rules() {
        row(out, "rule", &rule)?;
    }
    for (name, pointer) in preset.claims() {
        row(out, "claim", &format!("{name}={pointer}"))?;
    }
    for page in preset.docs() {
        row(out, "docs", page)?;
    }

    writeln!(
        out,
        "\n  [[issuers]]\n  audience = \"...\"\n  [issuers.preset]\n  name = \"{}\"",
        preset.name()
    )?;
    for parameter in preset.parameters().filter(|parameter| parameter.default.is_none()) {
        writeln!(out, "  {} = \"{}\"", parameter.name, parameter.example)?;
    }
    Ok(())
}
