//! The packaged Helm chart, which pins the image by its digest.

use std::path::Path;
use std::process::Command;

use anyhow::{anyhow, bail};
use fs_err as fs;

use crate::source::Source;
use crate::{Result, run_for_stdout, write};

const CHART_DIR: &str = "helm/authmesh";

/// Packs the chart with the image's digest. `image` is the image's name in a registry. Without it, users must set
/// `image.repository`.
pub(crate) fn package(helm: &Path, source: &Source, image: Option<&str>, digest: &str) -> Result<Vec<u8>> {
    let scratch = tempfile::tempdir()?;
    let folder = scratch.path().join("authmesh");
    run_for_stdout(
        Command::new("cp")
            .arg("-RL")
            .arg(source.root.join(CHART_DIR))
            .arg(&folder),
    )?;

    let chart = fs::read_to_string(folder.join("Chart.yaml"))?;
    for line in [
        format!("version: {}", source.version),
        format!("appVersion: \"{}\"", source.version),
    ] {
        if !chart.lines().any(|actual| actual == line) {
            bail!("{CHART_DIR}/Chart.yaml must contain `{line}`, the version of the program");
        }
    }
    let mut annotations = format!("annotations:\n  artifacthub.io/license: {}\n", source.license);
    if let Some(image) = image {
        annotations.push_str(&format!(
            "  artifacthub.io/images: |\n    - name: authmesh\n      image: {image}@{digest}\n"
        ));
    }
    write(&folder.join("Chart.yaml"), (chart + &annotations).as_bytes())?;
    let values = with_image(&fs::read_to_string(folder.join("values.yaml"))?, image, digest)?;
    write(&folder.join("values.yaml"), values.as_bytes())?;

    // Helm records the modification time of each file.
    let touch = ["-exec", "touch", "-d", &format!("@{}", source.timestamp), "{}", "+"];
    run_for_stdout(Command::new("find").arg(&folder).args(touch))?;
    run_for_stdout(Command::new(helm).args(["package", "authmesh"]).current_dir(&scratch))?;
    Ok(fs::read(
        scratch.path().join(format!("authmesh-{}.tgz", source.version)),
    )?)
}

/// The text of `values.yaml` with the image's digest and, if there is one, its name.
fn with_image(values: &str, image: Option<&str>, digest: &str) -> Result<String> {
    let section = values.lines().skip_while(|line| *line != "image:").skip(1);
    let section: Vec<&str> = section.take_while(|line| line.starts_with(' ')).collect();
    let section = section.join("\n");
    let mut new_section = section.clone();
    let settings = [("repository", image), ("digest", Some(digest))];
    for (key, value) in settings.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        let line = section
            .lines()
            .find(|line| line.starts_with(&format!("  {key}: ")))
            .ok_or_else(|| anyhow!("{CHART_DIR}/values.yaml has no image.{key}"))?;
        new_section = new_section.replace(line, &format!("  {key}: {value}"));
    }
    Ok(values.replacen(&section, &new_section, 1))
}

#[cfg(test)]
mod tests {
    use super::with_image;

    #[test]
    fn only_the_image_of_authmesh_changes() {
        let values =
            "a: 1\nimage:\n  repository: r\n  # A comment.\n  digest: \"\"\nother:\n  image:\n    digest: \"\"\n";
        let expected =
            "a: 1\nimage:\n  repository: x/y\n  # A comment.\n  digest: sha256:0\nother:\n  image:\n    digest: \"\"\n";
        let new_section = |image| with_image(values, image, "sha256:0").ok();
        assert_eq!(new_section(Some("x/y")).as_deref(), Some(expected));
        assert_eq!(new_section(None), Some(expected.replace("x/y", "r")));
        assert!(with_image("image:\n  tag: 1\n", Some("x"), "y").is_err());
    }
}
