//! Previews an edit: runs validation and the planner on the resources before and after it, and compares the results. Pure.
//!
//! Both runs get the same observed state, with pods that are up to date. So the operator's environment and the Secrets, which
//! the caller may not read, cancel out. Every field has a class in [`classes`]. Most classes judge a change by themselves, and
//! the other modules judge what the operator derives from several fields.
//!
//! **Always holds:** an effect that may destroy something is reported even if a window or a pause defers it, and a change that
//! the preview cannot judge counts as destructive. Not here: reading files and Kubernetes, which the plugin does.

mod access;
pub mod classes;
pub mod deletion;
mod fields;
mod grafana;
mod grants;
mod limits;
mod pods;
pub mod references;
mod scanners;
mod tenants;
mod wildcard;

use std::collections::BTreeSet;

use crds::TracingCluster;
use serde::Serialize;
use serde_json::json;

use crate::cluster::tenants::Candidate;
use crate::cluster::{Cluster, Environment, Lookups, Problem, last_valid, pod_template};
use crate::names;
use crate::objects::Objects;
use crate::observe::state::ObservedCluster;
use crate::plan::{ClusterView, plan, requested_restart};
use crate::token::Token;
use crate::validate::validate;
use crate::version;

/// A cluster with its tenants.
#[derive(Debug, Clone, PartialEq)]
pub struct Resources {
    pub cluster: TracingCluster,
    pub tenants: Vec<Candidate>,
    /// The other namespaces that `auth.access.senderNamespaceSelector` matches.
    pub senders: BTreeSet<String>,
}

/// The resources before or after an edit, with the results of validation and planning.
#[derive(Clone, Copy)]
struct Version<'a> {
    resources: &'a Resources,
    cluster: &'a Cluster,
    objects: &'a Objects,
}

/// The kind of a [`Finding`]. All but `Note` make an edit destructive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    DataDeleted,
    AccessEnds,
    ProtectionEnds,
    /// The outcome depends on something that the preview cannot see.
    Unjudged,
    Note,
}

impl Effect {
    pub fn of(self, sentence: impl Into<String>) -> Finding {
        Finding {
            effect: self,
            sentence: sentence.into(),
        }
    }
}

/// One effect of an edit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub effect: Effect,
    pub sentence: String,
}

impl Finding {
    fn about(self, subject: &str) -> Self {
        self.effect.of(format!("{subject}: {}", self.sentence))
    }
}

/// The effects of an edit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Preview {
    pub added_nodes: u32,
    pub restarted_pods: Vec<String>,
    pub removed_pods: Vec<String>,
    /// A sentence for each change of the pool of scanners.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scanners: Vec<String>,
    /// The claims that are deleted, and created anew.
    pub replaced_claims: Vec<String>,
    pub deleted_claims: Vec<String>,
    /// A sentence for each way in which senders or readers are cut off.
    pub ended_access: Vec<String>,
    /// A sentence for each rule by which stored data becomes due for deletion.
    pub deleted_data: Vec<String>,
    /// A sentence for each change that stores or shows more, or makes a later loss or deletion worse.
    pub ended_protection: Vec<String>,
    /// A sentence for each change whose outcome the preview cannot see.
    pub unjudged: Vec<String>,
    pub notes: Vec<String>,
    /// The checks that the caller could not run.
    pub skipped: Vec<String>,
}

impl Preview {
    pub fn is_destructive(&self) -> bool {
        let losses = [
            &self.replaced_claims,
            &self.deleted_claims,
            &self.ended_access,
            &self.deleted_data,
            &self.ended_protection,
            &self.unjudged,
        ];
        losses.iter().any(|list| !list.is_empty())
    }

    /// Adds a finding, unless the preview has the same sentence.
    pub fn add(&mut self, finding: Finding) {
        let list = match finding.effect {
            Effect::DataDeleted => &mut self.deleted_data,
            Effect::AccessEnds => &mut self.ended_access,
            Effect::ProtectionEnds => &mut self.ended_protection,
            Effect::Unjudged => &mut self.unjudged,
            Effect::Note => &mut self.notes,
        };
        if !list.contains(&finding.sentence) {
            list.push(finding.sentence);
        }
    }
}

/// The effects of going from `current` to `edited`. `observed` needs only the saved state, StatefulSets, pods and claims.
///
/// Errors: the problems for which the operator would not apply the edit.
pub fn preview(current: &Resources, edited: &Resources, observed: &ObservedCluster) -> Result<Preview, Vec<Problem>> {
    let environment = environment(&current.cluster);
    let lookups = Lookups {
        oldest_version: current
            .cluster
            .status
            .as_ref()
            .and_then(|status| status.version.clone()),
        candidates: current.tenants.clone(),
        kept_tokens: grants::kept_tokens(&current.cluster),
        ..observed.lookups.clone()
    };
    // An invalid spec has not been applied.
    let before = validate(&current.cluster, &lookups, &environment).or_else(|problems| {
        let running = last_valid::resource(&current.cluster, false).ok_or(problems)?;
        validate(&running, &lookups, &environment)
    });
    let mut observed = ObservedCluster {
        lookups,
        ..observed.clone()
    };
    let former_objects = before
        .as_ref()
        .ok()
        .map(|before| objects(before, &observed))
        .transpose()?;

    observed.lookups.candidates.clone_from(&edited.tenants);
    if let Ok(before) = &before {
        *observed.lookups.former_limits = before.settings.limits.clone();
    }
    let after = validate(&after_restart(&edited.cluster), &observed.lookups, &environment)?;
    check(current, edited, &after, &observed)?;
    // Without a valid spec nothing has run.
    let (Ok(before), Some(former_objects)) = (before, former_objects) else {
        return Ok(Preview {
            added_nodes: after.replicas,
            scanners: scanners::changes(None, &after, false),
            ..Preview::default()
        });
    };
    let former_hashes = &former_objects.pod_hashes;
    for (name, pod) in &mut observed.pods {
        let mut hashes = former_hashes.iter();
        let own = hashes.find(|(group, _)| names::ordinal(&before.name, group, name).is_some());
        (pod.hash, pod.is_ready) = (own.map(|(_, hash)| hash.clone()), true);
    }
    let restart = requested_restart(&ClusterView::new(&after, &observed, former_hashes));
    let is_restart_requested = restart.is_some();
    observed.saved.restarted_at = restart.or(observed.saved.restarted_at);
    let old = Version {
        resources: current,
        cluster: &before,
        objects: &former_objects,
    };
    let new = Version {
        resources: edited,
        cluster: &after,
        objects: &objects(&after, &observed)?,
    };
    let mut preview = pods::preview(old, new, &observed);
    preview.scanners = scanners::changes(Some(&before), &after, is_restart_requested);
    for finding in findings(old, new) {
        preview.add(finding);
    }
    let tenants = after.tenants.verdicts.iter().flat_map(|verdict| &verdict.ineffective);
    preview
        .notes
        .extend(after.ineffective.iter().chain(tenants).map(Problem::to_string));
    Ok(preview)
}

fn objects(cluster: &Cluster, observed: &ObservedCluster) -> Result<Objects, Vec<Problem>> {
    Ok(plan(cluster, observed, &mut Token::random)?.objects)
}

/// All effects but those on pods and volumes.
fn findings(old: Version<'_>, new: Version<'_>) -> Vec<Finding> {
    let (before, after) = (old.cluster, new.cluster);
    // `limits` compares these settings for each tenant.
    let [former_settings, settings] = [before, after].map(|cluster| {
        let mut settings = json!(cluster.settings);
        settings["limits"]["defaults"].take();
        settings
    });
    [
        tenants::compare(old, new),
        access::compare(old, new),
        grants::compare(old, new),
        grafana::compare(old, new),
        limits::compare(before, after, may_have_spans(&old.resources.cluster)),
        pods::of_replication(before, after),
        fields::compare("cluster", &json!(before.spec), &json!(after.spec)),
        fields::compare("config", &former_settings, &settings),
        fields::of_annotations(&before.annotations, &after.annotations),
    ]
    .concat()
}

fn may_have_spans(resource: &TracingCluster) -> bool {
    resource.status.as_ref().is_some_and(|status| {
        let usage = status.usage.as_ref();
        let is_empty = usage.is_some_and(|usage| usage.stored_spans == Some(0) && usage.received_spans == Some(0));
        !is_empty && (status.bootstrapped || status.version.is_some())
    })
}

/// The operator's environment as far as the status shows it.
fn environment(resource: &TracingCluster) -> Environment {
    let status = resource.status.clone().unwrap_or_default();
    let image = status.effective.and_then(|effective| effective.image);
    Environment {
        version: status
            .operator_version
            .unwrap_or_else(|| env!("CARGO_PKG_VERSION").to_owned()),
        // A spec that names a repository hides the operator's.
        node_image: image
            .filter(|_| resource.spec.image.repository.is_none())
            .map_or_else(String::new, |image| {
                let is_default = resource.spec.image.tag.is_none() && resource.spec.image.digest.is_none();
                let without_tag = image.split('@').next().and_then(|name| name.rsplit_once(':'));
                match without_tag.filter(|_| !is_default || resource.spec.version.is_some()) {
                    Some((repository, _)) => repository.to_owned(),
                    None => image,
                }
            }),
        ..Environment::default()
    }
}

/// The resource once its nodes run its `auth.mode`.
fn after_restart(resource: &TracingCluster) -> TracingCluster {
    let mut resource = resource.clone();
    if let Some(access) = resource.status.as_mut().and_then(|status| status.access.as_mut()) {
        access.auth_mode = Some(resource.spec.auth.mode);
    }
    resource
}

/// Finds the faults that validation lets through: a forbidden version, a new mistake in the pod template, and an edited tenant
/// that is invalid.
fn check(
    current: &Resources,
    edited: &Resources,
    after: &Cluster,
    observed: &ObservedCluster,
) -> Result<(), Vec<Problem>> {
    let running = observed.lookups.oldest_version.as_ref();
    let finalized = observed.saved.finalized_version.as_deref();
    let refusal = running.and_then(|running| version::refused(running, &after.version, finalized));
    let mut problems = Vec::from_iter(refusal.map(|message| Problem::new("spec.version", message)));
    let template = &edited.cluster.spec.pod_template;
    if *template != current.cluster.spec.pod_template && after.template_fault.is_some() {
        problems.extend(pod_template::check("spec.podTemplate.spec", template).err());
    }
    problems.extend(tenants::problems(current, edited, after));
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}
