//! Services that use the packages for Python, Node.js and Go. Each is one worker that knows all servers.

use std::path::Path;

use authmesh_test_support::eventually;
use authmesh_test_support::fleet::Fleet;
use authmesh_test_support::packages::Service;
use authmesh_test_support::servers::{NAME, Servers, start_all};
use serde_json::Value;

/// The running workers. In a history, their numbers follow those of the nodes.
#[derive(Debug, Default)]
pub struct Workers {
    pub services: Vec<Service>,
    _installed: Vec<Servers>,
}

impl Workers {
    /// Follows the first `server_count` nodes. Starts nothing if there are none.
    pub async fn start(fleet: &Fleet, server_count: usize) -> Self {
        if server_count == 0 {
            return Self::default();
        }
        let urls = (0..server_count).map(|node| format!("http://{}", fleet.node(node).address()));
        let (code, secret, errors) = fleet.node(0).command(&["client-secret", NAME, "--follower"]);
        assert_eq!(code, 0, "{errors}");
        let installed = Servers::install_all();
        Self {
            services: start_all(&installed, &urls.collect::<Vec<_>>().join(","), secret.trim()).await,
            _installed: installed.into(),
        }
    }

    pub async fn until_coherent(&self) {
        for service in &self.services {
            let goal = format!("{} is coherent", service.name);
            eventually(&goal, async || status(service).await["coherent"] == true).await;
        }
    }

    /// Describes each worker that never used its cache, or in which Go's race detector found a race.
    pub async fn defects(&self) -> Vec<String> {
        let mut defects = Vec::new();
        for service in &self.services {
            if status(service).await["hits"] == 0 {
                defects.push(format!("{} had no cache hit", service.name));
            }
            if service.process.log().contains("DATA RACE") {
                defects.push(format!("{} has a data race", service.name));
            }
        }
        defects
    }

    pub fn write_logs(&self, folder: &Path) {
        for service in &self.services {
            let file = format!("{}.log", service.name.replace(['/', ' '], "-"));
            std::fs::write(folder.join(file), service.process.log()).expect("a log file");
        }
    }
}

async fn status(service: &Service) -> Value {
    service.get_path("/status", None).await.json()
}
