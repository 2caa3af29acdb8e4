//! Quoting and escaping of users' text for a terminal, Markdown, a shell command and a configuration file, with one function for each.
//!
//! TraceQL is written by `query`: `Static` prints a value, `Field` a key, and `regex_literal` a text inside a pattern.

pub mod config;
pub mod markdown;
pub mod shell;
pub mod terminal;
