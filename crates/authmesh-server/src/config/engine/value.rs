//! Checked values, and their conversion to TOML and to the typed configuration.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::config::base::secret::Secret;
use crate::config::base::units;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Bool(bool),
    Count(u64),
    Duration(Duration),
    /// Bytes.
    Size(u64),
    /// `None` if the listener is disabled.
    Address(Option<SocketAddr>),
    File(PathBuf),
    Text(String),
    /// A number from 0 to 1. It is stored as text, because `f64` is not `Eq`.
    Fraction(String),
    List(Vec<String>),
    WhenBlind(WhenBlind),
    Secret(Secret),
}

impl Value {
    /// Formats the value for a TOML file. `None` for secrets.
    pub(crate) fn to_toml(&self) -> Option<String> {
        Some(match self {
            Self::Bool(value) => value.to_string(),
            Self::Count(value) => value.to_string(),
            Self::Duration(value) => quoted(&units::format_duration(*value)),
            Self::Size(value) => quoted(&units::format_size(*value)),
            Self::Address(Some(value)) => quoted(&value.to_string()),
            Self::Address(None) => quoted(""),
            Self::File(value) => quoted(&value.to_string_lossy()),
            Self::Text(value) => quoted(value),
            Self::Fraction(value) => value.clone(),
            Self::List(items) => {
                let items: Vec<String> = items.iter().map(|item| quoted(item)).collect();
                format!("[{}]", items.join(", "))
            }
            Self::WhenBlind(WhenBlind::Deny) => quoted("deny"),
            Self::WhenBlind(WhenBlind::Serve(Duration::MAX)) => quoted("serve"),
            Self::WhenBlind(WhenBlind::Serve(limit)) => quoted(&format!("serve {}", units::format_duration(*limit))),
            Self::Secret(_) => return None,
        })
    }
}

/// A TOML basic string (TOML 1.0, section "String").
fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => {
                out.push('\\');
                out.push(c);
            }
            c if c.is_control() => {
                // Writing to a String cannot fail.
                let _ = write!(out, "\\u{:04X}", u32::from(c));
            }
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

/// Converts a value, which is `None` for an unset setting, to a field's type. Returns `None` if the types do not match.
pub(crate) trait FromValue: Sized {
    fn from_value(value: Option<Value>) -> Option<Self>;
}

macro_rules! from_value {
    ($($type:ty: $($pattern:pat => $out:expr),+;)+) => {
        $(impl FromValue for $type {
            fn from_value(value: Option<Value>) -> Option<Self> {
                match value? {
                    $($pattern => $out,)+
                    _ => None,
                }
            }
        })+
    };
}

from_value! {
    bool: Value::Bool(value) => Some(value);
    u64: Value::Count(value) | Value::Size(value) => Some(value);
    u8: Value::Count(value) => u8::try_from(value).ok();
    u32: Value::Count(value) => u32::try_from(value).ok();
    usize: Value::Count(value) | Value::Size(value) => usize::try_from(value).ok();
    f64: Value::Fraction(value) => value.parse().ok();
    Duration: Value::Duration(value) => Some(value);
    SocketAddr: Value::Address(value) => value;
    PathBuf: Value::File(value) => Some(value), Value::Text(value) => Some(value.into());
    String: Value::Text(value) => Some(value);
    Vec<String>: Value::List(value) => Some(value);
    Vec<(String, String)>: Value::List(value) => value.iter().map(|pair| name_and_value(pair)).collect();
    WhenBlind: Value::WhenBlind(value) => Some(value);
    Secret: Value::Secret(value) => Some(value);
}

/// An empty string, a disabled listener and a missing value all become `Some(None)`: a valid field without a value.
impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: Option<Value>) -> Option<Self> {
        match value {
            None | Some(Value::Address(None)) => Some(None),
            Some(Value::Text(text)) if text.is_empty() => Some(None),
            value => T::from_value(value).map(Some),
        }
    }
}

fn name_and_value(pair: &str) -> Option<(String, String)> {
    let (name, value) = pair.split_once('=')?;
    Some((name.to_owned(), value.to_owned()))
}

/// Formats a default of the SDK as the string that a user would put in an environment variable, such as `30s`.
pub(crate) trait ToVariable {
    fn to_variable(&self) -> String;
}

impl ToVariable for Duration {
    fn to_variable(&self) -> String {
        units::format_duration(*self)
    }
}

macro_rules! to_variable_by_display {
    ($($type:ty)+) => {
        $(impl ToVariable for $type {
            fn to_variable(&self) -> String {
                self.to_string()
            }
        })+
    };
}

to_variable_by_display!(bool u8 u32 u64 usize);

/// What a node does with a request while it is blind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WhenBlind {
    /// Reject the request with 503.
    Deny,
    /// Keep serving for this long after the node became blind: 1 s to 7 days, or [`Duration::MAX`] for no limit.
    Serve(Duration),
}

impl From<authmesh_core::WhenBlind> for WhenBlind {
    fn from(rule: authmesh_core::WhenBlind) -> Self {
        match rule {
            authmesh_core::WhenBlind::Deny => Self::Deny,
            authmesh_core::WhenBlind::Serve { at_most } => Self::Serve(at_most),
        }
    }
}

impl From<WhenBlind> for authmesh_core::WhenBlind {
    fn from(rule: WhenBlind) -> Self {
        match rule {
            WhenBlind::Deny => Self::Deny,
            WhenBlind::Serve(at_most) => Self::Serve { at_most },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_survives_the_toml_parser() {
        for text in [
            "",
            "plain",
            "a \"quote\"",
            "back\\slash",
            "tab\tnewline\n",
            "\u{7f}\u{1}",
            "héé",
        ] {
            let document = format!("key = {}", quoted(text));
            let table = toml::de::DeTable::parse(&document).unwrap();
            assert_eq!(table.get_ref()["key"].get_ref().as_str(), Some(text));
        }
    }

    #[test]
    fn secrets_are_not_written_as_toml() {
        let secret = Secret::new("0123456789abcdef").unwrap();
        assert_eq!(Value::Secret(secret).to_toml(), None);
    }
}
