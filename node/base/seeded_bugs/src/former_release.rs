//! Lets the simulation upgrade a cluster: while the switch is on, blocks and rollups lack the tables that the last release lacks.
//!
//! The switch is no seeded bug, so every build of the simulation has it. Only the simulation turns it on.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_ON: AtomicBool = AtomicBool::new(false);

pub fn set(is_on: bool) {
    IS_ON.store(is_on, Ordering::SeqCst);
}

pub fn is_on() -> bool {
    IS_ON.load(Ordering::Relaxed)
}
