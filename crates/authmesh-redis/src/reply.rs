//! Parses replies from Redis, without trusting them. Each parser returns `None` if the reply has another shape.

use std::time::Duration;

use authmesh_core::ports::PortError;
use authmesh_proto::ident::{ChannelId, Nonce, Position, StreamId};
use authmesh_proto::log::{Head, LogEntry};
use redis::Value;

/// The error for a reply that does not match the request. The request may have been executed.
pub(crate) fn unreadable(peer: &str) -> PortError {
    PortError::Unknown(format!(
        "{peer} sent an unreadable reply: check that no proxy in between alters the traffic"
    ))
}

pub(crate) fn array(value: Value) -> Option<Vec<Value>> {
    match value {
        Value::Array(values) => Some(values),
        _ => None,
    }
}

/// Returns alternating fields and values, from a map or from the flat list that scripts and RESP2 return.
pub(crate) fn pairs(value: Value) -> Option<Vec<Value>> {
    match value {
        Value::Map(pairs) => Some(pairs.into_iter().flat_map(|(field, value)| [field, value]).collect()),
        other => array(other),
    }
}

/// An array of exactly `N` values.
pub(crate) fn fields<const N: usize>(value: Value) -> Option<[Value; N]> {
    array(value)?.try_into().ok()
}

pub(crate) fn bytes(value: Value) -> Option<Vec<u8>> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) => Some(text.into_bytes()),
        _ => None,
    }
}

pub(crate) fn number(value: &Value) -> Option<i64> {
    match value {
        Value::Int(number) => Some(*number),
        _ => None,
    }
}

/// Parses the reply to `MGET` with one key. `Some(None)`: the key is missing, or is not a string.
pub(crate) fn single_value(reply: Value) -> Option<Option<Vec<u8>>> {
    match fields(reply)? {
        [Value::Nil] => Some(None),
        [value] => bytes(value).map(Some),
    }
}

/// Parses the reply to TIME: Unix seconds and microseconds, as strings.
pub(crate) fn time(value: Value) -> Option<Duration> {
    let parts: [Value; 2] = fields(value)?;
    let [seconds, micros] = parts.map(|part| std::str::from_utf8(&bytes(part)?).ok()?.parse().ok());
    Some(Duration::from_secs(seconds?).saturating_add(Duration::from_micros(micros?)))
}

/// An entry of a Redis stream. `entry` is `None` unless it holds a valid log entry with this ID and channel.
pub(crate) struct StreamEntry {
    pub(crate) id: StreamId,
    pub(crate) entry: Option<LogEntry>,
}

impl StreamEntry {
    /// A position is the stream ID and the entry's random nonce. An invalid entry gets a nonce of zeros.
    pub(crate) fn position(&self) -> Position {
        let id = self.id;
        let nonce = Nonce([0; 16]);
        let entry = self.entry.as_ref();
        entry.map_or(Position { id, nonce }, |entry| entry.head.position)
    }
}

/// Parses the reply to XRANGE or XREVRANGE.
pub(crate) fn stream(channel: ChannelId, value: Value) -> Option<Vec<StreamEntry>> {
    array(value)?
        .into_iter()
        .map(|value| parse_entry(channel, value))
        .collect()
}

fn parse_entry(channel: ChannelId, value: Value) -> Option<StreamEntry> {
    let [id, content] = fields(value)?;
    let id = stream_id(&bytes(id)?)?;
    let entry = fields(content).and_then(|[name, content]| {
        let name = bytes(name)?;
        let content = bytes(content)?;
        let entry = LogEntry::decode(&content).ok()?;
        // A stream entry has a single field, `e`, with the encoded log entry.
        (name == b"e" && entry.channel == channel && entry.head.position.id == id).then_some(entry)
    });
    if entry.is_none() {
        tracing::warn!(
            target: "authmesh::audit", %channel, id = format!("{}-{}", id.millis, id.sequence),
            "ignored an invalid entry in the channel's log"
        );
    }
    Some(StreamEntry { id, entry })
}

/// Parses a log's last entry (`XREVRANGE log + - COUNT 1`). `Some(None)`: the log is missing, or the entry is invalid.
pub(crate) fn head(channel: ChannelId, reply: Value) -> Option<Option<Head>> {
    let reply = stream(channel, reply)?.into_iter().next();
    Some(reply.and_then(|item| item.entry).map(|entry| entry.head))
}

fn stream_id(text: &[u8]) -> Option<StreamId> {
    let (millis, sequence) = std::str::from_utf8(text).ok()?.split_once('-')?;
    Some(StreamId {
        millis: millis.parse().ok()?,
        sequence: sequence.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {

    use authmesh_proto::ident::{Digest, Epoch};
    use authmesh_proto::log::Payload;

    use super::*;

    fn entry(millis: u64) -> LogEntry {
        LogEntry {
            channel: ChannelId::new(3).unwrap(),
            head: Head {
                incarnation: Epoch([1; 16]),
                generation: 2,
                position: Position {
                    id: StreamId { millis, sequence: 4 },
                    nonce: Nonce([5; 16]),
                },
                previous: None,
                root: Digest::EMPTY,
            },
            payload: Payload::Bare(Vec::new()),
        }
    }

    fn text(text: impl AsRef<[u8]>) -> Value {
        Value::BulkString(text.as_ref().to_vec())
    }

    fn last(id: &str, parts: Vec<Value>) -> Value {
        Value::Array(vec![Value::Array(vec![text(id), Value::Array(parts)])])
    }

    #[test]
    fn head_must_match_its_channel_and_stream_id() {
        let own = ChannelId::new(3).unwrap();
        let other = ChannelId::new(4).unwrap();
        let bytes = entry(7).encode();
        let at = |id| last(id, vec![text("e"), text(&bytes)]);
        assert_eq!(head(own, at("7-4")), Some(Some(entry(7).head)));
        assert_eq!(head(other, at("7-4")), Some(None), "copied from another channel");
        assert_eq!(head(own, at("8-4")), Some(None), "copied to another ID");
        assert_eq!(head(own, last("7-4", vec![text("x"), text(&bytes)])), Some(None));
        assert_eq!(head(own, last("7-4", vec![text("e"), text("garbage")])), Some(None));
        assert_eq!(head(own, last("7-4", vec![])), Some(None));
        assert_eq!(head(own, Value::Array(vec![])), Some(None), "no log");
    }

    #[test]
    fn a_malformed_reply_is_rejected() {
        let own = ChannelId::new(3).unwrap();
        for value in [
            Value::Nil,
            Value::Okay,
            last("7", vec![]),
            last("7-x", vec![]),
            Value::Array(vec![Value::Int(1)]),
        ] {
            assert!(head(own, value).is_none());
        }
    }
}
