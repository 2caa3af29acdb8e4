//! The requests of one operation as a column for each fact, with the rows ordered by side and time.

use std::cmp::Reverse;
use std::ops::Range;

use crate::answer::{OperationSummary, SideSummary, Sides, rounded};
use crate::facts::{Fact, Measure, Operation, Request, Requests};
use crate::shapes::Shape;
use crate::statistics::{Count, nth, rank, weighted_nth};

pub const OPERATIONS_MAX: usize = 200;
/// The maximum number of facts per measure in one operation.
pub(crate) const FACTS_MAX: usize = 64;
const ATTRIBUTES_MAX: usize = 1_000;
const SIZING_REQUESTS: usize = 1_000;

/// Early and late are the halves of the time since minute 0. A selection has only `Before` and `NewLate`.
#[derive(Debug, Clone, Copy)]
pub enum Period {
    Before,
    OldEarly,
    OldLate,
    NewEarly,
    NewLate,
}

#[derive(Debug)]
pub struct Column<'a> {
    pub fact: &'a Fact,
    /// The fact's measure, or `Missing` for the absence of a call.
    pub measure: Measure,
    /// Position of the request, ascending, and its value.
    pub values: Vec<(u32, f32)>,
    /// The number of old requests that list the fact.
    pub old: usize,
    pub new: usize,
}

#[derive(Debug)]
pub struct Table<'a> {
    pub operation: &'a Operation,
    pub requests: Vec<&'a Request>,
    /// By [`Period`]: where its requests begin.
    bounds: [usize; 6],
    /// The sampling weight of all requests, if they have the same. Counts and quantiles are then much faster.
    common_weight: Option<f32>,
    /// Ordered by fact.
    pub columns: Vec<Column<'a>>,
    /// The operation's importance, from 0 to 1.
    pub share: f64,
    /// By request, in milliseconds.
    pub durations: Vec<f32>,
    /// By request; empty unless differences have to hold among requests of the same shape.
    pub shapes: Vec<Shape>,
}

/// The tables of the most common operations, and how many operations and facts were left out. Shares are of the old
/// requests.
pub fn tables(
    all: &Requests,
    operations_max: usize,
    period: impl Fn(&Request) -> Option<Period>,
) -> (Vec<Table<'_>>, usize) {
    let mut operations: Vec<(&Operation, [Vec<&Request>; 5])> = all
        .operations
        .entries
        .iter()
        .map(|operation| (operation, Default::default()))
        .collect();
    for request in &all.rows {
        if let Some(period) = period(request) {
            operations[request.operation as usize].1[period as usize].push(request);
        }
    }
    let count = |periods: &[Vec<&Request>]| periods.iter().map(Vec::len).sum::<usize>();
    let old = operations
        .iter()
        .flat_map(|(_, periods)| &periods[..=Period::OldLate as usize]);
    let all_old = Request::total_weight(old.flatten().copied());
    operations.retain(|(_, periods)| count(periods) > 0);
    operations.sort_by_key(|(operation, periods)| (Reverse(count(periods)), *operation));
    let mut left_out = operations.len().saturating_sub(operations_max);
    let mut by_fact = vec![Vec::new(); all.facts.entries.len()];
    let has_column = Vec::from_iter(all.facts.entries.iter().map(|fact| !fact.measure().is_context()));
    let tables = operations.iter().take(operations_max).map(|(operation, periods)| {
        let bounds = std::array::from_fn(|at| count(&periods[..at]));
        let requests = periods.concat();
        let is_common = |weight: &f32| requests.iter().all(|request| request.sampling_weight == *weight);
        let mut table = Table {
            operation,
            common_weight: Some(requests[0].sampling_weight).filter(is_common),
            requests,
            bounds,
            columns: Vec::new(),
            share: 0.0,
            durations: Vec::new(),
            shapes: Vec::new(),
        };
        table.share = table.weight(table.old_rows()) / all_old.max(1.0);
        left_out += table.fill(all, &has_column, &mut by_fact);
        table.durations = table.total(Measure::Duration);
        table
    });
    (tables.collect(), left_out)
}

/// The summed shares of the tables that have enough requests on both sides.
pub fn compared_share(tables: &[Table<'_>], is_compared: impl Fn(&Table<'_>) -> bool) -> f64 {
    let compared = tables.iter().filter(|table| is_compared(table));
    // `sum` of no floats is -0.0.
    compared.fold(0.0, |sum, table| sum + table.share)
}

/// The requests of all tables by side.
pub fn request_counts(tables: &[Table<'_>]) -> Sides<usize> {
    Sides {
        old: tables.iter().map(|table| table.stored(table.old_rows())).sum(),
        new: tables.iter().map(|table| table.stored(table.new_rows())).sum(),
    }
}

impl<'a> Table<'a> {
    /// Returns the number of facts that were left out. `by_fact` is a buffer of empty lists.
    fn fill(&mut self, all: &'a Requests, has_column: &[bool], by_fact: &mut [Vec<(u32, f32)>]) -> usize {
        let (mut used, sample) = (Vec::<u32>::new(), SIZING_REQUESTS);
        for (at, request) in (0..).zip(&self.requests) {
            // The first requests predict the length of each column, which saves copying it as it grows.
            if at as usize == sample {
                for fact in &used {
                    let values = &mut by_fact[*fact as usize];
                    values.reserve_exact(values.len() * (self.requests.len() - sample) / sample);
                }
            }
            for &(fact, value) in all
                .values_of(request)
                .iter()
                .filter(|(fact, _)| has_column[*fact as usize])
            {
                let values = &mut by_fact[fact as usize];
                if values.is_empty() {
                    used.push(fact);
                }
                values.push((at, value));
            }
        }
        let (all_old, all_new) = (self.old_rows().len(), self.new_rows().len());
        let columns = used.iter().map(|fact| {
            let values = std::mem::take(&mut by_fact[*fact as usize]);
            let old = values.partition_point(|(at, _)| (*at as usize) < all_old);
            Column {
                fact: &all.facts[*fact],
                measure: all.facts[*fact].measure(),
                old,
                new: values.len() - old,
                values,
            }
        });
        self.columns = columns.collect();
        // Ranks by the larger of the old and the new share, so that a fact that occurs in only a few new pods is not
        // crowded out.
        if self.columns.len() > FACTS_MAX {
            self.columns
                .sort_by_key(|column| (Reverse((column.old * all_new).max(column.new * all_old)), column.fact));
        }
        let (mut counts, mut left_out) = ([0; Measure::COUNT], 0);
        self.columns.retain(|column| {
            let count = &mut counts[column.fact.measure() as usize];
            *count += 1;
            if column.fact.measure() == Measure::Attribute {
                return *count <= ATTRIBUTES_MAX;
            }
            left_out += usize::from(*count > FACTS_MAX && !column.measure.is_descriptive());
            *count <= FACTS_MAX
        });
        self.columns.sort_by_key(|column| column.fact);
        left_out
    }

    /// A table of one column, for the requests in `values`: their positions, ascending, and their values.
    pub fn part(&self, fact: &'a Fact, measure: Measure, values: &[(u32, f32)]) -> Self {
        let rows = || values.iter().map(|(at, _)| *at as usize);
        let bounds = self
            .bounds
            .map(|bound| values.partition_point(|(at, _)| (*at as usize) < bound));
        let old = bounds[Period::NewEarly as usize];
        let column = Column {
            fact,
            measure,
            values: (0..).zip(values).map(|(at, (_, value))| (at, *value)).collect(),
            old,
            new: values.len() - old,
        };
        Self {
            operation: self.operation,
            requests: rows().map(|at| self.requests[at]).collect(),
            bounds,
            common_weight: self.common_weight,
            columns: vec![column],
            share: self.share,
            durations: rows().map(|at| self.durations[at]).collect(),
            shapes: rows().filter_map(|at| self.shapes.get(at).copied()).collect(),
        }
    }

    /// The positions of the requests from one period to another, inclusive.
    pub fn rows(&self, first: Period, last: Period) -> Range<usize> {
        self.bounds[first as usize]..self.bounds[last as usize + 1]
    }

    pub fn old_rows(&self) -> Range<usize> {
        self.rows(Period::Before, Period::OldLate)
    }

    pub fn new_rows(&self) -> Range<usize> {
        self.rows(Period::NewEarly, Period::NewLate)
    }

    /// By request: the sum of the chosen columns.
    pub fn sum(&self, is_chosen: impl Fn(&Column<'_>) -> bool) -> Vec<f32> {
        let mut sums = vec![0.0; self.requests.len()];
        for column in self.columns.iter().filter(|column| is_chosen(column)) {
            let sums = sums.as_mut_slice();
            for (at, value) in &column.values {
                sums[*at as usize] += value;
            }
        }
        sums
    }

    /// By request: the sum of all facts of a measure.
    pub fn total(&self, measure: Measure) -> Vec<f32> {
        self.sum(|column| column.measure == measure)
    }

    /// The stored requests at these positions. In a rollout, a row also stands for its repeats in the same trace.
    pub(crate) fn stored(&self, rows: impl Iterator<Item = usize>) -> usize {
        let repeats = self.total(Measure::Weight);
        rows.map(|at| repeats[at].max(1.0) as usize).sum()
    }

    /// The requests that those at these positions stand for.
    pub fn weight(&self, rows: impl IntoIterator<Item = usize>) -> f64 {
        Request::total_weight(rows.into_iter().map(|at| self.requests[at]))
    }

    /// The sum of `values` over the requests that those at these positions stand for. Here and below, `values` is by request.
    pub fn weighted_sum(&self, values: &[f32], rows: Range<usize>) -> f64 {
        let terms = rows.map(|at| f64::from(values[at]) * f64::from(self.requests[at].sampling_weight));
        terms.sum()
    }

    pub fn mean(&self, values: &[f32], rows: Range<usize>) -> f64 {
        self.weighted_sum(values, rows.clone()) / self.weight(rows)
    }

    /// How many of the requests at these positions reach a limit.
    pub(crate) fn count(&self, values: &[f32], rows: Range<usize>, limit: f32) -> Count {
        let Some(weight) = self.common_weight else {
            return self.count_where(rows, |at| values[at] >= limit);
        };
        // Without overflow checks, which would keep the loop from being vectorized.
        let hits =
            (values[rows.clone()].iter()).fold(0_u32, |hits, value| hits.wrapping_add(u32::from(*value >= limit)));
        Count::equally_weighted(hits as usize, rows.len(), weight)
    }

    pub(crate) fn count_where(&self, rows: impl IntoIterator<Item = usize>, is_hit: impl Fn(usize) -> bool) -> Count {
        Count::weighted(
            rows.into_iter()
                .map(|at| (is_hit(at), self.requests[at].sampling_weight)),
        )
    }

    pub(crate) fn quantile(&self, values: &[f32], rows: impl ExactSizeIterator<Item = usize>, quantile: f64) -> f32 {
        let position = rank(rows.len(), quantile);
        self.nth(values, rows, position)
    }

    /// See [`weighted_nth`].
    pub(crate) fn nth(&self, values: &[f32], rows: impl Iterator<Item = usize>, position: f64) -> f32 {
        let weighted = |at: usize| (values[at], self.requests[at].sampling_weight);
        match self.common_weight {
            Some(_) => nth(Vec::from_iter(rows.map(|at| values[at])), position as usize),
            None => weighted_nth(&mut Vec::from_iter(rows.map(weighted)), position),
        }
    }

    pub fn summary(&self, service: &str, compared: bool) -> OperationSummary {
        let [failed, calls] = [Measure::Failed, Measure::Calls].map(|measure| self.total(measure));
        let durations = &self.durations;
        let side = |rows: Range<usize>| {
            (!rows.is_empty()).then(|| SideSummary {
                requests: self.stored(rows.clone()),
                errors: rounded(self.count(&failed, rows.clone(), 1.0).share()),
                p50: rounded(self.quantile(durations, rows.clone(), 0.5).into()),
                p95: rounded(self.quantile(durations, rows.clone(), 0.95).into()),
                calls: rounded(self.mean(&calls, rows.clone())),
            })
        };
        OperationSummary {
            service: service.to_owned(),
            operation: self.operation.name.clone(),
            caller: self.operation.caller.clone(),
            share: rounded(self.share),
            compared,
            old: side(self.old_rows()),
            new: side(self.new_rows()),
        }
    }
}
