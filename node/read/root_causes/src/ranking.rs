//! Puts the causes and notes of samples and counts together in one answer, the most important first. Pure.

use std::collections::BTreeSet;

use counts::Service;

use crate::absence::Absence;
use crate::answer::{Cause, Changes, Note, NoteKind};
use crate::constants::{CAUSES_MAX, NO_BASELINE};
use crate::question::Windows;
use comparison::answer::{ComparisonVerdict, Kind, Outcome, rounded};
use comparison::scan::Sample;
use comparison::{MINUTE, SECOND};

pub(crate) const NOTES_MAX: usize = 20;

impl Changes {
    /// The answer for a large window, which is not read because nothing lies before it.
    pub(crate) fn without_baseline(windows: Windows) -> Self {
        Self {
            result: Outcome {
                verdict: ComparisonVerdict::Inconclusive,
                message: NO_BASELINE.to_owned(),
            },
            start: windows.new.start_unix_nanos / SECOND,
            end: windows.new.end_unix_nanos.div_ceil(SECOND),
            sampled: true,
            ..Self::default()
        }
    }

    pub(crate) fn add_notes(&mut self, notes: impl Iterator<Item = Note>) {
        for note in notes {
            if !self.notes.iter().any(|known| known.is_like(&note)) {
                self.notes.push(note);
            }
        }
    }

    /// Puts the causes of anomalies before those of the survey.
    pub(crate) fn add_counted(&mut self, mut causes: Vec<Cause>) {
        // Of a service's causes, the latest describes its present state. But lasting errors are always named.
        causes.sort_by_key(|cause| (cause.until.is_some(), std::cmp::Reverse(cause.since)));
        let mut seen = BTreeSet::new();
        causes.retain(|cause| {
            let service = [&cause.service, &cause.environment, &cause.namespace].map(String::clone);
            let is_first = seen.insert((service.clone(), false));
            (cause.kind == Kind::Errors && cause.until.is_none() && seen.insert((service, true))) || is_first
        });
        // Each round has a sample of its own, so only counts compare its causes with those of another.
        for cause in &mut causes {
            cause.impact =
                cause.anomalies.iter().map(|one| one.hit_rate).fold(0.0, f64::max) * cause.impact.clamp(0.01, 1.0);
        }
        causes.sort_by(|a, b| b.impact.total_cmp(&a.impact));
        self.causes.retain(|cause| !cause.is_among(&causes));
        if !causes.is_empty() {
            self.causes.iter_mut().for_each(|cause| cause.impact = 0.0);
        }
        self.causes.splice(..0, causes);
        self.causes.sort_by_key(|cause| cause.until.is_some());
        self.causes.truncate(CAUSES_MAX);
    }

    /// Requests also fall where a lasting cause keeps users or consumers waiting.
    pub(crate) fn add_absence(&mut self, Absence { cause, .. }: Absence) {
        let explains = |known: &&mut Cause| {
            known.course.until.is_none() && known.path.contains(&cause.service) && known.may_share_environment(&cause)
        };
        if let Some(known) = self.causes.iter_mut().find(explains) {
            return known.effects.push(cause.into());
        }
        // A service that was switched off a while ago must not hide a new incident.
        let is_less = |known: &Cause| known.impact < cause.impact && known.course.since <= cause.course.since + MINUTE;
        let at = self
            .causes
            .iter()
            .position(|known| known.course.until.is_some() || is_less(known));

        self.causes.insert(at.unwrap_or(self.causes.len()), cause);
    }

    pub(crate) fn finish(mut self) -> Self {
        let total: f64 = self.causes.iter().map(|cause| cause.impact).sum();
        let count = self.causes.len() as f64;
        for cause in &mut self.causes {
            cause.share = rounded(if total > 0.0 { cause.impact / total } else { 1.0 / count });
        }
        if let Some(cause) = self.causes.first() {
            self.result = Outcome {
                verdict: ComparisonVerdict::Changed,
                message: cause.message.clone(),
            };
        }
        if let Some(change) = self.pending.first().filter(|_| self.causes.is_empty()) {
            self.result = Outcome {
                verdict: ComparisonVerdict::Inconclusive,
                message: format!(
                    "a change is pending: {}; it is too early to tell whether it lasts",
                    change.message
                ),
            };
        }
        if let Some(note) = self
            .notes
            .iter()
            .find(|note| note.kind == NoteKind::Spans)
            .filter(|_| self.result.verdict == ComparisonVerdict::Inconclusive)
        {
            self.result.message.clone_from(&note.message);
        }
        let is_blamed = |note: &Note| {
            self.causes
                .iter()
                .any(|cause| cause.service == note.service && cause.release.is_some())
        };
        self.notes
            .retain(|note| note.kind != NoteKind::Release || !is_blamed(note));
        self.notes.sort_by_key(|note| std::cmp::Reverse(note.since));
        self.notes.truncate(NOTES_MAX);
        self
    }
}

impl Cause {
    /// Whether it lies in the service, or the service suffers from it.
    pub(crate) fn concerns(&self, service: &Service) -> bool {
        let mut harmed = self
            .anomalies
            .iter()
            .map(|one| &one.scope)
            .filter(|scope| scope.service == service.name())
            .peekable();
        let is_hit = match harmed.peek().is_some() {
            true => harmed.any(|scope| scope.namespace == service.namespace()),
            false => self
                .path
                .iter()
                .chain(&self.witnesses)
                .any(|name| name == service.name()),
        };
        is_hit && self.environment == service.environment()
    }

    pub(crate) fn is_among(&self, others: &[Self]) -> bool {
        let is_same = |other: &Self| other.service == self.service || !other.witnesses.is_disjoint(&self.witnesses);
        others.iter().any(|other| {
            is_same(other)
                && self.may_share_environment(other)
                && (other.until.is_none() || self.until.is_some())
                && !other.would_hide(self)
        })
    }

    pub(crate) fn add_details(&mut self, sample: &Sample) {
        let details = self.clue.take().map(|clue| clue.details(sample)).unwrap_or_default();
        if let Some(example) = details.error.filter(|_| !self.error.is_empty()) {
            let messages = self.effects.iter_mut().map(|effect| &mut effect.message);
            for message in messages.chain([&mut self.message]) {
                *message = message.replacen(&format!(": {}", self.error), &format!(": {example}"), 1);
            }
            self.error_message = Some(example);
        }
        let more = [
            details
                .statement
                .as_ref()
                .map(|statement| format!("the statement is {statement}")),
            self.release
                .as_ref()
                .map(|release| format!("it came with the release {release}")),
            Some(details.inputs_text).filter(|text| !text.is_empty()),
        ];
        self.message
            .extend(more.into_iter().flatten().map(|more| format!("; {more}")));
        (self.statement, self.inputs) = (details.statement, details.inputs);
    }
}
