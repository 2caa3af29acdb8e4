//! The alerts of the latest scrape of `/metrics/changes`, so that `/api/changes` names their causes while they are open. Its
//! own search covers an hour, in which a longer incident is its own baseline.
//!
//! Only the ring's leader has alerts, so only its answers gain from them.

use std::collections::HashMap;

use comparison::changes::Question;
use model::TenantId;
use parking_lot::Mutex;

use backend::querier::ChangesAnswer;

const SECOND: u64 = 1_000_000_000;
/// Alerts are forgotten when no scrape has had them for this long.
const REMEMBERED_NANOS: u64 = 600 * SECOND;
/// The newest time that is compared, and the time between the baseline and the onset, as for the alert itself.
const WINDOW_NANOS: u64 = 600 * SECOND;
const MARGIN_NANOS: u64 = 15 * SECOND;

/// The onsets of a tenant's alerts by service, in unix seconds.
#[derive(Debug, Clone, Default)]
pub(super) struct Onsets(pub(super) HashMap<String, u64>);

/// By tenant, with the time of the scrape in unix nanoseconds.
#[derive(Default)]
pub(super) struct OpenAlerts(Mutex<HashMap<TenantId, (u64, Onsets)>>);

impl OpenAlerts {
    pub(super) fn set(&self, tenant: &TenantId, onsets: Onsets, now_unix_nanos: u64) {
        let mut all = self.0.lock();
        all.insert(tenant.clone(), (now_unix_nanos, onsets));
        all.retain(|_, (at, onsets)| !onsets.0.is_empty() && at.abs_diff(now_unix_nanos) < REMEMBERED_NANOS);
    }

    pub(super) fn at(&self, tenant: &TenantId, unix_nanos: u64) -> Onsets {
        match self.0.lock().get(tenant) {
            Some((at, onsets)) if at.abs_diff(unix_nanos) < REMEMBERED_NANOS => onsets.clone(),
            _ => Onsets::default(),
        }
    }
}

impl Onsets {
    /// The question with its baseline before the first onset. `None` if it names its own times, or if the onset is so
    /// recent that it finds it.
    pub(super) fn question(&self, asked: &Question) -> Option<Question> {
        let onset = self.0.values().min()?.saturating_mul(SECOND);
        let start = asked.end_unix_nanos.saturating_sub(WINDOW_NANOS);
        (asked.start_unix_nanos.is_none() && asked.ago.is_none() && onset < start).then(|| Question {
            start_unix_nanos: Some(start),
            ago: Some(asked.end_unix_nanos - onset.saturating_sub(MARGIN_NANOS)),
            ..asked.clone()
        })
    }

    /// Gives causes the onsets of their alerts: in the answer to [`Onsets::question`] they begin with the window.
    pub(super) fn date(&self, mut answer: ChangesAnswer) -> ChangesAnswer {
        for cause in &mut answer.causes {
            cause.since = self.0.get(&cause.service).copied().unwrap_or(cause.since);
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_baseline_lies_before_a_tenants_alert_until_it_closes_or_is_no_longer_scraped() {
        let (alerts, now) = (OpenAlerts::default(), 9_000 * SECOND);
        let [own, other] = ["a", "b"].map(|name| TenantId::new(name).unwrap());
        let baseline_end = |tenant, start_unix_nanos, end_unix_nanos| {
            let asked = Question {
                search: None,
                start_unix_nanos,
                end_unix_nanos,
                ago: None,
            };
            Some((end_unix_nanos - alerts.at(tenant, end_unix_nanos).question(&asked)?.ago?) / SECOND)
        };
        alerts.set(
            &own,
            Onsets([("pay".into(), 3_000), ("cart".into(), 8_000)].into()),
            now,
        );
        assert_eq!(baseline_end(&own, None, now), Some(2_985));
        assert_eq!(baseline_end(&other, None, now), None);
        assert_eq!(baseline_end(&own, Some(now - SECOND), now), None);
        assert_eq!(baseline_end(&own, None, now + REMEMBERED_NANOS), None);
        alerts.set(&own, Onsets::default(), now);
        assert_eq!(baseline_end(&own, None, now), None);
    }
}
