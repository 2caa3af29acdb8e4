//! TraceQL's keywords, and suggestions for misspelled ones.

use super::metrics;
use crate::field::Intrinsic;
use crate::value::{SpanKind, Status};

const OTHER_WORDS: [&str; 13] = [
    "true", "false", "nil", "minInt", "maxInt", "by", "coalesce", "select", "with", "topk", "bottomk", "count",
    "compare",
];

fn known_words() -> impl Iterator<Item = &'static str> {
    let statuses = [Status::Ok, Status::Error, Status::Unset].into_iter().map(Status::word);
    OTHER_WORDS
        .into_iter()
        .chain(Intrinsic::ALL.iter().filter_map(|i| i.bare()))
        .chain(statuses)
        .chain(SpanKind::ALL.into_iter().map(SpanKind::word))
        .chain(["min", "max", "avg", "sum"])
        .chain(metrics::FIRST_STAGES)
}

pub(super) fn is_known_word(word: &str) -> bool {
    known_words().any(|known| known == word)
}

/// The known word at most two edits away, ignoring case. Only for short words, so that the work is bounded.
pub(super) fn nearest_word(word: &str) -> Option<&'static str> {
    if word.len() > 24 {
        return None;
    }
    let word = word.to_lowercase();
    let scored = known_words().map(|known| (strsim::levenshtein(&word, &known.to_lowercase()), known));
    scored
        .filter(|(n, known)| *n <= 2 && *n * 2 < known.len())
        .min_by_key(|(n, _)| *n)
        .map(|(_, known)| known)
}
