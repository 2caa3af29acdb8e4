//! Turns calls into the edges of the service graph.
//!
//! A client span has no answering span if its callee is down or sends no spans, or if a flush fell between the two. Such a call
//! belongs to the service that answers the same address elsewhere.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use classifier::Peer;
use hashbrown::HashMap;

use crate::key::{Key, Service, Text};
use crate::table::Table;

/// A call's peer as its span names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Address<'a> {
    peer: Peer,
    name: &'a str,
    port: &'a str,
}

impl<'a> Address<'a> {
    fn of(call: &'a Key) -> Self {
        Self {
            peer: call.peer,
            name: &call.name,
            port: if call.peer == Peer::Host { &call.detail } else { "" },
        }
    }
}

/// The number of calls by callee; `None` has the unanswered ones.
type Answers<'a> = BTreeMap<Option<&'a Service>, u64>;

/// The services that answer at each address.
#[derive(Debug, Default)]
pub struct Callees<'a> {
    by_caller: HashMap<(&'a Service, Address<'a>), Answers<'a>>,
    by_environment: HashMap<(&'a str, Address<'a>), Answers<'a>>,
    /// By environment and name: a service's own name counts as its host, on any port.
    by_name: HashMap<(&'a str, &'a str), Answers<'a>>,
    /// The producers' name for a queue that a consumer names differently.
    queues: HashMap<(&'a Service, Address<'a>), &'a Text>,
}

impl<'a> Callees<'a> {
    /// Learns from a table of calls.
    pub fn add(&mut self, calls: &'a Table) {
        for series in calls.series() {
            let key = series.key;
            let address = Address::of(key);
            if key.peer == Peer::Consumed {
                if !key.detail.is_empty() && !key.name.is_empty() {
                    self.queues.entry((&key.service, address)).or_insert(&key.detail);
                }
                continue;
            }
            if let Some(callee) = &key.other {
                self.by_name
                    .entry((callee.environment(), callee.name()))
                    .or_default()
                    .insert(Some(callee), 0);
            }
            if matches!(key.peer, Peer::Host | Peer::Unnamed) && !key.name.is_empty() {
                let added = series.total().spans;
                let of_caller = self.by_caller.entry((&key.service, address)).or_default();
                let of_environment = self
                    .by_environment
                    .entry((key.service.environment(), address))
                    .or_default();
                for answers in [of_caller, of_environment] {
                    let spans = answers.entry(key.other.as_ref()).or_default();
                    *spans = spans.saturating_add(added);
                }
            }
        }
    }

    /// The edge of a call; `None` if nothing tells its peer.
    pub fn edge(&self, call: &Key) -> Option<Key> {
        let own = Key {
            service: call.service.clone(),
            ..Key::default()
        };
        let to = |name: &Text| Key {
            peer: call.peer,
            name: Text::clone(name),
            ..own.clone()
        };
        match call.peer {
            Peer::Consumed if !call.detail.is_empty() => Some(to(&call.detail)),
            Peer::Consumed | Peer::Produced if call.name.is_empty() => None,
            Peer::Consumed | Peer::Produced => Some(to(self
                .queues
                .get(&(&call.service, Address::of(call)))
                .copied()
                .unwrap_or(&call.name))),
            Peer::Database => Some(call.clone()),
            Peer::Service | Peer::Host | Peer::Unnamed => {
                match call.other.clone().or_else(|| self.callee_of_unanswered(call)) {
                    other @ Some(_) => Some(Key { other, ..own }),
                    None => (call.peer == Peer::Host).then(|| call.clone()),
                }
            }
        }
    }

    fn callee_of_unanswered(&self, call: &Key) -> Option<Service> {
        let address = Address::of(call);
        let environment = call.service.environment();
        let own = self.by_caller.get(&(&call.service, address))?;
        let likeliest = |answers| likeliest_callee(answers, &call.service);
        let found = match call.peer {
            Peer::Host => likeliest(own)
                .or_else(|| likeliest(self.by_environment.get(&(environment, address))?))
                .or_else(|| likeliest(self.by_name.get(&(environment, address.name))?)),
            // A span's name is weaker evidence than an address, and one like `GET` may stand for any host.
            _ => likeliest(own).filter(|callee| {
                let is_mostly_answered = own.get(&Some(*callee)) > own.get(&None);
                own.keys().flatten().count() == 1 && (is_mostly_answered || !conventions::is_generic_name(&call.name))
            }),
        };
        found.cloned()
    }
}

/// The busiest callee. A short host name resolves in the caller's namespace, so those come first.
fn likeliest_callee<'a>(answers: &Answers<'a>, caller: &Service) -> Option<&'a Service> {
    let answered = answers.iter().filter_map(|(callee, spans)| Some(((*callee)?, *spans)));
    answered
        .max_by_key(|(callee, spans)| (callee.namespace() == caller.namespace(), *spans))
        .map(|(callee, _)| callee)
}

impl Table {
    /// Of a table of requests: the services of which most callers export no spans, the busiest first. Elsewhere a missing parent
    /// is only late or lost.
    pub fn edge_services(&self) -> Vec<&str> {
        let mut surplus = BTreeMap::<&str, i128>::new();
        for series in self.series_where(|key| key.is_incoming() && !key.is_root) {
            let spans = i128::from(series.total().spans);
            *surplus.entry(series.key.service.name()).or_default() += if series.key.is_orphan { spans } else { -spans };
        }
        let mut names = Vec::from_iter(surplus.keys().copied().filter(|name| surplus[name] > 0));
        names.sort_by_key(|name| Reverse(surplus[name]));
        names
    }

    /// A table of calls with one series for each edge.
    #[must_use]
    pub fn edges(&self) -> Table {
        let mut callees = Callees::default();
        callees.add(self);
        self.regroup(|call| callees.edge(call))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SpanTally;

    fn table(calls: &[(&str, Peer, &str, &str, u64)]) -> Table {
        let service = |name: &str| Service::new(if name == "staged" { "staging" } else { "" }, "", name);
        Table::from_iter(calls.iter().map(|&(from, peer, name, to, spans)| {
            let other = (!to.is_empty()).then(|| service(to));
            let key = Key {
                service: service(from),
                peer,
                name: name.into(),
                other,
                ..Key::default()
            };
            (key, 0, SpanTally::of_many(spans, 1, false, 1))
        }))
    }

    #[test]
    fn another_port_of_a_host_is_another_address() {
        let on_port = |port: &str, to| {
            table(&[("web", Peer::Host, "apps", to, 1)]).regroup(|key| {
                Some(Key {
                    detail: port.into(),
                    ..key.clone()
                })
            })
        };
        let answered = on_port("8001", "stock");
        let refused = [on_port("8001", ""), on_port("8002", "")];
        let mut callees = Callees::default();
        callees.add(&answered);

        refused.iter().for_each(|calls| callees.add(calls));
        let peers = refused
            .each_ref()
            .map(|calls| callees.edge(&calls.keys()[0]).unwrap().peer);
        assert_eq!(peers, [Peer::Service, Peer::Host]);
    }

    #[test]
    fn an_unanswered_call_belongs_to_the_service_at_its_address() {
        let calls = table(&[
            ("web", Peer::Host, "cart.svc", "cart", 5),
            ("web", Peer::Host, "cart.svc", "", 2),
            ("job", Peer::Host, "cart.svc", "", 1),
            ("job", Peer::Host, "cart", "", 1),
            ("staged", Peer::Host, "cart.svc", "", 1),
            ("web", Peer::Unnamed, "Pay/Charge", "pay", 1),
            ("web", Peer::Unnamed, "Pay/Charge", "", 3),
            ("web", Peer::Unnamed, "GET", "mail", 1),
            ("web", Peer::Unnamed, "GET", "", 3),
            ("web", Peer::Database, "cart", "", 4),
        ]);
        let edges = table(&[
            ("web", Peer::Service, "", "cart", 7),
            ("job", Peer::Service, "", "cart", 2),
            ("staged", Peer::Host, "cart.svc", "", 1),
            ("web", Peer::Service, "", "pay", 4),
            ("web", Peer::Service, "", "mail", 1),
            ("web", Peer::Database, "cart", "", 4),
        ]);
        assert_eq!(calls.edges(), edges);
    }
}
