//! Prepares the input of a call.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_core::Subject;
use authmesh_test_support::mock_provider::AUDIENCE;
use authmesh_test_support::now;
use authmesh_tokens::internal::import_keys;
use authmesh_tokens::{ImportedKey, NewToken};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::deployment::{Deployment, RECORDS_ISSUER};
use crate::features::{Action, Feature, Input, Size};

const DEFAULT_BYTES: usize = 100;
/// More concurrent writes could wait for Redis for longer than their timeout.
const MAX_CONCURRENT_WRITES: usize = 32;

#[derive(Serialize)]
pub(crate) struct Call {
    pub(crate) action: Action,
    pub(crate) issuer: String,
    pub(crate) namespace: String,
    /// A user who occurs in no other call.
    pub(crate) owner: String,
    /// The tokens, users, keys, tags or IDs. A call for one item takes the first.
    pub(crate) items: Vec<String>,
    pub(crate) payload: String,
}

impl Call {
    /// The lines of an audit trail that revoked the items.
    pub(crate) fn build_trail(&self) -> Vec<Value> {
        let build_line = |(index, id)| match self.action {
            Action::RevokeOwnersAgain => {
                let about = format!("every api-key of {}-{index}", self.owner);
                json!({ "action": "DELETE /v1/tokens", "about": about, "time": "2100-01-01T00:00:00Z" })
            }
            _ => json!({ "action": "DELETE /v1/tokens/{id}", "about": id }),
        };
        self.items.iter().enumerate().map(build_line).collect()
    }

    /// A key of another user for each item.
    pub(crate) fn build_imports(&self) -> Vec<Value> {
        let build_key = |(index, digest)| json!({ "sha256": digest, "owner": format!("{}-{index}", self.owner) });
        self.items.iter().enumerate().map(build_key).collect()
    }
}

pub(crate) async fn prepare(deployment: &Deployment, feature: &Feature, size: usize) -> Call {
    static NEXT_CALL: AtomicU64 = AtomicU64::new(0);
    let number = NEXT_CALL.fetch_add(1, Ordering::Relaxed);
    let (count, bytes) = match feature.size {
        Size::Bytes(_) => (1, size),
        Size::Fixed | Size::Items(_) => (size, DEFAULT_BYTES),
    };
    let (owner, payload) = (format!("user-{number}"), "x".repeat(bytes));
    let namespace = format!("{:?}", feature.action).to_lowercase();
    let names = Vec::from_iter((0..count).map(|index| format!("{owner}-{index}")));
    let digests = || (0..count).map(|index| format!("{number:032x}{index:032x}"));
    let (node, jwt_provider) = (&deployment.preparer, &deployment.cluster.idp);
    let mut issuer = jwt_provider.issuer();

    let create_records = async |new: fn(String) -> NewToken| {
        let create = |name| {
            let (tokens, new) = (node.tokens.clone(), new(name).data(payload.as_str()));
            async move { tokens.create(new).await.unwrap().value.to_string() }
        };
        map_concurrently(&names, create).await
    };
    // Copies are much faster than creating as many tokens.
    let copy_records = |kind: &str, owner: &str, created_at: u64| {
        let insert = format!(
            "INSERT INTO authmesh_tokens (id, owner, kind, version, created_at, expires_at, used_at, secret, data) \
             SELECT (left(id::text, 24) || lpad(to_hex({number} * 10000 + n), 12, '0'))::uuid, {owner}, kind, version, \
             {created_at}, expires_at, used_at, secret, data FROM authmesh_tokens, generate_series(0, {count} - 1) n \
             WHERE owner = 'template' AND kind = '{kind}' RETURNING id"
        );
        Vec::from_iter(deployment.database.sql("postgres", &insert).lines().map(str::to_owned))
    };
    let (one_owner, many_owners, earlier) = (format!("'{owner}'"), format!("'{owner}-' || n"), now() - 3600);

    let items = match feature.input {
        Input::Names => names,
        Input::Digests => digests().collect(),
        Input::Jwts | Input::CachedJwts => {
            let sign = |name| jwt_provider.token_with(json!({ "sub": name, "sid": name, "padding": payload }));
            names.iter().map(sign).collect()
        }
        Input::OpaqueTokens => {
            for name in &names {
                let claims =
                    json!({ "sub": name, "aud": AUDIENCE, "iat": now(), "exp": now() + 600, "padding": payload });
                deployment.opaque_provider.activate(name, claims);
            }
            names
        }
        Input::Revocations => {
            let subjects = names.iter().map(|name| Subject::new(&issuer, name));
            node.mesh.revoke_all(subjects).await.unwrap();
            names
        }
        Input::Values | Input::CachedValues | Input::Counters => {
            let (cache, is_counter) = (node.open_cache::<String>(&namespace), feature.input == Input::Counters);
            let store = |name: String| {
                let (cache, value) = (cache.clone(), payload.clone());
                async move {
                    match is_counter {
                        true => drop(cache.increment(&name, 1, Duration::from_secs(600)).await.unwrap()),
                        false => assert!(cache.insert_if_absent(&name, value).await.unwrap()),
                    }
                    name
                }
            };
            map_concurrently(&names, store).await
        }
        Input::ApiKeys => create_records(NewToken::api_key).await,
        Input::RefreshTokens => create_records(NewToken::session).await,
        Input::Links => create_records(|name| NewToken::link("reset", name)).await,
        Input::KeysOfOwner => copy_records("api-key", &one_owner, earlier),
        Input::KeysOfUsers => copy_records("api-key", &many_owners, earlier),
        Input::SessionsOfOwner | Input::SessionsOfUsers => {
            let has_one_owner = feature.input == Input::SessionsOfOwner;
            // The nodes would otherwise end the sessions in the background, because an earlier restore covers them.
            let is_restore = matches!(feature.action, Action::Restore);
            let owners = if has_one_owner { &one_owner } else { &many_owners };
            copy_records("session", owners, if is_restore { now() + 60 } else { earlier });
            RECORDS_ISSUER.clone_into(&mut issuer);
            names
        }
        Input::ImportedKeysOfOwner => {
            let keys = digests().map(|digest| ImportedKey::from_json(json!({ "sha256": digest, "owner": owner })));
            assert!(
                import_keys(&node.tokens, keys.collect())
                    .await
                    .iter()
                    .all(Result::is_ok)
            );
            names
        }
    };
    Call {
        action: feature.action,
        issuer,
        namespace,
        owner,
        items,
        payload,
    }
}

async fn map_concurrently<F>(names: &[String], work: impl Fn(String) -> F) -> Vec<String>
where
    F: Future<Output = String> + Send + 'static,
{
    let mut results = Vec::new();
    for chunk in names.chunks(MAX_CONCURRENT_WRITES) {
        results.extend(JoinSet::from_iter(chunk.iter().cloned().map(&work)).join_all().await);
    }
    results
}
