//! The ConfigMap with the nodes' settings, serialized from the type that the node parses.
//!
//! Only values that differ from the node's defaults are written: a node of an older version refuses keys it does not
//! know, and a default that changes with the operator's version must not restart every node.

use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Map, Value};
use settings::links::LinkSettings;
use settings::{NodeSettings, RemoteClusterSettings, ScannerSettings, SpanMetricsSettings};

use super::grafana::{Target, ui_links};
use super::{ObjectInputs, config_map_of, metadata};
use crate::cluster::{Cluster, Group};
use crate::names;

/// Key of the settings file.
pub(crate) const FILE: &str = "node.yaml";

/// Key of the JSON Web Key Set that verifies ServiceAccount tokens.
pub(super) const SERVICE_ACCOUNT_KEYS: &str = "service-account-keys.json";

pub(super) fn build(cluster: &Cluster, given: &ObjectInputs, grafanas: &[Target]) -> ConfigMap {
    let mut settings = cluster.settings.clone();
    settings.links = ui_links::settings(cluster, grafanas);
    settings.access.clone_from(&given.access);
    settings.cluster.rebuild = given.rebuild.is_some();
    settings.cluster.rebuild_without_root = given.rebuild.is_some_and(|rebuild| rebuild.without_root);
    settings.cluster.rebuild_force = given.rebuild.is_some_and(|rebuild| rebuild.force);
    settings.cluster.rebuild_unattended = given.rebuild.is_some_and(|rebuild| rebuild.unattended);
    // Nodes of 0.6 refuse this section, and queries would wait for the cores of a pool that does not run.
    if let Some(pool) = cluster.scanners.as_ref().filter(|_| given.scanners.is_some()) {
        settings.scanners = pool.for_nodes(cluster);
    }
    let keys = given.service_account_keys.iter();
    let keys = keys.map(|keys| (SERVICE_ACCOUNT_KEYS, keys.clone()));
    let data = [(FILE, file(&settings))].into_iter().chain(keys);
    config_map_of(metadata(cluster, names::config(&cluster.name)), data)
}

/// Hash of the settings that need a restart, without the former folder of blocks and the address families, which are fixed for a pod.
pub(super) fn static_hash(cluster: &Cluster, group: &Group) -> String {
    let mut settings = cluster.settings.needing_restart();
    // The founder has always been hashed. The pool keeps its own, so that adding zones does not restart the nodes that leave.
    if let Some(founder) = &mut settings.cluster.founder
        && group.zone.is_none()
    {
        *founder = names::founder(&cluster.name, &[]);
    }
    settings.storage.move_from = None;
    let listen = &mut settings.listen;
    let optional = listen.peer.iter_mut().chain(&mut listen.admin);
    for address in [&mut listen.otlp_grpc, &mut listen.otlp_http, &mut listen.http]
        .into_iter()
        .chain(optional)
    {
        address.set_ip(std::net::Ipv4Addr::UNSPECIFIED.into());
    }
    names::hash(file(&settings))
}

/// The settings that differ from the defaults, as YAML.
pub(super) fn file(settings: &NodeSettings) -> String {
    let value = |settings: &NodeSettings| serde_json::to_value(settings).expect("settings are plain data");
    let mut defaults = value(&NodeSettings::default());
    // These sections are not serialized while they have their default values.
    defaults["links"] = serde_json::to_value(LinkSettings::default()).expect("settings are plain data");
    defaults["span_metrics"] = serde_json::to_value(SpanMetricsSettings::default()).expect("settings are plain data");
    defaults["scanners"] = serde_json::to_value(ScannerSettings::default()).expect("settings are plain data");
    defaults["remote_clusters"] =
        serde_json::to_value(RemoteClusterSettings::default()).expect("settings are plain data");
    let different = difference(&defaults, &value(settings)).unwrap_or_else(|| Map::new().into());
    serde_saphyr::to_string(&different).expect("settings are plain data")
}

/// The part of `new` that is not in `old`. Nulls are absent values.
fn difference(old: &Value, new: &Value) -> Option<Value> {
    match new {
        Value::Null => None,
        Value::Object(map) => {
            let different: Map<String, Value> = map
                .iter()
                .filter_map(|(key, new)| Some((key.clone(), difference(&old[key], new)?)))
                .collect();
            // A new empty section (`filesystem: {}`) is significant; an unchanged one is not.
            (!different.is_empty() || old.is_null()).then_some(Value::Object(different))
        }
        new => (old != new).then(|| new.clone()),
    }
}
