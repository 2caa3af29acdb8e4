//! Edits of a whole resource, through validation and the real pod templates, and their previews.

use serde_json::{Value, json};
use vivace_operator::admin::Signals;
use vivace_operator::plan::plan;
use vivace_operator::preview::{Preview, Resources, preview};
use vivace_operator::token::Token;

use super::*;
use crate::kubernetes::merge;

/// A resource, and an operator without faults.
struct Operated {
    fake: FakeCluster,
    manifest: Value,
    /// The grants in the nodes' settings.
    grants: BTreeSet<String>,
}

impl Operated {
    fn new(spec: &Value) -> Self {
        let storage = json!({"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}});
        let manifest = json!({
            "apiVersion": "x", "kind": "y", "metadata": {"name": "main", "namespace": "tracing"},
            "spec": {"storage": storage, "upgrade": {"minReadySeconds": 0}, "auth": {"access": {"mode": "Required"}}},
        });
        let mut operated = Self {
            fake: FakeCluster::new(3),
            manifest,
            grants: BTreeSet::new(),
        };
        operated.edit(&json!({"spec": spec}));
        operated
    }

    fn resources(&self) -> Resources {
        let mut cluster: TracingCluster = serde_json::from_value(self.manifest.clone()).unwrap();
        let status = cluster.status.insert(Default::default());
        self.fake.saved.write(status);
        status.operator_version = Some(environment().version);
        Resources {
            cluster,
            tenants: Vec::new(),
            senders: BTreeSet::new(),
        }
    }

    /// Returns whether there is work left.
    fn reconcile(&mut self, change: impl FnOnce(&mut ObservedCluster)) -> bool {
        let (mut observed, began) = (self.fake.observe(), self.fake.clone_without_log());
        change(&mut observed);
        observed.lookups.smallest_volume = observed.smallest_volume();
        if !observed.saved.bootstrapped {
            observed.lookups.retained_claims = observed.claims_by_group("main");
        }
        let cluster = validate(&self.resources().cluster, &observed.lookups, &environment()).unwrap();
        let plan = plan(&cluster, &observed, &mut Token::random).unwrap();
        self.fake.claim_template = ClaimTemplate::of(&cluster);
        for (group, pods) in &observed.saved.groups {
            let set = names::set("main", group);
            let seen = observed.sets.get(&set);
            let bytes = seen.and_then(|set| set.template_bytes).unwrap_or(cluster.volume_bytes);
            let replicas = applied_pods(&cluster, *pods, seen.map(|set| set.replicas));
            self.fake
                .apply_set(&set, replicas, &plan.objects.pod_hashes[group], bytes);
        }
        self.fake.grow_claims(&cluster, &observed);
        self.grants = plan
            .access
            .settings
            .grants
            .iter()
            .map(|grant| grant.name.clone())
            .collect();
        let Decision {
            saved, action, message, ..
        } = plan.decision;
        assert!(!message.contains("member "), "{message}");
        self.fake.saved = saved;
        action.iter().for_each(|action| self.fake.perform(action, &began));
        self.fake.tick();
        message != "every node is up to date"
    }

    fn settle(&mut self) {
        let has_settled = (0..CONVERGENCE_STEPS).any(|_| (0..2).all(|_| !self.reconcile(|_| {})));
        assert!(
            has_settled && self.fake.violations.is_empty(),
            "{}",
            self.fake.log.join("\n")
        );
    }

    fn edit(&mut self, patch: &Value) {
        merge(&mut self.manifest, patch);
        self.settle();
    }

    /// Applies an edit, and checks that its preview comes true.
    fn preview_and_edit(&mut self, patch: &Value) -> Preview {
        let (current, before, grants) = (self.resources(), self.fake.observe(), self.grants.clone());
        merge(&mut self.manifest, patch);
        let preview = preview(&current, &self.resources(), &before).unwrap();
        self.fake.log.clear();
        self.settle();
        let (after, log) = (self.fake.observe(), self.fake.log.join("\n"));
        let uid = |observed: &ObservedCluster, claim: &str| observed.claims.get(claim).map(|claim| claim.uid.clone());
        let mut happened = Preview::default();
        for (name, pod) in &before.pods {
            let (claim, is_evicted) = (
                names::claim(name),
                log.contains(&format!("Evict {{ pod: {name:?}, uid: {:?}", pod.uid)),
            );
            if !after.pods.contains_key(name) {
                assert!(!is_evicted, "{name} was restarted before its removal: {patch}");
                happened.removed_pods.push(name.clone());
            } else if uid(&before, &claim) != uid(&after, &claim) {
                let deleted = log.find(&format!("DeleteClaim {{ claim: {claim:?}"));
                assert!(
                    deleted < log.find(&format!("Evict {{ pod: {name:?}")),
                    "{name} was restarted first: {patch}"
                );
                happened.replaced_claims.push(claim);
            } else if after.pods[name].uid != pod.uid {
                happened.restarted_pods.push(name.clone());
            }
        }
        let added = after.pods.keys().filter(|name| !before.pods.contains_key(*name));
        happened.added_nodes = u32::try_from(added.count()).unwrap();
        let ended = grants.difference(&self.grants);
        happened.ended_access = ended.map(|name| format!("the token of Secret {name} ends")).collect();
        let effects = |preview: &Preview| {
            let lists = [
                &preview.restarted_pods,
                &preview.removed_pods,
                &preview.replaced_claims,
                &preview.ended_access,
            ];
            (preview.added_nodes, lists.map(|list| BTreeSet::from_iter(list.clone())))
        };
        assert_eq!(effects(&preview), effects(&happened), "{patch} gives {}", self.manifest);
        preview
    }
}

/// Changes up to three fields.
fn random_edit(rng: &mut Rng, round: u64) -> Value {
    let mut patch = json!({});
    for _ in 0..=rng.below(3) {
        let choice = rng.below(3);
        let grants = Vec::from_iter((0..choice).map(|at| json!({"name": format!("g{at}"), "roles": ["Read"]})));
        let zones = [json!([]), json!(["a", "b", "c"]), json!(["b", "c", "d"])];
        let spec = match rng.below(10) {
            0 | 1 => json!({"replicas": 3 + rng.below(4)}),
            2 => json!({"topology": {"zones": zones[choice as usize]}}),
            3 => json!({"persistence": {"storageClassName": format!("class-{choice}")}}),
            4 => json!({"persistence": {"size": format!("{}Gi", 30 + 10 * round)}}),
            5 => json!({"resources": {"requests": {"cpu": format!("{}", 1 + choice)}}}),
            6 => json!({"retention": {"default": format!("{}d", 7 + choice)}}),
            7 => json!({"auth": {"access": {"grants": grants}}}),
            8 => json!({"commonMetadata": {"labels": {"team": choice.to_string()}}}),
            _ => {
                merge(
                    &mut patch,
                    &json!({"metadata": {"annotations": {names::RESTART: round.to_string()}}}),
                );
                continue;
            }
        };
        merge(&mut patch, &json!({"spec": spec}));
    }
    patch
}

#[test]
#[ignore = "slow"]
fn previews_of_random_edits_come_true() {
    for seed in seeds(10) {
        println!("SIM_SEED={seed}");
        let (mut rng, mut operated) = (Rng::new(seed), Operated::new(&json!({})));
        for round in 0..6 {
            operated.preview_and_edit(&random_edit(&mut rng, round));
        }
    }
}

#[test]
fn a_node_that_is_about_to_be_replaced_is_not_restarted() {
    let mut operated = Operated::new(&json!({}));
    for (cpu, mut spec) in [
        ("2", json!({"topology": {"zones": ["a", "b", "c"]}})),
        ("3", json!({"persistence": {"storageClassName": "fast"}})),
    ] {
        spec["resources"] = json!({"requests": {"cpu": cpu}});
        let preview = operated.preview_and_edit(&json!({"spec": spec}));
        assert!(
            preview.is_destructive() && preview.restarted_pods.is_empty(),
            "{preview:?}"
        );
    }
}

#[test]
fn a_move_that_is_under_way_does_not_fail_the_next_preview() {
    let mut operated = Operated::new(&json!({"replicas": 4}));
    let manifest = operated.manifest.clone();
    for spec in [
        json!({"replicas": 3}),
        json!({"topology": {"zones": ["a", "b", "c"]}}),
        json!({"persistence": {"storageClassName": "fast"}}),
    ] {
        let mut previews_as_destructive = |before: Value, edit: Value| {
            operated.manifest = manifest.clone();
            merge(&mut operated.manifest, &json!({"spec": spec}));
            merge(&mut operated.manifest, &json!({"spec": before}));
            let current = operated.resources();
            merge(&mut operated.manifest, &json!({"spec": edit}));
            let preview = preview(&current, &operated.resources(), &operated.fake.observe());
            preview.unwrap().is_destructive()
        };
        assert!(
            !previews_as_destructive(json!({}), json!({"retention": {"default": "1y"}})),
            "{spec}"
        );
        assert!(
            previews_as_destructive(json!({"paused": true}), json!({"paused": false})),
            "{spec}"
        );
    }
}

#[test]
fn only_a_stricter_rule_is_destructive() {
    let reader = json!({"name": "reader", "roles": ["Read", "Write"]});
    let mut operated = Operated::new(&json!({
        "retention": {"default": "30d", "thinAfter": "7d", "keep": ["{ true }"], "maxBytes": "1Ti"},
        "auth": {"access": {"grants": [reader]}},
    }));
    let (manifest, current) = (operated.manifest.clone(), operated.resources());
    let retention = |fields: Value| json!({"spec": {"retention": fields}});
    for (patch, effect) in [
        (
            retention(json!({"default": "1y", "thinAfter": "9d", "keepPercent": 5, "maxBytes": "2Ti"})),
            None,
        ),
        (retention(json!({"keep": []})), None),
        (json!({"spec": {"replicas": 4, "paused": true}}), None),
        (json!({"spec": {"hibernated": true}}), Some("all nodes stop")),
        (retention(json!({"default": "10d"})), Some("spans older than 10d")),
        (retention(json!({"thinAfter": "1d"})), Some("traces older than 1d")),
        (retention(json!({"keep": ["{ false }"]})), Some("traces older than")),
        (
            retention(json!({"erase": ["{ .secret = 1 }"]})),
            Some("1 new queries of erase"),
        ),
        (retention(json!({"maxBytes": "1Gi"})), Some("the oldest spans")),
        (
            retention(json!({"maxBytesPerTenant": "1Gi"})),
            Some("a tenant's oldest spans"),
        ),
        (
            json!({"metadata": {"annotations": {names::REVOKE_TOKEN: "1"}}}),
            Some("trc-main-write is revoked"),
        ),
        (
            json!({"spec": {"auth": {"access": {"grants": [{"name": "reader", "roles": ["Read"]}]}}}}),
            Some("loses a role"),
        ),
    ] {
        operated.manifest = manifest.clone();
        merge(&mut operated.manifest, &patch);
        let preview = preview(&current, &operated.resources(), &operated.fake.observe()).unwrap();
        let text = format!("{preview:?}");
        assert_eq!(preview.is_destructive(), effect.is_some(), "{patch}: {text}");
        assert!(
            text.contains(effect.unwrap_or_default()) && !text.contains("secret"),
            "{patch}: {text}"
        );
    }
}

#[test]
fn a_cluster_that_is_recreated_with_other_zones_adopts_its_volumes() {
    let mut operated = Operated::new(&json!({}));
    for (zones, first) in [
        (json!(["a", "b", "c"]), "main-a-0"),
        (json!(["b", "c", "d"]), "main-b-0"),
    ] {
        operated.fake.delete_resource();
        operated.edit(&json!({"spec": {"topology": {"zones": zones}}}));
        let pods = operated.fake.pod_names();
        assert_eq!((pods.len(), pods[0].as_str(), operated.fake.foundings()), (3, first, 1));
    }
}

#[test]
fn the_autoscaler_adds_no_node_to_a_zone_that_is_down() {
    let autoscaling = json!({"mode": "Operator", "maxReplicas": 4, "targets": {"ingestBytesPerSecond": "1000"}});
    let mut operated = Operated::new(&json!({"topology": {"zones": ["a", "b", "c"]}, "autoscaling": autoscaling}));
    operated.fake.partition("main-a-0", u32::MAX);
    let signals = Signals {
        ingest_bytes_per_second: 5_000,
        ..Signals::default()
    };
    for _ in 0..30 {
        operated.reconcile(|observed| {
            observed
                .nodes
                .values_mut()
                .for_each(|node| node.signals = Some(signals))
        });
    }
    assert_eq!(
        operated.fake.pod_names(),
        ["main-a-0", "main-b-0", "main-b-1", "main-c-0"]
    );
}
