//! Disables address space layout randomisation (ASLR), because some hash maps derive their seeds from addresses.
//!
//! The process re-executes itself with ASLR off. Some sandboxes forbid that; runs may then differ in the order of
//! concurrent events, and a message says so.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Set in the re-executed process.
const DONE: &str = "VIVACE_SIM_PLACED";

/// From Linux' `personality.h`.
const ADDR_NO_RANDOMIZE: u64 = 0x004_0000;

#[expect(
    unsafe_code,
    reason = "the C library's function has no safe wrapper among our dependencies"
)]
mod libc {
    unsafe extern "C" {
        /// Safe because it takes and returns an integer and accesses no memory of the process.
        pub(super) safe fn personality(persona: std::ffi::c_ulong) -> std::ffi::c_int;
    }
}

/// Returns only in the re-executed process, or if ASLR cannot be disabled.
pub(crate) fn restart_without_aslr() -> anyhow::Result<()> {
    if std::env::var_os(DONE).is_some() {
        return Ok(());
    }
    if libc::personality(ADDR_NO_RANDOMIZE) < 0 {
        eprintln!("addresses are random here: another run of this seed may differ in details");
        return Ok(());
    }
    let error = Command::new(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .env(DONE, "1")
        .exec();
    Err(error.into())
}
