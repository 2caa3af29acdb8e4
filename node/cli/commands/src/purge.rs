//! `vivace purge`: deletes a cluster's objects, to remove it permanently ([`datastore::purge`]).

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Clone, Args)]
pub struct PurgeArgs {
    /// Settings file (YAML) of the cluster that owns the bucket
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// The cluster's ownerId in `vivace admin status`; without it, the id in node.data_dir. If the prefix has another
    /// owner, nothing is deleted and the exit status is 3
    #[arg(long, value_name = "ID")]
    pub owner: Option<String>,
}

/// Runs the purge, prints the number of deleted objects, and returns the exit status.
#[boxed::future(?Send)]
pub async fn command(args: PurgeArgs, out: &mut dyn std::io::Write) -> anyhow::Result<i32> {
    let mut settings = settings::read(&args.config)?;
    // This process accepts no connections, and the nodes' certificates may be deleted already.
    settings.listen.tls = None;
    settings.cluster.tls = None;
    settings::check_secret_files(&settings)?;
    let objects = object_store_client::open(&settings)?;
    match datastore::purge(&settings, &objects, args.owner).await {
        Err(error) if error.is::<datastore::NotOwner>() => {
            eprintln!("{error}");
            Ok(admin_protocol::EXIT_NOT_OWNER.into())
        }
        deleted => {
            writeln!(
                out,
                "deleted {} objects under {}",
                deleted?,
                object_store_client::prefix(&settings)
            )?;
            Ok(0)
        }
    }
}
