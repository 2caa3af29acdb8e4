//! The state of one run of `kubectl tracing`: its client, namespace and output format. Each command is a method of
//! [`Session`], in the module of its subject.

use anyhow::Context as _;
use crds::TracingCluster;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde::Serialize;
use serde_json::{Value, json};

use super::kubeconfig::KubeFlags;

/// Owns the fields that the plugin writes, and is named in a conflict of server-side apply.
pub(super) const FIELD_MANAGER: &str = "kubectl-tracing";

pub(super) fn patch_params() -> PatchParams {
    PatchParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PatchParams::default()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    Table,
    Json,
}

pub struct Session {
    pub(super) client: Client,
    pub(super) clusters: Api<TracingCluster>,
    pub(super) namespace: String,
    /// False if the namespace is that of the context.
    pub(super) is_namespace_given: bool,
    output: Output,
    pub(super) kube: KubeFlags,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("namespace", &self.namespace)
            .finish_non_exhaustive()
    }
}

impl Session {
    /// Without `namespace`, the session has that of the kubeconfig's context.
    pub async fn new(kube: KubeFlags, namespace: Option<String>, output: Output) -> anyhow::Result<Self> {
        let client = kube
            .config()
            .await
            .and_then(|config| Ok(Client::try_from(config)?))
            .context("cannot configure the Kubernetes client; check the kubeconfig and its context")?;
        let is_namespace_given = namespace.is_some();
        let namespace = namespace.unwrap_or_else(|| client.default_namespace().to_owned());
        Ok(Self {
            clusters: Api::namespaced(client.clone(), &namespace),
            client,
            namespace,
            is_namespace_given,
            output,
            kube,
        })
    }

    pub(super) fn render(&self, value: &impl Serialize, table: impl FnOnce() -> String) -> anyhow::Result<String> {
        Ok(match self.output {
            Output::Table => table(),
            Output::Json => serde_json::to_string_pretty(value)? + "\n",
        })
    }

    pub(super) async fn get(&self, name: &str) -> anyhow::Result<TracingCluster> {
        let found = self.clusters.get_opt(name).await?;
        found.with_context(|| format!("there is no TracingCluster {name} in {}: try -n", self.namespace))
    }

    pub(super) async fn patch(&self, name: &str, patch: Value) -> anyhow::Result<()> {
        self.clusters
            .patch(name, &patch_params(), &Patch::Merge(&patch))
            .await?;
        if let Some(spec) = patch.get("spec") {
            eprintln!(
                "If {name} is applied from Git, set spec: {spec} there too. Otherwise Argo CD or Flux reverts this, and kubectl \
                 apply --server-side reports a conflict with {FIELD_MANAGER} until it is run with --force-conflicts."
            );
        }
        Ok(())
    }

    pub(super) async fn annotate(&self, name: &str, key: &str, value: Option<String>) -> anyhow::Result<()> {
        self.patch(name, json!({"metadata": {"annotations": {key: value}}}))
            .await
    }
}
