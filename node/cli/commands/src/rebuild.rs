//! `vivace catalog rebuild`: disaster recovery. Creates a data directory from the object store after all disks were
//! lost.
//!
//! **Invariant:** no block is written or deleted. A rebuild writes only into a data directory that belongs to no cluster,
//! and the directory belongs to none until the rebuild is complete. An interrupted rebuild can be run again.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use shard::recovery::rebuild::{RebuildOptions, Report};

use super::fsck::open_store;
use super::query::time::instant;
use context::NodeContext;
use datastore::Node;
use process::clock::SystemClock;

/// See [`CatalogCommand`].
#[derive(Debug, Clone, Args)]
pub struct CatalogArgs {
    #[command(subcommand)]
    command: CatalogCommand,
}

#[derive(Debug, Clone, Subcommand)]
enum CatalogCommand {
    /// When the disks of all nodes are lost: create a data directory from the object store. Spans that were never
    /// flushed are lost with the disks. Start one node on the directory, then the others with cluster.join and empty
    /// ones
    Rebuild(RebuildArgs),
}

#[derive(Debug, Clone, Args)]
struct RebuildArgs {
    /// Settings file (YAML) of the cluster that owns the bucket
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    config: PathBuf,
    /// Directory to create, instead of the settings' node.data_dir; must not belong to a cluster
    #[arg(long, env = "VIVACE_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Report what would be rebuilt, write nothing
    #[arg(long)]
    dry_run: bool,
    /// Rebuild without the catalog checkpoint in the object store, if it is damaged or missing: spans of blocks that
    /// were merged shortly before the end are counted twice
    #[arg(long)]
    without_root: bool,
    /// Rebuild even if the cluster still runs. It is fenced: it takes no more spans, and writes and deletes nothing
    #[arg(long)]
    force: bool,
}

/// Runs the subcommand and reports on `out`.
#[boxed::future]
pub async fn command(args: CatalogArgs, out: &mut (dyn Write + Send)) -> anyhow::Result<()> {
    let CatalogCommand::Rebuild(args) = args.command;
    let mut settings = settings::load(&args.config)?;
    if let Some(data_dir) = args.data_dir {
        settings.node.data_dir = data_dir;
    }
    if Node::is_known(&settings) {
        let data_dir = settings.node.data_dir.display();
        writeln!(out, "{data_dir} belongs to a cluster already: nothing to do")?;
        return Ok(());
    }
    let (store, cluster) = open_store(&settings).await?;
    (settings.cluster.rebuild_without_root, settings.cluster.rebuild_force) = (args.without_root, args.force);
    let node_context = NodeContext::new(settings, Arc::new(SystemClock::new()));
    if args.dry_run {
        let new_block_id = datastore::platform::block_ids(Arc::clone(&node_context.clock));
        let options = RebuildOptions {
            without_root: args.without_root,
        };
        let rebuilt = shard::recovery::rebuild::rebuild(&store, cluster, options, &*new_block_id).await;
        let rebuilt = rebuilt.context("nothing was written; --without-root rebuilds without the catalog checkpoint")?;
        return Ok(print_report(&rebuilt.report, out)?);
    }
    print_report(
        &Node::rebuild_from_store(&node_context, store.inner(), cluster).await?,
        out,
    )?;
    let data_dir = node_context.settings.node.data_dir.display();
    writeln!(out, "{data_dir} belongs to cluster {cluster:032x} now")?;
    Ok(())
}

fn print_report(report: &Report, out: &mut (dyn Write + Send)) -> std::io::Result<()> {
    match report.root {
        Some((revision, taken)) => writeln!(
            out,
            "catalog of {} (revision {revision}): {} blocks",
            instant(taken),
            report.blocks_of_root
        )?,
        None => writeln!(out, "no catalog in the object store")?,
    }
    writeln!(out, "blocks flushed since: {}", report.blocks_since)?;
    writeln!(out, "spans: {}", report.spans)?;
    writeln!(out, "unreferenced objects, to be collected: {}", report.unnamed)?;
    for key in &report.lost {
        writeln!(out, "lost: {key}")?;
    }
    for key in &report.gaps {
        writeln!(out, "lost, unless it had only repeated requests: {key}")?;
    }
    for key in &report.damaged {
        writeln!(out, "partly damaged: {key}")?;
    }
    for (key, reason) in &report.unreadable {
        writeln!(out, "unreadable: {key}: {reason}")?;
    }
    if !report.unreadable.is_empty() {
        let advice = "while unreadable objects are there, nothing is deleted from the object store: move them away";
        writeln!(out, "{advice} once their contents are not needed")?;
    }
    Ok(())
}
