//! Parses and applies claim rules, such as `/scp or /roles`.

use serde_json::{Map, Value};

use super::named::{at, claim_has};
use crate::base::error::VerifyError;
use crate::base::text::is_pointer;

const MAX_RULE_BYTES: usize = 1024;

/// Conditions of which at least one must hold. See [`Rules::claim_rule`](crate::Rules::claim_rule) for the syntax.
#[derive(Debug, Clone)]
pub struct ClaimRule<'a>(Vec<Condition<'a>>);

#[derive(Debug, Clone)]
struct Condition<'a> {
    pointer: &'a str,
    /// `None` tests only for presence.
    value: Option<&'a str>,
    is_negated: bool,
}

impl<'a> ClaimRule<'a> {
    /// Checks the syntax of a rule.
    ///
    /// # Errors
    /// A phrase such as "has an empty value", which the caller appends to the invalid input to form a message.
    pub fn parse(text: &'a str) -> Result<Self, &'static str> {
        if text.len() > MAX_RULE_BYTES {
            return Err("is longer than 1,024 bytes");
        }
        let conditions = text.split(" or ").map(str::trim).map(Condition::parse);
        conditions.collect::<Result<_, _>>().map(Self)
    }

    /// The error names the claims but no values, because it reaches the client.
    pub(super) fn check(&self, claims: &Map<String, Value>) -> Result<(), VerifyError> {
        if self.0.iter().any(|condition| condition.holds(claims)) {
            return Ok(());
        }
        let mut pointers = self.0.iter().map(|condition| condition.pointer);
        let mut names: Vec<&str> = pointers
            .clone()
            .map(|pointer| pointer.trim_start_matches('/'))
            .collect();
        names.dedup();
        if pointers.any(|pointer| at(claims, pointer).is_some()) {
            Err(VerifyError::WrongClaim(names.join(" or ")))
        } else {
            Err(VerifyError::MissingClaim(names.join(" or ")))
        }
    }
}

impl<'a> Condition<'a> {
    /// Rejects likely mistakes too, because a mistyped negation would hold for every token.
    fn parse(text: &'a str) -> Result<Self, &'static str> {
        if has_second_pointer(text) {
            return Err(
                "has conditions that are not joined by \" or \": to require all of them, write a rule for each",
            );
        }
        let (left, value) = text
            .split_once('=')
            .map_or((text, None), |(left, value)| (left, Some(value)));
        let negated_pointer = match value {
            Some(_) => left.strip_suffix('!'),
            None => left.strip_prefix('!'),
        };
        let pointer = negated_pointer.unwrap_or(left);
        if !is_pointer(pointer) {
            return Err(
                "is not a claim rule: write \"/claim\", \"!/claim\", \"/claim=value\" or \"/claim!=value\", or several of \
                 these joined by \" or \"",
            );
        }
        if pointer.contains("//") || pointer.ends_with('/') {
            return Err("has an empty claim name: within the name of a claim, write \"~1\" for \"/\" (RFC 6901)");
        }
        if let Some(value) = value {
            check_comparison(pointer, value)?;
        }
        Ok(Self {
            pointer,
            value,
            is_negated: negated_pointer.is_some(),
        })
    }

    fn holds(&self, claims: &Map<String, Value>) -> bool {
        let is_match = |claim| self.value.is_none_or(|value| claim_has(claim, value));
        at(claims, self.pointer).is_some_and(is_match) != self.is_negated
    }
}

/// As in `/a and /b`, `/a||/b` or `/a, /b`, or with a dangling `or`.
fn has_second_pointer(text: &str) -> bool {
    let mut later_words = text.split(|c: char| c.is_whitespace() || ",;|&".contains(c)).skip(1);
    text.ends_with(" or") || later_words.any(|word| word.len() > 1 && word.trim_start_matches('!').starts_with('/'))
}

fn check_comparison(pointer: &str, value: &str) -> Result<(), &'static str> {
    if value.is_empty() || value == "null" {
        return Err(
            "has an empty or null value: write \"/claim\" if the claim must be present, or \"!/claim\" if absent",
        );
    }
    if pointer.ends_with(char::is_whitespace) || value.starts_with(char::is_whitespace) {
        return Err("has a space beside its operator: remove the space");
    }
    if pointer.ends_with(['<', '>']) || value.starts_with('=') {
        return Err("has an unknown operator: use \"=\" or \"!=\"");
    }
    if value.starts_with(['"', '\'', '`', '[', '\u{2018}', '\u{201c}']) {
        return Err("has a value in quotation marks or brackets: write one value, without them");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(rule: &str) -> Result<(), VerifyError> {
        let claims = json!({"s": "a b", "t": true, "f": false, "n": 7, "null": null, "list": ["x", 2],
            "o": {"id": "cn=a,dc=b"}, "https://x.test/r": "/staff", "unit": "Sales / North"});
        ClaimRule::parse(rule).unwrap().check(claims.as_object().unwrap())
    }

    #[test]
    fn a_condition_holds_exactly_if_its_negation_does_not() {
        for (rule, holds) in [
            ("/f", true),
            ("/null", false),
            ("/absent", false),
            ("/absent=x", false),
            ("/s=a b", true),
            ("/s=a", false),
            ("/s=A B", false),
            ("/t=true", true),
            ("/f=true", false),
            ("/n=7", true),
            ("/n=07", false),
            ("/list=x", true),
            ("/list=2", true),
            ("/list=y", false),
            ("/o/id=cn=a,dc=b", true),
            ("/https:~1~1x.test~1r=/staff", true),
            ("/unit=Sales / North", true),
        ] {
            let negation = match rule.split_once('=') {
                Some((pointer, value)) => format!("{pointer}!={value}"),
                None => format!("!{rule}"),
            };
            assert_eq!(
                (check(rule).is_ok(), check(&negation).is_ok()),
                (holds, !holds),
                "{rule}"
            );
        }
    }

    #[test]
    fn one_alternative_is_enough_and_an_error_names_no_value() {
        assert_eq!(check("/absent or /n=1  or  /n=7"), Ok(()));
        assert_eq!(check("/n=1 or /n=2"), Err(VerifyError::WrongClaim("n".into())));
        assert_eq!(check("/a or /b=1"), Err(VerifyError::MissingClaim("a or b".into())));
    }

    #[test]
    fn mistakes_are_named() {
        for (rules, problem) in [
            (&["", "a", "a=b", "!/a=b", "/a~2", "/a=b or c"][..], "not a claim rule"),
            (
                &["/a!=b and /c", "/a!=b OR !/c", "!/a,/b", "/a!=b||/c", "/a!=b or"],
                "not joined",
            ),
            (&["!/", "/https://x.test/r!=a"], "~1"),
            (&["/a!=", "/a!=null"], "empty or null"),
            (&["/a !=b", "/a!= b"], "space"),
            (&["/a!==b", "/a>=1"], "operator"),
            (&["/a!=\"b\"", "/a!=[b, c]"], "quotation marks"),
            (&[&"/a".repeat(513)], "longer"),
        ] {
            for rule in rules {
                assert!(ClaimRule::parse(rule).unwrap_err().contains(problem), "{rule}");
            }
        }
    }
}
