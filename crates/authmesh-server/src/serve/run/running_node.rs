//! Serves the APIs of a node on its sockets.

use std::sync::Arc;

use authmesh_core::AuthMesh;
use axum::Extension;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::sockets::Sockets;
use crate::serve::Limits;
use crate::serve::api::admin::page::history::History;
use crate::serve::api::forward::{self, ForwardSettings, ForwardState};
use crate::serve::api::{admin, cache, logout, tokens};
use crate::serve::base::problems::{PROXY_HEADERS_MISSING, keep_checking};
use crate::serve::base::task;
use crate::serve::listener::accept;
use crate::serve::listener::service::ListenerService;
use crate::serve::listener::startup::Startup;
use crate::serve::node::bootstrap::Node;

#[derive(Debug)]
pub(crate) struct RunningNode {
    pub(crate) mesh: AuthMesh,
    pub(crate) forward_state: Option<Arc<ForwardState>>,
    stop: CancellationToken,
    listeners: Vec<JoinHandle<()>>,
}

impl RunningNode {
    pub(crate) fn start(node: Node, sockets: Sockets, settings: ForwardSettings, limits: Limits) -> Self {
        let Node {
            sign_out,
            metrics,
            files,
        } = node;
        let mesh = sign_out.mesh.clone();
        let stop = CancellationToken::new();

        files.report_to(&mesh);
        sockets.problems.report_to(&mesh);
        if let Some(certificate) = &sockets.certificate {
            certificate.watch(&files, &mesh);
        }

        let certificate_for = |listener| {
            sockets
                .certificate
                .clone()
                .filter(|certificate| certificate.settings.applies_to(listener))
        };

        let startup = Startup::begin(&mesh, &stop);
        let service = forward::service(sign_out.clone(), settings, metrics, limits);
        let forward_state = service.fast_path();
        if let Some(state) = forward_state.clone() {
            let mesh = mesh.clone();
            keep_checking(stop.clone(), move || {
                if state.settings.routes.load().take_missing_headers() {
                    let cause = "the proxy does not send exactly one method and one host";
                    mesh.set_problem(PROXY_HEADERS_MISSING, None, Some(cause));
                }
            });
        }

        let forward_auth = accept::serve(
            sockets.forward,
            certificate_for("server"),
            service,
            mesh.clone(),
            limits,
            startup.clone(),
            stop.clone(),
        );
        let mut listeners = vec![task::spawn(forward_auth)];

        let queueing = limits.without_overflow(limits.other_connections);
        let mut serve = |name, socket, router, limits| {
            let service = <ListenerService>::new(router);
            listeners.push(task::spawn(accept::serve(
                socket,
                certificate_for(name),
                service,
                mesh.clone(),
                limits,
                startup.clone(),
                stop.clone(),
            )));
        };

        if let Some((socket, access)) = sockets.admin {
            // Samples the node's counters for the charts of the status page.
            let history = History::default();
            let endpoints = forward_state.as_ref().map(|state| state.endpoint_metrics.clone());
            task::spawn(history.clone().record(mesh.clone(), endpoints, stop.clone()));
            let mut router = admin::router(sign_out.clone(), access, history, files, limits);
            if let Some(state) = forward_state.clone() {
                // The admin API shows the routes and followers, and explains tokens by the routes.
                router = router.layer(Extension(state));
            }
            serve("admin", socket, router, queueing);
        }

        // Back-channel logout. `budget` has the limits of its listener.
        if let Some((socket, budget)) = sockets.logout {
            let router = logout::router(sign_out.mesh.clone(), budget, limits);
            serve("logout", socket, router, limits.for_logout(budget.connections));
        }
        if let Some((socket, tokens)) = sockets.tokens.zip(sign_out.tokens) {
            let router = tokens::for_services(mesh.clone(), tokens, limits);
            serve("tokens", socket, router, queueing);
        }
        if let Some((socket, credential)) = sockets.cache {
            let limits = limits.for_cache_api();
            listeners.push(task::spawn(accept::serve(
                socket,
                certificate_for("cache_api"),
                cache::service(mesh.clone(), credential, limits),
                mesh.clone(),
                limits,
                startup.clone(),
                stop.clone(),
            )));
        }

        Self {
            mesh,
            forward_state,
            stop,
            listeners,
        }
    }

    /// Stops accepting connections, waits up to the drain time for open requests, and leaves the cluster.
    pub(crate) async fn stop(self) {
        // Completes long-polling requests, which would delay the drain.
        self.mesh.begin_shutdown();
        self.stop.cancel();
        for listener in self.listeners {
            let _ = listener.await;
        }
        self.mesh.leave().await;
    }
}
