//! The members' requests that wait for the node's response. They need no tasks, because each new task would wake
//! another thread.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;

use authmesh_proto::time::Moment;
use tokio::sync::oneshot;

use crate::engine::RESPONSE_TIMEOUT;

/// Further requests are dropped.
const MAX_PENDING: usize = 512;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) to: SocketAddr,
    pub(super) number: u64,
    pub(super) bytes: Vec<u8>,
}

#[derive(Debug)]
struct PendingResponse {
    to: SocketAddr,
    number: u64,
    /// By then the member has given up.
    deadline: Moment,
    receiver: oneshot::Receiver<Vec<u8>>,
}

/// Oldest first.
#[derive(Debug, Default)]
pub(super) struct PendingResponses(VecDeque<PendingResponse>);

impl PendingResponses {
    /// Returns the channel for the response to a request. `None`: too many requests are waiting.
    pub(super) fn add(&mut self, to: SocketAddr, number: u64, now: Moment) -> Option<oneshot::Sender<Vec<u8>>> {
        if self.0.len() >= MAX_PENDING {
            return None;
        }

        let (sender, receiver) = oneshot::channel();
        self.0.push_back(PendingResponse {
            to,
            number,
            deadline: now.plus(RESPONSE_TIMEOUT),
            receiver,
        });
        Some(sender)
    }

    pub(super) fn remove_expired(&mut self, now: Moment) {
        let expired = self.0.partition_point(|pending| pending.deadline <= now);
        self.0.drain(..expired);
    }

    /// Waits until the node has responded to some requests. Cancel safe.
    pub(super) async fn ready(&mut self) -> Vec<Response> {
        poll_fn(|context| {
            let mut responses = Vec::new();
            self.0.retain_mut(|pending| {
                let Poll::Ready(result) = Pin::new(&mut pending.receiver).poll(context) else {
                    return true;
                };
                let (to, number) = (pending.to, pending.number);
                responses.extend(result.ok().map(|bytes| Response { to, number, bytes }));
                false
            });

            if responses.is_empty() {
                Poll::Pending
            } else {
                Poll::Ready(responses)
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const MEMBER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 7946);

    #[tokio::test]
    async fn a_response_does_not_wait_for_earlier_requests() {
        let mut pending = PendingResponses::default();
        let [_slow, ignored, answered] = [1, 2, 3].map(|number| pending.add(MEMBER, number, Moment::ORIGIN).unwrap());
        drop(ignored);
        answered.send(vec![7]).unwrap();

        let expected = Response {
            to: MEMBER,
            number: 3,
            bytes: vec![7],
        };
        assert_eq!(pending.ready().await, [expected]);
    }

    #[test]
    fn unanswered_requests_take_up_room_until_they_expire() {
        let mut pending = PendingResponses::default();
        let senders: Vec<_> = (0..=MAX_PENDING)
            .filter_map(|_| pending.add(MEMBER, 1, Moment::ORIGIN))
            .collect();
        assert_eq!(senders.len(), MAX_PENDING);

        let later = Moment::ORIGIN.plus(RESPONSE_TIMEOUT);
        pending.remove_expired(later);
        assert!(pending.add(MEMBER, 1, later).is_some());
    }
}
