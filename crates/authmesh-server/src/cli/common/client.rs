//! A client for the admin API of a running node.

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use authmesh_core::internal::text;
use authmesh_core::jose::json::{DeserializeError, deserialize};
use clap::Args;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use reqwest::{Client, Method, Request, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::endpoint::{Endpoint, INVALID_URL_MESSAGE, TlsArgs, root_cause};
use super::io::{Failure, Io, read_up_to, runtime};
use super::local_node::LocalNode;
use super::text::{HIDDEN, path_name, sanitize};
use crate::config::{Config, LoadedConfig, Secret, local_url, parse_address};
use crate::serve::GENERATED_CREDENTIAL_PATH;

const DEFAULT_URL: &str = "http://127.0.0.1:8500";
const URL_VARIABLE: &str = "AUTHMESH_ADMIN_URL";
const TOKEN_VARIABLE: &str = "AUTHMESH_ADMIN_TOKEN";
/// This variable and the next configure the node. A command that runs in its environment uses them as defaults.
const LISTEN_VARIABLE: &str = "AUTHMESH_ADMIN_LISTEN";
const TOKEN_FILE_VARIABLE: &str = "AUTHMESH_ADMIN_TOKEN_FILE";
const CREDENTIAL_OF_NODE: &str = "the node's state directory or admin.token_file, or pass another with --token-file";

/// Timeout for a whole request, including the response body.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Large enough for a list of 4,096 members.
const MAX_RESPONSE_BYTES: usize = 4 * 1024 * 1024;

/// Options that select the node and the credential.
#[derive(Args)]
pub(crate) struct ClientArgs {
    /// Base URL of the node's admin API [env: AUTHMESH_ADMIN_URL] [default: the address in the state directory, in the
    /// file AUTHMESH_CONFIG or in AUTHMESH_ADMIN_LISTEN, otherwise http://127.0.0.1:8500]
    #[arg(long, value_name = "URL", conflicts_with_all = ["config", "state_dir"])]
    admin_url: Option<String>,
    /// Read the admin API's address and credential from this configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Find the node and its credential through the directory that was passed to `authmesh serve --state-dir`
    /// [env: AUTHMESH_STATE_DIR, unless a URL or another node's configuration file is given]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Read the admin credential from this file instead of AUTHMESH_ADMIN_TOKEN
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
}

/// A client for the admin API of one node. It contains the credential, so it has no `Debug`.
pub(crate) struct AdminClient {
    base_url: Url,
    is_listen_address: bool,
    bearer_header: HeaderValue,
    /// Kept to redact it from error messages.
    credential: String,
    credential_source: &'static str,
    client: Client,
    runtime: Runtime,
}

impl AdminClient {
    /// Determines the node and the credential, without sending anything.
    pub(crate) fn new(args: &ClientArgs, io: &mut Io<'_>) -> Result<Self, Failure> {
        let config = args.config.as_deref();
        let url_variable = io.var(URL_VARIABLE).map(str::to_owned);
        let url = args.admin_url.as_deref().or(url_variable.as_deref());
        let local_node = LocalNode::find(args.state_dir.as_deref(), config, url, io)?;
        let (endpoint, config_credential) = match (local_node, config) {
            (Some(node), _) => state_dir_endpoint(&node, io)?,
            (None, Some(path)) => config_file_endpoint(path, args.token_file.is_none(), io)?,
            (None, None) => match url {
                Some(url) => (Endpoint::parse(url)?, None),
                None => local_endpoint(io)?,
            },
        };

        let credential = match (&args.token_file, config_credential, io.var(TOKEN_VARIABLE)) {
            (Some(path), ..) => read_credential(path, "--token-file")?,
            (None, Some(config_credential), _) => config_credential,
            (None, None, Some(credential)) => credential.to_owned(),
            (None, None, None) => match io.var(TOKEN_FILE_VARIABLE) {
                Some(path) => read_credential(Path::new(path), TOKEN_FILE_VARIABLE)?,
                None => {
                    generated_credential(&endpoint).map_err(|error| Self::missing_credential(args, error.kind()))?
                }
            },
        };
        let source = match &args.token_file {
            Some(_) => "--token-file",
            None if io.var(TOKEN_VARIABLE) == Some(credential.as_str()) => TOKEN_VARIABLE,
            None => CREDENTIAL_OF_NODE,
        };
        Self::with_endpoint(endpoint, credential, source, &args.tls, io)
    }

    /// Says how to supply a credential. `read_error` is why the generated one cannot be used.
    fn missing_credential(args: &ClientArgs, read_error: ErrorKind) -> Failure {
        let hint = match read_error {
            ErrorKind::PermissionDenied => {
                format!(", or run the command as root to use {GENERATED_CREDENTIAL_PATH}")
            }
            _ => String::new(),
        };
        let state_dir = if args.state_dir.is_none() {
            " or --state-dir"
        } else {
            ""
        };
        Failure::new(format!(
            "the admin API needs a credential: set {TOKEN_VARIABLE} or use --token-file{state_dir}{hint}"
        ))
    }

    /// Creates a client for the admin API of `node`, or else of a configuration. `None` if the API is disabled, or if
    /// its credential is unknown. Sends nothing.
    pub(crate) fn for_node(
        node: Option<&LocalNode>,
        loaded: &LoadedConfig,
        io: &mut Io<'_>,
    ) -> Result<Option<Self>, Failure> {
        let api = match node {
            Some(node) if node.file.admin_url.is_none() => None,
            Some(node) => {
                let (endpoint, credential) = state_dir_endpoint(node, io)?;
                let configured = loaded
                    .config
                    .admin
                    .token
                    .as_ref()
                    .map(|token| token.expose().to_owned());
                Some(endpoint).zip(credential.or(configured))
            }
            None => config_endpoint(&loaded.config)?,
        };
        api.map(|(endpoint, credential)| {
            Self::with_endpoint(endpoint, credential, CREDENTIAL_OF_NODE, &TlsArgs::NONE, io)
        })
        .transpose()
    }

    fn with_endpoint(
        endpoint: Endpoint,
        credential: String,
        credential_source: &'static str,
        tls: &TlsArgs,
        io: &mut Io<'_>,
    ) -> Result<Self, Failure> {
        let bearer_header = bearer_header(&credential)?;
        if endpoint.url.scheme() == "http" && !endpoint.is_loopback() {
            io.note(&format!(
                "warning: the connection to {} uses plain http, so anyone on the network can read the admin \
                 credential. Use https, or run the command on the node's host",
                sanitize(endpoint.url.host_str().unwrap_or_default())
            ))?;
        }
        Ok(Self {
            client: endpoint.client(tls, io)?,
            is_listen_address: endpoint.is_listen_address,
            base_url: endpoint.url,
            bearer_header,
            credential,
            credential_source,
            runtime: runtime()?,
        })
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Result<AdminResponse, Failure> {
        self.post_slow(path, body, Duration::ZERO)
    }

    /// Like [`post`](Self::post), but adds `extra_timeout` to the timeout.
    pub(crate) fn post_slow(
        &self,
        path: &str,
        body: &Value,
        extra_timeout: Duration,
    ) -> Result<AdminResponse, Failure> {
        let mut request = self.request(Method::POST, path)?;
        *request.timeout_mut() = Some(TIMEOUT + extra_timeout);
        request
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        *request.body_mut() = Some(body.to_string().into());
        self.runtime.block_on(self.send(request))
    }

    pub(crate) fn get(&self, path: &str) -> Result<AdminResponse, Failure> {
        let request = self.request(Method::GET, path)?;
        self.runtime.block_on(self.send(request))
    }

    pub(crate) fn delete(&self, path: &str) -> Result<AdminResponse, Failure> {
        let request = self.request(Method::DELETE, path)?;
        self.runtime.block_on(self.send(request))
    }

    /// Sends four `GET`s concurrently.
    pub(crate) fn get_all(&self, paths: [&str; 4]) -> Result<[AdminResponse; 4], Failure> {
        let [a, b, c, d] = paths.map(|path| self.request(Method::GET, path));
        let [a, b, c, d] = [a?, b?, c?, d?].map(|request| self.send(request));
        let (a, b, c, d) = self.runtime.block_on(async { tokio::join!(a, b, c, d) });
        Ok([a?, b?, c?, d?])
    }

    fn request(&self, method: Method, path: &str) -> Result<Request, Failure> {
        let url = self
            .base_url
            .join(path)
            .map_err(|_| Failure::new(INVALID_URL_MESSAGE))?;
        let mut request = Request::new(method, url);
        *request.timeout_mut() = Some(TIMEOUT);
        request.headers_mut().insert(AUTHORIZATION, self.bearer_header.clone());
        Ok(request)
    }

    async fn send(&self, request: Request) -> Result<AdminResponse, Failure> {
        let to_failure = |error: reqwest::Error| Failure::new(self.describe_error(&error));
        let mut response = self.client.execute(request).await.map_err(to_failure)?;
        let retry_after = response
            .headers()
            .get(RETRY_AFTER)
            .and_then(|value| value.to_str().ok()?.parse().ok());

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(to_failure)? {
            if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(Failure::new(format!(
                    "the response from {} is larger than {MAX_RESPONSE_BYTES} bytes. Check that the URL points to a \
                     node's admin API",
                    sanitize(self.base_url.as_str())
                )));
            }
            body.extend_from_slice(&chunk);
        }

        Ok(AdminResponse {
            status: response.status().as_u16(),
            retry_after: retry_after.map(Duration::from_secs),
            body,
            base_url: sanitize(self.base_url.as_str()),
            credential: self.credential.clone(),
            credential_source: self.credential_source,
        })
    }

    fn describe_error(&self, error: &reqwest::Error) -> String {
        let url = sanitize(self.base_url.as_str());
        let cause = root_cause(error);
        if error.is_timeout() {
            return format!("the request to {url} timed out. Check that the node is running and not overloaded");
        }
        if error.is_connect() {
            let advice = if self.is_listen_address {
                String::new()
            } else {
                format!(" and that --admin-url or {URL_VARIABLE} is correct")
            };
            return format!("could not connect to {url} ({cause}). Check that the node is running{advice}");
        }
        format!("could not read the response from {url} ({cause}). Check that the URL points to a node's admin API")
    }
}

/// A response from the admin API. It has no `Debug`, like [`AdminClient`].
pub(crate) struct AdminResponse {
    pub(crate) status: u16,
    pub(crate) retry_after: Option<Duration>,
    body: Vec<u8>,
    base_url: String,
    /// Kept to redact it from error messages.
    credential: String,
    credential_source: &'static str,
}

/// Problem details (RFC 9457).
#[derive(Deserialize, Default)]
#[serde(default)]
struct ProblemDetails {
    #[serde(rename = "type")]
    kind: String,
    title: String,
    detail: String,
}

impl AdminResponse {
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        deserialize(&self.body).map_err(|error| {
            let cause = match error {
                DeserializeError::ReservedName => error.to_string(),
                // The parser's message would quote the response.
                DeserializeError::Invalid(error) => format!("line {}, column {}", error.line(), error.column()),
            };
            Failure::new(format!(
                "unexpected response from {} ({cause}). Check that the URL points to a node's admin API and that the \
                 node and the CLI have the same version",
                self.base_url
            ))
        })
    }

    /// Fails with the node's error message unless the status is 200 or 204. Redacts `secrets` from the message.
    pub(crate) fn check_status(&self, secrets: &[&str]) -> Result<&Self, Failure> {
        match self.status {
            200 | 204 => Ok(self),
            _ => Err(Failure::new(self.problem(secrets))),
        }
    }

    /// Whether the node rejected the request's content. Server errors and a wrong credential do not count.
    pub(crate) fn is_rejection(&self) -> bool {
        matches!(self.status, 400 | 409 | 413 | 422 | 507) && self.problem_details().is_some()
    }

    /// Whether a 404 or 405 means that the route does not exist, as opposed to a resource such as a token.
    pub(crate) fn is_unknown_route(&self) -> bool {
        let kind = self.problem_details().map(|problem| problem.kind).unwrap_or_default();
        let name = kind.strip_prefix(authmesh_tower::rejection::PREFIX);
        matches!(name, None | Some("not-found" | "method-not-allowed"))
    }

    /// Describes the error in the response. Hides the `secrets` and the credential, in case the node echoes them.
    pub(crate) fn problem(&self, secrets: &[&str]) -> String {
        let text = match self.problem_details() {
            Some(ProblemDetails { title, detail, .. }) if detail.is_empty() => title,
            Some(ProblemDetails { detail, .. }) => detail,
            None => format!("HTTP status {}", self.status),
        };
        let secrets = secrets.iter().copied().chain([self.credential.as_str()]);
        let text = secrets
            .filter(|secret| !secret.is_empty())
            .fold(text, |text, secret| text.replace(secret, HIDDEN));
        let advice = match self.status {
            401 | 403 => format!(". Check the credential in {}", self.credential_source),
            404 | 405 if self.is_unknown_route() => ". Check that the URL points to the admin API".to_owned(),
            _ => String::new(),
        };
        format!(
            "{} responded: {}{advice}",
            self.base_url,
            sanitize(text.trim_end_matches('.'))
        )
    }

    fn problem_details(&self) -> Option<ProblemDetails> {
        let problem: ProblemDetails = deserialize(&self.body).ok()?;
        (!problem.title.is_empty() || !problem.detail.is_empty()).then_some(problem)
    }
}

/// Returns the admin API of a node with a state directory, and its credential if this user can read it from a file.
/// The variables for the credential override the variable for the directory.
fn state_dir_endpoint(node: &LocalNode, io: &Io<'_>) -> Result<(Endpoint, Option<String>), Failure> {
    let endpoint = node.admin_api()?;
    if node.is_from_variable && io.var(TOKEN_VARIABLE).or(io.var(TOKEN_FILE_VARIABLE)).is_some() {
        return Ok((endpoint, None));
    }

    let generated = node.generated_credential()?;
    let credential = generated.or_else(|| read_credential(node.file.token_file.as_deref()?, "admin.token_file").ok());
    Ok((endpoint, credential))
}

/// Returns the admin API that a configuration file describes, and its credential if that is needed.
fn config_file_endpoint(
    path: &Path,
    needs_credential: bool,
    io: &Io<'_>,
) -> Result<(Endpoint, Option<String>), Failure> {
    let config = io.read_config(Some(path))?;
    let disabled = |reason: &str| {
        Failure::new(format!(
            "{}: the admin API is disabled because {reason}",
            path_name(path)
        ))
    };

    let url = config
        .listener_url("admin")?
        .ok_or_else(|| disabled("admin.listen is off"))?;
    let endpoint = Endpoint::of_listener(&url)?;
    if !needs_credential {
        return Ok((endpoint, None));
    }

    let credential = match config.admin_token()? {
        Some(token) => token.expose().to_owned(),
        None => generated_credential(&endpoint).map_err(|_| {
            disabled(&format!(
                "it has no credential: set admin.token_file or {TOKEN_VARIABLE}. If the node has a state directory, \
                 pass --state-dir"
            ))
        })?,
    };
    Ok((endpoint, Some(credential)))
}

/// Returns the admin API of the local node, and its credential if available, from the variables that the node uses.
fn local_endpoint(io: &Io<'_>) -> Result<(Endpoint, Option<String>), Failure> {
    // Only the node's user may be able to read the configuration and its secrets.
    let config = io.read_config(None).ok().filter(|config| !config.is_absent());
    let url = match &config {
        Some(config) => config.listener_url("admin")?,
        None => io
            .var(LISTEN_VARIABLE)
            .and_then(|listen| parse_address(listen, true).ok()?)
            .map(|listen| local_url(listen, false)),
    };
    let endpoint = match url {
        Some(url) => Endpoint::of_listener(&url)?,
        None => Endpoint::parse(DEFAULT_URL)?,
    };
    let token = config.as_ref().and_then(|config| config.admin_token().ok()?);
    Ok((endpoint, token.map(|token| token.expose().to_owned())))
}

/// Returns the admin API and its credential, or `None` if the API is disabled.
fn config_endpoint(config: &Config) -> Result<Option<(Endpoint, String)>, Failure> {
    let Some(listen) = config.admin.listen else {
        return Ok(None);
    };
    let endpoint = Endpoint::of_listener(&local_url(listen, config.uses_tls("admin")))?;
    let credential = match &config.admin.token {
        Some(token) => Some(token.expose().to_owned()),
        None => generated_credential(&endpoint).ok(),
    };
    Ok(credential.map(|credential| (endpoint, credential)))
}

/// Reads the admin credential that a node on this machine has generated for itself. Fails unless `endpoint` is on
/// loopback, to keep the secret local.
fn generated_credential(endpoint: &Endpoint) -> std::io::Result<String> {
    if !endpoint.is_loopback() {
        return Err(ErrorKind::NotFound.into());
    }
    std::fs::read_to_string(GENERATED_CREDENTIAL_PATH).map(|text| text.trim().to_owned())
}

/// Reads the admin credential. Errors name the `option` but not the path, because the user may have passed the
/// credential itself.
fn read_credential(path: &Path, option: &str) -> Result<String, Failure> {
    let limit = Secret::MAX_BYTES as u64;
    // Allow for UTF-16, which takes twice as much space, and for surrounding white space and quotation marks.
    let bytes = File::open(path)
        .and_then(|file| read_up_to(file, 2 * limit + 64))
        .map_err(|error| {
            Failure::new(format!(
                "{option}: cannot read the file: {}. Use a file that contains the admin credential",
                sanitize(&error.to_string())
            ))
        })?;
    let text = text::decode(&bytes).map_err(|error| Failure::new(format!("{option}: the file {error}")))?;
    let text = text::unquote(&text);
    if text.is_empty() || text.len() as u64 > limit {
        return Err(Failure::new(format!(
            "{option}: the file must contain the admin credential and nothing else, at most {limit} bytes"
        )));
    }
    Ok(text.to_owned())
}

fn bearer_header(credential: &str) -> Result<HeaderValue, Failure> {
    let is_visible_ascii = credential.bytes().all(|byte| byte.is_ascii_graphic());
    let value = HeaderValue::from_str(&format!("Bearer {credential}"));
    match value {
        Ok(mut value) if is_visible_ascii => {
            value.set_sensitive(true);
            Ok(value)
        }
        _ => Err(Failure::new(
            "the admin credential contains a space, a control character or a non-ASCII character, so it cannot be \
             sent in an HTTP header",
        )),
    }
}
