//! `vivace fsck`: checks the object store against its catalog checkpoint, without a node. It writes nothing.

mod absent;

use std::io::Write;
use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use serde::Serialize;
use settings::NodeSettings;
use settings::storage::StorageType;
use shard::recovery::fsck::{Depth, Findings};
use shard::store::Store;
use shard::store::incomplete_uploads::IncompleteUpload;

use super::query::time::instant;
use datastore::Node;
use telemetry::error_chain;

#[derive(Debug, Clone, Args)]
pub struct FsckArgs {
    /// Settings file (YAML) of the cluster that owns the bucket
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    config: PathBuf,
    /// Read every byte: checksums, indexes and pages. Otherwise only names and lengths
    #[arg(long)]
    deep: bool,
    /// Instead, prove that a secret is gone: read every object, decompressed, and exit with 1 if one holds a line of
    /// this file, or if a place cannot be checked
    #[arg(long, value_name = "FILE", conflicts_with_all = ["deep", "output"])]
    absent: Option<PathBuf>,
    /// With --absent: succeed although former versions or unfinished uploads cannot be listed
    #[arg(long, requires = "absent")]
    allow_unchecked: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value = "text")]
    output: Output,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Output {
    Text,
    Json,
}

/// The output of `vivace fsck -o json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonReport<'a> {
    cluster: String,
    revision: Option<u64>,
    taken_unix_nanos: Option<u64>,
    blocks: usize,
    objects: usize,
    bytes: u64,
    spans: u64,
    unnamed: u64,
    foreign: u64,
    /// `null` if the store cannot list them.
    unfinished_uploads: Option<usize>,
    problems: Vec<FoundProblem<'a>>,
}

#[derive(Serialize)]
struct FoundProblem<'a> {
    object: &'a str,
    problem: &'a str,
}

/// Runs the check and writes the report to `out`.
///
/// Errors: problems were found (and have been reported), or the store is unreachable.
#[boxed::future]
pub async fn command(args: FsckArgs, out: &mut (dyn Write + Send)) -> anyhow::Result<()> {
    let settings = settings::load(&args.config)?;
    let (store, cluster) = open_store(&settings).await?;
    if let Some(file) = &args.absent {
        return absent::prove(&settings, &store, file, args.allow_unchecked, out).await;
    }
    let depth = if args.deep { Depth::Bytes } else { Depth::Names };
    let findings = shard::recovery::fsck::fsck(&store, cluster, depth).await?;
    let unfinished = store.unfinished().await;
    match args.output {
        Output::Text => {
            show(&findings, out)?;
            show_unfinished(&unfinished, out)?;
        }
        Output::Json => {
            let report = JsonReport {
                cluster: format!("{cluster:032x}"),
                revision: findings.root.map(|(revision, _)| revision),
                taken_unix_nanos: findings.root.map(|(_, taken)| taken),
                blocks: findings.blocks,
                objects: findings.objects,
                bytes: findings.bytes,
                spans: findings.spans,
                unnamed: findings.unnamed,
                foreign: findings.foreign,
                unfinished_uploads: unfinished.ok().map(|found| found.len()),
                problems: findings
                    .problems
                    .iter()
                    .map(|(object, problem)| FoundProblem { object, problem })
                    .collect(),
            };
            serde_json::to_writer_pretty(&mut *out, &report)?;
            writeln!(out)?;
        }
    }
    match findings.problems.len() {
        0 => Ok(()),
        problems => bail!("{problems} problems in the object store"),
    }
}

/// Unfinished uploads are invisible in a listing, but the store bills for them.
fn show_unfinished(
    unfinished: &shard::Result<Vec<(String, IncompleteUpload)>>,
    out: &mut (dyn Write + Send),
) -> std::io::Result<()> {
    let found = match unfinished {
        Ok(found) => found,
        Err(error) => return writeln!(out, "unfinished uploads cannot be listed: {}", error_chain(error)),
    };
    let begun = found.iter().map(|(_, upload)| upload.begun_unix_nanos);
    match begun.min() {
        None => Ok(()),
        Some(oldest) => writeln!(
            out,
            "{} uploads are not finished, the oldest was begun at {}; uploads that a crash has left are deleted after \
             retention.orphan_age, or by a lifecycle rule of the bucket",
            found.len(),
            instant(oldest)
        ),
    }
}

fn show(findings: &Findings, out: &mut (dyn Write + Send)) -> std::io::Result<()> {
    let Findings {
        blocks,
        objects,
        bytes,
        spans,
        ..
    } = findings;
    for (key, reason) in &findings.problems {
        writeln!(out, "{key}: {reason}")?;
    }
    match findings.root {
        Some((revision, taken)) => writeln!(out, "catalog of {} (revision {revision})", instant(taken))?,
        None if findings.problems.is_empty() => {
            writeln!(out, "no catalog in the object store yet: nothing to compare with")?;
        }
        None => {}
    }
    writeln!(
        out,
        "{spans} spans in {blocks} blocks in {objects} objects of {bytes} bytes"
    )?;
    let (unnamed, foreign) = (findings.unnamed, findings.foreign);
    writeln!(
        out,
        "{unnamed} objects are newer than the catalog or await collection; {foreign} are foreign"
    )
}

/// The store, and the id of the cluster that owns its prefix.
pub(super) async fn open_store(settings: &NodeSettings) -> anyhow::Result<(Store, u128)> {
    let folder = object_store_client::folder(settings);
    if settings.storage.r#type == StorageType::Filesystem && !folder.is_dir() {
        bail!(
            "there is no folder {}: check `storage` and `node.data_dir` in the settings",
            folder.display()
        );
    }
    let objects = object_store_client::open(settings)?;
    let cluster = Node::owner_of(settings, &objects).await?;
    let store = Store::new(objects, object_store_client::prefix(settings));
    Ok((store.with_uploads(object_store_client::unfinished(settings)?), cluster))
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn a_missing_folder_is_reported_and_not_created() {
        let (scratch, mut settings) = (tempfile::tempdir().unwrap(), settings::NodeSettings::default());
        settings.node.data_dir = scratch.path().join("data");
        let error = super::open_store(&settings).await.unwrap_err().to_string();
        assert!(error.starts_with("there is no folder"), "{error}");
        assert!(!settings.node.data_dir.exists());
    }
}
