//! A compiled comparison with a literal. In a dictionary column it is evaluated once per distinct value.

use std::cmp::Ordering;
use std::collections::HashSet;

use model::column::{FilterOutcome, slice_at};

use crate::error::Result;
use crate::interrupt;
use crate::pattern::{Regex, compile_regex};
use crate::value::{CompareOp, Static, number, spelled_by};

/// The condition that a value must satisfy. A value of another type than the literal's never matches, regardless of the
/// operator, unless the literal is a string, as dashboard variables always are. Then numbers and booleans are compared with
/// the parsed string, and patterns match the text that tag value lists show. Likewise, text that spells a number
/// or a boolean is compared with such a literal as that value.
#[derive(Clone, Debug)]
pub enum Matcher {
    /// Compare with a literal; never nil, never a list, never a regex operator.
    Compare(CompareOp, Static),
    /// The value is one of these strings (`a = "x" || a = "y"`).
    OneOf(HashSet<String>),
    /// The whole text matches.
    Regex(Box<Regex>),
    /// The whole text does not match.
    NotRegex(Box<Regex>),
}

/// Ids share their length and often a prefix, so comparing the last byte first avoids most calls of `memcmp`.
#[inline]
fn is_same(text: &[u8], literal: &[u8]) -> bool {
    text.len() == literal.len() && text.last() == literal.last() && text == literal
}

impl Matcher {
    pub fn new(op: CompareOp, value: &Static) -> Result<Matcher> {
        Ok(match (op, value) {
            (CompareOp::Match, Static::Str(pattern)) => Matcher::Regex(compile_regex(pattern)?.into()),
            (CompareOp::NotMatch, Static::Str(pattern)) => Matcher::NotRegex(compile_regex(pattern)?.into()),
            (op, value) => Matcher::Compare(op, value.clone()),
        })
    }

    /// Whether the matcher accepts only texts that it lists.
    pub(crate) fn is_text_lookup(&self) -> bool {
        matches!(
            self,
            Matcher::Compare(CompareOp::Eq, Static::Str(_)) | Matcher::OneOf(_)
        )
    }

    /// The worst cost of a byte of text, in the steps of [`interrupt`]; 0 unless a regular expression runs.
    pub(crate) fn steps_per_byte(&self) -> usize {
        match self {
            Matcher::Regex(regex) | Matcher::NotRegex(regex) => regex.steps_per_byte(),
            Matcher::Compare(..) | Matcher::OneOf(_) => 0,
        }
    }

    /// Whether every element of an array must match, rather than any.
    pub(crate) fn wants_all(&self) -> bool {
        matches!(self, Matcher::Compare(CompareOp::Ne, _) | Matcher::NotRegex(_))
    }

    /// Matches unvalidated text. Ingest rejects invalid UTF-8; here it does not match.
    pub(crate) fn accepts_bytes(&self, text: &[u8]) -> bool {
        match self {
            Matcher::Compare(CompareOp::Eq, Static::Str(literal)) => is_same(text, literal.as_bytes()),
            Matcher::Compare(CompareOp::Ne, Static::Str(literal)) => !is_same(text, literal.as_bytes()),
            Matcher::Compare(op, Static::Str(literal)) => op.accepts(text.cmp(literal.as_bytes())),
            _ => std::str::from_utf8(text).is_ok_and(|text| self.accepts_str(text)),
        }
    }

    /// The ascending positions of the accepted texts among some that lie end to end, found by one substring search over all of
    /// them. `None` if the matcher has no substring that is long enough to be rare.
    pub fn accepted_texts(&self, offsets: &[u32], bytes: &[u8]) -> Option<Vec<usize>> {
        let needle = self.needle().filter(|needle| needle.len() >= 3)?;
        let (finder, mut accepted) = (memchr::memmem::Finder::new(needle), Vec::new());
        let (mut from, end) = (*offsets.first()? as usize, *offsets.last()? as usize);
        while let Some(found) = bytes.get(from..end).and_then(|rest| finder.find(rest)) {
            let next = offsets.partition_point(|offset| *offset as usize <= from + found);
            if self.accepts_bytes(slice_at(offsets, bytes, next - 1)) {
                accepted.push(next - 1);
            }
            from = *offsets.get(next)? as usize;
        }
        Some(accepted)
    }

    /// A text that every accepted text contains.
    pub(crate) fn needle(&self) -> Option<&[u8]> {
        match self {
            Matcher::Regex(regex) => Some(regex.needle()),
            Matcher::Compare(CompareOp::Eq, Static::Str(text)) => Some(text.as_bytes()),
            _ => None,
        }
    }

    /// Whether the matcher is a pattern that no integer matches.
    pub(crate) fn rejects_integers(&self) -> bool {
        let is_foreign = |byte: &u8| !byte.is_ascii_digit() && *byte != b'-';
        matches!(self, Matcher::Regex(regex) if regex.needle().iter().any(is_foreign))
    }

    /// Whether the [needle](Self::needle) rules out all numbers and booleans.
    pub fn wants_text(&self) -> bool {
        self.needle().is_some_and(|needle| {
            !needle.iter().all(|byte| b"0123456789+-.eE".contains(byte))
                && memchr::memmem::find(b"true false NaN -inf minInt", needle).is_none()
        })
    }

    pub fn accepts_str(&self, text: &str) -> bool {
        match self {
            Matcher::Compare(op, Static::Str(literal)) => op.accepts(text.as_bytes().cmp(literal.as_bytes())),
            Matcher::Compare(op, literal) => {
                let ordering = spelled_by(text).and_then(|value| value.order(literal));
                ordering.is_some_and(|ordering| op.accepts(ordering))
            }
            Matcher::OneOf(texts) => texts.contains(text),
            Matcher::Regex(regex) => regex.is_match(text),
            Matcher::NotRegex(regex) => !regex.is_match(text),
        }
    }

    pub fn accepts_int(&self, value: i64) -> bool {
        match self {
            Matcher::Compare(op, Static::Int(literal) | Static::Duration(literal)) => op.accepts(value.cmp(literal)),
            _ => !self.outgrows(value) && self.accepts_number(&Static::Int(value)),
        }
    }

    /// Whether the matcher is a pattern that needs more characters than this integer has, with its sign.
    fn outgrows(&self, value: i64) -> bool {
        let digits = || value.unsigned_abs().checked_ilog10().unwrap_or(0) as usize + 1;
        matches!(self, Matcher::Regex(regex) if regex.needle().len() > digits() + usize::from(value < 0))
    }

    /// The general case for numbers, without the integer fast path.
    fn accepts_number(&self, value: &Static) -> bool {
        match self {
            Matcher::Compare(op, Static::Str(text)) => match number(text) {
                Some(literal) => value.order(&literal).is_some_and(|o| op.accepts(o)),
                None => *op == CompareOp::Ne,
            },
            Matcher::Compare(op, literal) => value.order(literal).is_some_and(|o| op.accepts(o)),
            Matcher::OneOf(texts) => {
                let mut numbers = texts.iter().filter_map(|text| number(text));
                interrupt::may_spend(texts.len())
                    && numbers.any(|literal| value.order(&literal) == Some(Ordering::Equal))
            }
            Matcher::Regex(_) | Matcher::NotRegex(_) => self.accepts_str(&value.display()),
        }
    }

    /// Whether matching a number is slow enough that callers should memoize the results.
    pub(crate) fn is_slow_with_numbers(&self) -> bool {
        !matches!(self, Matcher::Compare(..))
    }

    /// The verdict for all integers from `first` to `last`.
    pub fn accepts_range(&self, first: i64, last: i64) -> FilterOutcome {
        if let Matcher::Compare(op, Static::Str(text)) = self {
            return match (number(text), op) {
                (Some(literal), _) => Matcher::Compare(*op, literal).accepts_range(first, last),
                (None, CompareOp::Ne) => FilterOutcome::Yes,
                (None, _) => FilterOutcome::No,
            };
        }
        if self.rejects_integers() || (self.outgrows(first) && self.outgrows(last)) {
            return FilterOutcome::No;
        }
        let at_first = self.accepts_int(first);
        let is_constant = match self {
            // A one-sided comparison with the same result at both ends has that result in between.
            Matcher::Compare(CompareOp::Lt | CompareOp::Le | CompareOp::Gt | CompareOp::Ge, _) => {
                at_first == self.accepts_int(last)
            }
            Matcher::Compare(_, Static::Int(literal) | Static::Duration(literal)) => !(first..=last).contains(literal),
            _ => false,
        };
        match (is_constant, at_first) {
            (true, true) => FilterOutcome::Yes,
            (true, false) => FilterOutcome::No,
            (false, _) => FilterOutcome::Unsure,
        }
    }

    pub(crate) fn accepts_double(&self, value: f64) -> bool {
        self.accepts_number(&Static::Float(value))
    }

    pub(crate) fn accepts_bool(&self, value: bool) -> bool {
        let word = if value { "true" } else { "false" };
        match self {
            Matcher::Compare(op, Static::Bool(literal)) => op.accepts(value.cmp(literal)),
            Matcher::Compare(CompareOp::Eq, Static::Str(text)) => **text == *word,
            Matcher::Compare(CompareOp::Ne, Static::Str(text)) => **text != *word,
            Matcher::Compare(..) => false,
            _ => self.accepts_str(word),
        }
    }

    /// Matches a scalar of any type.
    pub fn accepts_static(&self, value: &Static) -> bool {
        match value {
            Static::Str(text) => self.accepts_str(text),
            Static::Int(value) => self.accepts_int(*value),
            Static::Float(value) => self.accepts_double(*value),
            Static::Bool(value) => self.accepts_bool(*value),
            value => match self {
                Matcher::Compare(op, literal) => value.order(literal).is_some_and(|o| op.accepts(o)),
                _ => false,
            },
        }
    }

    /// For an equality, the values of which a chunk must contain one to match. `any_type`: string literals may also match
    /// values of other types.
    pub(crate) fn wanted(&self, any_type: bool) -> Option<Vec<Static>> {
        let texts: Vec<&str> = match self {
            Matcher::Compare(CompareOp::Eq, Static::Str(text)) => vec![text],
            Matcher::Compare(CompareOp::Eq, literal) => return Some(vec![literal.clone()]),
            Matcher::OneOf(texts) => texts.iter().map(String::as_str).collect(),
            _ => return None,
        };
        let mut wanted: Vec<Static> = texts.iter().map(|text| Static::str(text)).collect();
        if any_type {
            wanted.extend(texts.iter().filter_map(|text| number(text)));
            wanted.extend(texts.iter().filter_map(|text| text.parse().ok().map(Static::Bool)));
        }
        Some(wanted)
    }
}
