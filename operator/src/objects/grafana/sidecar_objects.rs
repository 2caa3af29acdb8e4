//! The Secrets and ConfigMaps that Grafana's sidecar collects. Pure.
//!
//! **Always holds:** a ConfigMap has no token, and neither has an object in a namespace that the spec no longer names.

use crds::cluster::grafana::SidecarKind;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::core::ObjectMeta;
use serde_json::json;

use super::conflicts::Entry;
use super::{Datasource, Target, naming, provisioning};
use crate::cluster::Cluster;
use crate::names;
use crate::objects::sidecar::{self, DASHBOARD_LABEL, DASHBOARDS, DATASOURCES};
use crate::objects::{ObjectInputs, config_map_of, dashboard, metadata_in, opaque_secret};

/// The data sources in the annotation [`names::CLAIMS`], which is limited in size.
const CLAIMS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct SidecarObjects {
    pub(crate) secrets: Vec<Secret>,
    pub(crate) config_maps: Vec<ConfigMap>,
}

impl SidecarObjects {
    fn add(&mut self, is_secret: bool, metadata: ObjectMeta, key: String, text: String) {
        match is_secret {
            true => self.secrets.push(opaque_secret(metadata, [(key, text)])),
            false => self.config_maps.push(config_map_of(metadata, [(key, text)])),
        }
    }

    pub(super) fn add_datasources(
        &mut self,
        cluster: &Cluster,
        given: &ObjectInputs,
        target: &Target,
        namespace: &str,
    ) {
        let spec = &cluster.spec.grafana.sidecar;
        let is_secret = spec.kind == SidecarKind::Secret;
        let shown = |source: &Datasource| {
            if is_secret {
                source.clone()
            } else {
                source.without_token()
            }
        };
        let sources = Vec::from_iter(target.written().map(shown));
        let reloads = match given.sidecars.reading(cluster, namespace).as_slice() {
            // Grafana's pod is being replaced.
            [] => given.grafanas.written.iter().any(|file| !file.is_pruned),
            readers => readers.iter().any(|sidecar| sidecar.reloads()),
        };
        let files = provisioning::files(cluster, target, &sources, reloads, given.grafanas.observed_at);
        for (number, file) in files.into_iter().enumerate() {
            // A dot cannot be part of another cluster's name.
            let suffix = if number == 0 {
                String::new()
            } else {
                format!(".{number}")
            };
            let stem = format!("{}-{}{suffix}", cluster.namespace, cluster.name);
            let labels = [(spec.label.clone(), spec.label_value.clone())].into();
            let mut metadata = metadata_in(cluster, namespace, format!("{stem}-{DATASOURCES}"), labels);
            if let Some(claims) = claims(cluster, &sources).filter(|_| number == 0) {
                let annotations = metadata.annotations.get_or_insert_default();
                annotations.insert(names::CLAIMS.to_owned(), claims);
            }
            self.add(is_secret, metadata, format!("{stem}.yaml"), file);
        }
    }

    /// Keeps the files that are no longer wanted until their Grafana has deleted its data sources. `namespace` has the wanted ones.
    pub(super) fn add_retired(&mut self, cluster: &Cluster, given: &ObjectInputs, namespace: Option<&str>) {
        let owner = format!("{}/{}", cluster.namespace, cluster.name);
        for file in &given.grafanas.written {
            let readers = given.sidecars.reading(cluster, &file.namespace);
            let has_successor = namespace
                .is_some_and(|new| new == file.namespace || readers.iter().any(|sidecar| sidecar.watches(new)));
            let is_watched = readers.iter().any(|sidecar| sidecar.is_ready && sidecar.reloads());
            if !has_successor && let Some(text) = file.retired(&owner, is_watched, given.grafanas.observed_at) {
                let metadata = metadata_in(cluster, &file.namespace, file.name.clone(), file.labels.clone());
                self.add(file.is_secret, metadata, file.key.clone(), text);
            }
        }
    }

    pub(super) fn add_dashboard(&mut self, cluster: &Cluster, namespace: &str) {
        let dashboards = &cluster.spec.grafana.dashboards;
        let mut labels = dashboards.labels.clone();
        labels.insert(DASHBOARD_LABEL.to_owned(), "1".to_owned());
        let mut metadata = metadata_in(cluster, namespace, sidecar::name(cluster, DASHBOARDS), labels);
        let annotations = metadata.annotations.get_or_insert_default();
        annotations.insert("grafana_folder".to_owned(), dashboards.folder.clone());
        let key = format!("{}-{}.json", cluster.namespace, cluster.name);
        self.add(false, metadata, key, dashboard::json(cluster));
    }
}

/// The data sources with a field that another TracingCluster could want too. That one learns them without reading our Secret.
fn claims(cluster: &Cluster, sources: &[Datasource]) -> Option<String> {
    let owner = format!("{}/{}", cluster.namespace, cluster.name);
    let is_contested = |source: &&Datasource| {
        let has_chosen_uid =
            source.is_the_clusters() && source.uid != super::uid(&cluster.namespace, &cluster.name, None);
        source.is_default || has_chosen_uid || !naming::is_reserved(&owner, &source.name)
    };
    let claims = Vec::from_iter(sources.iter().filter(is_contested).take(CLAIMS_MAX).map(Entry::from));
    (!claims.is_empty()).then(|| json!(claims).to_string())
}
