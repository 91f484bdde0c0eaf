//! The help of `authmesh` itself, which groups the commands by task. clap cannot group subcommands.

use clap::{Command, CommandFactory as _};

use crate::cli::Cli;

const GROUPS: [(&str, &[&str]); 4] = [
    ("Run", &["serve", "config", "presets", "keyring", "client-secret"]),
    ("Sign out", &["revoke", "revocations", "measure"]),
    (
        "Diagnose",
        &["status", "doctor", "health", "token", "members", "observe"],
    ),
    ("More", &["tokens", "cache", "warm", "completions", "man"]),
];

const TEMPLATE: &str = "{about}\n\n{usage-heading} {usage}\n\n{before-help}Options:\n{options}{after-help}";

const SHORT_FOOTER: &str = "\
To try authmesh, run `authmesh serve --dev`.
`authmesh --help` describes all commands, and `authmesh COMMAND --help` one.";

/// The command line, with a short help (`-h`) that only names the commands and a long one that describes them.
pub(crate) fn grouped_command() -> Command {
    let root = Cli::command();
    let short = GROUPS.map(|(task, names)| format!("  {task:<10}{}", names.join(", ")));
    let long = GROUPS.map(|(task, names)| {
        let commands: String = names.iter().filter_map(|name| describe_command(&root, name)).collect();
        format!("{task}:{commands}")
    });

    let examples = root.get_after_help().cloned().unwrap_or_default();
    root.help_template(TEMPLATE)
        .before_help(format!("Commands:\n{}", short.join("\n")))
        .before_long_help(long.join("\n\n"))
        .after_help(SHORT_FOOTER)
        .after_long_help(examples)
}

fn describe_command(root: &Command, name: &str) -> Option<String> {
    let command = root.find_subcommand(name)?;
    Some(format!("\n  {name:<15}{}", command.get_about()?))
}
