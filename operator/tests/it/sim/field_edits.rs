//! Random edits of every field of both resources and of `spec.config`. Each preview is compared with the [`facts`] that hold for data,
//! senders and readers once the operator has planned its objects.
//!
//! **Always holds:** an edit that ends a fact is destructive. An edit that ends none is reported as a loss only for the few reasons
//! that the facts do not cover. Not here: pods and volumes over time, which `edits` follows.

mod facts;
mod mutations;

use serde_json::{Value, json};
use vivace_operator::cluster::tenants::Candidate;
use vivace_operator::preview::classes::{Class, classes_of};
use vivace_operator::preview::{Preview, Resources, preview};

use self::facts::Outcome;
use self::mutations::Field;
use super::*;
use crate::objects::current_environment;
use crate::schemas::SCHEMAS;

/// The losses that the facts cannot show, because they depend on clients, namespaces or a Grafana that the simulation lacks.
const UNOBSERVED: [&str; 10] = [
    "the NetworkPolicy may admit fewer clients",
    "(spec.auth.tenancy.adopt)",
    "any namespace",
    "(spec.grafana.",
    "(spec.scanners.credentials)",
    "(setting limits.redact_key_file)",
    "which has views",
    "may read",
    "reads all tenants",
    "admits more readers",
];

/// The specs of the cluster and of the tenant `shop`, under `cluster` and `tenant`. A second tenant has only defaults.
fn resources(specs: &Value, saved: &SavedState) -> Option<Resources> {
    let manifest = |name: &str, namespace: &str, spec: &Value| json!({"apiVersion": "x", "kind": "y", "metadata": {"name": name, "namespace": namespace, "uid": name}, "spec": spec});
    let mut cluster: TracingCluster = serde_json::from_value(manifest("main", "tracing", &specs["cluster"])).ok()?;
    let status = cluster.status.insert(Default::default());
    saved.write(status);
    status.operator_version = Some(current_environment().version);
    let labels = BTreeMap::from(["tracing", "sends"].map(|key| (key.to_owned(), "yes".to_owned())));
    let plain = json!({"clusterRef": {"name": "main", "namespace": "tracing"}});
    let tenants = [("shop", &specs["tenant"]), ("plain", &plain)].map(|(name, spec)| {
        Some(Candidate {
            tenant: serde_json::from_value(manifest(name, name, spec)).ok()?,
            namespace_labels: labels.clone(),
        })
    });
    let selector = cluster.spec.auth.sender_selector().cloned();
    let selector = selector.map(kube::core::Selector::try_from).transpose().ok()?;
    let is_sender = selector.is_some_and(|selector| kube::core::SelectorExt::matches(&selector, &labels));
    Some(Resources {
        cluster,
        tenants: tenants.into_iter().collect::<Option<_>>()?,
        senders: BTreeSet::from_iter(is_sender.then(|| "shop".to_owned())),
    })
}

/// The counts of previews by their verdict, and by whether the edit has ended a fact.
#[derive(Debug, Default)]
struct Score {
    losses_found: u32,
    harmless_passed: u32,
    /// No fact has ended, and the preview says that it cannot judge the edit. The key is the reason.
    unjudged: BTreeMap<String, u32>,
    unobserved: u32,
    wrong: Vec<String>,
}

impl Score {
    fn add(&mut self, edit: &str, preview: &Preview, before: &Outcome, after: &Outcome) {
        let ended = Vec::from_iter(before.facts.ended_in(&after.facts).take(3));
        let losses = [&preview.ended_access, &preview.deleted_data, &preview.ended_protection];
        let is_unobserved = |loss: &String| UNOBSERVED.iter().any(|part| loss.contains(part));
        let mut losses = losses.into_iter().flatten().peekable();
        match (ended.is_empty(), preview.is_destructive()) {
            (false, true) => self.losses_found += 1,
            (true, false) => self.harmless_passed += 1,
            (false, false) => self.wrong.push(format!("{edit} passes, and ends {ended:?}")),
            (true, true) if losses.peek().is_none() && !preview.unjudged.is_empty() => {
                let reason = preview.unjudged[0].split(" (").next().unwrap_or_default();
                *self.unjudged.entry(reason.to_owned()).or_default() += 1;
            }
            // Without another loss, the preview has named volumes, which `edits` checks.
            (true, true) if losses.all(is_unobserved) => self.unobserved += 1,
            (true, true) => self.wrong.push(format!("{edit} ends nothing: {preview:?}")),
        }
    }
}

/// An installation that the operator has accepted.
struct State {
    specs: Value,
    resources: Resources,
    outcome: Outcome,
}

impl State {
    fn first(observed: &ObservedCluster) -> Self {
        let mut specs: Value = crate::test_yaml::parse(include_str!("../../../testdata/preview/installation.yaml"));
        crds::admission::apply_defaults(&SCHEMAS.cluster, &mut specs["cluster"]);
        crds::admission::apply_defaults(&SCHEMAS.tenant, &mut specs["tenant"]);
        let resources = resources(&specs, &observed.saved).unwrap();
        Self {
            outcome: facts::outcome(&resources, None, observed).unwrap(),
            specs,
            resources,
        }
    }

    /// The first random edit of the field that the operator accepts, with its description and its preview.
    fn edited(&self, field: &Field, observed: &ObservedCluster, rng: &mut Rng) -> Option<(Self, String, Preview)> {
        let mut edits = mutations::of(field, &self.specs, &self.outcome.settings, rng).into_iter();
        edits.find_map(|(edit, specs)| {
            let resources = resources(&specs, &observed.saved)?;
            let outcome = facts::outcome(&resources, Some(&self.outcome), observed).ok()?;
            let preview = preview(&self.resources, &resources, observed).ok()?;
            Some((
                Self {
                    specs,
                    resources,
                    outcome,
                },
                edit,
                preview,
            ))
        })
    }
}

#[test]
#[ignore = "slow"]
fn previews_of_edits_of_every_field_match_what_happens() {
    let (_, _, observed) = converged_pool(3);
    let first = State::first(&observed);
    let mut score = Score::default();
    let mut unedited = Vec::new();
    for seed in seeds(1) {
        println!("SIM_SEED={seed}");
        let mut rng = Rng::new(seed);
        for field in mutations::all_fields() {
            let Some((edited, edit, forward)) = first.edited(&field, &observed, &mut rng) else {
                unedited.extend((!mutations::is_fixed(&field)).then_some(field.path));
                continue;
            };
            score.add(&edit, &forward, &first.outcome, &edited.outcome);
            if let Ok(backward) = preview(&edited.resources, &first.resources, &observed) {
                score.add(&format!("reverting {edit}"), &backward, &edited.outcome, &first.outcome);
            }
        }
    }
    println!("{score:#?}");
    assert!(
        unedited.is_empty(),
        "add valid values to installation.yaml or VALUES for {unedited:?}"
    );
    assert!(score.wrong.is_empty());
}

/// One field can switch another off, or stand in for it.
#[test]
#[ignore = "slow"]
fn previews_of_edits_of_several_fields_miss_nothing() {
    let (_, _, observed) = converged_pool(3);
    let mut fields = mutations::all_fields();
    fields.retain(|field| classes_of(&field.path) != [Class::Harmless] && !field.path.contains("classification."));
    for seed in seeds(4) {
        println!("SIM_SEED={seed}");
        let mut rng = Rng::new(seed);
        let mut states = vec![(State::first(&observed), String::new())];
        while states.len() < 30 {
            let field = &fields[rng.below(fields.len() as u64) as usize];
            let Some((edited, edit, _)) = states[states.len() - 1].0.edited(field, &observed, &mut rng) else {
                continue;
            };
            states.push((edited, edit));
            let recent = &states[states.len().saturating_sub(2 + rng.below(3) as usize)..];
            let (before, after) = (&recent[0].0, &recent[recent.len() - 1].0);
            if preview(&before.resources, &after.resources, &observed).is_ok_and(|preview| !preview.is_destructive()) {
                let ended = before.outcome.facts.ended_in(&after.outcome.facts).next();
                let edits = Vec::from_iter(recent[1..].iter().map(|(_, edit)| edit));
                assert_eq!(ended, None, "{edits:?} pass");
            }
        }
    }
}
