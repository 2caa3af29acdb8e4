//! The shape of a request is the set of its spans and calls. Shapes tell a changed mix of endpoints from a regression,
//! and show calls that have vanished.
//!
//! A changed mix consists of known shapes in other proportions, so a difference counts only if it also holds among
//! requests of the same shape (direct standardisation). A call has vanished if requests lack it that used to make it,
//! and they do nothing in its place.

use std::collections::BTreeMap;
use std::ops::Range;

use conventions::is_generic_name;
use hashbrown::HashMap;

use crate::facts::{Fact, Measure};
use crate::statistics::{Count, fisher};
use crate::table::{Column, Table};

/// Hashes of a request's spans, with and without its path. The second stands in where the first is rare.
pub(crate) type Shape = [u64; 2];

/// A shape is known if this many old requests have it.
const KNOWN_MIN: usize = 3;
/// Requests always make a call if at most this share lacks it.
pub(crate) const EXCEPTIONS: f64 = 0.02;
/// A call belongs to an endpoint of its own if this share of the requests makes it.
const ENDPOINT_SHARE: f64 = 0.05;

/// The calls of one table. Sets of them are bit masks; a table has at most 64.
struct Calls<'t, 'a> {
    table: &'t Table<'a>,
    columns: Vec<&'t Column<'a>>,
    /// By request.
    masks: Vec<u64>,
}

impl<'t, 'a> Calls<'t, 'a> {
    fn of(table: &'t Table<'a>) -> Self {
        let columns = table.columns.iter().filter(|column| column.measure == Measure::Calls);
        let (columns, mut masks) = (Vec::from_iter(columns), vec![0; table.requests.len()]);
        for (bit, column) in columns.iter().enumerate() {
            column.values.iter().for_each(|(at, _)| masks[*at as usize] |= 1 << bit);
        }
        Self { table, columns, masks }
    }

    fn mask(&self, is_chosen: impl Fn(&Column<'_>) -> bool) -> u64 {
        let chosen = self.columns.iter().enumerate().filter(|(_, column)| is_chosen(column));
        chosen.fold(0, |mask, (bit, _)| mask | 1 << bit)
    }

    /// By call: the calls that some old request makes together with it.
    fn companions(&self) -> Vec<u64> {
        let mut masks = self.masks[self.table.old_rows()].to_vec();
        masks.sort_unstable();
        masks.dedup();
        let with = |bit| masks.iter().filter(move |mask| *mask >> bit & 1 == 1);
        let all = |bit| with(bit).fold(0, |all, mask| all | mask);
        (0..self.columns.len()).map(all).collect()
    }

    /// Whether the operation stands for several endpoints: its old requests have no call in common, and some of their
    /// calls exclude each other.
    fn is_dispatcher(&self, companions: &[u64]) -> bool {
        let all = self.table.weight(self.table.old_rows()).max(1.0);
        let share = |column: &Column<'_>| {
            let rows = column.values[..column.old].iter().map(|(at, _)| *at as usize);
            self.table.weight(rows) / all
        };
        let common = self.mask(|column| share(column) >= ENDPOINT_SHARE);
        let excludes = |(bit, with): (usize, &u64)| common >> bit & 1 == 1 && common & !with != 0;
        self.mask(|column| share(column) > 1.0 - ENDPOINT_SHARE) == 0 && companions.iter().enumerate().any(excludes)
    }

    /// The requests that would be expected to make a call, with 1 for those that do not; `None` unless it has vanished.
    fn missing(&self, bit: usize, companions: u64, groups: &Groups, old_min: usize) -> Option<Vec<(u32, f32)>> {
        let fact = self.columns[bit].fact;
        let is_renamed = |other: &Column<'_>| {
            let has_name =
                other.fact.name() == fact.name() && (!is_generic_name(fact.name()) || fact.peer().is_empty());
            // A call is named after its callee's span, which may not have arrived yet.
            let lacks_callee = other.fact.name() == fact.name() && other.fact.peer().is_empty();
            lacks_callee || (other.old == 0 && (other.fact.peer() == fact.peer() || has_name))
        };
        let made = 1 << bit | self.mask(is_renamed);
        let of_other_endpoints = self.mask(|column| column.old > 0) & !companions;
        // Either all requests of the endpoint are expected to make the call, or those that make another one.
        let is_expected = |mask: u64, other: u64| mask & of_other_endpoints == 0 && mask & other == other;
        let test = |other: u64| {
            let mut counts = [Count::default(); 2];
            for (mask, sides) in groups.counts.iter().filter(|(mask, _)| is_expected(**mask, other)) {
                for (count, requests) in counts.iter_mut().zip(sides) {
                    count.add_all(mask & made == 0, *requests);
                }
            }
            let [old, new] = counts;
            let may_be_optional = other == 0 && !is_generic_name(&self.table.operation.name);
            let is_usual = old.of >= old_min && old.share() <= if may_be_optional { 0.5 } else { EXCEPTIONS };
            (is_usual && is_vanished(old, new)).then(|| (fisher(old, new), other))
        };
        let others = (0..self.columns.len()).map(|other| 1 << other & companions & !made);
        let tested = [0]
            .into_iter()
            .chain(others.filter(|other| *other != 0))
            .filter_map(test);
        let (_, other) = tested.min_by(|a, b| a.0.total_cmp(&b.0))?;
        let rows = groups.rows.iter().map(|at| (*at, self.masks[*at as usize]));
        let rows = rows.filter(|(_, mask)| is_expected(*mask, other));
        Some(rows.map(|(at, mask)| (at, f32::from(mask & made == 0))).collect())
    }

    /// The requests that reached a service and had no error; an error explains why later calls are missing.
    fn groups(&self, service: &str) -> Groups {
        let table = self.table;
        let errors = table.sum(|column| matches!(column.measure, Measure::Failed | Measure::Error));
        // Only the facts of whole traces name a service.
        let mut is_reached = vec![service.is_empty(); errors.len()];
        let spans = table.columns.iter().filter(|column| column.measure == Measure::Time);
        for column in spans.filter(|column| !service.is_empty() && column.fact.service() == service) {
            column.values.iter().for_each(|(at, _)| is_reached[*at as usize] = true);
        }
        let mut groups = Groups::default();
        for at in (0..errors.len()).filter(|at| errors[*at] == 0.0 && is_reached[*at]) {
            groups.rows.push(at as u32);
            let sides = groups.counts.entry(self.masks[at]).or_default();
            sides[usize::from(table.new_rows().contains(&at))].add_weighted(false, table.requests[at].sampling_weight);
        }
        groups
    }
}

#[derive(Default)]
struct Groups {
    rows: Vec<u32>,
    /// By set of calls: the old and the new requests.
    counts: BTreeMap<u64, [Count; 2]>,
}

/// From the requests that lack a call: whether it is made at most half as often, or a fifth less if it always was.
fn is_vanished(old: Count, new: Count) -> bool {
    let lost = if old.share() <= EXCEPTIONS { 0.2 } else { 0.5 };
    new.of > 0 && 1.0 - new.share() <= (1.0 - old.share()) * (1.0 - lost)
}

/// Gives shapes to the tables that mix endpoints. Returns a table of `Missing` for each call that may have vanished.
pub fn examine<'a>(tables: &mut [Table<'a>], old_min: usize) -> Vec<Table<'a>> {
    let mut vanished = Vec::new();
    for table in tables.iter_mut().filter(|table| table.old_rows().len() >= old_min) {
        let calls = Calls::of(table);
        let (companions, mut groups) = (calls.companions(), HashMap::new());
        for (bit, column) in calls.columns.iter().enumerate() {
            // A call that all new requests make needs no closer look.
            if column.old >= old_min / 2 && column.new < table.new_rows().len() {
                let service = column.fact.service();
                let groups = groups.entry(service).or_insert_with(|| calls.groups(service));
                let values = calls.missing(bit, companions[bit], groups, old_min);
                vanished.extend(values.map(|values| table.part(column.fact, Measure::Missing, &values)));
            }
        }
        if is_generic_name(&table.operation.name) || calls.is_dispatcher(&companions) {
            table.shapes = shapes(table);
        }
    }
    vanished
}

pub fn shapes(table: &Table<'_>) -> Vec<Shape> {
    let mut shapes = vec![[0_u64; 2]; table.requests.len()];
    for (number, column) in (0_u64..).zip(&table.columns) {
        if matches!(column.measure, Measure::Calls | Measure::Time | Measure::Route) {
            let hash = twox_hash::XxHash3_64::oneshot(&number.to_le_bytes());
            let is_path = matches!(column.fact, Fact::Path(_));
            for (at, _) in &column.values {
                let [fine, coarse] = &mut shapes[*at as usize];
                *fine ^= hash;
                *coarse ^= if is_path { 0 } else { hash };
            }
        }
    }
    shapes
}

/// Whether the mix of shapes accounts for most of the additional requests that reach the limit.
pub(crate) fn is_changed_mix(table: &Table<'_>, is_hit: impl Fn(usize) -> bool, [old, new]: [Range<usize>; 2]) -> bool {
    let (shapes, weight) = (&table.shapes, |at: usize| table.requests[at].sampling_weight);
    if shapes.is_empty() {
        return false;
    }
    let mut known = [HashMap::new(), HashMap::new()];
    for at in old.clone() {
        for (known, shape) in known.iter_mut().zip(shapes[at]) {
            known
                .entry(shape)
                .or_insert_with(Count::default)
                .add_weighted(is_hit(at), weight(at));
        }
    }
    let share = |rows: &Range<usize>| table.count_where(rows.clone(), &is_hit).share();
    let (before, now) = (share(&old), share(&new));
    let usual = |at: usize| {
        let counts = known
            .iter()
            .zip(shapes[at])
            .filter_map(|(known, shape)| known.get(&shape));
        let mut counts = counts.filter(|count| count.of >= KNOWN_MIN);
        counts.next().map_or(before, |count| count.share())
    };
    let expected: f64 = new.clone().map(|at| usual(at) * f64::from(weight(at))).sum();
    let expected = expected / table.weight(new).max(1.0);
    now - expected < (now - before) / 2.0
}
