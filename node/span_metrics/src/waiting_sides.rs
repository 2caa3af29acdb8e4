//! The sides of the recent spans of one shard. Each is held in one place, whose number the spans have: with an `Arc` in every
//! span, each would cost two atomic operations.
//!
//! Spans go in the order in which they came, so a place is free when the newest of its spans has gone.

use std::sync::Arc;

use crate::sides::Side;

/// Places that are looked at for a free one before there is another: so there are not many more than are in use.
const LOOKS: usize = 8;

/// Where a side is held while a span of it is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place(u32);

/// A side and where it was held last.
#[derive(Debug)]
pub(crate) struct PlacedSide {
    pub(crate) side: Arc<Side>,
    place: Place,
}

impl PlacedSide {
    pub(crate) fn new(side: Arc<Side>) -> Self {
        Self {
            side,
            place: Place(u32::MAX),
        }
    }
}

#[derive(Debug)]
struct Held {
    side: Arc<Side>,
    /// Number of its newest span.
    newest: u32,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct WaitingSides {
    places: Vec<Held>,
    /// Where a free place was looked for last.
    looked_at: usize,
}

impl WaitingSides {
    /// Holds a side for the span with this number. `has_gone` tells whether the span of a number is kept no more.
    #[inline]
    pub(crate) fn hold(&mut self, side: &mut PlacedSide, number: u32, has_gone: impl Fn(u32) -> bool) -> Place {
        match self.places.get_mut(side.place.0 as usize) {
            Some(held) if Arc::ptr_eq(&held.side, &side.side) => held.newest = number,
            _ => side.place = self.add(&side.side, number, has_gone),
        }
        side.place
    }

    fn add(&mut self, side: &Arc<Side>, number: u32, has_gone: impl Fn(u32) -> bool) -> Place {
        let held = Held {
            side: Arc::clone(side),
            newest: number,
        };
        for _ in 0..LOOKS.min(self.places.len()) {
            self.looked_at = (self.looked_at + 1) % self.places.len();
            if let Some(place) = self.places.get_mut(self.looked_at)
                && has_gone(place.newest)
            {
                *place = held;
                return Place(self.looked_at as u32);
            }
        }
        self.places.push(held);
        Place(self.places.len() as u32 - 1)
    }

    /// Frees unused slots after a peak.
    pub(crate) fn shrink(&mut self, has_gone: impl Fn(u32) -> bool) {
        while self.places.pop_if(|place| has_gone(place.newest)).is_some() {}
        if self.places.capacity() > 4 * self.places.len().max(LOOKS) {
            self.places.shrink_to(2 * self.places.len());
        }
    }

    /// The side that is held there.
    #[inline]
    pub(crate) fn get(&self, place: Place) -> Option<&Side> {
        self.places.get(place.0 as usize).map(|held| &*held.side)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;
    use crate::sides::Role;

    fn side(id: u64) -> PlacedSide {
        PlacedSide::new(Arc::new(Side {
            id,
            service: "shop".into(),
            role: Role::Calls,
            is_messaging: false,
            is_error: false,
            is_filtered: false,
            database: None,
            peer: None,
            is_answered: AtomicBool::default(),
            dimensions: Box::default(),
        }))
    }

    #[test]
    fn a_place_is_free_when_the_newest_of_its_spans_has_gone() {
        let mut sides = WaitingSides::default();
        let (mut first, mut second, mut third) = (side(1), side(2), side(3));
        let all_wait = |_| false;
        let of_first = sides.hold(&mut first, 0, all_wait);
        let of_second = sides.hold(&mut second, 1, all_wait);
        assert_ne!(of_first, of_second);
        assert_eq!(sides.hold(&mut first, 2, all_wait), of_first);
        let of_third = sides.hold(&mut third, 3, |number| number < 2);
        assert_eq!(of_third, of_second);
        // The remembered slot now holds another side.
        let of_second = sides.hold(&mut second, 4, all_wait);
        let held = [of_first, of_second, of_third].map(|place| sides.get(place).unwrap().id);
        assert_eq!((held, sides.places.len()), ([1, 2, 3], 3));
        sides.shrink(|number| number < 3 || number == 4);
        assert_eq!(sides.places.len(), 2);
        sides.shrink(|_| true);
        assert!(sides.places.is_empty() && sides.get(of_first).is_none());
    }
}
