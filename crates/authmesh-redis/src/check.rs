//! Checks that a server meets the requirements of authmesh, from its reply to `INFO`.

use crate::address::Address;

/// A replica acknowledges every second. After a partition, its primary still lists it for a minute.
const MAX_REPLICA_LAG_SECONDS: u64 = 10;

/// The random ID that a Redis process chooses when it starts, in hexadecimal.
pub(crate) type RunId = [u8; 40];
/// The ID of a server's history of writes (`master_replid`), in hexadecimal. It changes in a failover.
pub(crate) type ReplicationId = [u8; 40];

/// What a server reports about itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ServerFacts {
    pub(crate) is_cluster: bool,
    pub(crate) replicas: u32,
    /// The server keeps accepting writes when it is cut off from its two or more replicas. With one replica, preventing
    /// that would turn the replica's maintenance into an outage.
    pub(crate) accepts_isolated_writes: bool,
    /// `None` if the server reports no ID.
    pub(crate) run_id: Option<RunId>,
    pub(crate) replication_id: Option<ReplicationId>,
}

pub(crate) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines()
        .find_map(|line| line.trim_end().strip_prefix(name)?.strip_prefix(':'))
}

pub(crate) fn replicas(info: &str) -> u32 {
    field(info, "connected_slaves")
        .and_then(|count| count.parse().ok())
        .unwrap_or(0)
}

/// A replica as its primary lists it: `ip=10.0.0.2,port=6379,state=online,offset=1,lag=0`.
pub(crate) struct ListedReplica<'a>(&'a str);

impl ListedReplica<'_> {
    fn field(&self, name: &str) -> Option<&str> {
        self.0
            .split(',')
            .find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
    }

    pub(crate) fn address(&self) -> Option<Address> {
        Some(Address::new(self.field("ip")?, self.field("port")?.parse().ok()?))
    }

    pub(crate) fn is_online(&self) -> bool {
        self.field("state") == Some("online")
    }

    /// Whether it is online, and has recently acknowledged the primary's writes.
    pub(crate) fn is_live(&self) -> bool {
        let lag = self.field("lag").and_then(|lag| lag.parse::<u64>().ok());
        self.is_online() && lag.is_none_or(|lag| lag <= MAX_REPLICA_LAG_SECONDS)
    }
}

/// From the lines `slave0:...`, `slave1:...` and so on in the reply to `INFO replication`.
pub(crate) fn listed_replicas(info: &str) -> impl Iterator<Item = ListedReplica<'_>> {
    info.lines().filter_map(|line| {
        let (index, fields) = line.strip_prefix("slave")?.split_once(':')?;
        index.parse::<u32>().is_ok().then_some(ListedReplica(fields))
    })
}

pub(crate) fn is_primary(info: &str) -> bool {
    field(info, "role") == Some("master")
}

/// The ID of the process, from the reply to `INFO server`.
pub(crate) fn run_id(info: &str) -> Option<RunId> {
    field(info, "run_id")?.as_bytes().try_into().ok()
}

/// From the reply to `INFO replication`.
pub(crate) fn replication_id(info: &str) -> Option<ReplicationId> {
    field(info, "master_replid")?.as_bytes().try_into().ok()
}

/// How many connections the server has rejected, from the reply to `INFO stats`.
pub(crate) fn rejected_connections(info: &str) -> Option<u64> {
    field(info, "rejected_connections")?.parse().ok()
}

/// The connection's ID, from the reply to `CLIENT INFO`. `None` unless `CLIENT TRACKING` is on, which is the flag `t`.
pub(crate) fn tracking_client_id(client_info: &str) -> Option<u64> {
    let field = |name| {
        client_info
            .split_whitespace()
            .find_map(|field| field.strip_prefix(name))
    };
    field("flags=").filter(|flags| flags.contains('t'))?;
    field("id=")?.parse().ok()
}

/// Whether a database other than `own` has keys, from the reply to `INFO keyspace`, which has lines such as
/// `db0:keys=1,...`.
pub(crate) fn uses_other_database(info: &str, own: i64) -> bool {
    let mut databases = info
        .lines()
        .filter_map(|line| line.strip_prefix("db")?.split_once(':')?.0.parse::<i64>().ok());
    databases.any(|database| database != own)
}

/// Whether the reply to `INFO` names the eviction policy. Redis Cloud omits it.
pub(crate) fn reports_eviction_policy(info: &str) -> bool {
    field(info, "maxmemory_policy").is_some()
}

pub(crate) fn is_cluster(info: &str) -> bool {
    field(info, "cluster_enabled") == Some("1")
}

/// Checks the version, role and eviction policy. An error says what to change, and calls the server `peer`.
/// `any_eviction_policy` skips the last check.
pub(crate) fn verify(peer: &str, info: &str, any_eviction_policy: bool) -> Result<ServerFacts, String> {
    if let Some(error) = sentinel_error(peer, info) {
        return Err(error);
    }

    let version = field(info, "redis_version").unwrap_or_default();
    let major: Option<u32> = version.split('.').next().and_then(|major| major.parse().ok());
    if major.is_none_or(|major| major < 7) {
        return Err(format!(
            "{peer} is version {}: authmesh needs Redis 7.0 or newer",
            if version.is_empty() { "unknown" } else { version }
        ));
    }

    let cluster = is_cluster(info);
    if field(info, "role").is_none() {
        return Err(format!(
            "{peer} does not report its role in INFO, so authmesh cannot tell whether its data is current: connect \
             directly to the primary, or use another service"
        ));
    }
    // In a cluster roles change, and a replica redirects to the primary.
    if !cluster && field(info, "role") != Some("master") {
        return Err(format!(
            "{peer} is a replica and accepts no writes: set redis.url to the primary, or to an address that leads to it"
        ));
    }

    if !any_eviction_policy {
        verify_eviction_policy(peer, info)?;
    }

    let replicas = replicas(info);
    Ok(ServerFacts {
        is_cluster: cluster,
        replicas,
        // Redis reports this field only if `min-replicas-to-write` is set.
        accepts_isolated_writes: !cluster && replicas >= 2 && field(info, "min_slaves_good_slaves").is_none(),
        run_id: run_id(info),
        replication_id: replication_id(info),
    })
}

fn verify_eviction_policy(peer: &str, info: &str) -> Result<(), String> {
    match field(info, "maxmemory_policy") {
        Some(policy) if policy == "noeviction" || policy.starts_with("volatile-") => Ok(()),
        Some(policy) => Err(format!(
            "{peer} has maxmemory-policy {policy}, which may evict revocations: set it to volatile-lru or noeviction"
        )),
        None => Err(format!(
            "{peer} does not report its maxmemory-policy: check in the service's console that the policy is \
             noeviction or volatile-*, and then set danger.any_eviction_policy = true"
        )),
    }
}

/// Returns an error message for a Sentinel, whose INFO has `master0:name=mymaster,status=ok,address=10.0.0.1:6379,...`.
pub(crate) fn sentinel_error(peer: &str, info: &str) -> Option<String> {
    // Valkey names the field `server_mode`.
    if field(info, "redis_mode").or_else(|| field(info, "server_mode")) != Some("sentinel") {
        return None;
    }
    let mut fields = field(info, "master0").unwrap_or_default().split(',');
    let name = fields.find_map(|field| field.strip_prefix("name="));
    let example = name.map_or_else(String::new, |name| format!(", such as \"{name}\""));
    Some(format!(
        "{peer} is a Sentinel: set redis.sentinel_primary to the name of the primary{example}"
    ))
}

/// The error message for a single server among several configured addresses.
pub(crate) fn single_server_error(peer: &str) -> String {
    format!(
        "{peer} is a single server, but the settings list further addresses, or the other addresses form a Redis \
         Cluster: configure one server, or only nodes of one cluster"
    )
}

pub(crate) fn several_primaries_error(peer: &str) -> String {
    format!(
        "{peer} leads to several primaries that do not share their data, so a revocation would reach only some nodes: \
         run one Redis primary behind this address, or set redis.url to one of them"
    )
}

/// The error message for a cluster node whose reply to `CLUSTER SLOTS` is empty.
pub(crate) fn no_slots_error(peer: &str) -> String {
    format!(
        "{peer} knows no node that serves slots: if it was removed from its cluster, remove it from redis.url. If the \
         cluster is new, assign the slots with `redis-cli --cluster create`"
    )
}

#[cfg(test)]
mod tests {

    use super::{ServerFacts, listed_replicas, tracking_client_id, verify};

    fn info(version: &str, role: &str, policy: &str, cluster: &str) -> String {
        format!(
            "# Server\r\nredis_version:{version}\r\nrole:{role}\r\nmaxmemory_policy:{policy}\r\ncluster_enabled:{cluster}\r\nconnected_slaves:2\r\n"
        )
    }

    #[test]
    fn a_replica_that_is_silent_or_still_loading_is_not_live() {
        let info = "slave0:state=online,lag=10\r\nslave1:state=online,lag=11\r\nslave2:state=wait_bgsave,lag=0\r\n";
        let live = Vec::from_iter(listed_replicas(info).map(|replica| replica.is_live()));
        assert_eq!(live, [true, false, false]);
    }

    #[test]
    fn suitable_server_is_accepted() {
        let fit = |cluster| {
            Ok(ServerFacts {
                is_cluster: cluster,
                replicas: 2,
                accepts_isolated_writes: !cluster,
                run_id: None,
                replication_id: None,
            })
        };
        for policy in ["noeviction", "volatile-lru", "volatile-ttl"] {
            assert_eq!(verify("r", &info("7.0.15", "master", policy, "0"), false), fit(false));
        }
        assert_eq!(
            verify("r", &info("8.2.1", "master", "allkeys-lru", "0"), true),
            fit(false)
        );
        let replica = info("7.0.15", "slave", "noeviction", "1");
        assert_eq!(
            verify("r", &replica, false),
            fit(true),
            "a replica of a cluster redirects to the primary"
        );
    }

    #[test]
    fn a_client_id_counts_only_while_tracking_is_on() {
        assert_eq!(tracking_client_id("id=3 name= flags=tU db=0\n"), Some(3));
        assert_eq!(tracking_client_id("id=3 name=t flags=N db=0\n"), None);
    }

    #[test]
    fn unsuitable_server_is_rejected_with_the_reason() {
        let cases = [
            (info("6.2.7", "master", "noeviction", "0"), "6.2.7"),
            (info("", "master", "noeviction", "0"), "unknown"),
            (info("7.0.15", "slave", "noeviction", "0"), "replica"),
            (info("7.0.15", "master", "allkeys-lru", "0"), "allkeys-lru"),
            (String::new(), "unknown"),
            ("redis_version:7.4.0".into(), "does not report its role"),
            ("redis_version:7.4.0\r\nrole:master".into(), "danger.any_eviction_policy"),
            // Recorded from Valkey 9.1.0.
            (
                "redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:9.1.0\r\nserver_mode:sentinel\r\n\
                 master0:name=mymaster,status=ok,address=127.0.0.1:52247,slaves=0,sentinels=1"
                    .into(),
                "a Sentinel: set redis.sentinel_primary to the name of the primary, such as \"mymaster\"",
            ),
            (
                "redis_version:7.0.15\r\nredis_mode:sentinel\r\nmaster0:name=m,status=ok,address=10.0.0.1:6379,slaves=1".into(),
                "such as \"m\"",
            ),
        ];
        for (info, word) in cases {
            let refusal = verify("r", &info, false).unwrap_err();
            assert!(refusal.contains(word), "{refusal}");
        }
        // The setting allows only the policy.
        assert!(verify("r", &info("6.2.7", "master", "noeviction", "0"), true).is_err());
    }
}
