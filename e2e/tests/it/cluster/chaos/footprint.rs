//! A node's resource usage, which returns to about its earlier level after a fault unless something leaks.
//!
//! The allowances are several times a healthy node's measured growth: they catch leaks per request, connection or
//! retry, not a few percent.

use std::path::Path;

/// Allowance for live and cached spans, and for memory that the allocator retains.
const MORE_MEMORY_BYTES: u64 = 256 << 20;
/// The quota of the log.
const MORE_DISK_BYTES: u64 = 256 << 20;
/// Segments of the log, and connections between nodes and to the store.
const MORE_FILES: u64 = 100;
/// Threads that wait for the disk end when they had nothing to do for ten seconds.
const MORE_THREADS: u64 = 32;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Footprint {
    memory_bytes: u64,
    disk_bytes: u64,
    files: u64,
    threads: u64,
}

impl Footprint {
    /// Measures a process and its data directory; zeros if they are gone.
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

    /// The larger one of each.
    pub(super) fn max(self, other: Self) -> Self {
        Self {
            memory_bytes: self.memory_bytes.max(other.memory_bytes),
            disk_bytes: self.disk_bytes.max(other.disk_bytes),
            files: self.files.max(other.files),
            threads: self.threads.max(other.threads),
        }
    }

    /// Whether usage is back within the allowances of `before`.
    pub(super) fn is_back_at(self, before: Self) -> bool {
        self.memory_bytes <= before.memory_bytes + MORE_MEMORY_BYTES
            && self.disk_bytes <= before.disk_bytes + MORE_DISK_BYTES
            && self.files <= before.files + MORE_FILES
            && self.threads <= before.threads + MORE_THREADS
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
    // Files come and go while they are counted.
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => bytes_in(&entry.path()),
        Ok(meta) => meta.len(),
        Err(_) => 0,
    });
    bytes.sum()
}
