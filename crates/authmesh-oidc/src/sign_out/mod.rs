//! Terminates sessions and revokes refresh tokens at the identity provider.

mod access;
mod api;
mod list;
mod provider;
mod request;
mod survivors;

use std::collections::BTreeMap;
use std::path::Path;

use authmesh_core::ports::{UpstreamError, UpstreamFault};
use serde_json::Value;

use crate::client::HttpClient;
use crate::credentials::{ClientAuth, TokenFileCache};
use crate::discovery::{EndpointKind, Location};
use crate::failure::{config_error, response_error};
use crate::presets::SignOutPlan;

use access::Access;
use api::{Api, Call};
pub(crate) use list::ListSettings;
use list::{Listing, MAX_LIST_REQUESTS, SessionList, Sessions, user_exists};
use request::{Request, fill_body};
use survivors::UnconfirmedSessions;

/// Limit on the rounds of listing and ending sessions. The user can get a new session between two rounds.
const MAX_ROUNDS: usize = 4;
const DEFAULT_PER_SECOND: u32 = 5;

/// Calls a provider's API to end a user's sessions and refresh tokens. An authmesh revocation covers only access
/// tokens, and a browser with a refresh token gets a new access token within seconds.
///
/// Pass it to [`Builder::sign_out`](authmesh_core::Builder::sign_out). A sign-out then revokes the user, calls the
/// provider, and revokes again, because a token that was refreshed in between is newer than the first revocation.
///
/// ```no_run
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// use authmesh_oidc::{ClientAuth, HttpClient, SignOut, SignOutOutcome};
///
/// let sign_out = SignOut::new(&HttpClient::new()?)
///     .subject(["POST https://sso.example.com/admin/realms/acme/users/{subject}/logout"])?
///     .client_credentials("https://sso.example.com/realms/acme/token", ClientAuth::client_secret_basic("sign-out",
///     "secret")?)?;
/// assert_eq!(sign_out.end_subject("0b7c").await?, SignOutOutcome::Ended);
/// # Ok(())
/// # }
/// ```
///
/// User and session IDs are escaped in URLs and bodies, and are omitted from errors. A request is retried once after a
/// connection error, 401, 429 or 5xx. The retry waits for the provider's rate limit, if that ends within 5 s.
///
/// A 404 means [`SignOutOutcome::Unknown`] only if its body is a JSON error about the user or session. Any other 404 is
/// an error, because it may come from a proxy that hides the API.
#[derive(Debug)]
#[must_use = "it sends nothing until an `end_` method is called"]
pub struct SignOut {
    api: Api,
    subject_requests: Vec<Request>,
    session_requests: Vec<Request>,
    subject_body: Option<Value>,
    session_body: Option<Value>,
    /// The requests that list a user's sessions. Together, they return all sessions.
    lists: Vec<SessionList>,
    /// Facts about the provider's API, such as how long it still issues tokens after a sign-out.
    plan: SignOutPlan,
    per_second: u32,
    /// Whether `session_requests` are repeated until they find no session.
    sessions_can_return: bool,
    unconfirmed: UnconfirmedSessions,
}

/// The result of signing out a user or a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SignOutOutcome {
    /// The provider ended the sessions.
    Ended,
    /// The provider does not know the user or session.
    Unknown,
}

impl SignOut {
    /// Creates a `SignOut` with no requests and no credentials.
    pub fn new(http: &HttpClient) -> Self {
        Self {
            api: Api {
                http: http.clone(),
                access: Access::None,
            },
            subject_requests: Vec::new(),
            session_requests: Vec::new(),
            subject_body: None,
            session_body: None,
            lists: Vec::new(),
            plan: SignOutPlan::default(),
            per_second: DEFAULT_PER_SECOND,
            sessions_can_return: false,
            unconfirmed: UnconfirmedSessions::default(),
        }
    }

    /// Uses all requests of a preset (the built-in settings for a provider), including those that list a user's
    /// sessions. Add the credentials separately.
    ///
    /// # Errors
    /// As [`subject`](Self::subject).
    pub fn plan(mut self, plan: &SignOutPlan) -> Result<Self, UpstreamError> {
        let policy = self.api.http.inner.settings.url_policy;
        let lists = plan.lists.iter().map(|list| SessionList::parse(list, policy));
        self.lists = lists.collect::<Result<_, _>>().map_err(config_error)?;
        self.session_body = plan.session_body.as_deref().map(parse_body).transpose()?;
        self.plan = plan.clone();
        self = self.subject(&plan.subject)?.session(&plan.session)?;
        self.sessions_can_return = plan.repeated_session.as_ref() == Some(&plan.session);
        Ok(self)
    }

    /// How many users a node may sign out at the provider per second. It does not limit direct calls of the `end_`
    /// methods. Default: 5.
    pub fn per_second(mut self, users: u32) -> Self {
        self.per_second = users;
        self
    }

    /// Sets the requests that end all sessions of a user, each as `METHOD URL`. `{subject}` stands for the user's ID.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when a request is not a method and a URL that the HTTP client allows.
    pub fn subject<S: AsRef<str>>(mut self, requests: impl IntoIterator<Item = S>) -> Result<Self, UpstreamError> {
        self.subject_requests = self.parse_requests(requests, "subject")?;
        Ok(self)
    }

    /// Sets the requests that end one session. `{session}` stands for its ID.
    ///
    /// # Errors
    /// As [`subject`](Self::subject).
    pub fn session<S: AsRef<str>>(mut self, requests: impl IntoIterator<Item = S>) -> Result<Self, UpstreamError> {
        self.session_requests = self.parse_requests(requests, "session")?;
        self.sessions_can_return = false;
        Ok(self)
    }

    fn parse_requests<S: AsRef<str>>(
        &self,
        requests: impl IntoIterator<Item = S>,
        placeholder: &str,
    ) -> Result<Vec<Request>, UpstreamError> {
        let policy = self.api.http.inner.settings.url_policy;
        requests
            .into_iter()
            .map(|text| Request::parse(text.as_ref(), placeholder, policy).map_err(config_error))
            .collect()
    }

    /// Sets the JSON body of the [`subject`](Self::subject) requests. `{subject}` in its strings is the user's ID.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when it is not JSON.
    pub fn body(mut self, json: &str) -> Result<Self, UpstreamError> {
        self.subject_body = Some(parse_body(json)?);
        Ok(self)
    }

    /// Gets access tokens by the client credentials grant (RFC 6749 section 4.4) from this token endpoint.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when the HTTP client does not allow the URL.
    pub fn client_credentials(mut self, token_url: &str, auth: ClientAuth) -> Result<Self, UpstreamError> {
        let token_endpoint = Location::at(EndpointKind::Token, token_url, &self.api.http)?;
        self.api.access = Access::client(token_endpoint, auth);
        Ok(self)
    }

    /// Like [`client_credentials`](Self::client_credentials), with the token endpoint from the issuer's discovery
    /// document.
    ///
    /// # Errors
    /// As [`client_credentials`](Self::client_credentials).
    pub fn discover_client_credentials(mut self, issuer: &str, auth: ClientAuth) -> Result<Self, UpstreamError> {
        let token_endpoint = Location::discover(EndpointKind::Token, issuer, None, &self.api.http)?;
        self.api.access = Access::client(token_endpoint, auth);
        Ok(self)
    }

    /// The `scope` and `audience` to request with the client credentials grant. Call `client_credentials` or
    /// `discover_client_credentials` first.
    pub fn scope_and_audience(mut self, scope: Option<String>, audience: Option<String>) -> Self {
        self.api.access.set_token_parameters(scope, audience);
        self
    }

    /// Authenticates to the provider with the token in this file, which is read for each request. `header` is the value
    /// of `Authorization`, with `{token}` as a placeholder.
    pub fn token_file(mut self, path: impl AsRef<Path>, header: impl Into<String>) -> Self {
        self.api.access = Access::TokenFile {
            path: path.as_ref().to_owned(),
            header: header.into(),
            cache: TokenFileCache::default(),
        };
        self
    }

    /// Replaces the OAuth client's credentials, for example after a rotation of its secret. No effect without
    /// [`client_credentials`](Self::client_credentials) or
    /// [`discover_client_credentials`](Self::discover_client_credentials).
    pub fn set_client_auth(&self, auth: ClientAuth) {
        self.api.access.set_client_auth(auth);
    }

    /// Whether requests for ending individual sessions are configured.
    #[must_use]
    pub fn ends_sessions(&self) -> bool {
        !self.session_requests.is_empty()
    }

    /// Whether [`end_subject`](Self::end_subject) has requests to send.
    #[must_use]
    pub fn ends_subjects(&self) -> bool {
        !self.subject_requests.is_empty() || self.lists_sessions()
    }

    /// Whether a user's sessions can be listed and ended one by one, as
    /// [`end_other_sessions`](Self::end_other_sessions) requires.
    #[must_use]
    pub fn lists_sessions(&self) -> bool {
        !self.lists.is_empty() && self.ends_sessions()
    }

    /// Ends the sessions and refresh tokens of a user: sends the requests for the subject, and then ends each session
    /// that the provider still lists.
    ///
    /// # Errors
    /// [`UpstreamError`] if the provider did not confirm the sign-out.
    pub async fn end_subject(&self, subject: &str) -> Result<SignOutOutcome, UpstreamError> {
        if self.subject_requests.is_empty() && self.lists_sessions() {
            return self.terminate_listed_sessions(subject, None, Sessions::new()).await;
        }

        // A session that survives the requests for the subject is no longer listed afterwards.
        let lists = self.lists.get(..1).filter(|_| self.sessions_can_return);
        let earlier = Listing::fetch(&self.api, lists.unwrap_or_default(), subject).await;

        let body = self.subject_body.as_ref();
        let result = self.send_all(&self.subject_requests, "subject", subject, body).await?;
        if result == SignOutOutcome::Ended && self.lists_sessions() {
            self.terminate_listed_sessions(subject, None, earlier?.sessions).await?;
        }
        Ok(result)
    }

    /// Ends all sessions of a user except `kept_session`.
    ///
    /// # Errors
    /// As [`end_subject`](Self::end_subject), and [`UpstreamFault::Configuration`] if
    /// [`lists_sessions`](Self::lists_sessions) is false.
    pub async fn end_other_sessions(&self, subject: &str, kept_session: &str) -> Result<SignOutOutcome, UpstreamError> {
        if !self.lists_sessions() {
            return Err(config_error("no request lists a user's sessions".to_owned()));
        }
        self.terminate_listed_sessions(subject, Some(kept_session), Sessions::new())
            .await
    }

    /// Ends one session.
    ///
    /// # Errors
    /// As [`end_subject`](Self::end_subject).
    pub async fn end_session(&self, session: &str) -> Result<SignOutOutcome, UpstreamError> {
        let result = self.delete_session(session).await?;
        if result == SignOutOutcome::Ended && self.sessions_can_return {
            self.delete_until_gone([session.to_owned()].into()).await?;
        }
        Ok(result)
    }

    async fn delete_session(&self, session: &str) -> Result<SignOutOutcome, UpstreamError> {
        let body = self.session_body.as_ref();
        self.send_all(&self.session_requests, "session", session, body).await
    }

    /// Lists the sessions and ends each, until the list has no new ones. If the request to end a session failed, that
    /// counts as an error only if the next list still has the session. `terminated` has the sessions that this
    /// sign-out has already ended.
    async fn terminate_listed_sessions(
        &self,
        subject: &str,
        kept_session: Option<&str>,
        mut terminated: Sessions,
    ) -> Result<SignOutOutcome, UpstreamError> {
        let mut results: BTreeMap<String, Result<SignOutOutcome, UpstreamError>> = BTreeMap::new();
        for _ in 0..MAX_ROUNDS {
            let listing = Listing::fetch(&self.api, &self.lists, subject).await?;
            let has_no_sessions = results.is_empty() && listing.sessions.is_empty();
            if listing.is_unknown_user || (has_no_sessions && !user_exists(&self.api, &self.lists, subject).await?) {
                return Ok(SignOutOutcome::Unknown);
            }

            let mut has_new_sessions = false;
            let mut last_error = None;
            for (session, refreshed_at) in listing
                .sessions
                .into_iter()
                .filter(|(id, _)| Some(&**id) != kept_session)
            {
                match results.get(&session) {
                    Some(Ok(SignOutOutcome::Ended)) => {}
                    Some(Ok(SignOutOutcome::Unknown)) => {
                        let message = "the provider lists a session that the request for one session does not end";
                        last_error = Some(response_error(message.to_owned()));
                    }
                    Some(Err(error)) => last_error = Some(error.clone()),
                    None => {
                        has_new_sessions = true;
                        let result = match self.delete_session(&session).await {
                            // Only an error response (`Answer`) is specific to this session. An outage, a wrong setting
                            // or a rate limit would fail the other sessions too.
                            Err(error)
                                if error.fault != UpstreamFault::InvalidResponse || error.retry_after.is_some() =>
                            {
                                return Err(error);
                            }
                            result => result,
                        };
                        results.insert(session.clone(), result);
                        let latest = terminated.entry(session).or_default();
                        *latest = refreshed_at.max(*latest);
                    }
                }
            }

            // After ending any session, list again: only the next list shows which errors matter.
            match last_error {
                _ if has_new_sessions => {}
                Some(error) => return Err(error),
                None if listing.is_truncated => {
                    return Err(response_error(format!(
                        "listing the user's sessions takes more than {MAX_LIST_REQUESTS} requests, so some may remain"
                    )));
                }
                None => {
                    self.terminate_survivors(subject, terminated, kept_session).await?;
                    return Ok(SignOutOutcome::Ended);
                }
            }
        }
        Err(response_error(format!(
            "the user had new sessions in each of {MAX_ROUNDS} attempts: disable the account at the provider"
        )))
    }

    /// Sends the requests in order, with `id` in place of `placeholder`. The result is `Unknown` only if no request
    /// finds the ID: Keycloak, for example, has one request for online sessions and one for offline sessions.
    async fn send_all(
        &self,
        requests: &[Request],
        placeholder: &str,
        id: &str,
        body: Option<&Value>,
    ) -> Result<SignOutOutcome, UpstreamError> {
        if requests.is_empty() {
            return Err(config_error(format!(
                "no sign-out request is configured for a {placeholder}"
            )));
        }
        let body = body.map(|body| fill_body(body, placeholder, id));
        let mut result = SignOutOutcome::Unknown;
        for template in requests {
            let call = Call {
                template,
                url: template.url(&[(placeholder, id)], self.api.http.inner.settings.url_policy)?,
                id,
                body: body.as_ref(),
                trusts_any_404: false,
            };
            if self.api.send(&call).await?.is_some() {
                result = SignOutOutcome::Ended;
            }
        }
        Ok(result)
    }
}

fn parse_body(json: &str) -> Result<Value, UpstreamError> {
    serde_json::from_str(json).map_err(|error| config_error(format!("the body is not JSON: {error}")))
}
