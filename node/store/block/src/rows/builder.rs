//! Builds an attribute column from values found in the overflow.

use std::sync::Arc;

use model::column::{Column, Dict, OwnedValues};
use model::{ValueRef, ValueType};

use super::Text;

/// Collects one sparse attribute column value by value. Strings are interned, because a key in the overflow of one block
/// may be frequent and of low cardinality in the merged block.
#[derive(Debug)]
pub(crate) struct Builder {
    rows: Vec<u32>,
    values: Building,
}

#[derive(Debug)]
enum Building {
    String {
        ids: Vec<u32>,
        dict: model::table::Interner,
    },
    Int(Vec<i64>),
    Double(Vec<f64>),
    Bool(Vec<bool>),
    Raw(Text),
}

impl Builder {
    pub(crate) fn new(value_type: ValueType) -> Self {
        let values = match value_type {
            ValueType::String => Building::String {
                ids: Vec::new(),
                dict: model::table::Interner::default(),
            },
            ValueType::Int => Building::Int(Vec::new()),
            ValueType::Double => Building::Double(Vec::new()),
            ValueType::Bool => Building::Bool(Vec::new()),
            ValueType::Raw => Building::Raw(Text::default()),
        };
        Self {
            rows: Vec::new(),
            values,
        }
    }

    /// Adds the value of `row`; returns false if that row has one already or the type differs.
    pub(crate) fn push(&mut self, row: u32, value: ValueRef<'_>) -> bool {
        if self.rows.last() == Some(&row) {
            return false;
        }
        match (&mut self.values, value) {
            (Building::String { ids, dict }, ValueRef::String(v)) => ids.push(dict.intern(v)),
            (Building::Raw(text), ValueRef::Raw(v)) => text.push(v),
            (Building::Int(values), ValueRef::Int(v)) => values.push(v),
            (Building::Double(values), ValueRef::Double(v)) => values.push(v),
            (Building::Bool(values), ValueRef::Bool(v)) => values.push(v),
            _ => return false,
        }
        self.rows.push(row);
        true
    }

    pub(crate) fn finish(self) -> Column {
        let values = match self.values {
            Building::String { ids, dict } => {
                let Text { offsets, bytes } = Text::of(&dict);
                OwnedValues::Dict {
                    ids,
                    dict: Arc::new(Dict::Bytes { offsets, bytes }),
                }
            }
            Building::Int(values) => OwnedValues::Int(values),
            Building::Double(values) => OwnedValues::Double(values),
            Building::Bool(values) => OwnedValues::Bool(values),
            Building::Raw(Text { offsets, bytes }) => OwnedValues::Raw { offsets, bytes },
        };
        Column {
            rows: Some(self.rows),
            values,
        }
    }
}
