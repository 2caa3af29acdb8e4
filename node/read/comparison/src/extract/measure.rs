//! Reduces the spans of each request to its calls and times.

use hashbrown::HashMap;
use model::Scope;
use query::Result;
use query::source::{ColumnRef, Expected};
use query::trace_reader::{NONE, TreeNode};
use query::value::Static;

use super::targets::{Target, target_columns};
use super::{Extraction, Grain};
use crate::critical_path::{CriticalPath, Interval, OnPath};
use crate::facts::{Dictionary, Fact, Measure, text};
use crate::templates::without_literals;

pub(super) const SERVER: u64 = 2;
pub(super) const CLIENT: u64 = 3;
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

/// The statement among the values of [`conventions::STATEMENT`], without its literals; empty if there is none.
pub(super) fn statement(values: &[Static]) -> String {
    let found = values.iter().find_map(|value| match value {
        Static::Str(text) => Some(without_literals(text)),
        _ => None,
    });
    found.unwrap_or_default()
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
    /// `RoundTrip` and `Failure`, or twice `Sent`. Only for the calls of a service.
    outcomes: Option<[u32; 2]>,
    is_generic: bool,
}

impl SpanFacts {
    /// `values` begin with service and name. `callee` is the service of the span's remote child, if any.
    fn new(
        values: &[Static],
        target: &Target,
        (kind, callee): (u64, &str),
        grain: Grain,
        facts: &mut Dictionary<Fact>,
    ) -> Self {
        let service = match grain {
            Grain::Trace => text(&values[0]),
            Grain::Rollout | Grain::Service => String::new(),
        };
        let own = Fact::new(Measure::Time, &service, &text(&values[1]), "");
        // "What changed?" later finds the service at each address.
        let peers = match grain {
            Grain::Service => [callee, &target.address],
            Grain::Rollout | Grain::Trace => [&target.name, callee],
        };
        let call = Fact::new(
            Measure::Calls,
            &service,
            &own.name,
            peers[usize::from(peers[0].is_empty())],
        );
        let outcomes = match (grain, kind) {
            (Grain::Service, CLIENT) => Some([
                Fact::new(Measure::RoundTrip, target.kind, &own.name, &call.detail),
                Fact::new(Measure::Failure, &call.detail, &own.name, &target.address),
            ]),
            (Grain::Service, PRODUCER) => Some([(); 2].map(|()| Fact::new(Measure::Sent, "", "", &target.queue))),
            _ => None,
        };
        Self {
            own_time: facts.intern(&own),
            call_time: facts.intern(&call.with(Measure::Time)),
            retries: facts.intern(&call.with(Measure::Retries)),
            calls: facts.intern(&call),
            transit: facts.intern(&Fact::new(Measure::Transit, callee, &own.name, &service)),
            route: facts.intern(&own.with(Measure::Route)),
            outcomes: outcomes.map(|outcomes| outcomes.map(|fact| facts.intern(&fact))),
            is_generic: conventions::is_generic_name(&own.name),
        }
    }
}

/// Accumulates the values of one request at a time, with one entry per fact.
pub(crate) struct Sums {
    pub(crate) values: Vec<(u32, f32)>,
    /// Where the current request begins.
    pub(crate) from: usize,
    /// By fact: its last position in `values`, plus one.
    ends: Vec<usize>,
}

impl Sums {
    pub(crate) fn new() -> Self {
        Self {
            values: Vec::new(),
            from: 0,
            ends: Vec::new(),
        }
    }

    pub(crate) fn of(&mut self, fact: u32) -> &mut f32 {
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

    pub(crate) fn raise(&mut self, fact: u32, value: f32) {
        let known = self.of(fact);
        *known = value.max(*known);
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
                .chain(counts::definitions::HTTP_STATUS.map(of_span))
                .collect(),
            ..Expected::default()
        })?;
        let durations = self.reader.numbers(&ColumnRef::Duration)?;
        let statuses = self.statuses(&rows)?;
        let groups = self.group_by_target(&rows)?;
        let targets = Vec::from_iter(groups.values.iter().map(|group| Target::of(group)));
        let mut binary = self.errors(&rows, &statuses, &groups, grain)?;
        self.add_routes(&groups, &mut binary)?;
        match grain {
            Grain::Trace => self.add_attributes(&rows, &request_of_row, &mut binary)?,
            Grain::Service => self.add_places(&mut binary)?,
            Grain::Rollout => {}
        }
        let arrivals = match grain {
            Grain::Service => self.arrivals(&groups, &targets, &durations)?,
            Grain::Rollout | Grain::Trace => Vec::new(),
        };
        let mut arrivals = arrivals.into_iter().peekable();
        let mut model_calls = self.model_calls(grain, &mut binary)?.into_iter().peekable();
        let mut statements = Vec::new();
        if self.details_of.is_some() {
            self.add_inputs(&request_of_row, &mut binary)?;
            self.add_flags(&rows, &request_of_row, &mut binary)?;
            statements = self.statements(&rows)?;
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
        let (mut of_group, mut with_callee) = (vec![None; 2 * groups.values.len()], HashMap::new());
        let mut facts_of = |row: u32, callee: Option<u32>| {
            let (group, kind) = (groups.of_row[row as usize] as usize, self.kinds[row as usize]);
            // Spans that are no calls share the facts of their group's client spans, and use only some of them.
            let (slot, kind) = if kind == PRODUCER {
                (2 * group + 1, kind)
            } else {
                (2 * group, CLIENT)
            };
            let mut new = |callee| {
                SpanFacts::new(
                    &groups.values[group],
                    &targets[group],
                    (kind, callee),
                    grain,
                    &mut requests.facts,
                )
            };
            match callee {
                None => *of_group[slot].get_or_insert_with(|| new("")),
                Some(resource) => *with_callee
                    .entry((slot, resource))
                    .or_insert_with(|| new(&self.pods[resource as usize].1.service)),
            }
        };
        let mut calls = Vec::new();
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
            self.enclosing_calls(spans, grain, &mut calls);
            sums.from = sums.values.len();
            failed.clear();
            *sums.of(duration) = millis(durations[first as usize]);
            binary[at].iter().for_each(|fact| *sums.of(*fact) = 1.0);
            while let Some((_, fact, value)) = arrivals.next_if(|(request, ..)| *request == at) {
                *sums.of(fact) = value;
            }
            while let Some((_, fact, value)) = model_calls.next_if(|(request, ..)| *request == at) {
                *sums.of(fact) += value;
            }
            if let Some(call) = self.call_of(at) {
                *sums.of(transit_in) = millis(durations[call as usize].saturating_sub(durations[first as usize]));
            }
            let (own_weight, is_generic) = (weights.remove(&first).unwrap_or(1.0), facts_of(first, None).is_generic);
            if grain == Grain::Service {
                *sums.of(weight) = own_weight;
            }
            for ((span, time), call) in spans.iter().zip(times).zip(&calls) {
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
                // The time of a part of a call counts for the call.
                let (callee, is_part) = (callees[*call as usize], spans[*call as usize].row != span.row);
                let row = spans[*call as usize].row as usize;
                let (facts, own) = (facts_of(row as u32, callee.resource), millis(time.own));
                let is_link = is_call(self.kinds[row]) && callee.resource.is_some();
                // A time of 0 is recorded too, so that a span off the critical path is not mistaken for a new span.
                match (grain, is_link) {
                    (_, false) if is_call(self.kinds[row]) => *sums.of(facts.call_time) += own,
                    (_, false) => *sums.of(facts.own_time) += own,
                    (Grain::Rollout, true) => {
                        *sums.of(facts.call_time) += own + if is_part { 0.0 } else { millis(callee.nanos) };
                        *sums.of(facts.transit) += own;
                    }
                    (Grain::Trace, true) => *sums.of(facts.transit) += own,
                    // The callee's request has the link's time.
                    (Grain::Service, true) => {}
                }
                if grain == Grain::Service && !is_link {
                    *sums.of(own_total) += own;
                }
                if let Some(statement) = statements.get(row).copied().flatten() {
                    *sums.of(statement) += own;
                }
                if is_call(self.kinds[row]) && !is_part {
                    *sums.of(facts.calls) += 1.0;
                    if let Some(outcomes) = facts.outcomes {
                        let value = if self.kinds[row] == PRODUCER {
                            1.0
                        } else {
                            millis(durations[row])
                        };
                        sums.raise(outcomes[usize::from(statuses[row] == STATUS_ERROR)], value);
                    }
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

    /// By row: the `Statement` fact of a call to a database.
    fn statements(&mut self, rows: &[u32]) -> Result<Vec<Option<u32>>> {
        let calls = Vec::from_iter(rows.iter().copied().filter(|row| self.kinds[*row as usize] == CLIENT));
        let groups = self
            .reader
            .group(&columns(conventions::STATEMENT.map(of_span)), &calls)?;
        let fact = |values: &Vec<Static>| {
            let fact = Fact::new(Measure::Statement, "", &text(&values[1]), &statement(&values[2..]));
            (!fact.detail.is_empty()).then(|| self.found.requests.facts.intern(&fact))
        };
        let facts: Vec<Option<u32>> = groups.values.iter().map(fact).collect();
        Ok(groups
            .of_row
            .iter()
            .map(|group| facts.get(*group as usize).copied().flatten())
            .collect())
    }

    /// Replaces `calls` by a position for each span: that of the client span of which it is a part, such as the span of its
    /// connection, or else its own.
    pub(super) fn enclosing_calls(&self, spans: &[TreeNode], grain: Grain, calls: &mut Vec<u32>) {
        calls.clear();
        for (at, span) in (0..).zip(spans) {
            let is_inner = grain != Grain::Trace && self.kinds[span.row as usize] < SERVER;
            let call = calls.get(span.parent as usize).copied().filter(|call| {
                let call = spans[*call as usize].row;
                is_inner && self.kinds[call as usize] == CLIENT && !self.is_remote(span.row, call)
            });
            calls.push(call.unwrap_or(at));
        }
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

pub(super) fn millis(nanos: u64) -> f32 {
    nanos as f32 / 1e6
}

/// `nanos` as a share of `whole`; 1 of no time at all.
fn part(nanos: u64, whole: u64) -> f32 {
    if whole == 0 { 1.0 } else { nanos as f32 / whole as f32 }
}
