//! A bottom-k sample of requests, each reduced to a tree in which equal siblings are one branch.

use std::sync::Arc;

use classifier::Role;
use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};
use model::weight::{ONE, RowWeights};
use model::{SpanId, TraceId};
use query::budget::{Budget, Reservation};
use query::classification::ClassifiedTraces;
use query::source::{Chunk, ColumnRef, ExpectedReads};
use query::trace_reader::{NONE, TraceReader, TreeNode};
use query::value::Static;
use query::{Result, impl_codec};
use twox_hash::XxHash3_64;

use crate::Matches;
use comparison::critical_path::{CriticalPath, Timing};
use comparison::templates::{has_statement, statement, statement_columns};
use comparison::timings::Timings;

const REQUESTS_MAX: usize = 1000;
/// The time of a request's further branches counts for their parents.
const BRANCHES_MAX: usize = 256;

/// Spans with the same label below the same branch are merged.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Label {
    pub(crate) service: String,
    pub(crate) name: String,
    pub(crate) statement: String,
    pub(crate) peer: String,
}

impl Label {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.service.len() + self.name.len() + self.statement.len() + self.peer.len()
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Branch {
    /// An earlier branch, or [`NONE`].
    pub(crate) parent: u32,
    pub(crate) label: Arc<Label>,
    pub(crate) is_call: bool,
    pub(crate) spans: u32,
    pub(crate) failures: u32,
    /// The spans that began after the one before them had ended.
    pub(crate) in_sequence: u32,
    /// Self time on the critical path.
    pub(crate) own_nanos: u64,
    pub(crate) duration_nanos: u64,
    /// A failed span, if there is one.
    pub(crate) example: SpanId,
}

#[derive(Debug, Clone)]
pub(crate) struct Request {
    rank: u64,
    pub(crate) trace: TraceId,
    pub(crate) start_unix_nanos: u64,
    pub(crate) duration_nanos: u64,
    pub(crate) release: String,
    /// The requests that it stands for.
    pub(crate) weight: f64,
    pub(crate) branches: Vec<Branch>,
}

/// The requests with the lowest ranks, ascending.
#[derive(Debug, Default)]
pub(crate) struct RequestSample {
    pub(crate) requests: Vec<Request>,
}

impl_codec! {
    Label { service, name, statement, peer }
    Branch { parent, label, is_call, spans, failures, in_sequence, own_nanos, duration_nanos, example }
    Request { rank, trace, start_unix_nanos, duration_nanos, release, weight, branches }
    RequestSample { requests }
}

/// A matching span without a matching ancestor, with the descendants that it may have waited for.
struct Subtree {
    rank: u64,
    ordinal: u32,
    spans: Vec<TreeNode>,
}

impl RequestSample {
    pub(crate) fn of(chunk: &dyn Chunk, matches: &Matches<'_>, rank_max: u64, budget: &Budget) -> Result<Self> {
        let reader = &matches.reader;
        let timings = Timings::read(chunk, reader)?;
        let traces = reader.traces()?;
        let mut may_enter = vec![false; traces.ids.len()];
        for row in (0..matches.is_match.len() as u32).filter(|row| matches.is_match[*row as usize]) {
            let ordinal = traces.ordinals[row as usize] as usize;
            may_enter[ordinal] |= rank_of(traces.ids[ordinal], timings.start(row)) <= rank_max;
        }
        let ordinals = Vec::from_iter(
            matches
                .ordinals
                .iter()
                .copied()
                .filter(|ordinal| may_enter[*ordinal as usize]),
        );
        let classified = reader.classify(&ordinals)?;
        let mut subtrees = Vec::new();
        for ordinal in ordinals {
            subtrees.extend(subtrees_of(
                ordinal,
                matches,
                |row| timings.of(row, &classified),
                rank_max,
            )?);
        }
        subtrees.sort_by_key(|subtree| subtree.rank);
        subtrees.truncate(REQUESTS_MAX);
        if subtrees.is_empty() {
            return Ok(Self::default());
        }
        let label_memory = Reservation::new(budget);
        let mut reducer = Reducer::new(chunk, reader, timings, classified, &subtrees, &label_memory)?;
        Ok(Self {
            requests: subtrees
                .iter()
                .map(|subtree| reducer.request(subtree))
                .collect::<Result<_>>()?,
        })
    }

    pub(crate) fn is_full(&self) -> bool {
        self.requests.len() >= REQUESTS_MAX
    }

    /// No request with a higher rank can enter the sample.
    pub(crate) fn rank_max(&self) -> u64 {
        self.requests.get(REQUESTS_MAX - 1).map_or(u64::MAX, |last| last.rank)
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.requests.extend(other.requests);
        self.requests
            .sort_by_key(|request| (request.rank, request.duration_nanos));
        self.requests.truncate(REQUESTS_MAX);
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let mut counted = HashSet::new();
        let mut bytes = 0;
        for request in &self.requests {
            bytes += request.release.len() + request.branches.len() * size_of::<Branch>();
            let labels = request.branches.iter().map(|branch| &branch.label);
            let new_labels = labels.filter(|label| counted.insert(Arc::as_ptr(label)));
            bytes += new_labels.map(|label| label.bytes()).sum::<usize>();
        }
        bytes
    }
}

fn rank_of(trace: TraceId, start_unix_nanos: u64) -> u64 {
    XxHash3_64::oneshot_with_seed(start_unix_nanos, &trace.0)
}

fn subtrees_of(
    ordinal: u32,
    matches: &Matches<'_>,
    timing_of: impl Fn(u32) -> Timing,
    rank_max: u64,
) -> Result<Vec<Subtree>> {
    #[derive(Clone, Copy)]
    struct Place {
        subtree: usize,
        position: u32,
    }
    let trace = matches.reader.traces()?.ids[ordinal as usize];
    let mut spans = Vec::new();
    matches.reader.tree(ordinal, &mut spans)?;
    let mut subtrees: Vec<Subtree> = Vec::new();
    let mut places: Vec<Option<Place>> = Vec::with_capacity(spans.len());
    for span in &spans {
        let timing = timing_of(span.row);
        let awaiting = spans
            .get(span.parent as usize)
            .filter(|parent| !timing.is_detached_from(&timing_of(parent.row)));
        let above = awaiting.and_then(|_| places[span.parent as usize]).or_else(|| {
            matches.is_match[span.row as usize].then(|| {
                subtrees.push(Subtree {
                    rank: rank_of(trace, timing.start),
                    ordinal,
                    spans: Vec::new(),
                });
                Place {
                    subtree: subtrees.len() - 1,
                    position: NONE,
                }
            })
        });
        places.push(above.map(|Place { subtree, position }| {
            let members = &mut subtrees[subtree].spans;
            members.push(TreeNode {
                row: span.row,
                parent: position,
            });
            Place {
                subtree,
                position: members.len() as u32 - 1,
            }
        }));
    }
    subtrees.retain(|subtree| subtree.rank <= rank_max);
    Ok(subtrees)
}

/// Reduces the subtrees of one chunk to requests.
struct Reducer<'a, 'c> {
    reader: &'a TraceReader<'c>,
    timings: Timings,
    classified: ClassifiedTraces,
    /// By row.
    labels: HashMap<u32, Arc<Label>>,
    weights: RowWeights,
    path: CriticalPath,
}

impl<'a, 'c> Reducer<'a, 'c> {
    fn new(
        chunk: &dyn Chunk,
        reader: &'a TraceReader<'c>,
        timings: Timings,
        classified: ClassifiedTraces,
        subtrees: &[Subtree],
        label_memory: &Reservation,
    ) -> Result<Self> {
        let statement_columns = statement_columns();
        chunk.expect(&ExpectedReads {
            columns: [&statement_columns[..], &[ColumnRef::TraceState, ColumnRef::SpanId]].concat(),
            ..ExpectedReads::default()
        })?;
        let mut rows = Vec::from_iter(subtrees.iter().flat_map(|subtree| &subtree.spans).map(|span| span.row));
        rows.sort_unstable();

        let mut with_lenders = Vec::from_iter(
            rows.iter()
                .flat_map(|row| [Some(*row), classified.statement_row(*row)])
                .flatten(),
        );
        with_lenders.sort_unstable();
        with_lenders.dedup();
        let statements = reader.group(&statement_columns, &with_lenders)?;
        let group_of = |row: u32| statements.of_row[row as usize];
        let lacks_statement = |row: u32| !has_statement(&statements.values[group_of(row) as usize]);
        let statement_bytes = statements.values.iter().flatten().map(|value| match value {
            Static::Str(statement) => statement.len(),
            _ => 0,
        });
        let _statement_memory = label_memory.budget().reserve(statement_bytes.sum())?;
        let mut distinct = HashMap::new();
        let mut labels = HashMap::with_capacity(rows.len());
        for row in &rows {
            let service = &timings.pod(*row).service;
            let name = classified.operation(*row);
            let group = group_of(
                classified
                    .statement_row(*row)
                    .filter(|_| lacks_statement(*row))
                    .unwrap_or(*row),
            );
            let label = match distinct.entry((service, name, group, classified.verdict(*row).call)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let label = Label {
                        service: service.clone(),
                        name: conventions::name_pattern(name).unwrap_or_else(|| name.to_owned()),
                        statement: statement(&statements.values[group as usize]),
                        peer: classified.peer(*row),
                    };
                    label_memory.budget().check()?;
                    label_memory.grow(label.bytes())?;
                    new.insert(Arc::new(label))
                }
            };
            labels.insert(*row, Arc::clone(label));
        }
        drop(distinct);

        let weights = reader.weights()?;
        Ok(Self {
            reader,
            timings,
            classified,
            labels,
            weights,
            path: CriticalPath::default(),
        })
    }

    fn request(&mut self, subtree: &Subtree) -> Result<Request> {
        let first = subtree.spans[0].row;
        Ok(Request {
            rank: subtree.rank,
            trace: self.reader.traces()?.ids[subtree.ordinal as usize],
            start_unix_nanos: self.timings.start(first),
            duration_nanos: self.timings.of(first, &self.classified).duration,
            release: self.timings.pod(first).label().to_owned(),
            weight: self.weights.of(first) as f64 / ONE as f64,
            branches: self.branches(&subtree.spans)?,
        })
    }

    fn branches(&mut self, spans: &[TreeNode]) -> Result<Vec<Branch>> {
        self.path
            .load(spans, |row| self.timings.of(row, &self.classified), false);
        let mut branches: Vec<Branch> = Vec::new();
        let mut latest_ends = Vec::new();
        let mut numbers = HashMap::new();
        let mut branch_of_span: Vec<u32> = Vec::with_capacity(spans.len());
        let calls_by_wrapper = self.calls_by_wrapper(spans);
        for (span, time) in spans.iter().zip(self.path.times()) {
            let parent = branch_of_span.get(span.parent as usize).copied().unwrap_or(NONE);
            let counted = calls_by_wrapper.get(&span.row).copied().unwrap_or(span.row);
            let label = &self.labels[&counted];
            let verdict = self.classified.verdict(counted);
            let timing = self.timings.of(span.row, &self.classified);
            let number = *numbers.entry((parent, label)).or_insert(branches.len());
            if number == BRANCHES_MAX {
                branches[parent as usize].own_nanos += time.own;
                branch_of_span.push(parent);
                continue;
            }
            if number == branches.len() {
                branches.push(Branch {
                    parent,
                    label: Arc::clone(label),
                    is_call: verdict.role == Role::Call,
                    spans: 0,
                    failures: 0,
                    in_sequence: 0,
                    own_nanos: 0,
                    duration_nanos: 0,
                    example: self.reader.span_id(counted)?,
                });
                latest_ends.push(0);
            }
            let branch = &mut branches[number];
            branch_of_span.push(number as u32);
            branch.own_nanos += time.own;
            if counted != span.row {
                continue;
            }
            branch.spans += 1;
            branch.duration_nanos = branch.duration_nanos.saturating_add(timing.duration);
            // Some SDKs round starts to milliseconds, so calls in sequence may seem to overlap a little.
            let middle = timing.start.saturating_add(timing.duration / 2);
            branch.in_sequence += u32::from(middle >= std::mem::replace(&mut latest_ends[number], timing.end()));
            if verdict.failure.is_some() {
                branch.failures += 1;
                branch.example = self.reader.span_id(span.row)?;
            }
        }
        Ok(branches)
    }

    /// The calls that a second library has recorded beside them, by the row of that wrapper. Both are one branch, because the
    /// wrapper would take all the time on the critical path.
    fn calls_by_wrapper(&self, spans: &[TreeNode]) -> HashMap<u32, u32> {
        let calls = spans
            .iter()
            .filter(|span| self.classified.verdict(span.row).role == Role::Call);
        let mut wrapped: HashMap<u32, &TreeNode> = calls
            .filter_map(|call| Some((self.classified.outer_layer(call.row)?, call)))
            .collect();
        let wrappers = spans.iter().filter_map(|outer| {
            let call = wrapped.remove(&outer.row).filter(|call| call.parent == outer.parent)?;
            Some((outer.row, call.row))
        });
        wrappers.collect()
    }
}
