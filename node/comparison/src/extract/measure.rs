//! Reduces the spans of each request to its calls and times.

use hashbrown::HashMap;
use model::Scope;
use query::Result;
use query::source::{ColumnRef, Expected};
use query::trace_reader::{NONE, TreeNode};
use query::value::Static;

use super::{Extraction, Grain};
use crate::critical_path::{CriticalPath, Interval, OnPath};
use crate::facts::{Dictionary, Fact, Measure, text};

pub(super) const SERVER: u64 = 2;
const CLIENT: u64 = 3;
pub(super) const PRODUCER: u64 = 4;
pub(super) const CONSUMER: u64 = 5;
pub(super) const STATUS_ERROR: u64 = 2;

pub(super) fn is_call(kind: u64) -> bool {
    matches!(kind, CLIENT | PRODUCER)
}

/// The columns of service and span name, followed by `more`.
pub(super) fn columns(more: impl IntoIterator<Item = ColumnRef>) -> Vec<ColumnRef> {
    let service = ColumnRef::Attribute(Scope::Resource, "service.name".into());
    [service, ColumnRef::Name].into_iter().chain(more).collect()
}

pub(super) fn of_span(key: &str) -> ColumnRef {
    ColumnRef::Attribute(Scope::Span, key.into())
}

/// The attributes that name the target of a call.
pub(super) fn target_columns() -> impl Iterator<Item = ColumnRef> {
    use conventions::{DATABASE, PEER, QUEUE, RPC_SERVICE};
    [&PEER[..], &QUEUE, &DATABASE, &RPC_SERVICE]
        .concat()
        .into_iter()
        .map(of_span)
}

/// From the values of [`target_columns`]; empty if they name none.
pub(super) fn target(values: &[Static]) -> String {
    let name = |value| conventions::peer_name(&text(value)).map(str::to_owned);
    values.iter().find_map(name).unwrap_or_default()
}

/// The facts to which spans of one service, name, target and callee contribute.
#[derive(Clone, Copy)]
struct SpanFacts {
    own_time: u32,
    call_time: u32,
    calls: u32,
    retries: u32,
    transit: u32,
    route: u32,
    is_generic: bool,
}

impl SpanFacts {
    /// `values` are of service, name and [`target_columns`]. `callee` is the service of the span's remote child, if any.
    fn new(values: &[Static], callee: &str, grain: Grain, facts: &mut Dictionary<Fact>) -> Self {
        let service = match grain {
            Grain::Trace => text(&values[0]),
            Grain::Rollout | Grain::Service => String::new(),
        };
        let own = Fact::new(Measure::Time, &service, &text(&values[1]), "");
        let target = Some(target(&values[2..])).filter(|target| !target.is_empty());
        let call = Fact {
            detail: target.unwrap_or_else(|| callee.to_owned()),
            ..own.with(Measure::Calls)
        };
        Self {
            own_time: facts.intern(&own),
            call_time: facts.intern(&call.with(Measure::Time)),
            retries: facts.intern(&call.with(Measure::Retries)),
            calls: facts.intern(&call),
            transit: facts.intern(&Fact::new(Measure::Transit, callee, &own.name, &service)),
            route: facts.intern(&own.with(Measure::Route)),
            is_generic: conventions::is_generic_name(&own.name),
        }
    }
}

/// Accumulates the values of one request at a time, with one entry per fact.
pub(super) struct Sums {
    pub(super) values: Vec<(u32, f32)>,
    /// Where the current request begins.
    pub(super) from: usize,
    /// By fact: its last position in `values`, plus one.
    ends: Vec<usize>,
}

impl Sums {
    pub(super) fn new() -> Self {
        Self {
            values: Vec::new(),
            from: 0,
            ends: Vec::new(),
        }
    }

    pub(super) fn of(&mut self, fact: u32) -> &mut f32 {
        if self.ends.len() <= fact as usize {
            self.ends.resize(fact as usize + 1, 0);
        }
        let end = &mut self.ends[fact as usize];
        if *end <= self.from {
            self.values.push((fact, 0.0));
            *end = self.values.len();
        }
        &mut self.values[*end - 1].1
    }
}

/// The part of a span in another pod's work.
#[derive(Clone, Copy, Default)]
struct Callee {
    /// The resource of its first remote child.
    resource: Option<u32>,
    /// The time of its remote children on the path.
    nanos: u64,
}

impl Extraction<'_> {
    /// Fills in the values of all requests.
    pub(super) fn measure(&mut self, grain: Grain) -> Result<()> {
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
        self.chunk.expect(&Expected {
            columns: target_columns()
                .chain([ColumnRef::Duration, ColumnRef::Status])
                .collect(),
            ..Expected::default()
        })?;
        let durations = self.reader.numbers(&ColumnRef::Duration)?;
        let statuses = self.reader.numbers(&ColumnRef::Status)?;
        let groups = self.reader.group(&columns(target_columns()), &rows)?;
        let mut binary = self.errors(&statuses, &groups, grain)?;
        self.add_routes(&groups, &mut binary)?;
        match grain {
            Grain::Trace => self.add_attributes(&rows, &request_of_row, &mut binary)?,
            Grain::Service => self.add_places(&mut binary)?,
            Grain::Rollout => {}
        }

        let mut requests = std::mem::take(&mut self.found.requests);
        let [duration, awaited, own_total, transit_in, weight] = [
            Measure::Duration,
            Measure::Awaited,
            Measure::Own,
            Measure::Transit,
            Measure::Weight,
        ]
        .map(|measure| requests.facts.intern(&Fact::of_request(measure)));
        let (mut of_group, mut with_callee) = (vec![None; groups.values.len()], HashMap::new());
        let mut facts_of = |row: u32, callee: Option<u32>| {
            let group = groups.of_row[row as usize] as usize;
            let mut new = |callee| SpanFacts::new(&groups.values[group], callee, grain, &mut requests.facts);
            match callee {
                None => *of_group[group].get_or_insert_with(|| new("")),
                Some(resource) => *with_callee
                    .entry((group, resource))
                    .or_insert_with(|| new(&self.pods[resource as usize].1.service)),
            }
        };
        let (mut sums, mut path, mut callees) = (Sums::new(), CriticalPath::default(), Vec::new());
        // The calls whose latest attempt in this request has failed.
        let mut failed = Vec::new();
        // By the first row of a request: the part of it that the trace waited for. Callers are measured first.
        let mut weights = HashMap::new();
        for (at, (request, extent)) in requests.rows.iter_mut().zip(&self.extents).enumerate() {
            let spans = &self.spans[extent.clone()];
            let first = spans[0].row;
            let times = self.critical_path(spans, &durations, grain, &mut path);
            self.find_callees(spans, times, &mut callees);
            sums.from = sums.values.len();
            failed.clear();
            *sums.of(duration) = millis(durations[first as usize]);
            binary[at].iter().for_each(|fact| *sums.of(*fact) = 1.0);
            if let Some(call) = self.calls[at] {
                *sums.of(transit_in) = millis(durations[call as usize].saturating_sub(durations[first as usize]));
            }
            let (own_weight, is_generic) = (weights.remove(&first).unwrap_or(1.0), facts_of(first, None).is_generic);
            if grain == Grain::Service {
                *sums.of(weight) = own_weight;
            }
            for ((span, time), callee) in spans.iter().zip(times).zip(&callees) {
                let row = span.row as usize;
                if grain != Grain::Trace && self.pod(span.row).0 != self.pod(first).0 {
                    if grain == Grain::Service {
                        weights.insert(span.row, own_weight * part(time.whole, durations[row]));
                    }
                    let facts = facts_of(span.row, Some(self.resources[row]));
                    if is_generic {
                        *sums.of(facts.route) = 1.0;
                    }
                    // A caller without client spans: the callee's span stands for the call.
                    if !is_call(self.kinds[spans[span.parent as usize].row as usize]) {
                        *sums.of(facts.calls) += 1.0;
                        if grain == Grain::Rollout {
                            *sums.of(facts.call_time) += millis(time.whole);
                        }
                    }
                    continue;
                }
                let (facts, own) = (facts_of(span.row, callee.resource), millis(time.own));
                let is_link = is_call(self.kinds[row]) && callee.resource.is_some();
                // A time of 0 is recorded too, so that a span off the critical path is not mistaken for a new span.
                match (grain, is_link) {
                    (_, false) if is_call(self.kinds[row]) => *sums.of(facts.call_time) += own,
                    (_, false) => *sums.of(facts.own_time) += own,
                    (Grain::Rollout, true) => {
                        *sums.of(facts.call_time) += own + millis(callee.nanos);
                        *sums.of(facts.transit) += own;
                    }
                    (Grain::Trace, true) => *sums.of(facts.transit) += own,
                    // The callee's request has the link's time.
                    (Grain::Service, true) => {}
                }
                if grain == Grain::Service && !is_link {
                    *sums.of(own_total) += own;
                }
                if is_call(self.kinds[row]) {
                    *sums.of(facts.calls) += 1.0;
                    if grain == Grain::Rollout && time.whole > durations[row] / 2 {
                        *sums.of(awaited) += 1.0;
                    }
                    if let Some(position) = failed.iter().position(|calls| *calls == facts.calls) {
                        failed.swap_remove(position);
                        *sums.of(facts.retries) += 1.0;
                    }
                    if statuses[row] == STATUS_ERROR && failed.len() < crate::table::FACTS_MAX {
                        failed.push(facts.calls);
                    }
                }
            }
            request.values = sums.from..sums.values.len();
        }
        requests.values = sums.values;
        self.found.requests = requests;
        Ok(())
    }

    /// Whether a span was timed by another clock than its parent.
    pub(super) fn is_remote(&self, row: u32, parent: u32) -> bool {
        self.pod(row).0 != self.pod(parent).0
    }

    /// Whether a span handles a message, for which its parent does not wait.
    pub(super) fn is_detached(&self, row: u32, parent: u32) -> bool {
        self.kinds[row as usize] == CONSUMER || (self.kinds[parent as usize] == PRODUCER && self.is_remote(row, parent))
    }

    fn critical_path<'p>(
        &self,
        spans: &[TreeNode],
        durations: &[u64],
        grain: Grain,
        path: &'p mut CriticalPath,
    ) -> &'p [OnPath] {
        path.spans.clear();
        path.spans.extend(spans.iter().map(|span| {
            let (row, parent) = (span.row as usize, spans.get(span.parent as usize));
            let begins_path =
                grain == Grain::Trace && parent.is_some_and(|parent| self.is_detached(span.row, parent.row));
            // Without names of pods, a server span may be of another host too.
            let is_remote = |parent: &TreeNode| self.is_remote(span.row, parent.row) || self.kinds[row] == SERVER;
            Interval {
                parent: if begins_path { NONE } else { span.parent },
                start: self.starts[row],
                end: self.starts[row].saturating_add(durations[row]),
                is_remote: parent.is_some_and(is_remote),
                is_call: is_call(self.kinds[row]),
            }
        }));
        path.times()
    }

    /// Replaces `callees` by one entry for each span.
    fn find_callees(&self, spans: &[TreeNode], times: &[OnPath], callees: &mut Vec<Callee>) {
        callees.clear();
        callees.resize(spans.len(), Callee::default());
        for (span, time) in spans.iter().zip(times) {
            if let Some(parent) = spans.get(span.parent as usize)
                && self.is_remote(span.row, parent.row)
                && !self.is_detached(span.row, parent.row)
            {
                let callee = &mut callees[span.parent as usize];
                callee.resource.get_or_insert(self.resources[span.row as usize]);
                callee.nanos += time.whole;
            }
        }
    }
}

fn millis(nanos: u64) -> f32 {
    nanos as f32 / 1e6
}

/// `nanos` as a share of `whole`; 1 of no time at all.
fn part(nanos: u64, whole: u64) -> f32 {
    if whole == 0 { 1.0 } else { nanos as f32 / whole as f32 }
}
