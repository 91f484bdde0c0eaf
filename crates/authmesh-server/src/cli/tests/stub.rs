//! A stub of the admin API on the loopback interface.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use axum::Router;
use axum::body::{Bytes, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use http::header::{AUTHORIZATION, LOCATION};
use serde_json::Value;
use tokio::sync::oneshot;

use super::{CommandOutput, authmesh};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct RecordedRequest {
    pub(super) method: String,
    pub(super) target: String,
    pub(super) bearer: String,
    pub(super) body: Value,
}

pub(super) struct TestServer {
    pub(super) url: String,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

pub(super) struct Stub {
    pub(super) url: String,
    seen: Arc<Mutex<Vec<RecordedRequest>>>,
    _server: TestServer,
}

impl TestServer {
    pub(super) fn start(app: impl Future<Output = Router> + Send + 'static) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (stop, stopped) = oneshot::channel::<()>();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                let app = app.await;
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                // No graceful shutdown, because clients may keep connections open.
                tokio::select! {
                    served = axum::serve(listener, app) => served.unwrap(),
                    _ = stopped => {}
                }
            });
        });
        Self {
            url,
            stop: Some(stop),
            thread: Some(thread),
        }
    }
}

impl Stub {
    /// Responds to these paths with these statuses and bodies. Other paths get 404 without a body.
    pub(super) fn start(responses: &[(&str, u16, String)]) -> Self {
        let responses: Arc<Vec<(String, u16, String)>> = Arc::new(
            responses
                .iter()
                .map(|(path, status, body)| ((*path).to_owned(), *status, body.clone()))
                .collect(),
        );
        let seen = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&seen);
        let app = Router::new().fallback(move |request: Request| {
            let responses = Arc::clone(&responses);
            let log = Arc::clone(&log);
            async move { respond(request, &responses, &log).await }
        });

        let server = TestServer::start(async { app });
        Self {
            url: server.url.clone(),
            seen,
            _server: server,
        }
    }

    /// Runs a command against this stub.
    pub(super) fn run(&self, args: &[&str]) -> CommandOutput {
        authmesh(args).at(&self.url).run()
    }

    /// The requests so far, sorted by target.
    pub(super) fn seen(&self) -> Vec<RecordedRequest> {
        let mut seen = self.seen.lock().unwrap().clone();
        seen.sort_by(|a, b| a.target.cmp(&b.target));
        seen
    }

    /// The only request.
    #[track_caller]
    pub(super) fn only(&self) -> RecordedRequest {
        let [seen] = <[RecordedRequest; 1]>::try_from(self.seen()).unwrap();
        seen
    }
}

async fn respond(request: Request, responses: &[(String, u16, String)], log: &Mutex<Vec<RecordedRequest>>) -> Response {
    let (parts, body) = request.into_parts();
    let body: Bytes = to_bytes(body, 1 << 20).await.unwrap();
    let header = |name| parts.headers.get(name).map(|value| value.to_str().unwrap().to_owned());
    log.lock().unwrap().push(RecordedRequest {
        method: parts.method.to_string(),
        target: parts.uri.to_string(),
        bearer: header(AUTHORIZATION).unwrap_or_default(),
        body: serde_json::from_slice(&body).unwrap_or_default(),
    });
    // Responses for `PATH+confirm` apply to requests with a confirmation.
    let confirms = body.windows(10).any(|part| part == b"\"confirm\":");
    let confirmed = format!("{}+confirm", parts.uri.path());
    let special = responses.iter().find(|(path, ..)| confirms && *path == confirmed);
    match special.or_else(|| responses.iter().find(|(path, ..)| path == parts.uri.path())) {
        Some((_, status, body)) if (300..400).contains(status) => {
            (StatusCode::from_u16(*status).unwrap(), [(LOCATION, body.clone())]).into_response()
        }
        Some((_, status, body)) => (StatusCode::from_u16(*status).unwrap(), body.clone()).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let ended = thread.join();
            assert!(std::thread::panicking() || ended.is_ok(), "the stub panicked");
        }
    }
}
