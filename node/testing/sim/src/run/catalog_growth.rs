//! Only a flush adds spans to the catalog (I2). This is checked throughout a run, because merges that duplicate spans never end,
//! and slow the run down so much that it would not reach a later check.

use catalog::GroupKey;
use model::LogIndex;

use super::Run;
use crate::machine::Machine;

/// Much shorter than the time between flushes.
pub(super) const SAMPLE_MILLIS: u64 = 101;

pub(super) struct CatalogSample {
    /// The ring's last applied entry.
    applied: LogIndex,
    watermarks: Vec<(GroupKey, LogIndex)>,
    spans: u64,
}

impl Run {
    pub(super) fn check_catalog_growth(&mut self) {
        let views = self
            .machines
            .iter()
            .filter_map(Machine::observer)
            .map(|observer| observer.ring());
        let newer = views.filter(|view| {
            self.catalog_sample
                .as_ref()
                .is_none_or(|former| former.applied < view.applied)
        });
        let Some(view) = newer.max_by_key(|view| view.applied) else {
            return;
        };
        let catalog = view.state.catalog.view();
        let blocks = catalog.tenants().flat_map(|(_, blocks)| blocks.iter());
        let sample = CatalogSample {
            applied: view.applied,
            watermarks: catalog.watermarks().collect(),
            spans: blocks.map(|block| block.spans).sum(),
        };
        if let Some(former) = &self.catalog_sample
            && former.watermarks == sample.watermarks
            && former.spans < sample.spans
        {
            self.world.record_violation(format!(
                "I2 blocks grew from {} to {} spans without a flush",
                former.spans, sample.spans
            ));
        }
        self.catalog_sample = Some(sample);
    }
}
