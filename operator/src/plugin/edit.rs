//! The commands that change one field or annotation, on which the operator then acts.

use anyhow::bail;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, Patch};
use serde_json::json;

use super::session::{Session, patch_params};
use crate::names;

impl Session {
    /// Sets a cluster's retention, or shows it.
    pub async fn retention(&self, cluster: &str, period: Option<String>) -> anyhow::Result<String> {
        if let Some(period) = period {
            self.patch(cluster, json!({"spec": {"retention": {"default": period}}}))
                .await?;
            return Ok(format!(
                "spans of {cluster} are kept for {period}; nodes apply this within a minute\n"
            ));
        }
        let effective = self.get(cluster).await?.status.and_then(|status| status.effective);
        let retention = effective
            .and_then(|effective| effective.retention)
            .unwrap_or_else(|| "unknown".to_owned());
        self.render(&json!({"retention": retention}), || format!("{retention}\n"))
    }

    pub async fn drain(&self, cluster: &str, pod: &str) -> anyhow::Result<String> {
        let pods = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        let found = pods.get(pod).await?;
        let label = |key: &str| found.labels().get(key).map(String::as_str);
        if label(names::CLUSTER) != Some(cluster) || label(names::COMPONENT) != Some(names::STORAGE) {
            bail!("{pod} is no node of {cluster}");
        }
        let patch = json!({"metadata": {"annotations": {names::RETIRE: "true"}}});
        pods.patch(pod, &patch_params(), &Patch::Merge(&patch)).await?;
        Ok(format!(
            "{pod} is removed by the next scale-down: lower spec.replicas\n"
        ))
    }

    pub async fn restart(&self, cluster: &str) -> anyhow::Result<String> {
        let now = jiff::Timestamp::now().to_string();
        self.annotate(cluster, names::RESTART, Some(now)).await?;
        Ok(format!("every node of {cluster} is restarted, one by one\n"))
    }

    pub async fn pause(&self, cluster: &str) -> anyhow::Result<String> {
        self.annotate(cluster, names::PAUSED, Some("true".to_owned())).await?;
        Ok(format!("{cluster} is paused\n"))
    }

    pub async fn resume(&self, cluster: &str) -> anyhow::Result<String> {
        self.annotate(cluster, names::PAUSED, None).await?;
        if self.get(cluster).await?.spec.paused {
            bail!("{cluster} stays paused by its spec: set spec.paused to false");
        }
        Ok(format!("{cluster} is resumed\n"))
    }

    pub async fn hibernate(&self, cluster: &str) -> anyhow::Result<String> {
        self.patch(cluster, json!({"spec": {"hibernated": true}})).await?;
        Ok(format!(
            "the nodes of {cluster} stop; volumes and bucket stay until kubectl tracing wake {cluster}\n"
        ))
    }

    pub async fn wake(&self, cluster: &str) -> anyhow::Result<String> {
        self.patch(cluster, json!({"spec": {"hibernated": false}})).await?;
        Ok(format!("the nodes of {cluster} start\n"))
    }
}
