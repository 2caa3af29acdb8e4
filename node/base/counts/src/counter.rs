//! Counts the classifier's verdicts, for the block writer and for scans alike.
//!
//! Keys are made of the classifier's numbers until the counter is finished, so a span costs a few hashes of integers.

use std::sync::Arc;

use classifier::{Classifier, Entry, Failure, Peer, Span, Verdict};
use model::ValueRef;
use model::log_buckets::NanosCodes;

use crate::definitions::{POD, SERVICE_KEYS, is_incoming};
use crate::key::{Key, Service, Text};
use crate::table::{Cells, Table};
use crate::tally::{Accumulator, bucket_of};
use crate::{Breakdown, Counts, Grouping};

/// A span's resource, time step and sampling weight.
#[derive(Debug, Clone, Copy, Default)]
pub struct Observation {
    /// From [`Counter::resource`].
    pub resource: u32,
    /// The unix minute or the step of its start. `None` for a span that still runs, or lies outside of a query's range.
    pub time: Option<u32>,
    /// In the fixed point of [`model::weight`].
    pub weight: u64,
}

#[derive(Debug, Clone, Copy)]
struct Resource {
    service: u32,
    pod: u32,
    release: u32,
}

#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    weight: u64,
    time: u32,
    bucket: u16,
    has_failed: bool,
}

/// Takes 20 bytes for each span and table that it counts in, until it is finished.
#[derive(Debug)]
pub struct Counter {
    pub classifier: Classifier,
    resources: Vec<Resource>,
    /// `None` for a table that is not wanted.
    samples: [Option<Samples>; 4],
    is_lossy: bool,
}

type Samples = Grouping<Key<u32, u32>, Sample>;

impl Counter {
    pub fn new(classifier: Classifier, breakdowns: &[Breakdown]) -> Self {
        Self {
            classifier,
            resources: Vec::new(),
            samples: Breakdown::ALL.map(|breakdown| breakdowns.contains(&breakdown).then(Samples::default)),
            is_lossy: false,
        }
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
        self.resources.push(Resource {
            pod: first_text(&rest[..POD.len()]),
            release: first_text(&rest[POD.len()..]),
            service: classifier.service(of_service),
        });
        self.resources.len() as u32 - 1
    }

    /// The [`Span::service`] of a resource.
    #[inline]
    pub fn service_of(&self, resource: u32) -> u32 {
        self.resources[resource as usize].service
    }

    /// Classifies and counts the spans of some traces, each of which has an observation.
    pub fn count(&mut self, spans: &[Span], observations: &[Observation]) {
        let codes = NanosCodes::get();
        let verdicts = self.classifier.classify(spans);
        for ((span, verdict), observation) in spans.iter().zip(&verdicts).zip(observations) {
            let is_counted = verdict.may_be_request() || verdict.call.is_some() || verdict.stands_for_call;
            let Some(time) = observation.time.filter(|_| is_counted) else {
                continue;
            };
            let sample = Sample {
                weight: observation.weight,
                time,
                bucket: bucket_of(codes, span.duration_nanos.cast_signed()),
                has_failed: verdict.has_own_failure(),
            };
            if verdict.may_be_request() {
                self.add_request(span, verdict, self.resources[observation.resource as usize], sample);
            }
            self.add_calls(span, verdict, sample);
        }
    }

    #[inline]
    fn add_request(&mut self, span: &Span, verdict: &Verdict, resource: Resource, sample: Sample) {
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
        self.add(
            Breakdown::Operations,
            Key {
                name: verdict.operation.text,
                ..key
            },
            sample,
        );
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
    fn add_calls(&mut self, span: &Span, verdict: &Verdict, sample: Sample) {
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

    #[inline]
    fn add(&mut self, breakdown: Breakdown, key: Key<u32, u32>, sample: Sample) {
        if let Some(samples) = &mut self.samples[breakdown as usize] {
            samples.push(key, sample);
        }
    }

    pub fn finish(self) -> Counts {
        let text = |number: u32| Text::clone(self.classifier.text(number));
        let service =
            |values: &Vec<Option<u32>>| Service(Arc::new(std::array::from_fn(|at| values.get(at)?.map(text))));
        let services = Vec::from_iter(self.classifier.services().iter().map(service));
        let named = |key: Key<u32, u32>| Key {
            service: services[key.service as usize].clone(),
            name: text(key.name),
            detail: text(key.detail),
            kind: key.kind,
            is_root: key.is_root,
            is_orphan: key.is_orphan,
            peer: key.peer,
            other: key.other.map(|other| services[other as usize].clone()),
            has_links: key.has_links,
            has_failed_callee: key.has_failed_callee,
        };
        Counts {
            tables: self.samples.map(|samples| table_of(samples.unwrap_or_default(), named)),
            is_lossy: self.is_lossy,
            rules: Some(self.classifier.rules().id()),
        }
    }
}

fn table_of(samples: Samples, named: impl Fn(Key<u32, u32>) -> Key) -> Table {
    let (groups, mut samples) = samples.finish();
    let mut groups = Vec::from_iter(groups.into_iter().map(|(key, range)| (named(key), range)));
    groups.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    let mut sum = Accumulator::new();
    let mut keys = Vec::new();
    let mut cells = Cells::default();
    for (key, range) in groups {
        let samples = &mut samples[range];
        samples.sort_unstable_by_key(|sample| sample.time);
        for run in samples.chunk_by(|a, b| a.time == b.time) {
            run.iter()
                .for_each(|sample| sum.add_span(sample.bucket, sample.has_failed, sample.weight));
            cells.push(keys.len() as u32, run[0].time, |out| sum.drain(|tally| tally.pack(out)));
        }
        keys.push(key);
    }
    Table {
        keys,
        cells,
        resolution: 0,
    }
}
