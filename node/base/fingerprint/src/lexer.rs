//! Splits a statement into tokens by a table of regular expressions.
//!
//! SQL parsers do not fit: senders cut long statements, and leave their drivers' placeholders in them. So every pattern for a
//! string or a comment also ends with the text.

use regex_automata::meta::Regex;
use regex_automata::{Anchored, Input};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Token {
    /// White space or a comment.
    Space,
    /// A value, or a placeholder for one.
    Literal,
    /// A text in quotes that may be a name.
    Quoted,
    Word,
    Punctuation,
}

pub(crate) type Row = (Token, &'static str);

pub(crate) const SPACE: Row = (Token::Space, r"[ \t\r\n]+");
pub(crate) const NUMBER: Row = (Token::Literal, r"[0-9][0-9A-Za-z_.]*(?:[+-][0-9]+)?|\?[0-9]*");
pub(crate) const WORD: Row = (
    Token::Word,
    r"[A-Za-z_$\x{80}-\x{10FFFF}][0-9A-Za-z_$\x{80}-\x{10FFFF}]*",
);
/// Strings in which a backslash escapes the next character.
pub(crate) const IN_SINGLE_QUOTES: &str = r"(?s)'(?:[^'\\]|''|\\.)*(?:'|\\?$)";
pub(crate) const IN_DOUBLE_QUOTES: &str = r#"(?s)"(?:[^"\\]|""|\\.)*(?:"|\\?$)"#;

pub(crate) struct Lexer {
    regex: Regex,
    /// By pattern.
    tokens: Vec<Token>,
}

impl Lexer {
    /// The first row that matches counts. Any other character is punctuation.
    pub(crate) fn new(rows: &[Row]) -> Self {
        let rows = rows.iter().copied().chain([(Token::Punctuation, "(?s).")]);
        let (tokens, patterns): (Vec<_>, Vec<_>) = rows.unzip();
        Self {
            regex: Regex::new_many(&patterns).expect("valid patterns"),
            tokens,
        }
    }

    pub(crate) fn tokens<'t>(&self, text: &'t str) -> impl Iterator<Item = (Token, &'t str)> {
        let mut start = 0;
        std::iter::from_fn(move || {
            let input = Input::new(text).range(start..).anchored(Anchored::Yes);
            let found = self.regex.search_half(&input)?;
            let token = &text[start..found.offset()];
            start = found.offset();
            Some((self.tokens[found.pattern().as_usize()], token))
        })
    }
}
