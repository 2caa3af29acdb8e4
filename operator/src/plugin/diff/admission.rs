//! Checks a resource's manifest as the API server would, by a dry run or against the plugin's own copy of the schema.
//!
//! A manifest's spec replaces the stored one, as it does under GitOps.

use std::sync::LazyLock;

use anyhow::{anyhow, bail};
use crds::admission::{Admission, apply_defaults};
use crds::cluster::autoscaling::AutoscalingMode;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::{Client, Error, ResourceExt as _};
use serde_json::{Value, json};

use super::revision::{Id, Kind};
use super::stored;
use crate::api::add_nulls;
use crate::refusal;

static ADMISSIONS: LazyLock<[Admission; 2]> = LazyLock::new(|| crds::definitions().each_ref().map(Admission::of));
static SPEC_SCHEMAS: LazyLock<[Value; 2]> = LazyLock::new(|| {
    crds::definitions()
        .map(|one| json!(one.spec)["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"].take())
});

fn of_kind<T>([of_clusters, of_tenants]: &[T; 2], kind: Kind) -> &T {
    if kind == Kind::Cluster { of_clusters } else { of_tenants }
}

#[derive(Clone, Copy)]
pub(super) enum Admitter<'a> {
    /// A dry run needs the right to write.
    DryRun(&'a Client),
    Local,
}

/// A spec that the API server would store.
pub(super) struct Admitted {
    pub(super) spec: Value,
    /// Whether the spec has changed, and only the plugin has checked it.
    pub(super) lacks_dry_run: bool,
}

impl Admitter<'_> {
    /// Errors: the reasons for a refusal.
    pub(super) async fn admit(
        self,
        id: &Id,
        manifest: &DynamicObject,
        stored: Option<&DynamicObject>,
    ) -> anyhow::Result<Admitted> {
        let mut spec = manifest.data["spec"].clone();
        // An autoscaler owns this field, so the manifest leaves it out.
        if spec["autoscaling"]["mode"] == json!(AutoscalingMode::External)
            && spec["replicas"].is_null()
            && let Some(replicas) = stored.and_then(|stored| stored.data["spec"].get("replicas"))
        {
            spec["replicas"] = replicas.clone();
        }
        // Most resources of a large repository are unchanged, and need no request.
        let mut defaulted = spec.clone();
        apply_defaults(of_kind(&SPEC_SCHEMAS, id.kind), &mut defaulted);
        if stored.is_some_and(|stored| stored.data["spec"] == defaulted) {
            return Ok(Admitted {
                spec: defaulted,
                lacks_dry_run: false,
            });
        }
        let metadata = json!({
            "name": id.name, "namespace": id.namespace, "labels": manifest.labels(), "annotations": manifest.annotations(),
        });
        let version = manifest.types.as_ref().map(|types| &types.api_version);
        let object = json!({"apiVersion": version, "kind": id.kind.name(), "metadata": metadata, "spec": spec});
        if let Self::DryRun(client) = self {
            match Box::pin(dry_run(client, id, object.clone(), stored)).await {
                Ok(mut object) => {
                    return Ok(Admitted {
                        spec: object.data["spec"].take(),
                        lacks_dry_run: false,
                    });
                }
                // The same sync may create the namespace or install the kind.
                Err(Error::Api(status)) if status.code == 404 && stored.is_none() => {}
                Err(Error::Api(status)) if status.code == 403 => {
                    bail!("{}; without the right to write, pass --read-only", status.message)
                }
                Err(error) => bail!("{}", refusal::message(&error)),
            }
        }
        Ok(Admitted {
            spec: locally(id.kind, object, stored)?,
            lacks_dry_run: true,
        })
    }
}

async fn dry_run(
    client: &Client,
    id: &Id,
    mut object: Value,
    stored: Option<&DynamicObject>,
) -> Result<DynamicObject, Error> {
    let params = PatchParams::apply("kubectl-tracing").dry_run().validation_strict();
    let patch = match stored {
        None => Patch::Apply(object),
        Some(stored) => {
            add_nulls(&mut object["spec"], &stored.data["spec"]);
            Patch::Merge(object)
        }
    };
    let api = stored::api(client, id.kind, &id.namespace);
    api.patch(&id.name, &params, &patch).await
}

fn locally(kind: Kind, mut object: Value, stored: Option<&DynamicObject>) -> anyhow::Result<Value> {
    let schema = of_kind(&ADMISSIONS, kind);
    let stored = stored.map(|stored| json!(stored));
    // Some rules depend on the status, which an update of the spec keeps.
    if let Some(status) = stored.as_ref().and_then(|stored| stored.get("status")) {
        object["status"] = status.clone();
    }
    let mut refusals = match schema.admit(object.clone(), stored.as_ref()) {
        Ok(mut admitted) => return Ok(admitted["spec"].take()),
        Err(refusals) => refusals,
    };
    // The API server tolerates the faults that the stored object has already.
    let tolerated = stored.and_then(|stored| schema.admit(stored.clone(), Some(&stored)).err());
    refusals.retain(|refusal| !tolerated.iter().flatten().any(|known| known == refusal));
    match refusals.is_empty() {
        true => Ok(object["spec"].take()),
        false => Err(anyhow!(
            Vec::from_iter(refusals.iter().map(ToString::to_string)).join("; ")
        )),
    }
}
