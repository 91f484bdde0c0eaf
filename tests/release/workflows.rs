//! Tests the files that only GitHub or a container engine can run.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::os::unix::fs::PermissionsExt as _;

use authmesh_test_support::process::{command, run};
use authmesh_test_support::repository::{files, read, root};
use authmesh_test_support::tools;

#[test]
fn actionlint_accepts_the_workflows() {
    let workflows = files(&root().join(".github/workflows"));
    let ci = read(".github/workflows/ci.yml");
    assert!(ci.contains(" .ci/run ${{ matrix.phase }}\n"));
    assert!(ci.contains(" phase: [test, lint, integration]\n"));
    run(command(tools::conda("actionlint")).args(workflows).current_dir(root()));
}

#[test]
fn docker_compose_accepts_the_tutorial() {
    let mut compose = command(tools::conda("docker-compose"));
    let services = run(compose.args(["config", "--services"]).current_dir(root()));
    let mut services: Vec<&str> = services.lines().collect();
    services.sort_unstable();
    assert_eq!(services, ["authmesh", "nginx", "redis", "service"]);
}

/// The job `release` follows the check of the tag, and needs no credentials.
#[test]
fn only_the_owner_enables_publishing() {
    let workflow = read(".github/workflows/release.yml");
    let (_, jobs) = workflow.split_once("\njobs:\n").unwrap();
    let publishing_jobs: Vec<&str> = jobs.split("\n\n").filter(|job| job.contains("secrets.")).collect();
    assert!(!publishing_jobs.is_empty());
    for job in publishing_jobs {
        assert!(job.contains("\n    needs: release\n    if: vars."), "{job}");
    }
}

#[test]
fn nothing_is_published_without_the_release_check() {
    let workflow = read(".github/workflows/release.yml");
    let (_, jobs) = workflow.split_once("\njobs:\n").unwrap();
    let jobs: Vec<&str> = jobs.split("\n\n").collect();
    let [check, program, release, registries @ ..] = jobs.as_slice() else {
        panic!("{jobs:?}");
    };
    assert_eq!(*check, "  check:\n    uses: ./.github/workflows/release-check.yml");
    assert!(!program.contains("permissions:") && !program.contains("secrets."));
    assert!(release.starts_with("  release:\n    needs: [check, program]\n    runs-on:"));
    for job in registries {
        assert!(job.contains("\n    needs: release\n"), "{job}");
    }

    let check = read(".github/workflows/release-check.yml");
    assert!(check.contains(" .ci/run\n") && check.ends_with(" cargo xtask release-check\n"));
    for bypass in ["continue-on-error", "always()", "cancelled()", "failure()"] {
        assert!(!workflow.contains(bypass) && !check.contains(bypass), "{bypass}");
    }
}

/// Stands in for `cargo publish` of seven new crates: the first call may upload five, and each later call one. The
/// message is that of `LimitedAction::PublishNew` in the registry's `src/rate_limiter.rs`.
const CARGO: &str = r#"#!/bin/sh
[ -e published ] && allowed=1 || allowed=5
for crate in a b c d e f g; do
    case "$* " in *"--exclude $crate "*) continue ;; esac
    grep -qsx $crate published && { echo "error: crate $crate@0.1.0 already exists"; exit 101; }
    echo "   Uploading $crate v0.1.0"
    [ $crate = "$FOREIGN_CRATE" ] && { echo "(status 403 Forbidden)"; exit 101; }
    [ $allowed = 0 ] && { echo "(status 429 Too Many Requests): You have published too many new crates"; exit 101; }
    allowed=$((allowed - 1))
    echo $crate >> published
done
"#;

#[test]
fn crates_are_published_despite_the_rate_limit() {
    for (foreign_crate, succeeds, published, waits) in [("", true, "abcdefg", 2), ("c", false, "ab", 0)] {
        let folder = tempfile::tempdir().unwrap();
        for (name, script) in [("cargo", CARGO), ("sleep", "#!/bin/sh\necho waiting\n")] {
            let path = folder.path().join(name);
            std::fs::write(&path, script).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        let output = command(root().join(".github/publish-crates.sh"))
            .current_dir(folder.path())
            .env("PATH", format!("{}:/usr/bin:/bin", folder.path().display()))
            .env("FOREIGN_CRATE", foreign_crate)
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.success(), succeeds, "{printed}");
        assert_eq!(printed.matches("waiting").count(), waits, "{printed}");
        let uploads = std::fs::read_to_string(folder.path().join("published")).unwrap();
        assert_eq!(uploads.replace('\n', ""), published);
    }
}
