//! Decodes the part of a stored summary that one pipeline needs and that its reader may see.

use std::collections::BTreeSet;

use block::summary::model_usage::{Caveats, ModelUsage};
use block::summary::{Grain, Group, StoredSummary, Summary, Weight};
use model::TenantId;
use model::weight::ONE;
use query::metrics::summary::UsageMeasure;

#[derive(Debug, Clone)]
pub struct Decoder {
    pub tenant: TenantId,
    /// Chooses model calls in place of spans.
    pub usage: Option<UsageMeasure>,
    /// Model calls with one of these caveats count as absent from their summary.
    pub refused: Caveats,
    /// So do those of a service with sampled spans, because a summary has no weights of model calls.
    pub refuses_sampled_calls: bool,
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
        let is_sampled = self.usage.is_some() && usage.as_ref().is_some_and(|usage| may_be_sampled(usage, &summary));
        let is_refused = (is_sampled && self.refuses_sampled_calls)
            || (caveats.has_former_counts && self.refused.has_former_counts)
            || (caveats.crosses_services && self.refused.crosses_services);
        match (&self.usage, usage) {
            (Some(measure), Some(mut usage)) if !is_refused => {
                is_erased.iter().for_each(|is_erased| usage.forget_services(is_erased));
                let weight = if is_sampled { Weight::Unknown } else { Weight::Each(ONE) };
                Ok(Some(crate::model_usage::as_summary(
                    usage,
                    measure,
                    &self.tenant,
                    weight,
                )))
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

/// Whether a service that calls models has spans with a weight.
fn may_be_sampled(usage: &ModelUsage, summary: &Summary) -> bool {
    let calling = BTreeSet::from_iter(usage.0.keys().map(|(service, ..)| service));
    let has_weight = |group: &&Group| group.details.is_none_or(|details| details.weight != Weight::Each(ONE));
    let mut sampled = summary.groups.iter().filter(has_weight);
    sampled.any(|group| calling.contains(&group.service))
}
