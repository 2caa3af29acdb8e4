//! A node's resource usage, which returns to about its earlier level after a fault unless something leaks.
//!
//! The allowances are several times a healthy node's measured growth: they catch leaks per request, connection or
//! retry, not a few percent.

use std::path::Path;

/// Allowance for live and cached spans, and for memory that the allocator retains.
const MEMORY_ALLOWANCE_BYTES: u64 = 256 << 20;
/// The WAL quota.
const DISK_ALLOWANCE_BYTES: u64 = 256 << 20;
/// Allowance for WAL segments, and for connections to peers and to the store.
const FILES_ALLOWANCE: u64 = 100;
/// Allowance for blocking I/O threads, which exit after ten idle seconds.
const THREADS_ALLOWANCE: u64 = 32;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Footprint {
    memory_bytes: u64,
    disk_bytes: u64,
    files: u64,
    threads: u64,
}

impl Footprint {
    /// Measures a process and its data directory; zeros if they do not exist.
    pub(super) fn of(pid: u32, data_dir: &Path) -> Self {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let number = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok())
        };
        let files = std::fs::read_dir(format!("/proc/{pid}/fd"));
        Self {
            memory_bytes: number("VmRSS:").unwrap_or(0) << 10,
            disk_bytes: bytes_in(data_dir),
            files: files.map_or(0, |files| files.count() as u64),
            threads: number("Threads:").unwrap_or(0),
        }
    }

    /// The maximum of each resource.
    pub(super) fn max(self, other: Self) -> Self {
        Self {
            memory_bytes: self.memory_bytes.max(other.memory_bytes),
            disk_bytes: self.disk_bytes.max(other.disk_bytes),
            files: self.files.max(other.files),
            threads: self.threads.max(other.threads),
        }
    }

    /// Whether usage is back within the allowances of `before`.
    pub(super) fn is_within_allowance_of(self, before: Self) -> bool {
        self.memory_bytes <= before.memory_bytes + MEMORY_ALLOWANCE_BYTES
            && self.disk_bytes <= before.disk_bytes + DISK_ALLOWANCE_BYTES
            && self.files <= before.files + FILES_ALLOWANCE
            && self.threads <= before.threads + THREADS_ALLOWANCE
    }
}

impl std::fmt::Display for Footprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (memory, disk) = (self.memory_bytes >> 20, self.disk_bytes >> 20);
        let Self { files, threads, .. } = self;
        write!(
            f,
            "{memory} MiB of memory, {disk} MiB of disk, {files} files, {threads} threads"
        )
    }
}

fn bytes_in(folder: &Path) -> u64 {
    // Files may be created and deleted during the walk.
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => bytes_in(&entry.path()),
        Ok(meta) => meta.len(),
        Err(_) => 0,
    });
    bytes.sum()
}
