//! Reduces the spans of each request to its calls and times, and adds the facts that the other steps find.

use hashbrown::HashMap;
use model::weight::{HEAVIEST, ONE};
use query::Result;
use query::classification::ClassifiedTraces;
use query::source::{ColumnRef, ExpectedReads};
use query::trace_reader::{Groups, NONE, TreeNode};
use query::value::Static;

use super::columns::{CLIENT, PRODUCER, columns, is_call, millis};
use super::errors::Errors;
use super::layout::Callee;
use super::span_facts::{Role, SpanFacts};
use super::targets::{Target, target_columns};
use super::{Extraction, Grain};
use crate::critical_path::{CriticalPath, OnPath};
use crate::facts::{Fact, Sums, text};
use crate::templates::{statement, statement_columns};

/// The columns and facts that are read before the spans are walked.
struct Inputs {
    /// By row.
    durations: Vec<u64>,

    statements: Vec<Option<u32>>,
    groups: Groups,
    /// By group.
    targets: Vec<Target>,
    is_generic: Vec<bool>,
    /// By request: the facts whose value is 1.
    binary: Vec<Vec<u32>>,
    /// A request, a fact and a part of its value, ascending by request.
    amounts: Vec<(usize, u32, f32)>,
}

/// Adds up the spans of one request after another.
struct Meter<'a> {
    grain: Grain,
    kinds: &'a [u64],
    classified: &'a ClassifiedTraces,
    inputs: &'a Inputs,
    facts: SpanFacts<'a>,
    sums: Sums,
    /// The numbers of [`Fact::Awaited`] and [`Fact::Own`].
    awaited: u32,
    own: u32,
    /// The calls whose latest attempt in this request has failed.
    failed: Vec<u32>,
}

impl Extraction<'_> {
    /// Fills in the values of the requests that the collector still has room for, and drops the others.
    pub(super) fn measure(&mut self, grain: Grain) -> Result<()> {
        if self.spans.is_empty() {
            return Ok(());
        }
        // Errors often wait for the object store, and other chunks raise the levels meanwhile.
        let errors = self.read_errors()?;
        self.drop_unsampled();
        let inputs = &self.inputs(grain, &errors)?;
        self.read_sampling_weights()?;
        let (mut requests, durations) = (std::mem::take(&mut self.found.requests), &inputs.durations);
        let whole = [Fact::Duration, Fact::Awaited, Fact::Own, Fact::TransitIn, Fact::Weight];
        let [duration, awaited, own, transit_in, weight] = whole.map(|fact| requests.facts.intern(&fact));
        let facts = SpanFacts::new(&mut requests.facts, self, &inputs.groups, &inputs.targets, grain);
        let mut meter = Meter {
            grain,
            kinds: &self.kinds,
            classified: &self.classified,
            inputs,
            facts,
            sums: Sums::default(),
            awaited,
            own,
            failed: Vec::new(),
        };
        let (mut path, mut calls, mut callees) = (CriticalPath::default(), Vec::new(), Vec::new());
        let mut amounts = inputs.amounts.iter().copied().peekable();
        // By the first row of a request: the part of it that the trace waited for. Callers are measured first.
        let mut weights: HashMap<u32, f32> = HashMap::new();
        for (at, (request, extent)) in requests.rows.iter_mut().zip(&self.extents).enumerate() {
            let (spans, sums) = (&self.spans[extent.clone()], &mut meter.sums);
            let first = spans[0].row;
            sums.from = sums.values.len();
            *sums.of(duration) = millis(durations[first as usize]);
            inputs.binary[at].iter().for_each(|fact| *sums.of(*fact) = 1.0);
            while let Some((_, fact, value)) = amounts.next_if(|(request, ..)| *request == at) {
                *sums.of(fact) += value;
            }
            if let Some(call) = self.call_of(at) {
                *sums.of(transit_in) = millis(durations[call as usize].saturating_sub(durations[first as usize]));
            }
            let own_weight = weights.remove(&first).unwrap_or(1.0);
            if grain == Grain::Service {
                *sums.of(weight) = own_weight;
            } else if let repeats @ 2.. = self.repeats[at] {
                *sums.of(weight) = repeats as f32;
                let heaviest = (HEAVIEST / ONE) as f32;
                request.sampling_weight = heaviest.min(request.sampling_weight * repeats as f32);
            }
            let times = self.critical_path(spans, durations, grain, &mut path);
            self.find_callees(spans, times, &mut callees);
            self.enclosing_calls(spans, grain, &mut calls);
            meter.failed.clear();
            for ((span, time), call) in spans.iter().zip(times).zip(&calls) {
                if grain == Grain::Trace || !self.is_remote(span.row, first) {
                    meter.add_span(span, &spans[*call as usize], callees[*call as usize], time);
                    continue;
                }
                meter.add_callee(spans, span, self.resources[span.row as usize], time);
                if grain == Grain::Service {
                    weights.insert(span.row, own_weight * part(time.whole, durations[span.row as usize]));
                }
            }
            request.values = meter.sums.from..meter.sums.values.len();
        }
        requests.values = meter.into_values();
        self.found.requests = requests;
        Ok(())
    }

    fn drop_unsampled(&mut self) {
        let levels = self.update_levels();
        let rows = &mut self.found.requests.rows;
        let is_kept = Vec::from_iter(rows.iter().map(|row| levels.keeps(row.stratum, &row.trace)));
        retain_marked(rows, &is_kept);
        retain_marked(&mut self.extents, &is_kept);
        retain_marked(&mut self.parents, &is_kept);
        retain_marked(&mut self.repeats, &is_kept);
    }

    /// As in counts, a request has the weight of its first span.
    fn read_sampling_weights(&mut self) -> Result<()> {
        let weights = self.reader.weights()?;
        for (request, extent) in self.found.requests.rows.iter_mut().zip(&self.extents) {
            request.sampling_weight = weights.of(self.spans[extent.start].row) as f32 / ONE as f32;
        }
        Ok(())
    }

    fn inputs(&mut self, grain: Grain, errors: &Errors) -> Result<Inputs> {
        let mut request_of_row = vec![NONE; self.starts.len()];
        for (request, extent) in (0..).zip(&self.extents) {
            self.spans[extent.clone()]
                .iter()
                .for_each(|span| request_of_row[span.row as usize] = request);
        }
        let rows = Vec::from_iter(
            self.rows
                .iter()
                .copied()
                .filter(|row| request_of_row[*row as usize] != NONE),
        );
        self.chunk.expect(&ExpectedReads {
            columns: target_columns()
                .chain([ColumnRef::Duration, ColumnRef::TraceState])
                .collect(),
            ..ExpectedReads::default()
        })?;
        let durations = self.reader.sparse_numbers(&ColumnRef::Duration, &self.rows)?;

        let groups = self.group_by_target(&rows)?;
        let targets = Vec::from_iter(groups.values.iter().map(|group| Target::of(group)));
        let mut binary = self.errors(errors, &groups, grain)?;
        let is_generic = Vec::from_iter(
            groups
                .values
                .iter()
                .map(|group| conventions::is_generic_name(&text(&group[1]))),
        );
        self.add_routes(&groups, &is_generic, &mut binary)?;
        let (mut amounts, mut statements) = (Vec::new(), Vec::new());
        match grain {
            Grain::Trace => self.add_attributes(&rows, &request_of_row, &mut binary)?,
            Grain::Service => {
                self.add_places(&mut binary)?;
                amounts = self.arrivals(&groups, &targets, &durations)?;
            }
            Grain::Rollout => {}
        }
        amounts.extend(self.model_calls(grain, &mut binary)?);
        amounts.sort_by_key(|(request, ..)| *request);
        if self.details_of.is_some() {
            self.add_inputs(&request_of_row, &mut binary)?;
            self.add_flags(&rows, &request_of_row, &mut binary)?;
            statements = self.statements(&rows)?;
        }
        Ok(Inputs {
            durations,
            statements,
            groups,
            targets,
            is_generic,
            binary,
            amounts,
        })
    }

    /// By row: the `Statement` fact of a call to a database.
    fn statements(&mut self, rows: &[u32]) -> Result<Vec<Option<u32>>> {
        let calls = Vec::from_iter(rows.iter().copied().filter(|row| self.kinds[*row as usize] == CLIENT));
        let groups = self.reader.group(&columns(statement_columns()), &calls)?;
        let fact = |values: &Vec<Static>| {
            let fact = Fact::Statement {
                name: text(&values[1]),
                statement: statement(&values[2..]),
            };
            (!fact.detail().is_empty()).then(|| self.found.requests.facts.intern(&fact))
        };
        let facts: Vec<Option<u32>> = groups.values.iter().map(fact).collect();
        Ok(groups
            .of_row
            .iter()
            .map(|group| facts.get(*group as usize).copied().flatten())
            .collect())
    }
}

impl Meter<'_> {
    fn add(&mut self, role: Role, row: usize, callee: Option<u32>, value: f32) {
        *self.sums.of(self.facts.of(role, row, callee)) += value;
    }

    /// Adds a span of the request itself. The time of a part of a call counts for that `call`, which is otherwise the span.
    fn add_span(&mut self, span: &TreeNode, call: &TreeNode, Callee { resource, nanos }: Callee, time: &OnPath) {
        let (row, own, is_part) = (call.row as usize, millis(time.own), call.row != span.row);
        let is_call = is_call(self.kinds[row]);
        let is_link = is_call && resource.is_some();
        // A time of 0 is recorded too, so that a span off the critical path is not mistaken for a new span.
        match (self.grain, is_link) {
            (_, false) if is_call => self.add(Role::CallTime, row, None, own),
            (_, false) => self.add(Role::OwnTime, row, None, own),
            (Grain::Rollout, true) => {
                let in_callee = if is_part { 0.0 } else { millis(nanos) };
                self.add(Role::CallTime, row, resource, own + in_callee);
                self.add(Role::Transit, row, resource, own);
            }
            (Grain::Trace, true) => self.add(Role::Transit, row, resource, own),
            // The callee's request has the link's time.
            (Grain::Service, true) => {}
        }
        if self.grain == Grain::Service && !is_link {
            *self.sums.of(self.own) += own;
        }
        if let Some(statement) = self.inputs.statements.get(row).copied().flatten() {
            *self.sums.of(statement) += own;
        }
        if is_call && !is_part && self.classified.verdict(call.row).role == classifier::Role::Call {
            self.add_call(row, resource, time);
        }
    }

    fn add_call(&mut self, row: usize, callee: Option<u32>, time: &OnPath) {
        let nanos = self.inputs.durations[row];
        let has_failed = self.classified.verdict(row as u32).has_own_failure();
        let calls = self.facts.of(Role::Calls, row, callee);
        *self.sums.of(calls) += 1.0;
        match self.grain {
            Grain::Service => {
                let outcome = if has_failed { Role::Failure } else { Role::Success };
                let value = if self.kinds[row] == PRODUCER {
                    1.0
                } else {
                    millis(nanos)
                };
                self.sums.raise(self.facts.of(outcome, row, callee), value);
            }
            Grain::Rollout if time.whole > nanos / 2 => *self.sums.of(self.awaited) += 1.0,
            Grain::Rollout | Grain::Trace => {}
        }
        if let Some(position) = self.failed.iter().position(|failed| *failed == calls) {
            self.failed.swap_remove(position);
            self.add(Role::Retries, row, callee, 1.0);
        }
        if has_failed && self.failed.len() < crate::table::FACTS_MAX {
            self.failed.push(calls);
        }
    }

    /// Adds the first span of another pod, which has this resource.
    fn add_callee(&mut self, spans: &[TreeNode], span: &TreeNode, resource: u32, time: &OnPath) {
        let row = span.row as usize;
        if self.inputs.is_generic[self.inputs.groups.of_row[spans[0].row as usize] as usize] {
            *self.sums.of(self.facts.of(Role::Reaches, row, None)) = 1.0;
        }
        // A caller without client spans: the callee's span stands for the call.
        if !is_call(self.kinds[spans[span.parent as usize].row as usize]) {
            self.add(Role::Calls, row, Some(resource), 1.0);
            if self.grain == Grain::Rollout {
                self.add(Role::CallTime, row, Some(resource), millis(time.whole));
            }
        }
    }

    fn into_values(self) -> Vec<(u32, f32)> {
        self.sums.values
    }
}

/// `nanos` as a share of `whole`; 1 of no time at all.
fn part(nanos: u64, whole: u64) -> f32 {
    if whole == 0 { 1.0 } else { nanos as f32 / whole as f32 }
}

fn retain_marked<T>(items: &mut Vec<T>, is_kept: &[bool]) {
    let mut marks = is_kept.iter();
    items.retain(|_| marks.next() == Some(&true));
}
