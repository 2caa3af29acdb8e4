//! Derives the objects that Kubernetes has after a revision is synced: manifests are applied, and what is gone from Git is pruned.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use crds::{TracingCluster, TracingTenant};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kube::ResourceExt as _;
use kube::api::{DynamicObject, ObjectMeta};

use super::admission::{Admitted, Admitter};
use super::files::RENDER_FIRST;
use super::gitops::{self, Tool};
use super::revision::{Id, Kind, Manifest, Revision};
use super::stored::{self, Objects, Stored};

/// The number of dry runs at once, which stays below the API server's default share for one user.
const DRY_RUNS_MAX: usize = 8;
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

#[derive(Debug, Default)]
pub(super) struct Change {
    pub(super) before: Objects,
    pub(super) after: Objects,
    /// The clusters that the files have, or that their tenants refer to.
    pub(super) named: BTreeSet<Id>,
    /// The objects that the tool deletes, without those that Kubernetes deletes with them.
    pub(super) deleted: BTreeSet<Id>,
    /// The objects that lose their guard against pruning.
    pub(super) unguarded: BTreeSet<Id>,
    /// The Secrets and ConfigMaps that differ between the revisions.
    pub(super) rewritten: BTreeSet<Id>,
    pub(super) unlisted: BTreeSet<Kind>,
    /// A phrase for each check that could not run.
    pub(super) skipped: Vec<String>,
}

impl Change {
    pub(super) async fn of(
        stored: Stored,
        head: &Revision,
        base: Option<&Revision>,
        admitter: Admitter<'_>,
    ) -> anyhow::Result<Self> {
        let mut change = Self {
            after: stored.objects.clone(),
            before: stored.objects,
            unlisted: stored.unlisted,
            ..Self::default()
        };
        // An object that no tool has applied yet is taken over by the tool of the other objects in its files.
        let written = head
            .manifests
            .keys()
            .chain(base.into_iter().flat_map(|base| base.manifests.keys()));
        let usual_tool = written.filter_map(|id| change.before.get(id)).find_map(Tool::of);
        let admitted = Box::pin(admit_all(head, &change.before, admitter)).await?;
        change.skipped = skipped(head, base, admitter, &admitted, &change.unlisted);

        for (id, manifest) in head.manifests.iter().filter(|(id, _)| id.kind != Kind::Definition) {
            let former = base.and_then(|base| base.manifests.get(id));
            change.apply(id, manifest, former, usual_tool);
        }
        for (id, admitted) in admitted {
            change.write_spec(id, admitted).with_context(|| id.to_string())?;
        }
        if let Some(base) = base {
            change.compare_contents(head, base)?;
            change.prune(head, base, usual_tool);
        }
        let deleted = &change.deleted;
        change
            .after
            .retain(|id, _| !deleted.iter().any(|deleted| goes_with(id, deleted)));
        Ok(change)
    }

    /// Applies the metadata of a manifest.
    fn apply(&mut self, id: &Id, manifest: &Manifest, former: Option<&Manifest>, usual_tool: Option<Tool>) {
        let written = &manifest.object;
        self.named.extend(id.cluster(written));
        let object = self.after.entry(id.clone()).or_insert_with(|| created(id, written));
        let tool = Tool::of(object).or(usual_tool);
        let was_guarded = gitops::is_guarded(object, tool);
        gitops::merge_metadata(object, written, former.map(|former| &former.object), tool);
        if id.kind == Kind::Namespace {
            object.labels_mut().insert(NAME_LABEL.to_owned(), id.name.clone());
        }
        if was_guarded && !gitops::is_guarded(object, tool) {
            self.unguarded.insert(id.clone());
        }
        if self.before.contains_key(id) && gitops::is_recreated(written) {
            self.deleted.insert(id.clone());
        }
    }

    /// Errors: the operator could not read the resource, before or after the change.
    fn write_spec(&mut self, id: &Id, admitted: Admitted) -> anyhow::Result<()> {
        let object = self.after.get_mut(id).expect("every manifest has been applied");
        object.data["spec"] = admitted.spec;
        for object in self.before.get(id).into_iter().chain([&*object]) {
            match id.kind {
                Kind::Cluster => drop(stored::parse::<TracingCluster>(object)?),
                _ => drop(stored::parse::<TracingTenant>(object)?),
            }
        }
        Ok(())
    }

    fn compare_contents(&mut self, head: &Revision, base: &Revision) -> anyhow::Result<()> {
        ensure!(
            head.ignore_files == base.ignore_files,
            "a .sourceignore changes, so Flux may prune objects whose files stay: preview the output of flux build for both revisions"
        );
        for id in head.contents.keys().chain(base.contents.keys()) {
            if head.contents.get(id) == base.contents.get(id) {
                continue;
            }
            if id.kind == Kind::Release {
                bail!("the values of {id} change its TracingCluster: {RENDER_FIRST}");
            }
            self.rewritten.insert(id.clone());
        }
        Ok(())
    }

    fn prune(&mut self, head: &Revision, base: &Revision, usual_tool: Option<Tool>) {
        for (id, former) in &base.manifests {
            // The tools look at the stored object, but reading definitions would need more rights.
            let definition = (id.kind == Kind::Definition).then_some(&former.object);
            let Some(stored) = self.before.get(id).or(definition) else {
                continue;
            };
            let tool = Tool::of(stored).or(usual_tool);
            let is_gone = head.manifests.get(id).is_none_or(|manifest| {
                let is_newly_ignored = manifest.ignored_by.is_some() && manifest.ignored_by != former.ignored_by;
                is_newly_ignored && (tool.is_none() || tool == manifest.ignored_by)
            });
            if is_gone && !gitops::is_guarded(stored, tool) {
                self.deleted.insert(id.clone());
            }
        }
    }
}

/// Whether Kubernetes deletes an object when `deleted` is deleted.
fn goes_with(id: &Id, deleted: &Id) -> bool {
    match deleted.kind {
        Kind::Namespace => id == deleted || id.namespace == deleted.name,
        Kind::Definition => deleted.name == format!("{}s.{}", id.kind.name().to_lowercase(), crds::GROUP),
        _ => id == deleted,
    }
}

/// A new object without labels, annotations or a spec.
fn created(id: &Id, manifest: &DynamicObject) -> DynamicObject {
    DynamicObject {
        types: manifest.types.clone(),
        metadata: ObjectMeta {
            name: Some(id.name.clone()),
            namespace: (id.kind != Kind::Namespace).then(|| id.namespace.clone()),
            // The operator tells tenants apart by their uids.
            uid: Some(id.to_string()),
            ..ObjectMeta::default()
        },
        data: serde_json::json!({}),
    }
}

async fn admit_all<'a>(
    head: &'a Revision,
    stored: &Objects,
    admitter: Admitter<'_>,
) -> anyhow::Result<Vec<(&'a Id, Admitted)>> {
    let resources = head.manifests.iter();
    let resources = resources.filter(|(id, _)| matches!(id.kind, Kind::Cluster | Kind::Tenant));
    let admissions = Vec::from_iter(resources.map(|(id, manifest)| async move {
        let admitted = Box::pin(admitter.admit(id, &manifest.object, stored.get(id))).await;
        anyhow::Ok((id, admitted.with_context(|| format!("{}: {id}", manifest.source))?))
    }));
    stream::iter(admissions).buffered(DRY_RUNS_MAX).try_collect().await
}

fn skipped(
    head: &Revision,
    base: Option<&Revision>,
    admitter: Admitter<'_>,
    admitted: &[(&Id, Admitted)],
    unlisted: &BTreeSet<Kind>,
) -> Vec<String> {
    let mut skipped = Vec::new();
    match admitter {
        Admitter::Local => {
            skipped.push("the API server's dry run, with its webhooks, admission policies and quotas".to_owned())
        }
        Admitter::DryRun(_) => {
            let without = admitted.iter().filter(|(_, admitted)| admitted.lacks_dry_run);
            let names = Vec::from_iter(without.map(|(id, _)| id.to_string())).join(", ");
            let phrase = format!("the dry run of {names}, because a namespace or a kind does not exist yet");
            skipped.extend((!names.is_empty()).then_some(phrase));
        }
    }
    if base.is_none() {
        skipped.push("deleted objects and changed Secrets, which need --base".to_owned());
        let releases = head.contents.keys().filter(|id| id.kind == Kind::Release);
        skipped.extend(releases.map(|id| format!("the values of {id}, which need helm template")));
    }
    let hidden = unlisted.iter().map(|kind| kind.name());
    skipped.extend(hidden.map(|kind| format!("the {kind}s that the files do not name, because you may not list all")));
    skipped
}
