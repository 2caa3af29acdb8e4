//! The JSON of `/api/calltree`: a sample of requests merged into one tree. Times are means per request, in milliseconds.
//!
//! Invariant: in each group, the self times of all nodes add up to the mean duration of its requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;
use serde::{Deserialize, Serialize};

use crate::Example;
use crate::request_trees::{Branch, Label, Request, RequestSample};
use comparison::scan::Density;

/// The time of further nodes, which have the least, counts for their parents.
const NODES_MAX: usize = 300;
const RELEASES_MAX: usize = 4;
/// A release whose first request comes within so many of its usual gaps may have run before the window, and is ordered by version.
const GAPS_MAX: u64 = 10;
/// The percentiles of the duration between which requests are typical, and from which they are slow.
const TYPICAL: std::ops::Range<f64> = 0.25..0.75;
const SLOW: std::ops::Range<f64> = 0.95..1.0;
/// An N+1 pattern has at least so many calls in sequence, in at least this share of the requests that make the call.
const REPEATS_MIN: u32 = 5;
const REPEATING_SHARE_MIN: f64 = 0.1;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct CallTree {
    /// Whether the window has more requests than the tree.
    pub is_sample: bool,
    /// `all`, `typical` and `slow`, and then the releases if there are several, oldest first. Empty without requests.
    pub groups: Vec<Group>,
    /// Depth first; siblings descend by time.
    pub nodes: Vec<Node>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Group {
    pub name: String,
    pub is_release: bool,
    /// The size of the sample.
    pub requests: usize,
    pub duration_ms: f64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    pub depth: usize,
    pub service: String,
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub statement: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer: String,
    pub is_n_plus_one: bool,
    /// Only of an N+1 pattern.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_loop: Option<Loop>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_example: Option<Example>,
    /// In the order of [`CallTree::groups`].
    pub groups: Vec<Measures>,
}

/// The requests that make a call in a loop. A mean over all requests would hide its length.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Loop {
    /// Their share of all requests.
    pub requests: f64,
    /// The calls in each.
    pub calls: f64,
    /// The loop's share of their duration.
    pub time: f64,
}

/// Weighted sums over the requests that make a call in a loop.
#[derive(Default)]
struct LoopSums {
    requests: f64,
    calls: f64,
    nanos: f64,
    request_nanos: f64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Measures {
    /// Time on the critical path, with descendants.
    pub total_ms: f64,
    pub self_ms: f64,
    /// The spans' durations, whether or not the request waited for them.
    pub duration_ms: f64,
    pub calls: f64,
    pub errors: f64,
    /// From the request in which the spans took longest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub example: Option<Example>,
}

/// A group's requests, by their positions in the sample.
struct Members {
    name: String,
    is_release: bool,
    requests: Vec<usize>,
}

/// A node before the tree is pruned.
struct Candidate {
    parent: Option<usize>,
    label: Arc<Label>,
    /// Time on the critical path in all requests, unweighted so that rare and slow ones keep their nodes.
    total_nanos: u64,
    requests: usize,
    repeating_requests: usize,
    loops: LoopSums,
    /// The position in [`CallTree::nodes`].
    listed_at: Option<usize>,
}

struct Merged {
    /// Parents precede their children.
    candidates: Vec<Candidate>,
    /// By request and branch.
    candidate_of: Vec<Vec<usize>>,
    /// Of all requests.
    weight: f64,
}

impl CallTree {
    pub(crate) fn of(sample: RequestSample, densities: &[Density], skips_chunks: bool) -> Self {
        let is_sample = skips_chunks || sample.is_full();
        let mut requests = sample.requests;
        for request in &mut requests {
            request.weight /= Density::factor_at(densities, request.start_unix_nanos);
        }
        requests.sort_by_key(|request| request.duration_nanos);
        let mut merged = Merged::of(&requests);
        let mut tree = Self {
            is_sample,
            groups: Vec::new(),
            nodes: merged.list_nodes(),
        };
        for members in groups_of(&requests)
            .into_iter()
            .filter(|members| !members.requests.is_empty())
        {
            tree.add_group(members, &requests, &merged);
        }
        tree
    }

    fn add_group(&mut self, members: Members, requests: &[Request], merged: &Merged) {
        let weight: f64 = members.requests.iter().map(|at| requests[*at].weight).sum();
        let mut measures = vec![Measures::default(); self.nodes.len()];
        let mut longest = vec![None; self.nodes.len()];
        let mut duration_ms = 0.0;
        for at in &members.requests {
            let request = &requests[*at];
            let share = request.weight / weight;
            let millis = |nanos: u64| share * nanos as f64 / 1e6;
            duration_ms += millis(request.duration_nanos);
            for (branch, candidate) in request.branches.iter().zip(&merged.candidate_of[*at]) {
                let mut listed = merged.listed_from(*candidate).peekable();
                if let Some(nearest) = listed.peek() {
                    measures[*nearest].self_ms += millis(branch.own_nanos);
                }
                listed.for_each(|node| measures[node].total_ms += millis(branch.own_nanos));
                let Some(node) = merged.candidates[*candidate].listed_at else {
                    continue;
                };
                let example = || Example::new(request.trace, branch.example);
                measures[node].duration_ms += millis(branch.duration_nanos);
                measures[node].calls += share * f64::from(branch.spans);
                measures[node].errors += share * f64::from(branch.failures);
                if longest[node] < Some(branch.duration_nanos) {
                    longest[node] = Some(branch.duration_nanos);
                    measures[node].example = Some(example());
                }
                if branch.failures > 0 {
                    self.nodes[node].failed_example.get_or_insert_with(example);
                }
            }
        }
        self.nodes
            .iter_mut()
            .zip(measures)
            .for_each(|(node, measures)| node.groups.push(measures));
        self.groups.push(Group {
            name: members.name,
            is_release: members.is_release,
            requests: members.requests.len(),
            duration_ms,
        });
    }

    /// The tree as a table for a terminal or a language model, without the nodes that matter to no group.
    pub fn lines(&self) -> Vec<String> {
        let Some(all) = self.groups.first() else {
            return vec!["no request matches in this time".to_owned()];
        };
        let sizes = Vec::from_iter(
            self.groups
                .iter()
                .map(|group| format!("{} {}", group.name, group.requests)),
        );
        let headings = String::from_iter(self.groups.iter().map(|group| format!("{:>12}", group.name)));
        let mut lines = vec![
            format!(
                "{}: {}",
                if self.is_sample { "sampled requests" } else { "requests" },
                sizes.join(", ")
            ),
            "times are milliseconds on the critical path, per request".to_owned(),
            format!("  share    self   calls  errors{headings}  {:32}  span", "example"),
        ];
        let mut rows = Vec::new();
        let mut depth_below = 0;
        for node in self.nodes.iter().rev() {
            let has_time = node
                .groups
                .iter()
                .zip(&self.groups)
                .any(|(own, group)| own.total_ms >= group.duration_ms / 200.0);
            if has_time || node.is_n_plus_one || node.failed_example.is_some() || node.depth < depth_below {
                depth_below = node.depth;
                rows.extend(node.line(all));
            }
        }
        lines.extend(rows.into_iter().rev());
        lines
    }
}

impl Node {
    fn line(&self, all: &Group) -> Option<String> {
        let own = self.groups.first()?;
        let percent = |part: f64, whole: f64| format!("{:6.1}%", 100.0 * part / whole.max(f64::MIN_POSITIVE));
        let detail = match [&self.statement, &self.peer]
            .into_iter()
            .find(|detail| !detail.is_empty())
        {
            Some(detail) => format!(" → {detail}"),
            None => String::new(),
        };
        Some(format!(
            "{} {} {:7.2} {}{}  {:32}  {}{}: {}{detail}{}",
            percent(own.total_ms, all.duration_ms),
            percent(own.self_ms, all.duration_ms),
            own.calls,
            percent(own.errors, own.calls),
            String::from_iter(self.groups.iter().map(|measures| format!("{:12.2}", measures.total_ms))),
            own.example.as_ref()?.trace,
            "  ".repeat(self.depth),
            self.service,
            self.name,
            self.in_loop
                .map_or(String::new(), |Loop { requests, calls, time }| format!(
                    "  [N+1] {calls:.0} calls in {:.0}% of the requests, {:.0}% of their time",
                    100.0 * requests,
                    100.0 * time
                )),
        ))
    }
}

/// `requests` ascend by duration.
fn groups_of(requests: &[Request]) -> Vec<Members> {
    let weight: f64 = requests.iter().map(|request| request.weight).sum();
    let between = |name: &str, percentiles: std::ops::Range<f64>| {
        let mut until = 0.0;
        let overlapping = (0..requests.len()).filter(|at| {
            let from = until;
            until += requests[*at].weight;
            from < percentiles.end * weight && until > percentiles.start * weight
        });
        Members {
            name: name.to_owned(),
            is_release: false,
            requests: overlapping.collect(),
        }
    };
    let mut groups = vec![
        between("all", 0.0..1.0),
        between("typical", TYPICAL),
        between("slow", SLOW),
    ];

    let mut by_release = BTreeMap::<_, Vec<_>>::new();
    for (at, request) in requests
        .iter()
        .enumerate()
        .filter(|(_, request)| !request.release.is_empty())
    {
        by_release.entry(request.release.clone()).or_default().push(at);
    }
    let mut releases = Vec::from_iter(by_release.into_iter().map(|(name, requests)| Members {
        name,
        is_release: true,
        requests,
    }));
    let earliest = requests
        .iter()
        .map(|request| request.start_unix_nanos)
        .min()
        .unwrap_or(0);
    releases.sort_by_cached_key(|release| {
        let starts = || release.requests.iter().map(|at| requests[*at].start_unix_nanos);
        let (first, last) = (starts().min().unwrap_or(0), starts().max().unwrap_or(0));
        let usual_gap = (last - first) / release.requests.len() as u64;
        let has_run_before = first - earliest <= usual_gap.saturating_mul(GAPS_MAX);
        (
            (!has_run_before).then_some(first),
            comparison::pods::version_numbers(&release.name),
        )
    });
    if releases.len() > 1 {
        groups.extend(releases.drain(releases.len().saturating_sub(RELEASES_MAX)..));
    }
    groups
}

/// By branch: its time on the critical path, with its descendants.
fn total_nanos(branches: &[Branch]) -> Vec<u64> {
    let mut nanos = Vec::from_iter(branches.iter().map(|branch| branch.own_nanos));
    for (at, branch) in branches.iter().enumerate().rev() {
        let own = nanos[at];
        if let Some(parent) = nanos.get_mut(branch.parent as usize) {
            *parent = parent.saturating_add(own);
        }
    }
    nanos
}

/// Whether a call is made in a loop. Retries are not, nor is a call that each of many calls above it makes once.
fn is_repeated(branches: &[Branch], at: usize) -> bool {
    let branch = &branches[at];
    let ancestors = std::iter::successors(Some(at), |at| {
        Some(branches[*at].parent as usize).filter(|parent| parent < at)
    });
    let callers = ancestors
        .skip(1)
        .map(|at| &branches[at])
        .find(|above| above.is_call)
        .map_or(1, |call| call.spans);
    branch.is_call && branch.in_sequence.saturating_sub(branch.failures) >= REPEATS_MIN.saturating_mul(callers)
}

impl Merged {
    fn of(requests: &[Request]) -> Self {
        let mut candidates = Vec::new();
        let mut numbers = HashMap::new();
        let mut candidate_of = Vec::new();
        for request in requests {
            let mut of_branch: Vec<usize> = Vec::new();
            let total_nanos = total_nanos(&request.branches);
            for (at, branch) in request.branches.iter().enumerate() {
                let parent = of_branch.get(branch.parent as usize).copied();
                let number = *numbers.entry((parent, &branch.label)).or_insert_with(|| {
                    let label = Arc::clone(&branch.label);
                    candidates.push(Candidate {
                        parent,
                        label,
                        total_nanos: 0,
                        requests: 0,
                        repeating_requests: 0,
                        loops: LoopSums::default(),
                        listed_at: None,
                    });
                    candidates.len() - 1
                });
                let candidate = &mut candidates[number];
                candidate.total_nanos = candidate.total_nanos.saturating_add(branch.own_nanos);
                candidate.requests += 1;
                if is_repeated(&request.branches, at) {
                    candidate.repeating_requests += 1;
                    candidate.loops.requests += request.weight;
                    candidate.loops.calls += request.weight * f64::from(branch.spans);
                    candidate.loops.nanos += request.weight * total_nanos[at] as f64;
                    candidate.loops.request_nanos += request.weight * request.duration_nanos as f64;
                }
                of_branch.push(number);
            }
            candidate_of.push(of_branch);
        }
        for at in (0..candidates.len()).rev() {
            if let Some(parent) = candidates[at].parent {
                candidates[parent].total_nanos = candidates[parent]
                    .total_nanos
                    .saturating_add(candidates[at].total_nanos);
            }
        }
        Self {
            candidates,
            candidate_of,
            weight: requests.iter().map(|request| request.weight).sum(),
        }
    }

    /// The roots and the candidates with the most time, as nodes without measures.
    fn list_nodes(&mut self) -> Vec<Node> {
        // A parent has at least the time of its child and precedes it, so it is chosen first.
        let mut by_time = Vec::from_iter(0..self.candidates.len());
        by_time.sort_by_key(|at| std::cmp::Reverse(self.candidates[*at].total_nanos));
        let mut children = BTreeMap::<_, Vec<_>>::new();
        for (rank, at) in by_time.into_iter().enumerate().rev() {
            let parent = self.candidates[at].parent;
            if rank < NODES_MAX || parent.is_none() {
                children.entry(parent).or_default().push(at);
            }
        }
        let mut nodes = Vec::new();
        let mut pending = children.remove(&None).unwrap_or_default();
        while let Some(at) = pending.pop() {
            let depth = self.listed_from(at).count();
            let candidate = &mut self.candidates[at];
            candidate.listed_at = Some(nodes.len());
            let Label {
                service,
                name,
                statement,
                peer,
            } = Label::clone(&candidate.label);
            let is_n_plus_one = candidate.repeating_requests as f64 >= REPEATING_SHARE_MIN * candidate.requests as f64;
            let sums = &candidate.loops;
            let in_loop = is_n_plus_one.then(|| Loop {
                requests: sums.requests / self.weight,
                calls: sums.calls / sums.requests,
                time: sums.nanos / sums.request_nanos.max(1.0),
            });
            nodes.push(Node {
                depth,
                service,
                name,
                statement,
                peer,
                is_n_plus_one,
                in_loop,
                ..Node::default()
            });
            pending.extend(children.remove(&Some(at)).unwrap_or_default());
        }
        nodes
    }

    /// The nodes of a candidate and its ancestors, nearest first.
    fn listed_from(&self, candidate: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(candidate), |at| self.candidates[*at].parent)
            .filter_map(|at| self.candidates[at].listed_at)
    }
}
