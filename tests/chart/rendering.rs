//! Renders the Helm chart once for all tests, by Helm 3 and Helm 4, and validates it against the schemas of Kubernetes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use authmesh_test_support::process::{run, run_with_input};
use authmesh_test_support::repository::{files, root};
use authmesh_test_support::tools;
use aws_lc_rs::digest::{Context, SHA256};
use serde::Deserialize;
use serde_json::{Value, json};

/// Versions of Kubernetes for the validation: the oldest that the chart supports, and newer ones.
pub(crate) const KUBERNETES: [&str; 3] = ["1.30", "1.33", "1.36"];

/// The results of `tests/chart/tools/render.py`.
#[derive(Debug, Deserialize)]
pub(crate) struct RenderResults {
    /// The rendered chart for each `ci/NAME-values.yaml`, by NAME.
    pub(crate) shapes: BTreeMap<String, Shape>,
    /// The rendered chart for each of [`RenderInputs::variants`].
    pub(crate) variants: BTreeMap<String, Shape>,
    /// Schema errors in the rendered manifests and in the further ones.
    pub(crate) invalid: Vec<String>,
    /// Kinds of Kubernetes objects that have no schema, and so were not validated.
    pub(crate) unknown: Vec<String>,
    /// Number of validated manifests.
    pub(crate) judged: usize,
    /// Number of schema errors in each of [`RenderInputs::broken`].
    pub(crate) found: Vec<usize>,
    /// For each of [`RenderInputs::refused`]: the error, if any, by the name of the Helm version.
    pub(crate) refusals: Vec<BTreeMap<String, Option<String>>>,
    /// For each of [`RenderInputs::settings`]: Helm 4's error, if any, and the node's configuration file.
    pub(crate) settings_refused: Vec<(Option<String>, String)>,
    /// For each of [`RenderInputs::running`]: the manifests that Helm 3 installed, or its error.
    pub(crate) beside: Vec<(Option<Vec<Value>>, Option<String>)>,
    /// The error of `helm lint`, if any, by the name of the shape and of the Helm version.
    pub(crate) lint: BTreeMap<String, BTreeMap<String, Option<String>>>,
    /// Expected content of `values.schema.json`.
    pub(crate) schema: String,
    /// Expected content of `files/settings.json`.
    pub(crate) settings: String,
    /// Expected content of `VALUES.md`.
    pub(crate) values_page: String,
    /// `values.yaml`.
    pub(crate) values: Value,
    /// The manifests in `docs/snippets` and in the chart's examples, by file name.
    pub(crate) manifests: BTreeMap<String, Vec<Value>>,
}

/// The chart, rendered with one set of values.
#[derive(Debug, Deserialize)]
pub(crate) struct Shape {
    /// Manifests of Helm 3 for an empty Kubernetes cluster, including hooks.
    pub(crate) helm3: Vec<Value>,
    /// Manifests of Helm 4.
    pub(crate) helm4: Vec<Value>,
    /// Manifests without access to Kubernetes, as GitOps tools render them.
    pub(crate) offline: Vec<Value>,
    /// Keys that occur twice in one mapping of the offline manifests.
    pub(crate) repeated_keys: Vec<String>,
    /// The notes that Helm prints after the installation.
    pub(crate) notes: String,
    /// The patch that adds a sidecar, if there is one.
    pub(crate) patch: Option<Value>,
    /// The patch of the last embedded member, if there is one.
    pub(crate) member_patch: Option<Value>,
}

impl Shape {
    /// Returns the objects of a kind.
    pub(crate) fn all<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.helm3.iter().filter(move |object| object["kind"] == kind)
    }

    /// Returns the object of this kind and name.
    pub(crate) fn one(&self, kind: &str, name: &str) -> &Value {
        self.find(kind, name)
            .unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    /// Returns the object of this kind and name, if it exists.
    pub(crate) fn find(&self, kind: &str, name: &str) -> Option<&Value> {
        self.helm3
            .iter()
            .find(|object| object["kind"] == kind && object["metadata"]["name"] == name)
    }

    /// Returns `authmesh.toml`.
    pub(crate) fn config(&self) -> &str {
        self.all("ConfigMap")
            .find_map(|object| object["data"]["authmesh.toml"].as_str())
            .expect("a ConfigMap contains authmesh.toml")
    }

    /// Returns all pods that the chart creates or patches, as (owner, labels, spec).
    pub(crate) fn pods(&self) -> Vec<(String, &Value, &Value)> {
        let mut pods = Vec::new();
        // Only the offline manifests have the Job that generates secrets.
        let jobs = self.offline.iter().filter(|object| object["kind"] == "Job");
        for object in self.helm3.iter().chain(jobs) {
            let template = match object["kind"].as_str() {
                Some("Pod") => object,
                Some("StatefulSet" | "Deployment" | "Job") => &object["spec"]["template"],
                _ => continue,
            };
            let owner = format!(
                "{} {}",
                object["kind"].as_str().unwrap(),
                object["metadata"]["name"].as_str().unwrap()
            );
            pods.push((owner, &template["metadata"]["labels"], &template["spec"]));
        }
        if let Some(patch) = &self.patch {
            let template = &patch["spec"]["template"];
            pods.push((
                "the patch".to_owned(),
                &template["metadata"]["labels"],
                &template["spec"],
            ));
        }
        pods
    }

    /// Returns the pod spec and the container of a node.
    pub(crate) fn node(&self) -> (&Value, &Value) {
        self.pods()
            .into_iter()
            .find_map(|(_, _, spec)| {
                let containers = ["containers", "initContainers"].map(|list| spec[list].as_array());
                let node = containers
                    .into_iter()
                    .flatten()
                    .flatten()
                    .find(|one| one["name"] == "authmesh");
                node.map(|node| (spec, node))
            })
            .expect("some pod has a container named authmesh")
    }
}

/// Returns the directory of the chart.
pub(crate) fn directory() -> PathBuf {
    root().join("helm/authmesh")
}

/// Further inputs of `tests/chart/tools/render.py`.
#[derive(Debug)]
pub(crate) struct RenderInputs {
    /// Values that only some tests examine, by name.
    pub(crate) variants: BTreeMap<&'static str, Value>,
    /// Values that must be refused.
    pub(crate) refused: Vec<Value>,
    /// Values that the chart must refuse if and only if a node refuses the resulting configuration.
    pub(crate) settings: Vec<Value>,
    /// Values, each with a workload that exists before the installation.
    pub(crate) running: Vec<(Value, Vec<Value>)>,
    /// Invalid manifests, to test the validation.
    pub(crate) broken: Vec<Value>,
}

/// Renders the chart with all values. Does this only once, unless the chart changes.
pub(crate) fn rendered(inputs: &RenderInputs) -> &'static RenderResults {
    static RENDERED: OnceLock<RenderResults> = OnceLock::new();
    RENDERED.get_or_init(|| {
        let mut render = Command::new(tools::python());
        render.arg(root().join("tests/chart/tools/render.py"));
        let manifests = files(&root().join("docs/snippets"))
            .into_iter()
            .chain(files(&directory().join("examples")))
            .filter(|path| path.extension().is_some_and(|extension| extension == "yaml"))
            // These are configurations of Envoy, not manifests.
            .filter(|path| !["envoy.yaml", "envoy-grpc.yaml"].iter().any(|name| path.ends_with(name)));
        let input_json = json!({
            "helm3": tools::helm3(),
            "helm4": tools::conda("helm4"),
            "chart": directory(),
            "authmesh": tools::authmesh_binary(),
            "versions": KUBERNETES,
            "variants": inputs.variants,
            "bad": inputs.refused,
            "settings": inputs.settings,
            "running": inputs.running,
            "broken": inputs.broken,
            "manifests": manifests.collect::<Vec<_>>(),
        })
        .to_string();
        let text = cached(&input_json, || run_with_input(&mut render, &input_json));
        serde_json::from_str(&text).expect("the output of render.py is valid")
    })
}

/// Shares the results between test processes, because some test runners start one for each test. The file name contains
/// a hash of all inputs, so outdated results are never used. With a lock, one process does the work while the others
/// wait.
fn cached(input_json: &str, work: impl FnOnce() -> String) -> String {
    let mut hasher = Context::new(&SHA256);
    hasher.update(input_json.as_bytes());
    for folder in ["helm/authmesh", "tests/chart/tools", "docs/snippets"] {
        for file in files(&root().join(folder)) {
            hasher.update(file.to_string_lossy().as_bytes());
            hasher.update(&fs::read(&file).expect("a file of the repository"));
        }
    }
    hasher.update(run(Command::new(tools::authmesh_binary()).args(["config", "settings"])).as_bytes());
    let name = hex::encode(&hasher.finish().as_ref()[..12]);
    let folder = tools::target_dir().join("tmp/chart");
    fs::create_dir_all(&folder).expect("target/tmp/chart");
    let lock = File::create(folder.join("lock")).expect("a lock file");
    lock.lock().expect("a lock");
    let path = folder.join(format!("{name}.json"));
    if let Ok(text) = fs::read_to_string(&path) {
        return text;
    }
    let text = work();
    // Delete outdated results.
    for old in files(&folder).iter().filter(|file| file.extension().is_some()) {
        let _ = fs::remove_file(old);
    }
    fs::write(&path, &text).expect("could not write the results");
    text
}
