//! Folds the parts of spans ([`model::parts`]) row by row, before rows are written or returned as a trace.

use hashbrown::HashSet;
use model::column::{DictView, Rows, Values, slice_at};
use model::otlp::span_field;
use model::parts::{self, Completion, Member};
use model::table::read_owner;
use model::{SpanTable, ValueRef};

use crate::error::Result;
use crate::rows::RowsView;
use crate::section::service_name;

/// Rows with one id and start are compared pairwise only up to this many.
pub(crate) const COPIES_MAX: usize = 8;

/// The text at a position; `None` for a column of another type.
pub(crate) fn text_at(values: Values<'_>, at: usize) -> Option<&[u8]> {
    match values {
        Values::Bytes { offsets, bytes } => Some(slice_at(offsets, bytes, at)),
        Values::Dict {
            ids,
            dict: DictView::Bytes { offsets, bytes },
        } => Some(slice_at(offsets, bytes, ids[at] as usize)),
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
        let in_tail = || {
            let mut tail = model::otlp::attributes(self.tail.get(row as u32), span_field::ATTRIBUTES).flatten();
            match ValueRef::from_any_value(tail.find(|(key, _)| *key == parts::ADDRESS_KEY.as_bytes())?.1) {
                Ok(ValueRef::String(text)) => Some(text),
                _ => None,
            }
        };
        texts.next().or_else(in_tail).unwrap_or_default()
    }

    /// Whether `row` is an earlier state of a row of `other`, which has the same ids.
    pub(crate) fn is_earlier_copy(&self, row: usize, other: &RowsView<'_>, other_row: usize) -> bool {
        let owners = |rows: &RowsView<'_>, row: usize| {
            let resource = rows.resources.get(rows.resource[row] as usize);
            [resource, rows.scopes.get(rows.scope[row] as usize)].map(<[u8]>::to_vec)
        };
        let (mut span, mut folded) = (Vec::new(), Vec::new());
        self.write_span(row as u32, &mut span);
        other.write_span(other_row as u32, &mut folded);
        owners(self, row) == owners(other, other_row) && parts::is_earlier_copy(&span, &folded).unwrap_or(false)
    }

    /// Appends `span` with the resource and scope of `row`.
    fn append_like(&self, row: usize, span: &[u8], table: &mut SpanTable) -> Result<()> {
        let (message, schema_url) = read_owner(self.resources.get(self.resource[row] as usize))?;
        let resource = table.intern_resource(message, schema_url);
        let (message, schema_url) = read_owner(self.scopes.get(self.scope[row] as usize))?;
        let scope = table.intern_scope(message, schema_url);
        table.append(resource, scope, span)?;
        Ok(())
    }
}

/// The spans of some sources that had several rows.
#[derive(Debug)]
pub(crate) struct Folded {
    table: SpanTable,
    /// The rows that `table` replaces, numbered through all sources, ascending.
    pub(crate) replaced: Vec<u32>,
}

impl Folded {
    pub(crate) fn of(sources: &[RowsView<'_>]) -> Result<Self> {
        let rows = || {
            sources
                .iter()
                .flat_map(|source| (0..source.len()).map(move |row| (source, row)))
        };
        let parts = rows().filter(|(source, row)| source.completion(*row).is_part());
        let keys: HashSet<_> = parts.map(|(source, row)| source.span_key(row)).collect();
        let mut folded = Self {
            table: SpanTable::new(),
            replaced: Vec::new(),
        };
        if keys.is_empty() {
            return Ok(folded);
        }
        let has_key = |(_, (source, row)): &(u32, (&RowsView<'_>, usize))| keys.contains(&source.span_key(*row));
        let places: Vec<_> = (0u32..).zip(rows()).filter(has_key).collect();
        let mut members = Vec::with_capacity(places.len());
        for (number, (_, (source, row))) in (0..).zip(places.iter().copied()) {
            members.push(Member {
                row: number,
                trace: source.span_key(row).0,
                id: source.span_id[row],
                completion: source.completion(row),
                kind: source.kind[row],
                address: source.address(row),
                start_unix_nanos: source.start[row],
                service: service_name(source.resources.get(source.resource[row] as usize))?.unwrap_or_default(),
            });
        }
        let message = |number: &u32| {
            let ((_, (source, row)), mut span) = (places[*number as usize], Vec::new());
            source.write_span(row as u32, &mut span);
            span
        };
        for group in parts::groups(members) {
            let (of_parts, mut span): (Vec<_>, _) = (group.parts.iter().map(message).collect(), Vec::new());
            parts::fold(&message(&group.main), of_parts.iter().map(Vec::as_slice), &mut span)?;
            let (_, (source, row)) = places[group.main as usize];
            source.append_like(row, &span, &mut folded.table)?;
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
        mut replaced,
    } = Folded::of(std::slice::from_ref(&rows))?;
    let (mut by_ids, key) = (Vec::from_iter(0..table.len()), |row: &usize| {
        (rows.span_key(*row), rows.start[*row])
    });
    by_ids.sort_unstable_by_key(key);
    for same in by_ids
        .chunk_by(|a, b| key(a) == key(b))
        .filter(|same| (2..=COPIES_MAX).contains(&same.len()))
    {
        let is_copy = |row: &&usize| same.iter().any(|other| rows.is_earlier_copy(**row, &rows, *other));
        replaced.extend(same.iter().filter(is_copy).map(|row| *row as u32));
    }
    replaced.sort_unstable();
    if replaced.is_empty() {
        return Ok(None);
    }
    let mut span = Vec::new();
    for row in (0..table.len() as u32).filter(|row| replaced.binary_search(row).is_err()) {
        span.clear();
        table.write_span(row, &mut span);
        rows.append_like(row as usize, &span, &mut whole)?;
    }
    Ok(Some(whole))
}
