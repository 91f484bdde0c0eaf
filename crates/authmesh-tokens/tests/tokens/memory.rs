//! The conformance suite of the table, in memory.

use std::sync::Arc;

use authmesh_core::Namespace;
use authmesh_tokens::{MemoryStore, conformance};

use crate::setup::TokenCluster;

#[tokio::test]
async fn the_table_in_memory_conforms() {
    conformance::suite(Arc::new(MemoryStore::default())).await.unwrap();
}

/// Nodes of other releases look for the entries there, and the core keeps users away from these names.
#[tokio::test]
async fn cached_records_keep_their_namespaces() {
    let setup = TokenCluster::in_memory(1).await;
    let is_declared = |name: &str| setup.node(0).own_cache::<u8>(Namespace::new(name)).is_err();
    for name in ["owners", "ids", "turns"] {
        let name = format!("authmesh-tokens/{name}");
        assert!(is_declared(&name), "{name}");
        assert!(setup.node(0).cache::<u8>(Namespace::new(name)).is_err());
    }
    assert!(!is_declared("authmesh-tokens/others"));
}
