//! Decodes columns that are stored as raw OTLP: attributes of events, links, resources and instrumentation scopes, and
//! attributes in the overflow. They are decoded per query, for heads and blocks alike.

use std::collections::BTreeSet;
use std::sync::Arc;

use hashbrown::HashMap;

use crate::column::{Column, ColumnRef, Dict, OwnedValues};
use crate::otlp::edit::{Edit, edit_fields};
use crate::proto::{Field, Fields, Malformed, write_bytes};
use crate::table::RawRows;
use crate::{Scope, Value, ValueRef, otlp};

/// Field numbers inside `Resource`, `Event` and `Link`.
mod field {
    pub(super) const RESOURCE_ATTRIBUTES: u32 = 1;
    pub(super) const EVENT_TIME: u32 = 1;
    pub(super) const EVENT_NAME: u32 = 2;
    pub(super) const EVENT_ATTRIBUTES: u32 = 3;
    pub(super) const LINK_TRACE_ID: u32 = 1;
    pub(super) const LINK_SPAN_ID: u32 = 2;
    pub(super) const LINK_ATTRIBUTES: u32 = 4;
}

/// The message type of the raw fields, which determines the field number of their attributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Nested {
    Events,
    Links,
}

/// A column of events, links or the overflow: the owned form of [`RawRows`].
#[derive(Debug, Default)]
pub struct Messages {
    pub rows: Vec<u32>,
    pub offsets: Vec<u32>,
    pub bytes: Vec<u8>,
}

impl Messages {
    pub fn with_capacity(bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(bytes),
            ..Self::default()
        }
    }

    pub fn raw(&self) -> RawRows<'_> {
        let Self { rows, offsets, bytes } = self;
        RawRows { rows, offsets, bytes }
    }

    /// Adds a row's raw events without the attributes that `column` does not need. Returns the bytes added.
    pub fn push_events_for(&mut self, column: &ColumnRef, row: u32, events: &[u8]) -> Result<usize, Malformed> {
        let is_needed = |key: &[u8]| match column {
            ColumnRef::Attribute(_, wanted) => wanted.as_bytes() == key,
            ColumnRef::EventsWith(keys) => keys.iter().any(|wanted| wanted.as_bytes() == key),
            _ => *column == ColumnRef::Events,
        };
        let (before, mut events) = (self.bytes.len(), Fields::new(events));
        while let Some(event) = events.next_field()? {
            let edited = edit_fields(event.bytes()?, |entry| match entry.number {
                field::EVENT_ATTRIBUTES if !is_needed(otlp::read_key_value(entry.bytes()?)?.key) => Ok(Edit::Remove),
                _ => Ok(Edit::Keep),
            })?;
            write_bytes(
                &mut self.bytes,
                event.number,
                edited.as_deref().unwrap_or(event.bytes()?),
            );
        }
        self.offsets.extend(self.rows.is_empty().then_some(0));
        self.offsets
            .push(u32::try_from(self.bytes.len()).map_err(|_| Malformed::TooMany)?);
        self.rows.push(row);
        Ok(self.bytes.len() - before)
    }

    /// [`columns`], without a copy of the raw column itself.
    pub fn into_columns(self, column: &ColumnRef, start: impl Fn(u32) -> u64) -> Result<Vec<Column>, Malformed> {
        if self.rows.is_empty() || !matches!(column, ColumnRef::Events | ColumnRef::Links) {
            return columns(self.raw(), column, start);
        }
        let Self { rows, offsets, bytes } = self;
        Ok(vec![sparse(rows, OwnedValues::Raw { offsets, bytes })])
    }
}

/// Every message in every row.
fn messages(RawRows { rows, offsets, bytes }: RawRows<'_>) -> impl Iterator<Item = Result<(u32, &[u8]), Malformed>> {
    rows.iter().enumerate().flat_map(move |(position, row)| {
        let mut fields = Fields::new(crate::column::slice_at(offsets, bytes, position));
        std::iter::from_fn(move || {
            let entry = fields.next_field().transpose()?;
            Some(entry.and_then(|entry| Ok((*row, entry.bytes()?))))
        })
    })
}

/// The values of one key, split by type.
#[derive(Debug, Default)]
pub struct ValuesByType {
    text: (Vec<u32>, Vec<u32>, Vec<u8>),
    int: (Vec<u32>, Vec<i64>),
    double: (Vec<u32>, Vec<f64>),
    bool: (Vec<u32>, Vec<bool>),
    raw: (Vec<u32>, Vec<u32>, Vec<u8>),
}

impl ValuesByType {
    /// With room for this many bytes of text.
    pub fn with_capacity(bytes: usize) -> Self {
        let mut typed = Self::default();
        typed.text.2.reserve_exact(bytes);
        typed
    }

    pub fn push(&mut self, row: u32, value: ValueRef<'_>) {
        match value {
            ValueRef::String(text) => push_bytes(&mut self.text, row, text),
            ValueRef::Raw(message) => push_bytes(&mut self.raw, row, message),
            ValueRef::Int(value) => {
                self.int.0.push(row);
                self.int.1.push(value);
            }
            ValueRef::Double(value) => {
                self.double.0.push(row);
                self.double.1.push(value);
            }
            ValueRef::Bool(value) => {
                self.bool.0.push(row);
                self.bool.1.push(value);
            }
        }
    }

    pub fn into_columns(self) -> Vec<Column> {
        let (rows, offsets, bytes) = self.text;
        let text = sparse(rows, OwnedValues::Bytes { offsets, bytes });
        let (rows, offsets, bytes) = self.raw;
        let all = [
            text,
            sparse(self.int.0, OwnedValues::Int(self.int.1)),
            sparse(self.double.0, OwnedValues::Double(self.double.1)),
            sparse(self.bool.0, OwnedValues::Bool(self.bool.1)),
            sparse(rows, OwnedValues::Raw { offsets, bytes }),
        ];
        all.into_iter()
            .filter(|column| !column.view().values.is_empty())
            .collect()
    }
}

fn sparse(rows: Vec<u32>, values: OwnedValues) -> Column {
    let rows = Some(rows);
    Column { rows, values }
}

fn push_bytes((rows, offsets, bytes): &mut (Vec<u32>, Vec<u32>, Vec<u8>), row: u32, value: &[u8]) {
    if offsets.is_empty() {
        offsets.push(0);
    }
    rows.push(row);
    bytes.extend_from_slice(value);
    // Cannot overflow: these bytes are a subset of an input with 32-bit offsets.
    offsets.push(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
}

/// The raw column from which `column` is decoded, if that is the events or the links.
pub fn messages_of(column: &ColumnRef) -> Option<ColumnRef> {
    use ColumnRef::{Attribute, EventName, EventTimeSinceStart, Events, EventsWith, LinkSpanId, LinkTraceId, Links};
    match column {
        Events | EventsWith(_) | EventName | EventTimeSinceStart | Attribute(Scope::Event, _) => Some(Events),
        Links | LinkTraceId | LinkSpanId | Attribute(Scope::Link, _) => Some(Links),
        _ => None,
    }
}

/// Decodes a column of events or links from their messages; `start` gives the start of a row's span.
pub fn columns(raw: RawRows<'_>, column: &ColumnRef, start: impl Fn(u32) -> u64) -> Result<Vec<Column>, Malformed> {
    Ok(match column {
        ColumnRef::Events | ColumnRef::Links if !raw.rows.is_empty() => {
            let (offsets, bytes) = (raw.offsets.to_vec(), raw.bytes.to_vec());
            vec![sparse(raw.rows.to_vec(), OwnedValues::Raw { offsets, bytes })]
        }
        ColumnRef::EventsWith(_) => {
            let mut kept = Messages::default();
            for (at, row) in raw.rows.iter().enumerate() {
                kept.push_events_for(column, *row, crate::column::slice_at(raw.offsets, raw.bytes, at))?;
            }
            let Messages { rows, offsets, bytes } = kept;
            Vec::from_iter((!rows.is_empty()).then(|| sparse(rows, OwnedValues::Raw { offsets, bytes })))
        }
        ColumnRef::EventName => vec![event_names(raw)?],
        ColumnRef::EventTimeSinceStart => vec![event_times(raw, start)?],
        ColumnRef::LinkTraceId => vec![link_ids(raw, field::LINK_TRACE_ID, OwnedValues::Fixed16)?],
        ColumnRef::LinkSpanId => vec![link_ids(raw, field::LINK_SPAN_ID, OwnedValues::Fixed8)?],
        ColumnRef::Attribute(Scope::Event, key) => nested_attribute(raw, Nested::Events, key.as_bytes())?,
        ColumnRef::Attribute(Scope::Link, key) => nested_attribute(raw, Nested::Links, key.as_bytes())?,
        _ => Vec::new(),
    })
}

/// The attribute `key` of events or links, one column per physical type.
fn nested_attribute(raw: RawRows<'_>, nested: Nested, key: &[u8]) -> Result<Vec<Column>, Malformed> {
    let number = attributes_field(nested);
    let mut typed = ValuesByType::default();
    for message in messages(raw) {
        let (row, message) = message?;
        // A stored message may have a key twice.
        let mut last = None;
        for pair in otlp::attributes(message, number) {
            let (name, value) = pair?;
            if name == key {
                last = Some(value);
            }
        }
        if let Some(value) = last {
            typed.push(row, ValueRef::from_any_value(value)?);
        }
    }
    Ok(typed.into_columns())
}

/// The attribute `key` from the overflow, one column per physical type.
pub fn overflow_attribute(raw: RawRows<'_>, key: &[u8]) -> Result<Vec<Column>, Malformed> {
    let mut typed = ValuesByType::default();
    for message in messages(raw) {
        let (row, message) = message?;
        let pair = otlp::read_key_value(message)?;
        if pair.key == key {
            typed.push(row, ValueRef::from_any_value(pair.value)?);
        }
    }
    Ok(typed.into_columns())
}

/// [`overflow_attribute`] for all keys, in one pass.
pub fn overflow_attributes(raw: RawRows<'_>) -> Result<HashMap<&[u8], ValuesByType>, Malformed> {
    let mut by_key = HashMap::<_, ValuesByType>::new();
    for message in messages(raw) {
        let (row, message) = message?;
        let pair = otlp::read_key_value(message)?;
        by_key
            .entry(pair.key)
            .or_default()
            .push(row, ValueRef::from_any_value(pair.value)?);
    }
    Ok(by_key)
}

/// Keys of all attributes of events or links, each once.
pub fn nested_keys(raw: RawRows<'_>, nested: Nested) -> Result<Vec<Arc<str>>, Malformed> {
    let number = attributes_field(nested);
    let mut keys = Keys::default();
    for message in messages(raw) {
        let (_, message) = message?;
        for pair in otlp::attributes(message, number) {
            keys.add(pair?.0);
        }
    }
    Ok(keys.finish())
}

/// Keys of all attributes in the overflow, each once.
pub fn overflow_keys(raw: RawRows<'_>) -> Result<Vec<Arc<str>>, Malformed> {
    let mut keys = Keys::default();
    for message in messages(raw) {
        keys.add(otlp::read_key_value(message?.1)?.key);
    }
    Ok(keys.finish())
}

fn attributes_field(nested: Nested) -> u32 {
    match nested {
        Nested::Events => field::EVENT_ATTRIBUTES,
        Nested::Links => field::LINK_ATTRIBUTES,
    }
}

/// Distinct keys, ascending, bounded only by the size of their chunk. The caller applies its own limit and reports
/// truncation; a list truncated here would be mistaken for a complete one.
#[derive(Debug, Default)]
pub struct Keys(pub BTreeSet<Arc<str>>);

impl Keys {
    pub fn add(&mut self, key: &[u8]) {
        if let Ok(key) = std::str::from_utf8(key)
            && !self.0.contains(key)
        {
            self.0.insert(Arc::from(key));
        }
    }

    pub fn finish(self) -> Vec<Arc<str>> {
        self.0.into_iter().collect()
    }
}

/// Names of events, one per event.
fn event_names(raw: RawRows<'_>) -> Result<Column, Malformed> {
    let mut names = (Vec::new(), vec![0], Vec::new());
    for message in messages(raw) {
        let (row, message) = message?;
        push_bytes(&mut names, row, bytes_field(message, field::EVENT_NAME)?);
    }
    let (rows, offsets, bytes) = names;
    Ok(sparse(rows, OwnedValues::Bytes { offsets, bytes }))
}

/// Time of each event since the start of its span, in nanoseconds; `start` gives the start of a row's span.
fn event_times(raw: RawRows<'_>, start: impl Fn(u32) -> u64) -> Result<Column, Malformed> {
    let (mut rows, mut times) = (Vec::new(), Vec::new());
    for message in messages(raw) {
        let (row, message) = message?;
        let mut time = 0;
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field()? {
            if let (field::EVENT_TIME, Field::Fixed64(nanos)) = (entry.number, entry.value) {
                time = nanos;
            }
        }
        rows.push(row);
        times.push(time.wrapping_sub(start(row)).cast_signed());
    }
    Ok(sparse(rows, OwnedValues::Int(times)))
}

/// Trace ids or span ids of links. Malformed and all-zero ids are left out.
fn link_ids<const N: usize>(
    raw: RawRows<'_>,
    number: u32,
    values: fn(Vec<[u8; N]>) -> OwnedValues,
) -> Result<Column, Malformed> {
    let (mut rows, mut ids) = (Vec::new(), Vec::new());
    for message in messages(raw) {
        let (row, message) = message?;
        if let Ok(id) = <[u8; N]>::try_from(bytes_field(message, number)?)
            && id != [0; N]
        {
            rows.push(row);
            ids.push(id);
        }
    }
    Ok(sparse(rows, values(ids)))
}

fn bytes_field(message: &[u8], number: u32) -> Result<&[u8], Malformed> {
    let mut found = &[][..];
    let mut fields = Fields::new(message);
    while let Some(entry) = fields.next_field()? {
        if let (true, Field::Bytes(bytes)) = (entry.number == number, entry.value) {
            found = bytes;
        }
    }
    Ok(found)
}

/// Selects one field of the messages in a resource or scope table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceField<'a> {
    /// An attribute of the `Resource` (field 1) or `InstrumentationScope` (field 3).
    Attribute {
        /// The field number of the message's attributes.
        number: u32,
        key: &'a [u8],
    },
    /// A string field of the `InstrumentationScope`: name 1, version 2.
    Text(u32),
}

/// One value per resource or scope, in the order of ids.
pub fn resource_values<'a>(
    blobs: impl Iterator<Item = &'a [u8]>,
    wanted: ResourceField<'_>,
) -> Result<Vec<Option<Value>>, Malformed> {
    blobs
        .map(|blob| resource_value(crate::table::read_owner(blob)?.0.unwrap_or_default(), wanted))
        .collect()
}

fn resource_value(message: &[u8], wanted: ResourceField<'_>) -> Result<Option<Value>, Malformed> {
    match wanted {
        ResourceField::Text(number) => {
            let text = bytes_field(message, number)?;
            Ok((!text.is_empty()).then(|| Value::String(String::from_utf8_lossy(text).into_owned())))
        }
        ResourceField::Attribute { number, key } => {
            for pair in otlp::attributes(message, number) {
                let (name, value) = pair?;
                if name == key {
                    return Value::from_any_value(value).map(Some);
                }
            }
            Ok(None)
        }
    }
}

/// [`resource_values`] for many attributes of resources, in one pass. `None` for a key that no resource has.
pub fn resource_attributes<'a>(
    blobs: impl ExactSizeIterator<Item = &'a [u8]>,
    keys: &[Arc<str>],
) -> Result<Vec<Option<Arc<Dict>>>, Malformed> {
    let mut by_key: HashMap<&[u8], Vec<Option<Value>>> = keys.iter().map(|key| (key.as_bytes(), Vec::new())).collect();
    let count = blobs.len();
    for (id, blob) in blobs.enumerate() {
        for pair in otlp::attributes(
            crate::table::read_owner(blob)?.0.unwrap_or_default(),
            field::RESOURCE_ATTRIBUTES,
        ) {
            let (key, value) = pair?;
            if let Some(values) = by_key.get_mut(key) {
                values.resize(count, None);
                values[id].get_or_insert(Value::from_any_value(value)?);
            }
        }
    }
    let found = by_key.into_iter().filter(|(_, values)| !values.is_empty());
    let found: HashMap<_, _> = found
        .map(|(key, values)| (key, Arc::new(Dict::Values(values))))
        .collect();
    Ok(keys.iter().map(|key| found.get(key.as_bytes()).cloned()).collect())
}

/// The distinct attribute keys of all resources or scopes; `number` is the field number of the attributes.
pub fn resource_keys<'a>(blobs: impl Iterator<Item = &'a [u8]>, number: u32) -> Result<Vec<Arc<str>>, Malformed> {
    let mut keys = Keys::default();
    for blob in blobs {
        for pair in otlp::attributes(crate::table::read_owner(blob)?.0.unwrap_or_default(), number) {
            keys.add(pair?.0);
        }
    }
    Ok(keys.finish())
}

/// A column that gives each row the value of its resource or scope; no column if none has a value.
pub fn resource_column(ids: &[u32], values: Vec<Option<Value>>) -> Vec<Column> {
    if values.iter().all(Option::is_none) {
        return Vec::new();
    }
    let (ids, dict) = (ids.to_vec(), Arc::new(Dict::Values(values)));
    let values = OwnedValues::Dict { ids, dict };
    vec![Column { rows: None, values }]
}
