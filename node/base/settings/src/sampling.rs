//! A tenant's sampling: at ingestion, and by the strategies that its SDKs fetch. The crate `sampling` applies both.

use crate::problem::Problems;
use crate::section::section;

/// The lowest rate. One stored span then stands for 100,000, which is below the greatest weight.
pub const PERCENT_MIN: f64 = 0.001;
/// Most strategies in one list.
pub const STRATEGIES_MAX: usize = 256;
const TRACES_PER_SECOND_MIN: f64 = 0.001;

section! {
    /// Sampling at ingestion. With neither field, every trace is kept.
    pub struct IngestSampling {
        /// The percentage of traces that is kept, from 0.001 to 100.
        #[serde(skip_serializing_if = "Option::is_none")]
        percent: Option<f64> = None,
        /// The spans per second that the cluster aims to keep. Together with `percent`, the lower rate applies.
        #[serde(skip_serializing_if = "Option::is_none")]
        spans_per_second: Option<u64> = None,
    }
}

impl IngestSampling {
    pub fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// The highest percentage that it keeps.
    pub fn percent_max(&self) -> f64 {
        self.percent.unwrap_or(100.0)
    }

    /// A setting that keeps at least as much as each of the two.
    #[must_use]
    pub fn or_more(&self, other: &Self) -> Self {
        let targets = self.spans_per_second.zip(other.spans_per_second);
        Self {
            percent: (self.percent.or(other.percent)).map(|_| self.percent_max().max(other.percent_max())),
            spans_per_second: targets.map(|(own, other)| own.max(other)),
        }
    }

    /// Whether it keeps fewer traces than `other` at some traffic.
    pub fn may_keep_less_than(&self, other: &Self) -> bool {
        let target = |setting: &Self| setting.spans_per_second.unwrap_or(u64::MAX);
        self.percent_max() < other.percent_max() || target(self) < target(other)
    }

    pub(crate) fn check(&self, problems: &mut Problems) {
        if !(PERCENT_MIN..=100.0).contains(&self.percent_max()) {
            problems.add("sampling.percent", format!("must be between {PERCENT_MIN} and 100"));
        }
        if let Some(target) = self.spans_per_second {
            problems.not_zero("sampling.spans_per_second", target);
        }
    }
}

section! {
    /// One strategy of Jaeger's remote sampling. It has one of `traces_per_second` and `percent`.
    pub struct SamplingStrategy {
        /// The service that it applies to. Absent: all.
        #[serde(skip_serializing_if = "Option::is_none")]
        service: Option<String> = None,
        /// The name of the root spans that it applies to. Absent: all.
        #[serde(skip_serializing_if = "Option::is_none")]
        operation: Option<String> = None,
        /// The traces per second that each operation should send. The cluster adapts the rate to the traffic.
        #[serde(skip_serializing_if = "Option::is_none")]
        traces_per_second: Option<f64> = None,
        /// A fixed percentage of traces, from 0 to 100.
        #[serde(skip_serializing_if = "Option::is_none")]
        percent: Option<f64> = None,
    }
}

/// The aim of a strategy.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Goal {
    TracesPerSecond(f64),
    Percent(f64),
}

/// The goal of the most specific strategy: a named operation counts for more than a named service. An argument that is `None`
/// stands for the names that no strategy has.
pub fn goal_of(strategies: &[SamplingStrategy], service: Option<&str>, operation: Option<&str>) -> Option<Goal> {
    let fits = |named: &Option<String>, wanted| named.is_none() || named.as_deref() == wanted;
    let fitting = strategies
        .iter()
        .filter(|one| fits(&one.service, service) && fits(&one.operation, operation));
    let chosen = fitting.max_by_key(|one| (one.operation.is_some(), one.service.is_some()))?;
    (chosen.traces_per_second.map(Goal::TracesPerSecond)).or(chosen.percent.map(Goal::Percent))
}

pub(crate) fn check_strategies(strategies: &[SamplingStrategy], problems: &mut Problems) {
    problems.names_at_most("sampling_strategies", strategies.len(), STRATEGIES_MAX, "strategies");
    for (at, one) in strategies.iter().enumerate().take(STRATEGIES_MAX) {
        let mut refuse =
            |field: &str, message: &str| problems.add(&format!("sampling_strategies[{at}]{field}"), message);
        if one.traces_per_second.is_some() == one.percent.is_some() {
            refuse("", "needs one of traces_per_second and percent");
        }
        if !(TRACES_PER_SECOND_MIN..f64::INFINITY).contains(&one.traces_per_second.unwrap_or(1.0)) {
            refuse(".traces_per_second", "must be at least 0.001");
        }
        if !(0.0..=100.0).contains(&one.percent.unwrap_or(0.0)) {
            refuse(".percent", "must be between 0 and 100");
        }
        let is_same = |other: &SamplingStrategy| other.service == one.service && other.operation == one.operation;
        if strategies[..at].iter().any(is_same) {
            refuse("", "has the service and the operation of an earlier strategy");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_strategy_applies() {
        let list = "[{operation: ping, percent: 0}, {service: a, operation: ping, percent: 5}, {service: a, percent: 50}, \
                    {traces_per_second: 2}]";
        let settings = crate::parse(&format!("limits: {{defaults: {{sampling_strategies: {list}}}}}")).unwrap();
        for (service, operation, goal) in [
            ("a", "ping", Goal::Percent(5.0)),
            ("b", "ping", Goal::Percent(0.0)),
            ("a", "buy", Goal::Percent(50.0)),
            ("b", "buy", Goal::TracesPerSecond(2.0)),
        ] {
            let strategies = settings.limits.sampling_strategies("any");
            assert_eq!(goal_of(strategies, Some(service), Some(operation)), Some(goal));
        }
    }

    #[test]
    fn rates_that_would_lose_everything_or_mean_nothing_are_refused() {
        for (limits, field) in [
            ("sampling: {percent: 0}", "sampling.percent"),
            ("sampling: {percent: 101}", "sampling.percent"),
            ("sampling: {spans_per_second: 0}", "sampling.spans_per_second"),
            ("sampling_strategies: [{service: a}]", "sampling_strategies[0]"),
            ("sampling_strategies: [{traces_per_second: 0}]", "[0].traces_per_second"),
            ("sampling_strategies: [{percent: -1}]", "[0].percent"),
            ("sampling_strategies: [{percent: 1}, {percent: 2}]", "strategies[1]"),
        ] {
            let error = crate::parse(&format!("limits: {{tenants: {{shop: {{{limits}}}}}}}")).unwrap_err();
            assert!(error.to_string().contains(field), "{limits}: {error}");
        }
    }
}
