//! Reads the server's environment variables for an embedded node. The server's tests check that both agree.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::reload::ReadFn;
use super::{units, values};
use crate::base::error::BuildError;
use crate::base::text;

/// The server's sections that do not concern membership. An embedded node ignores their variables.
const SERVER_SECTIONS: [&str; 13] = [
    "ADMIN_",
    "AUDIT_",
    "CACHE_",
    "DANGER_",
    "ISSUERS_",
    "LOG_",
    "LOGOUT_",
    "POSSESSION_",
    "ROUTES_",
    "SERVER_",
    "TELEMETRY_",
    "TLS_",
    "TOKENS_",
];

/// `AUTHMESH_` variables that select files, or configure the CLI, logging, or services that use the packages.
pub const NON_SETTING_VARIABLES: [&str; 8] = [
    "AUTHMESH_CONFIG",
    "AUTHMESH_STATE_DIR",
    "AUTHMESH_URL",
    "AUTHMESH_ADMIN_URL",
    "AUTHMESH_CA_FILE",
    "AUTHMESH_LOG",
    "AUTHMESH_CLIENT",
    "AUTHMESH_SECRET",
];

/// `None` if the variable is not set. An error names the variable, and omits its value.
type Parsed<T> = Result<Option<T>, BuildError>;

/// The variables of a process. An empty variable counts as not set.
pub struct Variables {
    values: BTreeMap<String, String>,
    /// The names that were looked up, whether or not they are set.
    known: BTreeSet<&'static str>,
}

impl fmt::Debug for Variables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Variables(redacted)")
    }
}

impl Variables {
    pub fn new(all: impl IntoIterator<Item = (String, String)>) -> Self {
        let values = all
            .into_iter()
            .map(|(name, value)| (name, text::unquote(&value).to_owned()));
        Self {
            values: values.filter(|(_, value)| !value.is_empty()).collect(),
            known: BTreeSet::new(),
        }
    }

    /// The unchecked value.
    pub fn peek(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    fn read<T>(&mut self, name: &'static str, parse: impl FnOnce(&str) -> Result<T, String>) -> Parsed<T> {
        self.known.insert(name);
        self.peek(name)
            .map(parse)
            .transpose()
            .map_err(|problem| BuildError::new(name, problem))
    }

    /// Also rejects paste mistakes, such as an unfilled placeholder.
    pub fn parse<T>(&mut self, name: &'static str, parse: impl FnOnce(&str) -> Result<T, String>) -> Parsed<T> {
        self.read(name, |value| text::unfit(value).map_or_else(|| parse(value), Err))
    }

    pub fn string(&mut self, name: &'static str, rule: fn(&str) -> Result<(), String>) -> Parsed<String> {
        self.parse(name, |value| rule(value).map(|()| value.to_owned()))
    }

    pub fn password(&mut self, name: &'static str) -> Parsed<String> {
        self.read(name, |value| values::parse_password(value).map(str::to_owned))
    }

    pub fn file(&mut self, name: &'static str, check: ReadFn<()>) -> Parsed<PathBuf> {
        self.parse(name, |value| check(Path::new(value)).map(|()| value.into()))
    }

    pub fn flag(&mut self, name: &'static str) -> Parsed<bool> {
        self.parse(name, |value| {
            value
                .to_ascii_lowercase()
                .parse::<bool>()
                .map_err(|_| "must be true or false".to_owned())
        })
    }

    pub fn count(&mut self, name: &'static str, range: RangeInclusive<usize>) -> Parsed<usize> {
        self.parse(name, |value| {
            value
                .parse::<usize>()
                .ok()
                .filter(|count| range.contains(count))
                .ok_or_else(|| format!("must be a whole number from {} to {}", range.start(), range.end()))
        })
    }

    pub fn duration(&mut self, name: &'static str) -> Parsed<Duration> {
        self.parse(name, |value| units::parse_duration(&value.to_ascii_lowercase()))
    }

    /// `off` counts as not set.
    pub fn address(&mut self, name: &'static str) -> Parsed<SocketAddr> {
        let allow_off = true;
        let address = self.parse(name, |value| {
            values::parse_address(&value.to_ascii_lowercase(), allow_off)
        })?;
        Ok(address.flatten())
    }

    pub fn list(&mut self, name: &'static str) -> Result<Vec<String>, BuildError> {
        Ok(self.parse(name, |value| Ok(text::list(value)))?.unwrap_or_default())
    }

    /// Blames the variable of a setting that was looked up, such as `redis.prefix`.
    pub fn error(&self, setting: &str, problem: impl Into<String>) -> BuildError {
        let name = format!("AUTHMESH_{}", setting.replace('.', "_").to_ascii_uppercase());
        BuildError::new(self.known.get(name.as_str()).copied().unwrap_or("environment"), problem)
    }

    /// For a section that is off, because its variable `switch` is not set. Fails if it has other variables.
    pub fn reject_section(&self, prefix: &str, switch: &'static str) -> Result<(), BuildError> {
        match self.unread().find(|name| name.starts_with(prefix)) {
            Some(name) => Err(BuildError::new(switch, format!("is missing, but {name} is set"))),
            None => Ok(()),
        }
    }

    /// Call this last. With a misspelled variable, the node could form its own cluster and miss every sign-out.
    pub fn reject_unknown(&self) -> Result<(), BuildError> {
        let Some(name) = self.unread().next() else {
            return Ok(());
        };
        let problem = format!("{name} is not a variable of authmesh: correct or remove it");
        Err(BuildError::new("environment", problem))
    }

    fn unread(&self) -> impl Iterator<Item = &str> {
        self.values.iter().filter_map(|(name, value)| {
            let setting = name.strip_prefix("AUTHMESH_")?;
            let is_expected = self.known.contains(name.as_str())
                || SERVER_SECTIONS.iter().any(|section| setting.starts_with(section))
                || NON_SETTING_VARIABLES.contains(&name.as_str())
                || is_kubernetes_service_variable(name, value);
            (!is_expected).then_some(name.as_str())
        })
    }
}

/// All variables of this process.
///
/// Unlike `std::env::vars`, it does not panic if a variable is not Unicode. Invalid bytes become U+FFFD, which the
/// rules for credentials and names reject.
pub fn process_environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().map(|(name, value)| {
        (
            name.to_string_lossy().into_owned(),
            value.to_string_lossy().into_owned(),
        )
    })
}

/// Whether Kubernetes set this variable. Every container gets variables for each Service in its namespace, so a Service
/// whose name begins with `authmesh` leads to variables with our prefix (`pkg/kubelet/envvars/envvars.go`).
///
/// The name of the Service is arbitrary, so only the end of the variable name counts.
pub fn is_kubernetes_service_variable(name: &str, value: &str) -> bool {
    const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];
    if name.ends_with("_SERVICE_HOST") || name.ends_with("_SERVICE_PORT") || name.contains("_SERVICE_PORT_") {
        return true;
    }
    // AUTHMESH_PORT=tcp://10.0.0.9:8400. A plain number is an attempt to set the port of a node.
    if name.ends_with("_PORT") && PROTOCOLS.iter().any(|protocol| has_scheme(value, protocol)) {
        return true;
    }
    // AUTHMESH_PORT_8400_TCP, and the same with _PROTO, _PORT, _ADDR.
    let parts = ["_PROTO", "_PORT", "_ADDR"];
    let port = parts.iter().find_map(|part| name.strip_suffix(part)).unwrap_or(name);
    let mut words = port.rsplit('_');
    words.next().is_some_and(|word| PROTOCOLS.contains(&word))
        && words
            .next()
            .is_some_and(|word| !word.is_empty() && word.bytes().all(|b| b.is_ascii_digit()))
        && words.next() == Some("PORT")
}

fn has_scheme(value: &str, protocol: &str) -> bool {
    let scheme = value.split_once("://").map(|(scheme, _)| scheme);
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(protocol))
}
