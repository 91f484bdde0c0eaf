//! The server side of one encrypted request and its response over TCP.

use std::net::SocketAddr;
use std::sync::Arc;

use authmesh_core::ports::{DatagramSeal, GossipEvent, GossipRequest, MAX_PULL_BYTES};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::limits::Permit;
use super::{Direction, EXCHANGE_TIMEOUT, FIRST_FRAME_TIMEOUT, Frames, StreamError};
use crate::counters::Counters;
use crate::swim::decode_identity;

/// The state that the tasks for incoming streams share. `seal` encrypts and decrypts with the key ring.
#[derive(Debug, Clone)]
pub(crate) struct Acceptor {
    pub(crate) seal: Arc<dyn DatagramSeal>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) events: mpsc::Sender<GossipEvent>,
}

/// Serves one stream, for at most [`EXCHANGE_TIMEOUT`]. `permit` is its slot in the limits on concurrent streams.
pub(crate) async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    from: SocketAddr,
    acceptor: Acceptor,
    permit: Permit,
) {
    let counters = Arc::clone(&acceptor.counters);
    let result = timeout(EXCHANGE_TIMEOUT, exchange(stream, acceptor, permit)).await;
    let Err(error) = result.unwrap_or(Err(StreamError::TimedOut)) else {
        return;
    };
    match error {
        StreamError::Undecryptable => counters.undecryptable.increment(),
        StreamError::Malformed => counters.malformed.increment(),
        // The timeout is one of the limits on what a peer may use, so it counts like a rate limit.
        StreamError::TimedOut => counters.limited.increment(),
        StreamError::Io(_) | StreamError::NoResponse => {}
    }
    tracing::debug!(%from, %error, "gossip: a stream failed");
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    acceptor: Acceptor,
    mut permit: Permit,
) -> Result<(), StreamError> {
    let mut nonce = [0; 16];
    acceptor.seal.random(&mut nonce);
    let mut frames = Frames {
        stream,
        seal: acceptor.seal,
        counters: Arc::clone(&acceptor.counters),
    };

    // The peer must repeat the nonce in its encrypted frames, which proves that it has the key ring and is no replay.
    frames.stream.write_all(&nonce).await?;
    let peer_nonce = None; // Not known yet: the first frame carries it.
    let first = frames.read_first(Direction::Request, nonce, peer_nonce);
    let mut message = timeout(FIRST_FRAME_TIMEOUT, first)
        .await
        .unwrap_or(Err(StreamError::TimedOut))?;

    // The peer is authenticated, so the stream no longer counts towards the limit on unauthenticated streams.
    permit.mark_proven();
    acceptor.counters.streams_accepted.increment();

    frames.read_rest(Direction::Request, &mut message).await?;
    let mut request = message.bytes.as_slice();
    let from = decode_identity(&mut request)
        .map_err(|_| StreamError::Malformed)?
        .to_member();
    if request.len() > MAX_PULL_BYTES {
        return Err(StreamError::Malformed);
    }

    let (sender, response) = oneshot::channel();
    let event = GossipRequest {
        from,
        request: request.to_vec(),
        limit: MAX_PULL_BYTES,
        answer: sender,
    };
    drop(message.bytes); // Frees the buffer before the waits below.
    acceptor
        .events
        .send(GossipEvent::Asked(event))
        .await
        .map_err(|_| StreamError::NoResponse)?;

    let response = response.await.map_err(|_| StreamError::NoResponse)?;
    if response.len() > MAX_PULL_BYTES {
        return Err(StreamError::NoResponse);
    }
    frames.write(Direction::Response, message.nonces, &response).await?;
    frames.stream.shutdown().await?;
    Ok(())
}
