//! The slot map: which server serves which slot.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use authmesh_proto::ident::CHANNELS;
use redis::Value;

use super::slot::SlotId;
use crate::address::Address;
use crate::reply::{array, bytes, number, pairs};

/// The most servers of a cluster to remember. Redis recommends no more than 1,000.
pub(super) const MAX_SERVERS: usize = 1024;

/// The slot map that one server reported. It may be out of date; servers then redirect.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct SlotMap {
    /// Redis is one server, not a Redis Cluster.
    pub(crate) is_single: bool,
    /// The primary of each hash slot that authmesh uses: one for each of the 64 channels, and one for the registry of
    /// nodes. Indexed by [`SlotId`]. `None` if no server has the slot.
    primaries: Vec<Option<Address>>,
    /// The single server, or all servers that the Redis Cluster announces.
    pub(crate) servers: BTreeSet<Address>,
    /// Host names that the cluster announces in addition to the addresses.
    pub(crate) names: BTreeMap<Address, String>,
    /// The primaries of all hash slots, in the order of their first slot.
    pub(crate) all_primaries: Vec<Address>,
    /// How many hash slots of a Redis Cluster have a primary.
    pub(crate) covered_slots: u32,
    /// The node IDs in a Redis Cluster. Unlike an address, an ID does not pass to a new server.
    server_ids: BTreeSet<Vec<u8>>,
    primary_ids: BTreeSet<Vec<u8>>,
}

/// One server in the reply to `CLUSTER SLOTS`.
struct AnnouncedServer {
    address: Address,
    id: Vec<u8>,
    host_name: Option<String>,
}

impl SlotMap {
    pub(crate) fn single(address: &Address) -> Self {
        Self {
            is_single: true,
            primaries: vec![Some(address.clone()); CHANNELS + 1],
            servers: BTreeSet::from([address.clone()]),
            all_primaries: vec![address.clone()],
            ..Self::default()
        }
    }

    /// Parses the reply to `CLUSTER SLOTS`. `source` is the server that sent it, and supplies any host that the reply
    /// omits. Returns `None` if the reply is malformed, or no slot is served.
    pub(crate) fn parse(source: &Address, slots: Value) -> Option<Self> {
        let mut map = Self {
            primaries: vec![None; CHANNELS + 1],
            ..Self::default()
        };
        let mut ranges = array(slots)?.into_iter().map(array).collect::<Option<Vec<_>>>()?;
        ranges.sort_by_key(|range| range.first().and_then(number));

        for range in ranges {
            let mut parts = range.into_iter();
            let first = number(&parts.next()?)?;
            let last = number(&parts.next()?)?;
            let Some(primary) = parts.next() else {
                continue;
            };
            map.add_range(first, last, parse_server(source, primary)?)?;
            for replica in parts {
                map.add_server(parse_server(source, replica)?);
            }
        }
        (map.covered_slots > 0).then_some(map)
    }

    /// `None` if the range is malformed.
    fn add_range(&mut self, first: i64, last: i64, primary: AnnouncedServer) -> Option<()> {
        let length = u32::try_from(last.checked_sub(first)?.checked_add(1)?).ok()?;
        self.covered_slots = self.covered_slots.saturating_add(length);
        for (slot, owner) in SlotId::all().zip(&mut self.primaries) {
            if (first..=last).contains(&i64::from(slot.number())) {
                *owner = Some(primary.address.clone());
            }
        }

        if self.all_primaries.len() < MAX_SERVERS && !self.all_primaries.contains(&primary.address) {
            self.all_primaries.push(primary.address.clone());
            self.primary_ids.insert(primary.id.clone());
        }
        self.add_server(primary);
        Some(())
    }

    fn add_server(&mut self, server: AnnouncedServer) {
        if self.servers.len().max(self.server_ids.len()) < MAX_SERVERS {
            self.servers.insert(server.address.clone());
            self.server_ids.insert(server.id);
            self.names.extend(server.host_name.map(|name| (server.address, name)));
        }
    }

    pub(crate) fn primary(&self, slot: SlotId) -> Option<&Address> {
        self.primaries.get(slot.index())?.as_ref()
    }

    /// Whether both maps describe one Redis: it still has one of its primaries, or replicas have replaced them all.
    /// One shared replica does not show that, because it can leave for another cluster without any redirection.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        if self.is_single || earlier.is_single {
            return self == earlier;
        }
        self.servers == earlier.servers
            || !earlier.primary_ids.is_disjoint(&self.server_ids)
            || self.primary_ids.is_subset(&earlier.server_ids)
    }

    /// A copy of the map in which `address` serves `slot`.
    pub(crate) fn with_primary(&self, slot: SlotId, address: &Address) -> Self {
        let mut map = self.clone();
        if let Some(owner) = map.primaries.get_mut(slot.index()) {
            *owner = Some(address.clone());
        }
        map.servers.insert(address.clone());
        map
    }
}

/// Names the Redis by its first primary.
impl fmt::Display for SlotMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.all_primaries.first() {
            Some(primary) if self.is_single => write!(f, "the primary {primary}"),
            Some(primary) => write!(f, "the Redis Cluster of {primary}"),
            None => f.write_str("no primary"),
        }
    }
}

/// Parses one server of the reply: host (empty or `?` means the host of `source`), port, ID, and metadata that may
/// include a host name.
fn parse_server(source: &Address, server: Value) -> Option<AnnouncedServer> {
    let mut parts = array(server)?.into_iter();
    let host = match parts.next()? {
        Value::Nil => String::new(),
        host => String::from_utf8(bytes(host)?).ok()?,
    };
    let port = u16::try_from(number(&parts.next()?)?).ok()?;
    let address = resolve_host(source, &host, port);
    // A proxy may omit the ID.
    let id = parts
        .next()
        .and_then(bytes)
        .unwrap_or_else(|| address.to_string().into());

    let mut metadata = parts
        .next()
        .and_then(pairs)
        .unwrap_or_default()
        .into_iter()
        .map(|part| String::from_utf8(bytes(part)?).ok());
    let mut name = None;
    while let (Some(key), Some(value)) = (metadata.next(), metadata.next()) {
        if key.as_deref() == Some("hostname") {
            name = value.filter(|name| !name.is_empty());
        }
    }
    Some(AnnouncedServer {
        address,
        id,
        host_name: name,
    })
}

/// Parses the target of a redirection, `HOST:PORT`. An empty host means the host of `source`.
pub(crate) fn parse_redirection(source: &Address, text: &str) -> Option<Address> {
    let (host, port) = text.rsplit_once(':')?;
    Some(resolve_host(source, host.trim_matches(['[', ']']), port.parse().ok()?))
}

fn resolve_host(source: &Address, host: &str, port: u16) -> Address {
    if host.is_empty() || host == "?" {
        Address::new(source.host.clone(), port)
    } else {
        Address::new(host, port)
    }
}

#[cfg(test)]
mod tests {

    use authmesh_proto::ident::ChannelId;

    use super::*;

    fn text(text: &str) -> Value {
        Value::BulkString(text.into())
    }

    fn server(host: Value, port: i64) -> Value {
        Value::Array(vec![host, Value::Int(port), text("id"), Value::Array(vec![])])
    }

    fn range(first: i64, last: i64, servers: Vec<Value>) -> Value {
        let mut parts = vec![Value::Int(first), Value::Int(last)];
        parts.extend(servers);
        Value::Array(parts)
    }

    fn channel(n: u8) -> SlotId {
        SlotId::for_channel(ChannelId::new(n).unwrap())
    }

    #[test]
    fn the_first_server_of_a_range_is_its_primary_and_all_are_known() {
        let source = Address::new("a", 1);
        let slots = Value::Array(vec![
            range(0, 8191, vec![server(text(""), 7), server(text("b"), 8)]),
            range(8192, 16383, vec![server(Value::Nil, 9), server(text("?"), 10)]),
        ]);
        let map = SlotMap::parse(&source, slots).unwrap();
        assert_eq!(map.primary(channel(0)), Some(&Address::new("a", 7)));
        assert_eq!(map.primary(channel(31)), Some(&Address::new("a", 7)));
        assert_eq!(map.primary(channel(32)), Some(&Address::new("a", 9)));
        assert_eq!(map.servers.len(), 4);
        let moved = map.with_primary(channel(0), &Address::new("c", 3));
        assert_eq!(moved.primary(channel(0)), Some(&Address::new("c", 3)));
        assert_eq!(moved.primary(channel(1)), map.primary(channel(1)));
    }

    #[test]
    fn the_host_name_beside_an_address_is_remembered() {
        let source = Address::new("a", 1);
        let metadata =
            [("ip", "10.0.0.1"), ("hostname", "n1.example.com")].map(|(key, value)| (text(key), text(value)));
        let flat = metadata
            .clone()
            .into_iter()
            .flat_map(|(key, value)| [key, value])
            .collect();
        for metadata in [Value::Map(metadata.to_vec()), Value::Array(flat)] {
            let server = Value::Array(vec![text("10.0.0.1"), Value::Int(7), text("id"), metadata]);
            let map = SlotMap::parse(&source, Value::Array(vec![range(0, 16383, vec![server])])).unwrap();
            assert_eq!(
                map.names,
                BTreeMap::from([(Address::new("10.0.0.1", 7), "n1.example.com".to_owned())])
            );
        }
    }

    #[test]
    fn each_primary_is_listed_once_and_in_order() {
        let slots = Value::Array(vec![
            range(100, 199, vec![server(text("b"), 2), server(text("r"), 9)]),
            range(0, 99, vec![server(text(""), 1)]),
            range(200, 200, vec![server(text("seed"), 1)]),
        ]);
        let map = SlotMap::parse(&Address::new("seed", 1), slots).unwrap();
        assert_eq!(map.all_primaries, [Address::new("seed", 1), Address::new("b", 2)]);
        assert_eq!(map.covered_slots, 201);
    }

    #[test]
    fn an_unserved_slot_has_no_primary() {
        let map = SlotMap::parse(
            &Address::new("a", 1),
            Value::Array(vec![range(0, 8191, vec![server(text("a"), 1)])]),
        )
        .unwrap();
        assert_eq!(map.primary(channel(63)), None);
    }

    #[test]
    fn a_malformed_slot_map_is_rejected() {
        let source = Address::new("a", 1);
        for value in [
            Value::Nil,
            Value::Array(vec![]),
            Value::Array(vec![Value::Int(1)]),
            Value::Array(vec![range(5, i64::MIN, vec![server(text("a"), 1)])]),
            Value::Array(vec![range(0, 16383, vec![Value::Nil])]),
            Value::Array(vec![range(0, 16383, vec![server(text("a"), 70_000)])]),
        ] {
            assert_eq!(SlotMap::parse(&source, value), None);
        }
    }

    #[test]
    fn a_redirection_without_a_host_keeps_the_host() {
        let source = Address::new("a", 1);
        assert_eq!(parse_redirection(&source, "b:2"), Some(Address::new("b", 2)));
        assert_eq!(parse_redirection(&source, ":2"), Some(Address::new("a", 2)));
        assert_eq!(parse_redirection(&source, "::1:2"), Some(Address::new("::1", 2)));
        assert_eq!(parse_redirection(&source, "[::1]:2"), Some(Address::new("::1", 2)));
        assert_eq!(parse_redirection(&source, "b"), None);
    }
}
