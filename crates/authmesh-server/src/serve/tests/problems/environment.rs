//! The Redis, gossip and files of a test, and how the conditions change them.

use std::fs::File;
use std::path::PathBuf;

use authmesh_core::memory::{self, Hub, HubGossip};
use authmesh_core::ports::{Gossip as _, Members as _, PortError};
use authmesh_core::proto::crypto::{Context, Kind, NONCE_BYTES, Sealer};
use authmesh_core::proto::member::MemberRecord;
use authmesh_core::proto::statement::KINDS;
use authmesh_core::proto::time::Unix;
use authmesh_core::proto::wire;
use authmesh_testkit::{Faulty, Op, Reply};
use parking_lot::Mutex;
use rcgen::KeyPair;
use tempfile::TempDir;
use tokio::time::Instant;

use super::mocks::{Conditions, Mock};
use crate::serve::tests::listener::tls::certificate;
use crate::serve::tests::*;

pub(super) const PARTNER: &str = "https://partner.test";

/// The surroundings of a node and of a second member of its cluster.
pub(super) struct Environment {
    pub(super) conditions: Arc<Mutex<Conditions>>,
    pub(super) started: (Instant, Unix),
    pub(super) redis: Arc<Cluster>,
    pub(super) l2: Arc<Faulty<Cluster>>,
    pub(super) registrations: Arc<Faulty<Cluster>>,
    pub(super) hub: Hub,
    pub(super) gossip: [Arc<Faulty<HubGossip>>; 2],
    pub(super) folder: TempDir,
    pub(super) tls_key: KeyPair,
    pub(super) snapshot_lock: Mutex<Option<File>>,
}

impl Environment {
    pub(super) fn new() -> Self {
        // The nodes' clocks start ahead of the issuer's, so that every token needs a recheck.
        let started = (Instant::now(), now() + 300);
        let hub = Hub::new();
        let redis_clock = Arc::new(Mock(Arc::default(), started));
        let redis = Arc::new(Cluster::with(memory::Limits::default(), redis_clock));
        let this = Self {
            conditions: Arc::default(),
            started,
            l2: Faulty::new(Arc::clone(&redis)),
            registrations: Faulty::new(Arc::clone(&redis)),
            redis,
            gossip: [(); 2].map(|()| Faulty::new(Arc::new(hub.node()))),
            hub,
            folder: tempfile::tempdir().unwrap(),
            snapshot_lock: Mutex::default(),
            tls_key: KeyPair::generate().unwrap(),
        };
        std::fs::create_dir(this.path("state")).unwrap();
        this.change(|_| {});
        this
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Replaces a file atomically, because the node may be reading it.
    pub(super) fn write(&self, name: &str, content: &str) {
        std::fs::write(self.path("new"), content).unwrap();
        std::fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    pub(super) fn mock<T>(&self, inner: T) -> Mock<T> {
        Mock(Arc::clone(&self.conditions), inner)
    }

    /// The registration is never renewed, so the member soon counts as gone.
    fn register_outdated_member(&self) {
        let record = MemberRecord {
            name: "old".into(),
            statement_kinds: KINDS.to_vec(),
            ..MemberRecord::default()
        };
        let id = [9; 16];
        let sealer = Sealer::new(&KeyRing::new([1; 32], [[2; 32]]).unwrap(), "authmesh");
        let sealed = sealer.seal(
            Kind::Member,
            &Context::new().name(&id),
            [7; NONCE_BYTES],
            &wire::encode(&record),
        );
        let redis = Arc::clone(&self.redis);
        tokio::spawn(async move { redis.announce(id.to_vec(), sealed).await.unwrap() });
    }

    pub(super) fn change(&self, change: fn(&mut Conditions)) {
        let mut new = Conditions::default();
        change(&mut new);
        let old = std::mem::replace(&mut *self.conditions.lock(), new.clone());
        self.redis.set_available(!new.is_redis_down);
        self.l2.faults().clear();
        if new.is_redis_full {
            self.l2.faults().all().fail_with(PortError::Full("OOM".into()));
        }
        if new.is_redis_evicting {
            let reads_and_inserts = self.l2.faults().on([Op::ReadValue, Op::InsertIfAbsent]);
            reads_and_inserts.alter(|_, reply| match reply {
                Reply::Read(Ok(read)) => read.value = None,
                Reply::Flag(Ok(is_stored)) => *is_stored = true,
                _ => {}
            });
        }
        self.registrations.faults().clear();
        if new.is_redis_slow {
            self.registrations
                .faults()
                .on(Op::Announce)
                .delay(Duration::from_millis(300));
        }
        for gossip in &self.gossip {
            gossip.faults().clear();
            if new.is_gossip_tcp_blocked {
                let refused = PortError::Unavailable("connection refused".into());
                gossip.faults().on(Op::Pull).fail_with(refused);
            }
        }
        if let [Some(a), Some(b)] = self.gossip.each_ref().map(|gossip| gossip.address()) {
            self.hub.cut(a, b, new.is_gossip_cut);
        }
        if new.is_member_outdated {
            self.register_outdated_member();
        }
        *self.snapshot_lock.lock() = new.is_snapshot_locked.then(|| {
            let file = File::create(self.path("state/marks.lock")).unwrap();
            file.lock().unwrap();
            file
        });
        let password = if new.is_password_file_empty { "" } else { "a-password" };
        self.write("password", password);
        let certificate = certificate(&self.tls_key, [-9, new.days_until_expiry.unwrap_or(15)]);
        self.write("tls.pem", &(certificate.pem() + &self.tls_key.serialize_pem()));
        let drain = if new.has_config_changed { "1s" } else { "5s" };
        let config = format!(
            "server.drain = \"{drain}\"\ntls = {{ cert_file = \"tls.pem\", key_file = \"tls.pem\" }}\n\
             [[issuers]]\nurl = \"{PARTNER}\"\naudience = \"x\"\n"
        );
        self.write("watched.toml", &config);
        let folder = |is_gone| self.path(if is_gone { "elsewhere" } else { "state" });
        std::fs::rename(folder(old.is_snapshot_folder_gone), folder(new.is_snapshot_folder_gone)).unwrap();
    }
}
