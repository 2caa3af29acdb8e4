//! Adoption of imported blocks: they enter the catalog by compare-and-swap on its revision.
//!
//! An imported block covers no log range, so no watermark fences it. The importer checks the blocks of one revision for
//! duplicates and names that revision. Of two imports of the same spans, or of an attempt and its retry, only one succeeds.

use super::{BlockRecord, Catalog, CatalogError, Change, ObjectRecord, RingTime, check_name_age, insert};

impl Catalog {
    pub(super) fn adopt(
        &mut self,
        revision: u64,
        object: ObjectRecord,
        record: BlockRecord,
        now: RingTime,
    ) -> Result<Change, CatalogError> {
        if revision != self.view.revision {
            return Err(CatalogError::Stale { revision });
        }
        check_name_age(object.id, now)?;
        let (objects, records) = (vec![object], vec![record]);
        self.check_new(&objects, &records, 0)?;
        let added = insert(self.edit(), objects, records, now, None);
        Ok(Change { added, removed: 0 })
    }
}
