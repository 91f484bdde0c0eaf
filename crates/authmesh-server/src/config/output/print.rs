//! Prints the effective configuration and a commented default file.

use crate::config::base::problem::{Diagnostics, Location};
use crate::config::engine::schema::{Fallback, Setting};
use crate::config::load::resolve::{EffectiveSetting, Source};
use crate::config::settings::catalog::{REPEATED_SECTIONS, SECTIONS};

/// The comments in a section are aligned after its longest `key = value` that is at most this wide.
const MAX_ALIGNED_WIDTH: usize = 56;

const COMMENT_WIDTH: usize = 100;

/// Formats the effective configuration as TOML, with the source of each value in a comment.
pub(crate) fn effective(settings: &[EffectiveSetting]) -> String {
    let mut out = String::from("# The effective configuration. Comments show the source of each value.\n");
    for section in settings.chunk_by(|a, b| section_path(&a.setting) == section_path(&b.setting)) {
        let Some(first) = section.first() else { continue };
        out.push('\n');
        out.push_str(&header(section_path(&first.setting)));
        out.push('\n');
        let lines: Vec<(String, &EffectiveSetting)> =
            section.iter().map(|setting| (assignment(setting), setting)).collect();
        let width = lines
            .iter()
            .map(|(line, _)| line.chars().count())
            .filter(|width| *width <= MAX_ALIGNED_WIDTH)
            .max()
            .unwrap_or(0);
        for (line, setting) in lines {
            let source = match (&setting.value, &setting.source) {
                (None, Source::Default) => "not set".to_owned(),
                (_, source) => source.to_string(),
            };
            out.push_str(&format!("{line:width$}   # {source}\n"));
        }
    }
    out
}

fn assignment(setting: &EffectiveSetting) -> String {
    let path = setting.setting.as_str();
    let key = path.rsplit_once('.').map_or(path, |(_, key)| key);
    match &setting.value {
        Some(value) if !setting.secret => format!("{key} = {value}"),
        // Secrets are not allowed in files, and the output must be a valid file.
        Some(_) => format!("#{key} = (redacted)"),
        None => format!("#{key} ="),
    }
}

fn section_path(path: &str) -> &str {
    path.rsplit_once('.').map_or("", |(section, _)| section)
}

/// The TOML header of a section: `issuers[0]` is `[[issuers]]`, `issuers[0].keys` is `[issuers.keys]`.
pub(crate) fn header(section: &str) -> String {
    match section.split_once('[') {
        None => format!("[{section}]"),
        Some((repeated, rest)) => match rest.split_once("].") {
            Some((_, subsection)) => format!("[{repeated}.{subsection}]"),
            None => format!("[[{repeated}]]"),
        },
    }
}

/// A commented configuration file with every setting, its meaning, its limits, its default and its variable.
///
/// Settings with a default are commented out (`#key = value`, without a space), and text has a space after `#`.
/// Required settings have an empty value, which is an error until it is filled in.
#[must_use]
pub fn default_file() -> String {
    let mut out = String::new();
    write_comment(
        &mut out,
        "authmesh.toml: all settings with their descriptions and defaults. Lines such as `#key = value` show the \
         default, or an example if there is no default. To change a setting, remove the `#`. Environment variables \
         override this file. `authmesh config check` validates this file, and `authmesh config print` shows the \
         effective configuration.",
    );
    for section in SECTIONS {
        // A repeated section that may be absent is commented out completely.
        let is_optional = REPEATED_SECTIONS
            .iter()
            .any(|repeated| repeated.min == 0 && section.path.starts_with(repeated.name));
        // A section without a description continues the previous one, and has no header.
        if !section.doc.is_empty() {
            out.push('\n');
            write_comment(&mut out, section.doc);
            if is_optional {
                out.push('#');
            }
            out.push_str(&header(section.path));
            out.push('\n');
        }
        for setting in section.settings.iter().flatten() {
            out.push('\n');
            write_setting(&mut out, setting, is_optional);
        }
    }
    out
}

fn write_setting(out: &mut String, setting: &Setting, is_section_optional: bool) {
    write_comment(out, setting.doc);
    // For a repeated section, this is the environment variable of its first entry.
    let variable = setting.variable(0);
    if setting.kind.is_secret() {
        write_comment(
            out,
            &format!(
                "Only as an environment variable: {variable}, {}.",
                setting.kind.describe()
            ),
        );
        return;
    }

    let default = match &setting.fallback {
        // A fixed default, or that of the SDK, already appears in the `#key = value` line.
        Fallback::Fixed(_) | Fallback::SdkDefault(_) => String::new(),
        Fallback::Computed { description, .. } => format!(" Default: {description}."),
        Fallback::Unset { .. } => " Default: not set.".to_owned(),
        Fallback::Required { .. } => " Required.".to_owned(),
    };
    write_comment(out, &format!("Value: {}.{default}", setting.kind.describe()));
    write_comment(out, &format!("Variable: {variable}"));

    let is_required = !is_section_optional && matches!(setting.fallback, Fallback::Required { .. });
    let line = if is_required {
        format!("{} = \"\"\n", setting.key())
    } else {
        format!("#{} = {}\n", setting.key(), example(setting))
    };
    out.push_str(&line);
}

/// The default or an example as TOML. Both are stored as strings, so they are first parsed like user input.
pub(crate) fn example(setting: &Setting) -> String {
    let input = setting.kind.read(&setting.fallback.example(), Location::Missing);
    let value = setting.kind.check("", &input, &mut Diagnostics::default());
    value.and_then(|value| value.to_toml()).unwrap_or_default()
}

fn write_comment(out: &mut String, text: &str) {
    let mut width = 0;
    for word in text.split(' ') {
        if width == 0 || width + word.len() > COMMENT_WIDTH {
            if width > 0 {
                out.push('\n');
            }
            out.push('#');
            width = 1;
        }
        out.push(' ');
        out.push_str(word);
        width += word.len() + 1;
    }
    out.push('\n');
}
