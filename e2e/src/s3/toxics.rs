//! Seeded fault injection for the S3 server. Faults are called toxics, as in Toxiproxy.
//!
//! A [`Rule`] selects requests by operation and key prefix, and gives their [`Toxic`], its probability and a maximum
//! count. Rules are evaluated in order, and [`Faults`] combines their effects on one request. The decision for the n-th
//! request that a rule matches depends only on (seed, rule, n). So a run with one client repeats exactly, and runs with
//! many clients differ only in the order of requests.
//!
//! [`super::serve`] applies the faults.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::traffic::Op;
use crate::spans::mix;

/// One fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Toxic {
    /// Respond with this status and S3 error code without executing the request.
    Fail {
        /// HTTP status.
        status: u16,
        /// The `<Code>` in the body.
        code: String,
    },
    /// Close the connection without executing the request.
    DropRequest,
    /// Execute the request, then close the connection without a response.
    DropReply,
    /// Delay the request by `ms` plus a uniform jitter of 0 to `jitter_ms`.
    Latency {
        ms: u64,
        #[serde(default)]
        jitter_ms: u64,
    },
    /// Limit the bandwidth of request and response bodies.
    Bandwidth {
        /// Bytes per second, at least 1.
        bytes_per_s: u64,
    },
    /// Announce the full length of a GET's body, send only this share of it, then close the connection.
    TruncateBody {
        /// 0 to 99.
        keep_percent: u8,
    },
    /// Flip one bit in the body of a GET, keeping length and ETag.
    FlipBit,
    /// Serve LIST from an earlier state of the bucket.
    StaleList {
        /// The number of recent writes and deletes that the listing misses.
        mutations: u64,
    },
}

impl Toxic {
    /// `503 SlowDown`, as S3 throttles.
    pub fn slow_down() -> Self {
        Self::Fail {
            status: 503,
            code: "SlowDown".to_owned(),
        }
    }

    /// `500 InternalError`.
    pub fn internal() -> Self {
        Self::Fail {
            status: 500,
            code: "InternalError".to_owned(),
        }
    }

    /// `429 TooManyRequests`, as some S3-compatible stores throttle.
    pub fn too_many() -> Self {
        Self::Fail {
            status: 429,
            code: "TooManyRequests".to_owned(),
        }
    }

    /// `403 AccessDenied`.
    pub fn forbidden() -> Self {
        Self::Fail {
            status: 403,
            code: "AccessDenied".to_owned(),
        }
    }
}

/// Selects the requests that get a toxic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// Empty: every operation.
    #[serde(default)]
    pub ops: Vec<Op>,
    /// Only keys with this prefix match.
    #[serde(default)]
    pub key_prefix: String,
    pub toxic: Toxic,
    /// 0 to 1.
    #[serde(default = "certain")]
    pub probability: f64,
    /// The number of matching requests to skip first.
    #[serde(default)]
    pub skip: u64,
    /// How many times the rule applies; `None` is unlimited.
    #[serde(default)]
    pub times: Option<u64>,
}

fn certain() -> f64 {
    1.0
}

impl Rule {
    /// Applies to every request of these operations, or of all operations if `ops` is empty.
    pub fn always(ops: &[Op], toxic: Toxic) -> Self {
        Self {
            ops: ops.to_vec(),
            key_prefix: String::new(),
            toxic,
            probability: 1.0,
            skip: 0,
            times: None,
        }
    }

    /// Applies to each request of these operations with this probability.
    pub fn sometimes(ops: &[Op], probability: f64, toxic: Toxic) -> Self {
        Self {
            probability,
            ..Self::always(ops, toxic)
        }
    }

    /// Applies to the next `times` requests of these operations.
    pub fn times(ops: &[Op], times: u64, toxic: Toxic) -> Self {
        Self {
            times: Some(times),
            ..Self::always(ops, toxic)
        }
    }

    /// Restricts the rule to keys with this prefix.
    #[must_use]
    pub fn under(mut self, key_prefix: &str) -> Self {
        self.key_prefix = key_prefix.to_owned();
        self
    }

    fn matches(&self, op: Op, key: &str) -> bool {
        (self.ops.is_empty() || self.ops.contains(&op)) && key.starts_with(&self.key_prefix)
    }
}

/// Whether the store is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Availability {
    /// Serving.
    Up,
    /// Listening, but every request gets 503.
    Unavailable,
    /// Not listening: connections are refused, open ones are cut.
    Refusing,
}

/// The handle with which a test injects and removes faults; clones share their state.
#[derive(Debug, Clone)]
pub struct Toxics {
    seed: u64,
    rules: Arc<Mutex<Vec<ArmedRule>>>,
    availability: Arc<watch::Sender<Availability>>,
}

#[derive(Debug)]
struct ArmedRule {
    rule: Rule,
    matched: u64,
    hits: u64,
}

/// The combined faults for one request.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Faults {
    pub(super) delay: Duration,
    pub(super) fail: Option<(u16, String)>,
    pub(super) drop_request: bool,
    pub(super) drop_reply: bool,
    pub(super) bytes_per_s: Option<u64>,
    pub(super) keep_percent: Option<u8>,
    /// A random number that selects the bit to flip, once the body's length is known.
    pub(super) flip: Option<u64>,
    pub(super) stale_by: u64,
}

impl Toxics {
    /// An available store without rules.
    pub fn new(seed: u64) -> Self {
        let (availability, _) = watch::channel(Availability::Up);
        Self {
            seed,
            rules: Arc::default(),
            availability: Arc::new(availability),
        }
    }

    /// Adds a rule after the present ones.
    pub fn add(&self, rule: Rule) {
        self.lock().push(ArmedRule {
            rule,
            matched: 0,
            hits: 0,
        });
    }

    /// Replaces all rules and resets their counts.
    pub fn set(&self, rules: Vec<Rule>) {
        *self.lock() = rules
            .into_iter()
            .map(|rule| ArmedRule {
                rule,
                matched: 0,
                hits: 0,
            })
            .collect();
    }

    /// Removes every rule and brings the store up.
    pub fn heal(&self) {
        self.set(Vec::new());
        self.set_availability(Availability::Up);
    }

    /// The active rules, each with its hit count.
    pub fn rules(&self) -> Vec<(Rule, u64)> {
        self.lock()
            .iter()
            .map(|armed| (armed.rule.clone(), armed.hits))
            .collect()
    }

    /// Changes the store's availability. The socket opens or closes asynchronously; see [`super::S3Server::reachable`].
    pub fn set_availability(&self, availability: Availability) {
        self.availability.send_replace(availability);
    }

    pub fn availability(&self) -> Availability {
        *self.availability.borrow()
    }

    pub(super) fn watch(&self) -> watch::Receiver<Availability> {
        self.availability.subscribe()
    }

    pub(super) fn decide(&self, op: Op, key: &str) -> Faults {
        let mut faults = Faults::default();
        for (index, armed) in self.lock().iter_mut().enumerate() {
            if !armed.rule.matches(op, key) {
                continue;
            }
            armed.matched += 1;
            if armed.matched <= armed.rule.skip || armed.rule.times.is_some_and(|times| armed.hits >= times) {
                continue;
            }
            let draw = mix(mix(self.seed, index as u64), armed.matched);
            if !is_hit(draw, armed.rule.probability) {
                continue;
            }
            armed.hits += 1;
            faults.add(&armed.rule.toxic, mix(draw, 1));
        }
        faults
    }

    fn lock(&self) -> MutexGuard<'_, Vec<ArmedRule>> {
        self.rules.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl Faults {
    fn add(&mut self, toxic: &Toxic, draw: u64) {
        match toxic {
            // The first failing rule wins.
            Toxic::Fail { status, code } => {
                self.fail.get_or_insert_with(|| (*status, code.clone()));
            }
            Toxic::DropRequest => self.drop_request = true,
            Toxic::DropReply => self.drop_reply = true,
            Toxic::Latency { ms, jitter_ms } => {
                self.delay += Duration::from_millis(ms + draw % (jitter_ms + 1));
            }
            Toxic::Bandwidth { bytes_per_s } => {
                let slowest = self.bytes_per_s.unwrap_or(u64::MAX).min((*bytes_per_s).max(1));
                self.bytes_per_s = Some(slowest);
            }
            Toxic::TruncateBody { keep_percent } => self.keep_percent = Some((*keep_percent).min(99)),
            Toxic::FlipBit => self.flip = Some(draw),
            Toxic::StaleList { mutations } => self.stale_by = self.stale_by.max(*mutations),
        }
    }
}

/// Whether the draw's top 53 bits, as a number in [0, 1), are below `probability`.
fn is_hit(draw: u64, probability: f64) -> bool {
    const UNIT: f64 = 1.0 / (1_u64 << 53) as f64;
    ((draw >> 11) as f64) * UNIT < probability
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_faults() {
        let failures = |seed| {
            let toxics = Toxics::new(seed);
            toxics.add(Rule::sometimes(&[Op::Get], 0.3, Toxic::internal()));
            (0..200)
                .map(|_| toxics.decide(Op::Get, "k").fail.is_some())
                .collect::<Vec<_>>()
        };
        assert_eq!(failures(1), failures(1));
        assert_ne!(failures(1), failures(2));
        let hits = failures(1).into_iter().filter(|hits| *hits).count();
        assert!((35..85).contains(&hits), "{hits} of 200 at 30 %");
    }

    #[test]
    fn rules_match_by_operation_prefix_and_count() {
        let toxics = Toxics::new(0);
        toxics.add(Rule::times(&[Op::Put], 1, Toxic::slow_down()).under("blocks/"));
        assert_eq!(toxics.decide(Op::Put, "wal/x"), Faults::default());
        assert_eq!(toxics.decide(Op::Get, "blocks/x"), Faults::default());
        assert!(toxics.decide(Op::Put, "blocks/x").fail.is_some());
        assert!(
            toxics.decide(Op::Put, "blocks/x").fail.is_none(),
            "the rule applies only once"
        );
    }

    #[test]
    fn rules_deserialize_from_json() {
        let text =
            r#"{"ops":["put","upload-part"],"key_prefix":"blocks/","toxic":{"kind":"latency","ms":50},"times":3}"#;
        let rule: Rule = serde_json::from_str(text).unwrap();
        assert_eq!(rule.ops, [Op::Put, Op::UploadPart]);
        assert_eq!(rule.toxic, Toxic::Latency { ms: 50, jitter_ms: 0 });
    }
}
