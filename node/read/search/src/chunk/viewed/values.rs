//! Edits the values that a view shows only in part: maps, events and links with hidden attributes, and the fields of outlines.

use std::sync::Arc;

use model::Value;
use model::column::{Column, Dict, DictView, NULL_ID, OwnedValues, RowValue, Values, slice_at};
use model::otlp::edit::Message;
use model::table::RawRows;
use query::source::ColumnRef;
use query::view::{FOREIGN_NAME, Grants, View};

use crate::chunk::folded::ERROR;
use crate::chunk::{corrupt, nested};

/// `columns` hold the rows that may have `column` at all; `grants` is by row.
pub(super) fn censor(
    view: &View,
    column: &ColumnRef,
    mut columns: Vec<Column>,
    grants: &[Grants],
) -> query::Result<Vec<Column>> {
    let outlines = || Vec::from_iter((0..grants.len() as u32).filter(|row| grants[*row as usize] == 0));
    match column {
        ColumnRef::Name if view.has_outlines() => {
            let (rows, bytes) = (outlines(), FOREIGN_NAME.as_bytes().to_vec());
            let offsets = vec![0, bytes.len() as u32];
            let (ids, dict) = (vec![0; rows.len()], Arc::new(Dict::Bytes { offsets, bytes }));
            let values = OwnedValues::Dict { ids, dict };
            columns.extend((!rows.is_empty()).then_some(Column {
                rows: Some(rows),
                values,
            }));
        }
        ColumnRef::Status if view.has_outlines() => {
            let stored = Vec::from_iter(columns.drain(..).map(Arc::new).map(model::column::ColumnCow::Owned));
            let status = |(row, grants): (u32, &Grants)| match RowValue::at(&stored, row).int() {
                status if *grants != 0 || status == ERROR => status,
                _ => 0,
            };
            let values = OwnedValues::Int((0..).zip(grants).map(status).collect());
            columns.push(Column { rows: None, values });
        }
        ColumnRef::Attribute(..) | ColumnRef::Events | ColumnRef::EventsWith(_) | ColumnRef::Links
            if view.hides_any() =>
        {
            for stored in &mut columns {
                remove_hidden(view, column, stored, grants)?;
            }
        }
        _ => {}
    }
    Ok(columns)
}

/// Decodes an attribute from the events that a view shows.
pub(super) fn of_events(events: &[Arc<Column>], attribute: &ColumnRef) -> query::Result<Vec<Column>> {
    let mut columns = Vec::new();
    for events in events {
        if let OwnedValues::Raw { offsets, bytes } = &events.values {
            let all = || (0..offsets.len().saturating_sub(1) as u32).collect();
            let rows = &events.rows.clone().unwrap_or_else(all);
            columns.extend(nested::columns(RawRows { rows, offsets, bytes }, attribute, |_| 0).map_err(damaged)?);
        }
    }
    Ok(columns)
}

fn remove_hidden(view: &View, column: &ColumnRef, stored: &mut Column, grants: &[Grants]) -> query::Result<()> {
    let grants_at = |at: usize| grants[stored.rows.as_ref().map_or(at, |rows| rows[at] as usize)];
    stored.values = match (stored.view().values, column) {
        (Values::Raw { offsets, bytes }, _) => {
            let (mut new_offsets, mut new_bytes) = (vec![0], Vec::with_capacity(bytes.len()));
            for at in 0..offsets.len().saturating_sub(1) {
                let raw = slice_at(offsets, bytes, at);
                let edited = match column {
                    ColumnRef::Attribute(_, key) => view.value_without_hidden(grants_at(at), key, raw),
                    _ => view.without_hidden(grants_at(at), Message::Span, raw),
                };
                new_bytes.extend_from_slice(edited.map_err(damaged)?.as_deref().unwrap_or(raw));
                new_offsets.push(new_bytes.len() as u32);
            }
            OwnedValues::Raw {
                offsets: new_offsets,
                bytes: new_bytes,
            }
        }
        (
            Values::Dict {
                ids,
                dict: DictView::Values(values),
            },
            ColumnRef::Attribute(_, key),
        ) if values.iter().flatten().any(is_nested) => {
            // Rows with different grants may share a scope, so an entry is edited once for each set of grants.
            let (mut numbers, mut edited, mut new_ids) = (hashbrown::HashMap::new(), Vec::new(), Vec::new());
            for (at, id) in ids.iter().enumerate() {
                let number = *numbers.entry((*id, grants_at(at))).or_insert(edited.len() as u32);
                if number as usize == edited.len() {
                    let value = values.get(*id as usize).and_then(Option::as_ref);
                    edited.push(without_hidden(view, grants_at(at), key, value)?);
                }
                new_ids.push(number);
            }
            let dict = Arc::new(Dict::Values(edited));
            OwnedValues::Dict { ids: new_ids, dict }
        }
        _ => return Ok(()),
    };
    Ok(())
}

fn is_nested(value: &Value) -> bool {
    matches!(value, Value::Array(_) | Value::KvList(_))
}

/// The value of the attribute `key` without the hidden attributes inside it.
pub(super) fn without_hidden(
    view: &View,
    grants: Grants,
    key: &str,
    value: Option<&Value>,
) -> query::Result<Option<Value>> {
    let Some(nested) = value.filter(|value| is_nested(value)) else {
        return Ok(value.cloned());
    };
    let mut raw = Vec::new();
    nested.write_any_value(&mut raw);
    let edited = view.value_without_hidden(grants, key, &raw).map_err(damaged)?;
    Value::from_any_value(&edited.unwrap_or(raw)).map(Some).map_err(damaged)
}

/// Whether all values are numbers or booleans.
pub(super) fn are_numbers(values: &Values<'_>) -> bool {
    let is_number = |value: &Value| matches!(value, Value::Int(_) | Value::Double(_) | Value::Bool(_));
    match values {
        Values::Dict {
            dict: DictView::Values(values),
            ..
        } => values.iter().flatten().all(is_number),
        _ => matches!(values, Values::Int(_) | Values::Double(_) | Values::Bool(_)),
    }
}

/// Whether a gathered column has a value.
pub(super) fn has_any(values: &Values<'_>) -> bool {
    match values {
        Values::Dict {
            ids,
            dict: DictView::Values(values),
        } => ids
            .iter()
            .any(|id| values.get(*id as usize).is_some_and(Option::is_some)),
        Values::Dict { ids, .. } => ids.iter().any(|id| *id != NULL_ID),
        _ => !values.is_empty(),
    }
}

fn damaged(error: model::proto::Malformed) -> query::Error {
    corrupt("attributes", error)
}
