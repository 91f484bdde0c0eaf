//! The defaults that a node takes from its machine: its name and its state directory.

use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;

use super::values::is_node_name_byte;

/// The data directory of the container image and the packages.
pub const VOLUME: &str = "/var/lib/authmesh";

pub const SNAPSHOT_FILE: &str = "marks";

pub(crate) const UNKNOWN_NAME: &str = "node";

/// The host name, adapted to the rule for node names. `fallback` applies if the system does not reveal it.
pub fn node_name(fallback: Option<&str>) -> String {
    #[cfg(target_os = "linux")]
    let host_name = fs::read_to_string("/proc/sys/kernel/hostname").ok();
    #[cfg(all(unix, not(target_os = "linux")))]
    let host_name = rustix::system::uname().nodename().to_str().ok().map(str::to_owned);
    #[cfg(not(unix))]
    let host_name = std::env::var("COMPUTERNAME").ok();
    sanitize(host_name.as_deref().or(fallback).unwrap_or(""))
}

/// Like [`find_state_dir`], with the mounts of this process.
pub fn state_dir(state_directory: Option<&OsStr>) -> Option<PathBuf> {
    find_state_dir(
        state_directory,
        &fs::read_to_string("/proc/self/mountinfo").unwrap_or_default(),
    )
}

/// Replaces invalid characters with `-` and truncates to 64 bytes. An empty host name becomes `node`.
fn sanitize(host_name: &str) -> String {
    let name: String = host_name
        .trim()
        .bytes()
        .take(64)
        .map(|b| if is_node_name_byte(b) { char::from(b) } else { '-' })
        .collect();
    if name.is_empty() { UNKNOWN_NAME.to_owned() } else { name }
}

/// Returns systemd's `$STATE_DIRECTORY`, or [`VOLUME`] if `mounts` lists it. Without a mount, a container would lose
/// the files when it is replaced.
pub fn find_state_dir(state_directory: Option<&OsStr>, mounts: &str) -> Option<PathBuf> {
    let systemd_dir = state_directory
        .and_then(|list| std::env::split_paths(list).next())
        .filter(|folder| folder.is_absolute());
    systemd_dir.or_else(|| is_volume(mounts).then(|| PathBuf::from(VOLUME)))
}

/// Whether persistent storage is mounted at [`VOLUME`]. proc(5) describes the format of `mountinfo`.
fn is_volume(mountinfo: &str) -> bool {
    // The last mount hides earlier ones.
    let fs_type = mountinfo
        .lines()
        .rfind(|line| line.split(' ').nth(4) == Some(VOLUME))
        .and_then(|line| line.split_once(" - "));
    fs_type.is_some_and(|(_, fs_type)| !fs_type.starts_with("tmpfs ") && !fs_type.starts_with("ramfs "))
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use crate::setup::values;

    #[test]
    fn the_host_name_is_found_without_a_variable() {
        let uname = std::process::Command::new("uname").arg("-n").output().unwrap();
        let expected = sanitize(&String::from_utf8_lossy(&uname.stdout));
        assert_eq!(node_name(None), expected);
    }

    #[test]
    fn host_names_become_node_names() {
        assert_eq!(sanitize("web-1.example.com\n"), "web-1.example.com");
        assert_eq!(sanitize("jo's box"), "jo-s-box");
        assert_eq!(sanitize(" \n"), "node");
        assert_eq!(sanitize(&"x".repeat(200)).len(), 64);
        for name in ["é", "a\0b", ""] {
            assert_eq!(values::node_name(&sanitize(name)), Ok(()));
        }
    }

    #[test]
    fn state_is_stored_only_in_a_volume_or_a_state_directory() {
        let mount = |at: &str, kind: &str| format!("36 35 98:0 /data {at} rw,noatime master:1 - {kind} /dev/sda1 rw\n");
        let place = |given: Option<&str>, mounts: &str| find_state_dir(given.map(OsStr::new), mounts);
        let volume = Some(PathBuf::from(VOLUME));
        assert_eq!(place(None, &mount(VOLUME, "ext4")), volume);
        assert_eq!(place(None, &(mount("/", "overlay") + &mount(VOLUME, "nfs4"))), volume);
        assert_eq!(place(Some("/srv/one:/srv/two"), ""), Some("/srv/one".into()));
        assert_eq!(place(Some(""), &mount(VOLUME, "ext4")), volume);
        for mounts in [
            mount("/", "overlay"),
            mount("/var/lib", "ext4"),
            mount(VOLUME, "tmpfs"),
            String::new(),
        ] {
            assert_eq!(place(None, &mounts), None, "{mounts}");
        }
    }
}
