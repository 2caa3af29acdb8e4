//! Zones and machines: what the operator reads about them, and what it decides and reports.

use crds::TracingCluster;
use crds::cluster::status::OperationKind;
use serde_json::{Value, json};
use vivace_operator::admin::Command;
use vivace_operator::apply::apply;
use vivace_operator::names;
use vivace_operator::objects::build;
use vivace_operator::observe::complete;
use vivace_operator::observe::placement::Obstacle;
use vivace_operator::observe::state::ExternalState;
use vivace_operator::plan::{PlannedAction, decide, plan};
use vivace_operator::token::Token;

use crate::fixture::Operator;
use crate::objects::{hash_of, input, validated};
use crate::sim::converged_pool;

const ZONE: &str = "topology.kubernetes.io/zone";

/// A cluster without `topology.zones`, whose pods have volumes on their machines.
struct Site(Box<Operator>);

impl Site {
    /// Pod N runs on machine N, and the remaining machines are free. Each letter is the zone of a machine.
    async fn new(pods: u32, zones: &str) -> Self {
        let mut site = Self(Box::new(Box::pin(Operator::of(converged_pool(pods))).await));
        for (number, zone) in zones.chars().enumerate() {
            site.add_machine(number, zone);
        }
        let Operator {
            observed,
            kubernetes,
            cluster,
            ..
        } = &mut *site.0;
        let class = json!({"provisioner": "local", "volumeBindingMode": "WaitForFirstConsumer"});
        kubernetes.put("storage.k8s.io/v1//storageclasses/local", class);
        for (name, pod) in &mut observed.pods {
            let machine = name.replace("main-node", "machine");
            let term =
                json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}]});
            let volume = json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
            kubernetes.put(&format!("v1//persistentvolumes/{name}"), volume);
            let path = format!("v1/{}/pods/{name}", cluster.namespace);
            kubernetes.put(&path, json!({"spec": {"containers": [], "nodeName": machine}}));
            pod.uid = kubernetes.get(&path).unwrap()["metadata"]["uid"]
                .as_str()
                .unwrap()
                .to_owned();
            pod.machine = Some(machine);
            pod.has_volume_scope = true;
            let claim = observed.claims.get_mut(&names::claim(name)).unwrap();
            claim.volume = Some(name.clone());
            claim.class = Some("local".to_owned());
        }
        site
    }

    fn add_machine(&self, number: usize, zone: char) {
        let name = format!("machine-{number}");
        let labels = json!({"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64", ZONE: zone});
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"});
        self.change_machine(
            number,
            json!({"metadata": {"labels": labels}, "status": {"conditions": [ready]}}),
        );
    }

    fn change_machine(&self, number: usize, patch: Value) {
        self.0.kubernetes.put(&format!("v1//nodes/machine-{number}"), patch);
    }

    async fn read(&mut self) -> &ExternalState {
        let Operator {
            observed,
            kubernetes,
            cluster,
            ..
        } = &mut *self.0;
        let resource = TracingCluster::new("main", cluster.spec.clone());
        Box::pin(complete(kubernetes.context(), &resource, cluster, observed))
            .await
            .unwrap();
        &observed.external_state
    }

    async fn zone_reason(&mut self) -> String {
        self.read().await;
        self.0.reconcile().await;
        self.0.condition("ZoneRedundant").reason
    }

    fn next_operation(&self) -> OperationKind {
        decide(&self.0.cluster, &self.0.observed, &self.0.hashes)
            .saved
            .operation
            .kind
    }
}

#[test]
fn pods_prefer_the_emptiest_zone_and_none_restarts_for_that() {
    let mut input = input(include_str!("../../testdata/objects/minimal.yaml"));
    let cluster = validated(&input);
    let without = build(&cluster, &input.given).stateful_sets.remove(0);
    input.given.has_zones = true;
    let with = build(&cluster, &input.given).stateful_sets.remove(0);
    assert_eq!(hash_of(&with), hash_of(&without));
    let constraints = json!(with)["spec"]["template"]["spec"]["topologySpreadConstraints"].take();
    let of_zones = constraints.as_array().unwrap().last().unwrap();
    assert_eq!(
        [&of_zones["topologyKey"], &of_zones["whenUnsatisfiable"]],
        [ZONE, "ScheduleAnyway"]
    );
    assert!(!json!(without).to_string().contains(ZONE));
}

#[tokio::test]
async fn a_majority_in_one_zone_is_reported_and_corrected_once_a_third_zone_has_room() {
    assert_eq!(Site::new(3, "abca").await.zone_reason().await, "Spread");
    assert_eq!(Site::new(3, "aaaa").await.zone_reason().await, "SingleZone");
    for zones in ["aabab", "aaab"] {
        let mut site = Site::new(3, zones).await;
        assert_eq!(site.zone_reason().await, "MajorityInOneZone");
        assert_eq!(site.next_operation(), OperationKind::None, "{zones}");
        site.add_machine(9, 'c');
        let room = site.read().await.room.clone().unwrap();
        assert_eq!(
            room.pod,
            names::pod("main", "node", if zones == "aaab" { 2 } else { 1 })
        );
        assert!(zones == "aaab" || room.machine == "machine-9", "{room:?}");
        assert_eq!(site.next_operation(), OperationKind::Move, "{zones}");
    }
}

#[tokio::test]
async fn a_node_of_a_drained_machine_has_room_only_where_the_spread_stays() {
    let mut site = Site::new(3, "abca").await;
    site.change_machine(1, json!({"spec": {"unschedulable": true}}));
    site.0.observed.pods.get_mut("main-node-1").unwrap().machine = None;
    assert!(!site.read().await.room.as_ref().unwrap().keeps_spread);
    site.add_machine(4, 'b');
    let room = site.read().await.room.clone().unwrap();
    assert!(room.keeps_spread && room.machine == "machine-4", "{room:?}");
}

#[tokio::test]
async fn the_ring_is_told_the_zones_of_nodes_that_keep_them() {
    let mut site = Site::new(4, "abca").await;
    for node in site.0.observed.nodes.values_mut() {
        node.accepts_zone = false;
    }
    assert_eq!(site.zone_reason().await, "ZonesNotRecorded");
    let action = |site: &Site| decide(&site.0.cluster, &site.0.observed, &site.0.hashes).action;
    assert_eq!(action(&site), None);
    site.0
        .observed
        .nodes
        .values_mut()
        .for_each(|node| node.accepts_zone = true);
    let Some(PlannedAction::SendCommand {
        command: Command::SetZones { zones },
        ..
    }) = action(&site)
    else {
        panic!("{:?}", action(&site));
    };
    assert_eq!(String::from_iter(zones.iter().map(|told| told.zone.as_str())), "abca");
    let views = site.0.observed.nodes.values_mut().filter_map(|node| node.view.as_mut());
    for member in views.flat_map(|view| &mut view.members) {
        let told = zones.iter().find(|told| told.member == member.raft_id);
        member.zone = told.map(|told| told.zone.clone());
    }
    assert_eq!(action(&site), None);
    assert_eq!(site.zone_reason().await, "Spread");
}

#[tokio::test]
async fn a_pod_that_could_not_return_to_its_volume_is_not_restarted() {
    let taints = json!([{"key": "gpu", "effect": "NoSchedule"}]);
    for (spec, cause) in [
        (json!({"unschedulable": true}), "its machine machine-2 is cordoned"),
        (json!({"taints": taints}), "its machine machine-2 has the taint gpu"),
    ] {
        let mut site = Site::new(3, "abca").await;
        site.change_machine(2, json!({"spec": spec}));
        site.0.observed.pods.get_mut("main-node-2").unwrap().hash = Some("former".to_owned());
        let expected = Obstacle {
            cause: cause.to_owned(),
            has_other_machine: true,
        };
        assert_eq!(
            site.read().await.placement.obstacles,
            [("main-node-2".to_owned(), expected)].into()
        );
        assert_eq!(site.next_operation(), OperationKind::None);
        site.0.reconcile().await;
        assert!(site.0.condition("Ready").message.contains(cause));

        site.0.kubernetes.put(
            "v1//persistentvolumes/main-node-2",
            json!({"spec": {"nodeAffinity": null}}),
        );
        site.read().await;
        assert_eq!(site.next_operation(), OperationKind::Restart);
    }
}

#[tokio::test]
async fn only_a_pod_with_a_local_volume_is_protected_from_consolidation() {
    let mut site = Site::new(3, "abc").await;
    site.0.kubernetes.put(
        "v1//persistentvolumes/main-node-1",
        json!({"spec": {"nodeAffinity": null}}),
    );
    site.0
        .observed
        .pods
        .values_mut()
        .for_each(|pod| pod.has_volume_scope = false);
    site.0
        .observed
        .pods
        .get_mut("main-node-2")
        .unwrap()
        .has_disruption_choice = true;
    site.read().await;
    let Operator {
        observed,
        kubernetes,
        cluster,
        ..
    } = &*site.0;
    let plan = plan(cluster, observed, &mut Token::random).unwrap();
    apply(kubernetes.context(), &plan).await.unwrap();
    let annotations = [0, 1, 2].map(|number| {
        let pod = kubernetes.get(&format!("v1/{}/pods/main-node-{number}", cluster.namespace));
        pod.unwrap()["metadata"]["annotations"].take()
    });
    let expected = [
        json!({names::VOLUME_SCOPE: "local", "karpenter.sh/do-not-disrupt": "true"}),
        json!({names::VOLUME_SCOPE: "network"}),
        json!({names::VOLUME_SCOPE: "local"}),
    ];
    assert_eq!(annotations, expected);
}

#[tokio::test]
async fn twelve_nodes_take_no_more_requests_than_three() {
    let mut requests = Vec::new();
    for pods in [3, 12] {
        let mut site = Site::new(pods, &"abc".repeat(5)).await;
        site.read().await;
        requests.push(site.0.kubernetes.requests());
    }
    assert_eq!(requests[0], requests[1]);
}

#[tokio::test]
async fn no_volume_is_given_up_for_a_class_that_does_not_exist_or_cannot_bind() {
    let mut site = Site::new(3, "abc").await;
    site.0.cluster.spec.persistence.storage_class_name = Some("fast".to_owned());
    site.0.reconcile().await;
    assert_eq!(site.0.condition("Ready").status, "False");
    for set in site.0.observed.sets.values_mut() {
        set.claim_template.as_mut().unwrap().class = Some("fast".to_owned());
        set.created_at = Some(site.0.observed.now);
    }
    site.read().await;
    site.0.reconcile().await;
    assert_eq!(site.0.condition("Stalled").reason, "StorageClassNotFound");
    assert_eq!(site.next_operation(), OperationKind::None);
    let only = |zone| json!([{"matchLabelExpressions": [{"key": ZONE, "values": [zone]}]}]);
    for (provisioner, mode, topologies, cause) in [
        (
            "fast",
            "Immediate",
            json!([]),
            Some("without regard to their pods' zones"),
        ),
        ("fast", "Immediate", only("b"), None),
        (
            "fast",
            "WaitForFirstConsumer",
            only("d"),
            Some("allowedTopologies leave out machine-0"),
        ),
        ("fast", "WaitForFirstConsumer", json!([]), None),
        (
            "kubernetes.io/no-provisioner",
            "WaitForFirstConsumer",
            json!([]),
            Some("no free PersistentVolume"),
        ),
    ] {
        let class = json!({"provisioner": provisioner, "volumeBindingMode": mode, "allowedTopologies": topologies});
        site.0.kubernetes.put("storage.k8s.io/v1//storageclasses/fast", class);
        site.read().await;
        assert_eq!(
            site.next_operation() == OperationKind::Move,
            cause.is_none(),
            "{cause:?}"
        );
        if let Some(cause) = cause {
            site.0.reconcile().await;
            assert!(site.0.condition("Stalled").message.contains(cause), "{cause}");
        }
    }
    let spare = json!({"spec": {"storageClassName": "fast", "capacity": {"storage": "1Ti"}}});
    site.0.kubernetes.put("v1//persistentvolumes/spare", spare);
    site.read().await;
    assert_eq!(site.next_operation(), OperationKind::Move);
}

#[tokio::test]
async fn hibernation_hands_no_local_volume_to_karpenter() {
    let mut site = Site::new(3, "abc").await;
    site.0.cluster.spec.hibernated = true;
    let stops = async |site: &mut Site| {
        site.read().await;
        decide(&site.0.cluster, &site.0.observed, &site.0.hashes)
            .action
            .is_some()
    };
    assert!(stops(&mut site).await);
    let of_pool = json!({"metadata": {"labels": {"karpenter.sh/nodepool": "default"}}});
    site.change_machine(1, of_pool.clone());
    assert!(!stops(&mut site).await);
    site.0.reconcile().await;
    assert!(site.0.condition("Stalled").message.contains("annotate node machine-1 "));

    site.change_machine(1, json!({"metadata": {"annotations": {names::DO_NOT_DISRUPT: "true"}}}));
    site.change_machine(2, of_pool.clone());
    let network = json!({"spec": {"nodeAffinity": null}});
    site.0.kubernetes.put("v1//persistentvolumes/main-node-2", network);
    assert!(stops(&mut site).await);

    site.change_machine(0, of_pool);
    assert!(!stops(&mut site).await);
    let annotations = &mut site.0.cluster.annotations;
    annotations.insert(names::ACCEPT_VOLUME_LOSS.to_owned(), "true".to_owned());
    assert!(stops(&mut site).await);
}
