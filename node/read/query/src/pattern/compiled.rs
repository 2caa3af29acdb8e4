//! A compiled pattern of TraceQL, and the cache of the last few.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use regex_syntax::hir::{Hir, HirKind};

use super::Pattern;
use super::automaton::Automaton;
use super::value_set::ValueSet;
use crate::error::Result;
use crate::{interrupt, limits};

/// The memory of the cached patterns, beyond that of the newest.
const CACHE_BYTES_MAX: usize = limits::REGEXES_BYTES_MAX;

/// A set of values, a regular expression, or the union of both. It matches whole texts.
#[derive(Clone, Debug)]
pub struct Regex {
    values: Option<Arc<ValueSet>>,
    automaton: Option<Automaton>,
    /// A list as it was written, or else the translated expression with its anchors.
    text: Arc<str>,
    needle: Box<[u8]>,
}

struct Cached {
    pattern: String,
    regex: Regex,
}

/// Compiles a pattern with TraceQL's semantics ([`Pattern`]). A request is checked and planned several times, so the patterns of
/// the last query are kept.
pub fn compile_regex(pattern: &str) -> Result<Regex> {
    static CACHE: Mutex<VecDeque<Cached>> = Mutex::new(VecDeque::new());
    let cache = || CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    // A clone shares the program, but has scratch memory of its own.
    if let Some(cached) = cache().iter().find(|cached| cached.pattern == pattern) {
        return Ok(cached.regex.clone());
    }
    let regex = Regex::new(pattern)?;
    let mut cache = cache();
    let mut bytes = 0;
    let fits = |cached: &&Cached| {
        bytes += cached.regex.memory_bytes();
        bytes <= CACHE_BYTES_MAX
    };
    let kept = cache.iter().take(limits::REGEXES_MAX - 1).take_while(fits).count();
    cache.truncate(kept);
    cache.push_front(Cached {
        pattern: pattern.to_owned(),
        regex: regex.clone(),
    });
    Ok(regex)
}

impl Regex {
    fn new(pattern: &str) -> Result<Regex> {
        if let Some((values, others)) = ValueSet::split(pattern) {
            return Ok(Regex {
                values: Some(values.into()),
                automaton: (!others.is_empty())
                    .then(|| Automaton::new(&others.join("|")))
                    .transpose()?,
                text: pattern.into(),
                needle: Box::default(),
            });
        }
        let automaton = Automaton::new(pattern)?;
        Ok(Regex {
            values: None,
            text: anchored_text(pattern).into(),
            needle: longest_literal(automaton.syntax()).into(),
            automaton: Some(automaton),
        })
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// A text that every match contains; empty if none is known.
    pub(crate) fn needle(&self) -> &[u8] {
        &self.needle
    }

    /// The anchored syntax tree; `None` for a list that is too long to parse again.
    pub(crate) fn parsed(&self) -> Option<Cow<'_, Hir>> {
        match self.values {
            None => self.automaton.as_ref().map(Automaton::syntax).map(Cow::Borrowed),
            Some(_) if self.text.len() > limits::QUERY_BYTES_MAX => None,
            Some(_) => regex_syntax::parse(&anchored_text(&self.text)).ok().map(Cow::Owned),
        }
    }

    pub(crate) fn steps_per_byte(&self) -> usize {
        self.automaton.as_ref().map_or(0, Automaton::steps_per_byte)
    }

    /// The compiled expression alone, without a set of values.
    pub(super) fn program_bytes(&self) -> usize {
        self.automaton.as_ref().map_or(0, Automaton::program_bytes)
    }

    fn memory_bytes(&self) -> usize {
        // The pattern, its text here, and the values of a list.
        4 * self.text.len() + self.automaton.as_ref().map_or(0, Automaton::memory_bytes)
    }

    /// The result is arbitrary after an [`interrupt`].
    pub fn is_match(&self, text: &str) -> bool {
        // With dots in the values, a look-up may visit all of them.
        let is_listed = |values: &Arc<ValueSet>| interrupt::may_spend(self.text.len()) && values.contains(text);
        self.automaton
            .as_ref()
            .is_some_and(|automaton| automaton.is_match(text))
            || self.values.as_ref().is_some_and(is_listed)
    }
}

fn anchored_text(pattern: &str) -> String {
    format!(r"\A(?:{})\z", Pattern::new(pattern).text())
}

/// The longest literal that is a part of every match.
fn longest_literal(pattern: &Hir) -> &[u8] {
    match pattern.kind() {
        HirKind::Literal(literal) => &literal.0,
        HirKind::Capture(group) => longest_literal(&group.sub),
        HirKind::Concat(parts) => parts
            .iter()
            .map(longest_literal)
            .max_by_key(|text| text.len())
            .unwrap_or_default(),
        _ => &[],
    }
}
