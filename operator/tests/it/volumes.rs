//! Volume resizing: the order of steps, and the capacity that nodes assume meanwhile.

use crds::cluster::status::OperationKind;
use vivace_operator::objects::build;
use vivace_operator::plan::{PlannedAction, decide};

use crate::objects::{hash_of, input, validated};
use crate::sim::converged;

#[test]
fn volumes_grow_before_nodes_restart() {
    let (mut cluster, mut hashes, mut observed) = converged();
    cluster.volume_bytes *= 5;
    hashes.values_mut().for_each(|hash| hash.push('x'));
    let decision = decide(&cluster, &observed, &hashes);
    assert_eq!(decision.saved.operation.kind, OperationKind::Resize, "{decision:?}");
    observed.saved = decision.saved;
    let decision = decide(&cluster, &observed, &hashes);
    assert!(
        matches!(decision.action, Some(PlannedAction::GrowClaim { .. })),
        "{decision:?}"
    );
    assert!(decision.message.contains("grows to"), "{}", decision.message);
    // If the storage class forbids expansion, other operations proceed.
    observed.saved.operation = Default::default();
    observed.expandable = Some(false);
    let decision = decide(&cluster, &observed, &hashes);
    assert_eq!(decision.saved.operation.kind, OperationKind::Restart, "{decision:?}");
}

#[test]
fn the_wal_quota_follows_the_existing_volume() {
    let text = "# pods=3\napiVersion: tracing.vivace.dev/v1alpha1\nkind: TracingCluster\nmetadata: {name: main, namespace: tracing}\n\
                spec:\n  persistence: {size: SIZE}\n  storage: {type: S3, s3: {bucket: traces}, credentials: {mode: NodeIdentity}}\n";
    let of = |size: &str, volume: Option<u64>| {
        let mut input = input(&text.replace("SIZE", size));
        input.lookups.smallest_volume = volume;
        let cluster = validated(&input);
        let hash = hash_of(&build(&cluster, &input.given).stateful_sets[0]);
        (cluster.settings.wal.quota_bytes.0, hash)
    };
    let (small, large) = (of("10Gi", None), of("100Gi", None));
    // No node restarts while the expansion is pending.
    assert_eq!(of("100Gi", Some(10 << 30)), small);
    assert_eq!(of("100Gi", Some(100 << 30)), large);
    assert!(small.0 < 10 << 30 && large.0 > 50 << 30);
    // A local disk may be larger than requested, which changes nothing.
    assert_eq!(of("10Gi", Some(900 << 30)), small);
}
