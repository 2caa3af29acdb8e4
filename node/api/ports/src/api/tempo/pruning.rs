//! Span pruning: folds similar leaves of a trace into summary spans with their count and durations.
//!
//! ```text
//! Trace ─► tree ─► groups of leaves ─► groups of their parents, level by level ─► Trace
//! ```
//! Pure. Grouping and summaries follow the Collector's span pruning processor, as Tempo's responses do. The output is
//! deterministic: groups are ordered by their first spans, and a summary's id is derived from the ids of its spans.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};

use prost::Message as _;
use twox_hash::XxHash64;
use wire::tempopb::Trace;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::common::v1::{AnyValue, ArrayValue, KeyValue};
use wire::tempopb::trace::v1::Span;

use self::patterns::Patterns;

mod patterns;
#[cfg(test)]
mod tests;

/// The default minimum number of leaves in a folded group.
const SPANS_MIN: usize = 5;
/// The default number of ancestor levels that are folded above the leaves.
const PARENT_LEVELS: u32 = 1;
/// A single parent is not folded.
const PARENTS_MIN: usize = 2;
/// The prefix of a summary's attributes.
const PREFIX: &str = "aggregation.";
/// Upper bounds of the latency histogram, in milliseconds.
const BUCKETS_MILLIS: [u32; 11] = [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];

/// Which spans count as similar, and how many ancestor levels are folded.
#[derive(Clone, Debug)]
pub(crate) struct Pruning {
    /// The attributes whose values must be equal within a group. If empty, attributes are ignored.
    group_by_attributes: Patterns,
    spans_min: usize,
    /// `None`: up to the root.
    parent_levels: Option<u32>,
}

/// Whether and where a trace was pruned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pruned {
    /// The trace has no large enough group of similar spans.
    Unchanged,
    /// The sender pruned the trace. Folding summaries again would falsify their numbers.
    BySender,
    Here,
}

impl Pruned {
    /// The note for the response, if any.
    pub(crate) fn reason(self) -> Option<&'static str> {
        match self {
            Self::Unchanged => None,
            Self::BySender => Some("the trace was pruned before it was received: this is all there is of it"),
            Self::Here => Some("similar spans are folded into summaries: without span_pruning all spans are returned"),
        }
    }
}

impl Pruning {
    /// `group_by` is a comma-separated list of attribute patterns.
    ///
    /// Errors: a message that names the invalid parameter.
    pub(crate) fn new(
        group_by: Option<&str>,
        spans_min: Option<i64>,
        parent_levels: Option<i64>,
    ) -> Result<Self, String> {
        let group_by_attributes = Patterns::parse(group_by.unwrap_or_default())
            .map_err(|flaw| format!("invalid span_pruning_group_by: {flaw}"))?;
        let spans_min = match spans_min {
            None => SPANS_MIN,
            Some(count @ 2..) => usize::try_from(count).unwrap_or(usize::MAX),
            Some(_) => return Err("invalid span_pruning_min_spans: must be 2 or more".to_owned()),
        };
        let parent_levels = match parent_levels {
            None => Some(PARENT_LEVELS),
            Some(-1) => None,
            Some(levels @ 0..) => Some(u32::try_from(levels).unwrap_or(u32::MAX)),
            Some(_) => return Err("invalid span_pruning_max_parent_depth: must be -1 or more".to_owned()),
        };
        Ok(Self {
            group_by_attributes,
            spans_min,
            parent_levels,
        })
    }

    /// Folds similar spans.
    pub(crate) fn apply(&self, trace: &mut Trace) -> Pruned {
        let groups = {
            let spans: Vec<&Span> = spans(trace).collect();
            if spans.iter().any(|span| is_summary(span)) {
                return Pruned::BySender;
            }
            self.groups(&spans)
        };
        if groups.is_empty() {
            return Pruned::Unchanged;
        }
        fold(trace, &groups);
        Pruned::Here
    }

    /// The groups to fold into one span each: leaves first, then their ancestors level by level.
    fn groups(&self, spans: &[&Span]) -> Vec<Group> {
        let tree = Tree::of(spans);
        let mut group_of: Vec<Option<usize>> = vec![None; spans.len()];
        let mut groups: Vec<Group> = Vec::new();
        // A running span has no duration to sum up.
        let has_end = |at: usize| spans[at].end_time_unix_nano != 0 || spans[at].start_time_unix_nano == 0;
        let leaves = (0..spans.len()).filter(|at| tree.children[*at].is_empty() && has_end(*at));
        // Names are numbered, so that a parent's long name is not hashed again for each of its children.
        let mut numbers = HashMap::new();
        let names = Vec::from_iter((0..spans.len()).map(|at| *numbers.entry(&spans[at].name).or_insert(at)));
        let leaves = group_by_key(leaves, |at| {
            let parent = tree.parent[at].map(|parent| names[parent]);
            (parent, group_key(spans[at]), self.values(spans[at]))
        });
        let mut level: Vec<usize> = Vec::new();
        add_groups(leaves, self.spans_min, spans, &mut groups, &mut group_of, &mut level);
        let mut levels = 0;
        while !level.is_empty() && self.parent_levels.is_none_or(|maximum| levels < maximum) {
            levels += 1;
            let mut seen = HashSet::new();
            let mut parents: Vec<usize> = level.iter().filter_map(|at| tree.parent[*at]).collect();
            parents.retain(|at| {
                let below = &tree.children[*at];
                seen.insert(*at)
                    && tree.parent[*at].is_some()
                    && has_end(*at)
                    && group_of[*at].is_none()
                    && below.iter().all(|child| group_of[*child].is_some())
            });
            parents.sort_unstable();
            let parents = group_by_key(parents.into_iter(), |at| group_key(spans[at]));
            level.clear();
            add_groups(parents, PARENTS_MIN, spans, &mut groups, &mut group_of, &mut level);
        }
        let mut ids: HashSet<Vec<u8>> = spans.iter().map(|span| span.span_id.clone()).collect();
        for group in &mut groups {
            group.id = new_id(group, spans, &mut ids);
        }
        let summaries: Vec<Vec<u8>> = groups.iter().map(|group| group.id.clone()).collect();
        for group in &mut groups {
            let first = group.spans[0];
            let above = tree.parent[first].and_then(|parent| group_of[parent]);
            let span = spans[first];
            group.parent = match above {
                Some(above) => summaries[above].clone(),
                // The span is its own parent, by an id that the summary replaces.
                None if span.parent_span_id == span.span_id => Vec::new(),
                None => span.parent_span_id.clone(),
            };
        }
        groups
    }

    /// The span's group-by attributes, sorted by name.
    fn values<'a>(&self, span: &'a Span) -> Vec<(&'a str, Vec<u8>)> {
        let mut values: Vec<(&str, Vec<u8>)> = Vec::new();
        for pair in &span.attributes {
            if self.group_by_attributes.matches(&pair.key) {
                let value = pair.value.as_ref().map(AnyValue::encode_to_vec);
                values.push((&pair.key, value.unwrap_or_default()));
            }
        }
        values.sort();
        values
    }
}

/// Spans that are folded into one summary.
#[derive(Debug)]
struct Group {
    /// Indexes of the spans in the trace, ascending.
    spans: Vec<usize>,
    /// The longest span, which is the template for the summary.
    longest: usize,
    id: Vec<u8>,
    parent: Vec<u8>,
}

/// Parent and child links. A second span with the id of another has no children.
struct Tree {
    parent: Vec<Option<usize>>,
    children: Vec<Vec<usize>>,
}

impl Tree {
    fn of(spans: &[&Span]) -> Self {
        let mut by_id: HashMap<&[u8], usize> = HashMap::with_capacity(spans.len());
        for (at, span) in spans.iter().enumerate() {
            by_id.entry(&span.span_id).or_insert(at);
        }
        let mut children = vec![Vec::new(); spans.len()];
        let parent_of = |(at, span): (usize, &&Span)| {
            let parent = by_id.get(&span.parent_span_id[..]).copied();
            parent.filter(|parent| *parent != at && !span.parent_span_id.is_empty())
        };
        let parent: Vec<Option<usize>> = spans.iter().enumerate().map(parent_of).collect();
        for (at, parent) in parent.iter().enumerate() {
            if let Some(parent) = parent {
                children[*parent].push(at);
            }
        }
        Self { parent, children }
    }
}

fn spans(trace: &Trace) -> impl Iterator<Item = &Span> {
    let scopes = trace.resource_spans.iter().flat_map(|resource| &resource.scope_spans);
    scopes.flat_map(|scope| &scope.spans)
}

fn is_summary(span: &Span) -> bool {
    span.attributes.iter().any(|pair| {
        let name = pair.key.strip_prefix(PREFIX);
        let value = pair.value.as_ref().and_then(|value| value.value.as_ref());
        name == Some("is_summary") && matches!(value, Some(Value::BoolValue(true)))
    })
}

/// The fields that the spans of a group share. They include the trace state, because a span sampled with another
/// threshold represents a different number of spans.
fn group_key(span: &Span) -> (&str, i32, i32, &str) {
    let status = span.status.as_ref().map_or(0, |status| status.code);
    (&span.name, span.kind, status, &span.trace_state)
}

/// Groups with the same key, in the order of their first members.
fn group_by_key<K: Eq + Hash>(members: impl Iterator<Item = usize>, key: impl Fn(usize) -> K) -> Vec<Vec<usize>> {
    let mut index: HashMap<K, usize> = HashMap::new();
    let mut groups: Vec<Vec<usize>> = Vec::new();
    for at in members {
        let index = *index.entry(key(at)).or_insert_with(|| {
            groups.push(Vec::new());
            groups.len() - 1
        });
        groups[index].push(at);
    }
    groups
}

/// Adds a group for each candidate with enough members, and collects their spans in `level`, whose parents are grouped
/// next.
fn add_groups(
    candidates: Vec<Vec<usize>>,
    members_min: usize,
    spans: &[&Span],
    groups: &mut Vec<Group>,
    group_of: &mut [Option<usize>],
    level: &mut Vec<usize>,
) {
    for members in candidates.into_iter().filter(|members| members.len() >= members_min) {
        for at in &members {
            group_of[*at] = Some(groups.len());
        }
        level.extend_from_slice(&members);
        // Of equally long spans, the first.
        let longest = members.iter().copied().min_by_key(|at| Reverse(duration(spans[*at])));
        groups.push(Group {
            longest: longest.unwrap_or_default(),
            spans: members,
            id: Vec::new(),
            parent: Vec::new(),
        });
    }
}

/// Nanoseconds; below zero for a span that ends before it starts.
fn duration(span: &Span) -> i64 {
    let nanos = i128::from(span.end_time_unix_nano) - i128::from(span.start_time_unix_nano);
    nanos.clamp(i128::from(i64::MIN), i128::from(i64::MAX)) as i64
}

/// A span id that is unique in the trace and deterministic for the group's spans.
fn new_id(group: &Group, spans: &[&Span], ids: &mut HashSet<Vec<u8>>) -> Vec<u8> {
    let mut hasher = XxHash64::with_seed(0);
    for at in &group.spans {
        spans[*at].span_id.hash(&mut hasher);
    }
    loop {
        let id = hasher.finish().to_be_bytes();
        if id != [0; 8] && ids.insert(id.to_vec()) {
            return id.to_vec();
        }
        // Groups of spans with equal ids would otherwise all try the same sequence of ids.
        group.spans[0].hash(&mut hasher);
    }
}

/// Replaces each group's spans with its summary.
fn fold(trace: &mut Trace, groups: &[Group]) {
    let folded: HashSet<usize> = groups.iter().flat_map(|group| &group.spans).copied().collect();
    let mut summaries: HashMap<usize, Span> = {
        let spans: Vec<&Span> = spans(trace).collect();
        groups
            .iter()
            .map(|group| (group.longest, summary(group, &spans)))
            .collect()
    };
    let mut at = 0;
    trace.resource_spans.retain_mut(|resource| {
        for scope in &mut resource.scope_spans {
            for span in std::mem::take(&mut scope.spans) {
                if let Some(summary) = summaries.remove(&at) {
                    scope.spans.push(summary);
                } else if !folded.contains(&at) {
                    scope.spans.push(span);
                }
                at += 1;
            }
        }
        resource.scope_spans.retain(|scope| !scope.spans.is_empty());
        !resource.scope_spans.is_empty()
    });
}

fn summary(group: &Group, spans: &[&Span]) -> Span {
    let mut summary = spans[group.longest].clone();
    let of_group = || group.spans.iter().map(|at| spans[*at]);
    summary.span_id.clone_from(&group.id);
    summary.parent_span_id.clone_from(&group.parent);
    summary.start_time_unix_nano = of_group()
        .map(|span| span.start_time_unix_nano)
        .min()
        .unwrap_or_default();
    summary.end_time_unix_nano = of_group().map(|span| span.end_time_unix_nano).max().unwrap_or_default();
    let durations: Vec<i64> = of_group().map(duration).collect();
    let total: i128 = durations.iter().copied().map(i128::from).sum();
    let total = total.clamp(i128::from(i64::MIN), i128::from(i64::MAX)) as i64;
    let count = group.spans.len() as i64;
    let within = |millis: u32| {
        let bound = i64::from(millis) * 1_000_000;
        Value::IntValue(durations.iter().filter(|duration| **duration <= bound).count() as i64)
    };
    let bounds = BUCKETS_MILLIS.map(|millis| Value::DoubleValue(f64::from(millis) / 1_000.0));
    let counts = BUCKETS_MILLIS.into_iter().map(within).chain([Value::IntValue(count)]);
    let shortest = durations.iter().copied().min().unwrap_or_default();
    let longest = durations.iter().copied().max().unwrap_or_default();
    let added = [
        ("is_summary", Value::BoolValue(true)),
        ("span_count", Value::IntValue(count)),
        ("duration_min_ns", Value::IntValue(shortest)),
        ("duration_max_ns", Value::IntValue(longest)),
        ("duration_total_ns", Value::IntValue(total)),
        ("duration_avg_ns", Value::IntValue(total / count.max(1))),
        ("histogram_bucket_bounds_s", list(bounds)),
        ("histogram_bucket_counts", list(counts)),
    ];
    // A span's own attributes under these names would be taken for the summary's.
    summary.attributes.retain(|pair| {
        let name = pair.key.strip_prefix(PREFIX);
        added.iter().all(|(known, _)| name != Some(known))
    });
    summary
        .attributes
        .extend(added.into_iter().map(|(name, value)| KeyValue {
            key: format!("{PREFIX}{name}"),
            value: Some(AnyValue { value: Some(value) }),
        }));
    summary
}

fn list(values: impl IntoIterator<Item = Value>) -> Value {
    let values = values
        .into_iter()
        .map(|value| AnyValue { value: Some(value) })
        .collect();
    Value::ArrayValue(ArrayValue { values })
}
