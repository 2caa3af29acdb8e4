//! Counts the classifier's verdicts, for the block writer, live tables and scans alike.
//!
//! Keys are made of numbers until a table is built, so a span costs a few hashes of integers. The counter keeps each span until it
//! is dropped, so that a trace that has grown can be [forgotten](Counter::forget) and counted again.

use std::sync::Arc;

use classifier::origins::Reason;
use classifier::{Classifier, Entry, Failure, Peer, Role, Span, SpanClassification, SpanTexts, TextPass};
use fingerprint::{ErrorTexts, StatementTexts};
use hashbrown::HashMap;
use model::log_buckets::NanosCodes;
use model::{SpanId, TraceId, ValueRef};

use crate::definitions::{POD, SERVICE_KEYS, is_incoming};
use crate::failures::{Error, FailedTrace};
use crate::key::{Key, Labels, Service, Text};
use crate::subject::Subjects;
use crate::table::{Table, TableCells};
use crate::tally::{Accumulator, bucket_of};
use crate::{Breakdown, Counts, Details, Example, Grouping, Subject};

/// The estimated memory of one of the classifier's texts.
const TEXT_BYTES: usize = 128;

/// A span's ids, resource, time step and sampling weight.
#[derive(Debug, Clone, Copy, Default)]
pub struct Observation {
    /// Only the [`Breakdown::DETAILED`] tables need the span's id.
    pub span: SpanId,
    pub trace: TraceId,
    /// From [`Counter::resource`].
    pub resource: u32,
    /// The unix minute or the step of its start. `None` for a span that still runs, or lies outside of a query's range.
    pub time: Option<u32>,
    /// In the fixed point of [`model::weight`].
    pub weight: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Resource {
    service: u32,
    pod: u32,
    release: u32,
}

/// A span that some table counts.
#[derive(Debug, Clone, Copy)]
struct Sample {
    span: Example,
    weight: u64,
    time: u32,
    release: u32,
    bucket: u16,
    has_own_failure: bool,
}

type NumberedKey = Key<u32, u32, u32>;

/// Takes 64 bytes for each span that it counts, and 8 more for each table.
#[derive(Debug)]
pub struct Counter {
    pub classifier: Classifier,
    resources: Vec<Resource>,
    resource_numbers: HashMap<Resource, u32>,
    /// By the classifier's numbers.
    services: Vec<Service>,
    subjects: Subjects,
    samples: Vec<Sample>,
    /// Indexes into `samples`. `None` for a table that is not wanted.
    tables: [Option<Grouping<NumberedKey, u32>>; Breakdown::COUNT],
    is_lossy: bool,
}

/// The spans of one call of [`Counter::count`].
struct Batch<'a> {
    spans: &'a [Span],
    verdicts: &'a [SpanClassification],
    observations: &'a [Observation],
    /// By position: an index into the counter's samples.
    samples: Vec<Option<u32>>,
}

impl Counter {
    pub fn new(classifier: Classifier, breakdowns: &[Breakdown]) -> Self {
        Self {
            classifier,
            resources: Vec::new(),
            resource_numbers: HashMap::new(),
            services: Vec::new(),
            subjects: Subjects::default(),
            samples: Vec::new(),
            tables: Breakdown::ALL.map(|breakdown| breakdowns.contains(&breakdown).then(Grouping::default)),
            is_lossy: false,
        }
    }

    /// The tables that it counts.
    pub fn breakdowns(&self) -> Vec<Breakdown> {
        Breakdown::ALL.into_iter().filter(|one| self.wants(*one)).collect()
    }

    fn wants(&self, breakdown: Breakdown) -> bool {
        self.tables[breakdown as usize].is_some()
    }

    /// See [`Counts::is_lossy`].
    pub fn is_lossy(&self) -> bool {
        self.is_lossy
    }

    pub fn heap_bytes(&self) -> usize {
        let tables: usize = self.tables.iter().flatten().map(Grouping::heap_bytes).sum();
        self.samples.capacity() * size_of::<Sample>() + tables + self.text_bytes()
    }

    /// Frees the spare capacity, up to half of the memory, of a counter that is kept.
    pub fn shrink_to_fit(&mut self) {
        self.samples.shrink_to_fit();
        self.tables.iter_mut().flatten().for_each(Grouping::shrink_to_fit);
    }

    /// The part of the memory that grows with distinct names, errors and statements.
    pub fn text_bytes(&self) -> usize {
        self.classifier.text_count() * TEXT_BYTES + self.subjects.heap_bytes()
    }

    /// The number of a resource with these values of [`crate::definitions::resource_keys`].
    pub fn resource(&mut self, values: &[Option<ValueRef<'_>>]) -> u32 {
        let (of_service, rest) = values.split_at(SERVICE_KEYS.len());
        let classifier = &mut self.classifier;
        let mut is_kept =
            |value| matches!(value, ValueRef::String(text) if text.is_empty() || classifier.number(value) != 0);
        self.is_lossy |= !of_service.iter().flatten().all(|value| is_kept(*value));
        let mut first_text = |values: &[Option<ValueRef<'_>>]| {
            values
                .iter()
                .flatten()
                .map(|value| classifier.number(*value))
                .find(|text| *text != 0)
                .unwrap_or(0)
        };
        let resource = Resource {
            pod: first_text(&rest[..POD.len()]),
            release: first_text(&rest[POD.len()..]),
            service: classifier.service(of_service),
        };
        *self.resource_numbers.entry(resource).or_insert_with(|| {
            self.resources.push(resource);
            self.resources.len() as u32 - 1
        })
    }

    /// The [`Span::service`] of a resource.
    #[inline]
    pub fn service_of(&self, resource: u32) -> u32 {
        self.resources[resource as usize].service
    }

    /// Classifies and counts the spans of some traces, each of which has an observation. `read` gives the values of one source.
    ///
    /// Errors: those of `read`. Some of the spans are then counted.
    pub fn count<E>(
        &mut self,
        spans: &[Span],
        observations: &[Observation],
        mut read: impl FnMut(&mut TextPass<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let verdicts = self.classifier.classify(spans);
        self.name_new_services();
        let mut batch = Batch {
            spans,
            verdicts: &verdicts,
            observations,
            samples: vec![None; spans.len()],
        };
        self.add_samples(&mut batch);
        if self.wants(Breakdown::Statements) {
            self.add_statements(&batch, &mut read)?;
        }
        if self.wants(Breakdown::Errors) {
            self.add_errors(&batch, &mut read)?;
        }
        Ok(())
    }

    /// Removes the spans of the traces that `is_forgotten` accepts.
    pub fn forget(&mut self, is_forgotten: impl Fn(&TraceId) -> bool) {
        let mut renumbered = Vec::with_capacity(self.samples.len());
        let mut kept = 0;
        for of_trace in self.samples.chunk_by(|one, next| one.span.trace == next.span.trace) {
            if is_forgotten(&of_trace[0].span.trace) {
                renumbered.extend(of_trace.iter().map(|_| None));
            } else {
                renumbered.extend((kept..).take(of_trace.len()).map(Some));
                kept += of_trace.len() as u32;
            }
        }
        let mut numbers = renumbered.iter();
        self.samples.retain(|_| numbers.next().is_some_and(Option::is_some));
        for table in self.tables.iter_mut().flatten() {
            table.filter_map(|sample| renumbered[sample as usize]);
        }
    }

    fn name_new_services(&mut self) {
        let text = |number: u32| Text::clone(self.classifier.text(number));
        let service =
            |values: &Vec<Option<u32>>| Service(Arc::new(std::array::from_fn(|at| values.get(at)?.map(text))));
        let new = &self.classifier.services()[self.services.len()..];
        self.services.extend(new.iter().map(service));
    }

    /// Keeps a sample of each span that any table counts, and counts the requests and calls.
    fn add_samples(&mut self, batch: &mut Batch<'_>) {
        let codes = NanosCodes::get();
        let observed = batch.spans.iter().zip(batch.verdicts).zip(batch.observations);
        for (((span, verdict), observation), number) in observed.zip(&mut batch.samples) {
            let is_activity = verdict.may_be_request() || verdict.role == Role::Call;
            let is_counted =
                is_activity || verdict.call.is_some() || verdict.stands_for_call || verdict.failure.is_some();
            let Some(time) = observation.time.filter(|_| is_counted) else {
                continue;
            };
            let resource = self.resources[observation.resource as usize];
            let sample = *number.insert(self.samples.len() as u32);
            self.samples.push(Sample {
                span: Example {
                    start_unix_nanos: span.start_unix_nanos,
                    trace: observation.trace,
                    span: observation.span,
                    duration_nanos: span.duration_nanos,
                },
                weight: observation.weight,
                time,
                release: resource.release,
                bucket: bucket_of(codes, span.duration_nanos.cast_signed()),
                has_own_failure: verdict.has_own_failure(),
            });
            if verdict.may_be_request() {
                self.add_request(span, verdict, resource, sample);
            }
            if is_activity {
                let of_service = Key {
                    service: span.service,
                    detail: resource.release,
                    ..Key::default()
                };
                self.add(Breakdown::Errors, of_service, sample);
            }
            self.add_calls(span, verdict, sample);
        }
    }

    #[inline]
    fn add_request(&mut self, span: &Span, verdict: &SpanClassification, resource: Resource, sample: u32) {
        let kind = verdict.request_kind(span);
        let plain = Key {
            service: span.service,
            kind,
            ..Key::default()
        };
        let with_caller = Key {
            is_root: verdict.entry == Some(Entry::Root),
            other: verdict.caller,
            ..plain
        };
        let key = if is_incoming(kind) { plain } else { with_caller };
        self.add(Breakdown::Services, with_caller, sample);
        let of_operation = Key {
            name: verdict.operation.text,
            ..key
        };
        self.add(Breakdown::Operations, of_operation, sample);
        self.add(Breakdown::Slowest, of_operation, sample);
        self.add(
            Breakdown::Pods,
            Key {
                name: resource.pod,
                detail: resource.release,
                ..key
            },
            sample,
        );
    }

    #[inline]
    fn add_calls(&mut self, span: &Span, verdict: &SpanClassification, sample: u32) {
        if let Some(call) = verdict.call {
            let key = Key {
                service: span.service,
                peer: call.peer,
                name: call.name,
                detail: call.detail,
                other: call.other,
                has_links: call.peer == Peer::Consumed && span.has_links,
                has_failed_callee: verdict.failure == Some(Failure::Callee),
                ..Key::default()
            };
            self.add(Breakdown::Calls, key, sample);
        }
        if let Some(caller) = verdict.caller.filter(|_| verdict.stands_for_call) {
            self.add(
                Breakdown::Calls,
                Key {
                    service: caller,
                    other: Some(span.service),
                    ..Key::default()
                },
                sample,
            );
        }
    }

    /// A call without a statement takes that of the span which the classifier names.
    fn add_statements<E>(
        &mut self,
        batch: &Batch<'_>,
        read: &mut impl FnMut(&mut TextPass<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_call = |at: &usize| batch.verdicts[*at].role == Role::Call && batch.samples[*at].is_some();
        let calls = Vec::from_iter((0..batch.spans.len()).filter(is_call));
        let places = |at: usize| std::iter::once(at).chain(batch.verdicts[at].statement_at.map(|other| other as usize));
        let wanted = calls.iter().copied().flat_map(places);
        let texts = SpanTexts::read(StatementTexts::sources(), batch.spans.len(), wanted, read)?;
        let mut known = HashMap::new();
        for at in calls {
            let subject = places(at).find_map(|place| {
                *known.entry(texts.of(place)).or_insert_with_key(|numbers| {
                    let statement = texts.with(*numbers, |texts| StatementTexts::new(texts).fingerprint());
                    (!statement.is_empty()).then(|| self.statement_subject(&statement))
                })
            });
            let Some((subject, sample)) = subject.zip(batch.samples[at]) else {
                continue;
            };
            let call = batch.verdicts[at].call.filter(|call| call.peer == Peer::Database);
            let call = call.unwrap_or_default();
            let key = Key {
                service: batch.spans[at].service,
                peer: call.peer,
                name: call.name,
                detail: call.detail,
                subject,
                ..Key::default()
            };
            self.add(Breakdown::Statements, key, sample);
        }
        Ok(())
    }

    fn statement_subject(&mut self, statement: &str) -> u32 {
        let subject = Subject {
            text: self.subjects.fingerprint(statement),
            statement_id: fingerprint::id(statement),
            ..Subject::default()
        };
        self.subjects.number(subject)
    }

    fn add_errors<E>(
        &mut self,
        batch: &Batch<'_>,
        read: &mut impl FnMut(&mut TextPass<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let may_tell = |at: &usize| batch.verdicts[*at].may_tell_error();
        let telling = (0..batch.spans.len()).filter(may_tell);
        let texts = SpanTexts::read(ErrorTexts::sources(), batch.spans.len(), telling, read)?;
        let mut known = HashMap::new();
        let mut end = 0;
        for spans in batch.spans.chunk_by(|one, next| one.trace == next.trace) {
            let positions = end..end + spans.len();
            end = positions.end;
            if !positions.clone().any(|at| may_tell(&at)) {
                continue;
            }
            let mut errors = vec![Error::default(); spans.len()];
            for at in positions.clone().filter(may_tell) {
                let describe = |numbers: &_| texts.with(*numbers, |texts| self.error(&ErrorTexts::new(texts)));
                errors[at - positions.start] = *known.entry(texts.of(at)).or_insert_with_key(describe);
            }
            let trace = FailedTrace {
                first: positions.start as u32,
                spans,
                verdicts: &batch.verdicts[positions.clone()],
                errors: &errors,
            };
            for occurrence in trace.occurrences() {
                let at = positions.start + occurrence.span;
                let Some(sample) = batch.samples[at] else { continue };
                let subject = Subject {
                    span_name: self.pattern_of(occurrence.subject.span_name),
                    ..occurrence.subject
                };
                let key = Key {
                    subject: self.subjects.number(subject),
                    ..occurrence.key
                };
                self.add(Breakdown::Errors, key, sample);
            }
        }
        Ok(())
    }

    fn error(&mut self, texts: &ErrorTexts<'_>) -> Error {
        Error {
            text: self.subjects.fingerprint(&texts.fingerprint()),
            reason: Reason::of(texts),
        }
    }

    /// Names are always folded here, and not only their excess, because an error's id must not depend on other spans.
    fn pattern_of(&mut self, name: u32) -> u32 {
        let pattern = conventions::name_pattern(self.classifier.text(name));
        pattern.map_or(name, |pattern| {
            self.classifier.number(ValueRef::String(pattern.as_bytes()))
        })
    }

    #[inline]
    fn add(&mut self, breakdown: Breakdown, key: NumberedKey, sample: u32) {
        if let Some(table) = &mut self.tables[breakdown as usize] {
            table.push(key, sample);
        }
    }

    /// All tables.
    pub fn counts(&self) -> Counts {
        Counts {
            tables: Breakdown::ALL.map(|breakdown| self.table(breakdown, |_| true)),
            is_lossy: self.is_lossy,
            rules: Some(self.classifier.rules().id().with_grouping()),
            ..Counts::default()
        }
    }

    /// The series of one table that `is_wanted` accepts.
    pub fn table(&self, breakdown: Breakdown, is_wanted: impl Fn(Labels<'_>) -> bool) -> Table {
        let Some(grouping) = &self.tables[breakdown as usize] else {
            return Table::default();
        };
        let (groups, mut numbers) = grouping.grouped(|key| {
            is_wanted(Labels::new(
                &self.services[key.service as usize],
                key.other.map(|other| &self.services[other as usize]),
                self.classifier.text(key.name),
                self.classifier.text(key.detail),
            ))
        });
        let mut groups = Vec::from_iter(groups.into_iter().map(|(key, range)| (self.named(key), range)));
        groups.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let sample = |number: &u32| &self.samples[*number as usize];
        let mut sum = Accumulator::new();
        let mut keys = Vec::new();
        let mut cells = TableCells::default();
        for (key, range) in groups {
            let numbers = &mut numbers[range];
            numbers.sort_unstable_by_key(|number| sample(number).time);
            for run in numbers.chunk_by(|one, next| sample(one).time == sample(next).time) {
                for number in run {
                    self.add_to_cell(&mut sum, sample(number), breakdown, &key);
                }
                let time = sample(&run[0]).time;
                cells.push(keys.len() as u32, time, |out| sum.drain(|tally| tally.pack(out)));
            }
            keys.push(key);
        }
        Table {
            keys,
            cells,
            resolution: 0,
        }
    }

    fn named(&self, key: NumberedKey) -> Key {
        let text = |number: u32| Text::clone(self.classifier.text(number));
        Key {
            service: self.services[key.service as usize].clone(),
            name: text(key.name),
            detail: text(key.detail),
            kind: key.kind,
            is_root: key.is_root,
            is_orphan: key.is_orphan,
            peer: key.peer,
            other: key.other.map(|other| self.services[other as usize].clone()),
            has_links: key.has_links,
            has_failed_callee: key.has_failed_callee,
            subject: self.subjects.named(key.subject, text).map(Arc::new),
        }
    }

    #[inline]
    fn add_to_cell(&self, sum: &mut Accumulator, sample: &Sample, breakdown: Breakdown, key: &Key) {
        let Sample { span, weight, .. } = *sample;
        let details = match breakdown {
            Breakdown::Errors if key.subject.is_none() => Details::of_activity(span.start_unix_nanos),
            Breakdown::Errors => Details::of_error(span, Text::clone(self.classifier.text(sample.release))),
            Breakdown::Slowest => Details::of_request(span),
            Breakdown::Statements => Details::of_statement(span, weight),
            Breakdown::Services | Breakdown::Operations | Breakdown::Pods | Breakdown::Calls => {
                return sum.add_span(sample.bucket, sample.has_own_failure, weight);
            }
        };
        match breakdown {
            Breakdown::Statements => sum.add_span(sample.bucket, sample.has_own_failure, weight),
            _ => sum.add_span(0, key.subject.is_some(), weight),
        }
        sum.add_details(&details);
    }
}
