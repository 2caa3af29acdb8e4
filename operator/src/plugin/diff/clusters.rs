//! Finds the clusters that a change affects, and previews it for each of them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, bail};
use crds::{TracingCluster, TracingTenant};
use kube::core::{Selector, SelectorExt as _};
use kube::{Client, ResourceExt as _};

use super::change::Change;
use super::revision::{Id, Kind};
use super::stored::{self, Objects};
use crate::cluster::Problem;
use crate::cluster::tenants::{self, Candidate};
use crate::observe;
use crate::observe::prefix_conflict::conflicting_cluster;
use crate::preview::deletion::{self, DeletedObject};
use crate::preview::{Effect, Finding, Preview, Resources, preview, references};

/// The preview of each cluster that the files name or affect, by `namespace/name`.
pub(super) async fn previews(client: &Client, change: &Change) -> anyhow::Result<BTreeMap<String, Preview>> {
    let before = Inventory::of(&change.before);
    let after = Inventory::of(&change.after);
    let ids = before.clusters.keys().chain(after.clusters.keys()).chain(&change.named);
    let mut previews = BTreeMap::new();
    for id in BTreeSet::from_iter(ids) {
        let found = Box::pin(of_cluster(client, id, &before, &after, change)).await;
        if let Some(mut preview) = found.with_context(|| id.to_string())? {
            preview.skipped.clone_from(&change.skipped);
            previews.insert(format!("{}/{}", id.namespace, id.name), preview);
        }
    }
    Ok(previews)
}

/// The resources that exist before or after the change. Like the operator, the preview leaves out unreadable ones.
struct Inventory {
    clusters: BTreeMap<Id, TracingCluster>,
    tenants: Vec<TracingTenant>,
    /// The labels of each namespace.
    namespaces: BTreeMap<String, BTreeMap<String, String>>,
}

impl Inventory {
    fn of(objects: &Objects) -> Self {
        let of_kind = |kind: Kind| objects.iter().filter(move |(id, _)| id.kind == kind);
        let clusters =
            of_kind(Kind::Cluster).filter_map(|(id, object)| Some((id.clone(), stored::parse(object).ok()?)));
        let tenants = of_kind(Kind::Tenant).filter_map(|(_, object)| stored::parse(object).ok());
        let namespaces = of_kind(Kind::Namespace).map(|(id, object)| (id.name.clone(), object.labels().clone()));
        Self {
            clusters: clusters.collect(),
            tenants: tenants.collect(),
            namespaces: namespaces.collect(),
        }
    }

    fn resources(&self, id: &Id) -> Option<Resources> {
        let cluster = self.clusters.get(id)?.clone();
        let own = self.tenants.iter();
        let own = own.filter(|tenant| tenants::names(tenant, &id.name, &id.namespace));
        let candidates = own.map(|tenant| {
            let labels = tenant.namespace().and_then(|namespace| self.namespaces.get(&namespace));
            Candidate {
                tenant: tenant.clone(),
                namespace_labels: labels.cloned().unwrap_or_default(),
            }
        });
        // Validation reports an invalid selector.
        let selector = cluster.spec.auth.sender_selector().cloned();
        let selector = selector.and_then(|selector| Selector::try_from(selector).ok());
        let senders = self.namespaces.iter().filter(|(name, labels)| {
            **name != id.namespace && selector.as_ref().is_some_and(|selector| selector.matches(labels))
        });
        Some(Resources {
            tenants: candidates.collect(),
            senders: senders.map(|(name, _)| name.clone()).collect(),
            cluster,
        })
    }
}

/// `None` for a cluster that the files neither name nor affect.
async fn of_cluster(
    client: &Client,
    id: &Id,
    before: &Inventory,
    after: &Inventory,
    change: &Change,
) -> anyhow::Result<Option<Preview>> {
    let (mut current, edited) = match (before.resources(id), after.resources(id)) {
        (None, None) => bail!("neither the files nor Kubernetes have it"),
        (None, Some(edited)) => return Box::pin(of_new_cluster(client, &edited, after)).await.map(Some),
        (Some(current), None) => {
            let observed = Box::pin(observe::for_preview(client, &current.cluster)).await?;
            let deleted = match change.deleted.contains(&Id::of_namespace(&id.namespace)) {
                true => DeletedObject::Namespace,
                false => DeletedObject::Resource,
            };
            return Ok(Some(deletion::of_cluster(&current.cluster, deleted, &observed)));
        }
        (Some(current), Some(edited)) => (current, edited),
    };
    // The senders of a deleted namespace are gone too.
    current.senders.retain(|name| after.namespaces.contains_key(name));
    let findings = outside_resources(id, &current, &edited, change);
    let is_named = change.named.contains(id);
    if !is_named && current == edited && findings.is_empty() {
        return Ok(None);
    }
    let observed = Box::pin(observe::for_preview(client, &current.cluster)).await?;
    let mut preview = preview(&current, &edited, &observed).map_err(|problems| refusal(&problems))?;
    for finding in findings {
        preview.add(finding);
    }
    Ok(Some(preview))
}

async fn of_new_cluster(client: &Client, edited: &Resources, after: &Inventory) -> anyhow::Result<Preview> {
    let mut observed = Box::pin(observe::for_preview(client, &edited.cluster)).await?;
    let clusters = Vec::from_iter(after.clusters.values().cloned());
    observed.lookups.conflicting_cluster = conflicting_cluster(&edited.cluster, &clusters);
    let without_tenants = Resources {
        tenants: Vec::new(),
        ..edited.clone()
    };
    let mut preview = preview(&without_tenants, edited, &observed).map_err(|problems| refusal(&problems))?;
    preview.add(match observed.claims.is_empty() {
        true => Effect::Note.of("the cluster is new"),
        false => Effect::Unjudged.of("the new cluster adopts retained volumes, whose spans come under its retention"),
    });
    Ok(preview)
}

/// The findings that do not follow from the resources: changed Secrets, lost guards against pruning, and unseen objects.
fn outside_resources(id: &Id, current: &Resources, edited: &Resources, change: &Change) -> Vec<Finding> {
    let mut findings = Vec::new();
    for changed in &change.rewritten {
        findings.extend(match changed.kind {
            Kind::Secret => references::of_secret(current, &changed.namespace, &changed.name),
            _ => references::of_config_map(current, &changed.namespace, &changed.name),
        });
    }
    for unguarded in &change.unguarded {
        let is_or_holds = |kind: Kind, namespace: String, name: String| {
            *unguarded == Id::of_namespace(&namespace) || *unguarded == Id { kind, namespace, name }
        };
        let mut tenants = current.tenants.iter().map(|candidate| &candidate.tenant);
        if is_or_holds(Kind::Cluster, id.namespace.clone(), id.name.clone())
            || tenants
                .any(|tenant| is_or_holds(Kind::Tenant, tenant.namespace().unwrap_or_default(), tenant.name_any()))
        {
            findings.push(Effect::ProtectionEnds.of(format!("{unguarded} will be pruned if its file is deleted")));
        }
    }
    let (old, new) = (&current.cluster.spec, &edited.cluster.spec);
    if change.unlisted.contains(&Kind::Tenant) && old != new && old.auth.tenancy.namespace_selector.is_some() {
        findings
            .push(Effect::Unjudged.of("the spec changes, and you may not list the TracingTenants of all namespaces"));
    }
    let selector = old.auth.sender_selector();
    if change.unlisted.contains(&Kind::Namespace) && selector.is_some() && selector != new.auth.sender_selector() {
        findings.push(Effect::Unjudged.of("senderNamespaceSelector changes, and you may not list the namespaces"));
    }
    findings
}

fn refusal(problems: &[Problem]) -> anyhow::Error {
    let problems = Vec::from_iter(problems.iter().map(ToString::to_string));
    anyhow!("the operator would not apply this: {}", problems.join("; "))
}
