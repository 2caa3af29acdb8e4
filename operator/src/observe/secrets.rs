//! Checks that the Secrets which a spec names exist and have their keys. Their contents do not leave this module.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client};

use crate::cluster::Cluster;
use crate::cluster::secrets::{Reference, references};

/// A Secret that does not exist, or lacks keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingSecret {
    /// Its keys are the missing ones.
    pub reference: Reference,
    pub exists: bool,
}

/// Sends one request for each Secret.
pub(super) async fn missing(client: &Client, cluster: &Cluster) -> Result<Vec<MissingSecret>, kube::Error> {
    let api = Api::<Secret>::namespaced(client.clone(), &cluster.namespace);
    let mut keys_by_name: BTreeMap<String, Option<Vec<String>>> = BTreeMap::new();
    let mut missing = Vec::new();
    for mut reference in references(&cluster.spec) {
        if !keys_by_name.contains_key(&reference.name) {
            keys_by_name.insert(reference.name.clone(), keys_of(&api, &reference.name).await?);
        }
        let found = &keys_by_name[&reference.name];
        reference
            .keys
            .retain(|key| !found.iter().flatten().any(|found| found == key));
        let exists = found.is_some();
        if !exists || !reference.keys.is_empty() {
            missing.push(MissingSecret { reference, exists });
        }
    }
    Ok(missing)
}

async fn keys_of(api: &Api<Secret>, name: &str) -> Result<Option<Vec<String>>, kube::Error> {
    // No Secret has any other name, and a request for one would fail the reconciliation.
    let is_name = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
    if !is_name {
        return Ok(None);
    }
    let secret = api.get_opt(name).await?;
    Ok(secret.map(|secret| secret.data.unwrap_or_default().into_keys().collect()))
}
