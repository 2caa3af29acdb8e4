//! Merges the user's pod template overlay into the pods of nodes or scanners.
//!
//! Maps are merged, lists of named items are merged by name, and other lists are appended to. **Always holds:** the
//! overlay cannot change our container's command, ports and probes, the volumes "data", "config" and "tls", or our
//! labels. Attempts to do so are listed in [`IgnoredPaths`].

use crds::cluster::placement::PodTemplate;
use k8s_openapi::api::core::v1::{Container, PodTemplateSpec};
use serde_json::{Map, Value};

/// Paths of the overlay that were ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IgnoredPaths(pub Vec<String>);

/// Volumes that the overlay may not replace.
const VOLUMES: [&str; 3] = ["data", "config", "tls"];

/// Our template with the overlay merged in. `own` is the name of our container.
pub(super) fn apply(ours: PodTemplateSpec, own: &str, overlay: &PodTemplate) -> (PodTemplateSpec, IgnoredPaths) {
    let mut ignored = Vec::new();
    let mut merged = ours.clone();
    if !overlay.spec.is_empty() {
        let mut spec = serde_json::to_value(&ours.spec).expect("a pod spec is plain data");
        merge(
            &mut spec,
            Value::Object(without_reserved_volumes(&overlay.spec, &mut ignored)),
        );
        match serde_json::from_value(spec) {
            Ok(spec) => merged.spec = Some(spec),
            // Only an unreadable template from `status.appliedSpec` gets here, and it was dropped when it was applied too.
            Err(_) => ignored.push("spec".to_owned()),
        }
        restore_owned_fields(&ours, own, &mut merged, &mut ignored);
    }
    let metadata = merged.metadata.get_or_insert_default();
    let present = metadata.labels.get_or_insert_default();
    for (key, value) in &overlay.metadata.labels {
        if present.get(key).is_some_and(|ours| ours != value) {
            ignored.push(format!("metadata.labels.{key}"));
        } else {
            present.insert(key.clone(), value.clone());
        }
    }
    let present = metadata.annotations.get_or_insert_default();
    for (key, value) in &overlay.metadata.annotations {
        if key.starts_with(crds::GROUP) {
            ignored.push(format!("metadata.annotations.{key}"));
        } else {
            present.insert(key.clone(), value.clone());
        }
    }
    (merged, IgnoredPaths(ignored))
}

/// The overlay without the volumes whose names are reserved ([`VOLUMES`]).
fn without_reserved_volumes(overlay: &Map<String, Value>, ignored: &mut Vec<String>) -> Map<String, Value> {
    let mut overlay = overlay.clone();
    if let Some(Value::Array(volumes)) = overlay.get_mut("volumes") {
        volumes.retain(|volume| {
            let name = volume["name"].as_str().unwrap_or_default();
            let is_ours = VOLUMES.contains(&name);
            if is_ours {
                ignored.push(format!("spec.volumes[{name}]"));
            }
            !is_ours
        });
    }
    overlay
}

/// Restores the operator-owned fields that the overlay changed.
fn restore_owned_fields(ours: &PodTemplateSpec, own: &str, merged: &mut PodTemplateSpec, ignored: &mut Vec<String>) {
    let find = |template: &PodTemplateSpec| {
        let mut containers = template.spec.iter().flat_map(|spec| &spec.containers);
        containers.find(|container| container.name == own).cloned()
    };
    let (Some(ours), Some(mut container)) = (find(ours), find(merged)) else {
        return;
    };
    macro_rules! keep {
        ($($field:ident),*) => {
            $(if container.$field != ours.$field {
                ignored.push(format!("spec.containers[{own}].{}", stringify!($field)));
                container.$field.clone_from(&ours.$field);
            })*
        };
    }
    keep!(
        image,
        command,
        args,
        ports,
        startup_probe,
        liveness_probe,
        readiness_probe
    );
    let spec = merged.spec.get_or_insert_default();
    for other in &mut spec.containers {
        if other.name == own {
            *other = Container::clone(&container);
        }
    }
}

fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(into), Value::Array(from)) => {
            for item in from {
                let is_same =
                    |other: &Value| item["name"].is_string() && other["name"] == item["name"] || *other == item;
                match into.iter().position(is_same) {
                    Some(index) => merge(&mut into[index], item),
                    None => into.push(item),
                }
            }
        }
        (into, from) => *into = from,
    }
}
