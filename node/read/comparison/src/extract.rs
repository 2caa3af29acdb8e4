//! Finds the requests in a chunk; [`measure`] then reduces them to facts.
//!
//! The classifier says which spans begin a request, and which have failed. A request consists of that
//! span and its descendants in the same pod, so a trace may pass through both versions. Retries and calls in a loop are
//! not independent. So of a trace's requests to one operation and side, a rollout measures one that failed and one that did not,
//! and each has the weight of all that are like it. For a selection, the
//! whole trace is the request. For "what changed?", [`services`] finds the requests to all services.

mod arrivals;
mod columns;
mod errors;
mod labels;
mod layout;
mod measure;
mod model_calls;
mod services;
mod span_facts;
mod targets;

use std::ops::Range;

use classifier::Role;
use hashbrown::HashMap;
use model::TraceId;
use query::budget::Budget;
use query::classification::ClassifiedTraces;
use query::source::{Chunk, ColumnRef, ExpectedReads, TimeRange, TraceRows};
use query::trace_reader::{Groups, NONE, TraceReader, TreeNode};
use query::value::Static;
use query::{Result, SearchPlan};
use twox_hash::XxHash3_64;

use crate::conditions::may_be_truncated;
use crate::facts::{Operation, Request, Requests, text};
use crate::is_within;
use crate::pods::Pod;
use crate::scan::{
    Collector, Levels, NEW, OLD, OUTSIDE, SELECTED, STRATA_PER_ROOT, Scan, Side, UNMATCHED, Unit, sides_of,
};

/// Bounds the search for a request's sender.
const WRAPPERS_MAX: usize = 8;

#[derive(Default)]
pub(crate) struct Extracted {
    pub(crate) requests: Requests,
    /// The levels at which the traces were sampled.
    pub(crate) levels: Levels,
    /// The traces that were read.
    pub(crate) whole: Vec<TraceId>,
    /// The traces that were skipped, because they may have parts in other chunks.
    pub(crate) split: Vec<TraceId>,
    /// Every pod of the chunk; for [`Unit::Services`], those of the traces that were read.
    pub(crate) pods: Vec<Pod>,
    pub(crate) skipped_keys: Vec<String>,
}

/// The extent of a request, which decides its facts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Grain {
    /// One pod's spans. A call's time includes the callee's.
    Rollout,
    /// One pod's spans. Callees are requests too, so time and errors count only where they arise.
    Service,
    /// All spans. Facts name their service, attributes are facts, and each consumer begins its own critical path.
    Trace,
}

/// The columns of one chunk, and the requests found in it so far.
struct Extraction<'a> {
    chunk: &'a dyn Chunk,
    reader: TraceReader<'a>,
    traces: TraceRows<'a>,
    window: TimeRange,
    is_split: &'a dyn Fn(&TraceId) -> bool,
    collector: &'a Collector,
    details_of: Option<&'a [TraceId]>,
    /// The rows that have a resource, a start and a kind, ascending.
    rows: Vec<u32>,
    /// By row: an index into `pods`.
    resources: Vec<u32>,
    pods: Vec<(u64, Pod)>,
    starts: Vec<u64>,
    kinds: Vec<u64>,
    /// The verdicts on the traces that are read.
    classified: ClassifiedTraces,
    /// The spans of all requests, with the first spans of their callees. A parent is a position within its request.
    spans: Vec<TreeNode>,
    /// By request: its part of `spans`.
    extents: Vec<Range<usize>>,
    /// By request: the row of its first span's parent.
    parents: Vec<Option<u32>>,
    /// By request: the number of the trace's requests that it stands for.
    repeats: Vec<u32>,
    /// The names of [`Self::rows`], once a span without an operation has needed them.
    names: Option<Groups>,
    found: Extracted,
}

pub(crate) fn extract(
    scan: &Scan,
    chunk: &dyn Chunk,
    is_split: &dyn Fn(&TraceId) -> bool,
    collector: &Collector,
    budget: &Budget,
) -> Result<Extracted> {
    let columns = [Pod::columns(), vec![ColumnRef::Start, ColumnRef::Kind, ColumnRef::Name]].concat();
    chunk.expect(&ExpectedReads {
        columns,
        traces: true,
        structure: true,
        ..ExpectedReads::default()
    })?;
    let reader = TraceReader::new(chunk, budget);
    let reader = if scan.cache_name().is_some() {
        reader.uncached()
    } else {
        reader
    };
    let mut extraction = Extraction {
        chunk,
        traces: reader.traces()?,
        window: scan.window,
        is_split,
        collector,
        details_of: scan.details_of.as_deref(),
        pods: Vec::new(),
        resources: Vec::new(),
        rows: Vec::new(),
        starts: Vec::new(),
        kinds: Vec::new(),
        reader,
        spans: Vec::new(),
        classified: ClassifiedTraces::default(),
        extents: Vec::new(),
        parents: Vec::new(),
        repeats: Vec::new(),
        names: None,
        found: Extracted {
            levels: collector.levels(),
            ..Extracted::default()
        },
    };
    match &scan.unit {
        Unit::Requests(sides) => {
            extraction.read_all_rows()?;
            extraction.find_requests(sides)?;
            extraction.measure(Grain::Rollout)?;
        }
        Unit::Traces {
            search,
            selected,
            roots,
        } => {
            extraction.read_all_rows()?;
            extraction.find_traces(search, *selected, roots)?;
            if !roots.is_empty() {
                extraction.measure(Grain::Trace)?;
            }
        }
        Unit::Services { search, stratum, .. } => {
            extraction.find_services(search.as_deref(), *stratum)?;
            extraction.announce(*stratum);
            extraction.measure(Grain::Service)?;
            extraction.merge_repeats();
        }
    }
    extraction.found.pods = extraction.pods.into_iter().map(|(_, pod)| pod).collect();
    Ok(extraction.found)
}

impl Extraction<'_> {
    /// Takes over the levels that other chunks have raised. The caller drops the traces that they do not keep.
    fn update_levels(&mut self) -> Levels {
        self.found.levels = self.collector.levels();
        self.found.levels
    }

    fn read_all_rows(&mut self) -> Result<()> {
        self.read_rows(Vec::from_iter(0..self.chunk.row_count() as u32))
    }

    fn read_rows(&mut self, rows: Vec<u32>) -> Result<()> {
        let resources = self.reader.resources_at(&Pod::keys(), &rows)?;
        self.pods = resources
            .values
            .iter()
            .map(|values| Pod::of(values))
            .map(|pod| (pod.id(), pod))
            .collect();
        self.resources = resources.of_row;
        self.starts = self.reader.sparse_numbers(&ColumnRef::Start, &rows)?;
        self.kinds = self.reader.sparse_numbers(&ColumnRef::Kind, &rows)?;
        self.rows = rows;
        Ok(())
    }

    fn pod(&self, row: u32) -> &(u64, Pod) {
        &self.pods[self.resources[row as usize] as usize]
    }

    /// Ordinals of the complete traces that have one of these rows. Split traces are recorded for joining.
    fn whole_traces(&mut self, rows: &[u32], is_sampled: impl Fn(&TraceId) -> bool) -> Vec<u32> {
        let mut is_seen = vec![false; self.traces.ids.len()];
        let mut ordinals = Vec::from_iter(rows.iter().map(|row| self.traces.ordinals[*row as usize]));
        ordinals.retain(|ordinal| !std::mem::replace(&mut is_seen[*ordinal as usize], true));
        self.whole_among(&ordinals, is_sampled)
    }

    /// [`Self::whole_traces`] for distinct ordinals.
    fn whole_among(&mut self, ordinals: &[u32], is_sampled: impl Fn(&TraceId) -> bool) -> Vec<u32> {
        let mut whole = Vec::new();
        for &ordinal in ordinals {
            let id = &self.traces.ids[ordinal as usize];
            let is_listed = || self.details_of.is_none_or(|traces| traces.binary_search(id).is_ok());
            if is_sampled(id) && is_listed() {
                match (self.is_split)(id) {
                    true => self.found.split.push(*id),
                    false => {
                        self.found.whole.push(*id);
                        whole.push(ordinal);
                    }
                }
            }
        }
        whole
    }

    /// The rows that start in the window and whose resource is wanted.
    fn rows_in_window(&self, is_wanted: impl Fn(usize) -> bool) -> Vec<u32> {
        let rows = (0..).zip(self.resources.iter().zip(&self.starts));
        let rows =
            rows.filter(|(_, (resource, start))| is_wanted(**resource as usize) && is_within(self.window, **start));
        rows.map(|(row, _)| row).collect()
    }

    fn find_requests(&mut self, sides: &[Option<Side>; 2]) -> Result<()> {
        let is_on_side: Vec<[bool; 2]> = self.pods.iter().map(|(_, pod)| sides_of(sides, pod)).collect();
        let filters = sides
            .iter()
            .map(|side| side.as_ref().and_then(|side| side.filter.as_ref()));
        let matches = filters.map(|filter| filter.map(|filter| self.reader.matches(filter)).transpose());
        let matches = matches.collect::<Result<Vec<_>>>()?;
        let mut rows = self.rows_in_window(|resource| is_on_side[resource] != [false; 2]);
        self.reader.retain_finished(&mut rows)?;

        let levels = self.found.levels;
        let mut operations = HashMap::new();
        let (mut tree, mut members, mut candidates) = (Vec::new(), Members::default(), Vec::new());
        let ordinals = self.whole_traces(&rows, |id| levels.keeps(OLD, id) || levels.keeps(NEW, id));
        self.classified = self.reader.classify(&ordinals)?;
        for ordinal in ordinals {
            self.reader.tree(ordinal, &mut tree)?;
            candidates.clear();
            for (at, node) in tree.iter().enumerate() {
                let verdict = self.classified.verdict(node.row);
                if verdict.role != Role::Request || rows.binary_search(&node.row).is_err() {
                    continue;
                }
                let row = node.row as usize;
                let parent = self.sender(&tree, at);
                let is_on = |side: usize| {
                    is_on_side[self.resources[row] as usize][side]
                        && matches[side].as_ref().is_none_or(|rows| rows[row])
                };
                let Some(stratum) = [NEW, OLD].into_iter().find(|side| is_on(usize::from(*side))) else {
                    continue;
                };
                let operation_text = verdict.operation.text;
                let has_failed = verdict.has_own_failure();
                let long_name = self.long_name_at(node.row)?;
                let key = (
                    (operation_text, long_name.clone()),
                    parent.map(|parent| self.resources[parent.row as usize]),
                );
                let operation = operations.entry(key).or_insert_with(|| {
                    let caller = parent
                        .map(|parent| self.pod(parent.row).1.service.clone())
                        .unwrap_or_default();
                    let operation = Operation {
                        service: String::new(),
                        name: long_name.unwrap_or_else(|| self.operation_at(node.row)),
                        caller,
                        environment: String::new(),
                    };
                    self.found.requests.operations.intern(&operation)
                });
                candidates.push(Candidate {
                    operation: *operation,
                    stratum,
                    has_failed,
                    start: self.starts[row],
                    position: at,
                });
            }
            let trace = self.traces.ids[ordinal as usize];
            candidates.retain(|one| levels.keeps(one.stratum, &trace));
            let chosen = representatives(&mut candidates, &trace);
            members.assign(&tree, chosen.iter().map(|(one, _)| one.position), self);
            for ((one, repeats), spans) in chosen.iter().zip(&members.spans) {
                self.add(spans, self.sender(&tree, one.position), one.operation, one.stratum);
                self.repeats.last_mut().into_iter().for_each(|last| *last = *repeats);
            }
        }
        Ok(())
    }

    /// The parent of a request, or of the polls and batches around it.
    fn sender<'t>(&self, tree: &'t [TreeNode], at: usize) -> Option<&'t TreeNode> {
        let parent_of = |node: &&TreeNode| tree.get(node.parent as usize);
        let mut above = std::iter::successors(parent_of(&&tree[at]), parent_of).take(WRAPPERS_MAX);
        above.find(|node| {
            let is_wrapper =
                self.classified.verdict(node.row).is_wrapper && !columns::is_call(self.kinds[node.row as usize]);
            !is_wrapper || self.is_remote(tree[at].row, node.row)
        })
    }

    fn operation_at(&self, row: u32) -> String {
        text(&Static::str(self.classified.operation(row)))
    }

    /// The beginning of a span's name, if the span has no operation because that name is too long.
    fn long_name_at(&mut self, row: u32) -> Result<Option<String>> {
        if !self.classified.operation(row).is_empty() {
            return Ok(None);
        }
        if self.names.is_none() {
            self.names = Some(self.reader.group(&[ColumnRef::Name], &self.rows)?);
        }
        let name = self.names.as_ref().map(|names| name_at(names, row));
        // A name with ids may be folded into a pattern, and no filter finds a span without an operation by its pattern.
        Ok(name.filter(|name| may_be_truncated(name) && conventions::name_pattern(name).is_none()))
    }

    fn find_traces(&mut self, search: &SearchPlan, selected: TimeRange, roots: &[Operation]) -> Result<()> {
        // As in a search, a trace is in the window if any of its spans overlaps it.
        let durations = self.reader.numbers(&ColumnRef::Duration)?;
        let overlaps = |window: TimeRange, start: u64, row: u32| {
            window.overlaps(&crate::between(start, start.saturating_add(durations[row as usize])))
        };
        let mut rows: Vec<u32> = (0..self.starts.len() as u32).collect();
        let names = self.reader.group(&[ColumnRef::Name], &rows)?;
        let matches = self.reader.matches(search)?;
        rows.retain(|row| overlaps(self.window, self.starts[*row as usize], *row));
        let mut is_match = vec![false; self.traces.ids.len()];
        for (ordinal, matches) in self.traces.ordinals.iter().zip(matches) {
            is_match[*ordinal as usize] |= matches;
        }
        let (mut tree, mut operations) = (Vec::new(), HashMap::new());
        let mut measured = Vec::new();
        for ordinal in self.whole_traces(&rows, |_| true) {
            if roots.is_empty() && !is_match[ordinal as usize] {
                continue;
            }
            self.reader.tree(ordinal, &mut tree)?;
            let is_in_selection = |node: &TreeNode| overlaps(selected, self.starts[node.row as usize], node.row);
            let class = match is_match[ordinal as usize] {
                false => UNMATCHED,
                true if tree.iter().any(is_in_selection) => SELECTED,
                true => OUTSIDE,
            };
            let Some(&TreeNode { row, .. }) = tree.first() else {
                continue;
            };
            let key = (names.of_row[row as usize], self.resources[row as usize]);
            let known = operations.entry(key).or_insert_with(|| {
                let operation = Operation {
                    service: self.pod(row).1.service.clone(),
                    name: name_at(&names, row),
                    ..Operation::default()
                };
                let root = if roots.is_empty() {
                    0
                } else {
                    roots.iter().position(|root| *root == operation)?
                };
                Some((
                    self.found.requests.operations.intern(&operation),
                    root as u8 * STRATA_PER_ROOT,
                ))
            });
            if let Some((operation, first_stratum)) = *known
                && self
                    .found
                    .levels
                    .keeps(first_stratum + class, &self.traces.ids[ordinal as usize])
            {
                self.add(&tree, None, operation, first_stratum + class);
                measured.push(ordinal);
            }
        }
        if !roots.is_empty() {
            self.classified = self.reader.classify(&measured)?;
        }
        Ok(())
    }

    /// `parent` is that of the first span.
    fn add(&mut self, spans: &[TreeNode], parent: Option<&TreeNode>, operation: u32, stratum: u8) {
        let row = spans[0].row;
        self.parents.push(parent.map(|parent| parent.row));
        self.repeats.push(1);
        self.extents.push(self.spans.len()..self.spans.len() + spans.len());
        self.spans.extend_from_slice(spans);
        let request = Request {
            trace: self.traces.ids[self.traces.ordinals[row as usize] as usize],
            start_unix_nanos: self.starts[row as usize],
            pod: self.pod(row).0,
            operation,
            stratum,
            sampling_weight: 1.0,
            values: 0..0,
        };
        self.found.requests.rows.push(request);
    }
}

/// A request of a rollout that may be measured.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    operation: u32,
    stratum: u8,
    has_failed: bool,
    start: u64,
    /// In the trace's tree.
    position: usize,
}

/// One of each group of alike requests, with the size of the group. The trace's id chooses it, so that the first request of a loop
/// is as likely as the last.
fn representatives(candidates: &mut [Candidate], trace: &TraceId) -> Vec<(Candidate, u32)> {
    candidates.sort_unstable();
    let kind = |one: &Candidate| (one.operation, one.stratum, one.has_failed);
    let groups = candidates.chunk_by(|one, next| kind(one) == kind(next));
    // Sampling levels use the high bits of the same hash.
    let choice = XxHash3_64::oneshot(&trace.0) as u32 as usize;
    groups
        .map(|group| (group[choice % group.len()], group.len() as u32))
        .collect()
}

fn name_at(names: &Groups, row: u32) -> String {
    text(&names.values[names.of_row[row as usize] as usize][0])
}

/// The spans of a trace by request. The buffers are reused from trace to trace.
#[derive(Default)]
struct Members {
    spans: Vec<Vec<TreeNode>>,
    /// By position in the trace: the request, and the position in it.
    places: Vec<Option<(usize, u32)>>,
}

impl Members {
    /// One pass: a span belongs to the request of its parent. Where the pod changes, only that span does, and only if
    /// it is awaited.
    fn assign(&mut self, tree: &[TreeNode], firsts: impl Iterator<Item = usize>, extraction: &Extraction<'_>) {
        self.places.clear();
        self.places.resize(tree.len(), None);
        for (request, at) in firsts.enumerate() {
            if self.spans.len() == request {
                self.spans.push(Vec::new());
            }
            self.spans[request].clear();
            self.spans[request].push(TreeNode {
                parent: NONE,
                ..tree[at]
            });
            self.places[at] = Some((request, 0));
        }
        for (at, node) in tree.iter().enumerate() {
            let Some(&Some((request, parent))) = self.places.get(node.parent as usize) else {
                continue;
            };
            let parent_row = tree[node.parent as usize].row;
            if !extraction.is_remote(node.row, parent_row) {
                if self.places[at].is_some() {
                    continue;
                }
                self.places[at] = Some((request, self.spans[request].len() as u32));
            } else if extraction.is_detached(node.row, parent_row) {
                continue;
            }
            self.spans[request].push(TreeNode { parent, ..*node });
        }
    }
}
