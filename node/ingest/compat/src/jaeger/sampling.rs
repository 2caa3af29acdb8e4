//! Remote sampling: Jaeger's strategies file, and the responses to SDKs over HTTP and gRPC.
//!
//! As in Jaeger, the operations of the default strategy apply to every service that does not override them, and a
//! rate-limiting strategy of an operation is ignored. A tenant's own strategies come from the crate `sampling`.

use std::collections::{BTreeMap, HashSet};

use model::proto::{write_bytes, write_fixed64, write_varint_field};
use model::versioned::write_message;
use serde::Deserialize;
use serde_json::json;

use crate::{Error, Result, protobuf};

/// The strategies of all services.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub struct Strategies {
    service_strategies: Option<Vec<Strategy>>,
    default_strategy: Option<Strategy>,
    /// The fallback probability if the file sets none.
    #[serde(skip)]
    rate: f64,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
struct Strategy {
    #[serde(default)]
    service: String,
    #[serde(default)]
    operation: String,
    #[serde(rename = "type")]
    sampler: Sampler,
    #[serde(default)]
    param: f64,
    operation_strategies: Option<Vec<Strategy>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Sampler {
    Probabilistic,
    RateLimiting,
}

/// The effective strategy of one service, with the defaults applied.
struct ResolvedStrategy<'a> {
    sampler: Sampler,
    param: f64,
    operations: Vec<&'a Strategy>,
    /// The probability of operations that are not listed.
    other_operations: f64,
}

impl Strategy {
    fn operations(&self) -> impl Iterator<Item = &Self> {
        self.operation_strategies.iter().flatten()
    }

    fn probability(&self) -> Option<f64> {
        (self.sampler == Sampler::Probabilistic).then_some(self.param)
    }

    fn is_valid(&self) -> bool {
        self.param >= 0.0 && self.probability().is_none_or(|rate| rate <= 1.0) && self.operations().all(Self::is_valid)
    }
}

impl Strategies {
    /// One probability for all services.
    pub fn uniform(rate: f64) -> Self {
        Self {
            rate,
            ..Self::default()
        }
    }

    /// Reads a strategies file; `rate` applies where the file sets no probability.
    pub fn parse(file: &[u8], rate: f64) -> Result<Self> {
        let parsed: Self = serde_json::from_str(&wire::json::repaired(file))?;
        let mut all = parsed
            .service_strategies
            .iter()
            .flatten()
            .chain(&parsed.default_strategy);
        if !all.all(Strategy::is_valid) {
            return Err(Error::malformed("a param is negative, or a probability is above 1"));
        }
        Ok(Self { rate, ..parsed })
    }

    /// The strategies of one service, with these probabilities first. Without one for the `others`, the file's still apply to them.
    pub fn overridden(&self, service: &str, operations: BTreeMap<String, f64>, others: Option<f64>) -> Self {
        let probabilistic = |(operation, param)| Strategy {
            service: String::new(),
            operation,
            sampler: Sampler::Probabilistic,
            param,
            operation_strategies: None,
        };
        let of_file = self.resolve(service);
        let rate = others.unwrap_or(of_file.other_operations);
        let inherited = of_file.operations.into_iter().filter(|_| others.is_none()).cloned();
        Self {
            default_strategy: Some(Strategy {
                operation_strategies: Some(operations.into_iter().map(probabilistic).chain(inherited).collect()),
                ..probabilistic((String::new(), rate))
            }),
            ..Self::uniform(rate)
        }
    }

    fn resolve(&self, service: &str) -> ResolvedStrategy<'_> {
        let default = self.default_strategy.as_ref();
        let own = self
            .service_strategies
            .iter()
            .flatten()
            .rfind(|strategy| strategy.service == service);
        let mut seen = HashSet::new();
        let operations = own.into_iter().chain(default).flat_map(Strategy::operations);
        let operations =
            operations.filter(|strategy| strategy.probability().is_some() && seen.insert(strategy.operation.as_str()));
        let inherited = default.filter(|_| own.is_none_or(|own| own.operations().next().is_none()));
        let probability = own.into_iter().chain(inherited).find_map(Strategy::probability);
        ResolvedStrategy {
            sampler: own
                .or(default)
                .map_or(Sampler::Probabilistic, |strategy| strategy.sampler),
            param: own.or(default).map_or(self.rate, |strategy| strategy.param),
            operations: operations.collect(),
            other_operations: probability.unwrap_or(self.rate),
        }
    }

    /// The response to `GET /sampling?service=`.
    #[expect(clippy::cast_possible_truncation, reason = "a cast of a float saturates")]
    pub fn to_json(&self, service: &str) -> String {
        let resolved = self.resolve(service);
        let mut json = match resolved.sampler {
            Sampler::Probabilistic => {
                json!({"strategyType": "PROBABILISTIC", "probabilisticSampling": {"samplingRate": resolved.param}})
            }
            Sampler::RateLimiting => {
                let limit = json!({"maxTracesPerSecond": resolved.param as i32});
                json!({"strategyType": "RATE_LIMITING", "rateLimitingSampling": limit})
            }
        };
        if !resolved.operations.is_empty() {
            let operation = |strategy: &Strategy| {
                let sampling = json!({"samplingRate": strategy.param});
                json!({"operation": strategy.operation, "probabilisticSampling": sampling})
            };
            json["operationSampling"] = json!({
                "defaultSamplingProbability": resolved.other_operations,
                "defaultLowerBoundTracesPerSecond": 0,
                "perOperationStrategies": Vec::from_iter(resolved.operations.into_iter().map(operation)),
            });
        }
        json.to_string()
    }

    /// Responds to `SamplingStrategyParameters` with a `SamplingStrategyResponse`.
    #[expect(clippy::cast_possible_truncation, reason = "a cast of a float saturates")]
    pub fn to_protobuf(&self, request: &[u8]) -> Result<Vec<u8>> {
        let resolved = self.resolve(&service_in(request)?);
        let probabilistic = |out: &mut Vec<u8>, rate: f64| {
            write_message(out, 2, |out| write_fixed64(out, 1, rate.to_bits()));
        };
        let mut out = Vec::new();
        match resolved.sampler {
            Sampler::Probabilistic => probabilistic(&mut out, resolved.param),
            Sampler::RateLimiting => {
                write_varint_field(&mut out, 1, 1);
                write_message(&mut out, 3, |out| {
                    write_varint_field(out, 1, resolved.param as i32 as u64)
                });
            }
        }
        if !resolved.operations.is_empty() {
            write_message(&mut out, 4, |out| {
                write_fixed64(out, 1, resolved.other_operations.to_bits());
                for strategy in resolved.operations {
                    write_message(out, 3, |out| {
                        write_bytes(out, 1, strategy.operation.as_bytes());
                        probabilistic(out, strategy.param);
                    });
                }
            });
        }
        Ok(out)
    }
}

/// The service for which `SamplingStrategyParameters` ask.
pub fn service_in(request: &[u8]) -> Result<String> {
    Ok(protobuf::text(request, 1)?.to_string())
}
