//! Options with the requirements for tokens that are checked offline.

use std::time::Duration;

use authmesh_core::Rules;
use authmesh_core::jose::{Algorithm, AlgorithmSet, KeySet};
use authmesh_core::offline::{self, VerifiedClaims};
use authmesh_core::proto::time::Unix;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use crate::cli::common::args;
use crate::cli::common::io::{Io, Token, TokenRejection};

/// Requirements for a token. The defaults match those of `authmesh serve`.
#[derive(Args)]
#[group(requires = "jwks")]
pub(super) struct RuleArgs {
    /// Accept only this issuer (`iss`), compared byte for byte. Repeatable [default: not checked]
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    issuer: Vec<String>,
    /// Accept only tokens whose `aud` includes this audience. Repeatable [default: not checked]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    audience: Vec<String>,
    /// Accept only these signature algorithms, separated by commas [default: RS256, RS384, RS512, PS256, PS384, PS512,
    /// ES256, ES384, EdDSA]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    algorithms: Vec<Algorithm>,
    /// Accept only this `typ` header, such as at+jwt. Repeatable [default: not checked]
    #[arg(long, value_name = "TYPE", value_parser = NonEmptyStringValueParser::new())]
    typ: Vec<String>,
    /// Allowed clock skew between this machine and the issuer, 0s to 5m
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = args::leeway)]
    leeway: Duration,
    /// Maximum time from `iat` to `exp`, 1m to 168h
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = args::token_lifetime)]
    max_token_lifetime: Duration,
    /// Verify the token as of this Unix time, in seconds [default: now]
    #[arg(long, value_name = "SECONDS")]
    now: Option<Unix>,
}

/// The options of [`RuleArgs`] that concern claims. They conflict with `--jws-only`, which ignores claims.
pub(super) const CLAIM_OPTIONS: [&str; 6] = ["issuer", "audience", "typ", "leeway", "max_token_lifetime", "now"];

impl RuleArgs {
    pub(super) fn algorithms(&self) -> AlgorithmSet {
        if self.algorithms.is_empty() {
            AlgorithmSet::ALL
        } else {
            AlgorithmSet::of(&self.algorithms)
        }
    }

    /// The accepted issuers. `None` if any issuer is accepted.
    pub(super) fn issuers(&self) -> Option<&[String]> {
        (!self.issuer.is_empty()).then_some(&*self.issuer)
    }

    pub(super) fn now(&self, io: &Io<'_>) -> Unix {
        self.now.unwrap_or(io.now)
    }

    /// Checks a token. Prints a note for each skipped check, so that the user does not assume that it passed.
    pub(super) fn check(
        &self,
        token: &Token,
        keys: &KeySet,
        io: &mut Io<'_>,
    ) -> std::io::Result<Result<VerifiedClaims, TokenRejection>> {
        for (is_set, option, claim) in [
            (!self.issuer.is_empty(), "--issuer", "the issuer"),
            (!self.audience.is_empty(), "--audience", "the audience"),
        ] {
            if !is_set {
                io.note(&format!("{claim} is not checked, because {option} is missing"))?;
            }
        }
        let result = offline::check(token.as_bytes(), keys, self.issuers(), &self.rules(), self.now(io));
        Ok(result.map_err(TokenRejection::from))
    }

    fn rules(&self) -> Rules {
        let mut rules = if self.audience.is_empty() {
            Rules::danger_any_audience()
        } else {
            Rules::for_audiences(self.audience.iter().cloned())
        };
        rules.algorithms = self.algorithms();
        rules.types.clone_from(&self.typ);
        rules.leeway = self.leeway;
        rules.max_token_lifetime = self.max_token_lifetime;
        rules
    }
}
