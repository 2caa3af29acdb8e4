//! Bounds the span names of one service, by folding the excess into patterns. Counts, summaries and samples all use this rule.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::name_pattern::{ID, name_pattern};

/// More names that differ only in their ids are one operation.
pub const VARIANTS_MAX: usize = 200;
/// The names of one service that are kept apart.
pub const NAMES_MAX: usize = 1_000;
/// Ends the pattern of the rarest names, in which no id was recognised.
pub const OTHER: &str = "{other}";
const OTHER_PATTERNS_MAX: usize = 50;

/// False only if [`folded_names`] of these is empty, whatever their counts.
pub fn may_fold<'a>(mut names: impl ExactSizeIterator<Item = &'a str> + Clone) -> bool {
    names.len() > VARIANTS_MAX
        || (names.clone().any(|name| name.contains(ID)) && names.any(|name| name_pattern(name).is_some()))
}

/// The pattern of each name that is folded, given the spans of each name of one service.
///
/// A pattern that is itself among the names takes all its variants, so a sum of folded and unfolded parts is folded throughout.
pub fn folded_names<'a>(spans: &BTreeMap<&'a str, u64>) -> BTreeMap<&'a str, String> {
    let mut variants = BTreeMap::<String, Vec<&str>>::new();
    for name in spans.keys() {
        if let Some(pattern) = name_pattern(name) {
            variants.entry(pattern).or_default().push(name);
        }
    }
    variants.retain(|pattern, names| names.len() > VARIANTS_MAX || spans.contains_key(&**pattern));
    let mut folded = BTreeMap::from_iter(
        variants
            .iter()
            .flat_map(|(pattern, names)| names.iter().map(|name| (*name, pattern.clone()))),
    );

    let mut rest = Vec::from_iter(spans.keys().copied().filter(|name| !folded.contains_key(name)));
    rest.sort_by_cached_key(|name| Reverse(spans[name]));
    let mut by_prefix = BTreeMap::<_, Vec<_>>::new();
    for name in rest.into_iter().skip(NAMES_MAX) {
        by_prefix
            .entry(name.trim_end_matches(|c| !matches!(c, '/' | ' ' | '.' | ':')))
            .or_default()
            .push(name);
    }
    let mut by_prefix = Vec::from_iter(by_prefix);
    by_prefix.sort_by_key(|(_, names)| Reverse(names.len()));
    for (rank, (prefix, names)) in by_prefix.into_iter().enumerate() {
        let pattern = format!("{}{OTHER}", if rank < OTHER_PATTERNS_MAX { prefix } else { "" });
        folded.extend(names.into_iter().map(|name| (name, pattern.clone())));
    }
    folded
}

/// Whether `name` is `pattern`, or may have been folded into it.
pub fn is_named_by(pattern: &str, name: &str) -> bool {
    pattern == name
        || pattern
            .strip_suffix(OTHER)
            .is_some_and(|prefix| name.starts_with(prefix))
        || (pattern
            .split_once(ID)
            .is_some_and(|(prefix, _)| name.starts_with(prefix))
            && name_pattern(name).is_some_and(|own| own == pattern))
}

/// Counts the texts of a list by their pattern.
#[derive(Debug, Default)]
pub struct VariantCounter(BTreeMap<String, usize>);

impl VariantCounter {
    /// Counts `text`, and returns how many so far differ from it only in their ids. 0 if it has none.
    pub fn add(&mut self, text: &str) -> usize {
        name_pattern(text).map_or(0, |pattern| {
            *self.0.entry(pattern).and_modify(|count| *count += 1).or_insert(1)
        })
    }

    pub fn variants_of(&self, text: &str) -> usize {
        name_pattern(text)
            .and_then(|pattern| self.0.get(&pattern).copied())
            .unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn after_folding(frequent: &str, rare: impl Iterator<Item = String>) -> BTreeSet<String> {
        let rare = Vec::from_iter(rare);
        let spans = BTreeMap::from_iter(rare.iter().map(|name| (&**name, 1)).chain([(frequent, 9)]));
        let folded = folded_names(&spans);
        assert!(folded.is_empty() || may_fold(spans.keys().copied()));
        assert!(folded.iter().all(|(name, pattern)| is_named_by(pattern, name)));
        spans
            .keys()
            .map(|name| folded.get(name).cloned().unwrap_or((*name).to_owned()))
            .collect()
    }

    #[test]
    fn only_an_excess_of_names_is_folded() {
        let users = |count| (0..count).map(|id| format!("GET /users/{id}"));
        assert_eq!(
            after_folding("GET /users/me", users(VARIANTS_MAX)).len(),
            VARIANTS_MAX + 1
        );
        assert_eq!(
            Vec::from_iter(after_folding("GET /users/me", users(VARIANTS_MAX + 1))),
            ["GET /users/me", "GET /users/{id}"]
        );
        assert_eq!(after_folding("GET /users/{id}", users(2)).len(), 1);
    }

    #[test]
    fn without_ids_the_most_frequent_names_stay() {
        let slugs = (0..3000).map(|n| format!("GET /posts/{}", "x".repeat(n)));
        let names = after_folding("zap", slugs);
        assert_eq!(names.len(), NAMES_MAX + 1);
        assert!(names.contains("zap") && names.contains("GET /posts/{other}"));
    }
}
