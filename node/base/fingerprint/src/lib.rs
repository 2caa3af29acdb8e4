//! Fingerprints: errors and database statements without their values, so that those of different requests compare equal. Pure.
//!
//! ```text
//! a span's texts at ErrorTexts::sources()     ─► ErrorTexts::fingerprint     ─┬► id
//! a span's texts at StatementTexts::sources() ─► StatementTexts::fingerprint ─┘
//! ```
//! Invariants:
//! - A fingerprint depends only on the texts of one span. Nothing is learned from earlier ones, and no stack trace is read, so
//!   every node and every release of an application gives the same.
//! - Only the beginning of a long text is read, in one pass.
//!
//! Out of scope: the span whose texts stand for a request or a call (`classifier`).

mod document;
mod error;
mod key_value;
mod lexer;
mod message;
mod sql;
mod statement;
mod words;
mod writer;

pub use error::{ErrorTexts, is_informative, most_informative};
pub use message::masked_message;
pub use statement::StatementTexts;

/// The place of a text in a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Span(&'static str),
    /// The attribute of the last event that has it.
    Event(&'static str),
    StatusMessage,
}

impl Source {
    fn of_span(keys: &[&'static str]) -> Vec<Self> {
        keys.iter().copied().map(Self::Span).collect()
    }
}

/// The stable id of a fingerprint.
pub fn id(fingerprint: &str) -> u64 {
    twox_hash::XxHash3_64::oneshot(fingerprint.as_bytes())
}

fn beginning(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}
