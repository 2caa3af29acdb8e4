//! A table of packed cells by key and time, and the sum of such tables.
//!
//! A cell's time is its first unix minute in a stored table, and the number of its step in an answer.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use hashbrown::{HashMap, HashSet};

use crate::HOUR_MINUTES;
use crate::key::{Key, Service, Text};
use crate::tally::{Accumulator, SpanTally};

/// Maximum keys with names in one table of a block; those with the most spans are chosen.
pub(crate) const KEYS_MAX: usize = 100_000;
/// Maximum memory of the cells of one table of a block. A larger table gets coarser.
pub(crate) const BYTES_MAX: usize = 24 << 20;
/// Maximum memory of the errors or statements of one table of a block.
const SUBJECT_BYTES_MAX: usize = 16 << 20;
/// A sum lets at least this many bytes of cells gather before it adds up equal ones.
const UNSUMMED_BYTES: usize = 1 << 20;
/// The estimated memory of a key with its texts.
const KEY_BYTES: usize = 160;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TableCell {
    pub(crate) key: u32,
    pub(crate) time: u32,
    pub(crate) packed: Range<usize>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TableCells {
    pub(crate) list: Vec<TableCell>,
    pub(crate) packed: Vec<u8>,
}

impl TableCells {
    pub(crate) fn push(&mut self, key: u32, time: u32, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.packed.len();
        write(&mut self.packed);
        self.list.push(TableCell {
            key,
            time,
            packed: start..self.packed.len(),
        });
    }

    /// `renumber` maps the keys of `other` to those of these cells.
    fn append(&mut self, other: TableCells, renumber: impl Fn(u32) -> u32) {
        let offset = self.packed.len();
        self.list.reserve_exact(other.list.len());
        self.list.extend(other.list.into_iter().map(|cell| TableCell {
            key: renumber(cell.key),
            time: cell.time,
            packed: offset + cell.packed.start..offset + cell.packed.end,
        }));
        self.packed.reserve_exact(other.packed.len());
        self.packed.extend(other.packed);
    }

    /// Sorts the cells, and adds up those of one key and time.
    fn compact(&mut self) {
        let position = |cell: &TableCell| u64::from(cell.key) << 32 | u64::from(cell.time);
        if self.list.is_sorted_by(|one, next| position(one) < position(next)) {
            return;
        }
        let Self { mut list, packed } = std::mem::take(self);
        list.sort_by_key(position);
        self.list.reserve(list.len());
        self.packed.reserve(packed.len());
        let mut sum = Accumulator::new();
        for run in list.chunk_by(|a, b| (a.key, a.time) == (b.key, b.time)) {
            self.push(run[0].key, run[0].time, |out| pack_sum(run, &packed, &mut sum, out));
        }
        self.list.shrink_to_fit();
        self.packed.shrink_to_fit();
    }

    fn heap_bytes(&self) -> usize {
        size_of_val(self.list.as_slice()) + self.packed.len()
    }
}

fn pack_sum(cells: &[TableCell], packed: &[u8], sum: &mut Accumulator, out: &mut Vec<u8>) {
    if let [only] = cells {
        return out.extend_from_slice(&packed[only.packed.clone()]);
    }
    cells
        .iter()
        .for_each(|cell| sum.add_packed(&packed[cell.packed.clone()]));
    sum.drain(|tally| tally.pack(out));
}

/// Invariants: keys ascend, each has a cell, and cells ascend by key and time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    pub(crate) keys: Vec<Key>,
    pub(crate) cells: TableCells,
    /// See [`Table::resolution_minutes`]; 0 for a table that was never coarsened.
    pub(crate) resolution: u32,
}

/// The cells of one key.
#[derive(Debug, Clone, Copy)]
pub struct Series<'a> {
    pub key: &'a Key,
    cells: &'a [TableCell],
    packed: &'a [u8],
}

impl<'a> Series<'a> {
    pub(crate) fn packed(&self) -> impl ExactSizeIterator<Item = (u32, &'a [u8])> + use<'a> {
        let packed = self.packed;
        self.cells
            .iter()
            .map(move |cell| (cell.time, &packed[cell.packed.clone()]))
    }

    /// The times that have spans, ascending.
    pub fn points(&self) -> impl Iterator<Item = (u32, SpanTally)> + use<'a> {
        self.packed().map(|(time, packed)| (time, SpanTally::unpack(packed)))
    }

    pub fn total(&self) -> SpanTally {
        self.total_with(|_, _| {})
    }

    /// [`Series::total`], which in the same pass gives `each` the time and the weight of every cell.
    pub fn total_with(&self, mut each: impl FnMut(u32, u64)) -> SpanTally {
        if let [only] = self.cells {
            let tally = SpanTally::unpack(&self.packed[only.packed.clone()]);
            each(only.time, tally.weight);
            return tally;
        }
        let mut sum = Accumulator::new();
        for (time, packed) in self.packed() {
            let before = sum.weight();
            sum.add_packed(packed);
            each(time, sum.weight() - before);
        }
        sum.drain(SpanTally::clone)
    }

    /// The first and the last time with spans.
    pub fn seen(&self) -> (u32, u32) {
        (self.cells[0].time, self.cells[self.cells.len() - 1].time)
    }
}

impl Table {
    /// `numbered` has the keys with the numbers that `cells` use. The cells of equal keys are added up.
    fn sorted(mut numbered: Vec<(Key, u32)>, mut cells: TableCells, resolution: u32) -> Self {
        // The stable sort merges the keys of two tables in one pass.
        numbered.sort();
        let (mut ranks, mut keys) = (vec![0; numbered.len()], Vec::with_capacity(numbered.len()));
        for (key, number) in numbered {
            if keys.last() != Some(&key) {
                keys.push(key);
            }
            ranks[number as usize] = keys.len() as u32 - 1;
        }
        keys.shrink_to_fit();
        cells
            .list
            .iter_mut()
            .for_each(|cell| cell.key = ranks[cell.key as usize]);
        cells.compact();
        Self {
            keys,
            cells,
            resolution,
        }
    }

    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    pub fn series(&self) -> impl Iterator<Item = Series<'_>> {
        let (mut rest, packed) = (self.cells.list.as_slice(), self.cells.packed.as_slice());
        std::iter::from_fn(move || {
            // Galloping, so that a series that the caller skips costs the logarithm of its cells.
            let (number, mut bound) = (rest.first()?.key, 1);
            while rest.get(bound).is_some_and(|cell| cell.key == number) {
                bound *= 2;
            }
            let length = rest[..bound.min(rest.len())].partition_point(|cell| cell.key == number);
            let (key, cells) = (&self.keys[number as usize], rest.split_off(..length)?);
            Some(Series { key, cells, packed })
        })
    }

    /// The series of the chosen keys. Quicker than [`Table::series`] if they are few.
    pub fn series_where(&self, is_chosen: impl Fn(&Key) -> bool) -> impl Iterator<Item = Series<'_>> {
        let chosen = (0..self.keys.len()).filter(move |number| is_chosen(&self.keys[*number]));
        chosen.map(|number| self.series_at(number))
    }

    /// The series of one service, found without a look at the keys of the others.
    pub fn series_of(&self, service: &Service) -> impl Iterator<Item = Series<'_>> + use<'_> {
        let first = self.keys.partition_point(|key| key.service < *service);
        let end = self.keys.partition_point(|key| key.service <= *service);
        (first..end).map(|number| self.series_at(number))
    }

    fn series_at(&self, number: usize) -> Series<'_> {
        let TableCells { list, packed } = &self.cells;
        let cells_before = |number: usize| list.partition_point(|cell| (cell.key as usize) < number);
        Series {
            key: &self.keys[number],
            cells: &list[cells_before(number)..cells_before(number + 1)],
            packed,
        }
    }

    pub fn cell_count(&self) -> usize {
        self.cells.list.len()
    }

    pub fn heap_bytes(&self) -> usize {
        let subject_bytes: usize = self.keys.iter().map(Key::subject_bytes).sum();
        self.cells.heap_bytes() + KEY_BYTES * self.keys.len() + subject_bytes
    }

    /// The length of its longest cells. In an answer: of the longest that did not fit the steps, and lie in the step of their start.
    pub fn resolution_minutes(&self) -> u32 {
        self.resolution.max(1)
    }

    /// Changes or drops each key, and adds up the series that become equal.
    #[must_use]
    pub fn regroup(&self, key: impl FnMut(&Key) -> Option<Key>) -> Table {
        let mut sum = Sum::default();
        sum.add_mapped(self, key, Some);
        sum.finish()
    }

    /// The table without the cells before `first`.
    #[must_use]
    pub fn since(&self, first: u32) -> Table {
        let mut sum = Sum::default();
        sum.add_mapped(self, |key| Some(key.clone()), |time| (time >= first).then_some(time));
        sum.finish()
    }

    /// A table by minute with cells of at least this length.
    #[must_use]
    pub fn coarsened(&self, minutes: u32) -> Table {
        let mut table = Self {
            resolution: self.resolution.max(minutes),
            ..self.clone()
        };
        table
            .cells
            .list
            .iter_mut()
            .for_each(|cell| cell.time -= cell.time % minutes);
        table.cells.compact();
        table
    }

    /// Prepares a table whose spans all lie in one step, from this unix minute on, for being added to that step. Its coarse cells
    /// may begin earlier.
    pub fn start_at(&mut self, minute: u32) {
        let length = std::mem::take(&mut self.resolution);
        for cell in &mut self.cells.list {
            if (cell.time..cell.time.saturating_add(length)).contains(&minute) {
                cell.time = minute;
            }
        }
    }

    pub fn add(&mut self, other: Table) {
        let resolution = self.resolution.max(other.resolution);
        if self.keys.is_empty() {
            *self = other;
        } else if !other.keys.is_empty() {
            let Self { keys, mut cells, .. } = std::mem::take(self);
            cells.append(other.cells, |key| keys.len() as u32 + key);
            let numbered = keys.into_iter().chain(other.keys).zip(0..);
            *self = Self::sorted(numbered.collect(), cells, resolution);
        }
        self.resolution = resolution;
    }

    /// Folds each service's excess of span names into patterns. `has_span_name` tells which keys have one.
    pub(crate) fn fold_names(&mut self, has_span_name: impl Fn(&Key) -> bool) {
        let named = Vec::from_iter(self.series().filter(|series| has_span_name(series.key)));
        let mut patterns = HashMap::new();
        for of_service in named.chunk_by(|a, b| a.key.service == b.key.service) {
            if !conventions::may_fold(of_service.iter().map(|series| &*series.key.name)) {
                continue;
            }
            let mut spans = BTreeMap::<&str, u64>::new();
            for series in of_service {
                let sum = spans.entry(&series.key.name).or_default();
                *sum = sum.saturating_add(series.total().spans);
            }
            let folded = conventions::folded_names(&spans);
            patterns.extend(
                of_service
                    .iter()
                    .filter_map(|series| Some((series.key, Text::from(&**folded.get(&*series.key.name)?)))),
            );
        }
        let folded = (!patterns.is_empty()).then(|| {
            self.regroup(|key| {
                Some(Key {
                    name: Text::clone(patterns.get(key).unwrap_or(&key.name)),
                    ..key.clone()
                })
            })
        });
        drop(patterns);
        if let Some(folded) = folded {
            *self = folded;
        }
    }

    /// Counts the rarest keys without their names and, if there are still too many, without their services. Returns whether it came
    /// to that.
    pub(crate) fn limit_keys(&mut self, keys_max: usize) -> bool {
        let subject_bytes: usize = self.keys.iter().map(Key::subject_bytes).sum();
        let fitting = (self.keys.len() * SUBJECT_BYTES_MAX).checked_div(subject_bytes);
        self.change_rarest(fitting.map_or(keys_max, |fitting| fitting.min(keys_max)), Key::unnamed);
        self.change_rarest(2 * keys_max, |key| Key {
            service: Service::default(),
            other: None,
            ..key.unnamed()
        })
    }

    fn change_rarest(&mut self, kept: usize, change: impl Fn(&Key) -> Key) -> bool {
        if self.keys.len() <= kept {
            return false;
        }
        let mut ranked = Vec::from_iter(self.series().map(|series| (series.total().spans, series.key)));
        ranked.sort_by_key(|(spans, _)| Reverse(*spans));
        let rare: HashSet<&Key> = ranked[kept..].iter().map(|(_, key)| *key).collect();
        let changed = self.regroup(|key| Some(if rare.contains(key) { change(key) } else { key.clone() }));
        drop(rare);
        *self = changed;
        true
    }

    pub(crate) fn limit_bytes(&mut self, bytes_max: usize) {
        // Only spans with random clocks need the last length, which leaves one cell for each key.
        for minutes in [5, HOUR_MINUTES, 24 * HOUR_MINUTES, u32::MAX] {
            if self.cells.heap_bytes() > bytes_max {
                *self = self.coarsened(minutes);
            }
        }
    }
}

impl FromIterator<(Key, u32, SpanTally)> for Table {
    fn from_iter<I: IntoIterator<Item = (Key, u32, SpanTally)>>(cells: I) -> Self {
        let mut sum = Sum::default();
        for (key, time, tally) in cells {
            let number = sum.number(key);
            sum.cells.push(number, time, |out| tally.pack(out));
        }
        sum.finish()
    }
}

/// Adds up many tables, in about three times the memory of the result.
#[derive(Debug, Default)]
pub struct Sum {
    keys: HashMap<Key, u32>,
    cells: TableCells,
    compacted_bytes: usize,
    subject_bytes: usize,
    pub(crate) resolution: u32,
}

impl Sum {
    fn number(&mut self, key: Key) -> u32 {
        let next = self.keys.len() as u32;
        *self.keys.entry(key).or_insert_with_key(|key| {
            self.subject_bytes += key.subject_bytes();
            next
        })
    }

    pub fn add(&mut self, table: &Table) {
        self.add_mapped(table, |key| Some(key.clone()), Some);
    }

    /// Takes over the cells of another sum as they are, so that [`Sum::finish`] adds up each histogram only once.
    pub fn append(&mut self, other: Sum) {
        let mut numbers = vec![0; other.keys.len()];
        for (key, number) in other.keys {
            numbers[number as usize] = self.number(key);
        }
        self.cells.append(other.cells, |key| numbers[key as usize]);
        self.resolution = self.resolution.max(other.resolution);
    }

    /// Adds the cells to which the functions give a key and a time.
    pub fn add_mapped(
        &mut self,
        table: &Table,
        mut key: impl FnMut(&Key) -> Option<Key>,
        time: impl Fn(u32) -> Option<u32>,
    ) {
        if self.cells.heap_bytes() > 3 * self.compacted_bytes + UNSUMMED_BYTES {
            self.cells.compact();
            self.compacted_bytes = self.cells.heap_bytes();
        }
        self.resolution = self.resolution.max(table.resolution);
        let mut sum = Accumulator::new();
        for series in table.series() {
            let runs = series.cells.chunk_by(|one, next| time(one.time) == time(next.time));
            let mut runs = runs.filter_map(|run| Some((time(run[0].time)?, run))).peekable();
            if let Some(key) = runs.peek().and_then(|_| key(series.key)) {
                let number = self.number(key);
                runs.for_each(|(at, run)| {
                    self.cells
                        .push(number, at, |out| pack_sum(run, series.packed, &mut sum, out))
                });
            }
        }
    }

    pub fn heap_bytes(&self) -> usize {
        self.cells.heap_bytes() + KEY_BYTES * self.keys.len() + self.subject_bytes
    }

    pub fn finish(self) -> Table {
        Table::sorted(self.keys.into_iter().collect(), self.cells, self.resolution)
    }
}

#[cfg(test)]
mod tests {
    use model::weight::ONE;

    use super::*;

    fn cell(service: &str, name: &str, minute: u32, spans: u64) -> (Key, u32, SpanTally) {
        let key = Key {
            service: Service::new("", "", service),
            name: name.into(),
            ..Key::default()
        };
        (key, minute, SpanTally::of_many(spans, 5, false, ONE))
    }

    #[test]
    fn the_rarest_keys_lose_their_names_and_then_their_services() {
        let mut table = Table::from_iter([cell("a", "x", 0, 9), cell("a", "y", 0, 2), cell("a", "z", 0, 1)]);
        assert!(!table.limit_keys(1));
        assert_eq!(table, Table::from_iter([cell("a", "x", 0, 9), cell("a", "", 0, 3)]));
        table.add(Table::from_iter([cell("b", "x", 0, 1)]));
        assert!(table.limit_keys(1));
        assert_eq!(
            table,
            Table::from_iter([cell("a", "x", 0, 9), cell("a", "", 0, 3), cell("", "", 0, 1)])
        );
    }

    #[test]
    fn the_series_of_a_service_are_all_its_own() {
        let cells = [("a", "x"), ("b", "x"), ("b", "y"), ("d", "x")];
        let table = Table::from_iter(cells.map(|(service, name)| cell(service, name, 0, 1)));
        for (service, names) in [("", ""), ("a", "x"), ("b", "xy"), ("c", ""), ("d", "x"), ("e", "")] {
            let found = table.series_of(&Service::new("", "", service));
            assert_eq!(String::from_iter(found.map(|series| &*series.key.name)), names);
        }
    }

    #[test]
    fn an_appended_sum_keeps_its_keys_and_its_resolution() {
        let mut sum = Sum::default();
        sum.add(&Table::from_iter([cell("b", "x", 0, 1), cell("c", "x", 0, 2)]));
        let mut other = Sum::default();
        other.add(&Table::from_iter([cell("a", "x", 0, 4), cell("b", "x", 0, 8)]).coarsened(5));
        sum.append(other);
        let expected = Table::from_iter([cell("a", "x", 0, 4), cell("b", "x", 0, 9), cell("c", "x", 0, 2)]);
        assert_eq!(sum.finish(), expected.coarsened(5));
    }

    #[test]
    fn a_large_table_gets_coarser_and_loses_no_span() {
        for (bytes_max, minutes, cells) in [(9_000, 1, 120), (1_000, 5, 24), (100, 60, 2)] {
            let mut table = Table::from_iter((0..120).map(|minute| cell("a", "x", minute, 1)));
            table.limit_bytes(bytes_max);
            assert_eq!((table.resolution_minutes(), table.cell_count()), (minutes, cells));
            assert_eq!(table.series().next().unwrap().total().spans, 120);
        }
    }
}
