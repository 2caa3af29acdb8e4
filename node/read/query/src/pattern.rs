//! Regular expressions in Tempo's (Go's RE2) syntax. [`Pattern`] translates them, [`cost`] bounds a client's patterns, and
//! [`compiled`] compiles them.
//!
//! As in Tempo, `.` also matches newlines, because a stack trace has many lines.

pub mod automaton;
pub mod compiled;
pub mod cost;
mod value_set;

pub use conventions::go_regex::Pattern;

pub use self::compiled::{Regex, compile_regex};
