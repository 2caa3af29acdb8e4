//! Fingerprints: errors and database statements without their values, so that those of different requests compare equal. Pure.
//!
//! ```text
//! a span's texts at ErrorTexts::sources()     ─► ErrorTexts::fingerprint     ─┬► id
//! a span's texts at StatementTexts::sources() ─► StatementTexts::fingerprint ─┘
//! ```
//! Invariants:
//! - A fingerprint depends only on the texts of one span. Nothing is learned from earlier ones, and no file or line of a stack trace
//!   is read, so every node and every release of an application gives the same.
//! - Only the beginning of a long message or statement is read.
//! - The texts of errors change only with their [`GroupingVersion`]. `scoring/run` scores each version on real exceptions.
//!
//! Out of scope: the span whose texts stand for a request or a call (`classifier`).

mod addresses;
mod document;
mod error;
mod error_type;
mod key_value;
mod labels;
mod lexer;
mod message;
mod quotation;
mod sql;
mod stack_trace;
mod statement;
mod summary;
mod version;
mod words;
mod writer;

use std::borrow::Cow;

pub use error::{ErrorGroup, ErrorTexts, is_informative, most_informative};
pub use error_type::masked_type;
pub use message::{is_masked_form, masked_message};
pub use stack_trace::STACK_TRACE;
pub use statement::StatementTexts;
pub use version::GroupingVersion;

const SHOWN_BYTES_MAX: usize = 2000;
/// No fingerprint depends on the bytes of a message or a statement beyond these.
const READ_BYTES_MAX: usize = 17 << 10;

/// The place of a text in a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Span(&'static str),
    /// The attribute of the last event that has it.
    Event(&'static str),
    StatusMessage,
}

impl Source {
    /// The part of a text at this place that fingerprints are made from. Readers give only that.
    pub fn extract(self, text: &[u8]) -> Cow<'_, [u8]> {
        match self {
            STACK_TRACE => stack_trace::digest(&String::from_utf8_lossy(text)).into_bytes().into(),
            _ => text[..text.len().min(READ_BYTES_MAX)].into(),
        }
    }

    fn of_span(keys: &[&'static str]) -> Vec<Self> {
        keys.iter().copied().map(Self::Span).collect()
    }
}

/// The stable id of a fingerprint.
pub fn id(fingerprint: &str) -> u64 {
    twox_hash::XxHash3_64::oneshot(fingerprint.as_bytes())
}

/// A fingerprint as answers show it. It is shorter than the labels that metrics cut, so that a label finds its spans.
pub fn shown(fingerprint: &str) -> Cow<'_, str> {
    match fingerprint.len() > SHOWN_BYTES_MAX {
        true => format!("{}…", beginning(fingerprint, SHOWN_BYTES_MAX)).into(),
        false => fingerprint.into(),
    }
}

fn beginning(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}
