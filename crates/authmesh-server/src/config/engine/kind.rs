//! Kinds of settings: how their values are read, checked and described.

use std::path::PathBuf;
use std::time::Duration;

use authmesh_core::internal::text;
pub(crate) use authmesh_core::setup::values::BLIND_SERVE_LIMITS;
use authmesh_core::setup::values::{parse_address, parse_duration_within, parse_when_blind};

use super::value::Value;
use crate::config::base::problem::{Diagnostics, Location};
use crate::config::base::rules::{self, ValidationResult};
use crate::config::base::secret::Secret;
use crate::config::base::suggest;
use crate::config::base::units::{self, format_duration, format_size};

/// The values that a setting accepts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ValueKind {
    Bool,
    Count {
        min: u64,
        max: u64,
    },
    Duration {
        min: Duration,
        max: Duration,
    },
    /// In bytes.
    Size {
        min: u64,
        max: u64,
    },
    /// With `allow_off`, "off" or an empty string disables the listener.
    Address {
        allow_off: bool,
    },
    /// A file that exists and can be read.
    File,
    /// A file that the node writes. It need not exist.
    OutputFile,
    /// A string that must pass `rule`. `description` is what error messages call such a string.
    Text {
        description: &'static str,
        rule: fn(&str) -> ValidationResult,
    },
    OneOf(&'static [&'static str]),
    /// A number from 0 to 1.
    Fraction,
    /// A list of `min` to `max` distinct strings, each of which must pass `rule`. A single item needs no brackets.
    List {
        description: &'static str,
        min: usize,
        max: usize,
        rule: fn(&str) -> ValidationResult,
        /// Whether a string without brackets may contain spaces, commas or semicolons. If not, it is a mistyped list.
        allow_spaces: bool,
    },
    /// What a node does while it may be missing revocations: "deny", "serve", or "serve" with a duration.
    WhenBlind,
    /// A credential that is valid in an HTTP header. Only an environment variable can set it.
    Secret {
        min_bytes: usize,
    },
    /// Any single line of text. Only an environment variable can set it.
    Password,
}

/// An unchecked value from the config file or the environment. It may contain a secret, so there is no `Debug`.
#[derive(Clone)]
pub(crate) struct InputValue {
    pub(crate) location: Location,
    pub(crate) raw: RawValue,
}

/// The TOML type and content of an [`InputValue`]. It may contain a secret, so there is no `Debug`.
#[derive(Clone)]
pub(crate) enum RawValue {
    Text(String),
    /// `None` if the number is negative or exceeds 64 bits.
    Int(Option<u64>),
    Float(f64),
    Bool(bool),
    List(Vec<InputValue>),
    /// A type that no setting accepts, and its name.
    Other(&'static str),
}

impl InputValue {
    /// Whether the value is `""` or `[]`.
    pub(crate) fn is_empty(&self) -> bool {
        match &self.raw {
            RawValue::Text(text) => text.is_empty(),
            RawValue::List(items) => items.is_empty(),
            _ => false,
        }
    }
}

impl ValueKind {
    /// Whether values must not appear in files or output.
    pub(crate) const fn is_secret(self) -> bool {
        matches!(self, Self::Secret { .. } | Self::Password)
    }

    /// Parses an environment variable's value or a default. Keywords are case-insensitive: `True`, `INFO`.
    pub(crate) fn read(self, text: &str, location: Location) -> InputValue {
        let raw = match self {
            Self::Bool => match text.to_ascii_lowercase().as_str() {
                "true" => RawValue::Bool(true),
                "false" => RawValue::Bool(false),
                _ => RawValue::Text(text.to_owned()),
            },
            Self::OneOf(words) => {
                let word = words.iter().find(|word| word.eq_ignore_ascii_case(text));
                RawValue::Text(word.map_or(text, |word| *word).to_owned())
            }
            Self::Address { allow_off: true } if text.eq_ignore_ascii_case("off") => RawValue::Text("off".to_owned()),
            Self::Duration { .. } | Self::WhenBlind => RawValue::Text(text.to_ascii_lowercase()),
            Self::Count { .. } if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) => {
                RawValue::Int(text.parse().ok())
            }
            Self::List { .. } => read_list(text, &location),
            _ => RawValue::Text(text.to_owned()),
        };
        InputValue { location, raw }
    }

    /// Validates a value. Reports the problems and returns `None` if it is invalid.
    pub(crate) fn check(self, setting: &str, input: &InputValue, problems: &mut Diagnostics) -> Option<Value> {
        if let Self::List {
            min,
            max,
            rule,
            description,
            allow_spaces,
        } = self
        {
            let single_item;
            let raw = &input.raw;
            let items = match raw {
                RawValue::List(items) => items,
                RawValue::Text(text) if !allow_spaces && looks_like_list(text) => {
                    let message = format!(
                        "contains several {description} in one string: use a list, as in [\"one\", \"two\"]. If it is a single \
                         value with a space or comma, use a list with one item"
                    );
                    problems.push(input.location.clone(), setting, message);
                    return None;
                }
                RawValue::Text(_) => {
                    single_item = [input.clone()];
                    &single_item[..]
                }
                _ => {
                    problems.push(input.location.clone(), setting, self.type_error(raw));
                    return None;
                }
            };

            if items.len() < min || items.len() > max {
                let message = format!("has {} entries: {min} to {max} are allowed", items.len());
                problems.push(input.location.clone(), setting, message);
                return None;
            }
            return check_items(setting, items, description, rule, problems);
        }

        match self.check_scalar(&input.raw) {
            Ok(value) => Some(value),
            Err(message) => {
                problems.push(input.location.clone(), setting, message);
                None
            }
        }
    }

    /// Validates a value that is not a list. `text::unfit` finds paste mistakes, such as an unfilled placeholder.
    fn check_scalar(self, raw: &RawValue) -> Result<Value, String> {
        if let RawValue::Text(text) = raw
            && !self.is_secret()
            && let Some(cause) = text::unfit(text)
        {
            return Err(cause);
        }

        match (self, raw) {
            (Self::Bool, RawValue::Bool(value)) => Ok(Value::Bool(*value)),
            (Self::Bool, RawValue::Text(_)) => Err("must be true or false (in the file without quotes)".into()),
            (Self::Count { min, max }, RawValue::Int(number)) => match number {
                Some(number) if (min..=max).contains(number) => Ok(Value::Count(*number)),
                _ => Err(format!("is out of range: use a whole number from {min} to {max}")),
            },
            (Self::Duration { min, max }, RawValue::Text(text)) => {
                parse_duration_within(text, min, max).map(Value::Duration)
            }
            (Self::Duration { .. }, RawValue::Int(number)) => Err(units::missing_duration_unit(&digits(*number))),
            (Self::Size { min, max }, RawValue::Text(text)) => match units::parse_size(text)? {
                bytes if bytes < min => Err(format!("is less than the minimum, {}", format_size(min))),
                bytes if bytes > max => Err(format!("is more than the maximum, {}", format_size(max))),
                bytes => Ok(Value::Size(bytes)),
            },
            (Self::Size { .. }, RawValue::Int(number)) => Err(units::missing_size_unit(&digits(*number))),
            (Self::Address { allow_off }, RawValue::Text(text)) => parse_address(text, allow_off).map(Value::Address),
            (Self::File, RawValue::Text(text)) if text.is_empty() => {
                Err("is empty: set the path of a file, or remove the setting".into())
            }
            (Self::File, RawValue::Text(text)) => Ok(Value::File(PathBuf::from(text))),
            (Self::OutputFile, RawValue::Text(text)) => rules::output_file(text).map(|()| Value::File(text.into())),
            (Self::Text { rule, .. }, RawValue::Text(text)) => rule(text).map(|()| Value::Text(text.clone())),
            (Self::OneOf(words), RawValue::Text(text)) => parse_choice(words, text),
            (Self::Fraction, RawValue::Text(text)) => parse_fraction(text.parse().ok()),
            (Self::Fraction, RawValue::Float(number)) => parse_fraction(Some(*number)),
            (Self::Fraction, RawValue::Int(number)) => parse_fraction(number.map(|number| number as f64)),
            (Self::WhenBlind, RawValue::Text(text)) => parse_when_blind(text).map(|rule| Value::WhenBlind(rule.into())),
            (Self::Secret { min_bytes }, RawValue::Text(text)) => {
                Secret::with_min_length(text, min_bytes).map(Value::Secret)
            }
            (Self::Password, RawValue::Text(text)) => Secret::password(text).map(Value::Secret),
            (kind, raw) => Err(kind.type_error(raw)),
        }
    }

    /// Converts a count, or a duration in milliseconds, to a value. `None` if it is out of range, or for other kinds.
    pub(crate) fn value_from_amount(self, amount: u64) -> Option<Value> {
        match self {
            Self::Count { min, max } => (min..=max).contains(&amount).then_some(Value::Count(amount)),
            Self::Duration { min, max } => {
                let time = Duration::from_millis(amount);
                (min..=max).contains(&time).then_some(Value::Duration(time))
            }
            _ => None,
        }
    }

    fn type_error(self, raw: &RawValue) -> String {
        let type_name = match raw {
            RawValue::Text(_) => "a string",
            RawValue::Int(_) => "a number",
            RawValue::Float(_) => "a number with a fraction",
            RawValue::Bool(_) => "true or false",
            RawValue::List(_) => "a list",
            RawValue::Other(type_name) => type_name,
        };
        format!("is {type_name}: use {}", self.describe())
    }

    /// Describes valid values, for messages and documentation.
    pub(crate) fn describe(self) -> String {
        match self {
            Self::Bool => "true or false".to_owned(),
            Self::Count { min, max } => format!("a whole number from {min} to {max}"),
            Self::Duration { min, max } => {
                format!(
                    "a duration in quotes from {} to {}",
                    format_duration(min),
                    format_duration(max)
                )
            }
            Self::Size { min, max } => format!("a size in quotes from {} to {}", format_size(min), format_size(max)),
            Self::Address { allow_off: false } => {
                "an address with a port in quotes, such as \"127.0.0.1:8400\"".to_owned()
            }
            Self::Address { allow_off: true } => {
                "an address with a port in quotes, such as \"127.0.0.1:8500\", or \"off\"".to_owned()
            }
            Self::File | Self::OutputFile => "the path of a file in quotes".to_owned(),
            Self::Text { description, .. } => format!("{description} in quotes"),
            Self::OneOf(words) => format!("one of {} in quotes", words.join(", ")),
            Self::Fraction => "a number from 0 to 1".to_owned(),
            Self::List {
                description, min, max, ..
            } => {
                let lower_bound = if min > 0 {
                    format!("{min} to ")
                } else {
                    "at most ".to_owned()
                };
                format!("a list of {description} ({lower_bound}{max})")
            }
            Self::WhenBlind => "\"deny\", \"serve\", or \"serve \" and a duration from 1s to 168h".to_owned(),
            Self::Password => "a password".to_owned(),
            Self::Secret { min_bytes: 0 | 1 } => "a secret".to_owned(),
            Self::Secret { min_bytes } => format!("a credential of at least {min_bytes} bytes"),
        }
    }
}

fn check_items(
    setting: &str,
    items: &[InputValue],
    description: &str,
    rule: fn(&str) -> ValidationResult,
    problems: &mut Diagnostics,
) -> Option<Value> {
    let mut values: Vec<String> = Vec::with_capacity(items.len());
    let mut seen_values = std::collections::BTreeSet::new();
    let mut is_valid = true;
    for (index, item) in items.iter().enumerate() {
        let result = match &item.raw {
            RawValue::Text(text) => text::unfit(text)
                .map_or(Ok(()), Err)
                .and_then(|()| rule(text))
                .and_then(|()| {
                    if seen_values.insert(text.as_str()) {
                        values.push(text.clone());
                        Ok(())
                    } else {
                        Err("appears twice: remove one".to_owned())
                    }
                }),
            _ => Err(format!("is not a string: use {description}, each in quotes")),
        };
        if let Err(message) = result {
            problems.push(item.location.clone(), format!("{setting}[{index}]"), message);
            is_valid = false;
        }
    }
    is_valid.then_some(Value::List(values))
}

fn read_list(text: &str, location: &Location) -> RawValue {
    let mut items = text::list(text);
    match items.pop() {
        // A single item stays a string, unless it is in brackets.
        Some(item) if items.is_empty() && text::in_brackets(text).is_none() => RawValue::Text(item),
        last => RawValue::List(
            items
                .into_iter()
                .chain(last)
                .map(|item| InputValue {
                    location: location.clone(),
                    raw: RawValue::Text(item),
                })
                .collect(),
        ),
    }
}

/// Whether a string contains several items with separators between them, and no paste mistake to report instead.
fn looks_like_list(text: &str) -> bool {
    let is_separator = |c: char| c.is_whitespace() || c == ',' || c == ';';
    text::unfit(text).is_none() && text.trim_matches(is_separator).contains(is_separator)
}

fn digits(number: Option<u64>) -> String {
    number.map_or_else(String::new, |number| number.to_string())
}

fn parse_choice(words: &'static [&'static str], text: &str) -> Result<Value, String> {
    if words.contains(&text) {
        return Ok(Value::Text(text.to_owned()));
    }
    let hint = suggest::nearest(text, words.iter().copied())
        .map_or_else(String::new, |word| format!(" Did you mean \"{word}\"?"));
    Err(format!("is not one of {}.{hint}", words.join(", ")))
}

fn parse_fraction(number: Option<f64>) -> Result<Value, String> {
    let fraction = number.filter(|number| (0.0..=1.0).contains(number));
    // `abs` turns -0 into 0.
    fraction
        .map(|number| Value::Fraction(number.abs().to_string()))
        .ok_or_else(|| "is not a number from 0 to 1: write it as in 0.1".to_owned())
}
