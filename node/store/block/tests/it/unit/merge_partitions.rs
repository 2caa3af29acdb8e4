//! Tests of `block::merge::partitions`.

use block::merge::partitions::{Partitions, ServiceSets, Tier, Trace};
use std::collections::BTreeSet;

const TEAMS: u32 = 20;
const ROWS_MAX: u32 = 4_000;

/// Service `n` below [`TEAMS`] is the backend of a team, and is called by 10 rare services of different frequencies.
fn plan_of_teams() -> Partitions {
    let mut sets = ServiceSets::default();
    for service in 0..11 * TEAMS {
        sets.names.intern(&service.to_le_bytes());
        sets.frequencies.push(0);
    }
    let mut traces = Vec::new();
    for caller in TEAMS..11 * TEAMS {
        for _ in 0..10 + caller / TEAMS {
            traces.push(Trace {
                hash: traces.len() as u32,
                set: sets.number(&mut vec![caller, caller % TEAMS]),
                rows: 10,
                partition: 0,
                tier: match traces.len() % 64 {
                    0 => Tier::Sample,
                    1 => Tier::Failed,
                    _ => Tier::Other,
                },
            });
        }
    }
    Partitions::assign(traces, &sets, ROWS_MAX)
}

#[test]
fn each_partition_has_one_tier_and_keeps_its_limit() {
    let plan = plan_of_teams();
    for partition in 0..plan.count {
        let own = || {
            plan.traces
                .iter()
                .filter(|trace| usize::from(trace.partition) == partition)
        };
        let tiers = BTreeSet::from_iter(own().map(|trace| trace.tier));
        assert_eq!(tiers.len(), 1);
        assert_eq!(tiers.contains(&Tier::Sample), partition < plan.sampled);
        assert!(own().map(|trace| trace.rows).sum::<u32>() <= ROWS_MAX);
    }
}
