//! Quoting and escaping of users' text for a terminal, Markdown and a shell command, with one function for each.
//!
//! TraceQL is written by `query`: `Static` prints a value, `Field` a key, and `regex_literal` a text inside a pattern.

pub mod markdown;
pub mod shell;
pub mod terminal;
