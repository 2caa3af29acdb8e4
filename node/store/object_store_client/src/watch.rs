//! Health check of the object store, also without traffic: keys are revoked and buckets deleted while a node is idle.
//!
//! Owns the `/status` notices about the store. [`watch`] reads a small object periodically; writers report failures
//! with [`refused`]. **Invariant:** a notice changes only when its remedy does, so that pollers see no spurious
//! changes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use admin_protocol::StorageProblem;
use jiff::Timestamp;
use object_store::path::Path as ObjectPath;
use object_store::{Error as StoreError, ObjectStore, ObjectStoreExt as _};
use settings::storage::StorageType;
use settings::{NodeSettings, Period};
use tokio_util::sync::CancellationToken;

use super::advice::{self, Step};
use super::{open, prefix};
use telemetry::metrics::Metrics;
use telemetry::notice::Notices;

/// Subject of the notices.
const SUBJECT: &str = "storage";
/// The notice slot for read failures; each writer has a slot of its own.
const READS: u64 = 0;
/// The probe interval. Administrators should learn of a failure within a minute.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Consecutive failed probes after which the store counts as unreachable; a refusal counts at once.
const FAILURES_MAX: u32 = 2;
/// Timeout of one probe, including its retries.
const PROBE_TIMEOUT: Duration = Duration::from_secs(8);

/// Probes until stopped. A filesystem store is probed only at startup: its writers notice failures.
pub async fn watch(settings: Arc<NodeSettings>, notices: Arc<Notices>, metrics: Arc<Metrics>, stop: CancellationToken) {
    let note_probe = || {
        metrics
            .store_probed_unix
            .store(Timestamp::now().as_second(), Ordering::Relaxed)
    };
    if settings.storage.r#type == StorageType::Filesystem {
        return note_probe();
    }
    let mut short_retries = NodeSettings::clone(&settings);
    short_retries.storage.retries_max = short_retries.storage.retries_max.min(1);
    short_retries.storage.retry_budget = short_retries.storage.retry_budget.min(Period::secs(5));
    let store = match open(&short_retries) {
        Ok(store) => store,
        Err(error) => {
            tracing::warn!("the object store is not watched: {error:#}");
            return;
        }
    };
    let key = prefix(&settings).join("owner.json");
    let probing = async {
        let mut failures = 0;
        loop {
            probe_once(&*store, &key, &notices, &mut failures).await;
            note_probe();
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    };
    stop.run_until_cancelled(probing).await;
}

async fn probe_once(store: &dyn ObjectStore, key: &ObjectPath, notices: &Notices, failures: &mut u32) {
    let read = async { store.get(key).await?.bytes().await };
    let result = tokio::time::timeout(PROBE_TIMEOUT, read).await.unwrap_or_else(|_| {
        Err(StoreError::Generic {
            store: "object store",
            source: format!("no answer within {PROBE_TIMEOUT:?}").into(),
        })
    });
    match result {
        // A missing object is a healthy response; a missing bucket is not.
        Err(error) if !matches!(error, StoreError::NotFound { .. }) || advice::is_refusal(&error) => {
            *failures += 1;
            if *failures >= FAILURES_MAX || advice::is_refusal(&error) {
                set_notice(notices, READS, Step::Read, key, &error);
            }
        }
        _ => {
            *failures = 0;
            notices.set_of(SUBJECT, READS, None);
        }
    }
}

fn set_notice(notices: &Notices, part: u64, step: Step, key: &ObjectPath, error: &StoreError) {
    let remedy = advice::at(step, error);
    let is_reported = notices.of(SUBJECT, part).is_some_and(|notice| notice.contains(remedy));
    if !is_reported {
        let notice = advice::explain(step, key, error).to_string();
        tracing::error!("{notice}");
        notices.set_of(SUBJECT, part, Some(notice));
    }
}

/// Reports that the store refused a block of this `part`; `None` clears the report.
pub fn refused(notices: &Notices, part: u64, error: Option<&anyhow::Error>) {
    let part = part.saturating_add(1);
    let by_store = error.and_then(|error| error.chain().find_map(|cause| cause.downcast_ref::<StoreError>()));
    match by_store {
        Some(error) => set_notice(notices, part, Step::Write, &ObjectPath::from("blocks"), error),
        None => notices.set_of(SUBJECT, part, None),
    }
}

/// The store's current problem, and its message.
pub fn current_problem(notices: &Notices) -> Option<(StorageProblem, String)> {
    let notice = notices.first_of(SUBJECT)?;
    Some((advice::problem(&notice), notice))
}

#[cfg(test)]
mod tests {
    //! Tests the notice for each response of the store.

    use object_store::memory::InMemory;

    use super::*;

    fn refusal(text: &str) -> StoreError {
        StoreError::Generic {
            store: "S3",
            source: text.to_owned().into(),
        }
    }

    #[tokio::test]
    async fn a_store_without_the_probed_object_is_healthy() {
        let (notices, key) = (Notices::default(), ObjectPath::from("a/owner.json"));
        let mut failures = 1;
        set_notice(&notices, READS, Step::Read, &key, &refusal("down"));
        assert_eq!(
            current_problem(&notices).map(|(problem, _)| problem),
            Some(StorageProblem::Unreachable)
        );
        probe_once(&InMemory::new(), &key, &notices, &mut failures).await;
        assert_eq!((failures, current_problem(&notices)), (0, None));
    }

    #[test]
    fn a_write_failure_is_reported_until_it_is_cleared() {
        let notices = Notices::default();
        let error =
            anyhow::Error::new(refusal("Server returned non-2xx status code: 403 Forbidden: no")).context("flush");
        refused(&notices, 3, Some(&error));
        let (problem, message) = current_problem(&notices).unwrap();
        assert_eq!(problem, StorageProblem::AccessDenied);
        assert!(
            message.starts_with("object store: cannot write") && message.contains("grant"),
            "{message}"
        );
        // The same refusal with another text does not change the notice.
        let later = anyhow::Error::new(refusal("Server returned non-2xx status code: 403 Forbidden: again"));
        refused(&notices, 3, Some(&later));
        assert_eq!(current_problem(&notices).unwrap().1, message);
        // A full local disk is not a problem of the store.
        refused(&notices, 3, Some(&anyhow::anyhow!("no room")));
        assert_eq!(current_problem(&notices), None);
    }
}
