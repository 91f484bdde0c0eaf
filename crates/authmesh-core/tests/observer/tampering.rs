//! Tampers with a member's responses to an observer.

use std::sync::atomic::{AtomicU8, Ordering};

use authmesh_core::proto::ident::{ChannelId, Digest};
use authmesh_core::proto::observe::{CheckRequest, CheckResponse, Element};
use authmesh_core::proto::revocations::BUCKETS;
use authmesh_testkit as kit;

/// How a response is altered.
#[derive(Debug, Clone, Copy)]
pub(super) enum Tampering {
    /// The member seems to hold no revocation at all.
    HideAll,
    /// It seems to hold this one, in bucket 0 of channel 0.
    Add(Element),
    /// At each request it seems to hold another one there, which expires at the given time.
    AddNewEachTime(u64),
}

impl Tampering {
    /// Alters every response over TCP.
    pub(super) fn alteration(self) -> impl Fn(&kit::Call, kit::Reply<'_>) + Send + Sync + 'static {
        let request_count = AtomicU8::new(0);
        move |call, reply| {
            let (kit::Call::Pull { request, .. }, kit::Reply::Bytes(Ok(response))) = (call, reply) else {
                return;
            };
            if let Ok(request) = CheckRequest::decode(request) {
                *response = self.alter(response, &request, &request_count);
            }
        }
    }

    fn alter(self, response: &[u8], request: &CheckRequest, request_count: &AtomicU8) -> Vec<u8> {
        let mut reply = CheckResponse::decode(response, request).unwrap();
        if !request.roots.is_empty() {
            // Everything differs, so that the observer asks for the revocations themselves.
            let is_altered = |channel: &ChannelId| match self {
                Self::HideAll => request.roots[channel.index()] != Digest::EMPTY,
                Self::Add(_) | Self::AddNewEachTime(_) => channel.number() == 0,
            };
            let digest = match self {
                Self::HideAll => Digest::EMPTY,
                Self::Add(_) | Self::AddNewEachTime(_) => Digest([0xee; 16]),
            };
            reply.channels = ChannelId::all()
                .filter(is_altered)
                .map(|channel| (channel.number(), vec![digest; BUCKETS]))
                .collect();
        }
        for (bucket, elements) in request.buckets.iter().zip(&mut reply.buckets) {
            match self {
                Self::HideAll => *elements = Some(Vec::new()),
                Self::Add(element) if *bucket == (0, 0) => elements.get_or_insert_default().push(element),
                Self::AddNewEachTime(expires) if *bucket == (0, 0) => {
                    let request_number = request_count.fetch_add(1, Ordering::Relaxed);
                    let digest = Digest([request_number; 16]);
                    elements.get_or_insert_default().push(Element { digest, expires });
                }
                Self::Add(_) | Self::AddNewEachTime(_) => {}
            }
        }
        reply.encode()
    }
}
