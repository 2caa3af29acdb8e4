//! One tenant's span metrics options.

use std::time::Duration;

use settings::SpanMetricsSettings;
use settings::span_metrics::{GeneratorSettings, HistogramKind};

/// The validated settings of one tenant.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// Time between two samples of a series.
    pub interval: Duration,
    pub generator: GeneratorSettings,
}

impl Options {
    /// The tenant's options from the settings; `None` if nothing is counted for it.
    pub fn of(settings: &SpanMetricsSettings, tenant: &str) -> Option<Self> {
        let mut generator = settings.of(tenant);
        // The text format for scrapers has no native histograms.
        if generator.dry_run || settings.remote_write_of(tenant).is_empty() {
            generator.histograms = HistogramKind::Classic;
        }
        generator.makes_any().then(|| Self {
            interval: settings.interval.duration(),
            generator,
        })
    }

    pub(crate) fn label_sets_max(&self) -> usize {
        self.generator.label_sets_max as usize
    }
}
