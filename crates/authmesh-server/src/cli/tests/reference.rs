//! Generates the command-line reference, and checks the commands on the other pages of the manual.

use std::fmt::Write as _;

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory as _, Parser as _};

use crate::cli::Cli;
use crate::manual::{cell, check_generated, pages};

const CONNECTION_OPTIONS: [&str; 5] = ["admin_url", "config", "state_dir", "token_file", "ca_file"];
/// A command refers to an earlier one with which it shares at least so many options.
const MIN_SHARED_OPTIONS: usize = 5;

const INTRODUCTION: &str = "\
This page lists every `authmesh` command with its options and exit codes. `authmesh COMMAND --help` adds details and
examples, and `authmesh man DIR` writes man pages. When several subcommands share their exit codes, the page
shows them under the first one.

Commands read tokens from standard input, and credentials from files or environment variables. They never accept a
secret as an argument, because every user of the machine can see arguments in the process list. You can paste a token
with its `Bearer` prefix, or with quotation marks or line breaks around it.

Every command with the option `--config FILE` also accepts the file without `--config`. Put it after the command's
other arguments. `authmesh tokens import` recognizes it by the extension `.toml`, and `authmesh token explain` always
needs the option.

In scripts, use `--json` and the exit codes, because the wording of the text can change. The [glossary](glossary.md)
defines the terms.

## Choose a node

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
        let name = option.to_string().replace('|', "\\|");
        writeln!(rows, "| `{name}` | {} |", cell(&meaning.join(". "))).unwrap();
    }
    rows
}

fn calls_a_node(command: &Command) -> bool {
    CONNECTION_OPTIONS
        .iter()
        .all(|name| command.get_arguments().any(|one| one.get_id() == name))
}

fn is_connection_option(option: &Arg) -> bool {
    CONNECTION_OPTIONS.contains(&option.get_id().as_str())
}

/// The sections of the commands, and what they have said so far.
#[derive(Default)]
struct Sections<'a> {
    text: String,
    described: Vec<(String, &'a Command)>,
}

impl<'a> Sections<'a> {
    /// Describes a command and its subcommands.
    fn describe(&mut self, command: &'a Command, parent_path: &str) {
        let path = format!("{parent_path}{}", command.get_name());
        let about = command.get_long_about().or(command.get_about());
        let about = about.map(ToString::to_string).unwrap_or_default();

        if !command.has_subcommands() {
            let paragraphs: Vec<&str> = about.split("\n\n").map(|text| text.trim_end_matches('.')).collect();
            writeln!(self.text, "## `{path}`\n\n{}.\n", paragraphs.join(".\n\n")).unwrap();
            self.describe_usage(command, &path);
            self.describe_options(command);
            self.describe_exit_codes(command);
            self.described.push((path.clone(), command));
        }

        for subcommand in command.get_subcommands().filter(|one| one.get_name() != "help") {
            self.describe(subcommand, &format!("{path} "));
        }
    }

    /// Omits a usage line that would only repeat the heading.
    fn describe_usage(&mut self, command: &Command, path: &str) {
        let usage = command.clone().render_usage().to_string();
        let usage = usage.trim_start_matches("Usage: ").trim();
        if usage.trim_end_matches(" [OPTIONS]") != path {
            writeln!(self.text, "```text\n{usage}\n```\n").unwrap();
        }
    }

    fn describe_options(&mut self, command: &Command) {
        let own_options = || {
            let options = command.get_arguments();
            options.filter(|one| !(calls_a_node(command) && is_connection_option(one)))
        };
        let (earlier_path, shared) = self
            .described
            .iter()
            .map(|(path, earlier)| {
                let earlier_rows = rows(earlier.get_arguments());
                let is_shared = |one: &&Arg| {
                    let row = rows([*one].into_iter());
                    one.get_long().is_some() && !row.is_empty() && earlier_rows.contains(&row)
                };
                (path.clone(), own_options().filter(is_shared).collect::<Vec<_>>())
            })
            .find(|(_, shared)| shared.len() >= MIN_SHARED_OPTIONS)
            .unwrap_or_default();

        let options = rows(own_options().filter(|one| !shared.contains(one)));
        if !options.is_empty() {
            writeln!(self.text, "| option | meaning |\n| --- | --- |\n{options}").unwrap();
        }
        if !shared.is_empty() {
            let names = shared.iter().filter_map(|one| one.get_long());
            let names = names.map(|name| format!("`--{name}`")).collect::<Vec<_>>().join(", ");
            let link = format!("[`{earlier_path}`](#{})", earlier_path.replace(' ', "-"));
            writeln!(self.text, "It also has these options of {link}: {names}.\n").unwrap();
        }
    }

    fn describe_exit_codes(&mut self, command: &Command) {
        let Some(help) = command.get_after_help() else {
            return;
        };
        let mut earlier_helps = self.described.iter().map(|(_, earlier)| earlier.get_after_help());
        if earlier_helps.any(|earlier| earlier == Some(help)) {
            return;
        }

        let help = help.to_string();
        let codes = help.split("\n\n").find(|text| text.starts_with("Exit codes:"));
        let codes = codes.unwrap_or_else(|| panic!("{} has no exit codes", command.get_name()));
        writeln!(self.text, "```text\n{}\n```\n", codes.trim()).unwrap();
    }
}

#[test]
fn reference_of_the_command_line_is_up_to_date() {
    let mut cli = Cli::command();
    cli.build();
    let mut sections = Sections::default();
    sections.describe(&cli, "");

    let callers = sections.described.iter().filter(|(_, command)| calls_a_node(command));
    let callers = callers.map(|(path, _)| format!("`{}`", path.trim_start_matches("authmesh ")));
    let callers = callers.collect::<Vec<_>>().join(", ");
    let status = cli.find_subcommand("status").unwrap();
    let options = rows(status.get_arguments().filter(|one| is_connection_option(one)));

    let page = format!(
        "{INTRODUCTION}These commands call the admin API of a running node: {callers}. They also have these \
         options:\n\n| option | meaning |\n| --- | --- |\n{options}\n{}",
        sections.text
    );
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
