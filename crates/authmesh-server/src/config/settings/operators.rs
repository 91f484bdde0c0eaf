//! Reads the operators: named users of the admin API, each with a role and a credential.

use std::path::Path;

use authmesh_core::internal::text::{self, unquote};

use crate::config::base::problem::Diagnostics;
use crate::config::base::secret::Secret;
use crate::config::base::source;
use crate::config::engine::value::Value;
use crate::config::engine::value_map::ValueMap;

const MAX_FILE_BYTES: u64 = 1 << 20;
const FORMAT_ERROR: &str = "must have the form NAME:ROLE:CREDENTIAL with the role read, revoke or admin";

/// What an operator may do. Each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Role {
    /// Look at everything, and change nothing.
    Read,
    /// Also revoke tokens.
    Revoke,
    /// Everything.
    Admin,
}

/// An operator with a credential of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operator {
    /// The name that appears in revocations and in the audit trail.
    pub name: String,
    pub role: Role,
    /// The bearer token for the admin API.
    pub credential: Secret,
}

impl Operator {
    /// Parses `NAME:ROLE:CREDENTIAL`, ignoring punctuation that was copied with it from a list or from JSON.
    fn parse(text: &str) -> Result<Self, String> {
        let mut parts = strip_punctuation(text).splitn(3, ':').map(strip_punctuation);
        let (Some(name), Some(role), Some(credential)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(FORMAT_ERROR.to_owned());
        };

        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@".contains(c));
        if name.is_empty() || name.len() > 64 || !is_plain {
            return Err("has a name that is not 1 to 64 letters, digits, `-`, `_`, `.` or `@`".to_owned());
        }

        let role = match role.to_ascii_lowercase().as_str() {
            "read" => Role::Read,
            "revoke" => Role::Revoke,
            "admin" => Role::Admin,
            _ => return Err(FORMAT_ERROR.to_owned()),
        };
        let credential = Secret::new(credential).map_err(|reason| format!("has a credential that {reason}"))?;
        Ok(Self {
            name: name.to_owned(),
            role,
            credential,
        })
    }
}

/// Strips surrounding quotation marks and a trailing comma or semicolon. The comma or semicolon stays if the text is
/// unquoted and has other unusual characters, because it may then be part of a credential.
fn strip_punctuation(text: &str) -> &str {
    let text = text.trim();
    let Some(without_separator) = text.strip_suffix([',', ';']) else {
        return unquote(text);
    };

    let unquoted = unquote(without_separator);
    let is_token = unquoted
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-._~+/=:@".contains(c));
    let was_quoted = unquoted.len() < without_separator.trim().len();
    if was_quoted || is_token { unquoted } else { text }
}

/// Reads the operators from `admin.operators` or from the file. Errors give an entry's number, never its content.
pub(crate) fn read(settings: &ValueMap, problems: &mut Diagnostics) -> Vec<Operator> {
    let file_setting = "admin.operators_file";
    let (setting, text) = match (settings.value("admin.operators"), settings.value(file_setting)) {
        (Some(Value::Secret(list)), _) => ("admin.operators", text::list(list.expose()).join("\n")),
        (_, Some(Value::File(path))) => match source::read_text(path, MAX_FILE_BYTES) {
            Ok(text) => (file_setting, text),
            Err(message) => {
                problems.push(settings.location(file_setting), file_setting, message);
                return Vec::new();
            }
        },
        _ => return Vec::new(),
    };
    let (operators, errors) = parse(&text);
    for error in errors {
        problems.push(settings.location(setting), setting, format!("{error}."));
    }
    operators
}

/// Reloads the operators file. The error continues a sentence that begins with the setting.
pub(crate) fn read_operators(path: &Path) -> Result<Vec<Operator>, String> {
    let (operators, errors) = parse(&source::read_text(path, MAX_FILE_BYTES)?);
    errors.into_iter().next().map_or(Ok(operators), Err)
}

/// Returns the valid operators, and an error for each invalid line.
fn parse(text: &str) -> (Vec<Operator>, Vec<String>) {
    let mut operators = Vec::<Operator>::new();
    let mut errors = Vec::new();
    let lines = text
        .lines()
        .flat_map(|line| line.split('\r'))
        .map(str::trim)
        .enumerate();

    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let parsed = Operator::parse(line).and_then(|operator| {
            let is_duplicate = operators
                .iter()
                .any(|earlier| earlier.name == operator.name || earlier.credential == operator.credential);
            if is_duplicate {
                return Err("has the same name or credential as an earlier operator".to_owned());
            }
            Ok(operator)
        });
        match parsed {
            Ok(operator) => operators.push(operator),
            Err(reason) => errors.push(format!("entry {} {reason}", number + 1)),
        }
    }
    (operators, errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_can_end_in_any_way() {
        for end in ["\n", "\r\n", "\r"] {
            let lines = [
                "# operators",
                "jo:admin:3f9c0a7be21d4c58",
                "al:read:85c4d12eb7a0c9f3",
                "",
            ];
            let (operators, errors) = parse(&lines.join(end));
            let credentials: Vec<_> = operators.iter().map(|operator| operator.credential.expose()).collect();
            assert_eq!(
                (credentials, errors),
                (vec!["3f9c0a7be21d4c58", "85c4d12eb7a0c9f3"], vec![]),
                "{end:?}"
            );
        }
    }

    #[test]
    fn entries_are_read_as_people_copy_them() {
        const SECRET: &str = "3f9c0a7be21d4c58";
        for entry in [
            format!("jo:admin:{SECRET}"),
            format!("jo:admin:\"{SECRET}\""),
            format!("jo:admin:'{SECRET}',"),
            format!("jo:admin:{SECRET},"),
            format!("jo:admin:{SECRET};"),
            format!("\"jo:admin:{SECRET}\","),
            format!("'jo:admin:{SECRET}'"),
            format!("jo: Admin: {SECRET} "),
        ] {
            let jo = Operator::parse(&entry).unwrap();
            assert_eq!(
                (jo.name.as_str(), jo.role, jo.credential.expose()),
                ("jo", Role::Admin, SECRET),
                "{entry}"
            );
        }
        // A comma may be part of a credential that has unusual characters.
        let odd = Operator::parse("jo:read:n!ce-and-l0ng-enough,").unwrap();
        assert_eq!(odd.credential.expose(), "n!ce-and-l0ng-enough,");
    }
}
