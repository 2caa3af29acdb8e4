//! Batching by a fixed tick (`replication.tick`): decides whether a write waits for the next one, to share a message and a sync with others.
//!
//! Waiting pays if other writes arrive meanwhile. It harms senders that wait for each answer before they send again:
//! they fall silent, and their throughput drops. So a [`Pacer`] holds writes only while that brings company all through
//! a tick, and otherwise tries again in rare probes.
//!
//! Ticks are multiples of the interval on the wall clock. All shards thus hold and probe at the same moments, and a
//! request that spans many shards waits once. A wrong clock costs at most one more interval.
//!
//! Invariants: no write is held for more than one interval; an idle node holds none; a lone sender is held in one tick
//! of [`PROBE_TICKS_MAX`], once the probes have backed off.

use std::time::Duration;

/// Ticks that a pacer goes on holding without company.
const CREDIT_MAX: u64 = 8;
/// Ticks between probes: doubled by each one that fails. Powers of two, so that all pacers probe together.
const PROBE_TICKS_MIN: u64 = 32;
const PROBE_TICKS_MAX: u64 = 256;
/// The least writes between two probes at which a probe is worth its wait.
const PROBE_WRITES_MIN: u64 = 32;

#[derive(Debug)]
pub(crate) struct Pacer {
    interval_nanos: u64,
    /// How long before the common tick this pacer's tick is.
    lead_nanos: u64,
    /// The number of the tick in which the last write arrived.
    tick: u64,
    /// When the first and the last write of that tick arrived, from its start; `None` if the tick is not held.
    held: Option<(u64, u64)>,
    /// Ticks to hold before giving up.
    credit: u64,
    probe_ticks: u64,
    /// Writes since the last tick at which a probe was possible.
    writes: u64,
}

impl Pacer {
    /// The pacer of a shard's proposals.
    pub(crate) fn of_leader(interval: Duration) -> Self {
        Self {
            interval_nanos: u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX),
            lead_nanos: 0,
            tick: 0,
            held: None,
            credit: 0,
            probe_ticks: PROBE_TICKS_MIN,
            writes: 0,
        }
    }

    /// The pacer of forwarded writes. They leave early enough to reach their leaders before those propose.
    pub(crate) fn of_gateway(interval: Duration) -> Self {
        let mut pacer = Self::of_leader(interval);
        pacer.lead_nanos = pacer.interval_nanos / 4;
        pacer
    }

    /// Notes a write, and returns how long it waits.
    pub(crate) fn hold(&mut self, now_unix_nanos: u64) -> Duration {
        let (now, interval) = (now_unix_nanos.saturating_add(self.lead_nanos), self.interval_nanos);
        let Some(tick) = now.checked_div(interval) else {
            return Duration::ZERO;
        };
        let offset = now % interval;
        if tick != self.tick {
            self.held = self.begin(tick).then_some((offset, offset));
        }
        self.writes += 1;
        let Some((_, last)) = &mut self.held else {
            return Duration::ZERO;
        };
        *last = offset;
        Duration::from_nanos(interval - offset)
    }

    /// Judges the last tick, and returns whether `tick` is held.
    fn begin(&mut self, tick: u64) -> bool {
        let former = std::mem::replace(&mut self.tick, tick);
        if let Some((first, last)) = self.held {
            // Senders that wait for their answers all send at the start of a tick, right after they got them.
            let had_company = last >= self.interval_nanos / 2 && last.saturating_sub(first) >= self.interval_nanos / 4;
            if had_company {
                self.credit = CREDIT_MAX.min(self.credit + 2);
                self.probe_ticks = PROBE_TICKS_MIN;
            } else if self.credit == 0 {
                self.probe_ticks = PROBE_TICKS_MAX.min(self.probe_ticks * 2);
            }
            self.credit = self.credit.saturating_sub(u64::from(!had_company));
        }
        let empty_ticks = tick.abs_diff(former) - 1;
        self.credit = self.credit.saturating_sub(empty_ticks);
        if tick / self.probe_ticks == former / self.probe_ticks {
            return self.credit > 0;
        }
        let is_busy = std::mem::take(&mut self.writes) >= PROBE_WRITES_MIN;
        self.credit > 0 || (is_busy && tick.is_multiple_of(self.probe_ticks))
    }
}

#[cfg(test)]
mod tests {
    //! Runs senders against a pacer in simulated time, and counts entries and answers.

    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const MILLI: u64 = 1_000_000;
    const START: u64 = 1_700_000_000_123 * MILLI;
    const END: u64 = START + 600_000 * MILLI;
    const COMMIT: u64 = 5 * MILLI;

    fn pacer() -> Pacer {
        Pacer::of_leader(Duration::from_millis(100))
    }

    /// Independent senders, `per_second` in all: the entries a second, and the share of writes that waited.
    fn open_loop(pacer: &mut Pacer, per_second: f64) -> (f64, f64) {
        let mut rng = StdRng::seed_from_u64(1);
        let (mut now, mut entries, mut held, mut writes) = (START, BTreeSet::new(), 0.0, 0.0);
        while now < END {
            now += (-(1.0 - rng.random::<f64>()).ln() / per_second * 1e9) as u64;
            let hold = pacer.hold(now).as_nanos() as u64;
            assert!(hold <= 100 * MILLI);
            entries.insert(now + hold);
            (held, writes) = (held + f64::from(hold > 0), writes + 1.0);
        }
        (entries.len() as f64 / 600.0, held / writes)
    }

    /// Senders that wait for each answer and then `think`: their throughput, as a share of that without a pacer.
    fn closed_loop(pacer: &mut Pacer, senders: u64, think: u64) -> f64 {
        let mut next: BTreeSet<(u64, u64)> = (0..senders).map(|sender| (END + sender * MILLI, sender)).collect();
        let mut answers = 0;
        while let Some((now, sender)) = next.pop_first().filter(|(now, _)| *now < 2 * END - START) {
            next.insert((now + pacer.hold(now).as_nanos() as u64 + COMMIT + think, sender));
            answers += 1;
        }
        answers as f64 / (senders * (END - START) / (COMMIT + think)) as f64
    }

    #[test]
    fn entries_follow_time_when_many_send() {
        for per_second in [40.0, 300.0, 5_000.0] {
            let (entries, _) = open_loop(&mut pacer(), per_second);
            // The writes before the first probe are entries of their own.
            assert!(entries < 10.5 + per_second / 100.0, "{entries} for {per_second}");
        }
    }

    #[test]
    fn an_idle_node_holds_nothing() {
        assert_eq!(open_loop(&mut pacer(), 2.0).1, 0.0);
        assert_eq!(open_loop(&mut Pacer::of_leader(Duration::ZERO), 300.0).1, 0.0);
    }

    #[test]
    fn senders_that_wait_for_their_answers_are_not_slowed() {
        for (senders, think) in [(1, 0), (1, 20 * MILLI), (1, 60 * MILLI), (2, 0), (10, MILLI)] {
            let mut pacer = pacer();
            // The senders take over from a load that was held.
            open_loop(&mut pacer, 300.0);
            let share = closed_loop(&mut pacer, senders, think);
            assert!(share > 0.99, "{share} for {senders} that think {think} ns");
        }
    }
}
