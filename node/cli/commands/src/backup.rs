//! `vivace backup`: makes, lists or verifies the snapshots of a backup ([`shard::backup`]). It needs no running node.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use clap::Args;
use model::Clock;
use settings::backup::SNAPSHOT_PREFIX;
use shard::backup::{Backup, Run, Snapshot};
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
    /// Only read the newest snapshot and check every checksum
    #[arg(long, group = "mode")]
    verify: bool,
    /// Make a snapshot although the cluster's bucket has lost data. The older snapshots then expire as usual
    #[arg(long, group = "mode")]
    force: bool,
}

#[boxed::future(?Send)]
pub async fn command(args: BackupArgs, out: &mut dyn Write) -> anyhow::Result<()> {
    let settings = settings::read(&args.config)?;
    let wanted = settings
        .backup
        .as_ref()
        .context("the settings have no section backup: name the other bucket in backup.storage")?;
    let backup = object_store_client::open_backup(wanted)?;
    if args.list {
        return list(&backup, out).await;
    }
    if args.verify {
        return verify(&backup, out).await;
    }
    let (source, cluster) = open_store(&settings).await.context("the backup is unchanged")?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let run = Run {
        source: &source,
        cluster,
        now_unix_nanos: clock.unix_nanos(),
        retention: wanted.retention.duration(),
        accepts_loss: args.force,
    };
    let completed = backup
        .run(run, &*Node::block_ids(clock))
        .await
        .with_context(|| format!("the backup to {} has failed", backup.location))?;
    writeln!(out, "{}", describe(&completed.snapshot))?;
    let copied = completed.transferred;
    writeln!(
        out,
        "copied {} objects ({}), deleted {}",
        copied.objects,
        bytes(copied.bytes),
        completed.objects_deleted
    )?;
    for key in copied.unavailable {
        writeln!(out, "given up with --force: {key}")?;
    }
    Ok(())
}

async fn list(backup: &Backup, out: &mut dyn Write) -> anyhow::Result<()> {
    let snapshots = backup.snapshots().await?;
    ensure!(!snapshots.is_empty(), "there is no snapshot at {}", backup.location);
    for snapshot in &snapshots {
        writeln!(out, "{}", describe(snapshot))?;
    }
    Ok(())
}

async fn verify(backup: &Backup, out: &mut dyn Write) -> anyhow::Result<()> {
    let damaged = backup.verify().await?;
    for key in &damaged {
        writeln!(out, "missing or damaged: {key}")?;
    }
    ensure!(
        damaged.is_empty(),
        "the backup is damaged: delete these objects from {}, and the next run copies them again",
        backup.location
    );
    Ok(writeln!(out, "the newest snapshot is intact")?)
}

fn describe(snapshot: &Snapshot) -> String {
    format!(
        "{SNAPSHOT_PREFIX}{}  {}  {} spans  {}",
        snapshot.number,
        instant(snapshot.taken_unix_nanos),
        snapshot.spans,
        bytes(snapshot.bytes)
    )
}
