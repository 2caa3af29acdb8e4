//! Walks a stream of JSON without holding it. The caller descends into lists and objects, and copies the values that it
//! converts; their syntax is checked by the converters.

use std::io::{BufRead, Read as _};

use anyhow::Result;

/// Four times the largest trace, for JSON's names and indentation.
const VALUE_BYTES_MAX: usize = 4 * crate::import::TRACE_BYTES_MAX;

/// Invalid JSON, after which reading may continue at a later document.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {reason}")]
pub(super) struct Syntax {
    line: u64,
    reason: String,
}

pub(super) struct Scanner<'a> {
    input: &'a mut dyn BufRead,
    /// From 1.
    pub(super) line: u64,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(input: &'a mut dyn BufRead) -> Self {
        Self { input, line: 1 }
    }

    pub(super) fn error(&self, reason: &str) -> anyhow::Error {
        Syntax {
            line: self.line,
            reason: reason.to_owned(),
        }
        .into()
    }

    /// The next byte that is no white space; `None` at the end. Byte order marks between concatenated files, and DOS's
    /// end-of-file mark, count as white space.
    pub(super) fn peek(&mut self) -> Result<Option<u8>> {
        loop {
            let buffer = self.input.fill_buf()?;
            let is_space = |byte: &&u8| byte.is_ascii_whitespace() || matches!(byte, 0x1a | 0xef | 0xbb | 0xbf);
            let spaces = buffer.iter().take_while(is_space).count();
            let next = buffer.get(spaces).copied();
            self.line += buffer[..spaces].iter().filter(|byte| **byte == b'\n').count() as u64;
            self.input.consume(spaces);
            if next.is_some() || spaces == 0 {
                return Ok(next);
            }
        }
    }

    fn expect_more(&mut self) -> Result<u8> {
        self.peek()?.ok_or_else(|| self.error("the JSON is cut short"))
    }

    /// Enters a list or an object, if one begins here.
    pub(super) fn enter(&mut self, bracket: u8) -> Result<bool> {
        let is_there = self.expect_more()? == bracket;
        self.input.consume(usize::from(is_there));
        Ok(is_there)
    }

    /// Whether the entered list has another element; if not, the list is left.
    pub(super) fn next_element(&mut self) -> Result<bool> {
        self.enter(b',')?;
        Ok(!self.enter(b']')?)
    }

    /// Reads the entered object's next key, with its quotes; if there is none, the object is left.
    pub(super) fn next_key(&mut self, key: &mut Vec<u8>) -> Result<bool> {
        self.enter(b',')?;
        if self.enter(b'}')? {
            return Ok(false);
        }
        key.clear();
        if self.expect_more()? == b'"' {
            self.copy(key)?;
            if self.enter(b':')? {
                return Ok(true);
            }
        }
        Err(self.error("invalid JSON: expected a key"))
    }

    pub(super) fn value(&mut self) -> Result<Vec<u8>> {
        let mut value = Vec::new();
        self.copy(&mut value)?;
        Ok(value)
    }

    /// Appends the next value to `out`.
    pub(super) fn copy(&mut self, out: &mut Vec<u8>) -> Result<()> {
        let first = self.expect_more()?;
        if !first.is_ascii_alphanumeric() && !b"{[\"-".contains(&first) {
            return Err(self.error("invalid JSON: expected a value"));
        }
        let is_literal = !b"{[\"".contains(&first);
        let (mut depth, mut is_string, mut is_escaped) = (0_usize, false, false);
        loop {
            let buffer = self.input.fill_buf()?;
            if buffer.is_empty() {
                return Err(self.error("the JSON is cut short"));
            }
            let mut end = None;
            for (at, &byte) in buffer.iter().enumerate() {
                match byte {
                    b'\n' if is_string => {
                        self.input.consume(at);
                        return Err(self.error("the JSON is cut short within a string"));
                    }
                    _ if is_escaped => is_escaped = false,
                    b'\\' if is_string => is_escaped = true,
                    b'"' if !is_literal => is_string = !is_string,
                    _ if is_string => continue,
                    _ if is_literal && (byte.is_ascii_alphanumeric() || b"+-.".contains(&byte)) => continue,
                    _ if is_literal => {}
                    b'{' | b'[' => depth += 1,
                    b'}' | b']' => depth -= 1,
                    b'\n' => self.line += 1,
                    _ => continue,
                }
                if depth == 0 && !is_string {
                    end = Some(at + usize::from(!is_literal));
                    break;
                }
            }
            let length = end.unwrap_or(buffer.len());
            out.extend_from_slice(&buffer[..length]);
            self.input.consume(length);
            if out.len() > VALUE_BYTES_MAX {
                return Err(self.error("a span or trace has more than 256 MiB of JSON"));
            } else if end.is_some() {
                return Ok(());
            }
        }
    }

    /// Reads up to the end of the line.
    pub(super) fn rest_of_line(&mut self) -> Result<Vec<u8>> {
        let mut text = Vec::new();
        (&mut *self.input)
            .take(VALUE_BYTES_MAX as u64)
            .read_until(b'\n', &mut text)?;
        self.line += u64::from(text.ends_with(b"\n"));
        Ok(text)
    }

    /// Skips to the next line that does not continue a document: the next one of JSON lines, or of a log.
    pub(super) fn resynchronize(&mut self) -> Result<()> {
        while self.input.skip_until(b'\n')? > 0 {
            self.line += 1;
            if self
                .input
                .fill_buf()?
                .first()
                .is_some_and(|first| !b" \t\r\n\"}],".contains(first))
            {
                break;
            }
        }
        Ok(())
    }
}
