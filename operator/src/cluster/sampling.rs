//! `sampling` and `samplingStrategies` of both resources, as the nodes' limits. Pure.

use crds::cluster::sampling as spec;
use settings::LimitSettings;
use settings::sampling::{IngestSampling, SamplingStrategy};

pub(super) fn at_ingestion(written: &spec::Sampling) -> IngestSampling {
    IngestSampling {
        percent: written.percent,
        spans_per_second: written
            .spans_per_second
            .map(|target| u64::try_from(target).unwrap_or(0)),
    }
}

pub(super) fn strategies(written: &[spec::SamplingStrategy]) -> Vec<SamplingStrategy> {
    let convert = |one: &spec::SamplingStrategy| SamplingStrategy {
        service: one.service.clone(),
        operation: one.operation.clone(),
        traces_per_second: one.traces_per_second,
        percent: one.percent,
    };
    written.iter().map(convert).collect()
}

/// Leaves out both settings, which nodes of 0.6 would refuse.
pub(crate) fn without_sampling(limits: &mut LimitSettings) {
    limits.defaults.sampling = IngestSampling::default();
    limits.defaults.sampling_strategies.clear();
    for patch in limits.tenants.values_mut() {
        patch.sampling = None;
        patch.sampling_strategies = None;
    }
}
