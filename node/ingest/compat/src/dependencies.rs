//! The service dependency graph: calls between services, counted from the stored spans at query time.

use std::collections::BTreeMap;

use query::source::TimeRange;
use serde::Serialize;

use crate::plan::{Counts, MILLISECOND, Plan};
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
    count_spans(&format!("{{ {SERVICE} != nil && {condition} }}"), labels)
}

/// Running spans count too, because a one-way call never ends.
fn count_spans(spans: &str, labels: &str) -> String {
    format!("{spans} | count_over_time() by ({labels}) with(running=true)")
}

/// Counts the producers and consumers that are not parent and child, by service, status and the queue that they name.
/// Neither side needs the other, so no link is followed. `condition` restricts both.
fn queue_queries(condition: &str) -> [String; 2] {
    let names = ["destination.name", "destination", "system"].map(|key| format!("span.messaging.{key}"));
    let named = format!("({} != nil){condition}", names.join(" != nil || "));
    let labels = format!("status, {SERVICE}, {}", names.join(", "));
    let receives = r#"(kind = consumer || span.messaging.operation.type = "receive")"#;
    let is_linked = r#"(parent = nil || (link:spanID != "" && parent.span:kind != producer))"#;
    let producers = count(&format!("kind = producer && {named}"), &labels);
    [
        format!("{{ kind = consumer }} !< {producers}"),
        count(&format!("{receives} && {named} && {is_linked}"), &labels),
    ]
}

/// Parent, child, calls and errors, from the counts of [`queue_queries`].
fn queue_links<'a>(producers: &'a Counts, consumers: &'a Counts) -> impl Iterator<Item = (&'a str, &'a str, u64, u64)> {
    let sides = [(producers, true), (consumers, false)].into_iter();
    sides.flat_map(|(counts, is_sent)| {
        rows(counts).filter_map(move |(labels, count)| {
            let [status, service, queue, ..] = labels[..] else {
                return None;
            };
            let (parent, child) = if is_sent { (service, queue) } else { (queue, service) };
            Some((parent, child, count, count * u64::from(status == "error")))
        })
    })
}

/// Jaeger counts each span whose parent belongs to another service. Unlike in Jaeger, a queue is a node between linked spans.
pub(crate) fn jaeger(window: TimeRange, encode: fn(Vec<Dependency>) -> Vec<u8>) -> Plan {
    // Comparing the two names costs less for each group than for each span.
    let condition = format!("{PARENT_SERVICE} != nil");
    let calls = count(&condition, &format!("{PARENT_SERVICE}, {SERVICE}"));
    Plan::Counts {
        queries: queue_queries("").into_iter().chain([calls]).collect(),
        window,
        encode: Box::new(move |counts| {
            let mut links = Links::default();
            if let [producers, consumers, calls] = &counts[..] {
                for (parent, child, count, _) in queue_links(producers, consumers) {
                    links.add(parent.to_owned(), child.to_owned(), count, 0);
                }
                for (labels, count) in calls {
                    if let [parent, child] = &labels[..]
                        && parent != child
                    {
                        links.add(parent.clone(), child.clone(), *count, 0);
                    }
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
/// linked directly, because OpenTelemetry's spans seldom name one. Spans without a peer that are not parent and child meet
/// at the queue that they name.
pub(crate) fn zipkin(mut window: TimeRange) -> Plan {
    // Zipkin counts whole traces by their start. A whole second keeps most calls of a trace that began just before the end.
    let second = 1_000 * MILLISECOND;
    window.end_unix_nanos = window.end_unix_nanos.div_ceil(second).saturating_mul(second);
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
    let other_endpoint = ["address", "port"].map(|part| {
        let own = format!("span.network.local.{part}");
        format!("{own} != parent.{own} || ({own} = nil && parent.{own} != nil) || ({own} != nil && parent.{own} = nil)")
    });
    // Zipkin puts a span whose endpoint is not that of its shared parent below the parent's client.
    let displaced = format!(
        "(parent.span.zipkin.shared = true && ({PARENT_SERVICE} != {SERVICE} || {}))",
        other_endpoint.join(" || ")
    );
    let displaced_calls = format!("{displaced} && ({leaf} || {kindless})");
    // In the order in which `zipkin_links` takes them.
    let mut queries = vec![
        count(
            &format!(
                "{has_parent} && (kind = server || ((({leaf} && !{displaced}) || {brokerless} \
                 || ({kindless} && {has_peer} && {below_kind})) && {PARENT_SERVICE} != {SERVICE}))"
            ),
            &format!("kind, status, {SERVICE}, {PARENT_SERVICE}"),
        ),
        count(
            &format!("{is_orphan} && (kind = server || ({leaf} && rootServiceName != {SERVICE}))"),
            &format!("kind, status, {SERVICE}, rootServiceName"),
        ),
        count(
            &format!(
                "{has_peer} && (kind = producer || kind = consumer || {leaf} || {kindless} \
                 || (kind = server && {PARENT_SERVICE} = nil && !{is_orphan}))"
            ),
            &format!("kind, status, {SERVICE}, {peer}, {new_peer}"),
        ),
        // Calls that failed only on the client's side, where the two sides have ids of their own.
        count(
            &format!(
                "kind = server && status != error && {has_parent} && parent.span:kind = client \
                 && parent.span:status = error && parent.span:id != span:id"
            ),
            &format!("{PARENT_SERVICE}, {SERVICE}"),
        ),
        count_spans(
            &format!(
                "{{ {displaced} && {leaf} }} || ({{ {displaced} && {kindless} }} >> {{ {leaf} && !({below_kind}) }})"
            ),
            SERVICE,
        ),
        count(&displaced_calls, &format!("{SERVICE}, {PARENT_SERVICE}")),
        count_spans(
            &format!("{{ {displaced_calls} }} < {{ span.zipkin.shared = true && parent.span:id = span:id }}"),
            &format!("{SERVICE}, {PARENT_SERVICE}"),
        ),
    ];
    queries.extend(queue_queries(&format!(" && !{has_peer}")));
    Plan::Counts {
        queries,
        window,
        encode: Box::new(|counts| Ok(serde_json::to_vec(&zipkin_links(&counts))?)),
    }
}

/// The labels and the count of each series.
fn rows(counts: &Counts) -> impl Iterator<Item = (Vec<&str>, u64)> {
    counts
        .iter()
        .map(|(labels, count)| (labels.iter().map(String::as_str).collect(), *count))
}

/// The parent with the highest count for each service, from counts by service and parent.
fn most_frequent_parents(counts: &Counts) -> BTreeMap<&str, &str> {
    let mut rows = Vec::from_iter(rows(counts));
    rows.sort_by_key(|(_, count)| *count);
    let mut parents = BTreeMap::new();
    for (labels, _) in rows {
        if let [service, parent] = labels[..] {
            parents.insert(service, parent);
        }
    }
    parents
}

fn zipkin_links(counts: &[Counts]) -> Vec<Dependency> {
    let [
        children,
        orphans,
        peers,
        client_errors,
        displaced,
        servers,
        callers,
        producers,
        consumers,
    ] = counts
    else {
        return Vec::new();
    };
    let mut links = Links::default();
    let mut add = |parent: &str, child: &str, calls, errors| {
        links.add(parent.to_lowercase(), child.to_lowercase(), calls, errors);
    };
    for (parent, child, calls, errors) in queue_links(producers, consumers) {
        add(parent, child, calls, errors);
    }
    let is_callee = |kind| matches!(kind, "server" | "consumer");
    for (labels, count) in rows(children).chain(rows(orphans)) {
        if let [kind, status, service, parent] = labels[..] {
            add(
                parent,
                service,
                count,
                count * u64::from(is_callee(kind) && status == "error"),
            );
        }
    }
    for (labels, count) in rows(peers) {
        if let [kind, status, service, peer, ..] = labels[..] {
            let (parent, child) = if is_callee(kind) {
                (peer, service)
            } else {
                (service, peer)
            };
            add(parent, child, count, count * u64::from(status == "error"));
        }
    }
    for (labels, count) in rows(client_errors) {
        if let [parent, child] = labels[..] {
            add(parent, child, 0, count);
        }
    }
    // TraceQL cannot group by a grandparent, so displaced calls count from the most frequent caller of their server.
    let [servers, callers] = [servers, callers].map(most_frequent_parents);
    for (labels, count) in rows(displaced) {
        let [service] = labels[..] else { continue };
        let Some(server) = servers.get(service) else { continue };
        let caller = callers.get(server).unwrap_or(server);
        if !caller.eq_ignore_ascii_case(service) {
            add(caller, service, count, 0);
        }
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
