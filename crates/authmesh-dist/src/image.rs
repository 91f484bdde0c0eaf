//! The container image: an OCI image layout in a tar file, which container engines load without a registry.
//!
//! It contains one static binary, Mozilla's CA certificates, and an unprivileged user. There is no shell.
//!
//! umoci cannot write this image: it has no option for Docker's health check, and creates no index of architectures.

use pem::{EncodeConfig, LineEnding, Pem};
use serde_json::{Value, json};

use crate::binary::Binary;
use crate::documents::Documents;
use crate::source::Source;
use crate::tree::{Tree, gzip};
use crate::{Result, sha256};

/// The ID of the user and the group that run the server. The Helm chart uses the same ID.
const USER_ID: u64 = 65_532;

/// The image name if no registry is given. A container engine that lacks the image then pulls from localhost, never
/// from a public registry.
pub(crate) const LOCAL_IMAGE_NAME: &str = "localhost/authmesh";

const CONFIG_PATH: &str = "/etc/authmesh/authmesh.toml";
const CA_BUNDLE_PATH: &str = "/etc/ssl/certs/ca-certificates.crt";
const BINARY_PATH: &str = "/usr/local/bin/authmesh";

/// The configuration in the image. Users replace it with `-v`, or add settings with environment variables.
const DEFAULT_CONFIG: &str = "\
# Replace this file, or set the missing settings by AUTHMESH_ variables, such as AUTHMESH_ISSUERS_0_URL.
[server]
listen = \"0.0.0.0:8400\"
";

pub(crate) struct Image {
    /// The tar file.
    pub(crate) archive: Vec<u8>,
    /// `sha256:...` of the index, which identifies the image in a registry.
    pub(crate) digest: String,
}

/// Validates an image name without tag and digest, such as `registry.example.com/authmesh`.
pub(crate) fn parse_name(text: &str) -> Result<String, String> {
    let is_valid_part = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte))
    };
    let (registry, path) = text.split_once('/').unwrap_or(("", text));
    // Only the registry may have a port.
    let (host, port) = registry.split_once(':').unwrap_or((registry, "0"));
    let is_valid = (registry.is_empty() || is_valid_part(&host.to_ascii_lowercase()))
        && port.parse::<u16>().is_ok()
        && path.split('/').all(is_valid_part);
    if is_valid {
        Ok(text.to_owned())
    } else {
        Err("use the name without a tag, such as registry.example.com/authmesh".into())
    }
}

/// Blobs by digest, as in the folder `blobs/sha256` of a layout.
#[derive(Default)]
struct Layout(Tree);

impl Layout {
    /// Adds a blob and returns its descriptor.
    fn add(&mut self, media_type: &str, content: &[u8]) -> Value {
        let digest = sha256(content);
        self.0.add_file(&format!("blobs/sha256/{digest}"), content);
        json!({ "mediaType": media_type, "digest": format!("sha256:{digest}"), "size": content.len() })
    }

    fn add_json(&mut self, media_type: &str, content: &Value) -> Value {
        self.add(media_type, content.to_string().as_bytes())
    }
}

const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// Builds the image `name`, with one binary for each architecture.
pub(crate) fn build(source: &Source, binaries: &[Binary], documents: &Documents, name: &str) -> Result<Image> {
    let mut layout = Layout::default();
    let labels = labels(source);
    let mut manifests = Vec::new();
    let mut docker_manifests = Vec::new();
    for binary in binaries {
        let layer = layer(binary, documents).tar(source.timestamp)?;
        let layer_blob = layout.add(LAYER_TYPE, &gzip(&layer)?);
        let config = config(source, binary, &labels, &sha256(&layer));
        let config = layout.add_json(CONFIG_TYPE, &config);
        docker_manifests.push(json!({
            "Config": blob_path(&config),
            "RepoTags": [format!("{name}:{}", source.version)],
            "Layers": [blob_path(&layer_blob)],
        }));
        let manifest = json!({
            "schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config, "layers": [layer_blob], "annotations": labels,
        });
        let mut manifest = layout.add_json(MANIFEST_TYPE, &manifest);
        manifest["platform"] = json!({ "os": "linux", "architecture": binary.architecture.debian_name() });
        manifests.push(manifest);
    }

    let index = json!({ "schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": manifests, "annotations": labels });
    let mut index = layout.add_json(INDEX_TYPE, &index);
    let digest = index["digest"].as_str().unwrap_or_default().to_owned();
    index["annotations"] = json!({
        "org.opencontainers.image.ref.name": source.version,
        "io.containerd.image.name": format!("{name}:{}", source.version),
    });

    let root_index = json!({ "schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": [index] });
    let mut files = layout.0;
    files.add_file("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#);
    files.add_file("index.json", root_index.to_string().as_bytes());
    // `docker load` of older engines reads only `manifest.json`, and supports only one architecture.
    docker_manifests.truncate(1);
    files.add_file("manifest.json", json!(docker_manifests).to_string().as_bytes());
    Ok(Image {
        archive: files.tar(source.timestamp)?,
        digest,
    })
}

fn blob_path(descriptor: &Value) -> String {
    let digest = descriptor["digest"].as_str().unwrap_or_default();
    format!("blobs/{}", digest.replace(':', "/"))
}

fn labels(source: &Source) -> Value {
    json!({
        "org.opencontainers.image.title": "authmesh",
        "org.opencontainers.image.description": "A distributed auth cache that verifies tokens and revokes them on all nodes.",
        "org.opencontainers.image.created": source.rfc3339_timestamp(),
        "org.opencontainers.image.version": source.version,
        "org.opencontainers.image.revision": source.revision.as_deref().unwrap_or_default(),
        "org.opencontainers.image.licenses": source.license,
    })
}

fn config(source: &Source, binary: &Binary, labels: &Value, layer_digest: &str) -> Value {
    let nanos_per_second = 1_000_000_000_u64;
    json!({
        "created": source.rfc3339_timestamp(),
        "os": "linux",
        "architecture": binary.architecture.debian_name(),
        "config": {
            "User": format!("{USER_ID}:{USER_ID}"),
            // No AUTHMESH_ variables: they would override the configuration.
            "Env": ["PATH=/usr/local/bin", format!("SSL_CERT_FILE={CA_BUNDLE_PATH}")],
            "Entrypoint": [BINARY_PATH],
            "Cmd": ["serve", "--config", CONFIG_PATH],
            "WorkingDir": "/",
            "ExposedPorts": { "8400/tcp": {} },
            "StopSignal": "SIGTERM",
            "Labels": labels,
            // Only Docker runs this check. Podman ignores it in OCI manifests, and Kubernetes uses probes.
            "Healthcheck": {
                "Test": ["CMD", BINARY_PATH, "health", "--config", CONFIG_PATH],
                "Interval": 10 * nanos_per_second, "Timeout": 5 * nanos_per_second, "StartPeriod": 30 * nanos_per_second, "Retries": 3,
            },
        },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{layer_digest}")] },
        "history": [{ "created": source.rfc3339_timestamp(), "created_by": "cargo xtask dist" }],
    })
}

fn layer(binary: &Binary, documents: &Documents) -> Tree {
    let mut files = Tree::default();
    let mut add_text = |path: &str, text: &str| files.add_file(path.trim_start_matches('/'), text.as_bytes());
    add_text(CONFIG_PATH, DEFAULT_CONFIG);
    add_text(CA_BUNDLE_PATH, &ca_bundle());
    add_text(
        "etc/passwd",
        &format!(
            "root:x:0:0:root:/:/sbin/nologin\nauthmesh:x:{USER_ID}:{USER_ID}:authmesh:/var/lib/authmesh:/sbin/nologin\n"
        ),
    );
    add_text("etc/group", &format!("root:x:0:\nauthmesh:x:{USER_ID}:\n"));
    // A static binary supports only these two ways to resolve a host.
    add_text("etc/nsswitch.conf", "hosts: files dns\n");
    add_text("usr/share/doc/authmesh/copyright", &documents.licenses);
    files.add_executable(BINARY_PATH.trim_start_matches('/'), &binary.bytes);
    files.add_folder("var/lib/authmesh", 0o700, USER_ID);
    files
}

/// Mozilla's CA certificates, in the version that `Cargo.lock` pins.
fn ca_bundle() -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    let certificates = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
    certificates
        .map(|der| pem::encode_config(&Pem::new("CERTIFICATE", der.as_ref()), config))
        .collect()
}
