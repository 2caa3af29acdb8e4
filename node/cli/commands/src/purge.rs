//! `vivace purge`: deletes everything under the bucket's prefix, to remove a cluster permanently.
//!
//! **Invariant:** nothing outside the prefix is touched, and an empty prefix string is refused. The ownership record
//! (the objects directly under the prefix) is deleted last, so that the owner is still known after an interruption. A
//! purge is idempotent. Out of scope: checking that no node still runs; the caller must have stopped them.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use clap::Args;
use futures::TryStreamExt as _;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _};

/// Concurrent deletions.
const CONCURRENCY: usize = 16;

#[derive(Debug, Clone, Args)]
pub struct PurgeArgs {
    /// Settings file (YAML) of the cluster that owns the bucket
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
}

/// Runs the purge and prints the number of deleted objects.
pub async fn command(args: PurgeArgs, out: &mut dyn std::io::Write) -> anyhow::Result<()> {
    let mut settings = settings::read(&args.config)?;
    // This process accepts no connections, and the nodes' certificates may be deleted already.
    settings.listen.tls = None;
    settings.cluster.tls = None;
    settings::check_secret_files(&settings)?;
    let objects = object_store_client::open(&settings)?;
    let prefix = object_store_client::prefix(&settings);
    let deleted = purge(&objects, &prefix).await?;
    writeln!(out, "deleted {deleted} objects under {prefix}")?;
    Ok(())
}

/// Deletes every object under the prefix and returns their number.
pub async fn purge(objects: &Arc<dyn ObjectStore>, prefix: &Path) -> anyhow::Result<usize> {
    let depth = prefix.parts().count();
    if depth == 0 {
        bail!("storage.prefix is empty, and the whole bucket is not deleted: empty it with the store's own tools");
    }
    let mut deleted = 0;
    for last in [false, true] {
        let found = objects.list(Some(prefix)).try_filter(|object| {
            let is_marker = object.location.parts().count() == depth + 1;
            std::future::ready(last || !is_marker)
        });
        let deletions = found.map_ok(|object| async move {
            match objects.delete(&object.location).await {
                Ok(()) | Err(Error::NotFound { .. }) => Ok(1),
                Err(error) => Err(error),
            }
        });
        let counts = deletions.try_buffer_unordered(CONCURRENCY);
        deleted += counts
            .try_fold(0, |sum, count| std::future::ready(Ok(sum + count)))
            .await
            .with_context(|| {
                format!("cannot delete every object under {prefix}; it is safe to run the command again")
            })?;
    }
    Ok(deleted)
}

#[cfg(test)]
mod tests {
    //! Tests which objects survive a purge.

    use object_store::PutPayload;
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn only_objects_under_the_prefix_are_deleted() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        for path in [
            "a/main/cluster.json",
            "a/main/blocks/1",
            "a/main/blocks/2",
            "a/mainly/blocks/3",
            "a/other",
            "b",
        ] {
            objects
                .put(&Path::from(path), PutPayload::from_static(b"x"))
                .await
                .unwrap();
        }
        assert_eq!(purge(&objects, &Path::from("a/main")).await.unwrap(), 3);
        assert_eq!(purge(&objects, &Path::from("a/main")).await.unwrap(), 0);
        let left: Vec<String> = objects
            .list(None)
            .map_ok(|object| object.location.to_string())
            .try_collect()
            .await
            .unwrap();
        assert_eq!(left, ["a/mainly/blocks/3", "a/other", "b"]);
        assert!(purge(&objects, &Path::default()).await.is_err());
    }
}
