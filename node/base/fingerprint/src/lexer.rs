//! Splits a statement into tokens by a table of regular expressions.
//!
//! SQL parsers do not fit: senders cut long statements, and leave their drivers' placeholders in them. So every pattern for a
//! string or a comment also ends with the text.

use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::util::pool::Pool;
use regex_automata::util::start;
use regex_automata::{Anchored, HalfMatch, Input};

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
    automaton: DFA,
    /// The states that each thread has built so far.
    caches: Pool<Cache, Box<dyn Fn() -> Cache + Send + Sync>>,
    /// By pattern.
    tokens: Vec<Token>,
}

impl Lexer {
    /// The first row that matches counts. Any other character is punctuation.
    pub(crate) fn new(rows: &[Row]) -> Self {
        let rows = rows.iter().copied().chain([(Token::Punctuation, "(?s).")]);
        let (tokens, patterns): (Vec<_>, Vec<_>) = rows.unzip();
        let automaton = DFA::new_many(&patterns).expect("valid patterns");
        Self::of_automaton(automaton, tokens)
    }

    fn of_automaton(automaton: DFA, tokens: Vec<Token>) -> Self {
        let for_caches = automaton.clone();
        Self {
            automaton,
            caches: Pool::new(Box::new(move || for_caches.create_cache())),
            tokens,
        }
    }

    pub(crate) fn tokens<'t>(&self, text: &'t str) -> impl Iterator<Item = (Token, &'t str)> {
        self.tokens_with(text, |_| None)
    }

    /// `shortcut` spares the automaton: it may return the first token of a text and its length, if the table gives the same.
    #[inline]
    pub(crate) fn tokens_with<'t>(
        &self,
        mut text: &'t str,
        shortcut: impl Fn(&[u8]) -> Option<(Token, usize)>,
    ) -> impl Iterator<Item = (Token, &'t str)> {
        let mut cache = self.caches.get();
        std::iter::from_fn(move || {
            let (kind, length) = shortcut(text.as_bytes()).or_else(|| {
                let found = self.first_token(&mut cache, text.as_bytes())?;
                Some((self.tokens[found.pattern().as_usize()], found.offset()))
            })?;
            let token;
            (token, text) = text.split_at(length);
            Some((kind, token))
        })
    }

    /// Steps through the automaton itself. Most tokens have a few bytes, and the library's search takes longer to set up than that.
    fn first_token(&self, cache: &mut Cache, text: &[u8]) -> Option<HalfMatch> {
        let automaton = &self.automaton;
        let clear_count = cache.clear_count();
        let anchored = start::Config::new().anchored(Anchored::Yes);
        let mut state = automaton.start_state(cache, &anchored).ok()?;
        let mut longest = None;
        // The automaton reports a match one byte after its end.
        for at in 0..=text.len() {
            state = match text.get(at) {
                Some(byte) => automaton.next_state(cache, state, *byte).ok()?,
                None => automaton.next_eoi_state(cache, state).ok()?,
            };
            if state.is_dead() {
                break;
            }
            if state.is_match() {
                longest = Some((state, at));
            }
        }
        // A cache that was full has dropped the state of the match.
        if cache.clear_count() != clear_count {
            let input = Input::new(text).anchored(Anchored::Yes);
            return automaton.try_search_fwd(cache, &input).ok()?;
        }
        longest.map(|(state, end)| HalfMatch::new(automaton.match_pattern(cache, state, 0), end))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use regex_automata::meta::Regex;

    use super::*;

    const ROWS: [Row; 7] = [
        SPACE,
        (Token::Literal, IN_SINGLE_QUOTES),
        (Token::Quoted, IN_DOUBLE_QUOTES),
        (Token::Literal, r"(?-u)[\w.+]{1,8}@[\w-]{1,8}\.[\w.-]+"),
        NUMBER,
        WORD,
        (Token::Punctuation, "(?s)."),
    ];

    proptest! {
        #[test]
        fn the_tokens_are_those_of_a_search_however_small_the_cache_is(
            text in r#"[ab1 .@'"\\é(,]{0,60}"#,
            capacity in prop::sample::select(vec![0, 1 << 20]),
        ) {
            let patterns = ROWS.map(|(_, pattern)| pattern);
            let regex = Regex::new_many(&patterns).unwrap();
            let config = DFA::config().cache_capacity(capacity).skip_cache_capacity_check(true);
            let automaton = DFA::builder().configure(config).build_many(&patterns).unwrap();
            let lexer = Lexer::of_automaton(automaton, ROWS.map(|(token, _)| token).to_vec());
            let found = regex.find_iter(&text).map(|found| (ROWS[found.pattern().as_usize()].0, &text[found.range()]));
            prop_assert_eq!(Vec::from_iter(lexer.tokens(&text)), Vec::from_iter(found));
        }
    }
}
