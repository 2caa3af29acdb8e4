//! Where instrumentations of LLM applications put their *messages*: prompts, answers, system instructions, retrieved
//! documents, and the arguments and results of tools.
//!
//! Views and redaction cover all of them by [`NAME`], and storage holds their repeated text once. Roles and ids inside a
//! message count as a part of it. Models, tokens and the names of tools do not.

use crate::llm::{DIALECTS, field_keys};

/// Stands for all messages in a grant's `hide` and in the `attribute` of a `redact` rule.
pub const NAME: &str = "llm:messages";

/// The patterns of the keys that are known to hold messages.
pub fn keys() -> impl Iterator<Item = &'static str> {
    DIALECTS.iter().flat_map(|dialect| dialect.messages.split_whitespace())
}

/// The starts of the keys whose text is a message, unless [`metadata`] has them.
pub fn namespaces() -> impl Iterator<Item = &'static str> {
    DIALECTS
        .iter()
        .flat_map(|dialect| dialect.namespaces.split_whitespace())
}

/// The patterns of the keys that are known to hold no message.
pub fn metadata() -> impl Iterator<Item = &'static str> {
    let listed = DIALECTS.iter().flat_map(|dialect| dialect.metadata.split_whitespace());
    listed.chain(field_keys().map(|(_, key)| key))
}

/// The start of the name of an event or log record that may have messages.
pub const EVENT_PREFIX: &str = "gen_ai.";

/// Keys that have messages only in such an event. The first is the body of a log record.
pub const EVENT_KEYS: [&str; 5] = ["log.record.body", "content", "message", "tool_calls", "tool.result"];

/// The keys without a namespace that hold no message in such an event.
pub const EVENT_METADATA: [&str; 5] = ["role", "id", "index", "finish_reason", "level"];
