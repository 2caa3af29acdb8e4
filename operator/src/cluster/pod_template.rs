//! Checks `spec.podTemplate`, whose `spec` the API server takes unchecked, and chooses the template in effect. Pure.
//!
//! **Always holds:** a mistake restarts no pod and is reported. The last good template stays in effect meanwhile, and the
//! rest of the spec is applied. An unknown key that is already in effect holds nothing back, because it may be a field
//! of a newer Kubernetes.

use crds::TracingCluster;
use crds::cluster::placement::PodTemplate;
use k8s_openapi::api::core::v1::PodSpec;
use serde_json::{Value, json};

use super::{Problem, last_valid};

const SPEC: &str = "spec.podTemplate.spec";

/// The mistakes in a written template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Names the fields.
    pub message: String,
    /// The written template is not in effect. Otherwise only its unknown keys are left out.
    pub is_refused: bool,
}

/// The template that pods get.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Choice {
    pub(crate) template: PodTemplate,
    pub(crate) fault: Option<Fault>,
}

/// Errors: the template cannot be read, and the cluster has had none before. Pods without it would bind their volumes
/// on the wrong machines.
pub(crate) fn choose(resource: &TracingCluster) -> Result<Choice, Problem> {
    let written = &resource.spec.pod_template;
    let former = || last_valid::recorded(resource).map(|spec| spec.pod_template);
    let choice = |template: PodTemplate, message: String, is_refused: bool| Choice {
        template,
        fault: Some(Fault { message, is_refused }),
    };
    let unknown = match unknown_keys(SPEC, written) {
        Ok(unknown) => unknown,
        Err(problem) => {
            let message = problem.to_string();
            return former().map(|former| choice(former, message, true)).ok_or(problem);
        }
    };
    if unknown.is_empty() {
        return Ok(Choice {
            template: written.clone(),
            fault: None,
        });
    }
    let message = format!("{}: not a field of a pod", unknown.join(", "));
    let lacks_them = |former: &PodTemplate| {
        let in_effect = unknown_keys(SPEC, former).unwrap_or_default();
        unknown.iter().any(|key| !in_effect.contains(key))
    };
    Ok(match former().filter(lacks_them) {
        Some(former) => choice(former, message, true),
        None => choice(written.clone(), message, false),
    })
}

/// Checks a template that has no former one to fall back to. `field` is the path of its `spec`.
pub(crate) fn check(field: &str, template: &PodTemplate) -> Result<(), Problem> {
    match unknown_keys(field, template)?.first() {
        Some(key) => Err(Problem::new(key, "not a field of a pod")),
        None => Ok(()),
    }
}

/// The template's part of a pod, which is empty if it cannot be read.
pub(crate) fn pod(template: &PodTemplate) -> PodSpec {
    parse(SPEC, template).unwrap_or_default()
}

/// Errors: the field that has the wrong type.
fn parse(field: &str, template: &PodTemplate) -> Result<PodSpec, Problem> {
    serde_path_to_error::deserialize(json!(template.spec))
        .map_err(|error| Problem::new(format!("{field}.{}", error.path()), error.inner().to_string()))
}

/// The paths of the keys that parsing drops.
fn unknown_keys(field: &str, template: &PodTemplate) -> Result<Vec<String>, Problem> {
    let mut unknown = Vec::new();
    add_dropped(
        &json!(template.spec),
        &json!(parse(field, template)?),
        field,
        &mut unknown,
    );
    Ok(unknown)
}

fn add_dropped(written: &Value, parsed: &Value, path: &str, dropped: &mut Vec<String>) {
    for (at, item) in written.as_array().into_iter().flatten().enumerate() {
        add_dropped(item, &parsed[at], &format!("{path}[{at}]"), dropped);
    }
    let fields = written.as_object().into_iter().flatten();
    for (key, value) in fields.filter(|(_, value)| !value.is_null()) {
        let path = format!("{path}.{key}");
        match parsed.get(key) {
            Some(parsed) => add_dropped(value, parsed, &path, dropped),
            None => dropped.push(path),
        }
    }
}
