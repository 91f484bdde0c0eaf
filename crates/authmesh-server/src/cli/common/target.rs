//! Options that select what to revoke.

use std::ffi::OsString;

use authmesh_core::internal::text::unquote;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::{Map, Value};

use super::io::{Failure, Io, Token};
use super::text::sanitize;
use crate::ids;

/// Maximum number of values in one command. The node has the same limit for a batch.
const MAX_VALUES: usize = 1000;

/// What to revoke or to ask about. One of these options can be used, and repeated; or two of those that can be combined.
#[derive(Args)]
#[group(required = true, multiple = true)]
pub(crate) struct TargetArgs {
    /// Select all tokens of this subject (`sub`). Repeatable
    #[arg(long, value_name = "SUB", value_parser = NonEmptyStringValueParser::new())]
    subject: Vec<String>,
    /// Select all tokens of this session (`sid`). Repeatable
    #[arg(long, value_name = "SID", value_parser = NonEmptyStringValueParser::new())]
    session: Vec<String>,
    /// Select the token with this ID (`jti`). Repeatable
    #[arg(long, value_name = "JTI", value_parser = NonEmptyStringValueParser::new())]
    jti: Vec<String>,
    /// Select all tokens of this client (`client_id`, or `azp` if that claim is missing). Repeatable
    #[arg(long, value_name = "CLIENT", value_parser = NonEmptyStringValueParser::new())]
    client: Vec<String>,
    /// Select all tokens with this claim value, such as `tenant=org_acme` or `/org_id=org_acme`. Repeatable
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = NonEmptyStringValueParser::new())]
    claim: Vec<String>,
    /// Select all tokens signed with this key from the issuer's current JWKS. Repeatable
    #[arg(long, value_name = "KID", value_parser = NonEmptyStringValueParser::new())]
    kid: Vec<String>,
    /// Select all tokens signed with the key that has this SHA-256 thumbprint (RFC 7638, base64url). Repeatable
    #[arg(long, value_name = "THUMBPRINT", value_parser = NonEmptyStringValueParser::new())]
    thumbprint: Vec<String>,
    /// Select all tokens of the issuer
    #[arg(long)]
    whole_issuer: bool,
    /// Select one token, read from standard input. The value must be `-`
    #[arg(long, value_name = "-")]
    pub(crate) token: Option<OsString>,
}

/// One value to revoke or to look up.
pub(crate) struct Target<'a> {
    /// The request field, such as `subject`.
    pub(crate) field: &'static str,
    /// `None` for `whole_issuer`, which has no value.
    value: Option<&'a str>,
    /// A second field and value that tokens must also match.
    condition: Option<(&'static str, &'a str)>,
}

const COMBINABLE_FIELDS: [&str; 4] = ["subject", "session", "client", "claim"];

impl TargetArgs {
    /// Returns the selected values, or none for `--token`, which reads standard input. Unless `exact` is set, a
    /// value that is clearly not an ID, such as a whole token, is an error.
    pub(crate) fn to_targets(&self, exact: bool) -> Result<Vec<Target<'_>>, Failure> {
        let options = [
            ("subject", &self.subject),
            ("session", &self.session),
            ("jti", &self.jti),
            ("client", &self.client),
            ("claim", &self.claim),
            ("kid", &self.kid),
            ("thumbprint", &self.thumbprint),
        ];

        let used_options: Vec<_> = options.iter().filter(|(_, values)| !values.is_empty()).collect();
        let standalone_options = usize::from(self.whole_issuer) + usize::from(self.token.is_some());
        match *used_options {
            [] | [_] if used_options.len() + standalone_options == 1 => {}
            [(field, first_values), (second_field, condition)]
                if standalone_options == 0
                    && COMBINABLE_FIELDS.contains(field)
                    && COMBINABLE_FIELDS.contains(second_field) =>
            {
                let ([value], [condition]) = (first_values.as_slice(), condition.as_slice()) else {
                    return Err(Failure::new(format!(
                        "--{field} and --{second_field} together select tokens that match both, so each option can \
                         be given only once"
                    )));
                };
                return Ok(vec![Target {
                    field,
                    value: Some(Self::check_value(field, value, exact)?),
                    condition: Some((second_field, Self::check_value(second_field, condition, exact)?)),
                }]);
            }
            _ => {
                return Err(Failure::new(
                    "these options cannot be combined. Use a single option, or any two of --subject, --session, \
                     --client and --claim",
                ));
            }
        }

        if self.whole_issuer {
            return Ok(vec![Target {
                field: "whole_issuer",
                value: None,
                condition: None,
            }]);
        }

        let targets: Vec<Target<'_>> = options
            .into_iter()
            .flat_map(|(field, values)| values.iter().map(move |value| (field, value)))
            .map(|(field, value)| {
                Ok(Target {
                    field,
                    value: Some(Self::check_value(field, value, exact)?),
                    condition: None,
                })
            })
            .collect::<Result<_, Failure>>()?;
        if targets.len() > MAX_VALUES {
            return Err(Failure::new(format!(
                "there are more than {MAX_VALUES} values. Split them across several commands"
            )));
        }
        Ok(targets)
    }

    /// Returns the value to send for the option `field`, or fails if it looks like a damaged ID.
    fn check_value<'a>(field: &str, value: &'a str, exact: bool) -> Result<&'a str, Failure> {
        match field {
            _ if exact => Ok(value),
            "claim" => Ok(value),
            "kid" | "thumbprint" => Ok(unquote(value)),
            _ => match ids::find_error(value) {
                Some(reason) => Err(Failure::new(format!("--{field} {reason}"))),
                None => Ok(value),
            },
        }
    }
}

impl Target<'_> {
    /// Whether the target covers many users, so that revoking it needs a confirmation.
    pub(crate) fn is_broad(&self) -> bool {
        match self.condition {
            None => matches!(self.field, "client" | "claim" | "kid" | "thumbprint" | "whole_issuer"),
            Some((second_field, _)) => [self.field, second_field]
                .iter()
                .all(|field| matches!(*field, "client" | "claim")),
        }
    }

    /// The fields of the request body that select the tokens.
    pub(crate) fn body(&self) -> Map<String, Value> {
        let condition = self.condition.map(|(field, value)| (field, Some(value)));
        [(self.field, self.value)]
            .into_iter()
            .chain(condition)
            .map(|(field, value)| match (field, value) {
                ("claim", Some(claim)) => ("claims".to_owned(), Value::from([claim].as_slice())),
                (field, value) => (field.to_owned(), value.map_or(Value::Bool(true), Value::from)),
            })
            .collect()
    }

    /// The value that a request must repeat in its field `confirm` to revoke a broad target. `None` if the target is a
    /// whole issuer and `--issuer` was not given.
    pub(crate) fn confirmation_value<'a>(&'a self, issuer: Option<&'a str>) -> Option<&'a str> {
        let claim = self
            .condition
            .and_then(|(field, value)| (field == "claim").then_some(value));
        claim.or(self.value).or(issuer)
    }

    /// A label for messages, such as `client c1`.
    pub(crate) fn label(&self) -> String {
        let condition = self
            .condition
            .map(|(field, value)| format!(" with the {field} {}", sanitize(value)));
        match (self.field, self.value) {
            ("kid" | "thumbprint", Some(value)) => format!("signing key {}", sanitize(value)),
            (field, Some(value)) => format!("{field} {}{}", sanitize(value), condition.unwrap_or_default()),
            (_, None) => "whole issuer".to_owned(),
        }
    }
}

/// Reads the token from standard input. The inner `Err` rejects input that is too long for a token.
pub(crate) fn read_token_text(io: &mut Io<'_>) -> Result<Result<String, String>, Failure> {
    let result = io.read_token()?;
    Ok(result.map(Token::into_text).map_err(|rejection| rejection.reason))
}
