//! The memory allocator, jemalloc, how long it keeps freed pages, and its statistics.
//!
//! Tables of live spans grow by doubling and are freed all at once. jemalloc keeps the freed pages for the next table,
//! which saves the kernel from zeroing them again, and needs half as much memory for this as mimalloc.
//!
//! jemalloc does not replace the `malloc` of C libraries: with a preloaded libfaketime, the program would hang at its start.

#![expect(unsafe_code, reason = "jemalloc is configured through C symbols")]

use std::ffi::CStr;

use settings::ByteSize;
use telemetry::memory::AllocatorStats;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Background threads return pages after half a second. By default jemalloc waits ten seconds and purges only during an
/// allocation; a small node under heavy queries then needs 510 MB instead of 390. The options are in the program
/// because `cargo install` reads no variables from .cargo/config.toml.
///
/// The threads share two arenas, so that a merge reuses the pages that a flush has freed. The default of four for each core
/// of the machine takes more page faults and memory. Small allocations come from a cache of each thread and take no lock.
// SAFETY: jemalloc declares this symbol as a weak `const char *` for programs to replace, and only reads it. A reference
// to an array is a thin pointer, and this array ends with NUL.
#[cfg(target_os = "linux")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static OPTIONS: &[u8; 69] = b"narenas:2,background_thread:true,dirty_decay_ms:500,muzzy_decay_ms:0\0";

/// jemalloc has no background threads on macOS, and fails to initialise if they are asked for.
// SAFETY: as for the options on Linux.
#[cfg(not(target_os = "linux"))]
#[unsafe(export_name = "_rjem_malloc_conf")]
static OPTIONS: &[u8; 46] = b"narenas:2,dirty_decay_ms:500,muzzy_decay_ms:0\0";

/// From this limit on, the memory outside the budgets has room for the pages of [`ROOMY_DECAY_MILLIS`].
const ROOMY: ByteSize = ByteSize::gib(2);
/// A node of a large cluster may get a request only once a second. Faulting its buffers in again for each costs it a
/// tenth of its CPU.
const ROOMY_DECAY_MILLIS: isize = 3_000;
/// The first arena's decay, and that of the arenas that later threads create.
const DECAY_OPTIONS: [&CStr; 2] = [c"arena.0.dirty_decay_ms", c"arenas.dirty_decay_ms"];

/// Keeps freed pages longer if the process may use `available` bytes. Call it before any thread is started.
pub(crate) fn tune_for(available: ByteSize) {
    if available >= ROOMY {
        for name in DECAY_OPTIONS {
            // A refusal leaves the shorter decay, which is safe.
            let _ = exchange(name, ROOMY_DECAY_MILLIS);
        }
    }
}

/// Sets one of [`DECAY_OPTIONS`], and returns its former value.
fn exchange(name: &CStr, mut millis: isize) -> Option<isize> {
    let (mut former, mut length) = (0_isize, size_of::<isize>());
    let (old, new) = ((&raw mut former).cast(), (&raw mut millis).cast());
    // SAFETY: `name` ends with NUL. These options are of type `ssize_t`; both pointers are valid for one, as the lengths
    // say, and jemalloc keeps neither.
    let status = unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), old, &raw mut length, new, size_of::<isize>()) };
    (status == 0).then_some(former)
}

/// The allocator's current figures; `None` if it was built without statistics.
pub(crate) fn stats() -> Option<AllocatorStats> {
    let mut epoch = 1_u64;
    let (none, new) = (std::ptr::null_mut(), (&raw mut epoch).cast());
    // Writing the epoch refreshes the statistics.
    // SAFETY: the name ends with NUL. `epoch` is of type `uint64_t`, the pointer is valid for one, and jemalloc does not
    // keep it. Null pointers ask for no former value.
    unsafe { tikv_jemalloc_sys::mallctl(c"epoch".as_ptr(), none, none.cast(), new, size_of::<u64>()) };
    Some(AllocatorStats {
        allocated: statistic(c"stats.allocated")?,
        // Arena 4096 is the sum of all (MALLCTL_ARENAS_ALL).
        thread_caches: statistic(c"stats.arenas.4096.tcache_bytes")?,
        resident: statistic(c"stats.resident")?,
    })
}

/// Reads a statistic of type `size_t`.
fn statistic(name: &CStr) -> Option<u64> {
    let (mut bytes, mut length) = (0_usize, size_of::<usize>());
    let (old, new) = ((&raw mut bytes).cast(), std::ptr::null_mut());
    // SAFETY: `name` ends with NUL. jemalloc writes at most `length` bytes to `old`, and keeps no pointer.
    let status = unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), old, &raw mut length, new, 0) };
    (status == 0).then_some(bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_with_much_memory_keeps_pages_longer() {
        for (available, expected) in [(ByteSize::gib(1), 500), (ByteSize::gib(2), 3_000)] {
            tune_for(available);
            assert_eq!(DECAY_OPTIONS.map(|name| exchange(name, 500)), [Some(expected); 2]);
        }
    }

    #[test]
    fn the_statistics_follow_allocations() {
        let before = stats().unwrap();
        let held = std::hint::black_box(vec![1_u8; 64 << 20]);
        let after = stats().unwrap();
        assert!(after.allocated > before.allocated + (60 << 20), "{before:?} {after:?}");
        assert!(after.resident >= after.allocated, "{after:?}");
        drop(held);
    }
}
