//! A silence: all spans of an environment stop at once, as behind a dead Collector. It is one change, and no service is its cause.
//!
//! All times are unix seconds.

use crate::anomaly::{Anomaly, Harm};
use crate::answer::Cause;
use crate::constants::MISSING_MIN;
use crate::history::{History, MinuteTotals};

const REASON: &str = "either the traffic or its export has stopped";

impl Cause {
    pub(crate) fn mark_as_silence(&mut self) {
        self.message += &format!("; no other spans arrive either, so {REASON}");
        self.title = "No spans arrive".to_owned();
        self.summary = REASON.to_owned();
        self.is_unattributed = true;
    }
}

/// Gives the drops that are part of a silence its onset. The last request of a quiet service came minutes before it by chance.
///
/// `anomalies` has the most certain first.
pub(crate) fn align_onsets(history: &History, anomalies: &mut [Anomaly]) {
    for (environment, last_minute) in &history.last_minutes {
        if last_minute + 2 >= history.minutes() {
            continue;
        }
        let is_drop = |one: &&mut Anomaly| one.harm == Harm::Absence && one.scope.environment == *environment;
        let drops = Vec::from_iter(anomalies.iter_mut().filter(is_drop));
        let last_seconds = history.time_of(*last_minute)..=history.time_of(last_minute + 1);
        let onset = drops
            .iter()
            .map(|one| one.since)
            .find(|since| last_seconds.contains(since));
        let onset = onset.unwrap_or(*last_seconds.end());
        for drop in drops.into_iter().filter(|drop| !began_before(history, drop, onset)) {
            *drop = Anomaly {
                usual: drop.usual,
                evidence: drop.evidence,
                ..Anomaly::new(&drop.scope, Harm::Absence, onset)
            };
        }
    }
}

/// Whether enough requests were missing before the silence to be a drop of their own.
fn began_before(history: &History, drop: &Anomaly, onset: u64) -> bool {
    let line = drop.line(history).unwrap_or_default();
    let minutes = history.minute_of(drop.since + 59)..history.minute_of(onset);
    let arrived = MinuteTotals::sum(line.get(minutes.clone()).unwrap_or_default()).requests;
    let all = MinuteTotals::sum(&line);
    let missing_spans = (drop.usual * 60.0 * minutes.len() as f64 - arrived) * all.spans / all.requests;
    missing_spans >= MISSING_MIN
}
