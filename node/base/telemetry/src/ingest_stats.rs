//! Per-tenant statistics of accepted and refused spans since startup, with times and messages, for diagnosing missing
//! spans. `/metrics` has the same counts.
//!
//! Owns [`IngestStats`]. Invariant: at most [`TENANTS_MAX`] tenants are tracked, each with one entry per reason.

use std::collections::{BTreeMap, HashMap};

use model::TenantId;
use parking_lot::Mutex;
use usage::Received;

use api_error::ApiError;
use api_error::IngestOutcome;

/// Beyond this, the longest-idle tenant is evicted: senders can invent names.
const TENANTS_MAX: usize = 1024;
/// Rates are the sum of the last complete slots, which make a minute.
const SLOT_MS: u64 = 10_000;
const SLOTS: usize = 6;

#[derive(Debug, Default)]
pub struct IngestStats {
    tenants: Mutex<HashMap<TenantId, TenantIngest>>,
}

/// Ingest statistics of one tenant, or of several combined.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct TenantIngest {
    /// Requests that were acknowledged.
    pub requests: u64,
    /// Spans that were accepted, by transport.
    pub spans: BTreeMap<&'static str, u64>,
    /// The accepted spans that sampling at ingestion has dropped.
    pub sampled_out_spans: u64,
    /// Decompressed bytes of those requests.
    pub bytes: u64,
    /// When the last span was accepted, in Unix milliseconds; 0: never.
    pub last_unix_ms: u64,
    pub refused: BTreeMap<Reason, RefusalCount>,
    /// The latest slots, each at its number modulo the length.
    recent: [Slot; SLOTS + 1],
}

/// The traffic of [`SLOT_MS`].
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Slot {
    number: u64,
    spans: u64,
    sampled_out_spans: u64,
    bytes: u64,
}

/// The reason for a refusal, as a metric label, and whether it applied to single spans or to whole requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Spans(&'static str),
    Requests(&'static str),
}

/// The refusals for one reason.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct RefusalCount {
    pub count: u64,
    pub last_unix_ms: u64,
    /// The latest error message.
    pub message: String,
}

impl IngestStats {
    /// Records an acknowledged request.
    pub fn take(
        &self,
        transport: &'static str,
        tenant: &TenantId,
        bytes: usize,
        outcome: &IngestOutcome,
        unix_ms: u64,
    ) {
        self.update(tenant, |stats| {
            stats.requests += 1;
            stats.bytes += bytes as u64;
            let number = unix_ms / SLOT_MS;
            let slot = &mut stats.recent[(number % (SLOTS as u64 + 1)) as usize];
            if slot.number != number {
                *slot = Slot {
                    number,
                    ..Slot::default()
                };
            }
            slot.spans += outcome.accepted_spans;
            slot.sampled_out_spans += outcome.sampled_out_spans;
            slot.bytes += bytes as u64;
            stats.sampled_out_spans += outcome.sampled_out_spans;
            if outcome.accepted_spans > 0 {
                *stats.spans.entry(transport).or_default() += outcome.accepted_spans;
                stats.last_unix_ms = stats.last_unix_ms.max(unix_ms);
            }
            for (reason, count) in &outcome.reasons {
                let own = outcome.explanations.iter().find(|(label, _)| label == reason);
                let message = own.map_or(&outcome.message, |(_, message)| message);
                stats.refuse(Reason::Spans(reason), *count, unix_ms, message);
            }
        });
    }

    /// Records a request that was refused as a whole.
    pub fn refuse(&self, tenant: &TenantId, refusal: &ApiError, unix_ms: u64) {
        let reason = Reason::Requests(refusal.kind.label());
        self.update(tenant, |stats| stats.refuse(reason, 1, unix_ms, &refusal.message));
    }

    /// The combined statistics of these tenants.
    pub fn of(&self, tenants: &[TenantId]) -> TenantIngest {
        let known = self.tenants.lock();
        let mut sum = TenantIngest::default();
        for stats in tenants.iter().filter_map(|tenant| known.get(tenant)) {
            sum.requests += stats.requests;
            sum.bytes += stats.bytes;
            sum.sampled_out_spans += stats.sampled_out_spans;
            sum.last_unix_ms = sum.last_unix_ms.max(stats.last_unix_ms);
            for (transport, spans) in &stats.spans {
                *sum.spans.entry(transport).or_default() += spans;
            }
            for (reason, refused) in &stats.refused {
                sum.refuse(*reason, refused.count, refused.last_unix_ms, &refused.message);
            }
        }
        sum
    }

    /// The accepted spans of each of `tenants` that has sent some, or of all tenants if there are none.
    pub fn received(&self, tenants: &[TenantId], unix_ms: u64) -> Vec<(TenantId, Received)> {
        let (known, now) = (self.tenants.lock(), unix_ms / SLOT_MS);
        let wanted = known.iter();
        let wanted =
            wanted.filter(|(tenant, stats)| stats.requests > 0 && (tenants.is_empty() || tenants.contains(tenant)));
        let received = wanted.map(|(tenant, stats)| {
            let last_minute = || {
                let slots = stats.recent.iter();
                slots.filter(|slot| (now.saturating_sub(SLOTS as u64)..now).contains(&slot.number))
            };
            let received = Received {
                spans: stats.spans.values().sum(),
                bytes: stats.bytes,
                spans_per_minute: last_minute().map(|slot| slot.spans).sum(),
                bytes_per_minute: last_minute().map(|slot| slot.bytes).sum(),
                sampled_out_spans: stats.sampled_out_spans,
                sampled_out_spans_per_minute: last_minute().map(|slot| slot.sampled_out_spans).sum(),
            };
            (tenant.clone(), received)
        });
        received.collect()
    }

    fn update(&self, tenant: &TenantId, change: impl FnOnce(&mut TenantIngest)) {
        let mut tenants = self.tenants.lock();
        if let Some(stats) = tenants.get_mut(tenant) {
            return change(stats);
        }
        if tenants.len() >= TENANTS_MAX {
            let idlest = tenants.iter().min_by_key(|(_, stats)| stats.last_activity_unix_ms());
            if let Some(idlest) = idlest.map(|(tenant, _)| tenant.clone()) {
                tenants.remove(&idlest);
            }
        }
        change(tenants.entry(tenant.clone()).or_default());
    }
}

impl TenantIngest {
    fn refuse(&mut self, reason: Reason, count: u64, unix_ms: u64, message: &str) {
        let refused = self.refused.entry(reason).or_default();
        refused.count += count;
        if unix_ms >= refused.last_unix_ms {
            refused.last_unix_ms = unix_ms;
            message.clone_into(&mut refused.message);
        }
    }

    fn last_activity_unix_ms(&self) -> u64 {
        let refused = self.refused.values().map(|refused| refused.last_unix_ms);
        refused.max().unwrap_or(0).max(self.last_unix_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api_error::Kind;

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).unwrap()
    }

    #[test]
    fn each_reason_of_one_request_has_its_own_message() {
        let (ingest_stats, acme) = (IngestStats::default(), tenant("acme"));
        let both = IngestOutcome {
            explanations: vec![
                ("invalid_trace_id", "no id".to_owned()),
                ("too_old", "a year".to_owned()),
            ],
            ..outcome(0, vec![("invalid_trace_id", 1), ("too_old", 1)], "first: no id")
        };
        ingest_stats.take("otlp_http", &acme, 10, &both, 1);
        let refused = ingest_stats.of(&[acme]).refused;
        assert_eq!(refused[&Reason::Spans("too_old")].message, "a year");
    }

    fn outcome(accepted_spans: u64, reasons: Vec<(&'static str, u64)>, message: &str) -> IngestOutcome {
        IngestOutcome {
            accepted_spans,
            reasons,
            message: message.to_owned(),
            ..Default::default()
        }
    }

    #[test]
    fn statistics_are_kept_per_tenant() {
        let ingest_stats = IngestStats::default();
        let (acme, beta) = (tenant("acme"), tenant("beta"));
        ingest_stats.take("otlp_grpc", &acme, 100, &outcome(3, vec![], ""), 1);
        ingest_stats.take(
            "otlp_http",
            &acme,
            50,
            &outcome(2, vec![("too_old", 4)], "older than 1 h"),
            5,
        );
        ingest_stats.take(
            "otlp_http",
            &beta,
            10,
            &outcome(0, vec![("too_old", 1)], "older than 2 h"),
            7,
        );
        ingest_stats.refuse(&beta, &ApiError::new(Kind::TooLarge, "too much"), 9);

        let of_acme = ingest_stats.of(std::slice::from_ref(&acme));
        assert_eq!((of_acme.requests, of_acme.bytes, of_acme.last_unix_ms), (2, 150, 5));
        assert_eq!(of_acme.spans, BTreeMap::from([("otlp_grpc", 3), ("otlp_http", 2)]));
        assert_eq!(of_acme.refused.keys().collect::<Vec<_>>(), [&Reason::Spans("too_old")]);

        let both = ingest_stats.of(&[acme, beta]);
        let old = &both.refused[&Reason::Spans("too_old")];
        assert_eq!((old.count, old.last_unix_ms, &*old.message), (5, 7, "older than 2 h"));
        assert_eq!(both.refused[&Reason::Requests("too_large")].message, "too much");
        // Nothing of beta was accepted.
        assert_eq!(both.last_unix_ms, 5);
        assert_eq!(ingest_stats.of(&[tenant("other")]), TenantIngest::default());
    }

    #[test]
    fn rates_are_those_of_the_last_complete_minute() {
        let (ingest_stats, acme) = (IngestStats::default(), tenant("acme"));
        for second in 0..205 {
            ingest_stats.take("otlp_http", &acme, 100, &outcome(2, vec![], ""), second * 1_000);
        }
        let at = |second: u64| {
            let received = ingest_stats.received(&[], second * 1_000)[0].1;
            (received.spans, received.spans_per_minute, received.bytes_per_minute)
        };
        assert_eq!(
            [at(204), at(260), at(270)],
            [(410, 120, 6_000), (410, 10, 500), (410, 0, 0)]
        );
        assert_eq!(ingest_stats.received(&[tenant("other")], 0), []);
    }

    #[test]
    fn the_longest_idle_tenant_is_evicted() {
        let ingest_stats = IngestStats::default();
        for number in 0..=TENANTS_MAX {
            let name = tenant(&format!("t{number}"));
            ingest_stats.take("otlp_http", &name, 1, &outcome(1, vec![], ""), 1 + number as u64);
        }
        assert_eq!(ingest_stats.tenants.lock().len(), TENANTS_MAX);
        assert_eq!(ingest_stats.of(&[tenant("t0")]).requests, 0);
        assert_eq!(ingest_stats.of(&[tenant("t1")]).requests, 1);
    }
}
