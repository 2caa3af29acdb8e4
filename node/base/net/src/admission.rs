//! Admission control, backpressure and rate limiting: bounds on bytes in flight and on bytes per second.
//!
//! Owns [`InFlight`], a budget whose [`Permit`]s release their bytes when dropped (also when a client disconnects and
//! its future is dropped), and [`RateLimiter`], one token bucket per tenant. Neither ever waits: excess load is shed
//! with a retry delay.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;
use settings::ByteSize;

use api_error::{ApiError, Kind};

/// A budget for the bytes held by requests in flight.
#[derive(Debug)]
pub struct InFlight {
    held: AtomicU64,
    budget: u64,
}

/// A part of an [`InFlight`] budget, released on drop.
#[derive(Debug)]
pub struct Permit {
    from: Arc<InFlight>,
    bytes: u64,
    /// The request's declared total size.
    expected: u64,
}

impl InFlight {
    pub fn new(budget_bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            held: AtomicU64::new(0),
            budget: budget_bytes,
        })
    }

    /// An empty permit, to be grown.
    pub fn permit(self: &Arc<Self>) -> Permit {
        Permit {
            from: Arc::clone(self),
            bytes: 0,
            expected: 0,
        }
    }

    /// Bytes held now.
    pub fn held(&self) -> u64 {
        self.held.load(Ordering::Relaxed)
    }
}

impl Permit {
    /// Declares that the request will need `bytes` in total, without reserving them. Refuses a request that exceeds the
    /// entire budget.
    pub fn expect(&mut self, bytes: u64) -> Result<(), ApiError> {
        self.expected = bytes;
        let budget = self.from.budget;
        if bytes > budget {
            return Err(ApiError::over_limit(
                Kind::TooLarge,
                format_args!("the request has {bytes} bytes"),
                ("memory.in_flight", ByteSize(budget)),
                "send smaller batches",
            ));
        }
        Ok(())
    }

    /// Reserves `bytes` more, or refuses and leaves the permit unchanged.
    pub fn grow(&mut self, bytes: usize) -> Result<(), ApiError> {
        let needed = self.bytes.saturating_add(bytes as u64).max(self.expected);
        self.expect(needed)?;
        let bytes = bytes as u64;
        let budget = self.from.budget;
        let fits = |held: u64| held.checked_add(bytes).filter(|held| *held <= budget);
        match self.from.held.try_update(Ordering::Relaxed, Ordering::Relaxed, fits) {
            Ok(_) => {
                self.bytes += bytes;
                Ok(())
            }
            Err(held) => {
                let all = held.saturating_sub(self.bytes).saturating_add(needed);
                Err(ApiError::over_limit(
                    Kind::Throttled,
                    format_args!("requests in flight on this node total {all} bytes, including this one"),
                    ("memory.in_flight", ByteSize(budget)),
                    "send it again",
                ))
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.from.held.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Token buckets by tenant. A full bucket equals a new one and may be dropped.
#[derive(Debug, Default)]
pub struct RateLimiter {
    buckets: Mutex<HashMap<TenantId, Bucket>>,
}

#[derive(Debug, Clone, Copy)]
struct Bucket {
    /// Bytes that may be taken at `at`.
    tokens: f64,
    at: Duration,
    /// Seconds from `at` until the bucket is full, at its own tenant's rate.
    refill_seconds: f64,
}

/// Full buckets are dropped when there are this many; more tenants than this cannot be active at once.
const BUCKETS_MAX: usize = 10_000;

impl RateLimiter {
    /// Takes `bytes` for this tenant at monotonic time `now`; `rate` is this node's share of the tenant's rate limit.
    ///
    /// Errors: [`Kind::Throttled`] with the delay after which the request will fit; [`Kind::TooLarge`] if it never
    /// will.
    pub fn take(&self, tenant: &TenantId, bytes: usize, rate: u64, burst: u64, now: Duration) -> Result<(), ApiError> {
        if bytes as u64 > burst {
            return Err(ApiError::over_limit(
                Kind::TooLarge,
                format_args!("the request has {bytes} bytes after decompression"),
                (format_args!("ingest_burst of tenant {tenant}"), ByteSize(burst)),
                "send smaller batches",
            ));
        }
        let (bytes, rate, burst) = (bytes as f64, rate as f64, burst as f64);
        let mut buckets = self.buckets.lock();
        if buckets.len() >= BUCKETS_MAX && !buckets.contains_key(tenant) {
            buckets.retain(|_, bucket| now.saturating_sub(bucket.at).as_secs_f64() < bucket.refill_seconds);
        }
        let bucket = buckets.entry(tenant.clone()).or_insert(Bucket {
            tokens: burst,
            at: now,
            refill_seconds: 0.0,
        });
        let tokens = (bucket.tokens + now.saturating_sub(bucket.at).as_secs_f64() * rate).min(burst);
        let fits = bytes <= tokens;
        bucket.tokens = if fits { tokens - bytes } else { tokens };
        (bucket.at, bucket.refill_seconds) = (now, (burst - bucket.tokens) / rate);
        if fits {
            return Ok(());
        }
        let wait = Duration::try_from_secs_f64((bytes - bucket.tokens) / rate).unwrap_or(Duration::from_secs(60));
        let refusal = ApiError::over_limit(
            Kind::Throttled,
            format_args!("the request has {bytes} bytes after decompression"),
            (
                format_args!("the part of ingest_rate that tenant {tenant} has at this node"),
                format_args!("{rate} bytes per second"),
            ),
            "send it again",
        );
        Err(ApiError {
            retry_after: Some(wait),
            ..refusal
        })
    }
}

#[cfg(test)]
mod tests {
    //! Tests the in-flight budget and the rate limiter at their boundaries.

    use super::*;

    #[test]
    fn a_budget_admits_exactly_its_size() {
        let in_flight = InFlight::new(100);
        let mut first = in_flight.permit();
        assert!(first.grow(99).is_ok());
        let mut second = in_flight.permit();
        assert_eq!(second.grow(2).unwrap_err().kind, Kind::Throttled);
        assert!(second.grow(1).is_ok());
        assert!(second.grow(1).is_err());
        drop(first);
        assert_eq!(in_flight.held(), 1);
        assert!(second.grow(99).is_ok());
        assert_eq!(in_flight.held(), 100);
        drop(second);
        assert_eq!(in_flight.held(), 0);
    }

    #[test]
    fn a_budget_cannot_overflow() {
        let in_flight = InFlight::new(u64::MAX);
        let mut permit = in_flight.permit();
        assert!(permit.grow(usize::MAX).is_ok());
        assert!(permit.grow(usize::MAX).is_err());
    }

    #[test]
    fn a_bucket_admits_the_burst_and_then_the_rate() {
        let limiter = RateLimiter::default();
        let tenant = TenantId::single();
        let take = |bytes, millis| limiter.take(&tenant, bytes, 100, 200, Duration::from_millis(millis));
        assert!(take(199, 0).is_ok());
        assert!(take(1, 0).is_ok());
        let refusal = take(50, 0).unwrap_err();
        assert_eq!(
            (refusal.kind, refusal.retry_after),
            (Kind::Throttled, Some(Duration::from_millis(500)))
        );
        assert_eq!(refusal.retry_after_seconds(), Some(1));
        assert!(take(50, 499).is_err());
        assert!(take(50, 500).is_ok());
        // The bucket never fills above the burst, however long it is idle.
        assert!(take(200, 100_000).is_ok());
        assert!(take(1, 100_000).is_err());
    }

    #[test]
    fn a_request_above_the_burst_is_not_retryable() {
        let limiter = RateLimiter::default();
        let take = |bytes| limiter.take(&TenantId::single(), bytes, 100, 200, Duration::ZERO);
        assert_eq!(take(201).unwrap_err().kind, Kind::TooLarge);
        assert_eq!(take(201).unwrap_err().retry_after, None);
        assert!(take(200).is_ok());
    }

    #[test]
    fn tenants_do_not_share_a_bucket() {
        let limiter = RateLimiter::default();
        let take = |name| limiter.take(&TenantId::new(name).unwrap(), 200, 100, 200, Duration::ZERO);
        assert!(take("a").is_ok());
        assert!(take("a").is_err());
        assert!(take("b").is_ok());
    }

    #[test]
    fn a_fast_tenant_does_not_evict_the_empty_bucket_of_a_slow_one() {
        let (limiter, later) = (RateLimiter::default(), Duration::from_secs(1));
        let take = |name: &str, rate, now| limiter.take(&TenantId::new(name).unwrap(), 200, rate, 200, now);
        assert!(take("slow", 1, Duration::ZERO).is_ok());
        for number in 1..BUCKETS_MAX {
            assert!(take(&format!("fast-{number}"), 1_000, Duration::ZERO).is_ok());
        }
        assert!(take("newcomer", 1_000, later).is_ok());
        assert_eq!(limiter.buckets.lock().len(), 2);
        assert_eq!(take("slow", 1, later).unwrap_err().kind, Kind::Throttled);
    }
}
