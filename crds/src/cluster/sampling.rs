//! Sampling at ingestion, and the strategies of Jaeger's remote sampling. Both resources have them.

use crate::rule::{INVALID, rule, rules};
use crate::section::section;

section! {
    /// Sampling at ingestion keeps or drops whole traces before they are stored. Dropped traces are lost, also if they have failed.
    pub struct Sampling {
        /// Percent of the traces that are kept. Default: 100. Change: live.
        #[schemars(range(min = 0.001, max = 100))]
        #[serde(skip_serializing_if = "Option::is_none")]
        percent: Option<f64> = None,
        /// Spans per second that the cluster aims to keep of a tenant. With percent, the lower rate applies. Default: no target.
        /// Change: live.
        #[schemars(range(min = 1))]
        #[serde(skip_serializing_if = "Option::is_none")]
        spans_per_second: Option<i64> = None,
    }
}

section! {
    /// A strategy for SDKs with Jaeger's remote sampler. The most specific one applies.
    #[schemars(extend("x-kubernetes-validations" = rules([rule(
        INVALID,
        ".percent",
        "set one of tracesPerSecond and percent",
        "has(self.tracesPerSecond) != has(self.percent)",
    )])))]
    pub struct SamplingStrategy {
        /// The service that it applies to. Default: all. Change: live.
        #[schemars(length(min = 1, max = 256))]
        #[serde(skip_serializing_if = "Option::is_none")]
        service: Option<String> = None,
        /// The name of the root spans that it applies to. Default: all. Change: live.
        #[schemars(length(min = 1, max = 256))]
        #[serde(skip_serializing_if = "Option::is_none")]
        operation: Option<String> = None,
        /// Traces per second that each operation should send; the cluster adapts the rate. Default: none. Change: live.
        #[schemars(range(min = 0.001))]
        #[serde(skip_serializing_if = "Option::is_none")]
        traces_per_second: Option<f64> = None,
        /// A fixed percentage of the traces. Default: none. Change: live.
        #[schemars(range(min = 0, max = 100))]
        #[serde(skip_serializing_if = "Option::is_none")]
        percent: Option<f64> = None,
    }
}
