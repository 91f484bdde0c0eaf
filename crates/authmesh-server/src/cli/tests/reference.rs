//! Generates the command-line reference, and checks the commands on the other pages of the manual.

use std::fmt::Write as _;

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory as _, Parser as _};

use crate::cli::Cli;
use crate::manual::{cell, check_generated, pages};

const CONNECTION_OPTIONS: [&str; 5] = ["admin_url", "config", "state_dir", "token_file", "ca_file"];

/// The start of the page, up to the table of the options in [`CONNECTION_OPTIONS`].
const INTRODUCTION: &str = "\
This page lists every `authmesh` command with its options, exit codes and examples. `authmesh COMMAND --help` prints the
same text, and `authmesh man DIR` writes it as man pages. When several subcommands share their exit codes and examples,
the page shows them once, under the first of those subcommands.

Commands read tokens from standard input, and credentials from files or environment variables. They never accept a
secret as an argument, because every user of the machine can see arguments in the process list. You can paste a token
with its `Bearer` prefix, or with quotation marks or line breaks around it.

Every command with the option `--config FILE` also accepts the file without `--config`. Put it after the command's
other arguments. `authmesh tokens import` recognizes it by the extension `.toml`, and `authmesh token explain` always
needs the option.

In scripts, use `--json` and the exit codes, because the wording of the text can change. The [glossary](glossary.md)
defines the terms.

## Choose a node

Every command that calls the admin API of a running node has these options:

";

fn rows<'a>(options: impl Iterator<Item = &'a Arg>) -> String {
    let mut rows = String::new();
    for option in options.filter(|one| !one.is_hide_set()) {
        if matches!(option.get_id().as_str(), "help" | "version") {
            continue;
        }
        let mut meaning: Vec<String> = option.get_help().iter().map(ToString::to_string).collect();
        if option.get_action().takes_values() {
            let code = |words: Vec<String>| {
                words
                    .iter()
                    .map(|one| format!("`{one}`"))
                    .collect::<Vec<_>>()
                    .join(", ")
            };
            let defaults = option.get_default_values().iter();
            let defaults: Vec<_> = defaults.map(|value| value.to_string_lossy().into_owned()).collect();
            let values: Vec<_> = option.get_possible_values();
            let values: Vec<_> = values.iter().map(|one| one.get_name().to_owned()).collect();
            for (name, words) in [("Default", defaults), ("Values", values)] {
                meaning.extend((!words.is_empty()).then(|| format!("{name}: {}", code(words))));
            }
        }
        let aliases = option.get_visible_aliases().unwrap_or_default();
        meaning.extend(aliases.iter().map(|alias| format!("Alias: `--{alias}`")));
        let name = option.to_string().replace('|', "\\|");
        writeln!(rows, "| `{name}` | {} |", cell(&meaning.join(". "))).unwrap();
    }
    rows
}

/// Describes a command and its subcommands. `helps` has the help texts that are already on the page, because commands
/// share them.
fn describe(command: &Command, path: &str, page: &mut String, helps: &mut Vec<String>) {
    let path = format!("{path}{}", command.get_name());
    let about = command.get_long_about().or(command.get_about());
    let about = about.map(ToString::to_string).unwrap_or_default();
    let paragraphs: Vec<&str> = about.split("\n\n").map(|text| text.trim_end_matches('.')).collect();
    let subcommands: Vec<&Command> = command
        .get_subcommands()
        .filter(|one| one.get_name() != "help")
        .collect();
    if subcommands.is_empty() {
        writeln!(page, "## `{path}`\n\n{}.\n", paragraphs.join(".\n\n")).unwrap();
        let usage = command.clone().render_usage().to_string();
        writeln!(page, "```text\n{}\n```\n", usage.trim_start_matches("Usage: ").trim()).unwrap();
        let calls_a_node = CONNECTION_OPTIONS
            .iter()
            .all(|name| command.get_arguments().any(|one| one.get_id() == name));
        let is_shared = |one: &&Arg| calls_a_node && CONNECTION_OPTIONS.contains(&one.get_id().as_str());
        let options = rows(command.get_arguments().filter(|one| !is_shared(one)));
        if !options.is_empty() {
            writeln!(page, "| option | meaning |\n| --- | --- |\n{options}").unwrap();
        }
        if calls_a_node {
            writeln!(
                page,
                "This command also has the options that [choose a node](#choose-a-node).\n"
            )
            .unwrap();
        }
        let help = command.get_after_help().map(|help| help.to_string().trim().to_owned());
        if let Some(help) = help.filter(|help| !helps.contains(help)) {
            writeln!(page, "```text\n{help}\n```\n").unwrap();
            helps.push(help);
        }
    }
    for alias in command.get_visible_aliases() {
        writeln!(
            page,
            "## `{path}`\n\n{about}. `authmesh {alias}` is an alias of this command.\n"
        )
        .unwrap();
    }
    for subcommand in subcommands {
        describe(subcommand, &format!("{path} "), page, helps);
    }
}

#[test]
fn reference_of_the_command_line_is_up_to_date() {
    let mut cli = Cli::command();
    cli.build();
    let mut page = INTRODUCTION.to_owned();
    let status = cli.find_subcommand("status").unwrap();
    let shared = rows(
        status
            .get_arguments()
            .filter(|one| CONNECTION_OPTIONS.contains(&one.get_id().as_str())),
    );
    writeln!(page, "| option | meaning |\n| --- | --- |\n{shared}").unwrap();
    describe(&cli, "", &mut page, &mut Vec::new());
    check_generated("command-line.md", "Command line", &page);
}

/// The arguments of an `authmesh` command, as a shell would pass them. `None` if the line has none.
fn arguments(line: &str) -> Option<Vec<String>> {
    let mut words: Vec<String> = Vec::new();
    let mut quote = None;
    let mut word: Option<String> = None;
    for letter in line.chars() {
        match (quote, letter) {
            (Some(open), _) if open == letter => quote = None,
            (None, '"' | '\'') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None, ' ') => words.extend(word.take()),
            // The end of the command.
            (None, '|' | '<' | '>' | ';' | '&' | ')' | '#') => break,
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    let before = |word: &String| word.contains('=') || ["sudo", "command"].contains(&word.as_str());
    let first = words.iter().position(|word| !before(word))?;
    let command = words.split_off(first);
    (command.first()? == "authmesh"
        && command
            .get(1)?
            .starts_with(|first: char| first.is_ascii_lowercase() || first == '-'))
    .then_some(command)
}

#[test]
fn commands_in_the_manual_exist() {
    let mut checked = 0;
    for page in pages() {
        let blocks = page.blocks("sh").join("\n").replace("\\\n", " ");
        let lines = blocks.lines().chain(page.code());
        for line in lines.flat_map(|line| line.split("$(")) {
            let Some(arguments) = arguments(line.trim()) else {
                continue;
            };
            checked += 1;
            let Err(error) = Cli::try_parse_from(&arguments) else {
                continue;
            };
            // The text may name a command without everything that it needs.
            let incomplete = [
                ErrorKind::MissingRequiredArgument,
                ErrorKind::MissingSubcommand,
                ErrorKind::DisplayHelp,
                ErrorKind::DisplayVersion,
                ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
            ];
            let has_no_value = error.to_string().contains("none was supplied");
            assert!(
                has_no_value || incomplete.contains(&error.kind()),
                "{}: {line}\n{error}",
                page.name
            );
        }
    }
    assert!(checked > 60, "only {checked} commands were found");
}
