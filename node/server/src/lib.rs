//! The `vivace` program's source revision. It stands in this crate, so that a commit recompiles no other.
//!
//! `main.rs` joins `ports` (the client ports), `datastore` (everything behind them) and `commands` (the command line).

/// The source revision, from the build's environment or git; otherwise "unknown".
pub const REVISION: &str = env!("VIVACE_REVISION");
