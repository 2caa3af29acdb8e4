//! Translates the rate limit, which in Tempo applies to each distributor, and in Vivace to the cluster.
//!
//! **Always holds:** the output accepts the rate that Tempo's distributors accept together, or a key is unsupported.

use serde_json::{Value, json};
use settings::ByteSize;

use crate::conversion::Conversion::Bytes;
use crate::conversion::{flag, whole_number};
use crate::draft::Translator;
use crate::keys::{Keys, Outcome, join};
use crate::yaml::is_empty;

/// The default rate limit of Tempo 3, and of Vivace with multitenancy. Tempo 2 has half of it.
const DEFAULT_RATE: ByteSize = ByteSize::mb(30);
/// The chart's default.
const AUTOSCALED_MAX: u64 = 3;
const STRATEGY: &str = "overrides.defaults.ingestion.rate_strategy";
const RATE: &str = "ingestion.rate_limit_bytes";
const DEFAULT_SETTING: &str = "limits.defaults.ingest_rate";
pub(crate) const REPLICAS: &str = "chart.distributor.replicas";
const MONOLITHIC_REPLICAS: &str = "chart.replicas";
const AUTOSCALING: &str = "chart.distributor.autoscaling.enabled";
const MAX_REPLICAS: &str = "chart.distributor.autoscaling.maxReplicas";
const UNKNOWN_COUNT: &str = "the number of distributors is not known: multiply the rate by it";

/// The number of distributors that each enforce the limit; `None` if the input does not say.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Distributors(Option<u64>);

impl Distributors {
    pub(crate) fn of(keys: &mut Keys) -> Self {
        if keys.text(STRATEGY) == Some("global") {
            keys.judge(STRATEGY, Outcome::translated("", "rates apply to the whole cluster"));
            return Self(Some(1));
        }
        if keys.text(STRATEGY) == Some("local") {
            keys.judge(
                STRATEGY,
                Outcome::translated("", "rates are multiplied by the distributors"),
            );
        }
        let count = |key| keys.value(key).map(whole_number);
        let count = match keys.value(AUTOSCALING).map(flag) {
            Some(Some(true)) => count(MAX_REPLICAS).unwrap_or(Some(AUTOSCALED_MAX)),
            Some(None) => None,
            Some(Some(false)) | None => {
                (count(REPLICAS).or(count(MONOLITHIC_REPLICAS))).unwrap_or_else(|| (!is_distributed(keys)).then_some(1))
            }
        };
        if count.is_some() && keys.is_true(AUTOSCALING) {
            keys.judge(MAX_REPLICAS, Outcome::translated("", "rates are multiplied by it"));
        }
        Self(count.map(|count| count.max(1)))
    }

    /// Translates the rate of one entry of the overrides into the limits at `section`.
    pub(crate) fn translate(self, translator: &mut Translator, entry: &str, section: &str) {
        let (key, setting) = (join(entry, RATE), join(section, "ingest_rate"));
        let Some(value) = translator.keys.value(&key) else {
            return;
        };
        let total = whole_number(value).map(|rate| json!(rate.saturating_mul(self.0.unwrap_or(1))));
        let outcome = match (Bytes.apply(total.as_ref().unwrap_or(value)), self.0) {
            (Err(outcome), _) => outcome,
            (Ok(rate), Some(1)) => translator.set(&setting, rate, ""),
            (Ok(rate), Some(count)) => translator.set(&setting, rate, &format!("multiplied by {count} distributors")),
            (Ok(rate), None) => Outcome {
                setting: translator.set(&setting, rate, "").setting,
                ..Outcome::unsupported(UNKNOWN_COUNT)
            },
        };
        translator.keys.judge(&key, outcome);
    }

    /// Translates Tempo's default, unless `entry` has a rate. Without multitenancy Vivace has no default limit.
    pub(crate) fn translate_default(self, translator: &mut Translator, entry: &str) {
        if !translator.is_multitenant() || translator.keys.value(&join(entry, RATE)).is_some() {
            return;
        }
        match self.0 {
            Some(1) => {}
            Some(count) => {
                let rate = ByteSize(DEFAULT_RATE.bytes().saturating_mul(count));
                translator.draft.set(DEFAULT_SETTING, json!(rate.to_string()));
                translator.note(format!(
                    "The rate limit is Tempo's default of {DEFAULT_RATE} a second, for each of {count} distributors."
                ));
            }
            None => {
                let remark =
                    format!("Tempo's default is {DEFAULT_RATE} a second for each distributor, and {UNKNOWN_COUNT}");
                let key = join(crate::overrides::DEFAULTS, RATE);
                translator.keys.add_judged(key, Outcome::unsupported(&remark));
            }
        }
    }
}

/// Whether a `tempo.yaml` is that of several processes.
fn is_distributed(keys: &Keys) -> bool {
    let has_peers = ["memberlist.join_members", "ingest.kafka.address"]
        .iter()
        .any(|key| keys.value(key).is_some_and(|value| !is_empty(value)));
    has_peers || keys.text("target").is_some_and(|target| target != "all")
}

/// The most pods that run a distributor by these manifests; `None` if none of them has one.
pub(crate) fn distributors_in(manifests: &[Value]) -> Option<u64> {
    let has_distributor = |workload: &&Value| {
        let containers = workload
            .pointer("/spec/template/spec/containers")
            .and_then(Value::as_array);
        let lists = containers
            .into_iter()
            .flatten()
            .filter_map(|container| container["args"].as_array());
        let mut targets = lists.flatten().filter_map(|arg| arg.as_str()?.split_once("-target="));
        targets.any(|(_, target)| ["distributor", "all", "scalable-single-binary"].contains(&target))
    };
    let pods_max = |workload: &Value| {
        let name = &workload["metadata"]["name"];
        let scalers = manifests.iter().map(|manifest| &manifest["spec"]);
        let mut scalers = scalers.filter(|spec| name.is_string() && spec["scaleTargetRef"]["name"] == *name);
        match scalers.next() {
            // Of a HorizontalPodAutoscaler, and of KEDA's ScaledObject.
            Some(spec) => whole_number(spec.get("maxReplicas").or(spec.get("maxReplicaCount"))?),
            None => workload["spec"].get("replicas").map_or(Some(1), whole_number),
        }
    };
    let counts: Option<Vec<u64>> = manifests.iter().filter(has_distributor).map(pods_max).collect();
    counts?.into_iter().reduce(u64::saturating_add)
}
