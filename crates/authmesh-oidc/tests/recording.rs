//! Replays what real providers sent. `tests/recorded/real` has the recordings.

use authmesh_test_support::mock_provider::Reply;
use serde_json::Value;

pub(crate) const KEYCLOAKS: [Recording; 2] = [Recording("keycloak-26.4.0"), Recording("keycloak-26.7.3")];
pub(crate) const HYDRA: Recording = Recording("hydra-2.3.0");
pub(crate) const KUBERNETES: Recording = Recording("kubernetes-1.34");

/// The recording in the folder with this name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Recording(pub(crate) &'static str);

impl Recording {
    fn entry(self, file: &str, name: &str) -> Value {
        let path = format!("{}/tests/recorded/real/{}/{file}", env!("CARGO_MANIFEST_DIR"), self.0);
        let entries: Value = serde_json::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap();
        entries.get(name).unwrap_or_else(|| panic!("{path}: no {name}")).clone()
    }

    /// When the recording was made, in seconds since the Unix epoch.
    pub(crate) fn time(self) -> u64 {
        self.entry("tokens.json", "recorded_at").as_u64().unwrap()
    }

    pub(crate) fn token(self, name: &str) -> String {
        self.entry("tokens.json", name).as_str().unwrap().to_owned()
    }

    /// The method and path of a request.
    pub(crate) fn request(self, name: &str) -> String {
        let exchange = self.entry("responses.json", name);
        exchange["request"].as_str().unwrap().to_owned()
    }

    pub(crate) fn body(self, name: &str) -> Value {
        self.entry("responses.json", name)["body"].take()
    }

    pub(crate) fn reply(self, name: &str) -> Reply {
        let response = self.entry("responses.json", name);
        let mut text = format!("HTTP/1.1 {} Recorded\r\n", response["status"]);
        for (name, value) in response["headers"].as_object().unwrap() {
            text.push_str(&format!("{name}: {}\r\n", value.as_str().unwrap()));
        }
        let body = match &response["body"] {
            Value::String(text) => text.clone(),
            json => json.to_string(),
        };
        Reply::Bytes(format!("{text}Content-Length: {}\r\n\r\n{body}", body.len()).into_bytes())
    }
}
