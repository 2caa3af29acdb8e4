//! Previews an edit: runs validation and the planner on the resources before and after it, and compares the results. Pure.
//!
//! Both runs get the same observed state, with pods that are up to date. So the operator's environment and the Secrets, which
//! the caller may not read, cancel out. **Always holds:** an effect that may destroy something is reported even if a window or
//! a pause defers it.

mod access;
mod data;
mod scanners;

use crds::TracingCluster;
use crds::cluster::placement::VolumePolicy;
use serde::Serialize;

use crate::cluster::tenants::Candidate;
use crate::cluster::{Cluster, Environment, Lookups, Problem, last_valid};
use crate::names;
use crate::observe::state::Observed;
use crate::plan::{ClusterView, Hashes, forecast, plan, requested_restart};
use crate::token::Token;
use crate::validate::validate;
use crate::version;

/// A cluster with its tenants.
#[derive(Debug, Clone)]
pub struct Resources {
    pub cluster: TracingCluster,
    pub tenants: Vec<Candidate>,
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
    /// A sentence for each token or grant that ends or loses a right.
    pub ended_access: Vec<String>,
    /// A sentence for each rule by which stored data becomes due for deletion.
    pub deleted_data: Vec<String>,
    pub notes: Vec<String>,
}

impl Preview {
    pub fn is_destructive(&self) -> bool {
        let losses = [
            &self.replaced_claims,
            &self.deleted_claims,
            &self.ended_access,
            &self.deleted_data,
        ];
        losses.iter().any(|list| !list.is_empty())
    }
}

/// The effects of going from `current` to `edited`. `observed` needs only the saved state, StatefulSets, pods and claims.
///
/// Errors: the problems for which the operator would not apply the edit.
pub fn preview(current: &Resources, edited: &Resources, observed: &Observed) -> Result<Preview, Vec<Problem>> {
    let environment = environment(&current.cluster);
    let lookups = Lookups {
        oldest_version: current
            .cluster
            .status
            .as_ref()
            .and_then(|status| status.version.clone()),
        candidates: current.tenants.clone(),
        kept_tokens: access::kept_tokens(&current.cluster),
        ..observed.lookups.clone()
    };
    // An invalid spec has not been applied.
    let before = validate(&current.cluster, &lookups, &environment).or_else(|problems| {
        let running = last_valid::resource(&current.cluster, false).ok_or(problems)?;
        validate(&running, &lookups, &environment)
    });
    let mut observed = Observed {
        lookups,
        ..observed.clone()
    };
    let former_hashes = before
        .as_ref()
        .ok()
        .map(|before| hashes(before, &observed))
        .transpose()?;

    observed.lookups.candidates.clone_from(&edited.tenants);
    if let Ok(before) = &before {
        *observed.lookups.former_limits = before.settings.limits.clone();
    }
    let after = validate(&after_restart(&edited.cluster), &observed.lookups, &environment)?;
    check(&after, edited, &observed)?;
    // Without a valid spec nothing has run.
    let (Ok(before), Some(former_hashes)) = (before, former_hashes) else {
        return Ok(Preview {
            added_nodes: after.replicas,
            scanners: scanners::changes(None, &after, false),
            ..Preview::default()
        });
    };
    for (name, pod) in &mut observed.pods {
        let mut hashes = former_hashes.iter();
        let own = hashes.find(|(group, _)| names::ordinal(&before.name, group, name).is_some());
        (pod.hash, pod.is_ready) = (own.map(|(_, hash)| hash.clone()), true);
    }
    let restart = requested_restart(&ClusterView::new(&after, &observed, &former_hashes));
    let is_restart_requested = restart.is_some();
    observed.saved.restarted_at = restart.or(observed.saved.restarted_at);
    let mut preview = of_pods(&before, &after, &observed)?;
    preview.scanners = scanners::changes(Some(&before), &after, is_restart_requested);
    preview.ended_access = access::ended((&before, &current.tenants), (&after, &edited.tenants));
    preview.deleted_data = data::due(&before, &after);
    let tenants = after.tenants.verdicts.iter().flat_map(|verdict| &verdict.ineffective);
    preview
        .notes
        .extend(after.ineffective.iter().chain(tenants).map(Problem::to_string));
    Ok(preview)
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

/// Finds the faults that validation lets through: a forbidden version, and an edited tenant that is invalid.
fn check(after: &Cluster, edited: &Resources, observed: &Observed) -> Result<(), Vec<Problem>> {
    let (running, finalized) = (
        &observed.lookups.oldest_version,
        observed.saved.finalized_version.as_deref(),
    );
    let refusal = running
        .as_ref()
        .and_then(|running| version::refused(running, &after.version, finalized));
    let mut problems = Vec::from_iter(refusal.map(|message| Problem::new("spec.version", message)));
    for Candidate { tenant, .. } in &edited.tenants {
        let is_edited =
            tenant.metadata.generation > tenant.status.as_ref().and_then(|status| status.observed_generation);
        let verdict = after
            .tenants
            .verdicts
            .iter()
            .find(|verdict| is_edited && verdict.is_about(tenant));
        let Some(verdict) = verdict else { continue };
        let problem = (verdict.outcome.as_ref().err().map(|(_, message)| message.clone()))
            .or_else(|| after.tenants.invalid_rule(verdict, tenant));
        let name = format!("TracingTenant {}/{}", verdict.namespace, verdict.name);
        problems.extend(problem.map(|message| Problem::new(name, message)));
    }
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

fn hashes(cluster: &Cluster, observed: &Observed) -> Result<Hashes, Vec<Problem>> {
    Ok(plan(cluster, observed, &mut Token::random)?.objects.pod_hashes)
}

fn of_pods(before: &Cluster, after: &Cluster, observed: &Observed) -> Result<Preview, Vec<Problem>> {
    let hashes = hashes(after, observed)?;
    let forecast = forecast::of(&ClusterView::new(after, observed, &hashes));
    let claims = |pods: &[String]| Vec::from_iter(pods.iter().map(|pod| names::claim(pod)));
    let deletes =
        |cluster: &Cluster| cluster.spec.persistence.when_scaled == VolumePolicy::Delete && !cluster.is_single;
    let mut deleted_claims = Vec::new();
    if after.spec.persistence.when_scaled == VolumePolicy::Delete {
        deleted_claims = claims(&forecast.removed);
    }
    if deletes(after) && !deletes(before) {
        let retired = observed.claims.iter().filter(|(_, claim)| claim.retired.is_some());
        deleted_claims.extend(retired.map(|(name, _)| name.clone()));
    }
    let mut notes = forecast.held;
    for (applies, note) in [
        (after.is_paused(), "the cluster is paused, so all this waits"),
        (
            after.spec.hibernated && !before.spec.hibernated,
            "all nodes stop, and take neither spans nor queries",
        ),
        (before.spec.hibernated && !after.spec.hibernated, "the nodes start"),
        (
            after.volume_bytes > before.volume_bytes,
            "the volumes grow, and can never shrink",
        ),
    ] {
        notes.extend(applies.then(|| note.to_owned()));
    }
    Ok(Preview {
        added_nodes: forecast.added,
        restarted_pods: if after.spec.hibernated {
            Vec::new()
        } else {
            forecast.restarted
        },
        replaced_claims: claims(&forecast.replaced),
        removed_pods: forecast.removed,
        deleted_claims,
        notes,
        ..Preview::default()
    })
}
