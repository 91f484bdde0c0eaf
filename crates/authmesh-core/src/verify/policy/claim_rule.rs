//! Parses claim rules, such as `/scp or /roles`.
//!
//! Providers' checks need only presence, equality and alternatives, so there is no expression language. Stray spaces,
//! quotation marks and unknown operators are errors, because a mistyped negation would hold for every token.
//!
//! Rules add to those of a preset, because an operator who requires one more claim expects fewer tokens to pass. A
//! preset's rule is skipped by name, so a rule that the preset gains later still applies. Presets do not copy their
//! providers' clock tolerance: most allow none, and a slightly slow node would then reject new tokens.

use std::collections::BTreeSet;

use super::Rules;
use crate::base::text::is_pointer;

const MAX_RULE_BYTES: usize = 1024;

/// Conditions of which at least one must hold. See [`Rules::claim_rule`](crate::Rules::claim_rule) for the syntax.
#[derive(Debug, Clone)]
pub struct ClaimRule<'a>(pub(crate) Vec<Condition<'a>>);

#[derive(Debug, Clone)]
pub(crate) struct Condition<'a> {
    pub(crate) pointer: &'a str,
    /// `None` tests only for presence.
    pub(crate) value: Option<&'a str>,
    pub(crate) is_negated: bool,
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
        text.split(" or ")
            .map(str::trim)
            .map(Condition::parse)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Why the rule probably admits what it is meant to exclude. That is no error, because a value may contain a comma,
    /// and an array may have both values. The phrase continues a sentence about the rule.
    #[doc(hidden)]
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        let mut pointers = BTreeSet::new();
        let has_several_values = self.0.iter().filter(|condition| condition.is_negated).any(|condition| {
            condition
                .value
                .is_some_and(|value| looks_like_list(value) || !pointers.insert(condition.pointer))
        });
        has_several_values.then_some(
            "excludes none of its values, because a token with only one of them meets it: write a rule for each, as in \
             [\"/purpose!=reset\", \"/purpose!=mfa\"]",
        )
    }
}

impl Rules {
    pub(crate) fn warn_of_claim_rules(&self, issuer: &str) {
        let refresh_rules = self.own.iter().flat_map(|own| &own.refresh_rules);
        for rule in self.claim_rules.iter().chain(refresh_rules) {
            if let Some(warning) = ClaimRule::parse(rule).ok().and_then(|rule| rule.warning()) {
                tracing::warn!(target: "authmesh::issuer", issuer, "a claim rule {warning}");
            }
        }
    }
}

/// A distinguished name such as `cn=a,dc=b` is one value, and so is an ID such as `auth0|123`.
fn looks_like_list(value: &str) -> bool {
    let has_separator = [",", ";", " and ", " OR "]
        .iter()
        .any(|separator| value.contains(separator));
    let has_alternative_words = value.contains('|') && !value.contains(char::is_numeric);
    (has_separator && !value.contains('=')) || has_alternative_words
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
    use super::*;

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
