//! The counts that outlive their spans.
//!
//! Invariant: they have only texts and ids that the remaining spans have, because erasure finds a block by its spans.

use std::sync::Arc;

use hashbrown::HashSet;

use crate::{Breakdown, Counts, Details, HOUR_MINUTES, Key, Service, Subject, Table, Tally, Text};

/// The texts that each service's keys have in some tables.
struct KnownTexts<'a>(HashSet<(&'a Service, Text)>);

impl<'a> KnownTexts<'a> {
    fn of(counts: &'a Counts, breakdowns: &[Breakdown]) -> Self {
        let mut known = HashSet::new();
        for key in breakdowns.iter().flat_map(|breakdown| counts[*breakdown].keys()) {
            let of_subject = key.subject.iter().flat_map(|subject| subject.texts());
            for text in [&key.name, &key.detail].into_iter().chain(of_subject) {
                known.insert((&key.service, Text::clone(text)));
                known.extend(conventions::name_pattern(text).map(|pattern| (&key.service, pattern.into())));
            }
        }
        Self(known)
    }

    fn has(&self, service: &Service, text: &Text) -> bool {
        text.is_empty() || self.0.contains(&(service, Text::clone(text)))
    }

    fn without_others(&self, key: &Key) -> Key {
        let is_known = |text: &Text| self.has(&key.service, text);
        let known = |text: &Text| {
            if is_known(text) {
                Text::clone(text)
            } else {
                Text::default()
            }
        };
        let subject = |subject: &Subject| match is_known(&subject.text) && is_known(&subject.span_name) {
            true => Subject {
                operation: known(&subject.operation),
                ..subject.clone()
            },
            false => subject.unlisted(),
        };
        Key {
            name: known(&key.name),
            detail: known(&key.detail),
            subject: key.subject.as_deref().map(subject).map(Arc::new),
            ..key.clone()
        }
    }
}

impl Counts {
    /// Services by five minutes, and the rest by the hour. The examples are those of the `remaining` spans.
    #[must_use]
    pub fn thinned(mut self, remaining: &Counts) -> Counts {
        self[Breakdown::Services] = self[Breakdown::Services].coarsened(5);
        for breakdown in [Breakdown::Operations, Breakdown::Pods, Breakdown::Calls] {
            let known = KnownTexts::of(remaining, &[breakdown]);
            let hours = self[breakdown].coarsened(HOUR_MINUTES);
            self[breakdown] = hours.regroup(|key| Some(known.without_others(key)));
        }
        for breakdown in [Breakdown::Errors, Breakdown::Statements] {
            let known = KnownTexts::of(remaining, &[breakdown, Breakdown::Operations, Breakdown::Pods]);
            let resolution = self[breakdown].resolution_minutes().max(HOUR_MINUTES);
            let mut table = with_tallies(&self[breakdown], |key, tally| {
                without_examples(tally, |release| known.has(&key.service, release))
            });
            let of_subjects = remaining[breakdown].regroup(|key| key.subject.is_some().then(|| key.clone()));
            table.add(with_tallies(&of_subjects, |_, tally| only_examples(tally)));
            self[breakdown] = table
                .coarsened(resolution)
                .regroup(|key| Some(known.without_others(key)));
        }
        self[Breakdown::Slowest] = remaining[Breakdown::Slowest].coarsened(HOUR_MINUTES);
        self
    }
}

impl Table {
    /// The table without the texts and ids that come from single spans or pods.
    #[must_use]
    pub fn anonymous(&self) -> Table {
        let unnamed = self.regroup(|key| Some(key.unnamed()));
        Table {
            resolution: self.resolution,
            ..with_tallies(&unnamed, |_, tally| without_examples(tally, |_| false))
        }
    }
}

fn with_tallies(table: &Table, change: impl Fn(&Key, Tally) -> Tally + Copy) -> Table {
    let cells = table.series().flat_map(|series| {
        series
            .points()
            .map(move |(time, tally)| (series.key.clone(), time, change(series.key, tally)))
    });
    cells.collect()
}

fn without_examples(mut tally: Tally, keeps_release: impl Fn(&Text) -> bool) -> Tally {
    if let Some(details) = &mut tally.details {
        **details = Details {
            total_nanos: details.total_nanos,
            seen: details.seen.take(),
            ..Details::default()
        };
        if let Some(seen) = details.seen.as_mut().filter(|seen| !keeps_release(&seen.first_release)) {
            seen.first_release = Text::default();
        }
    }
    tally
}

fn only_examples(tally: Tally) -> Tally {
    let examples = |details: Box<Details>| Details {
        total_nanos: 0,
        seen: None,
        ..*details
    };
    Tally {
        details: tally.details.map(examples).map(Box::new),
        ..Tally::default()
    }
}
