//! Early writeback of files that need no sync. The kernel would collect their pages for half a minute and write them at once,
//! and the log's syncs, which senders wait for, would queue behind that burst.

use std::fs::File;

/// Starts to write the file's dirty pages without waiting for them. They stay cached. Only a hint, so errors are ignored.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "rustix has no sync_file_range")]
pub(crate) fn start(file: &File) {
    use std::os::fd::AsRawFd as _;
    // SAFETY: the call takes no pointers, and the borrow keeps the descriptor open.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn start(_: &File) {}
