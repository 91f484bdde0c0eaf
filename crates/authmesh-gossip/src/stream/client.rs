//! The client side of one encrypted request and its response over TCP.

use std::sync::Arc;

use authmesh_core::ports::DatagramSeal;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::{Direction, Frames, Nonces, StreamError};
use crate::counters::Counters;
use crate::swim::{Identity, encode_identity};

/// Sends a request over a new stream, and reads the response. The caller sets a timeout. Against replays, every frame
/// repeats two nonces: one that the acceptor sends first, and one of this node.
pub(crate) async fn send_request(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    me: &Identity,
    request: &[u8],
    seal: Arc<dyn DatagramSeal>,
    counters: Arc<Counters>,
) -> Result<Vec<u8>, StreamError> {
    let mut nonces = Nonces::default();
    stream.read_exact(&mut nonces.acceptor).await?;
    seal.random(&mut nonces.requester);
    let mut message = Vec::with_capacity(128 + request.len());
    encode_identity(me, &mut message);
    message.extend_from_slice(request);
    let mut frames = Frames { stream, seal, counters };
    frames.write(Direction::Request, nonces, &message).await?;
    let mut response = frames
        .read_first(Direction::Response, nonces.acceptor, Some(nonces.requester))
        .await?;
    frames.read_rest(Direction::Response, &mut response).await?;
    Ok(response.bytes)
}
