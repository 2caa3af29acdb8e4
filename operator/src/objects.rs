//! Builds the desired Kubernetes objects of a cluster.
//!
//! Owns [`Objects`] and [`build`], a pure function of the validated cluster and [`ObjectInputs`]; golden files show its
//! output. **Always holds:** every object carries our labels and (inside the cluster's namespace) an owner reference,
//! so that a list by label finds it and the garbage collector deletes it; no object contains a private key, and only
//! Secrets contain tokens or remote-write credentials; lists that are merged by key have their keys written out,
//! protocol included. Not here: applying the objects, the CA's Secrets (`apply::ca`), and anything that depends on the
//! nodes' state.

pub(crate) mod account;
mod bucket_access;
mod changes;
pub mod client_tls;
mod config_map;
pub mod copy;
mod dashboard;
pub mod delivery;
pub mod endpoint;
pub mod grafana;
mod job;
pub(crate) mod kinds;
mod monitoring;
mod overlay;
mod placement;
mod pod;
mod pod_parts;
mod policy;
pub mod prometheus;
pub mod purge;
mod route;
pub mod scanners;
mod service;
pub mod sidecar;
mod span_metrics;
mod stateful_set;
mod tenant_scrape;
pub mod token;
pub mod trust;

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::observability::When;
use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::core::{DynamicObject, ObjectMeta};
use serde_json::{Value, json};
use settings::AccessSettings;

use crate::cluster::{Cluster, owner};
use crate::names;
use crate::objects::client_tls::ClientCa;
use crate::objects::delivery::Delivery;
use crate::objects::endpoint::StorePods;
use crate::objects::grafana::inventory::{Grafanas, Inventory};
use crate::objects::prometheus::{Prometheuses, Selection};
use crate::objects::scanners::{ScannerInputs, ScannerObjects};
use crate::objects::sidecar::Sidecars;
use crate::objects::token::SecretData;
use crate::objects::trust::Trust;
use crate::token::Token;

pub(crate) use config_map::FILE as SETTINGS_FILE;
pub use overlay::IgnoredPaths;
pub(crate) use pod::{
    STOP_TIMEOUT, client_secret_file, issuer_ca_file, pod_spec, restart_grace_seconds, service_account_keys, tls_secret,
};
pub(crate) use policy::dns_names;
pub use policy::{Evictions, disruption_budget};
pub use stateful_set::ClaimTemplate;

/// The optional third-party kinds that the API server serves, as `group/version/Kind`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiscoveredKinds(pub BTreeSet<&'static str>);

impl DiscoveredKinds {
    pub const SERVICE_MONITOR: &'static str = "monitoring.coreos.com/v1/ServiceMonitor";
    pub const POD_MONITOR: &'static str = "monitoring.coreos.com/v1/PodMonitor";
    pub const PROMETHEUS_RULE: &'static str = "monitoring.coreos.com/v1/PrometheusRule";
    pub const GRAFANA_DATASOURCE: &'static str = "grafana.integreatly.org/v1beta1/GrafanaDatasource";
    pub const GRAFANA_DASHBOARD: &'static str = "grafana.integreatly.org/v1beta1/GrafanaDashboard";
    pub const HTTP_ROUTE: &'static str = "gateway.networking.k8s.io/v1/HTTPRoute";
    pub const GRPC_ROUTE: &'static str = "gateway.networking.k8s.io/v1/GRPCRoute";
    pub const CERTIFICATE: &'static str = "cert-manager.io/v1/Certificate";
    pub const ROUTE: &'static str = "route.openshift.io/v1/Route";

    pub const ALL: [&'static str; 9] = [
        Self::SERVICE_MONITOR,
        Self::POD_MONITOR,
        Self::PROMETHEUS_RULE,
        Self::GRAFANA_DATASOURCE,
        Self::GRAFANA_DASHBOARD,
        Self::HTTP_ROUTE,
        Self::GRPC_ROUTE,
        Self::CERTIFICATE,
        Self::ROUTE,
    ];

    pub fn has(&self, kind: &str) -> bool {
        self.0.contains(kind)
    }
}

/// A rebuild that the spec or an annotation approves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rebuild {
    /// Ignore the catalog checkpoint in the bucket.
    pub without_root: bool,
    /// Take the prefix even from a running cluster.
    pub force: bool,
    /// The spec approves it, so nobody has checked that the former nodes are gone.
    pub unattended: bool,
}

/// Inputs of the objects besides the resource.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ObjectInputs {
    /// The replica count of each group, in the order of the cluster's groups. Operations change it, so it may differ
    /// from the spec.
    pub pods: Vec<u32>,
    /// Size in the claim template of each StatefulSet that exists: a template cannot be changed in place.
    pub templates: BTreeMap<String, Quantity>,
    /// The rest of those claim templates.
    pub claim_templates: BTreeMap<String, ClaimTemplate>,
    /// Some machine has the label of `spec.topology.zoneKey`.
    pub has_zones: bool,
    pub served: DiscoveredKinds,
    pub sidecars: Sidecars,
    pub grafanas: Grafanas,
    pub prometheuses: Prometheuses,
    pub trust: Trust,
    /// The other namespaces that get the cluster's write token and its CA.
    pub sender_namespaces: Vec<String>,
    /// The Secrets with that token by name, once it exists.
    pub for_senders: BTreeMap<String, SecretData>,
    /// The value of the restart annotation for the pod template.
    pub restarted_at: Option<String>,
    /// The object store's own pods, as far as known.
    pub store: StorePods,
    /// The nodes' access settings.
    pub access: Option<AccessSettings>,
    /// Set if the founder may rebuild the cluster from its bucket.
    pub rebuild: Option<Rebuild>,
    /// Published tokens, by `namespace/name` of their Secrets.
    pub tokens: BTreeMap<String, Token>,
    /// Ports of remote-write receivers and token issuers, with their pods if known.
    pub receivers: Vec<(i32, StorePods)>,
    /// The CA that clients must trust; `None` while any pod serves only plaintext.
    pub client_ca: Option<ClientCa>,
    /// Public keys of the ServiceAccount token issuer, if a grant admits ServiceAccounts.
    pub service_account_keys: Option<String>,
    /// `None` unless the pool of scanners runs.
    pub scanners: Option<ScannerInputs>,
}

/// The desired objects.
#[derive(Debug, Clone, PartialEq)]
pub struct Objects {
    pub service_account: Option<ServiceAccount>,
    /// The nodes' settings first, then the ConfigMaps for Grafana's sidecar, then those with the CA for clients.
    pub config_maps: Vec<ConfigMap>,
    /// Headers and provisioning files for Grafana (with read tokens), tokens for Prometheus and for senders, and
    /// remote-write credentials. The store's credentials and the nodes' certificates are not among them.
    pub secrets: Vec<Secret>,
    pub services: Vec<Service>,
    pub disruption_budget: Option<PodDisruptionBudget>,
    pub network_policy: Option<NetworkPolicy>,
    pub stateful_sets: Vec<StatefulSet>,
    pub scanners: Option<Box<ScannerObjects>>,
    pub ingress: Option<Ingress>,
    /// Objects of optional third-party kinds.
    pub foreign: Vec<DynamicObject>,
    /// Hash of the pod template of each group; a pod that carries another one is out of date.
    pub pod_hashes: BTreeMap<String, String>,
    /// The parts of the pod overlay that were ignored.
    pub ignored: IgnoredPaths,
    /// Kinds that the spec requires (`Always`) and the API server does not serve.
    pub missing: Vec<&'static str>,
    /// The desired data sources, regardless of any Grafana.
    pub datasources: Vec<grafana::Datasource>,
    /// The data sources as each way of provisioning writes them.
    pub grafanas: Vec<grafana::Target>,
    /// Whether Grafana's sidecar reads them; `None` if no sidecar is wanted or known.
    pub sidecar: Option<Delivery>,
    pub prometheus: Selection,
}

pub fn build(cluster: &Cluster, given: &ObjectInputs) -> Objects {
    let mut optional = OptionalObjects::new(&given.served);
    route::gateway(cluster, &mut optional);
    route::openshift(cluster, &mut optional);
    monitoring::build(cluster, given, &mut optional);
    let grafanas = grafana::targets::all(cluster, given);
    let for_grafana = grafana::build(cluster, &grafanas, given, &mut optional);
    let mut secrets = for_grafana.secrets;
    secrets.extend(span_metrics::secret(cluster));
    secrets.extend(token::for_senders(cluster, given));
    span_metrics::monitor(cluster, given, &mut secrets, &mut optional);
    changes::monitor(cluster, given, &mut secrets, &mut optional);
    let prometheus = given.prometheuses.select(cluster, &given.trust, &mut optional);
    policy::certificate(cluster, &mut optional);
    client_tls::certificate(cluster, &mut optional);
    let scanners = scanners::build(cluster, given, &mut optional);
    let mut ignored = IgnoredPaths::default();
    let mut pod_hashes = BTreeMap::new();
    let mut stateful_sets = Vec::new();
    for (index, group) in cluster.groups.iter().enumerate() {
        let pods = given.pods.get(index).copied().unwrap_or_default();
        let (set, hash, left_out) = stateful_set::build(cluster, group, pods, given);
        ignored = left_out;
        pod_hashes.insert(group.name.clone(), hash);
        stateful_sets.push(set);
    }
    Objects {
        service_account: account::build(cluster),
        config_maps: std::iter::once(config_map::build(cluster, given, &grafanas))
            .chain(for_grafana.config_maps)
            .chain(client_tls::ca_maps(cluster, given))
            .collect(),
        secrets,
        services: service::build(cluster),
        disruption_budget: disruption_budget(cluster, given, &Evictions::OneAtATime),
        network_policy: policy::network_policy(cluster, given),
        stateful_sets,
        scanners,
        ingress: route::ingress(cluster),
        foreign: optional.objects,
        pod_hashes,
        ignored,
        missing: optional.missing,
        datasources: grafana::datasources::wanted(cluster, given, &Inventory::unseen(""), &given.tokens),
        grafanas,
        sidecar: given.sidecars.delivery(cluster, &given.trust),
        prometheus,
    }
}

/// Collects the objects of optional third-party kinds, which have no Rust types here.
struct OptionalObjects<'a> {
    served: &'a DiscoveredKinds,
    objects: Vec<DynamicObject>,
    missing: Vec<&'static str>,
}

impl<'a> OptionalObjects<'a> {
    fn new(served: &'a DiscoveredKinds) -> Self {
        Self {
            served,
            objects: Vec::new(),
            missing: Vec::new(),
        }
    }

    /// Whether to create an object of this kind. Records the kind as missing if it is required and not served.
    fn wants(&mut self, when: When, kind: &'static str) -> bool {
        let is_served = self.served.has(kind);
        if when == When::Always && !is_served {
            self.missing.push(kind);
        }
        when != When::Never && is_served
    }

    fn add(&mut self, kind: &str, metadata: ObjectMeta, spec: Value) {
        self.objects.push(DynamicObject {
            types: Some(kinds::type_meta(kind)),
            metadata,
            data: json!({ "spec": spec }),
        });
    }
}

/// Metadata of an object in the cluster's namespace.
fn metadata(cluster: &Cluster, name: impl Into<String>) -> ObjectMeta {
    ObjectMeta {
        name: Some(name.into()),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(names::labels(&cluster.name)),
        owner_references: Some(vec![owner(cluster)]),
        ..ObjectMeta::default()
    }
}

/// [`metadata`] with further labels.
fn labelled(cluster: &Cluster, name: impl Into<String>, labels: &BTreeMap<String, String>) -> ObjectMeta {
    let mut metadata = metadata(cluster, name);
    metadata.labels.get_or_insert_default().extend(labels.clone());
    metadata
}

/// Metadata of an object in any namespace. In another one it has no owner reference, and is found by its labels.
fn metadata_in(cluster: &Cluster, namespace: &str, name: String, labels: BTreeMap<String, String>) -> ObjectMeta {
    let mut all = names::labels(&cluster.name);
    all.insert(names::NAMESPACE.to_owned(), cluster.namespace.clone());
    all.extend(labels);
    ObjectMeta {
        name: Some(name),
        owner_references: (namespace == cluster.namespace).then(|| vec![owner(cluster)]),
        annotations: (namespace != cluster.namespace).then(names::unpruned),
        namespace: Some(namespace.to_owned()),
        labels: Some(all),
        ..ObjectMeta::default()
    }
}

/// Metadata of a Secret that outlives the resource, and so has no owner (`apply::kept_secrets`).
pub(crate) fn kept_metadata(cluster: &Cluster, name: String) -> ObjectMeta {
    let mut kept = ObjectMeta {
        labels: Some(names::kept_labels(&cluster.name)),
        annotations: Some(names::unpruned()),
        owner_references: None,
        ..metadata(cluster, name)
    };
    add_common_metadata(&mut kept, cluster);
    kept
}

/// Adds `spec.commonMetadata` to an object that is otherwise complete; the object's own keys keep their values.
pub(crate) fn add_common_metadata(metadata: &mut ObjectMeta, cluster: &Cluster) {
    let common = &cluster.spec.common_metadata;
    for (own, added) in [
        (&mut metadata.labels, &common.labels),
        (&mut metadata.annotations, &common.annotations),
    ] {
        for (key, value) in added {
            let own = own.get_or_insert_default();
            own.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// The entries of `wanted` that `present` lacks, or has with another value.
pub(crate) fn missing_entries(
    wanted: &BTreeMap<String, String>,
    present: Option<&BTreeMap<String, String>>,
) -> BTreeMap<String, String> {
    let mut missing = wanted.clone();
    missing.retain(|key, value| present.and_then(|present| present.get(key)) != Some(value));
    missing
}

pub(crate) fn opaque_secret(
    metadata: ObjectMeta,
    data: impl IntoIterator<Item = (impl Into<String>, impl Into<Vec<u8>>)>,
) -> Secret {
    let data = data
        .into_iter()
        .map(|(key, value)| (key.into(), ByteString(value.into())));
    Secret {
        metadata,
        type_: Some("Opaque".to_owned()),
        data: Some(data.collect()),
        ..Secret::default()
    }
}

fn config_map_of(metadata: ObjectMeta, data: impl IntoIterator<Item = (impl Into<String>, String)>) -> ConfigMap {
    let data = data.into_iter().map(|(key, text)| (key.into(), text));
    ConfigMap {
        metadata,
        data: Some(data.collect()),
        ..ConfigMap::default()
    }
}
