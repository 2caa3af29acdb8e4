//! Transposes sparse attribute columns into a list for each row (compressed sparse rows), so that copying many spans does not
//! search every column for every span.

use model::ValueRef;

use super::{RowsView, value_at};

/// Writes many rows as OTLP `Span` messages, with the bytes of [`RowsView::write_span`].
#[derive(Debug)]
pub struct SpanWriter<'a> {
    view: RowsView<'a>,
    attributes: AttributesByRow,
}

impl<'a> SpanWriter<'a> {
    pub(super) fn new(view: RowsView<'a>) -> Self {
        Self {
            attributes: AttributesByRow::of(&view),
            view,
        }
    }

    pub fn view(&self) -> &RowsView<'a> {
        &self.view
    }

    pub fn write_span(&self, row: u32, out: &mut Vec<u8>) {
        let attributes = self.attributes.get(&self.view, row);
        self.view.write_span_with(row, attributes, out);
    }
}

#[derive(Debug)]
struct AttributesByRow {
    /// The end of each row's entries.
    ends: Vec<u32>,
    /// (column, position in the column). The entries of one row are in column order.
    entries: Vec<(u32, u32)>,
}

impl AttributesByRow {
    fn of(view: &RowsView<'_>) -> Self {
        let mut ends = vec![0; view.len()];
        for row in view.attributes.iter().flat_map(|attribute| attribute.rows()) {
            if let Some(count) = ends.get_mut(*row as usize) {
                *count += 1;
            }
        }
        // Each count becomes the row's start, and then moves to its end while the entries are filled in.
        let mut total = 0;
        for count in &mut ends {
            total += std::mem::replace(count, total);
        }
        let mut entries = vec![(0, 0); total as usize];
        for (column, attribute) in (0..).zip(&view.attributes) {
            for (position, row) in (0..).zip(attribute.rows()) {
                if let Some(end) = ends.get_mut(*row as usize) {
                    entries[*end as usize] = (column, position);
                    *end += 1;
                }
            }
        }
        Self { ends, entries }
    }

    /// The keys and values of a row. `view` must be the one passed to [`AttributesByRow::of`].
    fn get<'a>(&self, view: &RowsView<'a>, row: u32) -> impl Iterator<Item = (&'a [u8], ValueRef<'a>)> {
        let start = row.checked_sub(1).map_or(0, |before| self.ends[before as usize]);
        let entries = &self.entries[start as usize..self.ends[row as usize] as usize];
        entries.iter().filter_map(|(column, position)| {
            let attribute = &view.attributes[*column as usize];
            Some((attribute.key, value_at(&attribute.column.values, *position as usize)?))
        })
    }
}
