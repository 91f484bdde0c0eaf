//! Applies a claim rule to a token.

use serde_json::{Map, Value};

use super::named::{at, claim_has};
use crate::base::error::VerifyError;
use crate::verify::policy::{ClaimRule, Condition};

impl ClaimRule<'_> {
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

impl Condition<'_> {
    fn holds(&self, claims: &Map<String, Value>) -> bool {
        let is_match =
            at(claims, self.pointer).is_some_and(|claim| self.value.is_none_or(|value| claim_has(claim, value)));
        is_match != self.is_negated
    }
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
}
