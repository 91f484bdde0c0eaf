//! A TCP proxy between a node and Redis that can drop the pub/sub notifications of the revocation log.
//!
//! The subscriber cannot notice, because its connection stays open and its heartbeats get responses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The first element of a RESP3 push message from sharded pub/sub.
const NOTIFICATION_PREFIX: &[u8] = b"$8\r\nsmessage\r\n";
/// Deepest nesting that is parsed. Redis never sends more.
const MAX_DEPTH: u32 = 16;

/// A running relay. Dropping it closes its connections.
#[derive(Debug)]
pub struct Relay {
    pub address: SocketAddr,
    dropping: Arc<AtomicBool>,
    dropped: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl Relay {
    /// Starts a relay to `redis` on a free port of `ip`.
    pub async fn start(ip: std::net::IpAddr, redis: SocketAddr) -> Self {
        let listener = TcpListener::bind((ip, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("address of a bound socket");
        let (dropping, dropped) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let mut tasks = JoinSet::new();
        let (drop_flag, drop_count) = (Arc::clone(&dropping), Arc::clone(&dropped));
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(serve(client, redis, Arc::clone(&drop_flag), Arc::clone(&drop_count)));
                while connections.try_join_next().is_some() {}
            }
        });
        Self {
            address,
            dropping,
            dropped,
            _tasks: tasks,
        }
    }

    pub fn drop_notifications(&self, dropping: bool) {
        self.dropping.store(dropping, Ordering::SeqCst);
    }

    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::SeqCst)
    }
}

/// Relays one connection until it closes or fails. The node then reconnects.
async fn serve(client: TcpStream, redis: SocketAddr, dropping: Arc<AtomicBool>, dropped: Arc<AtomicU64>) {
    let Ok(server) = TcpStream::connect(redis).await else {
        return;
    };
    let (mut from_client, to_client) = client.into_split();
    let (from_server, mut to_server) = server.into_split();
    tokio::select! {
        _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
        _ = relay_responses(from_server, to_client, &dropping, &dropped) => {}
    }
}

async fn relay_responses(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    dropping: &AtomicBool,
    dropped: &AtomicU64,
) -> std::io::Result<()> {
    let mut buffer = Vec::new();
    while from.read_buf(&mut buffer).await? > 0 {
        let mut offset = 0;
        while let Some(length) = frame_len(&buffer[offset..], MAX_DEPTH) {
            let frame = &buffer[offset..offset + length];
            if dropping.load(Ordering::SeqCst) && is_notification(frame) {
                dropped.fetch_add(1, Ordering::SeqCst);
            } else {
                to.write_all(frame).await?;
            }
            offset += length;
        }
        buffer.drain(..offset);
    }
    Ok(())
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
    let (kind, number) = (bytes[0], std::str::from_utf8(&bytes[1..start - 2]).ok()?);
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
