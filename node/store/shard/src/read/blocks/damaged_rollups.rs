//! The rollups that this node has found damaged.

use catalog::{IndexRecord, ObjectId, ObjectRecord};
use hashbrown::HashSet;
use parking_lot::Mutex;

use crate::error::{Error, Result};
use crate::read::cache::CatalogContents;

/// Covers leave these rollups out. If this node leads the ring, it replaces them.
#[derive(Debug, Default)]
pub(crate) struct DamagedRollups {
    damaged: Mutex<HashSet<ObjectId>>,
}

impl DamagedRollups {
    pub(crate) fn keep_only(&self, stored: &CatalogContents<'_>) {
        self.damaged.lock().retain(|id| stored.has_object(*id));
    }

    pub(crate) fn is_damaged(&self, rollup: &IndexRecord) -> bool {
        self.damaged.lock().contains(&rollup.object.id)
    }

    pub(crate) fn noting_damage<T>(&self, rollup: Option<&ObjectRecord>, read: block::Result<T>) -> Result<T> {
        read.map_err(Error::from).inspect_err(|error| {
            if error.damaged_object().is_some() && rollup.is_some_and(|object| self.damaged.lock().insert(object.id)) {
                let error = error as &dyn std::error::Error;
                tracing::error!(
                    error,
                    "a rollup is damaged; the summaries of its blocks are read instead"
                );
            }
        })
    }
}
