//! Feature levels: when the operator enables one, which rollbacks it refuses afterwards, and a fixed shard count.

use crds::cluster::status::OperationKind;
use crds::cluster::upgrade::Finalize;
use serde_json::json;
use vivace_operator::admin::Command;
use vivace_operator::admin::feature_level::{NEWEST, OLDEST_PEER};
use vivace_operator::names;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::plan::{Decision, PlannedAction, decide};

use crate::kubernetes::Kubernetes;
use crate::objects::{current_environment, environment};
use crate::sim::converged;
use crate::stack::install;

/// The level of a future version.
const NEXT: u32 = NEWEST + 1;

/// Makes every node support `supported`, with `enabled` switched on in the ring.
fn set_levels(observed: &mut ObservedCluster, supported: u32, enabled: u32) {
    for node in observed.nodes.values_mut() {
        node.formats = supported;
        node.view.as_mut().unwrap().format = enabled;
    }
}

fn finalized_level(decision: &Decision) -> Option<u32> {
    match &decision.action {
        Some(PlannedAction::SendCommand {
            command: Command::Finalize { format },
            ..
        }) => Some(*format),
        _ => None,
    }
}

#[test]
fn a_level_is_enabled_once_every_node_supports_it() {
    let (mut cluster, hashes, mut observed) = converged();
    observed.saved.finalized_version = Some("0.6.0".to_owned());
    set_levels(&mut observed, NEXT, NEWEST);
    let decision = decide(&cluster, &observed, &hashes);
    assert_eq!(finalized_level(&decision), Some(NEXT));
    assert_eq!(decision.saved.finalized_version.as_deref(), Some("0.6.1"));

    let mut mixed = observed.clone();
    mixed.nodes.values_mut().next().unwrap().formats = NEWEST;
    assert_eq!(finalized_level(&decide(&cluster, &mixed, &hashes)), None);

    cluster.spec.upgrade.finalize = Finalize::Manual;
    for (approved, level) in [("0.6.0", None), ("0.6.1", Some(NEXT))] {
        let annotation = (names::FINALIZE.to_owned(), approved.to_owned());
        cluster.annotations.extend([annotation]);
        assert_eq!(finalized_level(&decide(&cluster, &observed, &hashes)), level);
    }
}

#[test]
fn a_single_node_is_finalized_too() {
    let (mut cluster, hashes, mut observed) = converged();
    set_levels(&mut observed, NEXT, NEWEST);
    let (pod, mut node) = observed.nodes.pop_first().unwrap();
    let view = node.view.as_mut().unwrap();
    view.members.retain(|member| member.pod == pod);
    (view.leader, view.has_quorum) = (node.raft_id, true);
    observed.pods.retain(|name, _| *name == pod);
    observed.claims.retain(|name, _| *name == names::claim(&pod));
    observed.sets.values_mut().for_each(|set| set.replicas = 1);
    observed.saved.groups.values_mut().for_each(|pods| *pods = 1);
    observed.nodes = [(pod, node)].into();
    (cluster.is_single, cluster.replicas) = (true, 1);
    assert_eq!(finalized_level(&decide(&cluster, &observed, &hashes)), Some(NEXT));
}

#[test]
fn a_cluster_that_began_at_a_level_is_not_rolled_back() {
    for (enabled, is_refused) in [(NEXT, true), (NEWEST, false)] {
        let (mut cluster, mut hashes, mut observed) = converged();
        for node in observed.nodes.values_mut() {
            node.version = "0.7.0".to_owned();
        }
        cluster.spec.upgrade.finalize = Finalize::Manual;
        observed.saved.finalized_version = None;
        set_levels(&mut observed, NEXT, enabled);
        observed.saved = decide(&cluster, &observed, &hashes).saved;
        cluster.version = "0.6.0".to_owned();
        hashes.values_mut().for_each(|hash| hash.push('x'));
        let decision = decide(&cluster, &observed, &hashes);
        let reason = decision.stalled.map(|stall| stall.reason);
        assert_eq!(reason, is_refused.then_some("UpgradeBlocked"));
        assert_eq!(decision.saved.operation.kind == OperationKind::Upgrade, !is_refused);
    }
}

/// The leader enables that level by itself, and the operator may only be faster.
#[test]
fn enabling_the_level_of_the_oldest_version_leaves_the_rollback_open() {
    let (mut cluster, hashes, mut observed) = converged();
    cluster.version = "0.7.0".to_owned();
    for node in observed.nodes.values_mut() {
        node.version.clone_from(&cluster.version);
    }
    set_levels(&mut observed, OLDEST_PEER, 1);
    let decision = decide(&cluster, &observed, &hashes);
    assert_eq!(finalized_level(&decision), Some(OLDEST_PEER));
    assert_eq!(decision.saved.finalized_version.as_deref(), Some("0.6.0"));
}

#[tokio::test]
async fn a_fixed_shard_count_outlasts_the_finalization_which_restarts_no_node() {
    const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/shop";
    let kubernetes = Kubernetes::new().await;
    let spec = json!({
        "size": "large",
        "topology": {"zones": ["a", "b", "c"]},
        "storage": {"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}},
    });
    let status = json!({"shards": 128, "formatVersion": 1});
    let (api_version, kind) = ("tracing.vivace.dev/v1alpha1", "TracingCluster");
    let resource = json!({"apiVersion": api_version, "kind": kind, "spec": spec, "status": status});
    kubernetes.put(CLUSTER, resource);
    kubernetes.runs("a", "shop", 8).await;
    let get = |path: &str| kubernetes.get(path).unwrap();
    let distribution = |service: &str| get(&format!("v1/a/services/{service}"))["spec"]["trafficDistribution"].take();
    let of_nodes = || [get("apps/v1/a/statefulsets/shop-a"), get("v1/a/configmaps/shop-config")];
    let before = of_nodes();
    assert!(before[1].to_string().contains("count: 128"), "{}", before[1]);

    kubernetes.put(CLUSTER, json!({"status": {"formatVersion": NEWEST}}));
    kubernetes.runs("a", "shop", 3).await;
    assert_eq!(of_nodes(), before);
    assert_eq!(distribution("shop-ingest"), "PreferClose");
    assert_eq!(distribution("shop-query"), json!(null));
}

/// Nodes of 0.6 refuse the setting.
#[tokio::test]
async fn only_nodes_of_0_7_are_told_to_flush_for_most_of_their_grace_period() {
    for (environment, expected) in [(environment(), "15s"), (current_environment(), "270s")] {
        let kubernetes = install(Kubernetes::with(environment).await, json!({})).await;
        kubernetes.runs("a", "main", 3).await;
        let files = kubernetes.get("v1/a/configmaps/main-config").unwrap()["data"].take();
        let file = files.as_object().unwrap().values().next().unwrap().as_str().unwrap();
        let settings = settings::parse(file).unwrap();
        let expected = settings::parse(&format!("flush: {{stop_timeout: {expected}}}")).unwrap();
        assert_eq!(settings.flush, expected.flush);
        assert_eq!(settings.needing_restart().flush, settings::FlushSettings::default());
    }
}
