//! `GET /follow`: streams all revocations to a follower. `docs/design/protocol/followers.md` describes the protocol.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::Follower;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use http::header::CONTENT_TYPE;
use http::{HeaderName, StatusCode};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::{Clients, OAuthState};
use crate::serve::base::peer::PeerAddr;
use crate::serve::base::replies::{oauth_error, unavailable};
use crate::serve::base::task;

pub(super) const PATH: &str = "/follow";
/// A follower that leaves a message unread for this long is disconnected. Its lease has long expired by then.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Carries the cursor of a follower that resumes.
const LAST_EVENT_ID: &str = "last-event-id";

/// The response of a node without followers.
pub(super) fn not_configured() -> Response {
    let description = "this node has no followers: add the name of the service to server.followers";
    oauth_error(StatusCode::NOT_FOUND, "invalid_request", description)
}

pub(super) async fn handle(State(app): State<Arc<OAuthState>>, request: Request) -> Response {
    let follower = app.clients.borrow().authenticate_follower(request.headers());
    let name = match follower {
        Ok(follower) => follower.name.clone(),
        Err(error) => return error.to_response(&app.mesh, PATH, request.extensions().get::<PeerAddr>()),
    };
    if request.uri().query() != Some("v=1") {
        let description = "this node supports only version 1 of the follow protocol: send `GET /follow?v=1`";
        return oauth_error(StatusCode::BAD_REQUEST, "invalid_request", description);
    }
    let Some(mut stream) = app.mesh.follow() else {
        return unavailable(
            RETRY_AFTER,
            "this node has not loaded the revocations yet: try again, or connect to another node",
        );
    };
    if let Some(cursor) = request.headers().get(LAST_EVENT_ID).and_then(|id| id.to_str().ok()) {
        stream = stream.resume(cursor);
    }
    // One semaphore limits the streams and long polls, and provides their gauge.
    let Some(permit) = app.endpoint_metrics.try_admit_long_request() else {
        return unavailable(RETRY_AFTER, "this node has too many followers: connect to another node");
    };
    let address = request.extensions().get().map(|PeerAddr(address)| *address);
    let listing = app.endpoint_metrics.followers.add(&name, address);
    let (sender, receiver) = mpsc::channel(1);
    let clients = app.clients.clone();
    task::spawn(async move {
        send_messages(stream, &name, clients, sender).await;
        drop((permit, listing));
    });
    let headers = [
        (CONTENT_TYPE, "text/event-stream"),
        // Otherwise nginx would buffer the messages.
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    (headers, Body::from_stream(ReceiverStream::new(receiver))).into_response()
}

/// Returns when the stream ends, the follower disconnects or stops reading, or a reload removes the follower.
async fn send_messages(
    mut stream: Follower,
    name: &str,
    mut clients: watch::Receiver<Arc<Clients>>,
    sender: mpsc::Sender<Result<Bytes, Infallible>>,
) -> Option<()> {
    clients.mark_changed();
    loop {
        let event = tokio::select! {
            biased;
            () = sender.closed() => return None,
            reloaded = clients.changed() => {
                reloaded.ok()?;
                stream.set_rules(clients.borrow_and_update().follower(name)?.rules.clone());
                continue;
            }
            event = stream.next_event() => event?,
        };
        let event = Bytes::from_owner(Arc::<[u8]>::from(event));
        timeout(SEND_TIMEOUT, sender.send(Ok(event))).await.ok()?.ok()?;
    }
}
