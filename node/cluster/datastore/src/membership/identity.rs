//! The persistent node id and cluster id of this data directory.
//!
//! The node id is generated when the data directory is first used and is stored in it, so a node that restarts with an
//! empty disk is a new node.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context as _, bail};
use model::NodeId;
use seeded_bugs::SeededBug;

const FILE: &str = "node-id";
const CLUSTER_FILE: &str = "cluster-id";
const FOUNDING_FILE: &str = "founding-id";

/// The cluster this disk belongs to; 0 while it belongs to none.
pub(crate) fn cluster(data_dir: &Path) -> anyhow::Result<u128> {
    read_cluster_id(&data_dir.join(CLUSTER_FILE))
}

fn new_cluster() -> u128 {
    rand::random::<u128>() | 1
}

/// The id of the cluster that this node is about to bootstrap: the id of an interrupted attempt, or a new one, which is
/// persisted first.
pub(crate) fn founding(data_dir: &Path) -> anyhow::Result<u128> {
    let path = data_dir.join(FOUNDING_FILE);
    match read_cluster_id(&path)? {
        0 => {
            let id = new_cluster();
            write_durably(data_dir, &path, &format!("{id:032x}\n"))?;
            Ok(id)
        }
        known => Ok(known),
    }
}

fn read_cluster_id(path: &Path) -> anyhow::Result<u128> {
    match fs::read_to_string(path) {
        Ok(text) => match u128::from_str_radix(text.trim(), 16) {
            Ok(id) if id != 0 => Ok(id),
            _ => bail!(
                "{} does not hold a cluster id; restore it or start with an empty data directory",
                path.display()
            ),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Stores the cluster's id durably. A disk belongs to one cluster for life.
pub(crate) fn store_cluster_id(data_dir: &Path, id: u128) -> anyhow::Result<()> {
    match cluster(data_dir)? {
        0 => {
            write_durably(data_dir, &data_dir.join(CLUSTER_FILE), &format!("{id:032x}\n"))?;
            // With it, a partly emptied data directory would found this cluster again, over its blocks.
            match fs::remove_file(data_dir.join(FOUNDING_FILE)) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
                removed => removed.with_context(|| format!("cannot remove {FOUNDING_FILE}")),
            }
        }
        known if known == id => Ok(()),
        known => bail!("this disk belongs to cluster {known:032x}, not to {id:032x}"),
    }
}

/// Reads the node id, or generates one, which is durable before it is used.
pub(crate) fn load_or_create(data_dir: &Path) -> anyhow::Result<NodeId> {
    let path = data_dir.join(FILE);
    match fs::read_to_string(&path) {
        Ok(text) => match u64::from_str_radix(text.trim(), 16) {
            Ok(id) if id != 0 => Ok(NodeId(id)),
            _ => bail!(
                "{} does not hold a node id; restore it or start with an empty data directory",
                path.display()
            ),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            if data_dir.join("wal").is_dir() {
                bail!(
                    "{} is gone, but there is a log beside it; restore it or start with an empty data directory",
                    path.display()
                );
            }
            let id = match seeded_bugs::is(SeededBug::ReusedNodeId) {
                true => twox_hash::XxHash3_64::oneshot(data_dir.as_os_str().as_encoded_bytes()) | 1,
                false => rand::random::<u64>() | 1,
            };
            write_durably(data_dir, &path, &format!("{id:016x}\n"))?;
            Ok(NodeId(id))
        }
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

fn write_durably(dir: &Path, path: &Path, text: &str) -> anyhow::Result<()> {
    let write = || {
        let staged = path.with_extension("new");
        shard::disk::permissions::write(&staged, text.as_bytes())?.sync_all()?;
        fs::rename(&staged, path)?;
        File::open(dir)?.sync_all()
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_id_is_generated_once_and_persisted() {
        let folder = tempfile::tempdir().unwrap();
        let id = load_or_create(folder.path()).unwrap();
        assert_ne!(id.0, 0);
        assert_eq!(load_or_create(folder.path()).unwrap(), id);
    }

    #[test]
    fn a_disk_belongs_to_one_cluster_for_life() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(cluster(folder.path()).unwrap(), 0);
        store_cluster_id(folder.path(), 7).unwrap();
        store_cluster_id(folder.path(), 7).unwrap();
        assert!(store_cluster_id(folder.path(), 8).is_err());
        assert_eq!(cluster(folder.path()).unwrap(), 7);
        fs::write(folder.path().join(CLUSTER_FILE), "").unwrap();
        assert!(cluster(folder.path()).is_err());
    }

    #[test]
    fn an_interrupted_founding_resumes_with_its_id() {
        let folder = tempfile::tempdir().unwrap();
        let id = founding(folder.path()).unwrap();
        assert_ne!(id, 0);
        assert_eq!(founding(folder.path()).unwrap(), id);
        assert_eq!(cluster(folder.path()).unwrap(), 0);
    }

    #[test]
    fn a_damaged_or_missing_node_id_is_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(FILE), "nonsense").unwrap();
        assert!(load_or_create(folder.path()).is_err());
        fs::remove_file(folder.path().join(FILE)).unwrap();
        fs::create_dir(folder.path().join("wal")).unwrap();
        assert!(load_or_create(folder.path()).is_err());
    }
}
