//! `kubectl tracing restore`: rebuilds a cluster from its bucket, or creates a second one from copies of its blocks.

use anyhow::bail;
use crds::{ConditionType, TracingCluster};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject, PostParams};

use super::copy::{self, CopyOptions};
use super::flush_wait;
use super::session::{FIELD_MANAGER, Session};
use crate::names;

impl Session {
    /// Approves a rebuild from the bucket, if the cluster is waiting for that.
    pub async fn restore(&self, name: &str, without_root: bool, force: bool) -> anyhow::Result<String> {
        let cluster = self.get(name).await?;
        let status = cluster.status.clone().unwrap_or_default();
        let stalled = ConditionType::Stalled.find(&status.conditions);
        let reason = stalled.map_or("", |stalled| stalled.reason.as_str());
        if let Some(stalled) = stalled.filter(|_| reason == "PrefixInUse" && !force) {
            bail!("{}", stalled.message);
        }
        if !["VolumesLost", "CatalogDamaged", "PrefixInUse"].contains(&reason) {
            bail!(
                "{name} does not wait to be restored: that is for a cluster whose volumes are all lost, and then condition Stalled says \
                 VolumesLost. To restore its blocks into another cluster beside it: kubectl tracing restore {name} --as NAME"
            );
        }
        let founder = names::founder(name, &cluster.spec.topology.zones);
        let claims = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), &self.namespace);
        let claim = claims.get(&names::claim(&founder)).await?;
        let rest = if without_root { names::REBUILD_WITHOUT_ROOT } else { "" };
        let force = if force { names::REBUILD_FORCE } else { "" };
        let value = format!("{}{rest}{force}", claim.uid().unwrap_or_default());
        self.annotate(name, names::REBUILD, Some(value)).await?;
        Ok(format!(
            "{name} is being rebuilt from its bucket: kubectl wait trc/{name} --for=condition=Ready --timeout=10m\n"
        ))
    }

    /// Creates a cluster that starts with copies of the blocks of `source`.
    pub async fn restore_as(
        &self,
        source: &str,
        name: &str,
        options: &CopyOptions,
        no_wait: bool,
    ) -> anyhow::Result<String> {
        let cluster = self.get(source).await?;
        let copy = copy::restored_copy(&cluster, name, options).map_err(anyhow::Error::msg)?;
        let notes = copy::notes(&copy);
        let wait = format!("kubectl wait trc/{name} --for=condition=Restored --timeout=1h");
        let copy = serde_json::from_value(copy::written(&copy))?;
        let kind = ApiResource::erase::<TracingCluster>(&());
        let clusters = Api::<DynamicObject>::namespaced_with(self.client.clone(), &self.namespace, &kind);
        // A taken name or a missing permission should fail before the wait.
        let params = |dry_run| PostParams {
            dry_run,
            field_manager: Some(FIELD_MANAGER.to_owned()),
        };
        clusters.create(&params(true), &copy).await?;
        if options.snapshot.is_some() {
            clusters.create(&params(false), &copy).await?;
            return Ok(format!(
                "{name} restores the backup of {source} and starts: {wait}\n{notes}"
            ));
        }

        let skipped = no_wait.then(|| "--no-wait was given".to_owned());
        let mut problem = flush_wait::obstacle(&cluster).or(skipped);
        if problem.is_none() {
            let seconds = flush_wait::duration(&cluster).as_secs();
            eprintln!(
                "waiting {seconds} s for {source} to flush its recent spans to the bucket (--no-wait skips this)"
            );
            problem = flush_wait::wait(&cluster, async || self.get(source).await).await?;
        }
        clusters.create(&params(false), &copy).await?;
        Ok(format!(
            "{name} copies the blocks of {source} and starts: {wait}\n{notes}{}",
            flush_wait::summary(source, problem.as_deref())
        ))
    }
}
