//! `vivace copy-blocks`: copies a running single node's blocks into the bucket to which it is going to move.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use object_store_client::folder_move::FolderMove;

#[derive(Debug, Clone, Args)]
pub struct CopyBlocksArgs {
    /// The node's future settings file (YAML), with the bucket and `storage.move_from`
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// Only check that the bucket can be used and that its prefix is vacant
    #[arg(long)]
    pub dry_run: bool,
}

#[boxed::future(?Send)]
pub async fn command(args: CopyBlocksArgs, out: &mut dyn std::io::Write) -> anyhow::Result<()> {
    let settings = settings::read(&args.config)?;
    settings::check_secret_files(&settings)?;
    let folder = settings.storage.move_from.as_ref();
    let folder = folder.context("the settings have no storage.move_from: name the folder that has the blocks")?;
    let (bucket, prefix) = (
        object_store_client::open(&settings)?,
        object_store_client::prefix(&settings),
    );
    if settings.storage.probe {
        object_store_client::probe(&*bucket, &prefix, "copy-blocks").await?;
    }
    let moving = FolderMove::new(folder, bucket, prefix);
    if args.dry_run {
        moving.ensure_vacant().await?;
        return Ok(writeln!(out, "the bucket can take the blocks")?);
    }
    let copied = moving.copy().await?;
    let size = usage::text::bytes(copied.bytes);
    Ok(writeln!(
        out,
        "copied and verified {} objects ({size}); restart the node with these settings to move the rest",
        copied.objects
    )?)
}
