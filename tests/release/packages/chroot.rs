//! Finds the packages that `cargo xtask dist` has built, and provides a Debian chroot to install them in.

use std::path::{Path, PathBuf};
use std::process::Command;

use authmesh_test_support::process::{Process, command, run};
use authmesh_test_support::tools;
use tempfile::TempDir;

/// Returns the file of the release whose name has this suffix, from `$AUTHMESH_DIST` or `target/packages`.
pub(crate) fn file(suffix: &str) -> PathBuf {
    let folder = std::env::var_os("AUTHMESH_DIST").map_or_else(|| tools::target_dir().join("packages"), PathBuf::from);
    let Ok(entries) = std::fs::read_dir(&folder) else {
        tools::missing(&format!(
            "{} does not exist: run `cargo xtask dist` first",
            folder.display()
        ))
    };
    let mut found = entries.map(|entry| entry.expect("an entry of a folder").path());
    found
        .find(|path| path.to_string_lossy().ends_with(suffix))
        .unwrap_or_else(|| panic!("{} has no file *{suffix}", folder.display()))
}

/// A chroot. Programs in it see none of this machine's other files, but share its network.
#[derive(Debug)]
pub(crate) struct Root {
    folder: TempDir,
}

impl Root {
    /// A copy of a minimal Debian.
    pub(crate) fn debian() -> Self {
        let folder = tempfile::tempdir().expect("a scratch folder");
        // Other users than root must be able to enter it.
        run(Command::new("chmod").arg("755").arg(folder.path()));
        run(Command::new("cp")
            .args(["-a", "--"])
            .arg(tools::debian().join("."))
            .arg(folder.path()));
        Self { folder }
    }

    /// Path of the folder.
    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Reads a file as text. `path` has no slash at the beginning.
    pub(crate) fn read(&self, path: &str) -> String {
        std::fs::read_to_string(self.path().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Runs a command line as root, without the variables of this process.
    #[track_caller]
    pub(crate) fn run(&self, command_line: &[&str]) -> String {
        run(Command::new("chroot")
            .arg(self.path())
            .args(command_line)
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .env("DEBIAN_FRONTEND", "noninteractive")
            .env("LC_ALL", "C"))
    }

    /// Starts a program as a user, given as `USER:GROUP`.
    pub(crate) fn start(&self, user: &str, command_line: &[&str]) -> Process {
        let mut chroot = command("chroot");
        chroot
            .arg(format!("--userspec={user}"))
            .arg(self.path())
            .args(command_line);
        Process::spawn("authmesh", chroot)
    }
}
