//! `kubectl tracing diff`: previews the resources in manifests against those that run.
//!
//! The API server fills in the defaults and checks its rules in a dry run, so nothing is written. A manifest's spec replaces
//! the stored one, as it does under GitOps.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, ensure};
use crds::cluster::autoscaling::AutoscalingMode;
use crds::{TracingCluster, TracingTenant};
use k8s_openapi::NamespaceResourceScope;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::session::Session;
use crate::api::add_nulls;
use crate::observe;
use crate::observe::lookup::{tenants_of, with_namespace_labels};
use crate::preview::{Preview, Resources, preview};
use crate::refusal;

/// The exit status of a destructive edit. An error has 1, and a wrong argument 2.
const DESTRUCTIVE: u8 = 3;

/// The edited resources of one cluster.
#[derive(Default)]
struct Edit {
    cluster: Option<TracingCluster>,
    tenants: Vec<TracingTenant>,
}

impl Session {
    pub async fn diff(&self, files: &[PathBuf]) -> anyhow::Result<(String, ExitCode)> {
        let previews = Box::pin(run(&self.client, &self.namespace, files)).await?;
        let status = match previews.values().any(Preview::is_destructive) {
            true => DESTRUCTIVE.into(),
            false => ExitCode::SUCCESS,
        };
        Ok((self.render(&previews, || text(&previews))?, status))
    }
}

/// The preview of each cluster that the manifests concern, by `namespace/name`. `namespace` is for those that name none.
async fn run(client: &Client, namespace: &str, paths: &[PathBuf]) -> anyhow::Result<BTreeMap<String, Preview>> {
    let mut edits = BTreeMap::<(String, String), Edit>::new();
    for manifest in manifests(paths)? {
        let namespace = manifest["metadata"]["namespace"]
            .as_str()
            .unwrap_or(namespace)
            .to_owned();
        if manifest["kind"] == "TracingCluster" {
            let cluster: TracingCluster = Box::pin(dry_run(client, &namespace, &manifest)).await?;
            let edit = edits.entry((namespace, cluster.name_any())).or_default();
            edit.cluster = Some(cluster);
        } else if manifest["kind"] == "TracingTenant" {
            let tenant: TracingTenant = Box::pin(dry_run(client, &namespace, &manifest)).await?;
            let cluster = tenant.spec.cluster_ref.clone();
            let edit = edits
                .entry((cluster.namespace.unwrap_or(namespace), cluster.name))
                .or_default();
            edit.tenants.push(tenant);
        }
    }
    ensure!(
        !edits.is_empty(),
        "the files have no TracingCluster and no TracingTenant"
    );
    let mut previews = BTreeMap::new();
    for ((namespace, name), edit) in edits {
        let found = Box::pin(of_cluster(client, &namespace, &name, edit)).await;
        let id = format!("{namespace}/{name}");
        previews.insert(id.clone(), found.with_context(|| format!("TracingCluster {id}"))?);
    }
    Ok(previews)
}

/// The documents of files, of the YAML and JSON files in folders, and of standard input for `-`.
fn manifests(paths: &[PathBuf]) -> anyhow::Result<Vec<Value>> {
    let mut all = Vec::new();
    for path in paths {
        if path.is_dir() {
            let mut files = path
                .read_dir()?
                .map(|entry| Ok(entry?.path()))
                .collect::<std::io::Result<Vec<_>>>()?;
            files.retain(|file| {
                file.extension()
                    .is_some_and(|end| end == "yaml" || end == "yml" || end == "json")
            });
            files.sort();
            all.extend(manifests(&files)?);
            continue;
        }
        let text = settings::read_text(if path == "-" { Path::new("/dev/stdin") } else { path })?;
        // The snippet of an error could quote a Secret.
        let documents: Vec<Value> = serde_saphyr::from_multiple(&text)
            .map_err(|error| anyhow!("{}: {}", path.display(), error.without_snippet()))?;
        for document in documents {
            match document["items"].as_array() {
                Some(items) => all.extend(items.iter().cloned()),
                None => all.push(document),
            }
        }
    }
    Ok(all)
}

/// The resource as the API server would store it.
async fn dry_run<K>(client: &Client, namespace: &str, manifest: &Value) -> anyhow::Result<K>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + std::fmt::Debug
        + DeserializeOwned
        + Serialize,
{
    let name = manifest["metadata"]["name"]
        .as_str()
        .context("a manifest has no metadata.name")?;
    let api = Api::<K>::namespaced(client.clone(), namespace);
    let params = PatchParams::apply("kubectl-tracing").dry_run().validation_strict();
    let stored = match api.get_opt(name).await? {
        None => api.patch(name, &params, &Patch::Apply(manifest)).await,
        Some(stored) => {
            let (mut spec, stored) = (manifest["spec"].clone(), json!(stored));
            let mut former = stored["spec"].clone();
            // An autoscaler owns this field, so the manifest leaves it out.
            if spec["autoscaling"]["mode"] == json!(AutoscalingMode::External) {
                former.as_object_mut().and_then(|former| former.remove("replicas"));
            }
            add_nulls(&mut spec, &former);
            let annotations = manifest["metadata"]["annotations"]
                .as_object()
                .cloned()
                .unwrap_or_default();
            let patch = json!({"metadata": {"annotations": annotations}, "spec": spec});
            api.patch(name, &params, &Patch::Merge(patch)).await
        }
    };
    stored.map_err(|error| anyhow!("{} {namespace}/{name}: {}", K::kind(&()), refusal::message(&error)))
}

async fn of_cluster(client: &Client, namespace: &str, name: &str, edit: Edit) -> anyhow::Result<Preview> {
    let stored = Api::<TracingCluster>::namespaced(client.clone(), namespace)
        .get_opt(name)
        .await?;
    let cluster = edit
        .cluster
        .or(stored.clone())
        .context("neither the files nor Kubernetes have it")?;
    let current_tenants = tenants_of(client, name, namespace).await?;
    let id = |tenant: &TracingTenant| (tenant.namespace(), tenant.name_any());
    let mut tenants = current_tenants.clone();
    tenants.retain(|tenant| edit.tenants.iter().all(|edited| id(edited) != id(tenant)));
    tenants.extend(edit.tenants);
    let edited = Resources {
        tenants: with_namespace_labels(client, namespace, tenants).await?,
        cluster,
    };
    let current = match stored {
        Some(cluster) => Resources {
            tenants: with_namespace_labels(client, namespace, current_tenants).await?,
            cluster,
        },
        None => edited.clone(),
    };
    let observed = observe::for_preview(client, &current.cluster).await?;
    preview(&current, &edited, &observed).map_err(|problems| {
        let problems = Vec::from_iter(problems.iter().map(ToString::to_string));
        anyhow!("the operator would not apply this: {}", problems.join("; "))
    })
}

/// One paragraph for each cluster.
fn text(previews: &BTreeMap<String, Preview>) -> String {
    let mut text = String::new();
    for (cluster, preview) in previews {
        let added = Vec::from_iter((preview.added_nodes > 0).then(|| preview.added_nodes.to_string()));
        let joined = |names: &[String]| Vec::from_iter((!names.is_empty()).then(|| names.join(", ")));
        let effects = [
            ("nodes added", added),
            ("pods restarted", joined(&preview.restarted_pods)),
            ("pods removed", joined(&preview.removed_pods)),
            ("scanners", preview.scanners.clone()),
            ("volumes replaced", joined(&preview.replaced_claims)),
            ("volumes deleted", joined(&preview.deleted_claims)),
            ("access ends", preview.ended_access.clone()),
            ("data deleted", preview.deleted_data.clone()),
            ("note", preview.notes.clone()),
        ];
        let verdict = match preview.is_destructive() {
            true => "destructive",
            false if preview.restarted_pods.is_empty() && preview.scanners.is_empty() => {
                "no pod restarts, and nothing is destroyed"
            }
            false => "nothing is destroyed",
        };
        let _ = writeln!(text, "{cluster}: {verdict}");
        for (label, lines) in effects {
            for line in lines {
                let _ = writeln!(text, "  {label:<16}  {line}");
            }
        }
    }
    text
}
