//! Renders the Helm chart once for all tests, by Helm 3 and Helm 4, and validates it against the schemas of Kubernetes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use aws_lc_rs::digest::{Context, SHA256};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::tools;

/// Versions of Kubernetes for the validation: the oldest that the chart supports, and newer ones.
pub const KUBERNETES: [&str; 3] = ["1.30", "1.33", "1.36"];

/// The results of `tests/chart/render.py`.
#[derive(Debug, Deserialize)]
pub struct RenderResults {
    /// The rendered chart for each `ci/NAME-values.yaml`, by NAME.
    pub shapes: BTreeMap<String, Shape>,
    /// Schema errors in the rendered manifests and in the further ones.
    pub invalid: Vec<String>,
    /// Kinds of Kubernetes objects that have no schema, and so were not validated.
    pub unknown: Vec<String>,
    /// Number of validated manifests.
    pub judged: usize,
    /// Number of schema errors in each of [`RenderInputs::broken`].
    pub found: Vec<usize>,
    /// For each of [`RenderInputs::refused`]: the error, if any, by the name of the Helm version.
    pub refusals: Vec<BTreeMap<String, Option<String>>>,
    /// For each of [`RenderInputs::settings`]: Helm 4's error, if any, and the node's configuration file.
    pub settings_refused: Vec<(Option<String>, String)>,
    /// For each of [`RenderInputs::running`]: the manifests that Helm 3 installed, or its error.
    pub beside: Vec<(Option<Vec<Value>>, Option<String>)>,
    /// The error of `helm lint`, if any, by the name of the shape and of the Helm version.
    pub lint: BTreeMap<String, BTreeMap<String, Option<String>>>,
    /// Expected content of `values.schema.json`.
    pub schema: String,
    /// Expected content of `files/settings.json`.
    pub settings: String,
    /// `values.yaml`.
    pub values: Value,
    /// The manifests in `docs/snippets` and in the chart's examples, by file name.
    pub manifests: BTreeMap<String, Vec<Value>>,
}

/// The chart, rendered with one set of values.
#[derive(Debug, Deserialize)]
pub struct Shape {
    /// Manifests of Helm 3 for an empty Kubernetes cluster, including hooks.
    pub helm3: Vec<Value>,
    /// Manifests of Helm 4.
    pub helm4: Vec<Value>,
    /// Manifests without access to Kubernetes, as GitOps tools render them.
    pub offline: Vec<Value>,
    /// The notes that Helm prints after the installation.
    pub notes: String,
    /// The patch that adds a sidecar, if there is one.
    pub patch: Option<Value>,
}

impl Shape {
    /// Returns the objects of a kind.
    pub fn all<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.helm3.iter().filter(move |object| object["kind"] == kind)
    }

    /// Returns the object of this kind and name.
    pub fn one(&self, kind: &str, name: &str) -> &Value {
        self.find(kind, name)
            .unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    /// Returns the object of this kind and name, if it exists.
    pub fn find(&self, kind: &str, name: &str) -> Option<&Value> {
        self.helm3
            .iter()
            .find(|object| object["kind"] == kind && object["metadata"]["name"] == name)
    }

    /// Returns `authmesh.toml`.
    pub fn config(&self) -> &str {
        self.all("ConfigMap")
            .find_map(|object| object["data"]["authmesh.toml"].as_str())
            .expect("a ConfigMap contains authmesh.toml")
    }

    /// Returns all pods that the chart creates or patches, as (owner, labels, spec).
    pub fn pods(&self) -> Vec<(String, &Value, &Value)> {
        let mut pods = Vec::new();
        // Only the offline manifests have a Job.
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
    pub fn node(&self) -> (&Value, &Value) {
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

/// Returns the root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the tests folder has a parent")
        .to_owned()
}

/// Returns the directory of the chart.
pub fn directory() -> PathBuf {
    root().join("helm/authmesh")
}

/// Reads a file of the repository.
pub fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Further inputs of `tests/chart/render.py`.
#[derive(Debug)]
pub struct RenderInputs {
    /// Values that must be refused.
    pub refused: Vec<Value>,
    /// Values that the chart must refuse if and only if a node refuses the resulting configuration.
    pub settings: Vec<Value>,
    /// Values, each with a workload that exists before the installation.
    pub running: Vec<(Value, Vec<Value>)>,
    /// Invalid manifests, to test the validation.
    pub broken: Vec<Value>,
}

/// Renders the chart with all values. Does this only once, unless the chart changes.
pub fn rendered(inputs: &RenderInputs) -> &'static RenderResults {
    static RENDERED: OnceLock<RenderResults> = OnceLock::new();
    RENDERED.get_or_init(|| {
        let python = tools::python();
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
            "bad": inputs.refused,
            "settings": inputs.settings,
            "running": inputs.running,
            "broken": inputs.broken,
            "manifests": manifests.collect::<Vec<_>>(),
        })
        .to_string();
        let text = cached(&input_json, || render(&python, &input_json));
        serde_json::from_str(&text).expect("the output of render.py is valid")
    })
}

fn render(python: &Path, input_json: &str) -> String {
    let mut run = Command::new(python)
        .arg(root().join("tests/chart/render.py"))
        // Do not write files into the source folders.
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("python runs");
    run.stdin
        .take()
        .expect("stdin is piped")
        .write_all(input_json.as_bytes())
        .expect("render.py reads its order");
    let output = run.wait_with_output().expect("render.py can be waited for");
    assert!(
        output.status.success(),
        "render.py failed:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("JSON is text")
}

/// Shares the results between test processes, because some test runners start one for each test. The file name contains
/// a hash of all inputs, so outdated results are never used. With a lock, one process does the work while the others
/// wait.
fn cached(input_json: &str, work: impl FnOnce() -> String) -> String {
    let mut hasher = Context::new(&SHA256);
    hasher.update(input_json.as_bytes());
    for folder in ["helm/authmesh", "tests/chart", "docs/snippets"] {
        for file in files(&root().join(folder)) {
            hasher.update(file.to_string_lossy().as_bytes());
            hasher.update(&fs::read(&file).expect("a file of the repository"));
        }
    }
    let settings = Command::new(tools::authmesh_binary())
        .args(["config", "settings"])
        .output()
        .expect("authmesh runs");
    hasher.update(&settings.stdout);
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

/// Returns all files below a folder, sorted.
pub fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
            let path = entry.expect("an entry of a folder").path();
            if path.is_dir() {
                if path
                    .file_name()
                    .is_some_and(|name| name != "__pycache__" && name != "target")
                {
                    folders.push(path);
                }
            } else {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}
