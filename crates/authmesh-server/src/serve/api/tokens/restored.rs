//! Finds revoked API keys in the audit trail. Restoring the database from a backup makes the keys that were revoked
//! since valid again, so they must be revoked once more. [`EarlierRevocation`] selects such keys: by ID, or by owner
//! and time.

use authmesh_core::proto::time::Unix;
use authmesh_tokens::EarlierRevocation;
use jiff::Timestamp;
use serde_json::Value;

/// Returns the API keys that a line of `audit.file` or of the JSON log records as revoked, if any.
pub(crate) fn parse_revoked_keys(line: &Value) -> Option<EarlierRevocation> {
    let field = |name: &str| line[name].as_str().or_else(|| line["fields"][name].as_str());
    let key = |id: &str| id.parse().ok().map(EarlierRevocation::Key);
    // The token table logs each key that it revokes, with the kind of token in the field `of`.
    if field("of") == Some("api-key") {
        return key(field("id")?);
    }
    // Otherwise, look for an API call that revoked keys. The field `about` has a key's ID, or names the keys' owner.
    let about = field("about")?;
    match field("action")? {
        "DELETE /v1/tokens/{id}" => key(about),
        "DELETE /v1/tokens" => {
            let owner = about
                .strip_prefix("every api-key of ")
                .or_else(|| about.strip_prefix("everything of "))?
                .to_owned();
            let at = parse_unix_time(field("time").or_else(|| field("timestamp"))?)?;
            Some(EarlierRevocation::Owner { owner, at })
        }
        _ => None,
    }
}

/// Parses an RFC 3339 time such as `2026-12-22T05:14:28.569200Z`.
fn parse_unix_time(time: &str) -> Option<Unix> {
    time.parse::<Timestamp>().ok()?.as_second().try_into().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ID: &str = "0197c5e1-2a00-8f3c-9d1e-52b0a4c6e7f8";

    #[test]
    fn revoked_keys_are_parsed_from_audit_lines() {
        let owner = |owner: &str| EarlierRevocation::Owner {
            owner: owner.into(),
            at: 1_797_916_468,
        };
        let key = EarlierRevocation::Key(ID.parse().unwrap());
        let time = "2026-12-22T05:14:28.569200Z";
        for (line, expected) in [
            (
                json!({"action": "DELETE /v1/tokens/{id}", "about": ID}),
                Some(key.clone()),
            ),
            (
                json!({"what": "ended the record of a revoked token", "id": ID, "of": "api-key", "by": "jti"}),
                Some(key),
            ),
            (json!({"id": ID, "of": "session", "by": "subject"}), None),
            (
                json!({"time": time, "action": "DELETE /v1/tokens", "about": "every api-key of bob of x"}),
                Some(owner("bob of x")),
            ),
            (
                json!({"timestamp": time, "fields": {"action": "DELETE /v1/tokens", "about": "everything of bob"}}),
                Some(owner("bob")),
            ),
            (
                json!({"time": time, "action": "DELETE /v1/tokens", "about": "every session of bob"}),
                None,
            ),
            (json!({"action": "POST /v1/tokens", "about": ID}), None),
            (json!({"action": "DELETE /v1/tokens/{id}", "status": 503}), None),
            (json!(7), None),
        ] {
            assert_eq!(parse_revoked_keys(&line), expected, "{line}");
        }
    }

    #[test]
    fn times_are_read() {
        for (time, at) in [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("2000-02-29T12:00:01.5Z", Some(951_825_601)),
            ("2100-03-01T00:00:00Z", Some(4_107_542_400)),
            ("2026-13-01T00:00:00Z", None),
            ("2026-12-22 05:14:28", None),
            ("", None),
        ] {
            assert_eq!(parse_unix_time(time), at, "{time}");
        }
    }
}
