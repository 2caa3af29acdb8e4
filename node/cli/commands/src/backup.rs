//! `vivace backup`: makes, lists or verifies the snapshots of a backup ([`shard::recovery::backup`]). It needs no running node.

use std::io::Write;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use clap::Args;
use model::Clock;
use settings::NodeSettings;
use settings::backup::{BackupSettings, LATEST, SNAPSHOT_PREFIX, snapshot_number};
use shard::recovery::backup::{Backup, Run, Snapshot, Source, Verification};
use usage::text::bytes;

use super::fsck::open_store;
use super::query::time::instant;
use datastore::Node;
use process::clock::SystemClock;

#[derive(Debug, Clone, Args)]
pub struct BackupArgs {
    /// Settings file (YAML) with the cluster's `storage` and a section `backup`
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    config: PathBuf,
    /// Only list the snapshots
    #[arg(long, group = "mode")]
    list: bool,
    /// Only read a snapshot and check every checksum: latest, or a name of --list
    #[arg(long, group = "mode", num_args = 0..=1, default_missing_value = LATEST, value_name = "SNAPSHOT")]
    verify: Option<SnapshotName>,
    /// Make a snapshot, read every object of it, and copy damaged or archived objects again
    #[arg(long, group = "mode")]
    repair: bool,
    /// Accept that the cluster's bucket has lost data. The older snapshots then expire as usual
    #[arg(long, group = "mode")]
    force: bool,
    /// Continue the backup of the cluster with this id, which can then make no more snapshots
    #[arg(long, value_name = "CLUSTER", conflicts_with_all = ["list", "verify"])]
    take_over: Option<String>,
}

/// A snapshot as a command line names it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SnapshotName {
    /// `None` for the newest.
    pub(crate) number: Option<u64>,
}

impl FromStr for SnapshotName {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match snapshot_number(name) {
            None if name != LATEST => Err(format!("must be {LATEST}, or a name such as {SNAPSHOT_PREFIX}12")),
            number => Ok(Self { number }),
        }
    }
}

pub(crate) fn section(settings: &NodeSettings) -> anyhow::Result<&BackupSettings> {
    let section = settings.backup.as_deref();
    section.context("the settings have no section backup: name the other bucket in backup.storage")
}

#[boxed::future(?Send)]
pub async fn command(args: BackupArgs, out: &mut dyn Write) -> anyhow::Result<()> {
    let settings = settings::read(&args.config)?;
    let wanted = section(&settings)?;
    let mut backup = object_store_client::open_backup(wanted)?;
    if args.list {
        return list(&backup, out).await;
    }
    if let Some(snapshot) = args.verify {
        return verify(&backup, snapshot, out).await;
    }
    let (mut store, cluster) = open_store(&settings).await.context("the backup is unchanged")?;
    let guarded = Node::guard_backup(&settings, cluster, &mut store, &mut backup.store).await;
    guarded.context("the backup is unchanged")?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let period = wanted.verified_within().duration();
    let run = Run {
        source: Source {
            store: &store,
            location: &object_store_client::source_location(&settings),
            cluster,
            takes_over: args.take_over.as_deref().or(wanted.take_over.as_deref()),
        },
        now_unix_nanos: clock.unix_nanos(),
        retention: wanted.retention.duration(),
        expiry_unix_nanos: Some(clock.unix_nanos()),
        verification: if args.repair {
            Verification::All
        } else {
            Verification::Share { period }
        },
        accepts_loss: args.force,
    };
    let completed = backup
        .run(run, &*datastore::platform::block_ids(clock))
        .await
        .with_context(|| format!("the backup to {} has failed", backup.location))?;
    writeln!(out, "{}", describe(&completed.snapshot))?;
    writeln!(
        out,
        "copied {} objects ({}), deleted {}, verified {}, repaired {}",
        completed.objects_copied,
        bytes(completed.bytes_copied),
        completed.objects_deleted,
        completed.objects_verified,
        completed.objects_repaired
    )?;
    for defect in &completed.accepted {
        writeln!(out, "given up with --force: {}", defect.key)?;
    }
    for defect in &completed.defects {
        writeln!(out, "no intact copy: {defect}")?;
    }
    if let Some(warning) = completed.expiry_warning() {
        writeln!(out, "warning: {warning}")?;
    }
    completed
        .problem()
        .map_or(Ok(()), |problem| Err(anyhow::Error::msg(problem)))
}

async fn list(backup: &Backup, out: &mut dyn Write) -> anyhow::Result<()> {
    let snapshots = backup.snapshots().await?;
    ensure!(!snapshots.is_empty(), "there is no snapshot at {}", backup.location);
    for snapshot in &snapshots {
        writeln!(out, "{}", describe(snapshot))?;
    }
    Ok(())
}

async fn verify(backup: &Backup, snapshot: SnapshotName, out: &mut dyn Write) -> anyhow::Result<()> {
    let findings = backup.verify(snapshot.number).await?;
    for finding in &findings {
        writeln!(out, "missing or damaged: {finding}")?;
    }
    ensure!(
        findings.is_empty(),
        "the backup at {} is damaged: `vivace backup --repair` copies again what the cluster's bucket still has",
        backup.location
    );
    match snapshot.number {
        Some(number) => writeln!(out, "{SNAPSHOT_PREFIX}{number} is intact")?,
        None => writeln!(out, "the newest snapshot is intact")?,
    }
    Ok(())
}

fn describe(snapshot: &Snapshot) -> String {
    let defects = match snapshot.defects {
        0 => String::new(),
        defects => format!("  {defects} objects missing or damaged"),
    };
    format!(
        "{SNAPSHOT_PREFIX}{}  {}  {} spans  {}{defects}",
        snapshot.number,
        instant(snapshot.taken_unix_nanos),
        snapshot.spans,
        bytes(snapshot.bytes)
    )
}
