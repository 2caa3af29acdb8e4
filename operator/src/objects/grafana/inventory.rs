//! The other data sources of the Grafanas that get ours, as far as the operator can see them. Pure.
//!
//! Owns [`Grafanas`], which `observe` fills, and [`Inventory`], its part for one way of provisioning. **Always holds:** of a foreign
//! data source only what links and conflicts need is kept, so no credential in its URL or fields goes further.

use std::collections::BTreeSet;

use aws_lc_rs::digest::{SHA256, digest};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{ObjectMeta, Selector, SelectorExt as _};
use serde_json::Value;

use super::conflicts::{Entry, History};
use super::provisioning::WrittenFile;
use crate::objects::sidecar::Sidecar;

pub(crate) const LOKI: &str = "loki";
pub(crate) const PROMETHEUS: &str = "prometheus";
const UID_BYTES_MAX: usize = 40;

/// A data source that is not this cluster's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForeignDatasource {
    pub name: String,
    /// `None` if it comes from Grafana's environment.
    pub uid: Option<String>,
    /// The type of its plugin.
    pub kind: String,
    pub is_default: bool,
    /// The host of its URL.
    pub host: Option<String>,
    pub trace_links: Vec<TraceLink>,
    /// Namespace and name of the TracingCluster that it belongs to.
    pub owner: Option<String>,
}

/// A derived field of Loki, or an exemplar destination of Prometheus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceLink {
    pub datasource_uid: String,
    /// For an exemplar, the label that holds the trace id.
    pub name: String,
}

impl ForeignDatasource {
    /// Reads the fields that a provisioning file, a GrafanaDatasource and Grafana's API have in common.
    pub fn of(fields: &Value) -> Self {
        let lists = ["derivedFields", "exemplarTraceIdDestinations"].map(|key| fields["jsonData"][key].as_array());
        let trace_links = lists.into_iter().flatten().flatten().map(|link| TraceLink {
            datasource_uid: text(&link["datasourceUid"]),
            name: text(&link["name"]),
        });
        Self {
            name: text(&fields["name"]),
            uid: Some(text(&fields["uid"])).filter(|uid| is_uid(uid)),
            kind: text(&fields["type"]),
            is_default: text(&fields["isDefault"]).eq_ignore_ascii_case("true"),
            host: fields["url"].as_str().and_then(host_of),
            trace_links: trace_links.collect(),
            owner: None,
        }
    }

    /// The data sources of a provisioning file in Grafana's first organisation, where ours are. None if it cannot be read.
    pub fn in_file(file: &str) -> Vec<Self> {
        let file: Value = serde_saphyr::from_str(file).unwrap_or_default();
        let entries = file["datasources"].as_array().into_iter().flatten();
        let is_in_first_organisation = |entry: &&Value| {
            let is_first = ["", "0", "1"].contains(&text(&entry["orgId"]).as_str());
            entry.is_object() && is_first && ["", "Main Org."].contains(&text(&entry["orgName"]).as_str())
        };
        let sources = entries.filter(is_in_first_organisation).map(|entry| {
            let mut source = Self::of(entry);
            if text(&entry["uid"]).is_empty() && !source.name.contains('$') {
                source.uid = Some(uid_of_name(&source.name));
            }
            source
        });
        sources.collect()
    }

    /// Name and uid for a message.
    pub(crate) fn describe(&self) -> String {
        let uid = self.uid.as_deref().unwrap_or("unknown");
        let owner = self
            .owner
            .as_ref()
            .map(|owner| format!(" of TracingCluster {owner:.104}"));
        let name = String::from_iter(self.name.chars().take(64));
        format!("{name:?} (uid {uid}){}", owner.unwrap_or_default())
    }
}

/// A scalar as text: YAML gives a uid of digits as a number.
fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        Value::Null | Value::Array(_) | Value::Object(_) => String::new(),
    }
}

pub(crate) fn is_uid(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=UID_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_plain)
}

/// The uid that Grafana gives a provisioned data source without one.
fn uid_of_name(name: &str) -> String {
    let hash = digest(&SHA256, name.as_bytes());
    let digits = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02X}"));
    format!("P{}", String::from_iter(digits))
}

pub(crate) fn host_of(url: &str) -> Option<String> {
    reqwest::Url::parse(url).ok()?.host_str().map(str::to_owned)
}

/// The data sources in an object that a sidecar may collect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LabelledObject {
    pub namespace: String,
    pub label_value: String,
    pub is_secret: bool,
    pub sources: Vec<ForeignDatasource>,
}

/// The data sources in the ConfigMaps that a pod of Grafana mounts itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountedFiles {
    pub namespace: String,
    pub pod: String,
    pub sources: Vec<ForeignDatasource>,
}

/// A Grafana resource of grafana-operator.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Instance {
    pub metadata: ObjectMeta,
    /// The host of a Grafana that grafana-operator does not run.
    pub external_host: Option<String>,
}

impl Instance {
    /// Whether this is the Grafana beside a sidecar. Charts name pods after their Service, and so does grafana-operator after this
    /// resource.
    pub(crate) fn runs_with(&self, sidecar: &Sidecar) -> bool {
        let own_namespace = self.metadata.namespace.as_deref().unwrap_or_default();
        let Some(host) = &self.external_host else {
            let deployment = format!("{}-deployment-", self.metadata.name.as_deref().unwrap_or_default());
            return sidecar.namespace == own_namespace && sidecar.pod.starts_with(&deployment);
        };
        let mut labels = host.split('.');
        let service = labels.next().unwrap_or_default();
        sidecar.namespace == labels.next().unwrap_or(own_namespace) && sidecar.pod.starts_with(&format!("{service}-"))
    }
}

/// The Grafanas that import a GrafanaDatasource.
#[derive(Debug, Clone, PartialEq)]
pub struct Scope {
    pub namespace: String,
    pub selector: Option<LabelSelector>,
    pub crosses_namespaces: bool,
}

impl Scope {
    pub fn of(namespace: &str, spec: &Value) -> Self {
        Self {
            namespace: namespace.to_owned(),
            selector: serde_json::from_value(spec["instanceSelector"].clone()).ok(),
            crosses_namespaces: spec["allowCrossNamespaceImport"] == true,
        }
    }

    pub(crate) fn selects(&self, instance: &Instance) -> bool {
        let selector = self
            .selector
            .clone()
            .and_then(|selector| Selector::try_from(selector).ok());
        selector.is_some_and(|selector| selector.matches(&instance.metadata.labels.clone().unwrap_or_default()))
    }

    pub(crate) fn includes(&self, instance: &Instance) -> bool {
        let is_local = instance.metadata.namespace.as_ref() == Some(&self.namespace);
        (is_local || self.crosses_namespaces) && self.selects(instance)
    }
}

/// A GrafanaDatasource that is not this cluster's.
#[derive(Debug, Clone, PartialEq)]
pub struct ForeignResource {
    pub scope: Scope,
    pub source: ForeignDatasource,
}

/// Everything that was observed about data sources.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Grafanas {
    pub observed_at: Timestamp,
    pub labelled: Vec<LabelledObject>,
    pub mounted: Vec<MountedFiles>,
    /// The cluster's own provisioning files, in any namespace.
    pub written: Vec<WrittenFile>,
    pub instances: Vec<Instance>,
    pub resources: Vec<ForeignResource>,
    /// The cluster's GrafanaDatasources that are not a tenant's.
    pub own_resources: Vec<Entry>,
    /// The namespaces that have any GrafanaDatasource of the cluster.
    pub resource_namespaces: BTreeSet<String>,
    /// Whether the last status lists a GrafanaDatasource.
    pub had_resources: bool,
    /// One for each entry of `spec.grafana.api`.
    pub apis: Vec<Inventory>,
}

/// How much of a Grafana's data sources the operator sees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coverage {
    /// Grafana has listed them.
    Complete,
    /// The data sources that are declared in ConfigMaps or resources.
    Declared,
    /// None, for this reason.
    Unseen(String),
}

/// The data sources of the Grafanas that one way of provisioning reaches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inventory {
    pub coverage: Coverage,
    pub others: Vec<ForeignDatasource>,
    /// This cluster's own.
    pub history: History,
}

impl Inventory {
    pub fn unseen(reason: impl Into<String>) -> Self {
        Self {
            coverage: Coverage::Unseen(reason.into()),
            others: Vec::new(),
            history: History::default(),
        }
    }

    pub(crate) fn is_seen(&self) -> bool {
        !matches!(self.coverage, Coverage::Unseen(_))
    }

    /// The data sources of one type. Several Grafanas, or several files, may have the same one.
    pub(crate) fn candidates(&self, kind: &str) -> Vec<&ForeignDatasource> {
        let mut found = Vec::from_iter(self.others.iter().filter(|other| other.kind == kind));
        found.sort_by_key(|other| (&other.uid, &other.name));
        found.dedup_by(|one, other| one.uid == other.uid && (one.uid.is_some() || one.name == other.name));
        found
    }

    /// The uid of the only data source of a type.
    pub(crate) fn only(&self, kind: &str) -> Option<String> {
        match self.candidates(kind).as_slice() {
            [only] => only.uid.clone(),
            _ => None,
        }
    }

    pub(crate) fn find(&self, uid: &str) -> Option<&ForeignDatasource> {
        self.others.iter().find(|other| other.uid.as_deref() == Some(uid))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_file_gives_the_uids_that_grafana_will_use() {
        let file = "datasources: [{name: Loki, type: loki, url: 'http://user:secret@loki:3100'}, {name: a, uid: 12, isDefault: 'true'}, \
                    {name: b, uid: $UID}, {name: c, orgId: 2}, null]";
        let found = ForeignDatasource::in_file(file);
        let uids = Vec::from_iter(found.iter().map(|source| source.uid.as_deref()));
        assert_eq!(uids, [Some("P8E80F9AEF21F6940"), Some("12"), None]);
        assert!(found[1].is_default && !format!("{found:?}").contains("secret"));
    }

    proptest! {
        #[test]
        fn any_file_gives_only_valid_uids(name in ".{0,60}", uid in ".{0,50}", rest in "[-\\[\\]{}:,&*!a \n'\"]{0,40}") {
            let entry = serde_json::json!({"name": name, "uid": uid});
            for file in [format!("datasources: [{entry}]"), format!("datasources:{rest}"), rest] {
                for source in ForeignDatasource::in_file(&file) {
                    prop_assert!(source.uid.as_deref().is_none_or(is_uid));
                }
            }
        }
    }
}
