//! A slab for the endpoints of one shard's recent spans. Spans hold slot numbers, because an `Arc` in every span would cost two
//! atomic operations each.
//!
//! Spans are evicted in the order of arrival, so a slot is free once the newest of its spans is evicted.

use std::sync::Arc;

use crate::endpoints::EdgeEndpoint;

/// Slots probed for a free one before the slab grows. Keeps the slab close to the number of slots in use.
const PROBES: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot(u32);

/// An endpoint and its latest slot, which may have been reused since.
#[derive(Debug)]
pub(crate) struct SlottedEndpoint {
    pub(crate) endpoint: Arc<EdgeEndpoint>,
    slot: Slot,
}

impl SlottedEndpoint {
    pub(crate) fn new(endpoint: Arc<EdgeEndpoint>) -> Self {
        Self {
            endpoint,
            slot: Slot(u32::MAX),
        }
    }
}

#[derive(Debug)]
struct Occupant {
    endpoint: Arc<EdgeEndpoint>,
    /// Sequence number of the endpoint's newest span.
    newest: u32,
}

#[derive(Debug, Default)]
pub(crate) struct EndpointSlots {
    slots: Vec<Occupant>,
    /// Where the last probe for a free slot ended.
    cursor: usize,
}

impl EndpointSlots {
    /// Holds an endpoint for the span with this number. `is_evicted` tests whether a span was evicted.
    #[inline]
    pub(crate) fn hold(
        &mut self,
        endpoint: &mut SlottedEndpoint,
        number: u32,
        is_evicted: impl Fn(u32) -> bool,
    ) -> Slot {
        match self.slots.get_mut(endpoint.slot.0 as usize) {
            Some(held) if Arc::ptr_eq(&held.endpoint, &endpoint.endpoint) => held.newest = number,
            _ => endpoint.slot = self.add(&endpoint.endpoint, number, is_evicted),
        }
        endpoint.slot
    }

    fn add(&mut self, endpoint: &Arc<EdgeEndpoint>, number: u32, is_evicted: impl Fn(u32) -> bool) -> Slot {
        let held = Occupant {
            endpoint: Arc::clone(endpoint),
            newest: number,
        };
        for _ in 0..PROBES.min(self.slots.len()) {
            self.cursor = (self.cursor + 1) % self.slots.len();
            if let Some(slot) = self.slots.get_mut(self.cursor)
                && is_evicted(slot.newest)
            {
                *slot = held;
                return Slot(self.cursor as u32);
            }
        }
        self.slots.push(held);
        Slot(self.slots.len() as u32 - 1)
    }

    /// Frees unused slots after a peak.
    pub(crate) fn shrink(&mut self, is_evicted: impl Fn(u32) -> bool) {
        while self.slots.pop_if(|slot| is_evicted(slot.newest)).is_some() {}
        if self.slots.capacity() > 4 * self.slots.len().max(PROBES) {
            self.slots.shrink_to(2 * self.slots.len());
        }
    }

    #[inline]
    pub(crate) fn get(&self, slot: Slot) -> Option<&EdgeEndpoint> {
        self.slots.get(slot.0 as usize).map(|held| &*held.endpoint)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;
    use crate::endpoints::Role;

    fn endpoint(id: u64) -> SlottedEndpoint {
        SlottedEndpoint::new(Arc::new(EdgeEndpoint {
            id,
            service: "shop".into(),
            role: Role::Calls,
            is_messaging: false,
            is_error: false,
            is_filtered: false,
            database: None,
            peer: None,
            queue: None,
            has_callee_spans: AtomicBool::default(),
            dimensions: Box::default(),
        }))
    }

    #[test]
    fn a_slot_is_free_once_its_newest_span_is_evicted() {
        let mut endpoints = EndpointSlots::default();
        let (mut first, mut second, mut third) = (endpoint(1), endpoint(2), endpoint(3));
        let none_evicted = |_| false;
        let of_first = endpoints.hold(&mut first, 0, none_evicted);
        let of_second = endpoints.hold(&mut second, 1, none_evicted);
        assert_ne!(of_first, of_second);
        assert_eq!(endpoints.hold(&mut first, 2, none_evicted), of_first);
        let of_third = endpoints.hold(&mut third, 3, |number| number < 2);
        assert_eq!(of_third, of_second);
        // The cached slot now holds another endpoint.
        let of_second = endpoints.hold(&mut second, 4, none_evicted);
        let held = [of_first, of_second, of_third].map(|slot| endpoints.get(slot).unwrap().id);
        assert_eq!((held, endpoints.slots.len()), ([1, 2, 3], 3));
        endpoints.shrink(|number| number < 3 || number == 4);
        assert_eq!(endpoints.slots.len(), 2);
        endpoints.shrink(|_| true);
        assert!(endpoints.slots.is_empty() && endpoints.get(of_first).is_none());
    }
}
