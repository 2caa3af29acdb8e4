//! The objects of one Git revision that can affect a cluster. Pure.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context as _, bail, ensure};
use crds::TracingCluster;
use kube::Resource as _;
use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::files::{Document, Files, RENDER_FIRST};
use super::gitops::Tool;
use super::stored::Objects;

/// The fields whose text is a template or a pattern for another program.
const VERBATIM: [&str; 5] = ["annotations", "jsonData", "pattern", "podTemplate", "url"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Namespace,
    Cluster,
    Tenant,
    /// The CustomResourceDefinition of one of the two resources.
    Definition,
    /// A Secret, or the object from which a controller makes it.
    Secret,
    ConfigMap,
    /// A Flux `HelmRelease` whose values have the chart's section `cluster`.
    Release,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Namespace => "Namespace",
            Self::Cluster => "TracingCluster",
            Self::Tenant => "TracingTenant",
            Self::Definition => "CustomResourceDefinition",
            Self::Secret => "Secret",
            Self::ConfigMap => "ConfigMap",
            Self::Release => "HelmRelease",
        }
    }

    /// `None` for an object that affects no cluster. Errors: a resource that no API server would recognise.
    fn of(object: &Value) -> anyhow::Result<Option<Self>> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let version = text(&object["apiVersion"]);
        let served = TracingCluster::api_version(&());
        let values = &object["spec"]["values"]["cluster"];
        let kind = match (version.as_str(), text(&object["kind"]).as_str()) {
            (_, "TracingCluster") if version == served => Self::Cluster,
            (_, "TracingTenant") if version == served => Self::Tenant,
            (_, kind @ ("TracingCluster" | "TracingTenant")) => bail!("a {kind} needs apiVersion: {served}"),
            _ if version.starts_with(crds::GROUP) => {
                bail!("{version} has only the kinds TracingCluster and TracingTenant")
            }
            ("v1", "Namespace") => Self::Namespace,
            ("v1", "ConfigMap") => Self::ConfigMap,
            ("v1", "Secret") | (_, "SealedSecret" | "ExternalSecret") => Self::Secret,
            (_, "CustomResourceDefinition") if object["spec"]["group"] == crds::GROUP => Self::Definition,
            (_, "HelmRelease") if values["create"] == true || values["spec"]["storage"].is_object() => Self::Release,
            _ => return Ok(None),
        };
        Ok(Some(kind))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    pub(super) kind: Kind,
    /// Empty for a Namespace or a definition.
    pub(super) namespace: String,
    pub(super) name: String,
}

impl Id {
    pub(super) fn of_namespace(name: &str) -> Self {
        Self {
            kind: Kind::Namespace,
            namespace: String::new(),
            name: name.to_owned(),
        }
    }

    /// The cluster that this resource is, or that it refers to as a tenant.
    pub(super) fn cluster(&self, object: &DynamicObject) -> Option<Self> {
        let reference = &object.data["spec"]["clusterRef"];
        match self.kind {
            Kind::Cluster => Some(self.clone()),
            Kind::Tenant => Some(Self {
                kind: Kind::Cluster,
                namespace: reference["namespace"].as_str().unwrap_or(&self.namespace).to_owned(),
                name: reference["name"].as_str()?.to_owned(),
            }),
            _ => None,
        }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.as_str() {
            "" => write!(f, "{} {}", self.kind.name(), self.name),
            namespace => write!(f, "{} {namespace}/{}", self.kind.name(), self.name),
        }
    }
}

/// A resource, a Namespace or a definition, as it is written.
#[derive(Debug)]
pub(super) struct Manifest {
    pub(super) object: DynamicObject,
    pub(super) source: String,
    pub(super) ignored_by: Option<Tool>,
}

#[derive(Debug, Default)]
pub(super) struct Revision {
    pub(super) manifests: BTreeMap<Id, Manifest>,
    /// The contents of the objects that the preview only compares between revisions. Overlays may repeat one.
    pub(super) contents: BTreeMap<Id, Vec<Value>>,
    pub(super) ignore_files: Vec<String>,
}

impl Revision {
    /// `namespace` is for the objects that name none.
    pub(super) fn of(files: Files, namespace: &str) -> anyhow::Result<Self> {
        let mut revision = Self {
            ignore_files: files.ignore_files,
            ..Self::default()
        };
        for document in files.documents {
            let source = document.source.clone();
            revision.add(document, namespace).context(source)?;
        }
        Ok(revision)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.manifests.is_empty() && self.contents.is_empty()
    }

    fn add(&mut self, document: Document, default_namespace: &str) -> anyhow::Result<()> {
        let mut object = document.object;
        let Some(kind) = Kind::of(&object)? else {
            return Ok(());
        };
        let metadata = &object["metadata"];
        let target = object["spec"]["target"]["name"]
            .as_str()
            .filter(|_| kind == Kind::Secret);
        let namespace = metadata["namespace"].as_str().filter(|name| !name.is_empty());
        let id = Id {
            kind,
            name: target.or(metadata["name"].as_str()).unwrap_or_default().to_owned(),
            namespace: match kind {
                Kind::Namespace | Kind::Definition => String::new(),
                _ => namespace.unwrap_or(default_namespace).to_owned(),
            },
        };
        match kind {
            Kind::Secret | Kind::ConfigMap => {
                let contents = ["data", "stringData", "binaryData", "spec"].map(|field| object[field].take());
                self.contents.entry(id).or_default().push(json!(contents));
                return Ok(());
            }
            Kind::Release => {
                let values = object["spec"]["values"]["cluster"].take();
                self.contents.entry(id).or_default().push(values);
                return Ok(());
            }
            Kind::Definition => {}
            _ if document.ignored_by == Some(Tool::ArgoCd) && placeholder(&object).is_some() => return Ok(()),
            _ if let Some(field) = placeholder(&object) => bail!("{field} of {id} has a placeholder: {RENDER_FIRST}"),
            Kind::Namespace | Kind::Cluster | Kind::Tenant => {}
        }
        ensure!(!id.name.is_empty(), "a {} has no metadata.name", kind.name());
        let object: DynamicObject = serde_path_to_error::deserialize(object).with_context(|| id.to_string())?;
        if let Some(other) = self.manifests.get(&id) {
            ensure!(
                other.object == object,
                "{id} is also in {}, with other contents: name only the folder that is applied",
                other.source
            );
            return Ok(());
        }
        let manifest = Manifest {
            object,
            source: document.source,
            ignored_by: document.ignored_by,
        };
        self.manifests.insert(id, manifest);
        Ok(())
    }

    /// Refuses a resource without a namespace that would count as new, although another namespace has one of its name.
    pub(super) fn check_namespaces(&self, stored: &Objects) -> anyhow::Result<()> {
        for (id, manifest) in &self.manifests {
            let names_none = manifest.object.metadata.namespace.as_ref().is_none_or(String::is_empty);
            if names_none
                && !stored.contains_key(id)
                && let Some(other) = stored
                    .keys()
                    .find(|other| other.kind == id.kind && other.name == id.name)
            {
                bail!(
                    "{}: the manifest names no namespace, and may be for {other}: pass -n with the namespace to which it is applied",
                    manifest.source
                );
            }
        }
        Ok(())
    }
}

/// The name of a field that has an action of a Go or Jinja template, or a variable that Flux substitutes.
fn placeholder(value: &Value) -> Option<&str> {
    let is_placeholder = |value: &Value| {
        let text = value.as_str().unwrap_or_default();
        (text.contains("{{") && text.contains("}}")) || text.replace("$$", "").contains("${")
    };
    if let Value::Array(items) = value {
        return items.iter().find_map(placeholder);
    }
    let mut fields = value.as_object()?.iter();
    fields.find_map(|(name, field)| match field {
        _ if VERBATIM.contains(&name.as_str()) || name == "status" => None,
        Value::Array(items) if items.iter().any(is_placeholder) => Some(name.as_str()),
        _ if is_placeholder(field) => Some(name.as_str()),
        _ => placeholder(field),
    })
}
