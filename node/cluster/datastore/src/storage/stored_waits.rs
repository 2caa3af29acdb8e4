//! Keeps the waits before large deletions ([`shard::deletion::retention::waits`]) in the ring, so that they outlive a restart and a leader.
//!
//! The records are JSON in the ring's map of tenants, beside those of [`super::policies`]. One record has the running
//! time, and pages have the starts. So progress costs one small command, however many tenants wait.
//!
//! Invariant: a record that is missing, stale or unreadable lengthens a wait. So does a rebuild, which starts without any.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use consensus::ring::{Body, RingState};
use model::TenantId;
use seeded_bugs::SeededBug;
use serde::{Deserialize, Serialize};
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::deletion::retention::Safeguards;
use shard::deletion::retention::waits::{Cause, WaitKey, WaitLog, WaitStart};

use crate::membership::ring::RingClient;

/// The start of the records' names.
pub(super) const PREFIX: &str = "(waits)";
/// A page holds about 600 waits.
const PAGES: u64 = 64;
const POLL: Duration = Duration::from_secs(1);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
/// Progress is stored this often in each wait. A stop loses the rest: seven minutes of a day.
const STORES_PER_WAIT: u32 = 200;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Record {
    RunningMillis(u64),
    Waits(Vec<StoredWait>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct StoredWait {
    cause: Cause,
    digest: u64,
    unix_nanos: u64,
    running_millis: u64,
}

/// By name, so the running time comes before the pages.
type Records = BTreeMap<String, Record>;

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn read(state: &RingState) -> Records {
    let ours = state
        .tenants
        .iter()
        .filter(|(name, _)| name.as_str().starts_with(PREFIX));
    ours.filter_map(|(name, record)| Some((name.to_string(), serde_json::from_slice(&record.settings).ok()?)))
        .collect()
}

fn log_of(records: &Records) -> WaitLog {
    let mut log = WaitLog::default();
    for record in records.values() {
        match record {
            Record::RunningMillis(millis) => log.running = Duration::from_millis(*millis),
            Record::Waits(waits) => log.starts.extend(waits.iter().map(|wait| {
                let key = WaitKey {
                    cause: wait.cause,
                    digest: wait.digest,
                };
                let start = WaitStart {
                    unix_nanos: wait.unix_nanos,
                    running: Duration::from_millis(wait.running_millis),
                };
                (key, start)
            })),
        }
    }
    log
}

fn pages_of(log: &WaitLog) -> Records {
    let mut pages: BTreeMap<u64, Vec<StoredWait>> = BTreeMap::new();
    for (key, start) in &log.starts {
        pages.entry(key.digest % PAGES).or_default().push(StoredWait {
            cause: key.cause,
            digest: key.digest,
            unix_nanos: start.unix_nanos,
            running_millis: millis(start.running),
        });
    }
    let named = pages
        .into_iter()
        .map(|(page, waits)| (format!("{PREFIX}{page}"), Record::Waits(waits)));
    named.collect()
}

/// The commands that bring the `stored` records up to `log`. None for progress of less than `step`.
fn changes(stored: &Records, log: &WaitLog, step: Duration) -> anyhow::Result<Vec<Body>> {
    let stored_log = log_of(stored);
    let mut wanted = pages_of(log);
    if wanted == pages_of(&stored_log) && log.running.abs_diff(stored_log.running) <= step {
        return Ok(Vec::new());
    }
    wanted.insert(PREFIX.to_owned(), Record::RunningMillis(millis(log.running)));
    let mut commands = Vec::new();
    for name in stored.keys().filter(|name| !wanted.contains_key(*name)) {
        commands.push(Body::RemoveTenant(TenantId::new(name)?));
    }
    for (name, record) in wanted.iter().filter(|(name, record)| stored.get(*name) != Some(record)) {
        commands.push(Body::PutTenant {
            tenant: TenantId::new(name)?,
            settings: serde_json::to_vec(record)?.into(),
        });
    }
    Ok(commands)
}

/// On the ring's leader, loads the waits and then stores their changes. `length` is `retention.large_drop_wait`. Never returns.
pub(super) async fn keep(ring: Arc<RingClient>, safeguards: Arc<Safeguards>, length: Duration) {
    let mut has_failed = false;
    loop {
        if !ring.group().is_leader() {
            safeguards.waits.load(None);
        } else if let Err(error) = load_or_store(&ring, &safeguards, length).await {
            if !std::mem::replace(&mut has_failed, true) {
                tracing::warn!(
                    "the waits before large deletions are not stored, so a restart lengthens them: {error:#}"
                );
            }
        } else {
            has_failed = false;
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn load_or_store(ring: &RingClient, safeguards: &Safeguards, length: Duration) -> anyhow::Result<()> {
    let waits = &safeguards.waits;
    waits.set_paused(!safeguards.counts_running_time(ring.now()));
    let Some(log) = waits.log() else {
        // A new leader may not have applied the whole log yet.
        ring.refresh(REFRESH_TIMEOUT).await.context("the ring has no leader")?;
        let stored = log_of(&read(&ring.ring_view().state));
        let is_forgotten = seeded_bugs::is(SeededBug::WaitsInMemory);
        waits.load(Some(if is_forgotten { WaitLog::default() } else { stored }));
        return Ok(());
    };
    let stored = read(&ring.ring_view().state);
    // Without a length, only the waits for a bucket's soft delete are left, and they need no running time.
    let step = match length.is_zero() {
        true => Duration::MAX,
        false => (length / STORES_PER_WAIT).max(POLL / 2),
    };
    for command in changes(&stored, &log, step)? {
        ring.propose(command).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use consensus::ring::RingCommand;

    use super::*;

    const STEP: Duration = Duration::from_secs(60);

    /// Returns the number of commands.
    fn store(state: &mut RingState, log: &WaitLog) -> usize {
        let commands = changes(&read(state), log, STEP).unwrap();
        for command in &commands {
            state.apply(RingCommand::new(1, command.clone())).unwrap();
        }
        commands.len()
    }

    fn founded() -> RingState {
        RingState {
            cluster: 7,
            ..RingState::default()
        }
    }

    #[test]
    fn the_progress_of_many_waits_costs_one_command_and_ended_ones_leave_the_ring() {
        let mut state = founded();
        let mut log = WaitLog::default();
        assert_eq!(store(&mut state, &log), 0);
        log.running = Duration::from_secs(10 * 365 * 86_400);
        let start = WaitStart {
            unix_nanos: u64::MAX,
            running: log.running,
        };
        let keys = (0..30_000).map(|tenant| WaitKey::new(Cause::Thinning, None, &tenant.to_string()));
        log.starts.extend(keys.map(|key| (key, start)));
        assert_eq!(store(&mut state, &log), 1 + PAGES as usize);
        for commands in [0, 1] {
            log.running += STEP;
            assert_eq!(store(&mut state, &log), commands);
        }
        assert_eq!(log_of(&read(&state)), log);
        log.starts.clear();
        store(&mut state, &log);
        assert_eq!(state.tenants.len(), 1);
    }

    #[test]
    fn format_1_stays_readable_and_a_damaged_record_is_skipped() {
        let mut state = founded();
        for (name, text) in [
            ("(waits)", r#"{"running_millis":9000}"#),
            (
                "(waits)3",
                r#"{"waits":[{"cause":"age","digest":3,"unix_nanos":5,"running_millis":2000}]}"#,
            ),
            ("(waits)4", r#"{"waits":[{"cause":"#),
        ] {
            let tenant = TenantId::new(name).unwrap();
            let settings = text.into();
            state
                .apply(RingCommand::new(1, Body::PutTenant { tenant, settings }))
                .unwrap();
        }
        let log = log_of(&read(&state));
        let waited = Vec::from_iter(log.starts.values().map(|start| (log.running - start.running).as_secs()));
        assert_eq!(waited, [7]);
    }
}
