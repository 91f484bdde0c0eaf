//! Test kit for services that use authmesh.
//!
//! Tests need neither Redis nor an identity provider to show that every instance rejects a revoked token, that an
//! outage of the issuer does not cause 401, and what happens in a network partition:
//!
//! ```
//! # use authmesh_core as authmesh;
//! use authmesh::{Subject, VerifyError};
//! use authmesh_testkit::TestMesh;
//!
//! #[tokio::main(flavor = "current_thread", start_paused = true)]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let mesh = TestMesh::of(3).await;
//!     let issuer = mesh.issuer();
//!     let alice = issuer.mint().subject("alice").scope("orders:read").sign();
//!     let bob = issuer.token("bob");
//!
//!     // While the issuer is down, nodes accept the tokens that they have cached.
//!     mesh.verify(2, &alice).await?;
//!     issuer.fail();
//!     assert!(mesh.verify(2, &alice).await.is_ok());
//!
//!     // Node 0 is cut off. It does not get the revocation, so after 3 s its sensitive routes refuse everyone.
//!     mesh.verify(0, &alice).await?;
//!     mesh.partition(&[0], &[1, 2]);
//!     mesh[1].revoke(Subject::new(issuer.url(), "alice")).await?;
//!     mesh.wait_until_revoked(2, &alice).await;
//!     mesh.clock().advance(std::time::Duration::from_secs(4)).await;
//!     let sensitive = mesh[0].verifier().sensitive();
//!     assert!(matches!(sensitive.verify(&bob).await, Err(VerifyError::Blind { .. })));
//!
//!     // When the connection is back, it gets the revocation.
//!     issuer.recover();
//!     mesh.heal();
//!     mesh.wait_until_coherent().await;
//!     mesh.wait_until_revoked(0, &alice).await;
//!     mesh.shutdown().await;
//!     Ok(())
//! }
//! ```
//!
//! | item | purpose |
//! | --- | --- |
//! | [`TestMesh`] | nodes with an in-memory Redis and gossip network; stop, crash, restart, partition, heal |
//! | [`TestIssuer`] | tokens in one line, key rotation, outages, opaque tokens |
//! | [`TestClock`] | time that the test controls |
//! | [`Faulty`], [`Faults`] | delays, failures, losses, hangs and changed responses for Redis, gossip and providers |
//! | [`forge`] | forged tokens |
//! | [`eventually`], [`with_deadline`] | waiting with a deadline |
//!
//! Not for production: the key ring is not secret, and errors panic. The kit uses no sockets or TLS, runs no real
//! Redis failovers, and does not suit benchmarks. See `docs/rust/sdk.md`.
#![forbid(unsafe_code)]
#![deny(missing_docs)]
// A panic fails the test, which is the right way to report an error here.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod clock;
pub mod faults;
pub mod forge;
mod issuer;
mod mesh;
mod wait;

pub use clock::TestClock;
pub use faults::{Action, Call, Failure, Fault, FaultBuilder, Faults, Faulty, IncomingEvent, Op, Port, Reply};
pub use issuer::{AUDIENCE, ISSUER, IssuerBuilder, JwksEndpoint, OpaqueTokens, TestIssuer, TokenBuilder};
pub use mesh::{MeshBuilder, SignOutStep, TestMesh, TestNode, fast_log_reader, key_ring};
pub use wait::{DEADLINE, eventually, with_deadline};
