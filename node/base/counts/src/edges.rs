//! Turns calls into the edges of the service graph.
//!
//! A client span has no answering span if its callee is down or sends no spans, or if a flush fell between the two. Such a call
//! belongs to the service that answers the same address elsewhere.

use std::collections::BTreeMap;

use hashbrown::HashMap;

use crate::key::{Key, Peer, Service};
use crate::table::Table;

/// The services that answer at each address.
#[derive(Debug, Default)]
pub struct Callees<'a> {
    /// The number of calls by callee, for each caller and peer.
    of_callers: HashMap<(&'a Service, Peer, &'a str), BTreeMap<Option<&'a Service>, u64>>,
    /// The busiest callee by environment and host. A service's own name counts as a host without calls.
    of_hosts: HashMap<(&'a str, &'a str), (u64, &'a Service)>,
}

impl<'a> Callees<'a> {
    /// Learns from a table of calls.
    pub fn add(&mut self, calls: &'a Table) {
        for series in calls.series() {
            let key = series.key;
            if let Some(callee) = &key.other {
                self.of_hosts
                    .entry((callee.environment(), callee.name()))
                    .or_insert((0, callee));
            }
            if matches!(key.peer, Peer::Host | Peer::Unnamed) && !key.name.is_empty() {
                let callees = self.of_callers.entry((&key.service, key.peer, &key.name)).or_default();
                let spans = callees.entry(key.other.as_ref()).or_default();
                *spans = spans.saturating_add(series.total().spans);
                if let Some(callee) = key.other.as_ref().filter(|_| key.peer == Peer::Host) {
                    let busiest = self
                        .of_hosts
                        .entry((key.service.environment(), &key.name))
                        .or_insert((0, callee));
                    *busiest = (*spans, callee).max(*busiest);
                }
            }
        }
    }

    /// The edge of a call; `None` if nothing tells its peer.
    pub fn edge(&self, call: &Key) -> Option<Key> {
        match call.other.clone().or_else(|| self.callee_of_unanswered(call)) {
            other @ Some(_) => Some(Key {
                service: call.service.clone(),
                other,
                ..Key::default()
            }),
            None if matches!(call.peer, Peer::Service | Peer::Unnamed) => None,
            None if call.peer == Peer::Consumed && call.name.is_empty() => None,
            None => Some(Key {
                has_links: false,
                ..call.clone()
            }),
        }
    }

    fn callee_of_unanswered(&self, call: &Key) -> Option<Service> {
        let callees = self.of_callers.get(&(&call.service, call.peer, &*call.name))?;
        let answered = || callees.iter().filter_map(|(callee, spans)| Some((*spans, (*callee)?)));
        let busiest = answered().max();
        let found = match call.peer {
            Peer::Host => busiest.or_else(|| self.of_hosts.get(&(call.service.environment(), &*call.name)).copied()),
            // A span's name is weaker evidence than an address, and one like `GET` may stand for any host.
            _ => busiest.filter(|(spans, _)| {
                answered().count() == 1
                    && (!conventions::is_generic_name(&call.name) || Some(spans) > callees.get(&None))
            }),
        };
        found.map(|(_, callee)| callee.clone())
    }
}

impl Table {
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
    use crate::Tally;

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
            (key, 0, Tally::of_many(spans, 1, false, 1))
        }))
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
