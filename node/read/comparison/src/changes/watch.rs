//! The open incidents of one tenant, for alerts: causes that have lasted, each with a message that stays the same.
//!
//! ```text
//! a lasting cause ─► pending ─► confirmed by the next answer, a minute after its onset ─► open ─► missed twice ─► closed
//! ```
//! While nothing is wrong, the last hour is searched. From the first cause on, the baseline stays the time before it, so a
//! long incident never becomes its own baseline. It is released when it would hold no more of the incident, or after a day.

use serde::{Deserialize, Serialize};

use super::{BASELINE, Cause, Changes, Question};
use crate::SECOND;
use crate::answer::{Kind, Verdict};

/// All times here are in seconds.
const LASTED: u64 = 60;
/// The onset of one incident may be dated this much later by another answer.
const DRIFT: u64 = 15;
/// A cause in another service continues an incident if it begins within this time of it.
const TOGETHER: u64 = 120;
/// The baseline ends this long before the onset.
const MARGIN: u64 = 15;
const WINDOW: u64 = 600;
/// After this time a change is the new normal.
const PINNED_MAX: u64 = 24 * 3_600;
/// A store is asked thousands of times a day, so an alert needs more affected requests and more confidence than a page.
const REQUESTS_MIN: usize = 15;
const CONFIDENCE_MIN: f64 = 0.9999;
const MISSES_MAX: u8 = 2;
const INCIDENTS_MAX: usize = 10;
const MESSAGE_BYTES_MAX: usize = 500;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Incident {
    pub service: String,
    pub kind: Kind,
    pub message: String,
    /// In unix seconds.
    pub since: u64,
    is_open: bool,
    /// The latest answers in a row that lack it.
    misses: u8,
}

/// The state between two answers. It equals the default while there is nothing to remember.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Watch {
    baseline_end: Option<u64>,
    /// When the last incident was closed.
    closed_at: Option<u64>,
    incidents: Vec<Incident>,
}

impl Watch {
    pub fn open_incidents(&self) -> Vec<Incident> {
        self.incidents
            .iter()
            .filter(|incident| incident.is_open)
            .cloned()
            .collect()
    }

    /// Releases the baseline if it is due, and returns the question to ask now.
    pub fn question(&mut self, now_unix_nanos: u64) -> Question {
        let now = now_unix_nanos / SECOND;
        let is_over =
            self.incidents.is_empty() && self.closed_at.is_none_or(|closed| closed + (BASELINE / SECOND) <= now);
        if is_over
            || self
                .baseline_end
                .is_none_or(|end| !(end + 1..end + PINNED_MAX).contains(&now))
        {
            *self = Self::default();
        }
        let start = |end: u64| {
            (end + 1)
                .max(self.closed_at.filter(|_| self.incidents.is_empty()).unwrap_or(0))
                .max(now.saturating_sub(WINDOW))
        };
        Question {
            search: None,
            start_unix_nanos: self.baseline_end.map(|end| start(end).min(now) * SECOND),
            end_unix_nanos: now_unix_nanos,
            ago: self.baseline_end.map(|end| now_unix_nanos - end * SECOND),
        }
    }

    /// Takes the complete answer to [`Watch::question`].
    pub fn update(&mut self, answer: &Changes, now_unix_nanos: u64) {
        let now = now_unix_nanos / SECOND;
        let mut causes = Vec::from_iter(answer.causes.iter().filter(|cause| cause.until.is_none()));
        let services = Vec::from_iter(self.incidents.iter().map(|incident| incident.service.clone()));
        let was_open = self.incidents.iter().any(|incident| incident.is_open);
        self.incidents.retain_mut(|incident| {
            // In a window that has moved on, every lasting cause begins with the window.
            let is_same = |cause: &&Cause| {
                !services.contains(&cause.service) && cause.since <= answer.start.max(incident.since) + TOGETHER
            };
            let own = causes.iter().position(|cause| cause.service == incident.service);
            let found = own
                .or_else(|| causes.iter().position(is_same))
                .map(|at| causes.remove(at));
            match found {
                // The onset of a silence moves on if it is only that of spans that are very late.
                Some(cause) if !incident.is_open => {
                    let is_certain = cause.requests.new[0] >= REQUESTS_MIN && cause.confidence >= CONFIDENCE_MIN;
                    let is_open = is_certain && cause.since <= incident.since + DRIFT && cause.since + LASTED <= now;
                    *incident = Incident::of(cause, is_open);
                }
                Some(_) => incident.misses = 0,
                None => incident.misses += u8::from(answer.result.verdict != Verdict::Inconclusive),
            }
            found.is_some() || (incident.is_open && incident.misses < MISSES_MAX)
        });
        self.incidents
            .extend(causes.into_iter().map(|cause| Incident::of(cause, false)));
        self.incidents.truncate(INCIDENTS_MAX);
        if was_open && self.open_incidents().is_empty() {
            self.closed_at = Some(now);
        }
        let onset = self
            .incidents
            .iter()
            .map(|incident| incident.since.saturating_sub(MARGIN))
            .min();
        self.baseline_end = self.baseline_end.or(onset);
    }
}

impl Incident {
    fn of(cause: &Cause, is_open: bool) -> Self {
        Self {
            service: cause.service.clone(),
            kind: cause.kind,
            message: cause.message[..cause.message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned(),
            since: cause.since,
            is_open,
            misses: 0,
        }
    }
}
