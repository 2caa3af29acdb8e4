//! Tests that an erasure stays pending for as long as the bucket's soft delete keeps a copy, and no longer.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use model::{BlockId, Clock as _, ManualClock, TenantId};
use object_store::path::Path;
use search::snapshot::rfc3339;
use shard::store::Store;
use shard::store::versions::{SoftDeleted, SoftDeletes};

use crate::fixture::NOW;
use crate::node::{DAY, HOUR, Node, id, span_of};

/// A bucket in which a merge deletes an object of the tenant at the start of every day, and which keeps it for three days.
#[derive(Debug)]
struct Merging(Arc<ManualClock>, TenantId);

impl SoftDeletes for Merging {
    fn list(&self, below: Path) -> BoxStream<'static, object_store::Result<SoftDeleted>> {
        let now = self.0.unix_nanos();
        let key = Store::merged_key(&self.1, catalog::ObjectId(BlockId::from_parts(1, 1)));
        let deleted = (0..).map(|day| NOW + day * DAY).take_while(|deleted| *deleted <= now);
        let kept = deleted.filter(|deleted| now < deleted + 3 * DAY).map(|deleted| {
            Ok(SoftDeleted {
                path: Path::parse(format!("{below}/{key}")).unwrap(),
                deleted_unix_nanos: deleted,
                kept_until_unix_nanos: deleted + 3 * DAY,
            })
        });
        futures::stream::iter(Vec::from_iter(kept)).boxed()
    }
}

/// A node that has erased a trace, in a bucket that keeps the deleted objects of `owner`.
async fn node(owner: TenantId) -> Node {
    let mut node = Node::new(&format!("erase: ['{{ trace:id = \"{}\" }}']", id(0)));
    let (bucket, fixture) = (Merging(Arc::clone(&node.host.clock), owner), &mut node.host.fixture);
    fixture.flusher.store = fixture.flusher.store.clone().with_soft_deletes(Some(Arc::new(bucket)));
    fixture.close_blocks();
    node.flush(&Vec::from_iter((0..20).map(|trace| span_of(trace, 0, 5, 1))))
        .await;
    node.run_until(6 * HOUR).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_says_until_when_it_waits_and_a_restart_does_not_prolong_that() {
    let mut node = node(TenantId::single()).await;
    let waiting = format!(
        "the bucket's soft delete keeps copies of the erased traces until {}",
        rfc3339(NOW + 3 * DAY)
    );
    assert_eq!(node.pending().as_ref(), Some(&waiting));
    for (hours, expected) in [(48, Some(&waiting)), (96, None)] {
        node = node.after_a_stop(0);
        node.run_until(hours * HOUR).await;
        assert_eq!(node.pending().as_ref(), expected);
        node = node.after_a_stop(0);
        node.run_until((hours + 6) * HOUR).await;
        assert_eq!(node.pending().as_ref(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_tenants_deleted_objects_delay_nothing() {
    assert_eq!(node(TenantId::new("zoo").unwrap()).await.pending(), None);
}
