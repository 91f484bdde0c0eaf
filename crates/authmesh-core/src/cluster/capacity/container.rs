//! The memory of a container, from its control group (Linux: `Documentation/admin-guide/cgroup-v2.rst` and
//! `cgroup-v1/memory.rst`).

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Larger values mean "no limit": cgroup v1 reports the largest multiple of the page size.
const UNLIMITED: u64 = 1 << 50;

/// A control group with a limit.
#[derive(Debug)]
pub(super) struct Container {
    /// In bytes.
    pub(super) limit: u64,
    folder: PathBuf,
    usage_file: &'static str,
    /// The key of the reclaimable page cache in `memory.stat`.
    reclaimable_key: &'static str,
}

impl Container {
    pub(super) fn detect() -> Option<Self> {
        let proc_cgroup = read_to_string("/proc/self/cgroup").unwrap_or_default();
        Self::find(&proc_cgroup, Path::new("/sys/fs/cgroup"))
    }

    /// Finds the smallest limit of the process's cgroup and its ancestors, given the text of `/proc/self/cgroup`.
    fn find(proc_cgroup: &str, root: &Path) -> Option<Self> {
        let v2 = Self::with_limits(
            cgroup_folders(proc_cgroup, root, ""),
            "memory.max",
            "memory.current",
            "inactive_file",
        );
        let v1 = Self::with_limits(
            cgroup_folders(proc_cgroup, root, "memory"),
            "memory.limit_in_bytes",
            "memory.usage_in_bytes",
            "total_inactive_file",
        );
        v2.chain(v1).min_by_key(|container| container.limit)
    }

    /// The cgroups among `folders` that have a memory limit.
    fn with_limits(
        folders: Vec<PathBuf>,
        limit_file: &'static str,
        usage_file: &'static str,
        reclaimable_key: &'static str,
    ) -> impl Iterator<Item = Self> {
        folders.into_iter().filter_map(move |folder| {
            let limit = read_number(&folder.join(limit_file)).filter(|limit| *limit < UNLIMITED)?;
            Some(Self {
                limit,
                folder,
                usage_file,
                reclaimable_key,
            })
        })
    }

    /// The bytes in use, without cached files that the kernel can drop.
    pub(super) fn used(&self) -> Option<u64> {
        let used = read_number(&self.folder.join(self.usage_file))?;
        let stat = read_to_string(self.folder.join("memory.stat")).ok()?;
        let inactive = stat.lines().find_map(|line| {
            let (name, bytes) = line.split_once(' ')?;
            (name == self.reclaimable_key).then(|| bytes.parse().ok())?
        });
        Some(used.saturating_sub(inactive.unwrap_or(0)))
    }
}

/// The folders of the process's cgroup and its ancestors. `controller` is empty for cgroup v2, which has one tree.
fn cgroup_folders(proc_cgroup: &str, root: &Path, controller: &str) -> Vec<PathBuf> {
    let group = proc_cgroup.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        controllers.split(',').any(|name| name == controller).then_some(path)
    });
    // In a container, the path may be the host's and lead outside the mount. The container's cgroup is then the root.
    let group = group.filter(|path| !path.contains("..")).unwrap_or_default();
    let top = root.join(controller);
    let own_folder = top.join(group);
    let ancestors = own_folder.ancestors().take_while(|folder| folder.starts_with(&top));
    ancestors.map(Path::to_owned).collect()
}

/// Returns `None` if the file is unreadable or contains "max".
fn read_number(file: &Path) -> Option<u64> {
    read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::fs::{create_dir_all, write};

    use super::*;

    fn files(root: &Path, files: &[(&str, &str)]) {
        for (name, text) in files {
            let file = root.join(name);
            create_dir_all(file.parent().unwrap()).unwrap();
            write(file, text).unwrap();
        }
    }

    #[test]
    fn the_smallest_limit_around_the_process_counts() {
        let root = tempfile::tempdir().unwrap();
        let found = |own: &str| Container::find(own, root.path());
        files(root.path(), &[("pod/memory.max", "max\n")]);
        assert!(found("0::/pod\n").is_none(), "no limit");
        files(
            root.path(),
            &[
                ("pod/memory.max", "1000\n"),
                ("pod/memory.current", "900\n"),
                ("pod/memory.stat", "anon 500\ninactive_file 300\n"),
                ("pod/app/memory.max", "2000\n"),
            ],
        );
        let pod = found("0::/pod/app\n").unwrap();
        assert_eq!((pod.limit, pod.used()), (1000, Some(600)));
        assert!(found("0::/../../pod\n").is_none(), "outside of what the container sees");
    }

    #[test]
    fn version_1_is_understood() {
        let root = tempfile::tempdir().unwrap();
        let limit = "memory/memory.limit_in_bytes";
        files(root.path(), &[(limit, "9223372036854771712\n")]);
        assert!(Container::find("5:memory:/\n", root.path()).is_none());
        files(
            root.path(),
            &[
                (limit, "1000\n"),
                ("memory/memory.usage_in_bytes", "700\n"),
                ("memory/memory.stat", "inactive_file 1\ntotal_inactive_file 100\n"),
            ],
        );
        // In a container, the path is that of the host.
        for own in ["5:memory:/\n", "5:cpu,memory:/docker/1f\n0::/\n"] {
            let group = Container::find(own, root.path()).unwrap();
            assert_eq!((group.limit, group.used()), (1000, Some(600)));
        }
        files(root.path(), &[("memory/service/memory.limit_in_bytes", "500\n")]);
        assert_eq!(Container::find("5:memory:/service\n", root.path()).unwrap().limit, 500);
    }
}
