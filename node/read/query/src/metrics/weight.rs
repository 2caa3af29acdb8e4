//! Sampling weights: how many spans a span stands for, after sampling by the query or by the sender.
//!
//! The sender's sampling rate is in `tracestate` ([`model::weight`]), and applies unless `extrapolate=false`. Sampling that
//! the query requests selects spans by hash, so every node selects the same ones, and scales the counts.

use model::TraceId;

use crate::ast::Hint;
use crate::engine::context::Context;
use crate::error::Result;
use crate::rowset::RowSet;
use crate::value::Static;

/// Query-time sampling: the fraction of the spans that is measured.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sampling {
    /// Hashes below it are measured.
    pub threshold: u64,
    pub of: SampledUnit,
    /// The multiplier for counts.
    pub scale: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampledUnit {
    /// Each span by its start.
    Spans,
    /// Each trace by its id.
    Traces,
}

impl Sampling {
    /// The sampling that the hints `sample`, `span_sample` and `trace_sample` request. `sample=true` leaves the rate to
    /// the caller: see [`super::MetricsPlan::may_estimate`]. A plan that needs whole traces samples traces instead of spans.
    pub fn of(hints: &[Hint], needs_whole_trace: bool) -> Option<Sampling> {
        let rate = |hint: &Hint| match hint.value {
            Static::Float(rate) if rate > 0.0 && rate < 1.0 => Some(rate),
            _ => None,
        };
        hints.iter().find_map(|hint| {
            let of = match hint.key.as_str() {
                "trace_sample" => SampledUnit::Traces,
                "sample" | "span_sample" if needs_whole_trace => SampledUnit::Traces,
                "sample" | "span_sample" => SampledUnit::Spans,
                _ => return None,
            };
            let rate = rate(hint)?;
            Some(Sampling {
                threshold: (rate * u64::MAX as f64) as u64,
                of,
                scale: 1.0 / rate,
            })
        })
    }

    /// The rows that are measured.
    pub(crate) fn rows(&self, ctx: &Context<'_>) -> Result<RowSet> {
        Ok(match self.of {
            SampledUnit::Spans => RowSet::from_values(ctx.starts()?.values(), |start| {
                mix(start.cast_unsigned()) < self.threshold
            }),
            SampledUnit::Traces => {
                let traces = ctx.traces()?;
                let is_in = |id: &TraceId| mix(id.to_u128() as u64 ^ (id.to_u128() >> 64) as u64) < self.threshold;
                let sampled: Vec<bool> = traces.ids.iter().map(is_in).collect();
                RowSet::from_values(traces.ordinals, |ordinal| sampled[ordinal as usize])
            }
        })
    }
}

/// The finaliser of splitmix64: decorrelates adjacent inputs.
pub fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
