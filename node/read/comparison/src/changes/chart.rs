//! The requests of an incident over time. They are copied from the counts while it is open, so they outlast thinning.

use serde::{Deserialize, Serialize};

use super::BASELINE;
use super::anomaly::{Anomaly, Harm};
use super::history::History;
use crate::SECOND;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Chart {
    /// Unix seconds, half an hour before the onset.
    pub start: u64,
    /// Seconds.
    pub step: u64,
    /// By step: the requests to the affected operations. After a drop in traffic, those that were expected.
    pub requests: Vec<u64>,
    /// By step: those of them that failed, were slow or were missing.
    pub affected: Vec<u64>,
}

impl Chart {
    /// Replaces the whole minutes that `history` has, and keeps the earlier ones.
    pub(super) fn extend(&mut self, history: &History, onset: u64, anomalies: &[&Anomaly]) {
        // Not every history has the waits of messages.
        let Some(lines) = anomalies
            .iter()
            .map(|one| one.line(history))
            .collect::<Option<Vec<_>>>()
        else {
            return;
        };
        self.start = onset.saturating_sub(BASELINE / SECOND) / 60 * 60;
        self.step = 60;
        let kept = (history.start.saturating_sub(self.start) / 60) as usize;
        let minutes = history.minute_of(self.start)..history.minute_of(history.end);
        for values in [&mut self.requests, &mut self.affected] {
            values.truncate(kept);
            values.resize(kept + minutes.len(), 0);
        }
        for (anomaly, hits) in anomalies.iter().zip(lines) {
            let counted = history.line(&history.operations, |key| anomaly.scope.has(key), None);
            for (at, minute) in (kept..).zip(minutes.clone()) {
                let arrived = counted[minute].requests;
                let is_missing = anomaly.harm == Harm::Absence
                    && history.time_of(minute + 1) > anomaly.since
                    && history.time_of(minute) < anomaly.seen;
                let requests = if is_missing {
                    arrived.max(60.0 * anomaly.usual)
                } else {
                    arrived
                };
                let affected = if anomaly.harm == Harm::Absence {
                    requests - arrived
                } else {
                    arrived * hits[minute].share()
                };
                self.requests[at] += requests.round() as u64;
                self.affected[at] += affected.round() as u64;
            }
        }
    }

    /// The same chart in longer steps, without an incomplete last one.
    #[must_use]
    pub fn coarsened(&self, steps_max: usize) -> Self {
        let factor = self.requests.len().div_ceil(steps_max).max(1);
        let sums = |values: &[u64]| values.chunks_exact(factor).map(|chunk| chunk.iter().sum()).collect();
        Self {
            start: self.start,
            step: self.step * factor as u64,
            requests: sums(&self.requests),
            affected: sums(&self.affected),
        }
    }
}
