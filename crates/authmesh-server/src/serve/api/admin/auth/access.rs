//! Authentication and roles of the admin API: credentials and browser sessions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_core::internal::text;
use axum::extract::Request;
use http::HeaderMap;
use http::header::{AUTHORIZATION, COOKIE};
use parking_lot::{Mutex, RwLock};
use schemars::JsonSchema;
use serde::Serialize;

use crate::config::{Admin, Config, Operator, Role, Secret, read_operators};
use crate::random;
use crate::serve::base::credential::{bearer, constant_time_eq, credential_file};
use crate::serve::base::reload::{WatchedFile, WatchedFiles};

const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// At the limit, a new session evicts the oldest.
const MAX_SESSIONS: usize = 256;
/// Only the status page sends this header. Browsers do not let other sites add it, which prevents CSRF.
const PAGE_HEADER: &str = "x-authmesh-page";

/// The operator who sent an admin request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct AdminCaller {
    /// The operator's name. `None` for the admin token, which has no name.
    name: Option<String>,
    role: Role,
}

impl AdminCaller {
    pub(crate) fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    pub(crate) fn has_role(&self, role: Role) -> bool {
        self.role >= role
    }

    /// The author to record in a revocation: the operator's name, if any, then the author that the request states.
    pub(crate) fn author(&self, stated_author: Option<String>) -> String {
        match (&self.name, stated_author) {
            (None, stated_author) => stated_author.unwrap_or_else(|| "admin".to_owned()),
            (Some(name), None) => name.clone(),
            (Some(name), Some(stated_author)) => format!("{name}: {stated_author}"),
        }
    }
}

/// The credentials of a node, and the sessions that were opened with them.
#[derive(Debug)]
pub(crate) struct AdminAccess {
    credentials: RwLock<Credentials>,
    sessions: Mutex<Vec<Session>>,
    /// Unique to the process. Cookies ignore ports, so nodes on one host would otherwise overwrite each other's cookie.
    cookie_name: String,
    one_time_code: Mutex<Option<String>>,
}

#[derive(Debug)]
struct Credentials {
    admin_token: Option<Secret>,
    operators: Vec<Operator>,
}

#[derive(Debug)]
struct Session {
    /// The credential that opened the session. It is looked up for each request, so removing it ends the session.
    credential: Secret,
    id: String,
    start: Instant,
}

impl Credentials {
    fn all(&self) -> impl Iterator<Item = (AdminCaller, &Secret)> {
        let admin_token = self.admin_token.iter().map(|secret| {
            let name = None;
            let role = Role::Admin;
            (AdminCaller { name, role }, secret)
        });
        let operators = self.operators.iter().map(|operator| {
            let name = Some(operator.name.clone());
            let role = operator.role;
            (AdminCaller { name, role }, &operator.credential)
        });
        admin_token.chain(operators)
    }
}

impl AdminAccess {
    /// Returns `None` if the system's random number generator fails.
    pub(crate) fn new(admin_token: Option<Secret>, operators: &[Operator]) -> Option<Self> {
        let id = random::hex::<4>().ok()?;
        Some(Self {
            credentials: RwLock::new(Credentials {
                admin_token,
                operators: operators.to_vec(),
            }),
            sessions: Mutex::default(),
            cookie_name: format!("authmesh-{id}"),
            one_time_code: Mutex::default(),
        })
    }

    /// Creates a code that signs a browser in once, with the rights of the admin token or else the first operator.
    pub(crate) fn create_one_time_code(&self) -> Option<String> {
        let code = random::hex::<32>().ok()?;
        *self.one_time_code.lock() = Some(code.clone());
        Some(code)
    }

    /// Authenticates a request by its bearer credential or its session cookie.
    pub(crate) fn caller(&self, request: &Request) -> Option<AdminCaller> {
        let headers = request.headers();
        if headers.contains_key(AUTHORIZATION) {
            return bearer(headers).and_then(|presented| self.find_caller(presented));
        }
        let id = self.session_id(headers).filter(|_| is_from_status_page(headers))?;
        let sessions = self.sessions.lock();
        let session = sessions.iter().find(|session| constant_time_eq(&session.id, id))?;
        let is_open = session.start.elapsed() < SESSION_LIFETIME;
        is_open.then(|| self.find_caller(session.credential.expose()))?
    }

    /// Whether a status page that has just been opened checks for a session, and presents no credential of any kind.
    pub(crate) fn is_sign_in_check(&self, request: &Request) -> bool {
        let headers = request.headers();
        let has_credential = headers.contains_key(AUTHORIZATION) || self.session_id(headers).is_some();
        request.uri().path() == "/v1/session" && is_from_status_page(headers) && !has_credential
    }

    fn find_caller(&self, presented: &str) -> Option<AdminCaller> {
        // Compare with every credential, so that the timing does not reveal which one matched.
        self.credentials.read().all().fold(None, |matched, (caller, secret)| {
            if constant_time_eq(secret.expose(), presented) {
                Some(caller)
            } else {
                matched
            }
        })
    }

    /// Opens a session with a credential or the one-time code. Returns the cookie to set.
    pub(crate) fn sign_in(&self, presented: &str, is_https: bool) -> Option<(AdminCaller, String)> {
        // Strips white space and quotation marks that were pasted with the credential.
        let presented = text::unquote(presented);
        let redeemed_credential = self.redeem_code(presented);
        let presented = redeemed_credential.as_ref().map_or(presented, Secret::expose);
        let caller = self.find_caller(presented)?;
        let credential = Secret::new(presented).ok()?;
        let id = random::hex::<32>().ok()?;
        let secure = if is_https { "; Secure" } else { "" };
        // Without `Path`, the cookie applies to this request's directory, which works behind a path prefix.
        let cookie = format!(
            "{}={id}; Max-Age={}; HttpOnly; SameSite=Strict{secure}",
            self.cookie_name,
            SESSION_LIFETIME.as_secs()
        );
        let mut sessions = self.sessions.lock();
        sessions.retain(|session| session.start.elapsed() < SESSION_LIFETIME);
        if sessions.len() >= MAX_SESSIONS {
            sessions.remove(0);
        }
        let start = Instant::now();
        sessions.push(Session { credential, id, start });
        Some((caller, cookie))
    }

    fn redeem_code(&self, presented: &str) -> Option<Secret> {
        let mut one_time_code = self.one_time_code.lock();
        one_time_code.take_if(|code| constant_time_eq(code, presented))?;
        self.credentials.read().all().next().map(|(_, secret)| secret.clone())
    }

    /// Ends the session of a request. Returns the cookie that removes it from the browser.
    pub(crate) fn sign_out(&self, headers: &HeaderMap) -> String {
        if let Some(id) = self.session_id(headers) {
            self.sessions
                .lock()
                .retain(|session| !constant_time_eq(&session.id, id));
        }
        format!("{}=; Max-Age=0; HttpOnly; SameSite=Strict", self.cookie_name)
    }

    fn session_id<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut pairs = cookies
            .flat_map(|value| value.split(';'))
            .filter_map(|pair| pair.trim().split_once('='));
        pairs.find_map(|(name, value)| (name == self.cookie_name).then_some(value))
    }
}

/// Returns `None` if the admin API has no credentials and no file that could supply them later.
pub(crate) fn load_access(config: &Config, files: &WatchedFiles) -> Option<Arc<AdminAccess>> {
    let Admin {
        token,
        token_file,
        operators_file,
        ..
    } = &config.admin;
    if token.is_none() && operators_file.is_none() && config.operators.is_empty() {
        return None;
    }
    let access = Arc::new(AdminAccess::new(token.clone(), &config.operators)?);
    if let Some((path, token)) = token_file.clone().zip(token.clone()) {
        let access = Arc::clone(&access);
        files.watch(
            credential_file("admin.token_file", path, token),
            move |secret: &Secret| {
                access.credentials.write().admin_token = Some(secret.clone());
                Ok(())
            },
        );
    }
    if let Some(path) = operators_file.clone() {
        let access = Arc::clone(&access);
        let file = WatchedFile::new(
            "admin.operators_file",
            path,
            "list of operators",
            config.operators.clone(),
            read_operators,
        );
        files.watch(file, move |operators: &Vec<Operator>| {
            // Removed operators immediately lose their rights and their sessions.
            access.credentials.write().operators = operators.clone();
            Ok(())
        });
    }
    Some(access)
}

/// Whether the request comes from this node's status page and not from another site.
pub(super) fn is_from_status_page(headers: &HeaderMap) -> bool {
    let site = headers.get("sec-fetch-site");
    headers.contains_key(PAGE_HEADER) && site.is_none_or(|site| site == "same-origin")
}
