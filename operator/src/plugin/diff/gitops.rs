//! The rules by which Flux, Argo CD and Helm prune objects and merge their metadata. Pure.
//!
//! **Always holds:** where the tool is not known, a label counts as removed if any way of applying files would remove it.

use std::collections::BTreeMap;

use crds::protective::LAST_APPLIED;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use serde_json::Value;

const ARGO_CD_OPTIONS: &str = "argocd.argoproj.io/sync-options";
/// The field managers under which the tools and `kubectl apply` write.
const APPLIERS: [&str; 7] = [
    "argocd-controller",
    "before-first-apply",
    "helm",
    "helm-controller",
    "kubectl",
    "kubectl-client-side-apply",
    "kustomize-controller",
];

/// A tool that applies the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tool {
    Flux,
    ArgoCd,
    Helm,
}

impl Tool {
    /// The tool that has marked a stored object as its own.
    pub(super) fn of(object: &DynamicObject) -> Option<Self> {
        let is_written_by = |name: &str| {
            let mut managers = object.managed_fields().iter();
            managers.any(|entry| entry.manager.as_deref() == Some(name))
        };
        if object.labels().contains_key("kustomize.toolkit.fluxcd.io/name") {
            Some(Self::Flux)
        } else if object.annotations().contains_key("argocd.argoproj.io/tracking-id")
            || is_written_by("argocd-controller")
        {
            Some(Self::ArgoCd)
        } else {
            let is_released = object.annotations().contains_key("meta.helm.sh/release-name");
            is_released.then_some(Self::Helm)
        }
    }
}

/// Whether the tool keeps an object whose manifest is gone. Without a known tool, the user's choice of annotation names it.
pub(super) fn is_guarded(object: &DynamicObject, tool: Option<Tool>) -> bool {
    let has = |key: &str, value: &str| {
        let mut found = [object.annotations(), object.labels()]
            .into_iter()
            .filter_map(|map| map.get(key));
        found.any(|found| found.eq_ignore_ascii_case(value))
    };
    let from_flux = has("kustomize.toolkit.fluxcd.io/prune", "disabled")
        || has("kustomize.toolkit.fluxcd.io/reconcile", "disabled")
        || has("kustomize.toolkit.fluxcd.io/ssa", "Ignore");
    let from_argo_cd = has_sync_option(object, "Prune=false");
    match tool {
        Some(Tool::Flux) => from_flux,
        Some(Tool::ArgoCd) => from_argo_cd,
        Some(Tool::Helm) => has("helm.sh/resource-policy", "keep"),
        None => from_flux || from_argo_cd,
    }
}

/// Whether Argo CD deletes the object at each sync, before it creates it again.
pub(super) fn is_recreated(manifest: &DynamicObject) -> bool {
    let hook = manifest.annotations().get("argocd.argoproj.io/hook");
    hook.is_some_and(|hook| hook != "Skip")
        || (has_sync_option(manifest, "Force=true") && has_sync_option(manifest, "Replace=true"))
}

fn has_sync_option(object: &DynamicObject, option: &str) -> bool {
    let options = object.annotations().get(ARGO_CD_OPTIONS);
    options.is_some_and(|options| options.split(',').any(|found| found.trim() == option))
}

/// Gives a stored object the labels and annotations that it has once `manifest` is applied. `former` is the manifest in the base
/// revision.
pub(super) fn merge_metadata(
    stored: &mut DynamicObject,
    manifest: &DynamicObject,
    former: Option<&DynamicObject>,
    tool: Option<Tool>,
) {
    type Entries = fn(&DynamicObject) -> &BTreeMap<String, String>;
    let merged = |section: &str, entries: Entries| {
        let mut merged = entries(stored).clone();
        merged.retain(|key, _| {
            let was_written = former.map(|former| entries(former).contains_key(key));
            is_added_by_tool(key) || !(was_written == Some(true) || is_applied(stored, section, key, was_written, tool))
        });
        merged.extend(entries(manifest).clone());
        Some(merged)
    };
    let labels = merged("labels", |object| object.labels());
    let annotations = merged("annotations", |object| object.annotations());
    stored.metadata.labels = labels;
    stored.metadata.annotations = annotations;
    // The operator would find the mistakes of the former manifest in it.
    stored.annotations_mut().remove(LAST_APPLIED);
}

/// The tools add these keys to every manifest that they apply.
fn is_added_by_tool(key: &str) -> bool {
    [
        "argocd.argoproj.io/tracking-id",
        "kustomize.toolkit.fluxcd.io/name",
        "kustomize.toolkit.fluxcd.io/namespace",
        "meta.helm.sh/release-name",
        "meta.helm.sh/release-namespace",
    ]
    .contains(&key)
}

/// Whether a label or annotation is removed if the manifest lacks it, because the tool that applies the manifest owns it.
fn is_applied(stored: &DynamicObject, section: &str, key: &str, was_written: Option<bool>, tool: Option<Tool>) -> bool {
    let last_applied = stored.annotations().get(LAST_APPLIED);
    let last_applied = last_applied.and_then(|text| serde_json::from_str::<Value>(text).ok());
    if last_applied.is_some_and(|manifest| !manifest["metadata"][section][key].is_null()) {
        return true;
    }
    let mut owners = stored.managed_fields().iter().filter(|entry| {
        let fields = entry.fields_v1.as_ref();
        fields.is_some_and(|fields| !fields.0["f:metadata"][format!("f:{section}")][format!("f:{key}")].is_null())
    });
    let is_removed_by_owner = owners.any(|entry| {
        let manager = entry.manager.as_deref().unwrap_or_default();
        // Flux also takes back what `kubectl label` and `kubectl edit` have written.
        APPLIERS.contains(&manager)
            || (tool == Some(Tool::Flux) && manager.starts_with("kubectl"))
            || (was_written.is_none() && entry.operation.as_deref() == Some("Apply"))
    });
    is_removed_by_owner || stored.managed_fields().is_empty()
}
