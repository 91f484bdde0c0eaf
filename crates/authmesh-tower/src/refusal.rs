//! Logs rejected requests, if the node is configured to
//! ([`Builder::log_refusals`](authmesh_core::Builder::log_refusals)).

use authmesh_core::Verifier;
use authmesh_core::internal::Refusal;
use http::header::HOST;

use crate::bearer::{self, TokenSource};
use crate::head::RequestHead;
use crate::rejection::Rejection;

/// Logs why a request was rejected with a 4xx status. Skips 5xx, because the node already logs outages.
/// `source` says where requests carry their token.
pub(crate) fn log(verifier: &Verifier, source: &TokenSource, head: &RequestHead<'_>, rejection: &Rejection) {
    if !rejection.status().is_client_error() {
        return;
    }
    let token = bearer::find_presented(head, source).ok().flatten();
    let host = head.headers.get(HOST).and_then(|host| host.to_str().ok());
    verifier.log_refusal(&Refusal {
        reason: rejection.problem(),
        what: &rejection.operator_detail(),
        token: token.map(|(token, _)| token.as_bytes()),
        method: Some(head.method.as_str()),
        host: host.or_else(|| head.uri.host()),
        path: Some(head.uri.path()),
    });
}
