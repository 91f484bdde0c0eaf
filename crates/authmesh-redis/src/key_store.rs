//! Stores each signing key of an issuer as a plain JWK in a Redis string, for other programs to read. In a Redis
//! Cluster, these strings are in the same hash slot as the registrations.

use std::time::Duration;

use authmesh_core::ports::{BoxFuture, KeyStore, PortError};
use redis::Value;

use crate::RedisAdapter;
use crate::link::SlotId;
use crate::reply::{bytes, unreadable};

impl KeyStore for RedisAdapter {
    fn get<'a>(&'a self, issuer: &'a str, kid: &'a str) -> BoxFuture<'a, Result<Option<String>, PortError>> {
        Box::pin(async move {
            let mut get = redis::cmd("GET");
            get.arg(self.keys().signing_key(issuer, kid));
            match self.values().command(SlotId::MEMBERS, &get).await? {
                Value::Nil => Ok(None),
                value => {
                    let text = bytes(value).and_then(|text| String::from_utf8(text).ok());
                    text.map(Some).ok_or_else(|| unreadable(self.link().peer()))
                }
            }
        })
    }

    fn put<'a>(
        &'a self,
        issuer: &'a str,
        kid: &'a str,
        jwk: String,
        lifetime: Duration,
    ) -> BoxFuture<'a, Result<(), PortError>> {
        Box::pin(async move {
            let mut set = redis::cmd("SET");
            set.arg(self.keys().signing_key(issuer, kid)).arg(jwk);
            set.arg("PX").arg(crate::store::millis(lifetime));
            self.values().command(SlotId::MEMBERS, &set).await.map(drop)
        })
    }

    fn remove<'a>(&'a self, issuer: &'a str, kid: &'a str) -> BoxFuture<'a, Result<(), PortError>> {
        Box::pin(async move {
            let mut del = redis::cmd("DEL");
            del.arg(self.keys().signing_key(issuer, kid));
            self.values().command(SlotId::MEMBERS, &del).await.map(drop)
        })
    }
}
