//! The service dependency graph: calls between services, counted from the stored spans at query time.

use std::collections::BTreeMap;

use query::source::TimeRange;
use serde::Serialize;

use crate::plan::{Counts, Plan};
use crate::stored::PEER_SERVICE;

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
const PARENT_SERVICE: &str = "parent.resource.service.name";

fn count(condition: &str, labels: &str) -> String {
    format!("{{ {SERVICE} != nil && {condition} }} | count_over_time() by ({labels})")
}

/// Jaeger counts each span whose parent belongs to another service.
pub(crate) fn jaeger(window: TimeRange, encode: fn(Vec<Dependency>) -> Vec<u8>) -> Plan {
    let condition = format!("{PARENT_SERVICE} != nil && {PARENT_SERVICE} != {SERVICE}");
    Plan::Counts {
        queries: vec![count(&condition, &format!("{PARENT_SERVICE}, {SERVICE}"))],
        window,
        encode: Box::new(move |counts| {
            let mut links = Links::default();
            for (labels, count) in counts.iter().flatten() {
                if let [parent, child] = &labels[..] {
                    links.add(parent.clone(), child.clone(), *count, 0);
                }
            }
            Ok(encode(links.into_list()))
        }),
    }
}

/// Zipkin links by a span's kind, counts errors, and takes a side that sends no spans from the remote endpoint:
///
/// | span | link |
/// |---|---|
/// | server | from its parent's service, or else from its peer |
/// | client without children; no kind, but a peer | to its peer, and from its parent's service if that is another one |
/// | producer, consumer | to its peer, from its peer |
///
/// The root stands in for a parent that is missing. Unlike in Zipkin, a producer and its consumer that name no broker are
/// linked directly, because OpenTelemetry's spans seldom name one.
pub(crate) fn zipkin(window: TimeRange) -> Plan {
    let [peer, new_peer] = PEER_SERVICE.map(|key| format!("span.{key}"));
    let has_peer = format!("({peer} != nil || {new_peer} != nil)");
    let leaf = "(kind = client && span:childCount = 0)";
    let kindless = "(kind = unspecified || kind = internal)";
    let below_kind = "parent.span:kind != unspecified && parent.span:kind != internal";
    let brokerless = format!(
        "(kind = consumer && parent.span:kind = producer && !{has_peer} && parent.{peer} = nil && parent.{new_peer} = nil)"
    );
    let is_orphan = r#"(parent = nil && span:parentID != nil && rootServiceName != "")"#;
    let has_parent = format!("{PARENT_SERVICE} != nil");
    let queries = vec![
        count(
            &format!(
                "{has_parent} && (kind = server || ({PARENT_SERVICE} != {SERVICE} \
                 && ({leaf} || {brokerless} || ({kindless} && {has_peer} && {below_kind}))))"
            ),
            &format!("{PARENT_SERVICE}, {SERVICE}, kind, status"),
        ),
        count(
            &format!("{is_orphan} && (kind = server || ({leaf} && rootServiceName != {SERVICE}))"),
            &format!("rootServiceName, {SERVICE}, kind, status"),
        ),
        count(
            &format!(
                "{has_peer} && (kind = producer || kind = consumer || {leaf} || {kindless} \
                 || (kind = server && {PARENT_SERVICE} = nil && !{is_orphan}))"
            ),
            &format!("{SERVICE}, {peer}, {new_peer}, kind, status"),
        ),
        // Calls that failed only on the client's side, where the two sides have ids of their own.
        count(
            &format!(
                "kind = server && status != error && {has_parent} && parent.span:kind = client \
                 && parent.span:status = error && parent.span:id != span:id"
            ),
            &format!("{PARENT_SERVICE}, {SERVICE}"),
        ),
    ];
    Plan::Counts {
        queries,
        window,
        encode: Box::new(|counts| Ok(serde_json::to_vec(&zipkin_links(&counts))?)),
    }
}

/// The number of labels tells which kind of query a count is from.
fn zipkin_links(counts: &[Counts]) -> Vec<Dependency> {
    let mut links = Links::default();
    for (labels, count) in counts.iter().flatten() {
        let (parent, child, is_call, is_error) = match Vec::from_iter(labels.iter().map(String::as_str))[..] {
            [parent, child] => (parent, child, false, true),
            [parent, child, kind, status] => {
                let is_callee = matches!(kind, "server" | "consumer");
                (parent, child, true, is_callee && status == "error")
            }
            [service, "nil", peer, kind, status] | [service, peer, _, kind, status] => match kind {
                "server" | "consumer" => (peer, service, true, status == "error"),
                _ => (service, peer, true, status == "error"),
            },
            _ => continue,
        };
        let [calls, errors] = [is_call, is_error].map(|is_counted| count * u64::from(is_counted));
        links.add(parent.to_lowercase(), child.to_lowercase(), calls, errors);
    }
    links.into_list()
}

/// Calls and errors by parent and child.
#[derive(Default)]
struct Links(BTreeMap<(String, String), (u64, u64)>);

impl Links {
    fn add(&mut self, parent: String, child: String, calls: u64, errors: u64) {
        let link = self.0.entry((parent, child)).or_default();
        *link = (link.0 + calls, link.1 + errors);
    }

    fn into_list(self) -> Vec<Dependency> {
        let dependency = |((parent, child), (call_count, errors))| Dependency {
            parent,
            child,
            call_count,
            error_count: (errors > 0).then_some(errors),
        };
        self.0.into_iter().map(dependency).collect()
    }
}
