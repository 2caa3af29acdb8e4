//! The service dependency graph: calls between services, counted from the stored spans at query time.

use std::collections::BTreeMap;

use query::source::TimeRange;
use serde::Serialize;

use crate::plan::{Counts, Plan};

/// Calls from one service to another, in the JSON format of both Jaeger and Zipkin.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Dependency {
    pub(crate) parent: String,
    pub(crate) child: String,
    pub(crate) call_count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_count: Option<u64>,
}

const SERVICE: &str = "resource.service.name";

fn between_services(more_labels: &str) -> String {
    format!(
        "{{ parent.{SERVICE} != nil && {SERVICE} != nil && parent.{SERVICE} != {SERVICE} }} \
         | count_over_time() by (parent.{SERVICE}, {SERVICE}{more_labels})"
    )
}

/// Jaeger counts each span whose parent belongs to another service.
pub(crate) fn jaeger(window: TimeRange, encode: fn(Vec<Dependency>) -> Vec<u8>) -> Plan {
    Plan::Counts {
        queries: vec![between_services("")],
        window,
        encode: Box::new(move |counts| Ok(encode(sum(&counts, str::to_owned)))),
    }
}

/// Zipkin also counts errors, and calls to services that send no spans, such as databases.
pub(crate) fn zipkin(window: TimeRange) -> Plan {
    let leaf_calls = |peer: &str, condition: &str| {
        format!(
            "{{ {peer} != nil{condition} && (kind = client || kind = producer) && span:childCount = 0 && {SERVICE} != nil }} \
             | count_over_time() by ({SERVICE}, {peer}, status)"
        )
    };
    Plan::Counts {
        queries: vec![
            between_services(", status, parent.span:status, parent.span:kind"),
            leaf_calls("span.peer.service", ""),
            leaf_calls("span.service.peer.name", " && span.peer.service = nil"),
        ],
        window,
        encode: Box::new(|counts| Ok(serde_json::to_vec(&sum(&counts, str::to_lowercase))?)),
    }
}

fn sum(counts: &[Counts], name: fn(&str) -> String) -> Vec<Dependency> {
    let mut links = BTreeMap::<_, (u64, u64)>::new();
    for (labels, count) in counts.iter().flatten() {
        if let [parent, child, ref outcome @ ..] = Vec::from_iter(labels.iter().map(String::as_str))[..] {
            let (calls, errors) = links.entry((name(parent), name(child))).or_default();
            *calls += count;
            if matches!(outcome, ["error", ..] | [_, "error", "client"]) {
                *errors += count;
            }
        }
    }
    let dependency = |((parent, child), (call_count, errors))| Dependency {
        parent,
        child,
        call_count,
        error_count: (errors > 0).then_some(errors),
    };
    links.into_iter().map(dependency).collect()
}
