//! One node of each cache that the mixed load compares.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use amalgam::provider::{JsonSerializer, RedisBackplane, RedisDistributedCache, RedisDistributedLocker};
use authmesh_core::{AuthMesh, Cache, CacheValue, Namespace};
use authmesh_gossip::{GossipConfig, WithSwim as _};
use authmesh_test_support::redis_server::RedisServer;
use redis::AsyncTypedCommands as _;
use redis::aio::MultiplexedConnection;
use serde::{Deserialize, Serialize};

use super::trace::{keys_of, tag_of};
use crate::l2::start_node_with;

const LIFETIME: Duration = Duration::from_secs(3_600);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Profile {
    version: u64,
    text: String,
}

impl Profile {
    /// A value whose JSON has about that many bytes.
    pub(crate) fn load(version: u64, bytes: usize) -> Self {
        Self {
            version,
            text: "x".repeat(bytes - 20),
        }
    }
}

fn key_name(key: usize) -> String {
    format!("profile:{key}")
}

fn tag_name(tag: usize) -> String {
    format!("team:{tag}")
}

#[derive(Clone, Copy)]
pub(super) enum Library {
    Authmesh,
    AuthmeshWithGossip,
    Amalgam,
    /// Like authmesh, this loads a key on only one node at a time.
    AmalgamWithLock,
    /// Cache-aside without an L1.
    Redis,
}

impl Library {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Authmesh => "authmesh",
            Self::AuthmeshWithGossip => "authmesh with gossip",
            Self::Amalgam => "amalgam-cache",
            Self::AmalgamWithLock => "amalgam-cache with its lock",
            Self::Redis => "plain Redis",
        }
    }
}

#[derive(Clone)]
pub(super) enum Client {
    Authmesh(AuthMesh, Cache<Profile>),
    Amalgam(amalgam::Cache<Profile>),
    Redis(MultiplexedConnection),
}

impl Client {
    pub(super) async fn connect(library: Library, server: &RedisServer, gossip: GossipConfig) -> Self {
        let url = server.url();
        match library {
            Library::Authmesh | Library::AuthmeshWithGossip => {
                let mesh = start_node_with(&url, |builder| match library {
                    Library::AuthmeshWithGossip => builder.swim_with(gossip),
                    _ => builder,
                })
                .await;
                let cache = mesh.cache(Namespace::new("profiles").lifetime(LIFETIME)).unwrap();
                Self::Authmesh(mesh, cache)
            }
            Library::Amalgam | Library::AmalgamWithLock => {
                let mut builder = amalgam::Cache::builder()
                    .default_options(amalgam::EntryOptions::new(LIFETIME))
                    .distributed(Arc::new(RedisDistributedCache::connect(url.clone()).await.unwrap()))
                    .serializer(Arc::new(JsonSerializer))
                    .backplane(Arc::new(RedisBackplane::connect(url.clone()).await.unwrap()));
                if matches!(library, Library::AmalgamWithLock) {
                    builder = builder.distributed_locker(Arc::new(RedisDistributedLocker::connect(url).await.unwrap()));
                }
                Self::Amalgam(builder.try_build_ready().await.unwrap())
            }
            Library::Redis => {
                let client = redis::Client::open(url).unwrap();
                Self::Redis(client.get_multiplexed_async_connection().await.unwrap())
            }
        }
    }

    /// Reads through the cache from a source that has `version`, and returns the version that it got.
    pub(super) async fn read(&mut self, key: usize, version: u64, bytes: usize) -> u64 {
        let name = key_name(key);
        match self {
            Self::Authmesh(_, cache) => {
                let load = move || async move {
                    Ok::<_, Infallible>(CacheValue::new(Profile::load(version, bytes)).tag(tag_name(tag_of(key))))
                };
                cache.get_or_load(name, load).await.unwrap().version
            }
            Self::Amalgam(cache) => {
                let read = cache.get_or_set(name, move |_| async move {
                    Ok::<_, Infallible>(Profile::load(version, bytes))
                });
                read.tags([tag_name(tag_of(key))]).await.unwrap().version
            }
            Self::Redis(connection) => {
                if let Some(json) = connection.get(&name).await.unwrap() {
                    return serde_json::from_str::<Profile>(&json).unwrap().version;
                }
                let json = serde_json::to_string(&Profile::load(version, bytes)).unwrap();
                connection.set_ex(name, json, LIFETIME.as_secs()).await.unwrap();
                version
            }
        }
    }

    pub(super) async fn invalidate_key(&mut self, key: usize) {
        let name = key_name(key);
        match self {
            Self::Authmesh(_, cache) => assert!(cache.remove(name).await.unwrap().is_committed()),
            Self::Amalgam(cache) => cache.remove(name).await.unwrap(),
            Self::Redis(connection) => drop(connection.del(name).await.unwrap()),
        }
    }

    pub(super) async fn invalidate_tag(&mut self, tag: usize) {
        match self {
            Self::Authmesh(_, cache) => assert!(cache.invalidate_tag(&tag_name(tag)).await.unwrap().is_committed()),
            Self::Amalgam(cache) => cache.remove_by_tag(tag_name(tag)).await.unwrap(),
            // The application knows the keys of a tag, so it needs no index in Redis.
            Self::Redis(connection) => {
                let names: Vec<String> = keys_of(tag).map(key_name).collect();
                connection.del(names).await.unwrap();
            }
        }
    }

    /// The L1 hits so far. Only those of authmesh are counted.
    pub(super) fn l1_hits(&self) -> u64 {
        match self {
            Self::Authmesh(mesh, _) => mesh.stats().counts.cache_hits,
            Self::Amalgam(_) | Self::Redis(_) => 0,
        }
    }
}
