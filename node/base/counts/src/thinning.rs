//! The counts that outlive their spans.
//!
//! Invariant: they have only texts and ids that the remaining spans have, because erasure finds a block by its spans.

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};

use crate::{Breakdown, Counts, Details, HOUR_MINUTES, Key, Service, SpanTally, Subject, Table, Text};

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

    /// Adds the errors of a former grouping that only mask more of a `remaining` error, and so tell nothing that it does not.
    fn add_former_errors(&mut self, former: &'a Table, remaining: &Table) {
        let texts = |key: &Key| key.subject.as_ref().map(|subject| Text::clone(&subject.text));
        let mut of_services = HashMap::<&Service, HashSet<Text>>::new();
        for key in remaining.keys() {
            of_services.entry(&key.service).or_default().extend(texts(key));
        }
        for key in former.keys() {
            let Some(text) = texts(key).filter(|text| !self.has(&key.service, text)) else {
                continue;
            };
            let mut kept = of_services.get(&key.service).into_iter().flatten();
            if kept.any(|kept| fingerprint::is_masked_form(&text, kept)) {
                self.0.insert((&key.service, text));
            }
        }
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
            let all = std::mem::take(&mut self[breakdown]);
            let mut known = KnownTexts::of(remaining, &[breakdown, Breakdown::Operations, Breakdown::Pods]);
            if breakdown == Breakdown::Errors && self.rules != remaining.rules {
                known.add_former_errors(&all, &remaining[breakdown]);
            }
            let resolution = all.resolution_minutes().max(HOUR_MINUTES);
            let mut table = with_tallies(&all, |key, tally| {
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

fn with_tallies(table: &Table, change: impl Fn(&Key, SpanTally) -> SpanTally + Copy) -> Table {
    let cells = table.series().flat_map(|series| {
        series
            .points()
            .map(move |(time, tally)| (series.key.clone(), time, change(series.key, tally)))
    });
    cells.collect()
}

fn without_examples(mut tally: SpanTally, keeps_release: impl Fn(&Text) -> bool) -> SpanTally {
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

fn only_examples(tally: SpanTally) -> SpanTally {
    let examples = |details: Box<Details>| Details {
        total_nanos: 0,
        seen: None,
        ..*details
    };
    SpanTally {
        details: tally.details.map(examples).map(Box::new),
        ..SpanTally::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RulesId;

    fn errors(rules: u64, texts: &[&str]) -> Counts {
        let cell = |text: &&str| {
            let subject = Subject {
                text: (*text).into(),
                ..Subject::default()
            };
            let key = Key {
                service: Service::new("", "", "pay"),
                subject: Some(Arc::new(subject)),
                ..Key::default()
            };
            (key, 0, SpanTally::of(0, true, model::weight::ONE))
        };
        let mut counts = Counts {
            rules: Some(RulesId(rules)),
            ..Counts::default()
        };
        counts[Breakdown::Errors] = texts.iter().map(cell).collect();
        counts
    }

    #[test]
    fn an_error_of_a_former_grouping_keeps_its_text_if_a_remaining_error_has_all_of_it() {
        let former = errors(1, &["Sql: (#, '#')", "no card # for ann"]);
        let thinned = former.thinned(&errors(2, &["Sql: (1213, 'Deadlock found')", "no card # for #"]));
        let counted = thinned[Breakdown::Errors].series().filter(|one| one.total().spans > 0);
        let mut texts = Vec::from_iter(counted.map(|one| one.key.subject.as_ref().unwrap().text.to_string()));
        texts.sort();
        assert_eq!(texts, ["", "Sql: (#, '#')"]);
    }
}
