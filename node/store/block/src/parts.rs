//! Folds the parts and copies of spans ([`model::parts`]) row by row, before rows are written or returned as a trace.

use std::collections::HashMap;

use model::column::{DictView, Rows, Values, slice_at};
use model::otlp::span_field;
use model::ownership::resource_message;
use model::parts::{self, Completion, Member};
use model::table::OwnerIds;
use model::{SpanTable, ValueRef};
use seeded_bugs::SeededBug;

use crate::error::Result;
use crate::rows::RowsView;
use crate::section::service_name;

/// The text at a position; `None` for a column of another type.
pub(crate) fn text_at(values: Values<'_>, at: usize) -> Option<&[u8]> {
    match values {
        Values::Bytes { offsets, bytes } => Some(slice_at(offsets, bytes, at)),
        Values::Dict {
            ids,
            dict: DictView::Bytes { offsets, bytes },
        } => Some(slice_at(offsets, bytes, *ids.get(at)? as usize)),
        _ => None,
    }
}

impl RowsView<'_> {
    pub(crate) fn completion(&self, row: usize) -> Completion {
        let is_nameless = || self.names.get(self.name[row] as usize).is_empty();
        Completion::of(self.start[row], self.duration[row], self.kind[row], is_nameless)
    }

    pub(crate) fn span_key(&self, row: usize) -> (u128, u64) {
        let trace = self.traces[self.trace[row] as usize];
        (trace.to_u128(), u64::from_le_bytes(self.span_id[row]))
    }

    /// A hash of the row's trace id and span id, a third of their size.
    fn fingerprint(&self, row: usize) -> u64 {
        let (trace, id) = self.span_key(row);
        id.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ trace as u64 ^ ((trace >> 64) as u64).rotate_left(32)
    }

    /// The identity of the span in `row`, under the caller's `number`.
    ///
    /// Errors: `Corrupt` if its resource is malformed.
    pub fn member(&self, row: usize, number: u32) -> Result<Member<'_>> {
        Ok(Member {
            row: number,
            trace: self.traces[self.trace[row] as usize].to_u128(),
            id: self.span_id[row],
            completion: self.completion(row),
            kind: self.kind[row],
            start_unix_nanos: self.start[row],
            duration_nanos: self.duration[row],
            name: self.names.get(self.name[row] as usize),
            service: service_name(self.resources.get(self.resource[row] as usize))?.unwrap_or_default(),
            address: self.address(row),
        })
    }

    /// The `Resource` message of a row.
    ///
    /// Errors: `Corrupt` if it is malformed.
    pub fn resource_message(&self, row: usize) -> Result<&[u8]> {
        Ok(resource_message(self.resources.get(self.resource[row] as usize))?)
    }

    fn address(&self, row: usize) -> &[u8] {
        let columns = self
            .attributes
            .iter()
            .filter(|one| one.key == parts::ADDRESS_KEY.as_bytes());
        let mut texts = columns.filter_map(|one| {
            let at = match one.column.rows {
                Rows::All => row,
                Rows::Sparse(rows) => rows.binary_search(&(row as u32)).ok()?,
            };
            text_at(one.column.values, at)
        });
        let in_overflow = || {
            let mut overflow = model::otlp::attributes(self.overflow.get(row as u32), span_field::ATTRIBUTES).flatten();
            match ValueRef::from_any_value(overflow.find(|(key, _)| *key == parts::ADDRESS_KEY.as_bytes())?.1) {
                Ok(ValueRef::String(text)) => Some(text),
                _ => None,
            }
        };
        texts.next().or_else(in_overflow).unwrap_or_default()
    }

    /// Appends `span` with the resource and scope of `row`.
    fn append_like(&self, row: usize, span: &[u8], owners: &mut OwnerIds, table: &mut SpanTable) -> Result<()> {
        let resource = owners.resource(
            self.resource[row],
            self.resources.get(self.resource[row] as usize),
            table,
        )?;
        let scope = owners.scope(self.scope[row], self.scopes.get(self.scope[row] as usize), table)?;
        table.append(resource, scope, span)?;
        Ok(())
    }
}

/// The rows that may share their ids with another, numbered through all sources. Two bitmaps rule out 15 of 16 others, at a fraction
/// of the cost of a hash table.
fn candidates<'s, 'a>(sources: &'s [RowsView<'a>]) -> Vec<(u32, (&'s RowsView<'a>, usize))> {
    let rows = || {
        sources
            .iter()
            .flat_map(|source| (0..source.len()).map(move |row| (source, row)))
    };
    let words = (sources.iter().map(RowsView::len).sum::<usize>() / 4).next_power_of_two();
    let bit_of = |(source, row): (&RowsView<'_>, usize)| {
        let hash = source.fingerprint(row).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        ((hash >> 6) as usize & (words - 1), 1_u64 << (hash % 64))
    };
    let (mut once, mut twice) = (vec![0; words], vec![0; words]);
    rows().map(bit_of).for_each(|(word, bit)| {
        twice[word] |= once[word] & bit;
        once[word] |= bit;
    });
    let is_candidate = |(word, bit): (usize, u64)| twice[word] & bit != 0;
    (0..)
        .zip(rows())
        .filter(|(_, row)| is_candidate(bit_of(*row)))
        .collect()
}

/// The spans of some sources that had several rows.
#[derive(Debug)]
pub(crate) struct Folded {
    table: SpanTable,
    /// The rows that `table` replaces, numbered through all sources, ascending.
    pub(crate) replaced: Vec<u32>,
    /// Whether one of those rows is a part.
    pub(crate) has_parts: bool,
}

impl Folded {
    pub(crate) fn of(sources: &[RowsView<'_>]) -> Result<Self> {
        let candidates = candidates(sources);
        let rows = || candidates.iter().map(|(_, place)| *place);
        let mut keys = parts::repeated(rows().map(|(source, row)| (source.fingerprint(row), source.kind[row])));
        if seeded_bugs::is(SeededBug::KeepsCopies) {
            let parts = rows().filter(|(source, row)| source.completion(*row).is_part());
            keys = parts.map(|(source, row)| source.fingerprint(row)).collect();
        }
        let mut folded = Self {
            table: SpanTable::new(),
            replaced: Vec::new(),
            has_parts: false,
        };
        if keys.is_empty() {
            return Ok(folded);
        }
        let has_key = |(_, (source, row)): &(u32, (&RowsView<'_>, usize))| keys.contains(&source.fingerprint(*row));
        let places: Vec<_> = candidates.into_iter().filter(has_key).collect();
        let members = (0..)
            .zip(&places)
            .map(|(number, (_, (source, row)))| source.member(*row, number));
        let members = members.collect::<Result<Vec<_>>>()?;
        let is_part: Vec<bool> = members.iter().map(|member| member.completion.is_part()).collect();
        let message = |number: &u32| {
            let ((_, (source, row)), mut span) = (places[*number as usize], Vec::new());
            source.write_span(row as u32, &mut span);
            span
        };
        let resources = places.iter().map(|(_, (source, row))| source.resource_message(*row));
        let resources = resources.collect::<Result<Vec<_>>>()?;
        let mut owners_by_source: HashMap<_, OwnerIds> = HashMap::new();
        for group in parts::groups_by_owner(members, |number| resources[number as usize]) {
            let (of_parts, mut span): (Vec<_>, _) = (group.parts.iter().map(message).collect(), Vec::new());
            parts::fold(&message(&group.main), of_parts.iter().map(Vec::as_slice), &mut span)?;
            let (_, (source, row)) = places[group.main as usize];
            let owners = owners_by_source.entry(std::ptr::from_ref(source)).or_default();
            source.append_like(row, &span, owners, &mut folded.table)?;
            folded.has_parts |= group.parts.iter().any(|number| is_part[*number as usize]);
            let numbers = group.parts.iter().chain([&group.main]);
            folded.replaced.extend(numbers.map(|number| places[*number as usize].0));
        }
        folded.replaced.sort_unstable();
        Ok(folded)
    }

    /// `sources`, followed by the folded spans.
    pub(crate) fn after<'a>(&'a self, sources: &[RowsView<'a>]) -> Vec<RowsView<'a>> {
        let folded = (!self.table.is_empty()).then(|| RowsView::of_table(&self.table));
        sources.iter().cloned().chain(folded).collect()
    }
}

/// The spans of `table` with one row each; `None` if that is so already.
///
/// Errors: `Corrupt` if a row is malformed.
pub fn fold_table(table: &SpanTable) -> Result<Option<SpanTable>> {
    let rows = RowsView::of_table(table);
    let Folded {
        table: mut whole,
        replaced,
        ..
    } = Folded::of(std::slice::from_ref(&rows))?;
    if replaced.is_empty() {
        return Ok(None);
    }
    let mut span = Vec::new();
    let mut owners = OwnerIds::default();
    for row in (0..table.len() as u32).filter(|row| replaced.binary_search(row).is_err()) {
        span.clear();
        table.write_span(row, &mut span);
        rows.append_like(row as usize, &span, &mut owners, &mut whole)?;
    }
    Ok(Some(whole))
}
