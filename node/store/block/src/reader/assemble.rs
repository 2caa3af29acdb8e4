//! Row reconstruction: decodes all columns of a range of rows into [`SpanRows`].

use std::ops::Range;

use model::ValueType;
use model::casts::to_u32;
use model::table::LlmMessages;

use super::RowGroup;
use crate::decode::{DecodedRows, Dictionary, PlainValues};
use crate::error::Result;
use crate::rows::{Attribute, SpanRows, Text};
use crate::schema::Field;

impl RowGroup {
    /// All spans of the row group. Needs every column.
    pub fn all_spans(&self) -> Result<SpanRows> {
        self.spans(0..to_u32(self.len()))
    }

    /// The spans in `rows`, which must cover whole traces, as [`RowGroup::trace_rows`] returns them. Decodes only the
    /// pages that hold them. Needs every column.
    pub fn spans(&self, rows: Range<u32>) -> Result<SpanRows> {
        let rows = &rows;
        let (trace, traces) = self.traces_in(rows)?;
        let span_id = self.span_ids(rows)?;
        let parent_span_id = self.parents(rows, &span_id)?;
        let (name, names) = self.names(rows)?;
        let attributes = self.attributes(rows)?;
        let small = |field: Field, shift: i64| -> Result<Vec<u8>> {
            let numbers = self
                .numbers(field, rows)?
                .into_iter()
                .map(|n| u8::try_from(n.cast_signed() + shift));
            numbers
                .collect::<Result<Vec<u8>, _>>()
                .map_err(|_| self.corrupt_field(field, "small number"))
        };
        let dropped = |field| -> Result<(Vec<u32>, Vec<u32>)> {
            let decoded = self.decode_rows(field as usize, rows)?;
            let numbers = decoded
                .values
                .into_numbers()
                .ok_or_else(|| self.corrupt_field(field, "counts"))?;
            #[expect(
                clippy::cast_possible_truncation,
                reason = "the column has 32 bits, which the decoder has extended"
            )]
            let counts = numbers.into_iter().map(|n| n as u32).collect();
            Ok((
                decoded.rows.unwrap_or_else(|| (0..to_u32(rows.len())).collect()),
                counts,
            ))
        };
        let owners = self.index.owners().clone();
        let (resource, scope) = (
            self.numbers32(Field::Resource, rows)?,
            self.numbers32(Field::Scope, rows)?,
        );
        let (resources, scopes) = (owners.resources.view().len(), owners.scopes.view().len());
        if resource.iter().any(|r| *r as usize >= resources) || scope.iter().any(|s| *s as usize >= scopes) {
            return Err(self.corrupt_field(Field::Resource, "resource id"));
        }
        let (events, llm_events) = self.split_messages(Field::Events, rows)?;
        let (overflow, llm_attributes) = self.split_messages(Field::Overflow, rows)?;
        Ok(SpanRows {
            traces,
            trace,
            span_id,
            parent_span_id,
            start: self.starts(rows)?,
            duration: self
                .numbers(Field::Duration, rows)?
                .into_iter()
                .map(u64::cast_signed)
                .collect(),
            kind: small(Field::Kind, 0)?,
            status: small(Field::Status, 1)?,
            flags: self.numbers32(Field::Flags, rows)?,
            name,
            names,
            resource,
            scope,
            owners,
            trace_state: self.sparse(Field::TraceState, rows)?,
            status_message: self.sparse(Field::StatusMessage, rows)?,
            events,
            links: self.sparse(Field::Links, rows)?,
            extra: self.sparse(Field::Extra, rows)?,
            overflow,
            llm_messages: LlmMessages {
                attributes: llm_attributes,
                events: llm_events,
            },
            dropped: [
                dropped(Field::DroppedAttributes)?,
                dropped(Field::DroppedEvents)?,
                dropped(Field::DroppedLinks)?,
            ],
            attributes,
        })
    }

    pub(super) fn span_ids(&self, rows: &Range<u32>) -> Result<Vec<[u8; 8]>> {
        match self.decode_rows(Field::SpanId.ordinal(), rows)?.values {
            PlainValues::Fixed8(ids) if ids.len() == rows.len() => Ok(ids),
            _ => Err(self.corrupt_field(Field::SpanId, "span ids")),
        }
    }

    /// The parent id of each row: the span id of the parent's row, unless an explicit id is stored.
    pub(super) fn parents(&self, rows: &Range<u32>, span_id: &[[u8; 8]]) -> Result<Vec<[u8; 8]>> {
        let distances = self.numbers32(Field::ParentDistance, rows)?;
        let mut parents = Vec::with_capacity(span_id.len());
        for (at, distance) in distances.iter().enumerate() {
            let parent = match distance {
                0 => Some([0; 8]),
                up => at.checked_sub(*up as usize).map(|row| span_id[row]),
            };
            parents.push(parent.ok_or_else(|| self.corrupt_field(Field::ParentDistance, "parent distance"))?);
        }
        let orphans = self.decode_rows(Field::ParentSpanId.ordinal(), rows)?;
        let PlainValues::Fixed8(ids) = orphans.values else {
            return Err(self.corrupt_field(Field::ParentSpanId, "parent ids"));
        };
        match orphans.rows {
            Some(listed) => listed
                .into_iter()
                .zip(ids)
                .for_each(|(row, id)| parents[row as usize] = id),
            None => parents.copy_from_slice(&ids),
        }
        Ok(parents)
    }

    pub(super) fn names(&self, rows: &Range<u32>) -> Result<(Vec<u32>, Text)> {
        let (ids, names) = match self.decode_rows(Field::Name.ordinal(), rows)?.values {
            PlainValues::Ids {
                ids,
                dictionary: Dictionary::Text(text),
            } => (ids, text),
            PlainValues::Text(text) => ((0..to_u32(text.view().len())).collect(), text),
            _ => return Err(self.corrupt_field(Field::Name, "names")),
        };
        if ids.len() != rows.len() {
            return Err(self.corrupt_field(Field::Name, "names"));
        }
        Ok((ids, names))
    }

    fn attributes(&self, rows: &Range<u32>) -> Result<Vec<Attribute>> {
        let mut attributes = Vec::with_capacity(self.index.schema().attributes().len());
        for (at, def) in self.index.schema().attributes().iter().enumerate() {
            let column = Field::ALL.len() + at;
            // Skip a column without any value in this row group, which is common in merged and multi-tenant blocks.
            if self.chunk(column, |chunk| Ok(chunk.meta.values()))? == 0 {
                continue;
            }
            let decoded = materialize(self.decode_rows(column, rows)?, def.attribute.value_type);
            let decoded = decoded.ok_or_else(|| self.corrupt(column, 0, "attribute"))?;
            let mut column = decoded.into_column(self.index.schema().form(column));
            let listed = column.rows.take().unwrap_or_else(|| (0..to_u32(rows.len())).collect());
            if !listed.is_empty() {
                column.rows = Some(listed);
                attributes.push(Attribute {
                    key: def.attribute.clone(),
                    column,
                });
            }
        }
        Ok(attributes)
    }
}

/// Expands a dictionary of numbers; strings keep their dictionary. `None` if the values are not of `value_type`.
fn materialize(mut decoded: DecodedRows, value_type: ValueType) -> Option<DecodedRows> {
    match (&decoded.values, value_type) {
        (PlainValues::Ids { .. }, ValueType::Int) => {
            decoded.values = PlainValues::Numbers(decoded.values.into_numbers()?)
        }
        (
            PlainValues::Ids {
                dictionary: Dictionary::Text(_),
                ..
            },
            ValueType::String,
        )
        | (PlainValues::Text(_), ValueType::String | ValueType::Raw)
        | (PlainValues::Numbers(_), ValueType::Int | ValueType::Double)
        | (PlainValues::Bits(_), ValueType::Bool) => {}
        _ => return None,
    }
    Some(decoded)
}
