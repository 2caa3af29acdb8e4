//! Leader election among operator replicas, by a Kubernetes Lease.
//!
//! **Always holds:** a leader that could not renew for [`RENEW_WITHIN`] stops before another replica may take over
//! after [`LEASE`], and then stands by like any other replica. A leader that runs past its lease anyway (a frozen process) is harmless: every disruption is first
//! written into the resource, conditional on the resource version that was read.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{Api, ObjectMeta, PostParams};
use kube::{Client, Error};
use tokio::time::Instant;

const LEASE: SignedDuration = SignedDuration::from_secs(15);
const RENEW_WITHIN: Duration = Duration::from_secs(10);
/// The lease minus [`RENEW_WITHIN`], so that a new leader too stops before its lease expires.
const ACQUIRE_WITHIN: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(2);

/// This replica's part in the election.
#[derive(Clone)]
pub struct Leader {
    api: Api<Lease>,
    name: String,
    holder: String,
}

impl std::fmt::Debug for Leader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Leader")
            .field("name", &self.name)
            .field("holder", &self.holder)
            .finish()
    }
}

impl Leader {
    pub fn new(client: Client, namespace: &str, name: &str, holder: String) -> Self {
        Self {
            api: Api::namespaced(client, namespace),
            name: name.to_owned(),
            holder,
        }
    }

    /// Runs `work` while this replica holds the lease, until the work ends, or until `stop` while the replica waits for the
    /// lease. If the lease is lost, the work is dropped at once, and begins again when the lease is regained.
    pub async fn lead(&self, mut work: impl AsyncFnMut(), stop: impl Future<Output = ()>) {
        let mut stop = std::pin::pin!(stop);
        loop {
            tokio::select! {
                biased;
                () = &mut stop => return,
                () = self.acquire() => {}
            }
            tokio::select! {
                // After a stall, the lease is checked before the work goes on.
                biased;
                () = self.hold() => tracing::warn!("the lease is lost; this replica reconciles nothing until it has regained it"),
                () = work() => return self.release().await,
            }
        }
    }

    /// Returns once this replica holds the lease.
    async fn acquire(&self) {
        loop {
            // A late answer would leave too little of the lease, and a request that hangs would end the election.
            match tokio::time::timeout(ACQUIRE_WITHIN, self.try_once(Timestamp::now())).await {
                Ok(Ok(true)) => return,
                Ok(Ok(false)) => {}
                Ok(Err(error)) => tracing::warn!(%error, "the lease cannot be read or written"),
                Err(_) => tracing::warn!("the request for the lease has timed out"),
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Keeps renewing the lease; returns when it is lost.
    async fn hold(&self) {
        let mut renewed = Instant::now();
        loop {
            tokio::time::sleep(RETRY).await;
            // The lease counts from the time that is written into it, not from the answer.
            let sent = Instant::now();
            match tokio::time::timeout_at(renewed + RENEW_WITHIN, self.try_once(Timestamp::now())).await {
                Ok(Ok(true)) => renewed = sent,
                Ok(Ok(false)) | Err(_) => return,
                Ok(Err(error)) => tracing::warn!(%error, "the lease cannot be renewed"),
            }
            if renewed.elapsed() > RENEW_WITHIN {
                return;
            }
        }
    }

    /// Releases the lease, so that the next leader need not wait for its expiry.
    async fn release(&self) {
        if let Ok(mut lease) = self.api.get(&self.name).await
            && holder(&lease) == Some(&self.holder)
        {
            let spec = lease.spec.get_or_insert_default();
            spec.holder_identity = None;
            let _ = self.api.replace(&self.name, &PostParams::default(), &lease).await;
        }
    }

    async fn try_once(&self, now: Timestamp) -> Result<bool, Error> {
        let Some(lease) = self.api.get_opt(&self.name).await? else {
            let lease = self.ours(Lease::default(), now);
            return accepted(self.api.create(&PostParams::default(), &lease).await);
        };
        if !is_free(&lease, &self.holder, now) {
            return Ok(false);
        }
        let lease = self.ours(lease, now);
        accepted(self.api.replace(&self.name, &PostParams::default(), &lease).await)
    }

    fn ours(&self, lease: Lease, now: Timestamp) -> Lease {
        let before = lease.spec.clone().unwrap_or_default();
        let is_renewal = holder(&lease) == Some(&self.holder);
        Lease {
            metadata: ObjectMeta {
                name: Some(self.name.clone()),
                ..lease.metadata
            },
            spec: Some(LeaseSpec {
                holder_identity: Some(self.holder.clone()),
                lease_duration_seconds: i32::try_from(LEASE.as_secs()).ok(),
                acquire_time: if is_renewal {
                    before.acquire_time
                } else {
                    Some(MicroTime(now))
                },
                renew_time: Some(MicroTime(now)),
                lease_transitions: Some(before.lease_transitions.unwrap_or(0) + i32::from(!is_renewal)),
                ..before
            }),
        }
    }
}

fn holder(lease: &Lease) -> Option<&String> {
    lease
        .spec
        .as_ref()?
        .holder_identity
        .as_ref()
        .filter(|holder| !holder.is_empty())
}

/// Whether the lease is ours, unheld, or expired.
fn is_free(lease: &Lease, holder_name: &str, now: Timestamp) -> bool {
    match holder(lease) {
        None => true,
        Some(holder) if holder == holder_name => true,
        Some(_) => {
            let renewed = lease.spec.as_ref().and_then(|spec| spec.renew_time.as_ref());
            renewed.is_none_or(|renewed| now.duration_since(renewed.0) > LEASE)
        }
    }
}

/// A conflict means that another replica won, which is no error.
fn accepted(result: Result<Lease, Error>) -> Result<bool, Error> {
    match result {
        Ok(_) => Ok(true),
        Err(Error::Api(status)) if status.code == 409 => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    //! Tests when a lease may be acquired, and when it is given up.

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_leader_stops_before_its_lease_expires_if_requests_fail_and_then_hang() {
        let start = Instant::now();
        let server = tower::service_fn(move |_| async move {
            if start.elapsed() + RETRY >= RENEW_WITHIN {
                std::future::pending::<()>().await;
            }
            Err::<axum::http::Response<kube::client::Body>, _>(std::io::Error::other("refused"))
        });
        let leader = Leader::new(Client::new(server, "a"), "a", "lease", "me".to_owned());
        leader.hold().await;
        assert!(start.elapsed() < LEASE.unsigned_abs(), "{:?}", start.elapsed());
    }

    #[test]
    fn another_holders_lease_is_acquired_only_after_it_expires() {
        let now: Timestamp = "2026-11-22T12:00:00Z".parse().unwrap();
        let lease = |holder: Option<&str>, age: i64| Lease {
            spec: Some(LeaseSpec {
                holder_identity: holder.map(str::to_owned),
                renew_time: Some(MicroTime(now - SignedDuration::from_secs(age))),
                ..LeaseSpec::default()
            }),
            ..Lease::default()
        };
        for (lease, free) in [
            (lease(None, 1), true),
            (lease(Some(""), 1), true),
            (lease(Some("me"), 100), true),
            (lease(Some("other"), 15), false),
            (lease(Some("other"), 16), true),
        ] {
            assert_eq!(is_free(&lease, "me", now), free, "{lease:?}");
        }
    }
}
