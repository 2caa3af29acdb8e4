//! The automaton of one regular expression: bounded in size, and interruptible while it runs.
//!
//! At worst a match takes a step for each state and byte, which is minutes for a large expression on a long text. The library's
//! engines cannot be stopped, so they get only texts for which that product is small. Longer ones are fed to its lazy DFA piece by
//! piece.

use std::sync::{Arc, OnceLock};

use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::pool::Pool;
use regex_automata::{Anchored, Input, meta};
use regex_syntax::hir::{Dot, Hir, HirKind, Look};

use super::Pattern;
use crate::error::{Error, Result};
use crate::interrupt::{STEPS_PER_CHECK, may_spend};
use crate::limits;
use crate::value::Static;

/// The memory of a state in a compiled program, roughly.
const STATE_BYTES: usize = 32;
/// The memory of a syntax tree for each byte of its pattern, if none is part of a longer literal.
const SYNTAX_BYTES_PER_BYTE: usize = 160;
/// The cache of a lazy DFA has room for a few thousand states, and for more if the pattern is long.
const DFA_BYTES_MIN: usize = 512 << 10;
const DFA_BYTES_PER_BYTE: usize = 256;

/// Matches whole texts. A clone shares the program, but has scratch memory of its own.
#[derive(Debug)]
pub struct Automaton {
    pub engines: meta::Regex,
    syntax: Arc<Hir>,
    pattern_bytes: usize,
    steps_per_byte: usize,
    /// Built for the first long text.
    stepwise: OnceLock<Option<Box<Stepwise>>>,
}

impl Clone for Automaton {
    fn clone(&self) -> Self {
        Self {
            engines: self.engines.clone(),
            syntax: Arc::clone(&self.syntax),
            stepwise: OnceLock::new(),
            ..*self
        }
    }
}

impl Automaton {
    pub fn new(pattern: &str) -> Result<Self> {
        let refused = |reason: String| {
            Error::invalid(format!(
                "invalid regular expression ({reason}): {}",
                Static::str(pattern)
            ))
        };
        if pattern.len() > limits::QUERY_BYTES_MAX {
            return Err(refused(format!(
                "only a list of values such as a|b|c may exceed {} bytes",
                limits::QUERY_BYTES_MAX
            )));
        }
        let translated = Pattern::new(pattern);
        let mut parser = regex_syntax::ParserBuilder::new().dot_matches_new_line(true).build();
        let unanchored = parser
            .parse(translated.text())
            .map_err(|error| refused(syntax_fault(&translated, &error)))?;
        let searched = as_search(&unanchored);
        let syntax = Hir::concat(vec![Hir::look(Look::Start), unanchored, Hir::look(Look::End)]);
        let config = meta::Config::new()
            // Each state would otherwise have a slot for each group.
            .which_captures(WhichCaptures::Implicit)
            .nfa_size_limit(Some(limits::REGEX_BYTES_MAX))
            .hybrid_cache_capacity(dfa_bytes(pattern.len()));
        let built = meta::Builder::new().configure(config).build_from_hir(&searched);
        let engines = built.map_err(|error| match error.size_limit() {
            Some(bytes) => refused(format!(
                "takes more than {bytes} bytes once compiled; a plain list a|b|c may be longer"
            )),
            None => refused(error.to_string()),
        })?;
        Ok(Self {
            steps_per_byte: engines.memory_usage().div_ceil(STATE_BYTES).max(1),
            engines,
            syntax: syntax.into(),
            pattern_bytes: pattern.len(),
            stepwise: OnceLock::new(),
        })
    }

    /// With its anchors.
    pub(super) fn syntax(&self) -> &Hir {
        &self.syntax
    }

    pub(super) fn steps_per_byte(&self) -> usize {
        self.steps_per_byte
    }

    pub(super) fn program_bytes(&self) -> usize {
        self.engines.memory_usage()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.program_bytes() + SYNTAX_BYTES_PER_BYTE * self.pattern_bytes
    }

    /// The result is arbitrary after an [`crate::interrupt`].
    #[inline]
    pub fn is_match(&self, text: &str) -> bool {
        let steps = text.len().saturating_mul(self.steps_per_byte);
        if steps > STEPS_PER_CHECK
            && let Some(is_match) = self.match_stepwise(text)
        {
            return is_match;
        }
        may_spend(steps) && self.engines.is_match(text)
    }

    /// `None` if a DFA cannot decide, as for `\B` beside a letter beyond ASCII.
    pub fn match_stepwise(&self, text: &str) -> Option<bool> {
        let build = || Stepwise::new(&self.syntax, dfa_bytes(self.pattern_bytes)).map(Box::new);
        let Stepwise { dfa, caches } = &**self.stepwise.get_or_init(build).as_ref()?;
        let mut cache = caches.get();
        let input = Input::new(text).anchored(Anchored::Yes);
        let mut state = dfa.start_state_forward(&mut cache, &input).ok()?;
        for piece in text.as_bytes().chunks(STEPS_PER_CHECK.div_ceil(self.steps_per_byte)) {
            if !may_spend(STEPS_PER_CHECK) {
                return Some(false);
            }
            for byte in piece {
                state = dfa.next_state(&mut cache, state, *byte).ok()?;
                if state.is_dead() {
                    return Some(false);
                }
                if state.is_quit() {
                    return None;
                }
            }
        }
        Some(dfa.next_eoi_state(&mut cache, state).ok()?.is_match())
    }
}

/// An expression that is found in the texts that `whole` matches. An end with `.*` needs no anchor, and without one the engines skip
/// to its literals and stop at the first match.
fn as_search(whole: &Hir) -> Hir {
    let is_any_text = |part: &Hir| match part.kind() {
        HirKind::Repetition(repeated) => {
            repeated.min == 0 && repeated.max.is_none() && *repeated.sub == Hir::dot(Dot::AnyChar)
        }
        _ => false,
    };
    let mut parts = match whole.kind() {
        HirKind::Concat(parts) => parts.clone(),
        _ => vec![whole.clone()],
    };
    if parts.pop_if(|last| is_any_text(last)).is_none() {
        parts.push(Hir::look(Look::End));
    }
    match parts.first().is_some_and(is_any_text) {
        true => drop(parts.remove(0)),
        false => parts.insert(0, Hir::look(Look::Start)),
    }
    Hir::concat(parts)
}

fn dfa_bytes(pattern_bytes: usize) -> usize {
    (DFA_BYTES_MIN + DFA_BYTES_PER_BYTE * pattern_bytes).min(limits::REGEX_DFA_BYTES_MAX)
}

/// A lazy DFA that never gives up, with a cache for each thread.
struct Stepwise {
    dfa: DFA,
    caches: Pool<Cache, Box<dyn Fn() -> Cache + Send + Sync + std::panic::UnwindSafe + std::panic::RefUnwindSafe>>,
}

impl Stepwise {
    fn new(syntax: &Hir, cache_bytes: usize) -> Option<Self> {
        let without_groups = thompson::Config::new().which_captures(WhichCaptures::None);
        let nfa = thompson::Compiler::new()
            .configure(without_groups)
            .build_from_hir(syntax)
            .ok()?;
        let config = DFA::config()
            .cache_capacity(cache_bytes)
            .skip_cache_capacity_check(true)
            .unicode_word_boundary(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).ok()?;
        let owner = dfa.clone();
        Some(Self {
            dfa,
            caches: Pool::new(Box::new(move || owner.create_cache())),
        })
    }
}

impl std::fmt::Debug for Stepwise {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stepwise").finish_non_exhaustive()
    }
}

/// The reason and its position in the pattern, on one line; the library's own message takes several.
fn syntax_fault(pattern: &Pattern, error: &regex_syntax::Error) -> String {
    let (reason, span) = match error {
        regex_syntax::Error::Parse(error) => (error.kind().to_string(), error.span()),
        regex_syntax::Error::Translate(error) => (error.kind().to_string(), error.span()),
        error => return error.to_string().replace('\n', " "),
    };
    format!("{reason} at character {}", pattern.char_position(span.start.offset))
}
