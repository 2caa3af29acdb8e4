//! The rows of calls: one for each edge of the map, with the filter that finds its spans.

use std::collections::{BTreeMap, BTreeSet};

use comparison::conditions::{all_of, any_of, equals, first_is, may_be};
use counts::definitions::ENVIRONMENT;
use counts::{Callees, Key, Peer, Service, SpanTally, Table, Text, peer_label};
use error_groups::PeerChoice;
use serde_json::json;

use super::rows::{Writer, number};
use super::services::{Chosen, Namespaces, in_any_environment, name_is};

/// Keeps a filter short enough for a URL, if a service's unanswered calls went to many addresses. Further ones are found by their type.
const ALTERNATIVES_MAX: usize = 20;
/// With more addresses it is as quick to add up all calls.
const PEERS_MAX: usize = 100;
const OUTGOING_CALL: &str = r#"span:role = "call" && span:peerType != "consumes""#;

/// The calls of one edge.
#[derive(Default)]
struct Edge<'a> {
    /// Conditions on the caller's spans.
    peers: BTreeSet<String>,
    /// Whether the callee's spans stand for some calls.
    lacks_client_spans: bool,
    /// The failed weight of the unanswered address that has the most.
    unanswered: Option<(u64, &'a Key)>,
    /// The calls whose counted span lies outside of the chosen environment.
    crossing: BTreeSet<Crossing>,
}

/// How a call belongs to the chosen environment, although its counted span does not.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Crossing {
    /// The caller has no environment, and a span of the chosen one has answered.
    Answered,
    /// The caller has no environment, and its calls to this address were not answered.
    Unanswered(String),
    /// The caller is in the environment but has no client span, so the callee's span stands for the call.
    WithoutClientSpan,
}

impl<'a> Edge<'a> {
    fn add(&mut self, call: &'a Key, tally: &SpanTally, chosen: Chosen<'_>) {
        let is_caller_outside = !chosen.has_environment(&call.service);
        self.crossing.extend(match &call.other {
            Some(callee) if call.peer == Peer::Service => {
                (!chosen.has_environment(callee)).then_some(Crossing::WithoutClientSpan)
            }
            Some(_) if call.peer != Peer::Consumed => is_caller_outside.then_some(Crossing::Answered),
            _ => (is_caller_outside && self.crossing.len() < ALTERNATIVES_MAX)
                .then(|| Crossing::Unanswered(call_is(call))),
        });
        match &call.other {
            Some(_) if call.peer == Peer::Service => self.lacks_client_spans = true,
            Some(callee) if call.peer != Peer::Consumed => {
                _ = self.peers.insert(peer_is(Peer::Service.word(), callee.name()))
            }
            _ => {
                let own = call_is(call);
                let has_room = self.peers.len() < ALTERNATIVES_MAX || self.peers.contains(&own);
                self.peers
                    .insert(if has_room { own } else { type_is(call.peer.word()) });
            }
        }
        if call.other.is_none() && tally.failed > 0 {
            self.unanswered = self.unanswered.max(Some((tally.failed_weight, call)));
        }
    }

    fn filter(&self, edge: &Key, namespaces: &Namespaces<'_>) -> String {
        let mut sides = Vec::new();
        if !self.peers.is_empty() {
            sides.push(format!(
                "{} && {}",
                namespaces.condition(&edge.service),
                any_of(self.peers.iter().cloned())
            ));
        }
        if let Some(callee) = edge.other.as_ref().filter(|_| self.lacks_client_spans) {
            sides.push(format!(
                "{} && {}",
                namespaces.condition(callee),
                peer_is("caller", edge.service.name())
            ));
        }
        any_of(sides)
    }

    /// A search for the calls that includes the environment. `None` if the filter and a condition on the environment find them all.
    fn query(&self, edge: &Key, namespaces: &Namespaces<'_>, environment: &str) -> Option<String> {
        let callee = edge.other.as_ref().filter(|_| !self.crossing.is_empty())?;
        let inside = first_is(&ENVIRONMENT, environment);
        // Counts by environment keep only the callers that are in it or have none, so a cheap test tells them apart.
        let outside =
            all_of(ENVIRONMENT.map(|key| Some(format!("!({})", equals(&format!("resource.{key}"), environment)))));
        let [of_caller, of_callee] = [&edge.service, callee].map(|service| namespaces.condition(service));
        let mut searches = vec![format!("{{ {} && {inside} }}", self.filter(edge, namespaces))];
        let mut addresses = Vec::new();
        for crossing in &self.crossing {
            match crossing {
                Crossing::Answered => {
                    let call = peer_is(Peer::Service.word(), callee.name());
                    searches.push(format!("({{ {of_callee} && {inside} }} < {{ {of_caller} && {call} }})"));
                }
                Crossing::WithoutClientSpan => {
                    let call = peer_is("caller", edge.service.name());
                    searches.push(format!("({{ {of_caller} && {inside} }} > {{ {of_callee} && {call} }})"));
                }
                Crossing::Unanswered(address) => addresses.push(address.clone()),
            }
        }
        if !addresses.is_empty() {
            searches.push(format!("{{ {of_caller} && {outside} && {} }}", any_of(addresses)));
        }
        Some(searches.join(" || "))
    }
}

/// The condition on the calls of all edges to one peer. Naming the callers lets a scan skip the traces of other services.
fn calls_to(peer: &PeerChoice, edges: &BTreeMap<Key, Edge<'_>>) -> String {
    let callers = BTreeSet::from_iter(edges.keys().map(|edge| name_is(edge.service.name())));
    let addresses = BTreeSet::from_iter(edges.values().flat_map(|edge| edge.peers.iter().cloned()));
    let if_few = |conditions: BTreeSet<String>| {
        (1..=ALTERNATIVES_MAX)
            .contains(&conditions.len())
            .then(|| any_of(conditions))
    };
    all_of([if_few(callers), if_few(addresses).or_else(|| Some(peer.condition()))])
}

fn type_is(peer_type: &str) -> String {
    equals("span:peerType", peer_type)
}

fn peer_is(peer_type: &str, peer: &str) -> String {
    format!("{} && {}", type_is(peer_type), equals("span:peer", peer))
}

/// The condition on calls by the name that their spans give the peer.
fn call_is(call: &Key) -> String {
    let label = peer_label(call.peer, &call.name, &call.detail);
    let peer = match call.peer {
        // Counts drop the names of their rarest keys.
        _ if label.is_empty() => None,
        // The label is a span's name, which may have been folded.
        Peer::Unnamed => Some(may_be("span:peer", &label)),
        _ => Some(equals("span:peer", &label)),
    };
    all_of([Some(type_is(call.peer.word())), peer])
}

/// The row of an edge, which adds up environments and the ports of a host. `None` for a service's calls to itself.
fn row_of(edge: Key) -> Option<Key> {
    let service = in_any_environment(&edge.service);
    let other = edge.other.as_ref().map(in_any_environment);
    let detail = if edge.peer == Peer::Host {
        Text::default()
    } else {
        edge.detail
    };
    (other.as_ref() != Some(&service)).then_some(Key {
        service,
        other,
        detail,
        ..edge
    })
}

/// Adds to `named` the addresses at which other services' calls tell the edges of `service` or of a named peer ([`Callees`]).
/// `near` has the calls of both. `None` if there are too many.
pub(super) fn peers_that_matter(
    near: &Table,
    service: Option<&str>,
    mut named: BTreeSet<String>,
) -> Option<Vec<String>> {
    for call in near.keys().iter().filter(|call| !call.name.is_empty()) {
        let matters = match (call.peer, &call.other) {
            (Peer::Host | Peer::Unnamed, Some(callee)) => Some(callee.name()) == service,
            (Peer::Host, None) => Some(call.service.name()) == service,
            (Peer::Consumed, _) => service.is_none(),
            _ => false,
        };
        if matters {
            named.insert(call.name.to_string());
        }
    }
    (named.len() <= PEERS_MAX).then(|| named.into_iter().collect())
}

impl Writer {
    /// `earlier` only tells which service answers at an address.
    pub(super) fn calls(
        &mut self,
        table: &Table,
        earlier: Option<&Table>,
        chosen: Chosen<'_>,
        peer: Option<&PeerChoice>,
    ) {
        self.callers(table, chosen);
        if self.wants_rows || peer.is_some() {
            self.edges(table, earlier, chosen, peer);
        }
    }

    fn callers(&mut self, table: &Table, chosen: Chosen<'_>) {
        let mut sent = BTreeMap::<Service, SpanTally>::new();
        let mut linking = BTreeSet::new();
        for series in table.series() {
            let call = series.key;
            if call.has_links && chosen.has(&call.service) {
                linking.insert((call.service.name(), &*call.name));
            }
            if !matches!(call.peer, Peer::Consumed | Peer::Service) && chosen.has(&call.service) {
                sent.entry(in_any_environment(&call.service))
                    .or_default()
                    .add(&series.total());
            }
        }
        let namespaces = Namespaces::of(table);
        let mut all = SpanTally::default();
        sent.values().for_each(|tally| all.add(tally));
        self.head["allCallers"] = json!({
            "count": number(all.weight),
            "failed": number(all.failed_weight),
            "filter": all_of([namespaces.of_chosen(chosen), Some(OUTGOING_CALL.to_owned())]),
        });
        let callers = sent.iter().map(|(service, tally)| {
            json!({
                "service": service.name(),
                "namespace": service.namespace(),
                "count": number(tally.weight),
                "failed": number(tally.failed_weight),
                "filter": format!("{} && {OUTGOING_CALL}", namespaces.condition(service)),
            })
        });
        self.head["callers"] = callers.collect();
        self.head["linking"] = linking
            .iter()
            .map(|(service, queue)| json!({ "service": service, "queue": queue }))
            .collect();
    }

    fn edges(&mut self, table: &Table, earlier: Option<&Table>, chosen: Chosen<'_>, peer: Option<&PeerChoice>) {
        let mut callees = Callees::default();
        std::iter::once(table)
            .chain(earlier)
            .for_each(|calls| callees.add(calls));
        let is_chosen = |edge: &Key| {
            edge.services().any(|one| chosen.has_name(one))
                && edge.services().any(|one| chosen.has_environment(one))
                && peer.is_none_or(|peer| peer.is_of(edge))
        };
        let edge_of = |call: &Key| callees.edge(call).filter(is_chosen).and_then(row_of);
        let mut edges = BTreeMap::<Key, Edge<'_>>::new();
        for series in table.series() {
            if let Some(edge) = edge_of(series.key) {
                edges.entry(edge).or_default().add(series.key, &series.total(), chosen);
            }
        }
        let namespaces = Namespaces::of(table);
        let rows = table.regroup(edge_of);
        if let Some(peer) = peer {
            self.head["all"] = self.curves(&rows.regroup(|_| Some(Key::default())), calls_to(peer, &edges));
        }
        self.write_rows(&rows, |edge, row| {
            row["type"] = edge.peer.word().into();
            row["peer"] = edge.other.as_ref().map_or(&*edge.name, Service::name).into();
            row["filter"] = edges[edge].filter(edge, &namespaces).into();
            if let Some(query) = chosen
                .environment
                .and_then(|name| edges[edge].query(edge, &namespaces, name))
            {
                row["query"] = query.into();
            }
            if edge.peer == Peer::Database {
                row["system"] = json!(*edge.detail);
            }
            if let Some(callee) = &edge.other {
                row["peerNamespace"] = callee.namespace().into();
                if let Some((failed, call)) = edges[edge].unanswered {
                    row["unanswered"] =
                        json!({ "type": call.peer.word(), "peer": *call.name, "failed": number(failed) });
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use counts::{Breakdown, Plan};
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn any_call() -> impl Strategy<Value = (Key, u32, SpanTally)> {
        let service = || select(vec!["a", "b", "c", "d"]).prop_map(|name| Service::new("", "", name));
        let peer = select(vec![Peer::Host, Peer::Host, Peer::Unnamed, Peer::Consumed]);
        let names = [select(vec!["a", "b", "x", "y"]), select(vec!["", "x"])];
        (service(), peer, names, prop::option::of(service()), 1..9_u64).prop_map(
            |(service, peer, [name, detail], other, spans)| {
                let key = Key {
                    service,
                    peer,
                    name: name.into(),
                    detail: if peer == Peer::Consumed { detail } else { "" }.into(),
                    other,
                    ..Key::default()
                };
                (key, 0, SpanTally::of_many(spans, 1, false, model::weight::ONE))
            },
        )
    }

    proptest! {
        #[test]
        fn the_edges_of_one_service_or_peer_are_those_of_the_map(
            calls in prop::collection::vec(any_call(), 0..24),
            name in select(vec!["a", "x"]),
        ) {
            let all = Table::from_iter(calls);
            let service = (name == "a").then_some(name);
            let narrowed = |peers| {
                let plan = Plan { service: service.map(str::to_owned), peers, ..Plan::everything() };
                all.regroup(|call| plan.selects(Breakdown::Calls, call.labels()).then(|| call.clone()))
            };
            let near = narrowed(Some(vec![name.to_owned()]));
            let wanted = narrowed(peers_that_matter(&near, service, [name.to_owned()].into()));
            let is_chosen = |edge: &Key| edge.services().any(|one| one.name() == name) || (service.is_none() && *edge.name == *name);
            let chosen = |calls: &Table| calls.edges().regroup(|edge| is_chosen(edge).then(|| edge.clone()));
            prop_assert_eq!(chosen(&wanted), chosen(&all));
        }
    }
}
