//! Names the peer of each call, once the whole sample is known.
//!
//! A call whose callee has sent no span knows only an address. That callee is dead or frozen, or its spans are late. Other
//! traces tell which service answers there, so such a call is counted with the answered ones, and its time is not the caller's.

use std::collections::{BTreeMap, BTreeSet};

use conventions::{is_generic_name, peer_name};
use hashbrown::HashMap;
use query::links::SpanRef;

use comparison::facts::{Fact, Measure, NO_ADDRESS, PeerKind, Request, Requests, Sums};

/// The links of each stratum whose other ends are looked up.
const LINKS_MAX: usize = 400;

/// The peers that send no spans.
#[derive(Default)]
pub(crate) struct Peers {
    databases: BTreeSet<String>,
    outside: BTreeSet<String>,
}

impl Peers {
    pub(crate) fn is_database(&self, name: &str) -> bool {
        self.databases.contains(name)
    }

    /// Whether the peer is a server that is no database, such as the API of another company.
    pub(crate) fn is_outside(&self, name: &str) -> bool {
        self.outside.contains(name)
    }
}

fn linked_span(fact: &Fact) -> Option<SpanRef> {
    match fact {
        Fact::Link { span, .. } => Some(*span),
        _ => None,
    }
}

/// An even sample of the spans that consumers link to. Those with the smallest ids are in few row groups.
pub(crate) fn linked_spans(all: &Requests) -> Vec<SpanRef> {
    let mut strata: BTreeMap<u8, BTreeSet<SpanRef>> = BTreeMap::new();
    if all.facts.entries.iter().any(|fact| fact.measure() == Measure::Link) {
        for row in &all.rows {
            let links = all
                .facts_of(row, Measure::Link)
                .filter_map(|(fact, _)| linked_span(fact));
            strata.entry(row.stratum).or_default().extend(links);
        }
    }
    strata
        .into_values()
        .flat_map(|spans| spans.into_iter().take(LINKS_MAX))
        .collect()
}

/// The services that have answered at each address.
struct AddressBook<'a> {
    /// By address, then by caller.
    callees: HashMap<&'a str, BTreeSet<(&'a str, &'a str)>>,
    services: BTreeSet<&'a str>,
    /// By the name of a call.
    methods: HashMap<&'a str, BTreeSet<&'a str>>,
}

impl<'a> AddressBook<'a> {
    fn of(all: &'a Requests) -> Self {
        let is_address = Vec::from_iter(all.facts.entries.iter().map(|fact| fact.measure() == Measure::Address));
        let mut seen = hashbrown::HashSet::new();
        for row in &all.rows {
            let addresses = all.values_of(row).iter().filter(|(fact, _)| is_address[*fact as usize]);
            seen.extend(addresses.map(|(fact, _)| (*fact, row.operation)));
        }
        let mut callees: HashMap<_, BTreeSet<_>> = HashMap::new();
        for (fact, operation) in seen {
            let operation = &all.operations[operation];
            callees
                .entry(all.facts[fact].detail())
                .or_default()
                .insert((&*operation.caller, &*operation.service));
        }
        let services = BTreeSet::from_iter(all.operations.entries.iter().map(|operation| &*operation.service));
        let mut methods: HashMap<_, BTreeSet<_>> = HashMap::new();
        for fact in all
            .facts
            .entries
            .iter()
            .filter(|fact| fact.measure() == Measure::RoundTrip)
        {
            if services.contains(fact.peer()) && !is_generic_name(fact.name()) {
                methods.entry(fact.name()).or_default().insert(fact.peer());
            }
        }
        Self {
            callees,
            services,
            methods,
        }
    }

    /// The one service that has answered calls of this name; empty if there is none.
    fn peer_of_method(&self, name: &str) -> &'a str {
        let only = self.methods.get(name).filter(|callees| callees.len() == 1);
        only.and_then(BTreeSet::first).copied().unwrap_or_default()
    }

    /// The one service that has answered `caller` at this address, or else anybody. Otherwise the service that the address names,
    /// as `cart` for `cart.shop.svc`, or else the address without its port.
    fn peer(&self, caller: &str, address: &'a str) -> &'a str {
        let known = Vec::from_iter(self.callees.get(address).into_iter().flatten());
        let of_caller = known
            .iter()
            .filter(|(known, _)| *known == caller)
            .map(|(_, callee)| *callee);
        let callees = [
            BTreeSet::from_iter(of_caller),
            known.iter().map(|(_, callee)| *callee).collect(),
        ];
        let only = callees
            .into_iter()
            .find(|callees| callees.len() == 1)
            .and_then(|mut callees| callees.pop_first());
        let name = peer_name(address).unwrap_or(address);
        let named = [address, name]
            .into_iter()
            .chain(name.split('.').next())
            .find(|name| self.services.contains(name));
        only.or(named).unwrap_or(name)
    }
}

/// A fact's replacement in the requests of one service.
#[derive(Clone, Copy)]
enum Resolved {
    Fact(u32, Measure),
    /// Time in a callee that has sent no span.
    CalleeTime,
    /// A link, with the `Lag` fact of its queue and the end of the linked span.
    Wait(u32, u64),
    Dropped,
}

/// The requests with peers instead of addresses, and waits instead of links. `ends` has the ends of linked spans.
pub(crate) fn resolve(all: &Requests, ends: &BTreeMap<SpanRef, u64>) -> (Requests, Peers) {
    let (book, mut peers) = (AddressBook::of(all), Peers::default());
    let mut requests = Requests {
        operations: all.operations.clone(),
        ..Requests::default()
    };
    let own = requests.facts.intern(&Fact::Own);
    let mut resolve = |caller: &str, fact: &Fact| {
        let mut resolved = fact.clone();
        let is_traced = book.callees.contains_key(fact.peer());
        match &mut resolved {
            Fact::Time(_) if is_traced => return Resolved::CalleeTime,
            Fact::Link { span, queue } => {
                let lag = requests.facts.intern(&Fact::Lag { queue: queue.clone() });
                return ends
                    .get(&*span)
                    .map_or(Resolved::Dropped, |end| Resolved::Wait(lag, *end));
            }
            Fact::Error { spans, .. } if spans.peer == NO_ADDRESS => {
                book.peer_of_method(fact.name()).clone_into(&mut spans.peer)
            }
            Fact::Failure { spans, .. } if spans.peer.is_empty() => {
                book.peer_of_method(fact.name()).clone_into(&mut spans.peer)
            }
            Fact::Error { spans, .. } | Fact::Failure { spans, .. } => {
                book.peer(caller, fact.peer()).clone_into(&mut spans.peer)
            }
            Fact::Time(spans) | Fact::Calls(spans) | Fact::Retries(spans) | Fact::RoundTrip { spans, .. } => {
                let peer = book.peer(caller, fact.peer());
                let is_service = book.services.contains(peer);
                // Behind a proxy for several services, the callee of an unanswered call is unknown.
                spans.peer = if is_traced && !is_service { "" } else { peer }.to_owned();
                match fact {
                    Fact::RoundTrip {
                        kind: PeerKind::Database,
                        ..
                    } => drop(peers.databases.insert(peer.to_owned())),
                    Fact::RoundTrip {
                        kind: PeerKind::Remote, ..
                    } if !is_traced && !is_service => drop(peers.outside.insert(peer.to_owned())),
                    _ => {}
                }
            }
            _ => {}
        }
        Resolved::Fact(requests.facts.intern_owned(resolved), fact.measure())
    };
    // The caller matters only for an address at which some service has answered.
    let needs_caller = Vec::from_iter(
        all.facts
            .entries
            .iter()
            .map(|fact| book.callees.contains_key(fact.peer())),
    );
    let mut by_fact = vec![None; needs_caller.len()];
    let mut by_operation = HashMap::new();
    let mut sums = Sums::default();
    let mut rows = Vec::with_capacity(all.rows.len());
    for row in &all.rows {
        sums.from = sums.values.len();
        let mut in_callees = 0.0;
        for &(fact, value) in all.values_of(row) {
            let new = || resolve(&all.operation_of(row).service, &all.facts[fact]);
            let resolved = match needs_caller[fact as usize] {
                true => by_operation.entry((row.operation, fact)).or_insert_with(new),
                false => by_fact[fact as usize].get_or_insert_with(new),
            };
            match *resolved {
                Resolved::Fact(fact, measure) if measure.is_maximum() => sums.raise(fact, value),
                Resolved::Fact(fact, _) => *sums.of(fact) += value,
                Resolved::CalleeTime => in_callees += value,
                Resolved::Wait(lag, end) => {
                    let since_end = row.start_unix_nanos.wrapping_sub(end).cast_signed() as f32 / 1e6;
                    sums.raise(lag, since_end + value);
                }
                Resolved::Dropped => {}
            }
        }
        if in_callees > 0.0 {
            let own = sums.of(own);
            *own = (*own - in_callees).max(0.0);
        }
        rows.push(Request {
            values: sums.from..sums.values.len(),
            ..*row
        });
    }
    (requests.rows, requests.values) = (rows, sums.values);
    (requests, peers)
}
