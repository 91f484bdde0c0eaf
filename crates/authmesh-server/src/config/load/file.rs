//! Reads settings from the configuration file.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::config::base::problem::{Diagnostics, Location, printable_name};
use crate::config::base::source::ConfigFile;
use crate::config::base::suggest;
use crate::config::engine::inputs::Inputs;
use crate::config::engine::kind::{InputValue, RawValue};
use crate::config::engine::schema;
use crate::config::settings::catalog::{self, SETTINGS};

/// Collects the settings of a document and reports unknown keys. After a syntax error, it collects the parts that are
/// still valid.
pub(crate) fn collect(file: &ConfigFile, syntax_errors: &mut Diagnostics, problems: &mut Diagnostics) -> Inputs {
    let (root, errors) = DeTable::parse_recoverable(&file.text);
    let repaired = (!errors.is_empty()).then(|| without_broken_parts(&file.text));
    for error in errors {
        // Use only the description, because the parser's `Display` shows the line, which may contain a secret.
        let (location, character) = match error.span() {
            Some(span) => (file.exact_location(span.start), file.find_pasted_character(span.start)),
            None => (file.location(0), None),
        };
        let hint = character.map_or_else(String::new, |character| {
            format!(
                " The line contains {character}, which is common in text copied from web pages or word processors: type \
                     it again."
            )
        });
        let message = format!("is not valid TOML: {}.{hint}", error.message());
        syntax_errors.push(location, "", message);
    }

    let mut walker = TomlWalker {
        file,
        problems,
        inputs: Inputs::default(),
    };
    let root = repaired
        .as_deref()
        .map_or(root, |text| DeTable::parse_recoverable(text).0);
    walker.collect_table(root.get_ref(), "", "");
    walker.inputs
}

/// Blanks each section from its first broken line on, and keeps all offsets. The parser's own recovery can lose the
/// rest of the file, or move settings into the previous section.
fn without_broken_parts(text: &str) -> String {
    let mut sections: Vec<String> = Vec::new();
    for line in text.split_inclusive('\n') {
        match sections.last_mut() {
            Some(section) if !line.trim_start().starts_with('[') => section.push_str(line),
            _ => sections.push(line.to_owned()),
        }
    }
    let mut repaired = String::with_capacity(text.len());
    for section in &sections {
        let valid = valid_start(section).unwrap_or_default();
        repaired.push_str(valid);
        repaired.push_str(&"\n".repeat(section.len() - valid.len()));
    }
    repaired
}

/// The lines before the first syntax error, if they are valid by themselves.
fn valid_start(section: &str) -> Option<&str> {
    let Err(error) = DeTable::parse(section) else {
        return Some(section);
    };
    let line_end = section.get(..error.span()?.start)?.rfind('\n')?;
    section.get(..=line_end).filter(|start| DeTable::parse(start).is_ok())
}

struct TomlWalker<'a> {
    file: &'a ConfigFile,
    problems: &'a mut Diagnostics,
    inputs: Inputs,
}

impl TomlWalker<'_> {
    /// `indexed_path` is like `issuers[3].keys`, and `path` is like `issuers[].keys`, as in the table of settings. The
    /// recursion enters only known sections, so its depth is bounded.
    fn collect_table(&mut self, table: &DeTable<'_>, indexed_path: &str, path: &str) {
        for (key, value) in table {
            let name: &str = key.get_ref();
            let location = self.file.location(key.span().start);
            let indexed_child = join(indexed_path, &printable_name(name));
            let child = join(path, name);
            // A quoted key may contain a dot and look like a path.
            let is_plain = !name.contains(['.', '[', ']']);

            if is_plain && let Some(setting) = catalog::setting(&child) {
                if setting.kind.is_secret() {
                    let suffix = catalog::setting(&format!("{child}_files")).map_or("_file", |_| "_files");
                    let message = format!(
                        "must not be in the configuration file, because it would end up in backups and repositories. \
                         Put it into a separate file and set {indexed_child}{suffix}, or set {}.",
                        setting.variable(section_index(indexed_path))
                    );
                    self.problems.push(location, indexed_child, message);
                } else {
                    let input = self.read_value(value);
                    self.inputs.values.insert(indexed_child, input);
                }
            } else if is_plain && let Some(repeated) = catalog::repeated_section(&child) {
                self.collect_repeated(value, location, repeated);
            } else if is_plain && catalog::is_section(&child) {
                match value.get_ref() {
                    DeValue::Table(table) => self.collect_table(table, &indexed_child, &child),
                    other => {
                        let message = format!("is {}, but [{child}] is a section", type_name(other));
                        self.problems.push(location, indexed_child, message);
                    }
                }
            } else {
                self.problems
                    .push(location, indexed_child, unknown_key_message(name, path));
            }
        }
    }

    /// Collects the instances of a repeated section, such as `[[issuers]]`.
    fn collect_repeated(
        &mut self,
        value: &Spanned<DeValue<'_>>,
        location: Location,
        repeated: &'static schema::RepeatedSection,
    ) {
        let name = repeated.name;
        let DeValue::Array(items) = value.get_ref() else {
            let message = match value.get_ref() {
                DeValue::Table(_) => format!("is a repeated section: use [[{name}]] with double brackets"),
                other => format!("is {}: use a section [[{name}]] for each", type_name(other)),
            };
            self.problems.push(location, name, message);
            self.inputs.malformed.insert(name);
            return;
        };
        if items.len() > repeated.max {
            let message = format!("has {} entries: at most {} are allowed", items.len(), repeated.max);
            self.problems.push(location.clone(), name, message);
        }
        self.inputs.instances.entry(name).or_default();
        for (index, item) in items.iter().take(repeated.max).enumerate() {
            let location = self.file.location(item.span().start);
            let indexed_path = format!("{name}[{index}]");
            self.inputs.instances.entry(name).or_default().push(location.clone());
            match item.get_ref() {
                DeValue::Table(table) => self.collect_table(table, &indexed_path, &format!("{name}[]")),
                other => {
                    let message = format!("is {}: use a section [[{name}]]", type_name(other));
                    self.problems.push(location, indexed_path, message);
                }
            }
        }
    }

    fn read_value(&self, value: &Spanned<DeValue<'_>>) -> InputValue {
        let raw = match value.get_ref() {
            DeValue::String(text) => RawValue::Text(text.to_string()),
            DeValue::Integer(number) => RawValue::Int(u64::from_str_radix(number.as_str(), number.radix()).ok()),
            DeValue::Float(number) => number
                .as_str()
                .parse()
                .map_or(RawValue::Other("a number"), RawValue::Float),
            DeValue::Boolean(value) => RawValue::Bool(*value),
            DeValue::Array(items) => RawValue::List(items.iter().map(|item| self.read_item(item)).collect()),
            other => RawValue::Other(type_name(other)),
        };
        InputValue {
            location: self.file.location(value.span().start),
            raw,
        }
    }

    /// Reads an item of a list. No setting accepts nested lists.
    fn read_item(&self, item: &Spanned<DeValue<'_>>) -> InputValue {
        match item.get_ref() {
            DeValue::Array(_) => InputValue {
                location: self.file.location(item.span().start),
                raw: RawValue::Other("a list"),
            },
            _ => self.read_value(item),
        }
    }
}

/// The index in a path such as `issuers[3].keys`, or 0 if there is none.
fn section_index(indexed_path: &str) -> usize {
    indexed_path
        .split_once('[')
        .and_then(|(_, rest)| rest.split_once(']'))
        .and_then(|(number, _)| number.parse().ok())
        .unwrap_or(0)
}

fn join(prefix: &str, name: &str) -> String {
    if prefix.is_empty() {
        name.to_owned()
    } else {
        format!("{prefix}.{name}")
    }
}

fn type_name(value: &DeValue<'_>) -> &'static str {
    match value {
        DeValue::String(_) => "a string",
        DeValue::Integer(_) => "a number",
        DeValue::Float(_) => "a number with a fraction",
        DeValue::Boolean(_) => "true or false",
        DeValue::Datetime(_) => "a date or time",
        DeValue::Array(_) => "a list",
        DeValue::Table(_) => "a section",
    }
}

/// The message for an unknown key in `section`.
fn unknown_key_message(name: &str, section: &str) -> String {
    let valid_keys = catalog::names_in(section);
    if let Some(suggestion) = suggest::nearest(name, valid_keys.iter().copied()) {
        return format!("is not a setting: did you mean \"{suggestion}\"?");
    }
    // The next most likely mistake is the right key in the wrong section.
    if let Some(setting) = SETTINGS.iter().find(|setting| setting.key() == name) {
        return format!("is not a setting: did you mean {}?", setting.path);
    }
    let place = if section.is_empty() {
        "at the top level".to_owned()
    } else {
        format!("in [{section}]")
    };
    format!("is not a setting. Valid {place}: {}.", valid_keys.join(", "))
}
