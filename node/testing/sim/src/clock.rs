//! Simulated time for every library in the process.
//!
//! Vivace's code gets its clocks injected, and tokio's clock is paused. Other libraries call the C library: h2 drops
//! a stream a second after it was reset, and treats late frames for it differently from then on; hyper writes the date
//! into each response. `clock_gettime` is therefore replaced in this binary, as `getrandom` is ([`crate::entropy`]).
//!
//! Simulated time applies only to the thread that all runtimes run on, and only while a runtime is running. Blocking waits
//! use real time, because the kernel implements them ([`crate::host`]).

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

static NOW_MILLIS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// Sets the simulated time.
pub(crate) fn set(now_millis: u64) {
    NOW_MILLIS.store(now_millis, Ordering::Relaxed);
}

/// Switches this thread between simulated and real time. Threads start with real time.
pub(crate) fn simulate(is_simulated: bool) {
    IS_SIMULATED.set(is_simulated);
}

/// The C library's `clock_gettime`, as std calls it.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "replaces the C library's source of time")]
mod replaced {
    use std::ffi::{c_int, c_long};

    use super::{IS_SIMULATED, NOW_MILLIS, Ordering};
    use crate::world::START_UNIX_MILLIS;

    #[repr(C)]
    struct Timespec {
        seconds: i64,
        nanos: c_long,
    }

    /// From Linux' `time.h`.
    const CLOCK_REALTIME: c_int = 0;
    const CLOCK_MONOTONIC: c_int = 1;
    /// `clock_gettime` as a system call.
    #[cfg(target_arch = "x86_64")]
    const NUMBER: c_long = 228;
    #[cfg(not(target_arch = "x86_64"))]
    const NUMBER: c_long = 113;

    unsafe extern "C" {
        fn syscall(number: c_long, ...) -> c_long;
    }

    /// # Safety
    /// `time` points to a `timespec` that may be written, as for the function of the same name in the C library.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut Timespec) -> c_int {
        // An exiting thread may have dropped its thread-locals; it gets real time.
        let is_simulated = IS_SIMULATED.try_with(std::cell::Cell::get).unwrap_or(false);
        let begins = match clock {
            CLOCK_REALTIME => START_UNIX_MILLIS,
            CLOCK_MONOTONIC => 0,
            _ => u64::MAX,
        };
        if !is_simulated || begins == u64::MAX {
            // SAFETY: the kernel's contract is the caller's: a clock's number and a `timespec` that may be written.
            let outcome = unsafe { syscall(NUMBER, clock, time) };
            return if outcome == 0 { 0 } else { -1 };
        }
        let now = begins + NOW_MILLIS.load(Ordering::Relaxed);
        let now = Timespec {
            seconds: (now / 1000).cast_signed(),
            nanos: (now % 1000 * 1_000_000).cast_signed(),
        };
        // SAFETY: the caller guarantees that a `timespec` may be written there.
        unsafe { time.write(now) };
        0
    }
}
