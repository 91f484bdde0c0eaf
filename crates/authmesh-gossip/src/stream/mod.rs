//! One request and one response over TCP, in encrypted frames.
//!
//! The node that accepts the connection first sends its nonce: 16 random bytes. With sizes in bytes, each frame is
//!
//! ```text
//! length of the envelope (4) | envelope around:
//!     tag (1) | acceptor's nonce (16) | requester's nonce (16) | direction (1): 0 request, 1 response
//!       | frame number (4) | is last frame (1) | payload
//! ```
//!
//! Frames are numbered from 0 in each direction. The requester chooses its own nonce, and sends it in its first frame.
//! So neither end accepts a replayed stream, and no frame can be reordered, omitted or truncated. A request begins with
//! the requester's identity, in the format of `swim::encode_identity`.

mod client;
mod limits;
mod serve;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{DatagramSeal, MAX_PULL_BYTES};
use authmesh_proto::crypto::ENVELOPE_OVERHEAD;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::counters::Counters;

pub(crate) use client::send_request;
pub(crate) use limits::StreamLimits;
pub(crate) use serve::{Acceptor, serve};

/// The first plaintext byte of a frame. Datagrams use a different tag.
const TAG: u8 = 2;
const HEADER_BYTES: usize = 1 + 16 + 16 + 1 + 4 + 1;
/// The largest frame, after encryption.
const MAX_FRAME_BYTES: usize = 64 << 10;
/// The largest payload of one frame.
const MAX_CHUNK_BYTES: usize = MAX_FRAME_BYTES - ENVELOPE_OVERHEAD - HEADER_BYTES;
/// The largest request or response (`MAX_PULL_BYTES`), plus room for the requester's identity.
const MAX_MESSAGE_BYTES: usize = MAX_PULL_BYTES + 256;

pub(crate) const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum StreamError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("a frame could not be decrypted")]
    Undecryptable,
    #[error("a frame was malformed, replayed or too long")]
    Malformed,
    #[error("the peer was too slow")]
    TimedOut,
    #[error("the node did not respond")]
    NoResponse,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum Direction {
    Request = 0,
    Response = 1,
}

/// The nonces that tie the frames of one exchange together.
#[derive(Debug, Clone, Copy, Default)]
struct Nonces {
    acceptor: [u8; 16],
    requester: [u8; 16],
}

/// Writes and reads the messages of one exchange.
#[derive(Debug)]
struct Frames<S> {
    stream: S,
    seal: Arc<dyn DatagramSeal>,
    counters: Arc<Counters>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Frames<S> {
    async fn write(&mut self, direction: Direction, nonces: Nonces, message: &[u8]) -> Result<(), StreamError> {
        let mut chunks = message.chunks(MAX_CHUNK_BYTES).peekable();
        let mut number = 0_u32;
        loop {
            // An empty message is one empty frame.
            let chunk = chunks.next().unwrap_or_default();
            let is_last = chunks.peek().is_none();
            let mut plain = Vec::with_capacity(HEADER_BYTES + chunk.len());
            plain.push(TAG);
            plain.extend_from_slice(&nonces.acceptor);
            plain.extend_from_slice(&nonces.requester);
            plain.push(direction as u8);
            plain.extend_from_slice(&number.to_be_bytes());
            plain.push(u8::from(is_last));
            plain.extend_from_slice(chunk);
            let sealed = self.seal.seal(&plain);
            let length = u32::try_from(sealed.len()).map_err(|_| StreamError::Malformed)?;
            self.stream.write_all(&length.to_be_bytes()).await?;
            self.stream.write_all(&sealed).await?;
            self.counters.bytes_sent.add(4 + sealed.len());
            if is_last {
                break;
            }
            number += 1;
        }
        self.stream.flush().await?;
        Ok(())
    }

    /// Reads the first frame of a message. If `requester` is `None`, the requester's nonce is taken from that frame.
    async fn read_first(
        &mut self,
        direction: Direction,
        acceptor: [u8; 16],
        requester: Option<[u8; 16]>,
    ) -> Result<Message, StreamError> {
        let mut message = Message {
            nonces: Nonces {
                acceptor,
                requester: requester.unwrap_or_default(),
            },
            next_frame: 0,
            bytes: Vec::new(),
            is_complete: false,
        };
        self.read_frame(direction, &mut message, requester.is_none()).await?;
        Ok(message)
    }

    async fn read_rest(&mut self, direction: Direction, message: &mut Message) -> Result<(), StreamError> {
        let adopt_requester_nonce = false;
        while !message.is_complete {
            self.read_frame(direction, message, adopt_requester_nonce).await?;
        }
        Ok(())
    }

    /// Appends the next frame to `message`. With `adopt_requester_nonce`, that nonce is copied instead of checked.
    async fn read_frame(
        &mut self,
        direction: Direction,
        message: &mut Message,
        adopt_requester_nonce: bool,
    ) -> Result<(), StreamError> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).await?;
        let length = usize::try_from(u32::from_be_bytes(length)).map_err(|_| StreamError::Malformed)?;
        // Check before allocating memory.
        if !(ENVELOPE_OVERHEAD + HEADER_BYTES..=MAX_FRAME_BYTES).contains(&length) {
            return Err(StreamError::Malformed);
        }
        let mut sealed = vec![0; length];
        self.stream.read_exact(&mut sealed).await?;
        self.counters.bytes_received.add(4 + length);
        let plain = self.seal.open(&sealed).map_err(|_| StreamError::Undecryptable)?;
        message
            .append_frame(direction, &plain, adopt_requester_nonce)
            .ok_or(StreamError::Malformed)
    }
}

/// A partly received message.
#[derive(Debug)]
struct Message {
    nonces: Nonces,
    next_frame: u32,
    bytes: Vec<u8>,
    is_complete: bool,
}

impl Message {
    fn append_frame(&mut self, direction: Direction, plain: &[u8], adopt_requester_nonce: bool) -> Option<()> {
        let (tag, rest) = plain.split_first()?;
        let (acceptor, rest) = rest.split_first_chunk::<16>()?;
        let (requester, rest) = rest.split_first_chunk::<16>()?;
        let (frame_direction, rest) = rest.split_first()?;
        let (number, rest) = rest.split_first_chunk::<4>()?;
        let (last, bytes) = rest.split_first()?;
        if adopt_requester_nonce {
            self.nonces.requester = *requester;
        }
        let is_next = *tag == TAG
            && *acceptor == self.nonces.acceptor
            && *requester == self.nonces.requester
            && *frame_direction == direction as u8
            && u32::from_be_bytes(*number) == self.next_frame
            && *last <= 1
            // Only an empty message has an empty frame.
            && (!bytes.is_empty() || (*last == 1 && self.next_frame == 0));
        if !is_next || self.bytes.len() + bytes.len() > MAX_MESSAGE_BYTES {
            return None;
        }
        self.next_frame += 1;
        self.is_complete = *last == 1;
        self.bytes.extend_from_slice(bytes);
        Some(())
    }
}
