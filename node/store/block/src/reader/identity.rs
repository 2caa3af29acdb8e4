//! Reads the columns that say which span a row belongs to ([`model::parts`]), without decoding whole rows.

use model::casts::to_u32;
use model::column::{Column, DictView, Rows, Values};
use model::parts::{ADDRESS_KEY, Completion, Member};
use model::{Scope, TraceId, Value};

use super::RowGroup;
use crate::error::Result;
use crate::index::BlockIndex;
use crate::parts::text_at;
use crate::schema::Field;

/// The position of a row's value in a column, if it has one.
fn position(column: &Column, row: u32) -> Option<usize> {
    match column.view().rows {
        Rows::All => Some(row as usize),
        Rows::Sparse(rows) => rows.binary_search(&row).ok(),
    }
}

/// The value of a row in a column with a dictionary of values.
fn entry(column: &Column, row: u32) -> Option<&Value> {
    match column.view().values {
        Values::Dict {
            ids,
            dict: DictView::Values(values),
        } => values.get(*ids.get(position(column, row)?)? as usize)?.as_ref(),
        _ => None,
    }
}

/// The writer chooses between plain and dictionary encoding.
fn integer(column: &Column, row: u32) -> Option<i64> {
    match (column.view().values, entry(column, row)) {
        (Values::Int(values), _) => values.get(position(column, row)?).copied(),
        (_, Some(Value::Int(value))) => Some(*value),
        _ => None,
    }
}

fn text(column: &Column, row: u32) -> Option<&[u8]> {
    match entry(column, row) {
        Some(Value::String(text)) => Some(text.as_bytes()),
        _ => text_at(column.view().values, position(column, row)?),
    }
}

impl BlockIndex {
    /// The `Resource` message with one of [`RowGroup::resource_ids`].
    pub fn resource_message(&self, id: u32) -> Result<&[u8]> {
        Ok(model::ownership::resource_message(
            self.owners().resources.view().get(id as usize),
        )?)
    }
}

impl RowGroup {
    /// The resources of ascending rows.
    pub fn resource_ids(&self, rows: &[u32]) -> Result<Vec<u32>> {
        let count = self.index.owners().resources.view().len();
        let ids = self.numbers_at(Field::Resource, rows)?.into_iter();
        let ids: Option<_> = ids
            .map(|id| u32::try_from(id).ok().filter(|id| (*id as usize) < count))
            .collect();
        ids.ok_or_else(|| self.corrupt_field(Field::Resource, "resource id"))
    }

    /// The file columns that [`RowGroup::visit_members`] reads.
    pub fn member_columns(index: &BlockIndex, group: usize) -> Vec<usize> {
        use Field::{Duration, Kind, Name, Resource, SpanId, Start, TraceStart};
        let fields = [
            Field::TraceId,
            TraceStart,
            SpanId,
            Start,
            Duration,
            Kind,
            Name,
            Resource,
        ];
        let address = Self::attribute_columns(index, group, ADDRESS_KEY.as_bytes());
        fields.into_iter().map(Field::ordinal).chain(address).collect()
    }

    /// Calls `visit` with the identity of each row whose trace `is_wanted`.
    pub fn visit_members(&self, is_wanted: impl Fn(&TraceId) -> bool, mut visit: impl FnMut(Member<'_>)) -> Result<()> {
        self.visit_members_with_resources(is_wanted, |member, _| visit(member))
    }

    /// [`RowGroup::visit_members`], with each row's `Resource` message.
    #[expect(clippy::cast_possible_truncation, reason = "a kind is stored from one byte")]
    pub fn visit_members_with_resources(
        &self,
        is_wanted: impl Fn(&TraceId) -> bool,
        mut visit: impl FnMut(Member<'_>, &[u8]),
    ) -> Result<()> {
        let (ordinals, traces) = self.traces()?;
        let wanted: Vec<bool> = traces.iter().map(is_wanted).collect();
        let rows = Vec::from_iter((0..to_u32(ordinals.len())).filter(|row| wanted[ordinals[*row as usize] as usize]));
        if rows.is_empty() {
            return Ok(());
        }
        let read = |field| self.field_at(field, &rows);
        let (ids, kinds, names) = (read(Field::SpanId)?, read(Field::Kind)?, read(Field::Name)?);
        let (starts, durations) = (read(Field::Start)?, read(Field::Duration)?);
        let services = self.index.owner_values(Scope::Resource, b"service.name")?;
        let services = services.map(|services| self.owner_column_at(Field::Resource, services, &rows));
        let (services, addresses) = (services.transpose()?, self.attribute_at(ADDRESS_KEY.as_bytes(), &rows)?);
        for (row, resource) in rows.iter().copied().zip(self.resource_ids(&rows)?) {
            let number = |column, field| integer(column, row).ok_or_else(|| self.corrupt_field(field, "numbers"));
            let id = match (ids.view().values, position(&ids, row)) {
                (Values::Fixed8(ids), Some(at)) if at < ids.len() => ids[at],
                _ => return Err(self.corrupt_field(Field::SpanId, "span ids")),
            };
            let (kind, name) = (
                number(&kinds, Field::Kind)? as u8,
                text(&names, row).unwrap_or_default(),
            );
            let start_unix_nanos = number(&starts, Field::Start)?.cast_unsigned();
            let duration_nanos = number(&durations, Field::Duration)?;
            let member = Member {
                row,
                trace: traces[ordinals[row as usize] as usize].to_u128(),
                id,
                completion: Completion::of(start_unix_nanos, duration_nanos, kind, || name.is_empty()),
                kind,
                start_unix_nanos,
                duration_nanos,
                name,
                service: services.iter().find_map(|column| text(column, row)).unwrap_or_default(),
                address: addresses
                    .iter()
                    .find_map(|column| text(column, row))
                    .unwrap_or_default(),
            };
            visit(member, self.index.resource_message(resource)?);
        }
        Ok(())
    }
}
