//! Tests of a cluster's status across reconciliations: it changes only when the cluster does, and reports only observed
//! state.

use std::collections::BTreeMap;

use crds::TracingClusterStatus;
use crds::cluster::observability::When;
use crds::cluster::security::TlsMode;
use crds::cluster::status::OperationKind;
use crds::cluster::upgrade::UpgradeStrategy;
use serde_json::{Value, json};
use vivace_operator::admin::{ErasureView, ReceiverView, SpanMetricsView, StorageProblem, StorageView, limits_hash};
use vivace_operator::names;
use vivace_operator::objects::DiscoveredKinds;
use vivace_operator::observe::state::MissingVolumeReason;
use vivace_operator::plan::decide;
use vivace_operator::status::by_type;

use crate::fixture::Operator;
use crate::kubernetes::Kubernetes;

#[tokio::test]
async fn an_unchanged_status_is_not_written_again() {
    let mut operator = Operator::new().await;
    assert!(operator.reconcile().await.0);
    assert_eq!(operator.condition("Ready").status, "True", "{:#?}", operator.status());
    // Values that change even in an idle cluster.
    for node in operator.observed.nodes.values_mut() {
        let view = node.view.as_mut().unwrap();
        view.commit_index += 7;
        view.members.iter_mut().for_each(|member| {
            member.lag = 3;
            member.wal_bytes = member.wal_bytes.map(|bytes| bytes - 4_096);
        });
    }
    let before = operator.status().clone();
    let written = operator.reconcile().await;
    assert_eq!(written, (false, vec![]), "{before:#?}\n{:#?}", operator.status());
}

/// Spec changes made during the pause are not applied yet.
#[tokio::test]
async fn a_paused_cluster_reports_its_last_applied_state() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    let before = operator.status().clone();
    operator.cluster.spec.paused = true;
    operator.hashes.values_mut().for_each(|hash| hash.push('x'));
    operator.has_grafana = false;
    operator.reconcile().await;
    assert_eq!(operator.condition("Paused").status, "True");
    // Otherwise a tool that waits for Ready after the pause would succeed before the changes are applied. The alert
    // VivaceClusterNotReady excludes this reason.
    let ready = operator.condition("Ready");
    assert_eq!((ready.status.as_str(), ready.reason.as_str()), ("False", "Paused"));
    assert_eq!(
        operator.condition("GrafanaReady"),
        *by_type(&before.conditions)["GrafanaReady"]
    );
    assert_eq!(operator.status().datasources, before.datasources);
    assert_eq!(before.datasources.len(), 1);
}

#[tokio::test]
async fn a_tenants_data_source_is_reported_while_it_exists() {
    const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/main";
    const TENANT: &str = "tracing.vivace.dev/v1alpha1/a/tracingtenants/shop";
    let kubernetes = Kubernetes::new().await;
    let storage = json!({"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}});
    let cluster = json!({"storage": storage, "auth": {"mode": "Header"}});
    for (path, kind, spec) in [
        (CLUSTER, "TracingCluster", cluster),
        (TENANT, "TracingTenant", json!({"clusterRef": {"name": "main"}})),
    ] {
        kubernetes.put(
            path,
            json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": kind, "spec": spec}),
        );
    }
    kubernetes.runs("a", "main", 8).await;
    let reported_uid = || kubernetes.get(TENANT).unwrap()["status"]["datasourceUid"].take();
    let uid = reported_uid();
    assert!(uid.is_string(), "{uid}");
    kubernetes.put(CLUSTER, json!({"spec": {"paused": true}}));
    kubernetes.put(TENANT, json!({"spec": {"grafana": {"enabled": false}}}));
    kubernetes.runs("a", "main", 3).await;
    assert_eq!(reported_uid(), uid, "a paused cluster keeps the data source");
    kubernetes.put(CLUSTER, json!({"spec": {"paused": false}}));
    kubernetes.runs("a", "main", 3).await;
    assert_eq!(reported_uid(), Value::Null);
    let writes = kubernetes.writes();
    kubernetes.runs("a", "main", 3).await;
    assert_eq!(kubernetes.writes(), writes, "the uid is cleared only once");
}

/// A remote-write receiver's error appears in the status.
#[tokio::test]
async fn a_receivers_error_appears_in_a_condition() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    assert!(!by_type(&operator.status().conditions).contains_key("SpanMetricsWritten"));
    let text = "span_metrics: {remote_write: [{name: main, url: 'http://a/w'}]}";
    operator.cluster.settings.span_metrics = settings::parse(text).unwrap().span_metrics;
    operator.reconcile().await;
    let condition = operator.condition("SpanMetricsWritten");
    assert_eq!(
        (condition.status.as_str(), condition.reason.as_str()),
        ("True", "Written")
    );
    assert_eq!(condition.message, "metrics are sent to main");

    let node = operator.observed.nodes.values_mut().next().unwrap();
    node.span_metrics = Some(SpanMetricsView {
        label_sets: 1_234,
        receivers: vec![ReceiverView {
            name: "main".to_owned(),
            last_written_ms: Some(1_700_000_123_456),
            problem: Some("nothing is taken: 401 Unauthorized: no such key".to_owned()),
            ..ReceiverView::default()
        }],
        ..SpanMetricsView::default()
    });
    operator.reconcile().await;
    let condition = operator.condition("SpanMetricsWritten");
    assert_eq!(
        (condition.status.as_str(), condition.reason.as_str()),
        ("False", "NotTaken")
    );
    assert!(
        condition
            .message
            .ends_with("sends to main: nothing is taken: 401 Unauthorized: no such key"),
        "{}",
        condition.message
    );
    let numbers = operator.status().span_metrics.clone().unwrap();
    assert_eq!(
        (numbers.label_sets, numbers.last_written.unwrap().0.as_second()),
        (1_200, 1_699_999_800)
    );
}

#[tokio::test]
async fn a_missing_secret_is_reported_on_the_resource_that_names_it() {
    let mut operator = Operator::new().await;
    let text = "span_metrics: {remote_write: [{name: main, url: 'http://a/w', bearer_file: /s/_.main.token}], \
                tenants: {shop: {remote_write: [{name: own, url: 'http://a/w', bearer_file: /s/shop.own.token}]}}}";
    operator.cluster.settings.span_metrics = settings::parse(text).unwrap().span_metrics;
    for (file, to_cluster, to_tenant) in [
        ("_.main.token", "SecretNotFound", "Written"),
        ("shop.own.token", "Written", "SecretNotFound"),
    ] {
        let missing = (file.to_owned(), "there is no token in Secret a/b".to_owned());
        operator.cluster.span_metrics_missing = [missing].into();
        operator.reconcile().await;
        let of_tenant = by_type(&operator.tenant_status().conditions)["SpanMetricsWritten"];
        let of_cluster = operator.condition("SpanMetricsWritten");
        let reasons = [&of_cluster, of_tenant].map(|condition| condition.reason.as_str());
        assert_eq!(reasons, [to_cluster, to_tenant], "{file}");
    }
}

/// A scrape identifies its tenant only by its token.
#[tokio::test]
async fn scraping_several_tenants_reports_that_it_needs_tokens() {
    let mut operator = Operator::new().await;
    let text = "span_metrics: {defaults: {processors: [span-metrics]}}";
    operator.cluster.settings.span_metrics = settings::parse(text).unwrap().span_metrics;
    operator.cluster.spec.auth = crate::test_yaml::parse("{mode: Header, access: {mode: Open}}");
    for (scrape, status, reason) in [
        (When::Always, "False", "ScrapeNeedsTokens"),
        (When::Auto, "True", "ForScraping"),
    ] {
        operator.cluster.spec.span_metrics.scrape = scrape;
        operator.reconcile().await;
        let condition = operator.condition("SpanMetricsWritten");
        assert_eq!((condition.status.as_str(), condition.reason.as_str()), (status, reason));
        assert!(condition.message.contains("spec.auth.access"), "{}", condition.message);
    }
}

#[tokio::test]
async fn tenant_span_metrics_are_summed_and_written_only_on_large_changes() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    assert_eq!(operator.tenant_status().span_metrics, None);
    let mut writes = operator.tenant_writes;
    // Each row: two nodes' reports on the tenant, the resulting status, and whether it changed.
    for (nodes, expected, has_changed) in [
        (
            [
                json!({"labelSets": 12, "overflowed": 1_234, "lastWritten": "2026-12-21T10:09:00Z"}),
                json!({"labelSets": 30, "overflowed": 0, "lastWritten": "2026-12-21T10:11:00Z"}),
            ],
            json!({"labelSets": 40, "overflowed": 1_200, "lastWritten": "2026-12-21T10:10:00Z"}),
            true,
        ),
        (
            [
                json!({"labelSets": 14, "overflowed": 1_260, "lastWritten": "2026-12-21T10:19:00Z"}),
                json!({"labelSets": 31, "overflowed": 7}),
            ],
            json!({"labelSets": 40, "overflowed": 1_200, "lastWritten": "2026-12-21T10:10:00Z"}),
            false,
        ),
        // The sums cross a rounding step, but stay within the hysteresis.
        (
            [
                json!({"labelSets": 20, "overflowed": 1_300, "lastWritten": "2026-12-21T11:09:00Z"}),
                json!({"labelSets": 31, "overflowed": 7}),
            ],
            json!({"labelSets": 40, "overflowed": 1_200, "lastWritten": "2026-12-21T10:10:00Z"}),
            false,
        ),
        // Both nodes have restarted.
        (
            [json!({"labelSets": 1}), json!({"labelSets": 2})],
            json!({"labelSets": 3, "overflowed": 0, "lastWritten": "2026-12-21T10:10:00Z"}),
            true,
        ),
    ] {
        for (node, report) in operator.observed.nodes.values_mut().zip(nodes) {
            node.span_metrics = serde_json::from_value(json!({"tenants": {"shop": report}})).unwrap();
        }
        operator.reconcile().await;
        let reported = serde_json::to_value(&operator.tenant_status().span_metrics).unwrap();
        assert_eq!(reported, expected);
        writes += u32::from(has_changed);
        assert_eq!(operator.tenant_writes, writes, "{expected}");
    }
    // Metrics generation stops, which causes exactly one write.
    for node in operator.observed.nodes.values_mut() {
        node.span_metrics = None;
    }
    operator.reconcile().await;
    operator.reconcile().await;
    assert_eq!(operator.tenant_status().span_metrics, None);
    assert_eq!(operator.tenant_writes, writes + 1);
}

#[tokio::test]
async fn an_unreachable_leader_is_not_reported_as_a_lost_quorum() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    let seen = operator.status().clone();
    let leader = seen.raft.as_ref().unwrap().leader.clone().unwrap();
    let silent = operator.observed.nodes.remove(&leader).unwrap();
    assert_eq!(operator.reconcile().await, (true, vec![]));
    for kind in ["Ready", "Available", "QuorumHealthy", "ReplicationHealthy"] {
        let condition = operator.condition(kind);
        assert_eq!(condition.status, "Unknown", "{condition:#?}");
        assert!(condition.message.contains(&leader), "{condition:#?}");
    }
    let now = operator.status();
    assert_eq!(now.ring, seen.ring);
    let ids = |status: &TracingClusterStatus| -> Vec<_> {
        let members = status.members.iter();
        members.map(|member| (member.raft_id.clone(), member.role)).collect()
    };
    assert_eq!(ids(now), ids(&seen));
    let since = now.raft.as_ref().unwrap().unseen_since.clone();
    assert!(since.is_some());
    // The status stays unchanged while the problem lasts.
    assert_eq!(operator.reconcile().await, (false, vec![]));
    operator.observed.nodes.insert(leader, silent);
    operator.reconcile().await;
    assert_eq!(operator.status().raft, seen.raft);
    assert_eq!(operator.condition("QuorumHealthy").status, "True");
}

#[tokio::test]
async fn a_lost_quorum_is_reported() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    for node in operator.observed.nodes.values_mut() {
        let view = node.view.as_mut().unwrap();
        (view.leader, view.has_quorum) = (None, false);
    }
    assert_eq!(operator.reconcile().await, (true, vec!["QuorumLost".to_owned()]));
    assert_eq!(operator.condition("QuorumHealthy").status, "False");
}

#[tokio::test]
async fn missing_external_dependencies_are_reported_in_their_conditions() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    assert_eq!(operator.condition("CertificatesReady").status, "True");
    for (mode, reason) in [
        (TlsMode::Secret, "SecretNotFound"),
        (TlsMode::CertManager, "KindNotServed"),
    ] {
        operator.cluster.spec.tls.mode = mode;
        operator.cluster.spec.tls.issuer_ref = serde_json::from_value(json!({"name": "ca"})).ok();
        operator.reconcile().await;
        let condition = operator.condition("CertificatesReady");
        assert_eq!(
            (condition.status.as_str(), condition.reason.as_str()),
            ("False", reason)
        );
        assert_eq!(operator.condition("GrafanaReady").status, "True");
    }
    operator.kubernetes.forbid(&["ingresses"]);
    assert_eq!(operator.reconcile().await.1, ["Refused"]);
    assert!(operator.condition("ObjectsRefused").message.contains("denied"));
    assert_eq!(operator.condition("GrafanaReady").status, "True");
    operator.observed.external_state.served = DiscoveredKinds([DiscoveredKinds::GRAFANA_DATASOURCE].into());
    operator.kubernetes.forbid(&["grafanadatasources"]);
    operator.reconcile().await;
    assert_eq!(operator.condition("GrafanaReady").status, "False");
    assert!(!by_type(&operator.status().conditions).contains_key("ObjectsRefused"));
    // Without a Grafana the condition is absent.
    operator.observed.external_state.served = DiscoveredKinds::default();
    operator.has_grafana = false;
    operator.reconcile().await;
    assert!(!by_type(&operator.status().conditions).contains_key("GrafanaReady"));
}

#[tokio::test]
async fn replication_health_counts_the_existing_copies() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    assert_eq!(operator.condition("ReplicationHealthy").status, "True");
    // A newly bootstrapped ring, in which every shard has only one replica.
    for node in operator.observed.nodes.values_mut() {
        let view = node.view.as_mut().unwrap();
        let leader = view.leader;
        view.members.retain(|member| Some(member.raft_id) == leader);
    }
    operator.reconcile().await;
    let condition = operator.condition("ReplicationHealthy");
    assert_eq!(condition.status, "False", "{condition:#?}");
    assert!(
        condition.message.contains("3 copies are wanted"),
        "{}",
        condition.message
    );
    let quorum = operator.condition("QuorumHealthy");
    assert!(
        quorum.status == "False" && quorum.message.contains("1 of 3 voters"),
        "{quorum:?}"
    );
}

#[tokio::test]
async fn conditions_name_what_the_operator_waits_for() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    let name = operator.observed.pods.keys().next().unwrap().clone();
    operator.observed.pods.get_mut(&name).unwrap().is_ready = false;
    operator.reconcile().await;
    for kind in ["Ready", "Reconciling"] {
        let message = &operator.condition(kind).message;
        assert!(message.contains(&name), "{kind}: {message}");
    }
}

/// The claim is created before the pod and is still unbound, but that is not why the pod is missing.
#[tokio::test]
async fn a_refused_pod_is_reported_before_its_claim() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    let name = operator.observed.pods.keys().next().unwrap().clone();
    operator.observed.pods.remove(&name);
    let claim = operator.observed.claims.get_mut(&names::claim(&name)).unwrap();
    claim.has_volume = false;
    claim.pending = Some(MissingVolumeReason::Provisioner(
        "no persistent volumes available".to_owned(),
    ));
    operator.reconcile().await;
    let message = &operator.condition("Ready").message;
    assert!(message.contains("no persistent volumes"), "{message}");
    let set = operator.observed.sets.values_mut().next().unwrap();
    set.refusal = Some("service account tracing/nobody not found".to_owned());
    operator.reconcile().await;
    let message = &operator.condition("Ready").message;
    assert!(message.contains("tracing/nobody not found"), "{message}");
}

#[tokio::test]
async fn a_refusal_of_a_pod_that_exists_is_not_blamed_for_a_missing_one() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    let (missing, _) = operator.observed.pods.pop_first().unwrap();
    let existing = operator.observed.pods.keys().next().unwrap().clone();
    for (pod, is_blamed) in [(missing, true), (existing, false)] {
        let event = format!("create Pod {pod} in StatefulSet main-node failed error: tracing/nobody not found");
        operator.observed.sets.values_mut().next().unwrap().refusal = Some(event);
        operator.reconcile().await;
        let message = &operator.condition("Ready").message;
        assert_eq!(message.contains("tracing/nobody"), is_blamed, "{message}");
    }
}

#[tokio::test]
async fn a_running_cluster_reports_the_object_stores_error() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    let message =
        "object store: cannot read a/owner.json: the credentials are missing, wrong or expired (403)".to_owned();
    for node in operator.observed.nodes.values_mut() {
        node.storage = StorageView::Unusable {
            problem: StorageProblem::AccessDenied,
            message: message.clone(),
        };
    }
    assert_eq!(operator.reconcile().await, (true, vec!["AccessDenied".to_owned()]));
    for kind in ["Ready", "StorageReady"] {
        let condition = operator.condition(kind);
        assert_eq!((condition.status.as_str(), &condition.message), ("False", &message));
    }
    assert_eq!(operator.condition("Available").status, "True");
}

#[tokio::test]
async fn erased_needs_current_queries_on_every_node_and_the_leaders_bucket_check() {
    let mut operator = Operator::new().await;
    operator.cluster.settings.limits.defaults.erase = vec!["{ .a = 1 }".to_owned()];
    for (at, node) in operator.observed.nodes.values_mut().enumerate() {
        node.limits = Some(limits_hash(&operator.cluster.settings.limits));
        node.erasure = Some(ErasureView {
            checks_bucket: at == 0,
            pending: BTreeMap::new(),
        });
    }
    let done = operator.observed.nodes.clone();
    for (case, reason) in ["NodesUnseen", "NodesUnseen", "NoLeader", "Erasing", "Erased"]
        .into_iter()
        .enumerate()
    {
        operator.observed.nodes = done.clone();
        let mut leader = operator.observed.nodes.first_entry().unwrap();
        let report = leader.get_mut().erasure.as_mut().unwrap();
        match case {
            0 => drop(leader.remove()),
            1 => leader.get_mut().limits = Some("older".to_owned()),
            2 => report.checks_bucket = false,
            3 => report.pending.extend([("shop".to_owned(), "2 blocks".to_owned())]),
            _ => {}
        }
        operator.reconcile().await;
        let erased = operator.condition("Erased");
        assert_eq!((erased.status == "True", &*erased.reason), (case == 4, reason));
    }
}

#[tokio::test]
async fn a_settings_change_is_a_restart_and_a_version_change_an_upgrade() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    operator.hashes.values_mut().for_each(|hash| hash.push('x'));
    let begun = async |operator: &mut Operator| {
        operator.observed.saved = decide(&operator.cluster, &operator.observed, &operator.hashes).saved;
        operator.reconcile().await;
        let operation = operator.status().operation.clone().unwrap();
        (
            operation.kind,
            operator.status().phase.clone().unwrap(),
            operator.condition("Reconciling").reason,
        )
    };
    let restart = (OperationKind::Restart, "Restarting".to_owned(), "Restart".to_owned());
    assert_eq!(begun(&mut operator).await, restart);
    operator.observed.saved.operation = Default::default();
    operator.cluster.version = "0.6.2".to_owned();
    let upgrade = (OperationKind::Upgrade, "Upgrading".to_owned(), "Upgrade".to_owned());
    assert_eq!(begun(&mut operator).await, upgrade);
}

/// The status never claims health while the bucket refuses, nor progress while a manual step is pending.
#[tokio::test]
async fn all_conditions_report_the_same_obstacle() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    for node in operator.observed.nodes.values_mut() {
        let (problem, message) = (StorageProblem::AccessDenied, "denied".to_owned());
        node.storage = StorageView::Unusable { problem, message };
    }
    operator.reconcile().await;
    assert_eq!(operator.status().phase.as_deref(), Some("Degraded"));
    let usable = StorageView::Usable { used_bytes: None };
    operator
        .observed
        .nodes
        .values_mut()
        .for_each(|node| node.storage = usable.clone());
    // The desired version skips minor versions, so the upgrade is blocked.
    operator.hashes.values_mut().for_each(|hash| hash.push('x'));
    operator.cluster.version = "0.9.0".to_owned();
    operator.reconcile().await;
    for kind in ["Ready", "Stalled"] {
        assert_eq!(operator.condition(kind).reason, "UpgradeBlocked");
    }
    assert_eq!(operator.condition("Available").status, "True");
}

/// Updates that are deliberately held back do not count as pending.
#[tokio::test]
async fn pods_that_are_held_back_do_not_make_a_cluster_unready() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    operator.cluster.spec.upgrade.strategy = UpgradeStrategy::Manual;
    operator.hashes.values_mut().for_each(|hash| hash.push('x'));
    operator.reconcile().await;
    let ready = operator.condition("Ready");
    assert_eq!(ready.status, "True", "{ready:#?}");
    assert!(
        ready.message.contains("spec.upgrade.strategy is Manual"),
        "{}",
        ready.message
    );
    assert!(!by_type(&operator.status().conditions).contains_key("Reconciling"));
}

#[tokio::test]
async fn a_hibernated_cluster_reports_no_fault() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    operator.cluster.spec.hibernated = true;
    operator.reconcile().await;
    assert_eq!(operator.condition("Reconciling").reason, "Hibernating");
    operator.observed.sets.values_mut().for_each(|set| set.replicas = 0);
    operator.observed.pods.clear();
    operator.observed.nodes.clear();
    assert_eq!(operator.reconcile().await, (true, vec!["Hibernated".to_owned()]));
    assert_eq!(operator.status().phase.as_deref(), Some("Hibernated"));
    for (kind, status) in [
        ("Hibernated", "True"),
        ("Ready", "False"),
        ("QuorumHealthy", "Unknown"),
        ("StorageReady", "Unknown"),
    ] {
        assert_eq!(operator.condition(kind).status, status, "{kind}");
    }
    let conditions = by_type(&operator.status().conditions);
    assert!(!conditions.contains_key("Stalled") && !conditions.contains_key("Reconciling"));
    assert_eq!(
        operator.reconcile().await,
        (false, vec![]),
        "the status of a hibernated cluster must not change"
    );
}

/// The alert VivaceQuorumLost depends on the reason, and pulling images may take minutes.
#[tokio::test]
async fn bootstrap_is_not_reported_as_a_lost_quorum() {
    let mut operator = Operator::new().await;
    let nodes = std::mem::take(&mut operator.observed.nodes);
    operator.observed.saved.bootstrapped = false;
    operator.reconcile().await;
    assert_eq!(operator.condition("QuorumHealthy").reason, "Bootstrapping");
    operator.observed.nodes = nodes;
    operator.reconcile().await;
    assert_eq!(operator.condition("QuorumHealthy").reason, "AllVotersCaughtUp");
    operator.observed.saved.bootstrapped = true;
    for node in operator.observed.nodes.values_mut() {
        let view = node.view.as_mut().unwrap();
        (view.leader, view.has_quorum) = (None, false);
    }
    operator.reconcile().await;
    assert_eq!(operator.condition("QuorumHealthy").reason, "NoLeader");
}
