//! The time of an incident that is over, which no later baseline includes. All times are unix seconds.

use std::ops::Range;

use crate::anomaly::Anomaly;
use crate::constants::BASELINE_MIN;
use crate::history::{Disturbance, History};
use comparison::SECOND;
use comparison::facts::Requests;

impl History {
    /// The disturbed times of one service, or of any in the environment.
    pub(crate) fn disturbed(&self, environment: &str, service: Option<&str>) -> Vec<Range<u64>> {
        let is_chosen = |one: &&Disturbance| {
            one.environment == environment && service.is_none_or(|service| one.services.contains(service))
        };
        let chosen = self.disturbances.iter().filter(is_chosen);
        chosen.map(|one| one.time.clone()).collect()
    }

    /// By minute: whether the tenant had requests, outside of these times.
    pub(crate) fn undisturbed_minutes(&self, disturbed: &[Range<u64>]) -> Vec<bool> {
        let mut minutes = self.is_active.clone();
        for time in disturbed {
            minutes[self.minute_of(time.start)..self.minute_of(time.end)].fill(false);
        }
        minutes
    }

    /// Drops the traces of earlier incidents from the baseline of an anomaly, if enough of it is left.
    pub(crate) fn clean_baseline(&self, anomaly: &Anomaly, sample: &mut Requests) {
        let disturbed = self.disturbed(&anomaly.scope.environment, None);
        let baseline = self.minute_of(anomaly.baseline.start)..self.minute_of(anomaly.baseline.end);
        let minutes = self.undisturbed_minutes(&disturbed);
        let left = minutes
            .get(baseline)
            .unwrap_or_default()
            .iter()
            .filter(|is_left| **is_left);
        if left.count() >= BASELINE_MIN {
            sample.rows.retain(|row| {
                let start = row.start_unix_nanos / SECOND;
                start >= anomaly.baseline.end || !disturbed.iter().any(|time| time.contains(&start))
            });
        }
    }
}
