//! Turns what a link knows about its servers and Sentinels into the warnings of the `Log` port.

use super::{Link, RedisServer};

impl Link {
    pub(crate) fn replication_warning(&self) -> Option<String> {
        self.cloned_servers().iter().find_map(|server| {
            if server.reported_facts()?.accepts_isolated_writes {
                return Some(format!(
                    "{} keeps accepting writes if it is cut off from its replicas",
                    server.peer()
                ));
            }

            let error = server.commits().recent_wait_error()?;
            Some(format!(
                "Redis rejects WAIT, so no replica confirms a revocation: {error}"
            ))
        })
    }

    pub(crate) fn renewal_warning(&self) -> Option<String> {
        self.cloned_servers()
            .iter()
            .find_map(RedisServer::renewal_error)
            .or_else(|| self.0.sentinels.as_ref()?.renewal_error())
            .map(|error| error.to_string())
    }

    pub(crate) fn isolation_warning(&self) -> Option<String> {
        let map = self.known_map()?;
        // The primary of a Redis Cluster stops accepting writes by itself when it is cut off.
        let address = map.servers.first().filter(|_| map.is_single)?;
        let primary = self.server(address);
        primary
            .is_isolated()
            .then(|| format!("{} has lost all its replicas, and still accepts writes", primary.peer()))
    }

    pub(crate) fn address_warning(&self) -> Option<String> {
        self.0.schedule.lock().warning.clone()
    }

    /// A copy, so that the list of servers is not locked while a server's state is.
    fn cloned_servers(&self) -> Vec<RedisServer> {
        self.0.servers.lock().values().cloned().collect()
    }
}
