//! Fetches the JWKS from the issuer.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::keys;
use authmesh_proto::time::Moment;
use tracing::Instrument as _;

use super::super::{Issuer, ParsedJwks};
use crate::base::error::upstream;
use crate::base::telemetry::{Timing, attr_value, record_failure, span};
use crate::cluster::node::Node;
use crate::ports::{FetchedBody, KeyFetch, UpstreamError, UpstreamFault};

pub(super) struct JwksResponse {
    pub(super) parsed: ParsedJwks,
    pub(super) sent_at: Moment,
    /// How long the issuer allows the JWKS to be cached, if it says so.
    pub(super) max_age: Option<Duration>,
    /// The newest generation (cluster-wide version) of the JWKS that was known before the request.
    pub(super) announced: u64,
}

impl Issuer {
    /// The name for metrics and traces. A `learned` issuer was not configured, but matched a URL template. It uses the
    /// template's name, because forged tokens could otherwise create any number of labels.
    pub(in super::super) fn label(&self) -> &str {
        match &self.learned {
            Some(learned) => &learned.template_name,
            None => &self.url,
        }
    }

    /// Fetches with a trace span and a latency metric. `no_cache` bypasses HTTP caches, and `use_etag` allows a 304.
    pub(super) async fn fetch_timed(
        &self,
        node: &Node,
        no_cache: bool,
        use_etag: bool,
    ) -> Result<JwksResponse, UpstreamError> {
        let span = span!("authmesh.keys.fetch", authmesh.issuer = self.label());
        let timer = node.start_timer();
        let response = self.fetch(node, no_cache, use_etag).instrument(span.clone()).await;
        let fault = response.as_ref().err().map(|error| error.fault.code());
        fault.inspect(|fault| record_failure(&span, fault));
        let issuer = Some(self.label().to_owned().into());
        let attributes = [("issuer", issuer), ("error.type", fault.and_then(attr_value))];
        node.record_timing(Timing::KeyFetch, timer, &attributes);
        response
    }

    async fn fetch(&self, node: &Node, no_cache: bool, use_etag: bool) -> Result<JwksResponse, UpstreamError> {
        // Read before the request, because the response proves nothing about a later generation or time.
        let current = self.current_keys();
        let announced = self.announced_generation(node);
        // `exactly` reads the time without the lag of the coarse clock that cache hits use.
        let sent_at = node.ports.clock.system().exactly();

        let etag = current
            .as_ref()
            .filter(|_| use_etag)
            .and_then(|keys| keys.shared.etag.clone());
        let has_etag = etag.is_some();
        let request = KeyFetch { no_cache, etag };
        let deadline = self.machine.lock().policy().deadline;
        let (response, age) = tokio::time::timeout(deadline, self.call_source(request))
            .await
            .unwrap_or_else(|_| {
                let what = format!("the fetch took longer than {deadline:?}");
                Err(UpstreamError::new(UpstreamFault::Timeout, what))
            })?;

        if let Some(date) = response.date {
            self.record_date(node, date, age);
        }
        // Corrected only now, because the `Date` header may have just shown that this machine's clock is wrong.
        let sent_at = node.ports.clock.correct(sent_at);

        let max_age = response.max_age;
        // The form that nodes share through L2. `requested_at` and `by` say when and by which node the JWKS was
        // fetched.
        let to_shared = |document: Vec<u8>, etag: Option<String>| keys::JwksRecord {
            generation: 0, // Assigned after the fetch.
            requested_at: sent_at.wall,
            max_age: max_age.map(|age| u32::try_from(age.as_secs()).unwrap_or(u32::MAX)),
            etag: etag.filter(|etag| etag.len() <= keys::MAX_ETAG_BYTES),
            by: node.origin,
            document,
        };
        let parsed = match (response.body, current) {
            (FetchedBody::Document(bytes), _) => self.parse(to_shared(bytes, response.etag)).map_err(|error| {
                UpstreamError::new(
                    UpstreamFault::InvalidResponse,
                    format!("{}: {error}", upstream::INVALID_JWKS),
                )
            })?,
            (FetchedBody::NotModified, Some(keys)) if has_etag => ParsedJwks {
                jwks: Arc::clone(&keys.jwks),
                shared: Arc::new(to_shared(
                    keys.shared.document.clone(),
                    response.etag.or_else(|| keys.shared.etag.clone()),
                )),
                reused_kids: Arc::clone(&keys.reused_kids),
            },
            (FetchedBody::NotModified, _) => {
                let what = "304 to a request without an entity tag";
                return Err(UpstreamError::new(UpstreamFault::InvalidResponse, what));
            }
        };

        Ok(JwksResponse {
            parsed,
            sent_at: sent_at.boot,
            max_age,
            announced,
        })
    }
}
