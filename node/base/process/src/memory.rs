//! The process's memory limit (cgroup or machine), and protection from out-of-memory (OOM) kills.
//!
//! [`available`] is the base for the shares of [`settings::memory`]. The budgets do not cover all memory: allocators
//! keep pages, and some memory has no budget. So [`keep_queries_within`] monitors the process's actual usage and
//! shrinks the query budget near the limit, so that queries are refused before the kernel kills the process. Ingest
//! continues meanwhile.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::tick_unless_stopped;
use model::shared_memory::SharedMemory;
use settings::ByteSize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Polling interval; in this time two cores decode some tens of megabytes.
const POLL: Duration = Duration::from_millis(50);
/// The interval while no query holds memory and their whole budget would leave half of the limit free.
const IDLE_POLL: Duration = Duration::from_secs(1);
/// How often the limit is read again: Kubernetes can resize a running pod.
const LIMIT_POLL: Duration = Duration::from_secs(10);
/// Percentage of the memory limit above which the queries' budget shrinks linearly.
const PRESSURE_PERCENT: u64 = 75;
/// Percentage at which the queries' budget reaches [`QUERY_BYTES_MIN`].
const FULL_PERCENT: u64 = 90;
/// The minimum query budget, so that small queries still run.
const QUERY_BYTES_MIN: u64 = 1 << 20;

/// The process's memory limit: the smallest limit of its cgroup and that cgroup's ancestors, or the machine's memory.
pub fn available() -> ByteSize {
    let bytes = available_below(Path::new("/")).or_else(physical_bytes);
    bytes.map_or(ByteSize::gib(1), ByteSize)
}

/// The machine's memory according to the C library, for systems without `/proc`, such as macOS.
#[expect(unsafe_code, reason = "rustix has no sysconf")]
fn physical_bytes() -> Option<u64> {
    // SAFETY: the call takes no pointers, and returns -1 for a name that it does not know.
    let sysconf = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok();
    sysconf(libc::_SC_PHYS_PAGES)?.checked_mul(sysconf(libc::_SC_PAGESIZE)?)
}

/// The memory limit according to the system files below `root`; `None` if they give none.
fn available_below(root: &Path) -> Option<u64> {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).ok();
    let machine = read("proc/meminfo").and_then(|text| kib_of(&text, "MemTotal:"));
    let (mounts, groups) = (read("proc/self/mountinfo"), read("proc/self/cgroup"));
    let limits = mounts.iter().flat_map(|mounts| mounts.lines()).filter_map(|mount| {
        let hierarchy = Hierarchy::of_mount(mount)?;
        let group = groups.as_deref().and_then(|groups| hierarchy.group(groups));
        hierarchy.limit(root, group.unwrap_or("/"))
    });
    // Without a limit, version 1 reports a number close to 2^63.
    limits.chain(machine).min()
}

/// The value of the field `name`, in bytes, from a `/proc` file that reports KiB.
fn kib_of(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib << 10)
}

/// A mounted cgroup hierarchy that can limit memory.
#[derive(Debug)]
struct Hierarchy<'a> {
    is_v2: bool,
    /// The cgroup at the mount point: containers often see only their own.
    root: &'a str,
    mounted_at: &'a str,
}

impl<'a> Hierarchy<'a> {
    /// Parses a line of `/proc/self/mountinfo`: id, parent, device, root, mount point, options … - type, source,
    /// options.
    fn of_mount(line: &'a str) -> Option<Self> {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut filesystem = filesystem.split(' ');
        let is_v2 = match filesystem.next()? {
            "cgroup2" => true,
            "cgroup" if filesystem.nth(1)?.split(',').any(|option| option == "memory") => false,
            _ => return None,
        };
        let mut mount = mount.split(' ').skip(3);
        let (root, mounted_at) = (mount.next()?, mount.next()?);
        Some(Self {
            is_v2,
            root,
            mounted_at,
        })
    }

    /// This process's cgroup according to `/proc/self/cgroup`, whose lines are `number:controllers:/path`.
    fn group<'g>(&self, groups: &'g str) -> Option<&'g str> {
        groups.lines().find_map(|line| {
            let mut parts = line.splitn(3, ':');
            let (number, controllers, path) = (parts.next()?, parts.next()?, parts.next()?);
            let is_ours = match self.is_v2 {
                true => number == "0" && controllers.is_empty(),
                false => controllers.split(',').any(|controller| controller == "memory"),
            };
            is_ours.then_some(path)
        })
    }

    /// The smallest limit from the cgroup up to the mount point: each limit applies to all descendants.
    fn limit(&self, root: &Path, group: &str) -> Option<u64> {
        let files: &[&str] = match self.is_v2 {
            // Above `memory.high` the kernel throttles a process so heavily that it is unusable.
            true => &["memory.max", "memory.high"],
            false => &["memory.limit_in_bytes"],
        };
        let top = root.join(self.mounted_at.trim_start_matches('/'));
        // A cgroup outside the mounted subtree is treated as the mount point.
        let below = group.strip_prefix(self.root.trim_end_matches('/')).unwrap_or_default();
        let mut folder: PathBuf = top.join(below.trim_start_matches('/'));
        if below.split('/').any(|part| part == "..") || !folder.is_dir() {
            folder.clone_from(&top);
        }
        let groups = folder.ancestors().take_while(|folder| folder.starts_with(&top));
        let limits = groups.flat_map(|folder| files.iter().map(move |file| folder.join(file)));
        // The value `max` means no limit; it fails to parse and is skipped.
        limits
            .filter_map(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok())
            .min()
    }
}

/// The process's anonymous resident memory (heap and stacks), which the kernel cannot reclaim. `None` if it is not
/// reported.
pub fn resident_anonymous_bytes() -> Option<u64> {
    kib_of(&std::fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")
}

/// The memory allowed to all queries while the process uses `taken` of the `available` bytes.
fn allowed(budget: u64, taken: u64, available: u64) -> u64 {
    let (pressed, full) = (available / 100 * PRESSURE_PERCENT, available / 100 * FULL_PERCENT);
    let left = full.saturating_sub(taken.max(pressed));
    let part = u128::from(budget) * u128::from(left) / u128::from((full - pressed).max(1));
    u64::try_from(part).unwrap_or(budget).max(QUERY_BYTES_MIN.min(budget))
}

/// Shrinks the queries' `budget` while the process is near its memory limit. Runs until stopped.
pub async fn keep_queries_within(queries: Arc<SharedMemory>, budget: ByteSize, stop: CancellationToken) {
    let mut is_under_pressure = false;
    let mut available = available();
    let mut read_at = Instant::now();
    while let Some(taken) = resident_anonymous_bytes() {
        if read_at.elapsed() >= LIMIT_POLL {
            available = self::available();
            read_at = Instant::now();
        }
        let allowed = allowed(budget.bytes(), taken, available.bytes());
        queries.set_limit(allowed);
        if (allowed < budget.bytes()) != is_under_pressure {
            is_under_pressure = !is_under_pressure;
            let (taken, available) = (taken >> 20, available.bytes() >> 20);
            if is_under_pressure {
                tracing::warn!(taken, available, "memory is low (MiB); reducing the queries' budget");
            } else {
                tracing::info!(
                    taken,
                    available,
                    "memory has recovered (MiB); the queries' budget is restored"
                );
            }
        }
        let is_idle = queries.held() == 0 && taken.saturating_add(budget.bytes()) < available.bytes() / 2;
        if !tick_unless_stopped(if is_idle { IDLE_POLL } else { POLL }, &stop).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// The limit detected on a machine with these files.
    fn detected_limit(files: &[(&str, &str)]) -> Option<u64> {
        let machine = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = machine.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        available_below(machine.path())
    }

    const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal:       16777216 kB\nMemFree: 1 kB\n");
    const V2: (&str, &str) = (
        "proc/self/mountinfo",
        "24 1 0:22 / /proc rw - proc proc rw\n30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw\n",
    );

    #[test]
    fn without_a_cgroup_limit_the_machines_memory_applies() {
        assert_eq!(detected_limit(&[]), None);
        assert_eq!(detected_limit(&[MEMINFO]), Some(16 * GIB));
        let unlimited = [
            MEMINFO,
            V2,
            ("proc/self/cgroup", "0::/user.slice\n"),
            ("sys/fs/cgroup/user.slice/memory.max", "max\n"),
        ];
        assert_eq!(detected_limit(&unlimited), Some(16 * GIB));
    }

    #[test]
    fn the_machines_memory_is_known_without_proc() {
        let physical = physical_bytes().unwrap();
        assert!(physical >= available().bytes() && physical > GIB / 4, "{physical}");
    }

    #[test]
    fn a_container_sees_its_own_group_as_the_root() {
        let group = ("proc/self/cgroup", "0::/\n");
        let limit = ("sys/fs/cgroup/memory.max", "536870912\n");
        assert_eq!(detected_limit(&[MEMINFO, V2, group, limit]), Some(GIB / 2));
        let high = ("sys/fs/cgroup/memory.high", "268435456\n");
        assert_eq!(detected_limit(&[MEMINFO, V2, group, limit, high]), Some(GIB / 4));
    }

    #[test]
    fn the_smallest_limit_of_all_ancestor_cgroups_applies() {
        let files = [
            MEMINFO,
            V2,
            ("proc/self/cgroup", "0::/pods/one/node\n"),
            ("sys/fs/cgroup/pods/memory.max", "8589934592\n"),
            ("sys/fs/cgroup/pods/one/memory.max", "1073741824\n"),
            ("sys/fs/cgroup/pods/one/node/memory.max", "max\n"),
            ("sys/fs/cgroup/pods/two/memory.max", "1\n"),
        ];
        assert_eq!(detected_limit(&files), Some(GIB));
    }

    /// cgroup v1 without a cgroup namespace: the path is the host's, and only the container's own cgroup is mounted.
    #[test]
    fn the_limit_of_a_cgroup_v1_container_is_detected() {
        let mount = "36 32 0:33 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n\
                     37 32 0:34 /docker/abc /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu\n";
        let files = [
            MEMINFO,
            ("proc/self/mountinfo", mount),
            ("proc/self/cgroup", "9:cpu:/docker/abc\n4:memory:/docker/abc\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "1073741824\n"),
            ("sys/fs/cgroup/cpu/memory.limit_in_bytes", "1\n"),
        ];
        assert_eq!(detected_limit(&files), Some(GIB));
        let unlimited = ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(
            detected_limit(&[files[0], files[1], files[2], unlimited]),
            Some(16 * GIB)
        );
    }

    #[test]
    fn a_cgroup_outside_the_mount_gets_the_mount_points_limit() {
        let limit = ("sys/fs/cgroup/memory.max", "1073741824\n");
        for group in ["0::/../other\n", "0::/gone\n"] {
            assert_eq!(
                detected_limit(&[MEMINFO, V2, ("proc/self/cgroup", group), limit]),
                Some(GIB),
                "{group}"
            );
        }
    }

    #[test]
    fn queries_get_less_when_memory_is_short() {
        let budget = 100 << 20;
        let allowed = |percent: u64| allowed(budget, GIB / 100 * percent, GIB) >> 20;
        assert_eq!([0, 50, 75].map(allowed), [100, 100, 100]);
        assert_eq!([84, 90, 100, 200].map(allowed), [40, 1, 1, 1]);
        assert_eq!(
            super::allowed(10, GIB, GIB),
            10,
            "a budget below the minimum is not raised"
        );
        assert_eq!(super::allowed(budget, 0, 0), 1 << 20);
    }
}
