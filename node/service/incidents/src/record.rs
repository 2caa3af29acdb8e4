//! The record of an incident, as it is stored and as `/api/incidents` returns it. Instants are unix seconds.
//!
//! ```text
//! pending ─► open ─► resolved ─► open again, if its cause returns soon
//!    └► forgotten
//! ```

use comparison::conditions::{all_of, any_of, service_is};
use model::TenantId;
use root_causes::{AffectedService, Cause, Chart, Ending, Harm, Incident, Removal};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::example::{Example, Exception};
use crate::timeline::{Event, EventKind, Timeline};

const CHART_STEPS_MAX: usize = 180;
/// The chart of one service is only shown to its view, and only the first services have one.
const SERVICE_CHART_STEPS_MAX: usize = 60;
const SERVICE_CHARTS_MAX: usize = 24;
/// A filter names no more services, so that it fits into a link.
const FILTERED_SERVICES_MAX: usize = 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The change is significant, and has not lasted long enough yet. Nobody is notified.
    Pending,
    #[default]
    Open,
    Resolved,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    /// The onset, a hyphen and a hash.
    pub id: String,
    /// The ids that it had while it was pending. They still find it.
    pub former_ids: Vec<String>,
    pub state: State,
    /// Whether it is open although no more requests are affected, in case its cause returns.
    pub is_recovering: bool,
    pub start: u64,
    /// `None` until it is resolved.
    pub end: Option<u64>,
    /// Why it is resolved, unless its requests have recovered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ending: Option<Ending>,
    pub cause: Cause,
    pub impact: Impact,
    pub chart: Chart,
    /// The nearest to the cause first.
    pub services: Vec<AffectedService>,
    pub exception: Option<Exception>,
    pub timeline: Timeline,
    pub examples: Vec<Example>,
    /// Whether erasure or retention has removed its texts.
    pub is_scrubbed: bool,
    /// In a list of several clusters: the cluster that has the record. It is never stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

/// The requests to the affected operations that started from the record's start until `until`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Impact {
    pub requests: u64,
    pub affected: u64,
    pub until: u64,
    pub harm: Harm,
    /// Otherwise `filter` finds exactly the affected requests in that time.
    pub is_estimate: bool,
    /// A TraceQL condition.
    pub filter: String,
}

impl State {
    pub fn word(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Open => "open",
            Self::Resolved => "resolved",
        }
    }
}

impl Impact {
    /// The sum of the counted services.
    pub(crate) fn of<'a>(services: impl IntoIterator<Item = &'a AffectedService>, until: u64) -> Self {
        let counted = Vec::from_iter(services.into_iter().filter(|service| service.is_counted));
        let filters = counted
            .iter()
            .take(FILTERED_SERVICES_MAX)
            .map(|service| service.filter.clone());
        Self {
            requests: counted.iter().map(|service| service.count.requests).sum(),
            affected: counted.iter().map(|service| service.count.affected).sum(),
            until,
            harm: counted.first().map(|service| service.harm).unwrap_or_default(),
            is_estimate: counted.len() > FILTERED_SERVICES_MAX || counted.iter().any(|service| service.is_estimate),
            filter: if counted.is_empty() {
                String::new()
            } else {
                any_of(filters)
            },
        }
    }
}

impl Record {
    /// Depends only on the parts of a cause that [`Cause::scrub`] keeps.
    pub(crate) fn id_of(tenant: &TenantId, cause: &Cause) -> String {
        let identity = [
            tenant.as_str(),
            &cause.environment,
            &cause.namespace,
            &cause.service,
            cause.kind.word(),
        ];
        format!(
            "{}-{:08x}",
            cause.since,
            XxHash3_64::oneshot(identity.join("\0").as_bytes()) as u32
        )
    }

    pub fn has_id(&self, id: &str) -> bool {
        self.id == id || self.former_ids.iter().any(|former| former == id)
    }

    /// Takes the findings of a run of detection. The state is left to the caller.
    pub(crate) fn update(&mut self, incident: &Incident) {
        let measured = &incident.measured;
        let time = match measured.time.is_empty() {
            true => incident.cause.since..incident.seen.max(incident.cause.since),
            false => measured.time.clone(),
        };
        self.start = time.start;
        self.is_recovering = incident.is_open && incident.has_ended();
        self.ending = incident.ending;
        self.cause.clone_from(&incident.cause);
        self.chart = incident.chart.coarsened(CHART_STEPS_MAX);
        self.services.clone_from(&measured.services);
        for (at, service) in self.services.iter_mut().enumerate() {
            service.chart = match at < SERVICE_CHARTS_MAX {
                true => service.chart.coarsened(SERVICE_CHART_STEPS_MAX),
                false => Chart::default(),
            };
        }
        // A closed record without `services` has its impact stored.
        if !self.services.is_empty() || self.impact.until == 0 {
            self.impact = Impact::of(measured.counted(), time.end);
        }
        incident
            .rollouts
            .iter()
            .for_each(|one| self.timeline.add(Event::of_rollout(one)));
        self.complete();
        if self.is_scrubbed {
            self.remove(Removal::All);
        }
    }

    /// Changes the state, and notes that in the timeline.
    pub(crate) fn enter(&mut self, state: State, now: u64) {
        let kind = match state {
            State::Pending => EventKind::Pending,
            State::Open => EventKind::Opened,
            State::Resolved => EventKind::Resolved,
        };
        if self.timeline.last_change().map(|event| event.kind) != Some(kind) {
            self.timeline.add(Event::new(now, kind));
        }
        self.state = state;
        self.is_recovering &= state == State::Open;
        self.end = (state == State::Resolved).then_some(self.impact.until.max(self.start));
        self.cause.until = self.end;
    }

    /// Resolves a record that detection no longer follows. `ending` is the reason, unless its requests were recovering.
    pub(crate) fn abandon(&mut self, ending: Ending, now: u64) {
        if self.end.is_none() && !self.is_recovering {
            self.ending = Some(ending);
        }
        self.enter(State::Resolved, now);
    }

    /// Derives the fields that a record may be stored without.
    pub(crate) fn complete(&mut self) {
        let cause = &mut self.cause;
        if cause.summary.is_empty() {
            cause.summary.clone_from(&cause.message);
        }
        if cause.title.is_empty() {
            cause.title = format!("Incident in {}", cause.service);
        }
        if self.end.is_some() {
            self.state = State::Resolved;
        }
        if self.impact.until == 0 {
            let charted = self.chart.start + self.chart.step * self.chart.requests.len() as u64;
            self.impact.until = self.end.unwrap_or(charted).max(self.start);
        }
        if self.impact.filter.is_empty() {
            self.impact.filter.clone_from(&cause.filter);
            self.impact.is_estimate = true;
        }
    }

    /// Whether the service has the cause, suffers from it, or passes it on. `namespace: None` stands for any.
    pub fn concerns(&self, service: &str, namespace: Option<&str>) -> bool {
        let cause = [(&self.cause.service, &self.cause.namespace)];
        let affected = self.services.iter().map(|one| (&one.service, &one.namespace));
        let mut namesakes = cause
            .into_iter()
            .chain(affected)
            .filter(|(name, _)| *name == service)
            .peekable();
        match namesakes.peek() {
            Some(_) => namesakes.any(|(_, own)| namespace.is_none_or(|wanted| wanted == own)),
            None => self.cause.path.iter().any(|name| name == service),
        }
    }

    /// Whether both are of one environment, and have an affected service in common.
    pub(crate) fn shares_service(&self, other: &Self) -> bool {
        let is_shared = |one: &AffectedService| other.concerns(&one.service, Some(&one.namespace));
        self.cause.environment == other.cause.environment && self.services.iter().any(is_shared)
    }

    pub(crate) fn remove(&mut self, removal: Removal) {
        self.cause.remove_details();
        self.examples.clear();
        self.exception = None;
        if removal == Removal::Details {
            return;
        }
        self.cause.scrub();
        self.timeline.retain(|event| event.kind != EventKind::Release);
        for service in &mut self.services {
            service.filter = all_of([service_is(&service.service)]);
        }
        self.impact.filter.clear();
        self.is_scrubbed = true;
        self.complete();
    }
}
