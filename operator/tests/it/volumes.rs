//! Volume resizing: the order of steps, and the capacity that nodes assume meanwhile; automatic growth.

use crds::cluster::status::OperationKind;
use k8s_openapi::api::core::v1::PersistentVolumeClaimCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use vivace_operator::admin::Volume;
use vivace_operator::apply::apply;
use vivace_operator::objects::build;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::plan::growth::{self, Growth};
use vivace_operator::plan::{PlannedAction, decide, plan};
use vivace_operator::token::Token;
use vivace_operator::{names, status};

use crate::kubernetes::Kubernetes;
use crate::objects::{hash_of, input, validated};
use crate::sim::converged;

#[test]
fn growing_volumes_block_no_other_operation_and_their_templates_follow() {
    let (mut cluster, mut hashes, mut observed) = converged();
    cluster.volume_bytes *= 5;
    assert_eq!(growth::due(&cluster, &observed).len(), observed.claims.len());
    let decision = decide(&cluster, &observed, &hashes);
    assert!(decision.is_due && decision.message.contains("grows"), "{decision:?}");
    hashes.values_mut().for_each(|hash| hash.push('x'));
    assert_eq!(
        decide(&cluster, &observed, &hashes).saved.operation.kind,
        OperationKind::Restart
    );
    for claim in observed.claims.values_mut() {
        (claim.requested_bytes, claim.capacity_bytes) = (cluster.volume_bytes, Some(cluster.volume_bytes));
    }
    observed.saved = decide(&cluster, &observed, &hashes).saved;
    let action = decide(&cluster, &observed, &hashes).action;
    assert!(matches!(action, Some(PlannedAction::OrphanSet { .. })), "{action:?}");
}

/// The claim's status is what a storage driver's resizer writes.
#[tokio::test]
async fn an_expansion_that_fails_or_waits_is_reported() {
    const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/main";
    let condition = |kind: &str| {
        let condition = PersistentVolumeClaimCondition {
            type_: kind.to_owned(),
            status: "True".to_owned(),
            message: Some("too large".to_owned()),
            last_transition_time: Some(Time("2026-01-01T00:00:00Z".parse().unwrap())),
            ..Default::default()
        };
        json!({"conditions": [condition]})
    };
    let infeasible = json!({"allocatedResourceStatuses": {"storage": "NodeResizeInfeasible"}});
    for (mut status, reason, said) in [
        (json!({}), "Growing", "grows to 30Gi"),
        (condition("Resizing"), "GrowthDelayed", "kubectl describe pvc"),
        (condition("ControllerResizeError"), "GrowthFailed", "too large"),
        (condition("NodeResizeError"), "GrowthFailed", "too large"),
        (infeasible, "GrowthFailed", "NodeResizeInfeasible"),
    ] {
        let kubernetes = Kubernetes::new().await;
        let spec = json!({"size": "demo", "storage": {"type": "Filesystem"}, "persistence": {"size": "30Gi", "maxSize": "1Ti"}});
        kubernetes.put(
            CLUSTER,
            json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "spec": spec}),
        );
        kubernetes.runs("a", "main", 4).await;
        kubernetes.put(
            CLUSTER,
            json!({"status": {"operation": null, "clusterID": "7", "bootstrapped": true}}),
        );
        let mut labels = names::labels("main");
        labels.extend(names::selector("main"));
        status["capacity"] = json!({"storage": "20Gi"});
        let spec = json!({"volumeName": "pv", "resources": {"requests": {"storage": "30Gi"}}});
        let claim = json!({"metadata": {"labels": labels}, "spec": spec, "status": status});
        kubernetes.put("v1/a/persistentvolumeclaims/data-main-node-0", claim);
        kubernetes.put("v1/a/pods/main-node-0", json!({"metadata": {"labels": labels}, "spec": {"containers": [], "nodeName": "m"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
        kubernetes.put(CLUSTER, json!({"spec": {"upgrade": {"strategy": "Manual"}}}));
        kubernetes.runs("a", "main", 3).await;
        let (_, found, message) = kubernetes.condition("a", "main", "VolumesCanGrow");
        assert!(found == reason && message.contains(said), "{found}: {message}");
        let is_stalled = kubernetes.condition("a", "main", "Stalled").1 == "VolumeResizeFailed";
        assert_eq!(
            is_stalled,
            reason == "GrowthFailed",
            "{:?}",
            kubernetes.condition("a", "main", "Ready")
        );
    }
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

const GIB: u64 = 1 << 30;

/// Gives the first pod's claim and file system these sizes in GiB, and the other nodes empty volumes. Returns the claim's name.
fn fill(observed: &mut ObservedCluster, [requested, capacity, total, used]: [u64; 4]) -> String {
    for (number, node) in observed.nodes.values_mut().enumerate() {
        let volume = Volume {
            used_bytes: if number == 0 { used * GIB } else { 0 },
            total_bytes: total * GIB,
        };
        node.view
            .iter_mut()
            .flat_map(|view| &mut view.members)
            .for_each(|member| member.volume = Some(volume));
    }
    let name = names::claim(observed.nodes.keys().next().unwrap());
    let claim = observed.claims.get_mut(&name).unwrap();
    (claim.requested_bytes, claim.capacity_bytes) = (requested * GIB, Some(capacity * GIB));
    name
}

#[test]
fn a_volume_grows_one_step_at_a_time_up_to_the_maximum() {
    let (mut cluster, hashes, mut observed) = converged();
    assert_eq!(cluster.volume_bytes, 20 * GIB);
    fill(&mut observed, [20, 20, 20, 20]);
    assert_eq!(growth::of(&cluster, &observed), []);
    cluster.spec.persistence.max_size = Some(crds::Size::new("50Gi"));
    for (sizes, expected) in [
        ([20, 20, 20, 14], Growth::HasRoom),
        ([20, 20, 20, 15], Growth::Due(30 * GIB)),
        ([30, 20, 20, 19], Growth::Growing),
        ([30, 30, 20, 19], Growth::FileSystemPending),
        ([30, 30, 29, 19], Growth::HasRoom),
        ([30, 30, 29, 22], Growth::Due(45 * GIB)),
        ([45, 45, 44, 40], Growth::Due(50 * GIB)),
        ([50, 50, 49, 40], Growth::AtMaximum),
        ([60, 60, 59, 1], Growth::AboveMaximum),
        // The provider has rounded up.
        ([20, 32, 31, 30], Growth::Due(48 * GIB)),
        ([20, 20, 900, 800], Growth::Shared),
    ] {
        fill(&mut observed, sizes);
        let found: Vec<Growth> = growth::of(&cluster, &observed).iter().map(|one| one.growth).collect();
        assert!(
            found[0] == expected && found[1..].iter().all(|other| *other == Growth::HasRoom),
            "{sizes:?}: {found:?}"
        );
        let decision = decide(&cluster, &observed, &hashes);
        assert_eq!(
            (decision.saved.operation.kind, decision.stalled),
            (OperationKind::None, None),
            "{sizes:?}"
        );
    }
    observed.nodes.clear();
    assert!(
        growth::of(&cluster, &observed)
            .iter()
            .all(|one| one.growth == Growth::Unknown)
    );
}

#[tokio::test]
async fn growth_changes_the_claim_alone_and_its_obstacles_name_the_remedy() {
    let (mut cluster, _, mut observed) = converged();
    let name = fill(&mut observed, [20, 20, 20, 19]);
    let path = format!("v1/{}/persistentvolumeclaims/{name}", cluster.namespace);
    let resource = crate::test_yaml::parse(
        "{apiVersion: x, kind: y, metadata: {name: main}, spec: {storage: {type: Filesystem}}}",
    );
    let tokens: [Token; 4] = std::array::from_fn(|_| Token::random());
    let mut tokens = tokens.into_iter().cycle();
    let mut same_tokens = || tokens.next().unwrap();
    let before = plan(&cluster, &observed, &mut same_tokens).unwrap().objects;
    for (max_size, expandable, expected, size) in [
        ("10Gi", None, "MaxSizeTooSmall: raise spec.persistence.maxSize", None),
        ("20Gi", None, "AtMaxSize: raise that", None),
        ("1Ti", Some(false), "NotExpandable: allowVolumeExpansion", None),
        ("1Ti", Some(true), "Growing: grows to 30Gi", Some("30Gi")),
        ("2Ti", Some(true), "GrowthRefused: may not grow to 30Gi", None),
    ] {
        (cluster.spec.persistence.max_size, observed.expandable) = (Some(crds::Size::new(max_size)), expandable);
        let kubernetes = Kubernetes::new().await;
        kubernetes.put(
            &path,
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {}, "spec": {}}),
        );
        let version = kubernetes.get(&path).unwrap()["metadata"]["resourceVersion"].take();
        observed.claims.get_mut(&name).unwrap().version = version.as_str().unwrap().to_owned();
        if max_size == "2Ti" {
            kubernetes.forbid(&["persistentvolumeclaims"]);
        }
        let plan = plan(&cluster, &observed, &mut same_tokens).unwrap();
        let applied = Box::pin(apply(kubernetes.context(), &plan)).await.unwrap();
        let conditions = status::after_apply(&resource, &plan, &applied).conditions;
        let found = conditions
            .iter()
            .find(|condition| condition.type_ == "VolumesCanGrow")
            .unwrap();
        let (reason, remedy) = expected.split_once(": ").unwrap();
        assert!(found.reason == reason && found.message.contains(remedy), "{found:?}");
        assert_eq!(
            kubernetes.get(&path).unwrap()["spec"]["resources"]["requests"]["storage"].as_str(),
            size
        );
        assert_eq!(
            (&plan.objects.stateful_sets, &plan.objects.config_maps),
            (&before.stateful_sets, &before.config_maps)
        );
    }
}
