//! Adds SWIM gossip to a node's builder. Errors in its settings are reported when the node starts.

use std::sync::Arc;

use authmesh_core::{BuildError, Builder};

use crate::{GossipConfig, SwimGossip};

/// Adds the gossip methods to [`Builder`].
///
/// ```no_run
/// # use authmesh_core as authmesh;
/// use authmesh_gossip::WithSwim as _;
///
/// # fn doc(builder: authmesh::Builder) -> authmesh::Builder {
/// builder.key_ring_file("/etc/authmesh/ring.toml").swim("0.0.0.0:7946", ["authmesh.prod.svc:7946"])
/// # }
/// ```
pub trait WithSwim: Sized {
    /// Joins the cluster by gossip: listens at `bind`, an address with a port, over UDP and TCP, and finds the other
    /// nodes through the seeds, each `host:port`. Either all nodes of a cluster use gossip, or none. [`Builder::start`]
    /// reports invalid settings.
    fn swim<S: Into<String>>(self, bind: impl Into<String>, seeds: impl IntoIterator<Item = S>) -> Self;

    /// Joins the cluster by gossip with custom settings.
    fn swim_with(self, settings: GossipConfig) -> Self;
}

impl WithSwim for Builder {
    fn swim<S: Into<String>>(self, bind: impl Into<String>, seeds: impl IntoIterator<Item = S>) -> Self {
        let bind = bind.into();
        let seeds = seeds.into_iter().map(Into::into).collect();
        self.at_start(move |builder| {
            let bind = bind.parse().map_err(|_| {
                BuildError::new(
                    "swim",
                    format!("{bind:?} is not a listen address, such as \"0.0.0.0:7946\""),
                )
            })?;
            add_gossip(
                builder,
                GossipConfig {
                    bind,
                    seeds,
                    ..GossipConfig::default()
                },
            )
        })
    }

    fn swim_with(self, settings: GossipConfig) -> Self {
        self.at_start(move |builder| add_gossip(builder, settings))
    }
}

fn add_gossip(builder: Builder, settings: GossipConfig) -> Result<Builder, BuildError> {
    let adapter = SwimGossip::new(settings).map_err(|error| BuildError::new("swim", error.to_string()))?;
    Ok(builder.gossip(Arc::new(adapter)))
}

#[cfg(test)]
mod tests {
    use authmesh_core::memory::FixedKeys;
    use authmesh_core::{AuthMesh, Rules};

    use super::*;

    #[tokio::test]
    async fn without_a_key_ring_the_error_says_how_to_create_one() {
        let keys = Arc::new(FixedKeys::new(r#"{"keys":[]}"#));
        let refused = AuthMesh::builder()
            .issuer("https://login.test", keys, Rules::for_audiences(["api"]))
            .swim("127.0.0.1:0", ["127.0.0.1:1"])
            .start()
            .await
            .unwrap_err();
        assert_eq!(refused.setting, "key_ring");
        assert!(refused.problem.contains("authmesh keyring generate"), "{refused}");
        assert!(refused.problem.contains("key_ring_file"), "{refused}");
    }
}
