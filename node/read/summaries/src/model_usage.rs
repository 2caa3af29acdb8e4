//! Presents a block's model calls as a [`Summary`] of one measure, so that they are filtered, added up and cached like spans.

use block::summary::model_usage::ModelUsage;
use block::summary::totals::Totals;
use block::summary::{Details, Group, Summary, Weight};
use bytes::Bytes;
use model::TenantId;
use model::cells::SummaryCell;
use model::llm::CACHE_WRITE;
use query::metrics::partial::Bucket;
use query::metrics::summary::UsageMeasure;

/// Costs are added up as integers, in these parts of the currency's unit.
const COST_SCALE: f64 = 1e18;

/// Groups are named by their model. `totals` has the sums; `cells` has the calls that are counted, or that lack a price.
pub(crate) fn as_summary(usage: ModelUsage, measure: &UsageMeasure, tenant: &TenantId, weight: Weight) -> Summary {
    let mut summary = Summary::default();
    for (group, ((service, model, status), cells)) in (0..).zip(usage.0) {
        summary.groups.push(Group {
            details: Some(Details {
                is_root: false,
                has_own_service: false,
                weight,
            }),
            name: Some(model.as_bytes().into()),
            ..Group::new(service, 0, status)
        });
        let price = match measure {
            UsageMeasure::Cost(prices) => prices.rates(Some(tenant), &model),
            UsageMeasure::Calls | UsageMeasure::Tokens(_) => None,
        };
        for (interval, usage) in cells {
            let (spans, sum) = match measure {
                UsageMeasure::Calls => (usage.calls(), None),
                UsageMeasure::Tokens(position) => {
                    let (calls, tokens) = usage.tokens(*position);
                    (calls, Some(tokens.into()))
                }
                UsageMeasure::Cost(_) => {
                    let (calls, tokens) = usage.billed();
                    (
                        calls,
                        price.map(|price| (price.cost(tokens, usage.tokens(CACHE_WRITE).1) * COST_SCALE) as u128),
                    )
                }
            };
            let cell = SummaryCell {
                group,
                interval,
                spans,
                durations: &[],
            };
            match sum {
                _ if spans == 0 => {}
                None => summary.cells.push(cell),
                Some(sum) => {
                    let mut totals = Totals::default();
                    totals.sum_nanos = sum;
                    summary.totals.push(SummaryCell {
                        durations: &totals.packed(),
                        ..cell
                    });
                }
            }
        }
    }
    summary
}

fn sum(cell: SummaryCell<'_>) -> u128 {
    let mut totals = Totals::default();
    totals.merge(cell.durations);
    totals.sum_nanos
}

pub(crate) fn tokens_bucket(cell: SummaryCell<'_>, _: &Bytes) -> Bucket {
    Bucket::with_sums(cell.spans, sum(cell).try_into().unwrap_or(u64::MAX), 0.0)
}

pub(crate) fn cost_bucket(cell: SummaryCell<'_>, _: &Bytes) -> Bucket {
    Bucket::with_sums(cell.spans, 0, sum(cell) as f64 / COST_SCALE)
}
