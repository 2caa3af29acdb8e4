//! Converts stored column values to TraceQL values.

use std::rc::Rc;

use itertools::Itertools as _;
use model::column::{ColumnCow, ColumnView, DictView, NULL_ID, Rows, Values, slice_at};
use model::{SpanId, TraceId, Value};

use crate::value::{SpanKind, Static, Status};

/// The physical columns of one [`crate::source::ColumnRef`], kept while a chunk is scanned.
pub(crate) type Physical<'c> = Rc<Vec<ColumnCow<'c>>>;

/// How to interpret a column's numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LogicalType {
    /// Plain integers.
    #[default]
    Plain,
    /// Nanoseconds, negative read as 0.
    Duration,
    /// Nanoseconds of either sign.
    SignedDuration,
    /// OTLP status codes.
    Status,
    /// OTLP span kinds.
    Kind,
}

impl LogicalType {
    pub(crate) fn of_int(self, value: i64) -> Static {
        match self {
            LogicalType::Plain => Static::Int(value),
            LogicalType::Duration => Static::Duration(value.max(0)),
            LogicalType::SignedDuration => Static::Duration(value),
            LogicalType::Status => Static::Status(Status::from_code(value)),
            LogicalType::Kind => Static::Kind(SpanKind::from_code(value)),
        }
    }
}

/// The positions of `row` among a view's values.
pub(crate) fn positions(view: &ColumnView<'_>, row: u32) -> std::ops::Range<usize> {
    match view.rows {
        Rows::All => {
            let at = row as usize;
            if at < view.values.len() { at..at + 1 } else { 0..0 }
        }
        Rows::Sparse(rows) => {
            let first = rows.partition_point(|r| *r < row);
            let count = rows[first..].iter().take_while(|r| **r == row).count();
            first..first + count
        }
    }
}

/// The value at a position; nil for a null.
pub(crate) fn value_at(values: &Values<'_>, at: usize, logical_type: LogicalType) -> Static {
    match values {
        Values::Dict { ids, dict } => match ids.get(at) {
            Some(&NULL_ID) | None => Static::Nil,
            Some(id) => dict_value(dict, *id as usize, logical_type),
        },
        Values::Bytes { offsets, bytes } => text(slice_at(offsets, bytes, at)),
        Values::Int(values) => values.get(at).map_or(Static::Nil, |v| logical_type.of_int(*v)),
        Values::Double(values) => values.get(at).map_or(Static::Nil, |v| Static::Float(*v)),
        Values::Bool(values) => values.get(at).map_or(Static::Nil, |v| Static::Bool(*v)),
        Values::Fixed8(values) => values.get(at).map_or(Static::Nil, |id| span_id_value(*id)),
        Values::Fixed16(values) => values
            .get(at)
            .map_or(Static::Nil, |id| Static::str(&TraceId(*id).to_string())),
        Values::Raw { offsets, bytes } => raw_value(slice_at(offsets, bytes, at)),
    }
}

/// A span id in hex; nil for the all-zero id.
pub(crate) fn span_id_value(id: [u8; 8]) -> Static {
    if id == [0; 8] {
        Static::Nil
    } else {
        Static::str(&SpanId(id).to_string())
    }
}

pub(crate) fn dict_value(dict: &DictView<'_>, id: usize, logical_type: LogicalType) -> Static {
    match dict {
        DictView::Bytes { offsets, bytes } => text(slice_at(offsets, bytes, id)),
        DictView::Values(values) => match values.get(id) {
            Some(Some(Value::Int(v))) => logical_type.of_int(*v),
            Some(Some(value)) => plain_value(value),
            _ => Static::Nil,
        },
    }
}

fn text(bytes: &[u8]) -> Static {
    // Validation is several times quicker than the lossy conversion.
    Static::Str(std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into(), Into::into))
}

/// Decodes an `AnyValue` message; nil if it is malformed.
pub(crate) fn raw_value(message: &[u8]) -> Static {
    Value::from_any_value(message).map_or(Static::Nil, |value| plain_value(&value))
}

/// Converts an attribute value to TraceQL: lists of scalars stay lists, other nested values become JSON text,
/// and bytes become hex text.
pub fn plain_value(value: &Value) -> Static {
    match value {
        Value::Empty => Static::Nil,
        Value::String(text) => Static::str(text),
        Value::Bool(v) => Static::Bool(*v),
        Value::Int(v) => Static::Int(*v),
        Value::Double(v) => Static::Float(*v),
        Value::Array(items) => {
            let simple: Option<Vec<Static>> = items.iter().map(scalar).collect();
            match simple {
                Some(list) if list.is_empty() => Static::Nil,
                Some(list) => Static::List(list.into()),
                None => Static::Str(json(value).into()),
            }
        }
        Value::KvList(_) => Static::Str(json(value).into()),
        Value::Bytes(bytes) => Static::str(&format!("{:02x}", bytes.iter().format(""))),
    }
}

fn scalar(value: &Value) -> Option<Static> {
    match value {
        Value::String(_) | Value::Bool(_) | Value::Int(_) | Value::Double(_) => Some(plain_value(value)),
        _ => None,
    }
}

fn json(value: &Value) -> String {
    match value {
        Value::Empty => "null".to_owned(),
        Value::String(text) => Static::str(text).to_string(),
        Value::Bool(v) => v.to_string(),
        Value::Int(v) => v.to_string(),
        Value::Double(v) => v.to_string(),
        Value::Array(items) => format!("[{}]", items.iter().map(json).join(",")),
        Value::KvList(pairs) => {
            let mut pairs = pairs.iter().map(|(k, v)| format!("{}:{}", Static::str(k), json(v)));
            format!("{{{}}}", pairs.join(","))
        }
        Value::Bytes(_) => plain_value(value).to_string(),
    }
}

/// All stored values of `row` in the columns of one field; sorted if they come from several columns, whose relative order is
/// arbitrary.
pub(crate) fn row_values(columns: &[ColumnCow<'_>], row: u32, logical_type: LogicalType) -> Static {
    // Most fields have one value in a row, which needs no list.
    if let [column] = columns
        && let view = column.view()
        && let found = positions(&view, row)
        && found.len() == 1
        && let value = value_at(&view.values, found.start, logical_type)
        && !matches!(value, Static::List(_))
    {
        return value;
    }
    let mut found: Vec<Static> = Vec::new();
    let mut sources = 0;
    for column in columns {
        let view = column.view();
        let before = found.len();
        for at in positions(&view, row) {
            match value_at(&view.values, at, logical_type) {
                Static::Nil => {}
                Static::List(items) => found.extend(items.iter().cloned()),
                value => found.push(value),
            }
        }
        sources += usize::from(found.len() > before);
    }
    if sources > 1 {
        found.sort_by(Static::total_order);
    }
    match found.len() {
        0 => Static::Nil,
        1 => found.remove(0),
        _ => Static::List(found.into()),
    }
}
