//! The labels of errors and statements, and their bounds for each service.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use classifier::origins::Origin;
use hashbrown::{HashMap, HashSet};

use crate::{Key, Series, Table, Text};

/// The distinct errors or statements of one service in a table; those with the most spans are chosen.
pub(crate) const SUBJECTS_MAX: usize = 500;
/// The keys of one service that have an operation and a peer, chosen likewise.
pub(crate) const LABELLED_KEYS_MAX: usize = 2_000;

/// The error or the statement that a key counts. The parameter lets a counter use numbers for texts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Subject<T = Text> {
    /// The value of `span:error` or `span:statement`.
    pub text: T,
    /// The value of `span:statementID`, which a long statement's text does not tell.
    pub statement_id: u64,
    /// The name of a failed span, with a pattern for its ids. Empty for a request that tells a reason, so that one exception in
    /// several endpoints is one error.
    pub span_name: T,
    /// The request in which the span has failed.
    pub operation: T,
    pub origin: Option<Origin>,
    pub is_request: bool,
    /// The texts are unknown: they are beyond the service's bound, or were thinned away.
    pub is_unlisted: bool,
    /// In a stored key with [`Key::other`]: it is for readers who may not see that service. Its counterpart is for the rest.
    pub is_without_other: bool,
}

impl<T> Subject<T> {
    pub(crate) fn map_texts<U>(self, map: impl Fn(T) -> U) -> Subject<U> {
        Subject {
            text: map(self.text),
            statement_id: self.statement_id,
            span_name: map(self.span_name),
            operation: map(self.operation),
            origin: self.origin,
            is_request: self.is_request,
            is_unlisted: self.is_unlisted,
            is_without_other: self.is_without_other,
        }
    }
}

impl Subject {
    pub(crate) fn texts(&self) -> [&Text; 3] {
        [&self.text, &self.span_name, &self.operation]
    }

    /// The subject without its texts.
    #[must_use]
    pub fn unlisted(&self) -> Self {
        Self {
            origin: self.origin,
            is_request: self.is_request,
            is_without_other: self.is_without_other,
            is_unlisted: true,
            ..Self::default()
        }
    }
}

/// The labels that tell errors or statements apart.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Identity<'a> {
    text: &'a str,
    span_name: &'a str,
    statement_id: u64,
}

impl<'a> Identity<'a> {
    fn of(key: &'a Key) -> Option<Self> {
        let subject = key.subject.as_deref().filter(|subject| !subject.is_unlisted)?;
        Some(Self {
            text: &subject.text,
            span_name: &subject.span_name,
            statement_id: subject.statement_id,
        })
    }
}

impl Table {
    /// Applies [`SUBJECTS_MAX`] and [`LABELLED_KEYS_MAX`], so that one service cannot displace the others.
    pub(crate) fn limit_subjects(&mut self) {
        self.change_excess(SUBJECTS_MAX, keys_of_rare_subjects, |subject| subject.unlisted(), true);
        let unlabelled = |subject: &Subject| Subject {
            operation: Text::default(),
            ..subject.clone()
        };
        self.change_excess(LABELLED_KEYS_MAX, rare_keys, unlabelled, false);
    }

    /// Changes the keys that `excess` chooses among those of each service that has more than `keys_max`.
    fn change_excess(
        &mut self,
        keys_max: usize,
        excess: impl for<'a> Fn(&[Series<'a>]) -> Vec<&'a Key>,
        change: impl Fn(&Subject) -> Subject,
        keeps_peer: bool,
    ) {
        if self.keys.len() <= keys_max {
            return;
        }
        let all = Vec::from_iter(self.series());
        let crowded = all
            .chunk_by(|one, next| one.key.service == next.key.service)
            .filter(|of_service| of_service.len() > keys_max);
        let rare: HashSet<&Key> = crowded.flat_map(&excess).collect();
        if rare.is_empty() {
            return;
        }
        let changed = |key: &Key| Key {
            subject: key.subject.as_deref().map(&change).map(Arc::new),
            ..if keeps_peer { key.clone() } else { key.unnamed() }
        };
        let limited = self.regroup(|key| Some(if rare.contains(key) { changed(key) } else { key.clone() }));
        drop(rare);
        *self = limited;
    }
}

fn keys_of_rare_subjects<'a>(of_service: &[Series<'a>]) -> Vec<&'a Key> {
    let mut by_subject = BTreeMap::<Identity<'a>, Vec<&Series<'a>>>::new();
    for series in of_service {
        if let Some(identity) = Identity::of(series.key) {
            by_subject.entry(identity).or_default().push(series);
        }
    }
    let mut ranked = Vec::from_iter(by_subject.into_values());
    ranked.sort_by_cached_key(|own| Reverse(own.iter().map(|series| u128::from(series.total().spans)).sum::<u128>()));
    let rare = ranked.into_iter().skip(SUBJECTS_MAX).flatten();
    rare.map(|series| series.key).collect()
}

fn rare_keys<'a>(of_service: &[Series<'a>]) -> Vec<&'a Key> {
    let mut ranked = of_service.to_vec();
    ranked.sort_by_cached_key(|series| Reverse(series.total().spans));
    ranked[LABELLED_KEYS_MAX..].iter().map(|series| series.key).collect()
}

/// Numbers the fingerprints and subjects of a counter. Fingerprints are longer than the classifier's texts may be.
#[derive(Debug, Default)]
pub(crate) struct Subjects {
    fingerprints: model::table::Interner,
    numbers: HashMap<Subject<u32>, u32>,
    all: Vec<Subject<u32>>,
}

impl Subjects {
    /// The number for [`Subject::text`].
    pub(crate) fn fingerprint(&mut self, fingerprint: &str) -> u32 {
        self.fingerprints.intern(fingerprint::shown(fingerprint).as_bytes())
    }

    /// Never 0, which stands for no subject.
    pub(crate) fn number(&mut self, subject: Subject<u32>) -> u32 {
        *self.numbers.entry(subject).or_insert_with(|| {
            self.all.push(subject);
            self.all.len() as u32
        })
    }

    /// `text` gives the classifier's texts.
    pub(crate) fn named(&self, number: u32, text: impl Fn(u32) -> Text) -> Option<Subject> {
        let subject = self.all[(number as usize).checked_sub(1)?];
        Some(Subject {
            text: String::from_utf8_lossy(self.fingerprints.get(subject.text)).into(),
            ..Subject { text: 0, ..subject }.map_texts(text)
        })
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.fingerprints.heap_bytes() + 3 * size_of_val(self.all.as_slice())
    }
}

#[cfg(test)]
mod tests {
    use model::weight::ONE;

    use super::*;
    use crate::{Service, SpanTally};

    fn cell(service: &str, text: usize, operation: usize, spans: usize) -> (Key, u32, SpanTally) {
        let subject = Subject {
            text: format!("error {text}").into(),
            operation: format!("operation {operation}").into(),
            ..Subject::default()
        };
        let key = Key {
            service: Service::new("", "", service),
            subject: Some(Arc::new(subject)),
            ..Key::default()
        };
        (key, 0, SpanTally::of_many(spans as u64, 0, true, ONE))
    }

    /// The keys of a service that `is_chosen` accepts, and their spans.
    fn count(table: &Table, service: &str, is_chosen: impl Fn(&Subject) -> bool) -> [u64; 2] {
        let chosen = |key: &Key| key.service.name() == service && key.subject.as_deref().is_some_and(&is_chosen);
        let spans = Vec::from_iter(table.series_where(chosen).map(|series| series.total().spans));
        [spans.len() as u64, spans.iter().sum()]
    }

    #[test]
    fn a_service_with_too_many_errors_loses_the_texts_of_its_own_rarest() {
        let noisy = (0..SUBJECTS_MAX + 10).map(|text| cell("noisy", text, 0, if text < 10 { 2 } else { 3 }));
        let mut table = Table::from_iter(noisy.chain([cell("quiet", 0, 0, 1)]));
        table.limit_subjects();
        assert_eq!(count(&table, "noisy", |subject| subject.is_unlisted), [1, 20]);
        assert_eq!(count(&table, "noisy", |subject| !subject.is_unlisted), [500, 1_500]);
        assert_eq!(count(&table, "quiet", |subject| !subject.is_unlisted), [1, 1]);
    }

    #[test]
    fn an_error_in_too_many_operations_keeps_its_text() {
        let mut table = Table::from_iter((0..LABELLED_KEYS_MAX + 10).map(|operation| cell("a", 0, operation, 1)));
        table.limit_subjects();
        assert_eq!(count(&table, "a", |subject| subject.operation.is_empty()), [1, 10]);
        assert_eq!(
            count(&table, "a", |subject| &*subject.text == "error 0"),
            [2_001, 2_010]
        );
    }
}
