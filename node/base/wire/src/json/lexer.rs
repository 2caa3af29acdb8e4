//! The JSON tokenizer.
//!
//! Strict: RFC 8259 and nothing more, except in [`Lexer::skip_unreadable`].
//! Strings without escapes are borrowed. Invalid text (half a surrogate pair, or
//! bytes that are not UTF-8) is an error or left to the reader, depending on [`InvalidText`].

use std::borrow::Cow;

use super::text::NOT_FINITE;
use crate::error::JsonReason;

/// Maximum nesting depth of objects and arrays. An attribute nested to [`crate::ingest::VALUE_DEPTH_MAX`] takes four
/// levels of JSON per level of value.
pub(crate) const DEPTH_MAX: usize = 160;

/// How invalid Unicode in strings is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InvalidText {
    /// Invalid text is an error.
    Refused,
    /// Bytes that are not UTF-8 stay as they are, and half a surrogate pair becomes [`NO_CHARACTER`]: the caller
    /// replaces and counts both.
    Kept,
}

/// A byte that never occurs in UTF-8.
const NO_CHARACTER: u8 = 0xff;

#[derive(Debug)]
pub(super) struct Lexer<'a> {
    text: &'a [u8],
    pub(super) at: usize,
    pub(super) depth: usize,
    invalid_text: InvalidText,
}

impl<'a> Lexer<'a> {
    /// Reads `text`, which is UTF-8 unless invalid text is to be kept.
    pub(super) fn new(text: &'a [u8], invalid_text: InvalidText) -> Self {
        Self {
            text,
            at: 0,
            depth: 0,
            invalid_text,
        }
    }

    /// The first byte of the next token.
    #[inline]
    pub(super) fn peek(&mut self) -> Result<u8, JsonReason> {
        while let Some(byte) = self.text.get(self.at) {
            if !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Ok(*byte);
            }
            self.at += 1;
        }
        Err(JsonReason::End)
    }

    pub(super) fn is_finished(&mut self) -> bool {
        self.peek().is_err()
    }

    /// Whether a line ends between here and the next token.
    pub(super) fn is_next_on_another_line(&mut self) -> bool {
        let from = self.at;
        self.peek().is_ok() && self.text[from..self.at].contains(&b'\n')
    }

    /// Enters an object or array.
    pub(super) fn open(&mut self, bracket: u8) -> Result<(), JsonReason> {
        self.expect(bracket)?;
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            Err(JsonReason::TooDeep)
        } else {
            Ok(())
        }
    }

    /// Whether another member follows in an object or array that ends with `bracket`; if not, consumes the bracket.
    #[inline]
    pub(super) fn next_member(&mut self, bracket: u8, is_first: bool) -> Result<bool, JsonReason> {
        let next = self.peek()?;
        if next == bracket {
            self.at += 1;
            self.depth -= 1;
            return Ok(false);
        }
        if !is_first {
            self.expect(b',')?;
        }
        Ok(true)
    }

    /// A member's key and the colon after it.
    #[inline]
    pub(super) fn key(&mut self) -> Result<Cow<'a, [u8]>, JsonReason> {
        let key = self.string()?;
        self.expect(b':')?;
        Ok(key)
    }

    pub(super) fn literal(&mut self, word: &'static [u8]) -> Result<(), JsonReason> {
        if !self.text.get(self.at..).unwrap_or_default().starts_with(word) {
            return Err(JsonReason::Character);
        }
        self.at += word.len();
        Ok(())
    }

    /// Reads `null` if it is the next token.
    #[inline]
    pub(super) fn null(&mut self) -> Result<bool, JsonReason> {
        if self.peek()? != b'n' {
            return Ok(false);
        }
        self.literal(b"null").map(|()| true)
    }

    pub(super) fn number(&mut self) -> Result<&'a str, JsonReason> {
        self.peek()?;
        let start = self.at;
        if self.byte() == Some(b'-') {
            self.at += 1;
        }
        match self.byte() {
            Some(b'0') => self.at += 1,
            Some(b'1'..=b'9') => self.digits()?,
            Some(_) => return Err(JsonReason::Number),
            None => return Err(JsonReason::End),
        }
        if self.byte() == Some(b'.') {
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.byte(), Some(b'e' | b'E')) {
            self.at += 1;
            if matches!(self.byte(), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.digits()?;
        }
        let number = self.text.get(start..self.at).unwrap_or_default();
        std::str::from_utf8(number).map_err(|_| JsonReason::Number)
    }

    fn digits(&mut self) -> Result<(), JsonReason> {
        let start = self.at;
        while matches!(self.byte(), Some(b'0'..=b'9')) {
            self.at += 1;
        }
        if self.at == start {
            Err(JsonReason::Number)
        } else {
            Ok(())
        }
    }

    pub(super) fn string(&mut self) -> Result<Cow<'a, [u8]>, JsonReason> {
        self.expect(b'"')?;
        let plain = self.plain()?;
        if self.byte() == Some(b'"') {
            self.at += 1;
            return Ok(Cow::Borrowed(plain));
        }
        let mut unescaped = plain.to_vec();
        loop {
            match self.byte() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(Cow::Owned(unescaped));
                }
                Some(b'\\') => {
                    self.at += 1;
                    match self.escape()? {
                        Some(character) => unescaped.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
                        None => unescaped.push(NO_CHARACTER),
                    }
                }
                _ => unescaped.extend_from_slice(self.plain()?),
            }
        }
    }

    /// Bytes up to the next quote or backslash.
    #[inline]
    fn plain(&mut self) -> Result<&'a [u8], JsonReason> {
        let rest = self.text.get(self.at..).unwrap_or_default();
        let end = rest
            .iter()
            .position(|byte| matches!(byte, b'"' | b'\\' | 0..=0x1f))
            .ok_or(JsonReason::End)?;
        if rest[end] < 0x20 {
            return Err(JsonReason::Control);
        }
        self.at += end;
        Ok(&rest[..end])
    }

    /// Decodes an escape sequence. Returns `None` for a lone surrogate under [`InvalidText::Kept`].
    fn escape(&mut self) -> Result<Option<char>, JsonReason> {
        let byte = self.byte().ok_or(JsonReason::End)?;
        self.at += 1;
        Ok(Some(match byte {
            b'"' | b'\\' | b'/' => char::from(byte),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => return self.unicode(),
            _ => return Err(JsonReason::Escape),
        }))
    }

    fn unicode(&mut self) -> Result<Option<char>, JsonReason> {
        let first = self.hex4()?;
        let after_first = self.at;
        if (0xd800..0xdc00).contains(&first) && self.literal(b"\\u").is_ok() {
            let second = self.hex4()?;
            if (0xdc00..0xe000).contains(&second) {
                return Ok(char::from_u32(0x1_0000 + ((first - 0xd800) << 10) + (second - 0xdc00)));
            }
            // The second escape is a separate character, and is read next.
            self.at = after_first;
        }
        match char::from_u32(first) {
            None if self.invalid_text == InvalidText::Refused => Err(JsonReason::Escape),
            character => Ok(character),
        }
    }

    fn hex4(&mut self) -> Result<u32, JsonReason> {
        let digits = self.text.get(self.at..self.at + 4).ok_or(JsonReason::End)?;
        self.at += 4;
        digits.iter().try_fold(0, |value, digit| {
            char::from(*digit)
                .to_digit(16)
                .map(|digit| value << 4 | digit)
                .ok_or(JsonReason::Escape)
        })
    }

    /// Skips a value of any kind.
    pub(super) fn skip(&mut self) -> Result<(), JsonReason> {
        match self.peek()? {
            b'{' => {
                self.open(b'{')?;
                let mut is_first = true;
                while self.next_member(b'}', is_first)? {
                    self.key()?;
                    self.skip()?;
                    is_first = false;
                }
                Ok(())
            }
            b'[' => {
                self.open(b'[')?;
                let mut is_first = true;
                while self.next_member(b']', is_first)? {
                    self.skip()?;
                    is_first = false;
                }
                Ok(())
            }
            b'"' => self.string().map(drop),
            b't' => self.literal(b"true"),
            b'f' => self.literal(b"false"),
            b'n' => self.literal(b"null"),
            b'-' | b'0'..=b'9' => self.number().map(drop),
            _ => Err(JsonReason::Character),
        }
    }

    /// Skips a value that could not be read, and returns its text. It may be of any depth, and have `NaN` and `Infinity`.
    pub(super) fn skip_unreadable(&mut self) -> Result<&'a [u8], JsonReason> {
        self.peek()?;
        let (start, mut closing) = (self.at, Vec::new());
        loop {
            let first = self.peek()?;
            let mut is_first = matches!(first, b'{' | b'[');
            if is_first {
                closing.push(if first == b'{' { b'}' } else { b']' });
                (self.at, self.depth) = (self.at + 1, self.depth + 1);
            } else if !NOT_FINITE.iter().any(|word| self.literal(word.as_bytes()).is_ok()) {
                self.skip()?;
            }
            while let Some(bracket) = closing.last()
                && !self.next_member(*bracket, is_first)?
            {
                closing.pop();
                is_first = false;
            }
            match closing.last() {
                None => return Ok(&self.text[start..self.at]),
                Some(b'}') => drop(self.key()?),
                Some(_) => {}
            }
        }
    }

    fn expect(&mut self, byte: u8) -> Result<(), JsonReason> {
        if self.peek()? != byte {
            return Err(JsonReason::Character);
        }
        self.at += 1;
        Ok(())
    }

    #[inline]
    fn byte(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }
}
