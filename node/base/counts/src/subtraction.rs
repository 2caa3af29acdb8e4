//! Subtracts counts, so that a query can replace the counts of a trace's pieces by those of the whole trace.
//!
//! Examples and the times of the first and last span cannot be subtracted. They stay as long as their cell has any span.

use crate::table::Series;
use crate::{Breakdown, Counts, Key, SpanTally, Table};

impl SpanTally {
    fn saturating_sub(mut self, other: &SpanTally) -> SpanTally {
        self.spans = self.spans.saturating_sub(other.spans);
        self.failed = self.failed.saturating_sub(other.failed);
        self.failed_weight = self.failed_weight.saturating_sub(other.failed_weight);
        subtract_buckets(&mut self.histogram, &other.histogram);
        subtract_buckets(&mut self.long_failures, &other.long_failures);
        let weights = self.histogram.iter().map(|(_, weight)| *weight);
        self.weight = weights.fold(0, u64::saturating_add);
        if let (Some(own), Some(other)) = (&mut self.details, &other.details) {
            own.total_nanos = own.total_nanos.saturating_sub(other.total_nanos);
        }
        self
    }

    fn is_zero(&self) -> bool {
        let total_nanos = self.details.as_ref().map_or(0, |details| details.total_nanos);
        [self.spans, self.failed, self.weight, self.failed_weight, total_nanos] == [0; 5]
            && self.long_failures.is_empty()
    }
}

fn subtract_buckets(own: &mut Vec<(u16, u64)>, other: &[(u16, u64)]) {
    own.retain_mut(|(bucket, weight)| {
        if let Ok(at) = other.binary_search_by_key(&*bucket, |(bucket, _)| *bucket) {
            *weight = weight.saturating_sub(other[at].1);
        }
        *weight > 0
    });
}

impl Table {
    /// The amount by which each number of each cell exceeds the same number in `other`.
    fn saturating_sub(&self, other: &Table) -> Table {
        let mut result = Table {
            resolution: self.resolution,
            ..Table::default()
        };
        let mut others = other.series().peekable();
        for series in self.series() {
            while others.next_if(|other| other.key < series.key).is_some() {}
            result.push_difference(series, others.next_if(|other| other.key == series.key));
        }
        result
    }

    fn push_difference(&mut self, series: Series<'_>, other: Option<Series<'_>>) {
        let number = self.keys.len() as u32;
        let cells_before = self.cell_count();
        let mut subtracted = other.into_iter().flat_map(|other| other.packed()).peekable();
        for (time, packed) in series.packed() {
            while subtracted.next_if(|(other_time, _)| *other_time < time).is_some() {}
            match subtracted.next_if(|(other_time, _)| *other_time == time) {
                None => self.cells.push(number, time, |out| out.extend_from_slice(packed)),
                Some((_, other)) if other == packed => {}
                Some((_, other)) => {
                    let rest = SpanTally::unpack(packed).saturating_sub(&SpanTally::unpack(other));
                    if !rest.is_zero() {
                        self.cells.push(number, time, |out| rest.pack(out));
                    }
                }
            }
        }
        if self.cell_count() > cells_before {
            self.keys.push(series.key.clone());
        }
    }

    /// Removes from both tables the amounts that they have in common.
    fn cancel_out(&mut self, other: &mut Table) {
        if !self.keys.is_empty() && !other.keys.is_empty() {
            (*self, *other) = (self.saturating_sub(other), other.saturating_sub(self));
        }
    }

    /// The key of this table into whose pattern the name of `key` may have been folded.
    fn key_with_pattern_of(&self, key: &Key) -> Option<&Key> {
        let first = self.keys.partition_point(|own| own.service < key.service);
        let mut of_service = self.keys[first..].iter().take_while(|own| own.service == key.service);
        of_service.find(|own| {
            let renamed = || Key {
                name: own.name.clone(),
                ..key.clone()
            };
            own.name != key.name && conventions::is_named_by(&own.name, &key.name) && **own == renamed()
        })
    }

    /// Repairs the cells that an incomplete subtraction has left without spans, or with more failures than spans.
    fn with_possible_cells(&self) -> Table {
        let cells = self.series().flat_map(|series| {
            let points = series.points().filter(|(_, tally)| tally.spans > 0 && tally.weight > 0);
            points.map(move |(time, mut tally)| {
                tally.failed = tally.failed.min(tally.spans);
                tally.failed_weight = tally.failed_weight.min(tally.weight);
                (series.key.clone(), time, tally)
            })
        });
        Table {
            resolution: self.resolution,
            ..Table::from_iter(cells)
        }
    }
}

impl Counts {
    /// Removes from both the amounts that they have in common. Their difference stays the same.
    ///
    /// A cell may then have failures without spans, so the results are only fit for being added and subtracted.
    pub fn cancel_out(&mut self, other: &mut Counts) {
        for (own, other) in self.tables.iter_mut().zip(&mut other.tables) {
            own.cancel_out(other);
        }
    }

    /// Subtracts `other`. Returns the earliest time at which these counts had less than had to be subtracted, if there is one.
    #[must_use]
    pub fn subtract(&mut self, other: Counts) -> Option<u32> {
        let mut short_times = Vec::new();
        for (breakdown, mut rest) in Breakdown::ALL.into_iter().zip(other.tables) {
            let table = &mut self[breakdown];
            table.cancel_out(&mut rest);
            if !rest.keys.is_empty() {
                // A block with too many span names stores patterns instead of the names that its spans have.
                rest = rest.regroup(|key| Some(table.key_with_pattern_of(key).unwrap_or(key).clone()));
                table.cancel_out(&mut rest);
            }
            if !rest.keys.is_empty() {
                *table = table.with_possible_cells();
                short_times.extend(rest.series().map(|series| series.seen().0));
            }
        }
        short_times.into_iter().min()
    }
}

#[cfg(test)]
mod tests {
    use model::weight::ONE;
    use proptest::prelude::*;

    use super::*;
    use crate::Service;

    /// A span's name, minute, duration, failure and weight.
    type Counted = (&'static str, u32, i64, bool, u64);

    fn counts_of(spans: &[Counted]) -> Counts {
        let cell = |&(name, minute, nanos, has_failed, weight): &Counted| {
            let key = Key {
                service: Service::new("", "", "shop"),
                name: name.into(),
                ..Key::default()
            };
            (key, minute, SpanTally::of(nanos, has_failed, weight))
        };
        let mut counts = Counts::default();
        counts[Breakdown::Operations] = spans.iter().map(cell).collect();
        counts
    }

    fn any_spans() -> impl Strategy<Value = Vec<Counted>> {
        use prop::sample::select;
        let durations = vec![0, 1_000, 40_000_000_000];
        let weights = vec![ONE, 4 * ONE, ONE + 1];
        let span = (
            select(vec!["a", "b"]),
            0..3_u32,
            select(durations),
            any::<bool>(),
            select(weights),
        );
        prop::collection::vec(span, 0..12)
    }

    proptest! {
        #[test]
        fn a_correction_replaces_the_pieces_by_the_whole(others in any_spans(), pieces in any_spans(), whole in any_spans()) {
            let mut added = counts_of(&whole);
            let mut removed = counts_of(&pieces);
            added.cancel_out(&mut removed);
            let mut sum = counts_of(&[&others[..], &pieces].concat());
            sum.add(added);
            prop_assert_eq!(sum.subtract(removed), None);
            prop_assert_eq!(sum.tables, counts_of(&[others, whole].concat()).tables);
        }
    }

    #[test]
    fn a_name_is_subtracted_from_the_pattern_that_it_was_folded_into() {
        let of = |name| (name, 0, 5, false, ONE);
        let mut sum = counts_of(&[of("GET /carts/{id}"), of("GET /carts/{id}"), of("GET /health")]);
        assert_eq!(sum.subtract(counts_of(&[of("GET /carts/7")])), None);
        assert_eq!(sum, counts_of(&[of("GET /carts/{id}"), of("GET /health")]));
    }

    #[test]
    fn an_amount_that_is_not_there_is_reported_and_leaves_no_impossible_cell() {
        let mut sum = counts_of(&[("a", 3, 5, true, ONE), ("b", 4, 5, false, ONE)]);
        let removed = counts_of(&[
            ("a", 3, 5, false, ONE),
            ("a", 3, 5, false, ONE),
            ("c", 7, 5, false, ONE),
        ]);
        assert_eq!(sum.subtract(removed), Some(3));
        assert_eq!(sum, counts_of(&[("b", 4, 5, false, ONE)]));
    }
}
