//! The GrafanaDatasources and the GrafanaDashboard for grafana-operator. Pure.
//!
//! `instanceSelector` and `uid` are immutable and `allowCrossNamespaceImport` cannot be disabled again, so a change to any of the
//! three recreates the object ([`IMMUTABLE`]).
//!
//! **Always holds:** a token is offered to all namespaces only if the spec asks for grafana-operator, because anybody can give a
//! Grafana the default label. Otherwise the data sources are written into the trusted namespace of such a Grafana, and stay there.

use std::collections::BTreeMap;

use crds::cluster::access::AccessMode;
use crds::cluster::observability::When;
use k8s_openapi::api::core::v1::Secret;
use kube::core::ObjectMeta;
use serde_json::{Value, json};

use super::inventory::Scope;
use super::{Datasource, IMMUTABLE, TOKEN, Target};
use crate::cluster::Cluster;
use crate::names;
use crate::objects::{DiscoveredKinds, ObjectInputs, OptionalObjects, dashboard, labelled, metadata_in, opaque_secret};

/// The end of the name of the Secret with the data sources' header values and passwords.
pub(crate) const HEADERS_SUFFIX: &str = "-grafana";

/// Whether the spec asks for grafana-operator, instead of leaving it to discovery.
pub(crate) fn is_requested(cluster: &Cluster) -> bool {
    let spec = &cluster.spec.grafana.operator;
    spec.enabled == When::Always || spec.instance_selector.is_some()
}

/// The way of the GrafanaDatasources to their Grafanas. It depends on access control and not on a token, because a new tenant's
/// token follows its data source and must not recreate it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route<'a> {
    namespace: &'a str,
    crosses_namespaces: bool,
    /// The namespace of a Grafana that imports them and may have no tokens.
    pub(super) untrusted_namespace: Option<&'a str>,
}

impl<'a> Route<'a> {
    pub(super) fn of(cluster: &'a Cluster, given: &'a ObjectInputs) -> Self {
        let as_written = Self {
            namespace: &cluster.namespace,
            crosses_namespaces: cluster.spec.grafana.operator.allow_cross_namespace_import,
            untrusted_namespace: None,
        };
        if cluster.spec.auth.access_mode() == AccessMode::Open || is_requested(cluster) {
            return as_written;
        }
        let scope = as_written.scope(cluster);
        let instances = given
            .grafanas
            .instances
            .iter()
            .filter(|instance| scope.includes(instance));
        let namespaces = instances.filter_map(|instance| instance.metadata.namespace.as_deref());
        let (trusted, untrusted): (Vec<&str>, Vec<&str>) = namespaces.partition(|at| given.trust.includes(cluster, at));
        let is_new = |at: &str| !given.grafanas.resource_namespaces.contains(at);
        let chosen = trusted
            .into_iter()
            .min_by_key(|at| (is_new(at), *at != cluster.namespace));
        match (chosen, untrusted.first()) {
            (None, Some(namespace)) if given.trust.is_reading_open => Self {
                untrusted_namespace: Some(namespace),
                ..as_written
            },
            _ => Self {
                namespace: chosen.unwrap_or(&cluster.namespace),
                crosses_namespaces: false,
                untrusted_namespace: None,
            },
        }
    }

    /// The Grafanas that import the data sources.
    pub(super) fn scope(self, cluster: &Cluster) -> Scope {
        Scope::of(self.namespace, &self.spec(cluster))
    }

    /// The spec fields that all GrafanaDatasources share.
    fn spec(self, cluster: &Cluster) -> Value {
        let mut spec = operator_spec(cluster);
        spec["allowCrossNamespaceImport"] = json!(self.crosses_namespaces);
        spec
    }

    fn metadata(self, cluster: &Cluster, name: String, labels: BTreeMap<String, String>) -> ObjectMeta {
        match self.namespace == cluster.namespace {
            true => labelled(cluster, name, &labels),
            false => metadata_in(cluster, self.namespace, name, labels),
        }
    }

    fn headers_name(self, cluster: &Cluster) -> String {
        match self.namespace == cluster.namespace {
            true => format!("{}{HEADERS_SUFFIX}", cluster.name),
            false => format!("{}-{}{HEADERS_SUFFIX}", cluster.namespace, cluster.name),
        }
    }
}

pub(super) fn add_dashboard(cluster: &Cluster, optional: &mut OptionalObjects<'_>) {
    let dashboards = &cluster.spec.grafana.dashboards;
    let metadata = labelled(cluster, &cluster.name, &dashboards.labels);
    let mut spec = operator_spec(cluster);
    spec["json"] = json!(dashboard::json(cluster));
    spec["folder"] = json!(dashboards.folder);
    optional.add(DiscoveredKinds::GRAFANA_DASHBOARD, immutable(metadata, &spec), spec);
}

/// The spec fields shared by GrafanaDatasource and GrafanaDashboard.
fn operator_spec(cluster: &Cluster) -> Value {
    let wanted = &cluster.spec.grafana.operator;
    let selector = match &wanted.instance_selector {
        Some(selector) => json!(selector),
        None => json!({"matchLabels": {"dashboards": "grafana"}}),
    };
    // The field's duration pattern has no unit for days.
    let resync = wanted.resync_period.duration().unwrap_or_default().as_secs().max(10);
    json!({
        "instanceSelector": selector,
        "allowCrossNamespaceImport": wanted.allow_cross_namespace_import,
        "resyncPeriod": format!("{resync}s"),
    })
}

/// Adds the GrafanaDatasources, and returns the Secret with their header values and passwords, if they have any.
pub(super) fn add_datasources(
    cluster: &Cluster,
    target: &Target,
    given: &ObjectInputs,
    optional: &mut OptionalObjects<'_>,
) -> Option<Secret> {
    let route = Route::of(cluster, given);
    // The finalizer of a resource in the former namespace deletes the data source with its uid, so the successor has to wait.
    if given
        .grafanas
        .resource_namespaces
        .iter()
        .any(|former| former != route.namespace)
    {
        return None;
    }
    for source in target.written() {
        add_datasource(cluster, source, route, optional);
    }
    let secrets = target.written().flat_map(Datasource::secrets);
    let data = Vec::from_iter(secrets.map(|secret| (secret.key, secret.value)));
    let metadata = route.metadata(cluster, route.headers_name(cluster), BTreeMap::new());
    (!data.is_empty()).then(|| opaque_secret(metadata, data))
}

fn add_datasource(cluster: &Cluster, source: &Datasource, route: Route<'_>, optional: &mut OptionalObjects<'_>) {
    let mut spec = route.spec(cluster);
    spec["uid"] = json!(source.uid);
    spec["datasource"] = source.common_fields();
    let mut values = Vec::new();
    for secret in source.secrets() {
        spec["datasource"]["secureJsonData"][&secret.field] = json!(format!("${{{}}}", secret.key));
        values.push(json!({
            "targetPath": format!("secureJsonData.{}", secret.field),
            "valueFrom": {"secretKeyRef": {"name": route.headers_name(cluster), "key": secret.key}},
        }));
    }
    if let Some(pem) = source.authority() {
        spec["datasource"]["secureJsonData"]["tlsCACert"] = json!(pem);
    }
    if !values.is_empty() {
        spec["valuesFrom"] = values.into();
    }
    let tenant = source.tenant.iter();
    let labels = tenant.map(|tenant| (names::TENANT.to_owned(), names::label(tenant)));
    let metadata = route.metadata(cluster, names::object(&source.uid), labels.collect());
    if let Some(token) = &source.token {
        // grafana-operator watches only its own Secrets, so a new token needs a new generation.
        spec["datasource"]["jsonData"][TOKEN] = json!(token.digest().short());
    }
    optional.add(DiscoveredKinds::GRAFANA_DATASOURCE, immutable(metadata, &spec), spec);
}

/// Annotates the object with a hash of its immutable fields, so that a change to them is detected.
fn immutable(mut metadata: ObjectMeta, spec: &Value) -> ObjectMeta {
    let fixed = json!([spec["instanceSelector"], spec["allowCrossNamespaceImport"], spec["uid"]]);
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(IMMUTABLE.to_owned(), names::hash(fixed.to_string()));
    metadata
}
