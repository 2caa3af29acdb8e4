//! The JSON of `/api/compare`. Times are in milliseconds, instants in unix seconds, shares from 0 to 1.

use serde::{Deserialize, Serialize};

use crate::details::Clue;

/// The outcome of a comparison. For a selection, "old" is the baseline and "new" the selection.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Answer {
    pub result: Outcome,
    pub service: String,
    /// The deployment environment of the new pods; empty if their spans name none.
    pub environment: String,
    /// Their Kubernetes namespace, if the service runs in several namespaces of that environment.
    pub namespace: String,
    /// The verdicts on the service's other environments and namespaces, the worst first.
    pub others: Vec<EnvironmentVerdict>,
    /// Whether it lacks only a rollout or traffic, so that it does not hold back a pass in another environment.
    #[serde(skip)]
    pub is_negligible: bool,
    /// Display names of the old and the new side.
    pub old: String,
    pub new: String,
    /// Minute 0: the first request to the new pods.
    pub start: u64,
    /// Minutes of the new pods' traffic on which the verdict is based.
    pub minutes: u64,
    /// Share of the traffic in operations that have enough requests on both sides.
    pub compared: f64,
    /// Whether old pods received requests in the second half of those minutes.
    pub together: bool,
    pub requests: Sides<usize>,
    /// Whether counts are of a sample of the traces.
    pub sampled: bool,
    /// Rare operations, calls and errors that were not compared.
    pub left_out: usize,
    /// Blocks and nodes that could not be read.
    pub missing: Vec<String>,
    pub selection: Option<Split>,
    /// Newest first.
    pub versions: Vec<Version>,
    /// Most important first.
    pub findings: Vec<Finding>,
    pub operations: Vec<OperationSummary>,
}

impl Answer {
    /// An inconclusive answer; `message` gives the reason and the remedy.
    pub fn inconclusive(message: impl Into<String>) -> Self {
        let result = Outcome {
            verdict: ComparisonVerdict::Inconclusive,
            message: message.into(),
        };
        Self {
            result,
            ..Self::default()
        }
    }

    /// The answer when a part of the traces could not be read.
    pub fn incomplete(missing: Vec<String>) -> Self {
        let first = missing.first().map_or("", String::as_str);
        let message = format!("not all traces could be read; ask again, and see /status if it stays so: {first}");
        Self {
            missing,
            ..Self::inconclusive(message)
        }
    }
}

/// A short form of an [`Answer`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EnvironmentVerdict {
    pub environment: String,
    pub namespace: String,
    pub old: String,
    pub new: String,
    pub result: Outcome,
}

/// The environment and the namespace of a verdict in words; `None` if it has neither.
pub fn place(environment: &str, namespace: &str) -> Option<String> {
    match (environment, namespace) {
        ("", "") => None,
        (_, "") => Some(environment.to_owned()),
        ("", _) => Some(format!("the namespace {namespace}")),
        _ => Some(format!("{environment} (namespace {namespace})")),
    }
}

/// The part of the answer that Argo Rollouts keeps.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    pub verdict: ComparisonVerdict,
    pub message: String,
}

/// A rollout passes or fails; a selection is different or the same; a window has changed or is the same.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ComparisonVerdict {
    Pass,
    Fail,
    Different,
    Changed,
    Same,
    #[default]
    Inconclusive,
}

impl ComparisonVerdict {
    /// The verdicts of `/api/compare`.
    pub const ALL: [Self; 5] = [Self::Pass, Self::Fail, Self::Different, Self::Same, Self::Inconclusive];

    /// The verdict's name in JSON.
    pub fn word(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Fail => "fail",
            Self::Different => "different",
            Self::Changed => "changed",
            Self::Same => "same",
            Self::Inconclusive => "inconclusive",
        }
    }
}

/// How traces were divided into selection and baseline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Split {
    /// Matching traces of the window against all others.
    Window,
    /// Matching traces of the hour around the window against all others.
    Widened,
    /// The slowest 5 % of the matching traces against the rest of them.
    Slowest,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Sides<T> {
    pub old: T,
    pub new: T,
}

/// Pods that run the same code.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Version {
    pub name: String,
    /// A value for the parameters `old` and `new`.
    pub id: String,
    pub pods: usize,
    pub first: u64,
    pub last: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Errors,
    Calls,
    #[default]
    Time,
    Attribute,
    Tokens,
}

impl Kind {
    /// The kind's name in JSON.
    pub fn word(self) -> &'static str {
        match self {
            Self::Errors => "errors",
            Self::Calls => "calls",
            Self::Time => "time",
            Self::Tokens => "tokens",
            Self::Attribute => "attribute",
        }
    }
}

/// A difference that is both large and statistically significant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: Kind,
    /// Whether the finding fails the rollout; otherwise it is only reported.
    pub fails: bool,
    pub message: String,
    pub operation: String,
    pub caller: String,
    pub service: String,
    /// A span's name or an attribute's key; empty for the request as a whole.
    pub what: String,
    /// A call's target, an error's type and message, or an attribute's value.
    pub detail: String,
    /// Shares for errors and attributes, otherwise calls or time per request.
    pub old: f64,
    pub new: f64,
    /// `new / old`; absent if `old` is 0.
    pub times: Option<f64>,
    pub confidence: f64,
    /// A TraceQL condition that selects the affected spans.
    pub filter: String,
    /// Stored requests that reach the limit, and all that were counted. Shares have sampling weights, and these do not.
    pub requests: Sides<[usize; 2]>,
    /// A typical old trace, and a typical one of the new traces that reach the limit.
    pub traces: Sides<String>,
    /// In a selection: the service's other slow spans, also under other roots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<String>,
    #[serde(skip)]
    pub clue: Option<Clue>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OperationSummary {
    pub service: String,
    pub operation: String,
    pub caller: String,
    /// The operation's share of the old traffic; for a selection, of the selected traces.
    pub share: f64,
    pub compared: bool,
    pub old: Option<SideSummary>,
    pub new: Option<SideSummary>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SideSummary {
    pub requests: usize,
    pub errors: f64,
    pub p50: f64,
    pub p95: f64,
    /// Mean per request.
    pub calls: f64,
}

/// Rounds to four decimals, so that JSON does not show `f32` rounding noise.
pub fn rounded(value: f64) -> f64 {
    (value * 1e4).round() / 1e4
}
