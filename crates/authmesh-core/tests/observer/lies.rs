//! Tampers with a member's responses to an observer.

use std::sync::atomic::{AtomicU8, Ordering};

use authmesh_core::proto::ident::{ChannelId, Digest};
use authmesh_core::proto::observe::{CheckRequest, CheckResponse, Element};
use authmesh_core::proto::revocations::BUCKETS;
use authmesh_testkit as kit;

/// How an answer is altered.
#[derive(Debug, Clone, Copy)]
pub(super) enum Lie {
    /// The member seems to hold no revocation at all.
    LacksAll,
    /// It seems to hold this one, in bucket 0 of channel 0.
    Holds(Element),
    /// At each look it seems to hold another one there, which expires at the given time.
    HoldsAnother(u64),
}

impl Lie {
    /// Alters every answer to a pull.
    pub(super) fn alteration(self) -> impl Fn(&kit::Call, kit::Reply<'_>) + Send + Sync + 'static {
        let looks = AtomicU8::new(0);
        move |call, reply| {
            let (kit::Call::Pull { request, .. }, kit::Reply::Bytes(Ok(answer))) = (call, reply) else {
                return;
            };
            if let Ok(question) = CheckRequest::decode(request) {
                *answer = self.instead_of(answer, &question, &looks);
            }
        }
    }

    fn instead_of(self, answer: &[u8], question: &CheckRequest, looks: &AtomicU8) -> Vec<u8> {
        let mut reply = CheckResponse::decode(answer, question).unwrap();
        if !question.roots.is_empty() {
            // Everything differs, so that the observer asks for the revocations themselves.
            let is_altered = |channel: &ChannelId| match self {
                Self::LacksAll => question.roots[channel.index()] != Digest::EMPTY,
                Self::Holds(_) | Self::HoldsAnother(_) => channel.number() == 0,
            };
            let digest = match self {
                Self::LacksAll => Digest::EMPTY,
                Self::Holds(_) | Self::HoldsAnother(_) => Digest([0xee; 16]),
            };
            reply.channels = ChannelId::all()
                .filter(is_altered)
                .map(|channel| (channel.number(), vec![digest; BUCKETS]))
                .collect();
        }
        for (bucket, elements) in question.buckets.iter().zip(&mut reply.buckets) {
            match self {
                Self::LacksAll => *elements = Some(Vec::new()),
                Self::Holds(element) if *bucket == (0, 0) => elements.get_or_insert_default().push(element),
                Self::HoldsAnother(expires) if *bucket == (0, 0) => {
                    let look = looks.fetch_add(1, Ordering::Relaxed);
                    let digest = Digest([look; 16]);
                    elements.get_or_insert_default().push(Element { digest, expires });
                }
                Self::Holds(_) | Self::HoldsAnother(_) => {}
            }
        }
        reply.encode()
    }
}
