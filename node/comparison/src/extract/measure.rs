//! Reduces the spans of each request to its facts.

use std::net::IpAddr;

use model::Scope;
use query::Result;
use query::field::Field;
use query::source::{ColumnRef, Expected};
use query::trace_reader::NONE;
use query::value::Static;

use super::Extraction;
use crate::critical_path::{CriticalPath, Interval};
use crate::facts::{Dictionary, Fact, Measure, TEXT_BYTES_MAX, first_text, text};

/// The first of these attributes that is present names the target of a call.
const TARGET_KEYS: [&str; 6] = [
    "service.peer.name",
    "peer.service",
    "server.address",
    "messaging.destination.name",
    "db.system.name",
    "db.system",
];
/// The maximum number of span attributes, and of resource attributes, that a selection reads in one chunk.
const KEYS_MAX: usize = 200;
/// An attribute with more distinct values in one chunk is treated as an id and skipped.
const VALUES_MAX: usize = 256;

const CLIENT: u64 = 3;
const PRODUCER: u64 = 4;
const CONSUMER: u64 = 5;
const STATUS_ERROR: u64 = 2;

/// The facts to which spans of one service, name and target contribute.
struct SpanFacts {
    own_time: u32,
    call_time: u32,
    calls: u32,
    retries: u32,
}

impl SpanFacts {
    /// From the values of service, name and [`TARGET_KEYS`].
    fn new(values: &[Static], with_service: bool, facts: &mut Dictionary<Fact>) -> Self {
        // An IP address names a pod that the caller happens to be connected to.
        let mut targets = values[2..].iter().map(text);
        let target = targets.find(|target| !target.is_empty() && target.parse::<IpAddr>().is_err());
        let call = fact(Measure::Calls, values, with_service, target.unwrap_or_default());
        Self {
            own_time: facts.intern(&fact(Measure::Time, values, with_service, String::new())),
            call_time: facts.intern(&call.with(Measure::Time)),
            retries: facts.intern(&call.with(Measure::Retries)),
            calls: facts.intern(&call),
        }
    }
}

fn fact(measure: Measure, values: &[Static], with_service: bool, detail: String) -> Fact {
    let service = if with_service { text(&values[0]) } else { String::new() };
    Fact {
        measure,
        service,
        name: text(&values[1]),
        detail,
    }
}

/// The columns of service and span name, followed by `more`.
fn columns(more: impl IntoIterator<Item = ColumnRef>) -> Vec<ColumnRef> {
    let service = ColumnRef::Attribute(Scope::Resource, "service.name".into());
    [service, ColumnRef::Name].into_iter().chain(more).collect()
}

fn of_span(key: &str) -> ColumnRef {
    ColumnRef::Attribute(Scope::Span, key.into())
}

/// Accumulates the values of one request at a time, with one entry per fact.
struct Sums<'a> {
    values: &'a mut Vec<(u32, f32)>,
    /// Where the current request begins.
    from: usize,
    /// By fact: its last position in `values`, plus one.
    ends: Vec<usize>,
}

impl Sums<'_> {
    fn of(&mut self, fact: u32) -> &mut f32 {
        let end = &mut self.ends[fact as usize];
        if *end <= self.from {
            self.values.push((fact, 0.0));
            *end = self.values.len();
        }
        &mut self.values[*end - 1].1
    }
}

impl Extraction<'_> {
    /// With `is_whole_trace`, facts include their service, attributes become facts, and each consumer span begins its
    /// own critical path.
    pub(super) fn measure(&mut self, is_whole_trace: bool) -> Result<()> {
        if self.spans.is_empty() {
            return Ok(());
        }
        let mut request_of_row = vec![NONE; self.starts.len()];
        for (request, extent) in (0..).zip(&self.extents) {
            self.spans[extent.clone()]
                .iter()
                .for_each(|span| request_of_row[span.row as usize] = request);
        }
        let rows: Vec<u32> = (0..)
            .zip(&request_of_row)
            .filter(|(_, request)| **request != NONE)
            .map(|(row, _)| row)
            .collect();
        let mut expected = TARGET_KEYS.map(of_span).to_vec();
        expected.extend([ColumnRef::Duration, ColumnRef::Status]);
        self.chunk.expect(&Expected {
            columns: expected,
            ..Expected::default()
        })?;
        let durations = self.reader.numbers(&ColumnRef::Duration)?;
        let statuses = self.reader.numbers(&ColumnRef::Status)?;
        let mut binary = self.errors(&statuses, is_whole_trace)?;
        if is_whole_trace {
            self.add_attributes(&rows, &request_of_row, &mut binary)?;
        }
        let groups = self.reader.group(&columns(TARGET_KEYS.map(of_span)), &rows)?;
        let requests = &mut self.found.requests;
        let by_group = groups
            .values
            .iter()
            .map(|values| SpanFacts::new(values, is_whole_trace, &mut requests.facts));
        let by_group: Vec<SpanFacts> = by_group.collect();
        let duration = requests.facts.intern(&Fact::of_request(Measure::Duration));
        let awaited = requests.facts.intern(&Fact::of_request(Measure::Awaited));

        let mut sums = Sums {
            values: &mut requests.values,
            from: 0,
            ends: vec![0; requests.facts.entries.len()],
        };
        // For each `Calls` fact: the request in which the latest such call failed.
        let mut failed_in = vec![None; sums.ends.len()];
        let mut path = CriticalPath::default();
        for (at, (request, extent)) in requests.rows.iter_mut().zip(&self.extents).enumerate() {
            let spans = &self.spans[extent.clone()];
            path.spans.clear();
            path.spans.extend(spans.iter().map(|span| {
                let row = span.row as usize;
                let parent = if is_whole_trace && self.kinds[row] == CONSUMER {
                    NONE
                } else {
                    span.parent
                };
                Interval {
                    parent,
                    start: self.starts[row],
                    end: self.starts[row].saturating_add(durations[row]),
                }
            }));
            sums.from = sums.values.len();
            *sums.of(duration) = millis(durations[spans[0].row as usize]);
            binary[at].iter().for_each(|fact| *sums.of(*fact) = 1.0);
            for (span, own) in spans.iter().zip(path.own_times()) {
                let row = span.row as usize;
                let facts = &by_group[groups.of_row[row] as usize];
                let is_call = matches!(self.kinds[row], CLIENT | PRODUCER);
                // A time of 0 is recorded too, so that a span off the critical path is not mistaken for a new span.
                *sums.of(if is_call { facts.call_time } else { facts.own_time }) += millis(*own);
                if is_call {
                    *sums.of(facts.calls) += 1.0;
                    if *own > 0 && !is_whole_trace {
                        *sums.of(awaited) += 1.0;
                    }
                    let failed = (statuses[row] == STATUS_ERROR).then_some(at);
                    if std::mem::replace(&mut failed_in[facts.calls as usize], failed) == Some(at) {
                        *sums.of(facts.retries) += 1.0;
                    }
                }
            }
            request.values = sums.from..sums.values.len();
        }
        Ok(())
    }

    /// By request: the `Failed` fact, and an `Error` fact for each span where an error originated. Ancestors that only
    /// propagate an error are left out.
    fn errors(&mut self, statuses: &[u64], with_service: bool) -> Result<Vec<Vec<u32>>> {
        let facts = &mut self.found.requests.facts;
        let failed = facts.intern(&Fact::of_request(Measure::Failed));
        let mut by_request = vec![Vec::new(); self.extents.len()];
        let (mut origins, mut has_error_below) = (Vec::new(), vec![false; statuses.len()]);
        for (request, extent) in self.extents.iter().enumerate() {
            let spans = &self.spans[extent.clone()];
            for span in spans.iter().rev() {
                let has_failed = statuses[span.row as usize] == STATUS_ERROR;
                let is_passed_on = has_error_below[span.row as usize];
                if has_failed && !is_passed_on {
                    origins.push((span.row, request));
                }
                if let Some(parent) = spans.get(span.parent as usize) {
                    has_error_below[parent.row as usize] |= has_failed || is_passed_on;
                }
            }
            if statuses[spans[0].row as usize] == STATUS_ERROR {
                by_request[request].push(failed);
            }
        }
        origins.sort_unstable();
        let rows: Vec<u32> = origins.iter().map(|(row, _)| *row).collect();
        let described = [
            ColumnRef::StatusMessage,
            of_span("error.type"),
            of_span("exception.type"),
        ];
        let mut groups = self.reader.group(&columns(described.clone()), &rows)?;
        // Events hold large stack traces, so they are read only if a span has no attribute for its error type.
        let is_named: Vec<bool> = groups
            .values
            .iter()
            .map(|values| !first_text(&values[3..]).is_empty())
            .collect();
        if !rows.iter().all(|row| is_named[groups.of_row[*row as usize] as usize]) {
            let of_event = ColumnRef::Attribute(Scope::Event, "exception.type".into());
            groups = self
                .reader
                .group(&columns(described.into_iter().chain([of_event])), &rows)?;
        }
        let error = |values: &Vec<Static>| {
            let (class, message) = (first_text(&values[3..]), without_numbers(&text(&values[2])));
            let detail = match class.is_empty() || message.is_empty() {
                true => class + &message,
                false => format!("{class}: {message}"),
            };
            facts.intern(&fact(Measure::Error, values, with_service, detail))
        };
        let errors: Vec<u32> = groups.values.iter().map(error).collect();
        for (row, request) in origins {
            by_request[request].push(errors[groups.of_row[row as usize] as usize]);
        }
        Ok(by_request)
    }

    fn add_attributes(&mut self, rows: &[u32], request_of_row: &[u32], by_request: &mut [Vec<u32>]) -> Result<()> {
        let mut found = Vec::new();
        for scope in [Scope::Resource, Scope::Span] {
            let keys = self.chunk.attribute_key_list(scope)?;
            let columns = keys
                .iter()
                .take(KEYS_MAX)
                .map(|key| ColumnRef::Attribute(scope, key.clone()));
            let expected = Expected {
                columns: columns.collect(),
                ..Expected::default()
            };
            self.chunk.expect(&expected)?;
            for (at, key) in keys.iter().enumerate().filter(|(_, key)| !key.starts_with("thread.")) {
                found.clear();
                let mut note = |row: u32, code: u32| {
                    let pair = (request_of_row[row as usize], code);
                    if found.last() != Some(&pair) {
                        found.push(pair);
                    }
                };
                let values = expected
                    .columns
                    .get(at)
                    .map(|column| self.reader.values(column, rows, &mut note));
                let name = Field::attribute(Some(scope), key).to_string();
                let Some(values) = values.transpose()?.filter(|values| values.len() <= VALUES_MAX) else {
                    self.found.skipped_keys.push(name);
                    continue;
                };
                let fact = |value: &Static| {
                    let detail = value.to_string();
                    let is_plain = matches!(value, Static::Str(_) | Static::Int(_) | Static::Bool(_))
                        && detail.len() <= TEXT_BYTES_MAX;
                    let fact = Fact {
                        measure: Measure::Attribute,
                        service: String::new(),
                        name: name.clone(),
                        detail,
                    };
                    is_plain.then(|| self.found.requests.facts.intern(&fact))
                };
                let facts: Vec<Option<u32>> = values.iter().map(fact).collect();
                for (request, code) in &found {
                    if let Some(fact) = facts[*code as usize] {
                        by_request[*request as usize].push(fact);
                    }
                }
            }
        }
        Ok(())
    }
}

fn millis(nanos: u64) -> f32 {
    nanos as f32 / 1e6
}

/// The start of a message, with `#` for every word that has a digit, so that numbers and ids do not make errors differ.
fn without_numbers(message: &str) -> String {
    /// Well below [`TEXT_BYTES_MAX`], because at that cut the length of an id would shift the end of the message.
    const CHARS_MAX: usize = 100;
    let is_separator = |c: char| !c.is_alphanumeric() && c != '-' && c != '_';
    let pieces = message.split_inclusive(is_separator).flat_map(|piece| {
        let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
        let has_digit = word.bytes().any(|byte| byte.is_ascii_digit());
        [if has_digit { "#" } else { word }, separator]
    });
    pieces.flat_map(str::chars).take(CHARS_MAX).collect()
}
