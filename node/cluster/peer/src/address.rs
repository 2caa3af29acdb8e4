//! The address book of peers.
//!
//! Addresses come from the ring's records and from the hello of each incoming connection. The later update wins,
//! because a node that has moved connects before the ring has committed its new address.

use std::collections::HashMap;
use std::sync::Arc;

use model::NodeId;
use parking_lot::RwLock;

/// The ring's maximum of nodes, and as many former members.
const ENTRIES_MAX: usize = 2_000;

#[derive(Debug, Default)]
struct Entry {
    address: Arc<str>,
    /// The ring's last recorded address; only a change of it counts as an update.
    recorded: Option<Arc<str>>,
}

#[derive(Debug, Default)]
pub struct AddressBook {
    entries: RwLock<HashMap<NodeId, Entry>>,
}

impl AddressBook {
    pub fn address_of(&self, node: NodeId) -> Option<Arc<str>> {
        self.entries.read().get(&node).map(|entry| Arc::clone(&entry.address))
    }

    /// Records the address that the ring has for a node.
    pub fn record(&self, node: NodeId, address: &Arc<str>) {
        let is_known = |entries: &HashMap<NodeId, Entry>| {
            entries
                .get(&node)
                .is_some_and(|entry| entry.recorded.as_ref() == Some(address))
        };
        if is_known(&self.entries.read()) {
            return;
        }
        let entry = Entry {
            address: Arc::clone(address),
            recorded: Some(Arc::clone(address)),
        };
        self.insert(node, entry);
    }

    /// Records the address that a node reports for itself.
    pub fn observe(&self, node: NodeId, address: &Arc<str>) {
        if address.is_empty() || self.address_of(node).as_ref() == Some(address) {
            return;
        }
        let recorded = self.entries.read().get(&node).and_then(|entry| entry.recorded.clone());
        let entry = Entry {
            address: Arc::clone(address),
            recorded,
        };
        self.insert(node, entry);
    }

    fn insert(&self, node: NodeId, entry: Entry) {
        let mut entries = self.entries.write();
        if entries.len() < ENTRIES_MAX || entries.contains_key(&node) {
            entries.insert(node, entry);
        }
    }

    /// Drops the nodes that were removed from the ring.
    pub fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        self.entries
            .write()
            .retain(|node, entry| entry.recorded.is_none() || keep(*node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_address_wins() {
        let (address_book, node) = (AddressBook::default(), NodeId(1));
        let [a, b, c]: [Arc<str>; 3] = ["a:1".into(), "b:1".into(), "c:1".into()];
        address_book.record(node, &a);
        address_book.observe(node, &b);
        assert_eq!(address_book.address_of(node), Some(b.clone()));
        // The ring repeats its old address.
        address_book.record(node, &a);
        assert_eq!(address_book.address_of(node), Some(b));
        address_book.record(node, &c);
        assert_eq!(address_book.address_of(node), Some(c));
        address_book.retain(|_| false);
        assert_eq!(address_book.address_of(node), None);
    }

    #[test]
    fn the_address_book_is_bounded() {
        let (address_book, address) = (AddressBook::default(), Arc::from("a:1"));
        for node in 1..=ENTRIES_MAX as u64 + 1 {
            address_book.observe(NodeId(node), &address);
        }
        assert!(address_book.address_of(NodeId(ENTRIES_MAX as u64)).is_some());
        assert!(address_book.address_of(NodeId(ENTRIES_MAX as u64 + 1)).is_none());
    }
}
