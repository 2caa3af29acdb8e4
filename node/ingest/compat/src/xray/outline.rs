//! Splits a segment document into its segment and subsegments, in one pass.
//!
//! Each is parsed alone, so that an invalid one costs only itself. Parsing them with their subsegments would read the
//! innermost once for each level above it.

use std::borrow::Cow;

use serde::Deserialize as _;
use serde_json::value::RawValue;

use crate::Result;

/// Maximum depth of subsegments. A part one level deeper is listed with its own subsegments still in its text.
pub(super) const DEPTH_MAX: usize = 64;

/// A segment, or an element of a list of subsegments, which may be any JSON.
pub(super) struct Part<'a> {
    /// 0 for the segment.
    pub(super) depth: usize,
    /// The text before the elements of its `subsegments`, or all of it.
    head: &'a str,
    /// The text after these elements.
    tail: &'a str,
}

impl Part<'_> {
    /// The JSON, in which the list of subsegments is empty.
    pub(super) fn text(&self) -> Cow<'_, str> {
        match self.tail {
            "" => self.head.into(),
            tail => [self.head, tail].concat().into(),
        }
    }
}

/// The parts of a document, each before its subsegments. Never empty.
///
/// Errors: the document is not JSON.
pub(super) fn split(document: &str) -> Result<Vec<Part<'_>>> {
    // The splitter relies on this check of the syntax.
    let valid: &RawValue = serde_json::from_str(document)?;
    let mut splitter = Splitter {
        rest: valid.get(),
        parts: Vec::new(),
    };
    splitter.part(0)?;
    Ok(splitter.parts)
}

struct Splitter<'a> {
    /// Begins with a token.
    rest: &'a str,
    parts: Vec<Part<'a>>,
}

impl<'a> Splitter<'a> {
    fn part(&mut self, depth: usize) -> Result<()> {
        let start = self.rest;
        let index = self.parts.len();
        self.parts.push(Part {
            depth,
            head: "",
            tail: "",
        });
        if depth > DEPTH_MAX || !self.take('{') {
            self.parts[index].head = self.value()?;
            return Ok(());
        }
        let mut tail_start = None;
        while !self.take('}') {
            let is_first_list = is_subsegments(self.value()?) && tail_start.is_none();
            self.take(':');
            if is_first_list && self.take('[') {
                self.parts[index].head = self.read_since(start);
                while !self.rest.starts_with(']') {
                    self.part(depth + 1)?;
                    self.take(',');
                }
                tail_start = Some(self.rest);
                self.take(']');
            } else {
                self.value()?;
            }
            self.take(',');
        }
        match tail_start {
            Some(tail_start) => self.parts[index].tail = self.read_since(tail_start),
            None => self.parts[index].head = self.read_since(start),
        }
        Ok(())
    }

    /// Consumes the punctuation if it is next.
    fn take(&mut self, token: char) -> bool {
        let Some(after) = self.rest.strip_prefix(token) else {
            return false;
        };
        self.rest = after.trim_ascii_start();
        true
    }

    /// Consumes a key or a value of any depth.
    fn value(&mut self) -> Result<&'a str> {
        let value = <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(self.rest))?.get();
        self.rest = self.rest[value.len()..].trim_ascii_start();
        Ok(value)
    }

    /// The text that was consumed since `earlier` was the rest.
    fn read_since(&self, earlier: &'a str) -> &'a str {
        &earlier[..earlier.len() - self.rest.len()]
    }
}

/// Whether a key, which has its quotes and may have escapes, is `subsegments`.
fn is_subsegments(key: &str) -> bool {
    match key.contains('\\') {
        true => serde_json::from_str::<String>(key).is_ok_and(|name| name == "subsegments"),
        false => key == "\"subsegments\"",
    }
}
