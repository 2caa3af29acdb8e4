//! The last step of an erasure: the copies that outlive the deleted objects. Those are quotes in incidents, former versions, softly
//! deleted objects, and the snapshots of backups.
//!
//! Each function returns the reason for which the erasure is still pending. Tenants see that reason, so it names no key and no place.

use catalog::CatalogView;
use model::TenantId;
use search::error::chain;
use search::snapshot::rfc3339;
use shard::deletion::former_versions;
use shard::deletion::retention::waits::{Cause, WaitKey, Waits};
use shard::recovery::backup::Registration;

use crate::{HOUR_NANOS, Host};

/// The bucket's clock may be this far ahead of the ring's time. Signed requests fail with a larger difference.
const BUCKET_SKEW_NANOS: u64 = HOUR_NANOS / 4;

/// The leader's knowledge of the bucket's copies of one tenant's erased traces.
#[derive(Debug)]
pub(crate) struct BucketCopies {
    /// Whether an incident or a former version of an object may have one.
    may_be_removable: bool,
    may_be_soft_deleted: bool,
    /// The result of the last listing, which is not repeated before that time.
    soft_deleted_until_unix_nanos: u64,
}

/// The ring stores under this key when the last copy was deleted. Otherwise each new leader would also wait for the objects that
/// merges have deleted since, and the erasure might never end.
pub(crate) fn soft_delete_key(tenant: &TenantId, queries: &[String]) -> WaitKey {
    WaitKey::new(
        Cause::Erasure,
        Some(tenant),
        &format!("soft delete\0{}", queries.join("\0")),
    )
}

impl BucketCopies {
    pub(crate) fn new(has_erased_traces: bool) -> Self {
        Self {
            may_be_removable: has_erased_traces,
            may_be_soft_deleted: has_erased_traces,
            soft_deleted_until_unix_nanos: 0,
        }
    }

    /// Waits for the incidents that quote erased spans, and then deletes former versions.
    pub(crate) async fn remove(
        &mut self,
        host: &dyn Host,
        view: &CatalogView,
        tenant: &TenantId,
        id_millis_max: u64,
    ) -> Result<(), String> {
        if !self.may_be_removable {
            return Ok(());
        }
        match host.has_quoting_incident(tenant).await {
            Ok(false) => {}
            Ok(true) => return Err("the message of an open incident may quote an erased span until it ends".to_owned()),
            Err(error) => return Err(format!("the incidents cannot be checked: {error:#}")),
        }
        let blocks = host.background_context().blocks;
        former_versions::delete(blocks.store(), view, tenant, id_millis_max).await.map_err(|error| {
            tracing::warn!(%tenant, "erasure: former versions stay: {}", chain(&error));
            "former versions of replaced objects cannot be deleted from the bucket: allow s3:ListBucketVersions, \
             s3:GetObjectVersion and s3:DeleteObjectVersion, or let a lifecycle rule expire noncurrent versions. Object Lock \
             keeps them until it ends"
                .to_owned()
        })?;
        self.may_be_removable = false;
        Ok(())
    }

    /// Returns why the bucket's soft delete may still hold a copy. [`BucketCopies::remove`] must have succeeded.
    pub(crate) async fn wait_for_soft_delete(
        &mut self,
        host: &dyn Host,
        view: &CatalogView,
        tenant: &TenantId,
        waits: &Waits,
        key: WaitKey,
    ) -> Option<String> {
        let blocks = host.background_context().blocks;
        if !self.may_be_soft_deleted || blocks.store().soft_deletes().is_none() {
            return None;
        }
        let now = host.catalog().now().unix_nanos;
        if self.soft_deleted_until_unix_nanos <= now {
            let Some(deleted_by) = waits.begin(key, now) else {
                return Some("the bucket's soft delete is checked in the next run of retention".to_owned());
            };
            match former_versions::soft_deleted_until(blocks.store(), view, tenant, deleted_by + BUCKET_SKEW_NANOS)
                .await
            {
                Ok(Some(until)) => self.soft_deleted_until_unix_nanos = until,
                Ok(None) => {
                    self.may_be_soft_deleted = false;
                    return None;
                }
                Err(error) => {
                    tracing::warn!(%tenant, "erasure: {}", chain(&error));
                    return Some(
                        "the bucket's softly deleted objects cannot be listed; the leader's log has the error"
                            .to_owned(),
                    );
                }
            }
        }
        let until = rfc3339(self.soft_deleted_until_unix_nanos);
        Some(format!(
            "the bucket's soft delete keeps copies of the erased traces until {until}"
        ))
    }
}

/// Returns why a backup may still have objects that had left the catalog by `revision`.
pub(crate) async fn wait_for_backups(host: &dyn Host, revision: u64) -> Option<String> {
    let blocks = host.background_context().blocks;
    match Registration::older_than(blocks.store(), revision).await {
        Err(error) => Some(format!("the backups cannot be checked: {}", chain(&error))),
        Ok(older) => older.map(|backup| {
            format!(
                "a backup has older snapshots, which its runs delete after backup.retention. If that backup no longer \
                 exists, delete its record {} from the cluster's bucket",
                backup.key()
            )
        }),
    }
}
