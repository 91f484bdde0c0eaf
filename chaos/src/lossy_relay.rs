//! A relay between a node and Redis that can drop the pub/sub notifications of the revocation log.
//!
//! The subscriber cannot notice, because its connection stays open and its heartbeats get responses.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use authmesh_test_support::relay::{Chunk, Direction, Relay};

/// The first element of a RESP3 push message from sharded pub/sub.
const NOTIFICATION_PREFIX: &[u8] = b"$8\r\nsmessage\r\n";
/// Deepest nesting that is parsed. Redis never sends more.
const MAX_DEPTH: u32 = 16;

/// A running relay. Dropping it closes its connections.
#[derive(Debug)]
pub struct LossyRelay {
    relay: Relay,
    losses: Arc<Losses>,
}

#[derive(Debug, Default)]
struct Losses {
    is_dropping: AtomicBool,
    dropped: AtomicU64,
}

impl LossyRelay {
    /// Starts a relay to `redis` on a free port of `ip`.
    pub async fn start(ip: IpAddr, redis: SocketAddr) -> Self {
        let losses = Arc::new(Losses::default());
        let shared = Arc::clone(&losses);
        let mut unsent = Vec::new();
        let filter = move |chunk: &mut Chunk| {
            if chunk.direction == Direction::Response {
                unsent.append(&mut chunk.bytes);
                chunk.bytes = shared.take_frames(&mut unsent);
            }
        };
        let relay = Relay::filtered_on(ip, redis, filter).await;
        Self { relay, losses }
    }

    pub fn address(&self) -> SocketAddr {
        self.relay.address()
    }

    pub fn drop_notifications(&self, is_dropping: bool) {
        self.losses.is_dropping.store(is_dropping, Ordering::SeqCst);
    }

    pub fn dropped(&self) -> u64 {
        self.losses.dropped.load(Ordering::SeqCst)
    }
}

impl Losses {
    /// Removes the complete frames from `unsent`, and returns those that are not lost.
    fn take_frames(&self, unsent: &mut Vec<u8>) -> Vec<u8> {
        let mut kept = Vec::new();
        let mut offset = 0;
        while let Some(length) = frame_len(&unsent[offset..], MAX_DEPTH) {
            let frame = &unsent[offset..offset + length];
            if self.is_dropping.load(Ordering::SeqCst) && is_notification(frame) {
                self.dropped.fetch_add(1, Ordering::SeqCst);
            } else {
                kept.extend_from_slice(frame);
            }
            offset += length;
        }
        unsent.drain(..offset);
        kept
    }
}

fn is_notification(frame: &[u8]) -> bool {
    let payload = frame
        .windows(2)
        .position(|pair| pair == b"\r\n")
        .map_or(&[][..], |end| &frame[end + 2..]);
    frame.first() == Some(&b'>') && payload.starts_with(NOTIFICATION_PREFIX)
}

/// The length of the first RESP3 value in `bytes`, if it is complete. `depth` limits its nesting.
fn frame_len(bytes: &[u8], depth: u32) -> Option<usize> {
    // Where the value's content starts, after the line with its type and length.
    let start = bytes.windows(2).position(|pair| pair == b"\r\n")? + 2;
    let kind = bytes[0];
    let number = std::str::from_utf8(&bytes[1..start - 2]).ok()?;
    let element_count = match kind {
        b'$' | b'=' | b'!' => {
            // A negative length means null, without further data.
            let total_len = number.parse::<usize>().map_or(start, |length| start + length + 2);
            return (bytes.len() >= total_len).then_some(total_len);
        }
        b'*' | b'~' | b'>' => number.parse().unwrap_or(0),
        b'%' => number.parse::<usize>().unwrap_or(0) * 2,
        // An attribute is followed by the value that it belongs to.
        b'|' => number.parse::<usize>().unwrap_or(0) * 2 + 1,
        _ => 0,
    };
    (0..element_count).try_fold(start, |end, _| {
        Some(end + frame_len(&bytes[end..], depth.checked_sub(1)?)?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_measured_only_when_complete() {
        for frame in [
            "+OK\r\n",
            "$5\r\nab\r\nc\r\n",
            "$-1\r\n",
            "*2\r\n:1\r\n$1\r\nx\r\n",
            "%1\r\n+a\r\n*1\r\n_\r\n",
            "*0\r\n",
            ">3\r\n$8\r\nsmessage\r\n$1\r\nc\r\n$1\r\nm\r\n",
        ] {
            let more = format!("{frame}+NEXT\r\n");
            assert_eq!(frame_len(more.as_bytes(), MAX_DEPTH), Some(frame.len()), "{frame:?}");
            assert_eq!(
                frame_len(&frame.as_bytes()[..frame.len() - 1], MAX_DEPTH),
                None,
                "{frame:?}"
            );
        }
    }

    #[test]
    fn only_messages_of_channels_are_notifications() {
        assert!(is_notification(b">3\r\n$8\r\nsmessage\r\n$1\r\nc\r\n$1\r\nm\r\n"));
        assert!(!is_notification(b">3\r\n$10\r\nssubscribe\r\n$1\r\nc\r\n:1\r\n"));
        assert!(!is_notification(b"*1\r\n$8\r\nsmessage\r\n"));
    }
}
