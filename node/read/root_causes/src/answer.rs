//! The JSON of `/api/changes`. Times are in milliseconds, instants in unix seconds, shares from 0 to 1.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use serde::{Deserialize, Serialize};

use crate::anomaly::Anomaly;
use crate::onset::Course;
use crate::repeats::HitTraces;
use comparison::answer::{Answer, Kind, Outcome, Sides};
use comparison::conditions::{all_of, any_of, service_is};
use comparison::details::Clue;
use comparison::facts::Request;
use comparison::findings::Effect;

/// "Old" is the time before, and "new" the window.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Changes {
    /// `changed`, `same` or `inconclusive`, with the first cause or the reason.
    pub result: Outcome,
    /// The window, as it was given or found.
    pub start: u64,
    pub end: u64,
    /// The traces that were compared.
    pub traces: Sides<usize>,
    /// Share of the window's requests in operations that have enough on both sides.
    pub compared: f64,
    /// Whether counts are of a sample of the traces.
    pub sampled: bool,
    /// Rare operations, calls and errors that were not compared.
    pub left_out: usize,
    /// Blocks and nodes that could not be read.
    pub missing: Vec<String>,
    /// One for each service and environment, by how much of the added time and errors it explains.
    pub causes: Vec<Cause>,
    /// Changes that are too young to be judged. Each names the service or peer to which the counts of calls lead.
    pub pending: Vec<Cause>,
    /// Changes from which nobody suffers, the latest first.
    pub notes: Vec<Note>,
}

/// Keeps the reason why a comparison ended early.
impl From<Answer> for Changes {
    fn from(answer: Answer) -> Self {
        Self {
            result: answer.result,
            missing: answer.missing,
            ..Self::default()
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Cause {
    /// A service, or a peer that sends no spans.
    pub service: String,
    /// Empty if the spans name none, or if the cause is from a sample of a single environment.
    pub environment: String,
    pub namespace: String,
    pub kind: Kind,
    pub message: String,
    /// A few words that name only the service.
    pub title: String,
    /// The message without its shares, and without the parts that have a field of their own.
    pub summary: String,
    /// The error of the affected spans, as one of them has it.
    pub error_message: Option<String>,
    /// Whether the service only shows the change, and the root cause is unknown.
    pub is_unattributed: bool,
    /// The operation in which it shows most.
    pub operation: String,
    /// The numbers of the message: time, calls or tokens per request, shares of the requests, or requests per second.
    pub old: f64,
    pub new: f64,
    /// The start of the first affected trace.
    pub since: u64,
    /// The start of the last affected trace, if later ones are healthy.
    pub until: Option<u64>,
    /// The `pod`, `node`, `zone` and `version` outside of which requests are healthy.
    pub confined_to: BTreeMap<String, String>,
    /// The services from the root of an affected trace to the cause.
    pub path: Vec<String>,
    /// Its part of the added time and errors of all causes.
    pub share: f64,
    pub confidence: f64,
    /// A TraceQL condition that selects the affected spans.
    pub filter: String,
    /// Stored requests that reach the limit, and all that were counted. Shares have sampling weights, and these do not.
    pub requests: Sides<[usize; 2]>,
    /// A typical trace of the time before, and a typical affected one. Requests that no longer come have none.
    pub traces: Sides<String>,
    /// The other differences that it explains.
    pub effects: Vec<Symptom>,
    /// The version of the service that came with the change.
    pub release: Option<String>,
    /// The statement that is slow, repeated or failing, without its literals.
    pub statement: Option<String>,
    /// Attributes and query parameters that the affected requests share, or that flood the service.
    pub inputs: BTreeMap<String, String>,
    #[serde(skip)]
    pub(crate) clue: Option<Clue>,
    /// The part of `message` that is an error without its numbers.
    #[serde(skip)]
    pub(crate) error: String,
    #[serde(skip)]
    pub(crate) impact: f64,
    #[serde(skip)]
    pub(crate) course: Course,
    /// The services whose spans show it, and the database for which they wait.
    #[serde(skip)]
    pub(crate) witnesses: BTreeSet<String>,
    #[serde(skip)]
    pub(crate) database: Option<String>,
    #[serde(skip)]
    pub(crate) hits: Hits,
    /// The anomalies that it explains.
    #[serde(skip)]
    pub(crate) anomalies: Vec<Anomaly>,
    #[serde(skip)]
    pub(crate) hit_traces: Vec<HitTraces>,
    #[serde(skip)]
    pub(crate) has_errors: bool,
    #[serde(skip)]
    pub(crate) has_lag: bool,
    #[serde(skip)]
    pub(crate) is_absence: bool,
    /// Whether only counts show it, so that its service may be a victim.
    #[serde(skip)]
    pub(crate) is_symptom: bool,
    /// Whether it matters although no request fails or waits: more tokens or model calls.
    #[serde(skip)]
    pub(crate) is_uncounted: bool,
}

impl Cause {
    /// Drops all text and ids that come from spans, except for the names of services.
    pub fn scrub(&mut self) {
        let change = match self.kind {
            Kind::Errors => "errors increased",
            Kind::Time => "latency increased",
            Kind::Calls => "traffic changed",
            Kind::Attribute | Kind::Tokens => "requests changed",
        };
        *self = Self {
            message: format!(
                "{}: {change}; the details were removed by erasure or retention",
                self.service
            ),
            filter: self.filter_of_services(),
            title: take(&mut self.title),
            is_unattributed: self.is_unattributed,
            service: take(&mut self.service),
            environment: take(&mut self.environment),
            namespace: take(&mut self.namespace),
            kind: self.kind,
            old: self.old,
            new: self.new,
            since: self.since,
            until: self.until,
            confidence: self.confidence,
            path: take(&mut self.path),
            ..Self::default()
        };
    }

    /// Drops all that was taken from single traces, but for the message.
    pub fn remove_details(&mut self) {
        self.effects.clear();
        self.inputs.clear();
        self.statement = None;
        self.error_message = None;
        self.traces = Sides::default();
    }

    /// A filter that names only services. A peer that sends no spans is seen in those of the services before it.
    fn filter_of_services(&self) -> String {
        let own = service_is(&self.service);
        if own.as_ref().is_none_or(|own| self.filter.starts_with(own)) {
            return all_of([own]);
        }
        let names = BTreeSet::from_iter(self.path.iter().chain([&self.service]));
        let services: Option<Vec<String>> = names.into_iter().map(|name| service_is(name)).collect();
        all_of([services.map(any_of)])
    }
}

pub(crate) struct Findings {
    pub(crate) causes: Vec<Cause>,
    pub(crate) pending: Vec<Cause>,
    pub(crate) notes: Vec<Note>,
}

/// Requests of a sample, by trace and operation.
pub(crate) type Hits = hashbrown::HashSet<(model::TraceId, u32)>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Symptom {
    pub service: String,
    pub message: String,
}

impl From<Cause> for Symptom {
    fn from(Cause { service, message, .. }: Cause) -> Self {
        Self { service, message }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Note {
    pub kind: NoteKind,
    pub service: String,
    pub message: String,
    pub since: u64,
}

impl Note {
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.kind == other.kind && self.service == other.service
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NoteKind {
    Release,
    /// New pods of the same release.
    Restart,
    /// Calls have vanished, multiplied or failed, without unusual or lasting harm.
    Calls,
    /// A service is slower, but too little, too briefly or as at earlier times.
    Time,
    /// Requests have fallen, as they do every day, or have moved to other operations.
    Traffic,
    /// A service works, but its spans have stopped.
    Spans,
    /// A service asks another language model.
    Model,
}

/// The requests that reach the limit.
pub(crate) fn hits<'a>(effect: &'a Effect<'a>) -> impl Iterator<Item = &'a Request> {
    effect.hits.iter().map(|at| effect.difference.table.requests[*at])
}
