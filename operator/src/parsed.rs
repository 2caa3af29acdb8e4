//! Deserialization of our resources that isolates an unreadable one, which would otherwise fail a whole list or watch.
//!
//! The API server may hold objects that our types refuse: it stored them under another version's schema. kube's
//! `DeserializeGuard` keeps only their metadata, but a tenant's cluster and the conditions are needed to report them.
//!
//! **Always holds:** nothing is reconciled from a stand-in.

use std::borrow::Cow;

use crds::{TracingCluster, TracingTenant};
use kube::Resource;
use kube::api::ObjectMeta;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

/// A resource as the API server has sent it.
#[derive(Debug, Clone)]
pub struct ParsedResource<K> {
    /// With an `error`, a stand-in: the object's metadata, a minimal spec, and as much of the status as is readable.
    pub resource: K,
    /// The unreadable field and the cause.
    pub error: Option<String>,
}

impl<K> ParsedResource<K> {
    pub fn readable(self) -> Option<K> {
        self.error.is_none().then_some(self.resource)
    }
}

/// A kind of resource that has a stand-in.
pub trait StandIn: DeserializeOwned {
    /// A readable spec in place of the `written` one.
    fn minimal_spec(written: &Value) -> Value;
}

impl StandIn for TracingCluster {
    fn minimal_spec(_: &Value) -> Value {
        json!({"paused": true, "storage": {"type": "Filesystem"}})
    }
}

impl StandIn for TracingTenant {
    fn minimal_spec(written: &Value) -> Value {
        let text = |field: &str| written["clusterRef"][field].as_str();
        json!({"clusterRef": {"name": text("name").unwrap_or_default(), "namespace": text("namespace")}})
    }
}

fn parse<K: DeserializeOwned>(object: &Value) -> Result<K, String> {
    serde_path_to_error::deserialize(object).map_err(|error| error.to_string())
}

fn stand_in<K: StandIn>(object: &Value) -> Option<K> {
    let spec = K::minimal_spec(&object["spec"]);
    let conditions = json!({"conditions": object["status"]["conditions"]});
    [&object["status"], &conditions, &Value::Null]
        .into_iter()
        .find_map(|status| parse(&json!({"metadata": object["metadata"], "spec": spec, "status": status})).ok())
}

impl<'de, K: StandIn> Deserialize<'de> for ParsedResource<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let object = Value::deserialize(deserializer)?;
        Ok(match parse(&object) {
            Ok(resource) => Self { resource, error: None },
            Err(error) => Self {
                resource: stand_in(&object).ok_or_else(|| D::Error::custom(&error))?,
                error: Some(error),
            },
        })
    }
}

impl<K: Resource> Resource for ParsedResource<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn kind(of: &K::DynamicType) -> Cow<'_, str> {
        K::kind(of)
    }

    fn group(of: &K::DynamicType) -> Cow<'_, str> {
        K::group(of)
    }

    fn version(of: &K::DynamicType) -> Cow<'_, str> {
        K::version(of)
    }

    fn plural(of: &K::DynamicType) -> Cow<'_, str> {
        K::plural(of)
    }

    fn meta(&self) -> &ObjectMeta {
        self.resource.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.resource.meta_mut()
    }
}
