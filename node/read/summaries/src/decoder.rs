//! Decodes the part of a stored summary that one pipeline needs and that its reader may see.

use block::summary::model_usage::Caveats;
use block::summary::{Grain, StoredSummary, Summary};
use model::TenantId;
use query::metrics::summary::UsageMeasure;

#[derive(Debug, Clone)]
pub struct Decoder {
    pub tenant: TenantId,
    /// Chooses model calls in place of spans.
    pub usage: Option<UsageMeasure>,
    /// Model calls with one of these caveats count as absent from their summary.
    pub refused: Caveats,
    /// A name in a summary may be that of a hidden trace alone, until its block is rewritten.
    pub hides_names: bool,
}

impl Decoder {
    /// `None` if the summary has no cells of `coarsest` or finer. The services that `is_erased` accepts lose their names.
    pub fn decode(
        &self,
        stored: &StoredSummary,
        coarsest: Grain,
        is_erased: Option<impl Fn(&[u8]) -> bool>,
    ) -> block::Result<Option<Summary>> {
        let (mut summary, usage, caveats) = stored.decode_with_caveats(&self.tenant)?;
        let is_refused = (caveats.has_former_counts && self.refused.has_former_counts)
            || (caveats.crosses_services && self.refused.crosses_services);
        match (&self.usage, usage) {
            (Some(measure), Some(mut usage)) if !is_refused => {
                is_erased.iter().for_each(|is_erased| usage.forget_services(is_erased));
                Ok(Some(crate::model_usage::as_summary(usage, measure, &self.tenant)))
            }
            (None, _) if stored.grain().is_some_and(|grain| grain <= coarsest) => {
                is_erased
                    .iter()
                    .for_each(|is_erased| summary.forget_services(is_erased));
                if self.hides_names {
                    summary.forget_names();
                }
                Ok(Some(summary))
            }
            _ => Ok(None),
        }
    }
}
