//! A provider with tenants, each of which is an issuer with its own keys.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use authmesh_core::ports::{BoxFuture, Clock, FetchedJwks, KeyFetch, KeySource, UpstreamError, UpstreamFault};
use authmesh_core::{AuthMesh, Builder, IssuerTemplate, KeyPolicy, Rules};
use authmesh_testkit::forge::with_broken_signature;

use crate::support::{TestIssuer, Testbed, join, ring};

pub(crate) const PATTERN: &str = "https://login.example.com/{tenant}/v2.0";

pub(crate) struct Provider {
    clock: Arc<dyn Clock>,
    tenants: Mutex<BTreeMap<String, Arc<TestIssuer>>>,
    made: AtomicU64,
    fetches: AtomicU64,
}

/// A key source that the factory makes. For a tenant that does not exist it fails with a 404.
#[derive(Debug)]
struct Source {
    provider: Arc<Provider>,
    url: String,
}

impl std::fmt::Debug for Provider {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Provider")
    }
}

pub(crate) fn url(tenant: &str) -> String {
    PATTERN.replace("{tenant}", tenant)
}

impl Provider {
    /// A provider, and a new testbed whose clock it uses.
    pub(crate) fn with_testbed() -> (Arc<Self>, Testbed) {
        let testbed = Testbed::new();
        let provider = Arc::new(Self {
            clock: testbed.issuer.clock(),
            tenants: Mutex::default(),
            made: AtomicU64::new(0),
            fetches: AtomicU64::new(0),
        });
        (provider, testbed)
    }

    /// A provider, and the only node of a cluster. The node knows no other issuers.
    pub(crate) async fn with_node(template: IssuerTemplate) -> (Arc<Self>, AuthMesh) {
        let (provider, testbed) = Self::with_testbed();
        let mesh = provider.node(&testbed, template).await;
        (provider, mesh)
    }

    /// A tenant that exists from now on.
    pub(crate) fn tenant(&self, name: &str) -> Arc<TestIssuer> {
        let mut tenants = self.tenants.lock().unwrap();
        let new = || Arc::new(TestIssuer::named(&url(name), Arc::clone(&self.clock)));
        Arc::clone(tenants.entry(url(name)).or_insert_with(new))
    }

    /// A token of a tenant that need not exist, with a broken signature.
    pub(crate) fn forged_token(&self, tenant: &str) -> String {
        with_broken_signature(&TestIssuer::named(&url(tenant), Arc::clone(&self.clock)).token("alice"))
    }

    /// How many sources were made.
    pub(crate) fn made(&self) -> u64 {
        self.made.load(Ordering::SeqCst)
    }

    /// How often any tenant was asked.
    pub(crate) fn fetches(&self) -> u64 {
        self.fetches.load(Ordering::SeqCst)
    }

    /// A node that knows only the tenants, not in a cluster yet.
    pub(crate) fn builder(self: &Arc<Self>, template: IssuerTemplate) -> Builder {
        self.builder_with(template, KeyPolicy::default())
    }

    /// The same with another policy for keys.
    pub(crate) fn builder_with(self: &Arc<Self>, template: IssuerTemplate, keys: KeyPolicy) -> Builder {
        let builder = AuthMesh::builder().key_ring(ring()).clock(Arc::clone(&self.clock));
        self.add_with(builder, template, keys)
    }

    /// Adds the tenants to a node.
    pub(crate) fn add(self: &Arc<Self>, builder: Builder, template: IssuerTemplate) -> Builder {
        self.add_with(builder, template, KeyPolicy::default())
    }

    fn add_with(self: &Arc<Self>, builder: Builder, template: IssuerTemplate, keys: KeyPolicy) -> Builder {
        let provider = Arc::clone(self);
        let factory = move |url: &str| {
            provider.made.fetch_add(1, Ordering::SeqCst);
            Ok(Arc::new(Source {
                provider: Arc::clone(&provider),
                url: url.to_owned(),
            }) as Arc<dyn KeySource>)
        };
        builder.issuer_template(template, factory, keys, rules())
    }

    /// A node in the cluster of `testbed` that knows no other issuers.
    pub(crate) async fn node(self: &Arc<Self>, testbed: &Testbed, template: IssuerTemplate) -> AuthMesh {
        join(self.builder(template), &testbed.cluster).await
    }
}

pub(crate) fn rules() -> Rules {
    Rules::for_audiences(["api"]).named_claim("tenant", "/tid")
}

impl KeySource for Source {
    fn fetch(&self, request: KeyFetch) -> BoxFuture<'_, Result<FetchedJwks, UpstreamError>> {
        self.provider.fetches.fetch_add(1, Ordering::SeqCst);
        let tenant = self.provider.tenants.lock().unwrap().get(&self.url).cloned();
        Box::pin(async move {
            match tenant {
                Some(tenant) => tenant.source().fetch(request).await,
                None => Err(UpstreamError::new(
                    UpstreamFault::InvalidResponse,
                    "status 404: no such tenant",
                )),
            }
        })
    }
}
