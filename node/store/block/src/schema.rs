//! The schema of a block: the fixed columns, and the attribute columns chosen for it.
//!
//! The choice is a pure function from column statistics to a [`Schema`]. The statistics come from live tables or from
//! the catalogues of blocks that are about to be merged ([`BlockStats::add_table`], [`crate::BlockIndex::add_stats`]),
//! so a streaming writer knows its schema before the first row.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use model::key_pattern::is_numbered;
use model::{SpanTable, ValueType, llm_messages};
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::schema::types::Type as ParquetType;

use crate::column_order::ColumnOrder;
use crate::error::Result;
use crate::format::{ATTRIBUTE_COLUMNS_MAX, PRESENCE_FLOOR_DIVISOR};

/// A column that every block has. The discriminant is its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Field {
    /// The tenant's name, constant within a row group. For third-party readers of a block with several tenants.
    Tenant,
    /// 16 bytes.
    TraceId,
    /// 8 bytes.
    SpanId,
    /// 8 bytes; stored only if it cannot be derived from the parent's row.
    ParentSpanId,
    /// The number of the span's descendants.
    Descendants,
    /// Distance up to the parent's row; 0 for roots and orphans.
    ParentDistance,
    /// Earliest start of the trace (of its piece here), nanoseconds since the epoch.
    TraceStart,
    /// Start, nanoseconds after [`Field::TraceStart`].
    Start,
    /// The start in seconds ([`crate::format::second::of`]), for counting per interval without decoding times.
    StartSeconds,
    /// End minus start in nanoseconds, wrapping.
    Duration,
    /// [`crate::format::duration::bucket`] of the duration.
    DurationBucket,
    /// `SpanKind`.
    Kind,
    /// `StatusCode`; -1 where the span has no status at all.
    Status,
    /// W3C flags.
    Flags,
    Name,
    /// `service.name` of the resource; null when it has none or it is not text.
    Service,
    /// Index into the section's resources.
    Resource,
    /// Index into the section's instrumentation scopes.
    Scope,
    /// `service.name` of the trace's root; null while no root is known.
    RootService,
    /// Name of the trace's root; null while no root is known.
    RootName,
    /// W3C `tracestate`.
    TraceState,
    StatusMessage,
    /// Attributes the sender dropped.
    DroppedAttributes,
    /// Events the sender dropped.
    DroppedEvents,
    /// Links the sender dropped.
    DroppedLinks,
    /// Raw `events` fields of OTLP, tags included.
    Events,
    /// Raw `links` fields of OTLP, tags included.
    Links,
    /// Raw fields that have no column, tags included.
    Extra,
    /// Raw `attributes` fields of OTLP (tag 9 included) of attributes without a column.
    Overflow,
}

impl Field {
    /// All fields, in the order of their numbers.
    pub const ALL: [Field; 29] = [
        Field::Tenant,
        Field::TraceId,
        Field::SpanId,
        Field::ParentSpanId,
        Field::Descendants,
        Field::ParentDistance,
        Field::TraceStart,
        Field::Start,
        Field::StartSeconds,
        Field::Duration,
        Field::DurationBucket,
        Field::Kind,
        Field::Status,
        Field::Flags,
        Field::Name,
        Field::Service,
        Field::Resource,
        Field::Scope,
        Field::RootService,
        Field::RootName,
        Field::TraceState,
        Field::StatusMessage,
        Field::DroppedAttributes,
        Field::DroppedEvents,
        Field::DroppedLinks,
        Field::Events,
        Field::Links,
        Field::Extra,
        Field::Overflow,
    ];

    /// The column's number, which is also its position in a file of version 1 or 2.
    pub fn ordinal(self) -> usize {
        self as usize
    }

    /// The column's name in the Parquet file. Part of the format.
    pub fn name(self) -> &'static str {
        self.spec().0
    }

    /// The physical form of its values.
    pub(crate) fn form(self) -> Form {
        self.spec().1
    }

    fn spec(self) -> (&'static str, Form, Repetition) {
        let (required, optional) = (Repetition::REQUIRED, Repetition::OPTIONAL);
        match self {
            Field::Tenant => ("tenant", Form::Text, required),
            Field::TraceId => ("trace_id", Form::Fixed16, required),
            Field::SpanId => ("span_id", Form::Fixed8, required),
            Field::ParentSpanId => ("parent_span_id", Form::Fixed8, optional),
            Field::Descendants => ("desc", Form::Int32, required),
            Field::ParentDistance => ("pdelta", Form::Int32, required),
            Field::TraceStart => ("trace_start", Form::Time, required),
            Field::Start => ("start", Form::Int64, required),
            Field::StartSeconds => ("start_s", Form::Int32, required),
            Field::Duration => ("duration", Form::Int64, required),
            Field::DurationBucket => ("dur_b", Form::Int32, required),
            Field::Kind => ("kind", Form::Int32, required),
            Field::Status => ("status_code", Form::Int32, required),
            Field::Flags => ("flags", Form::Unsigned32, required),
            Field::Name => ("name", Form::Text, required),
            Field::Service => ("service", Form::Text, optional),
            Field::Resource => ("resource_id", Form::Int32, required),
            Field::Scope => ("scope_id", Form::Int32, required),
            Field::RootService => ("root_service", Form::Text, optional),
            Field::RootName => ("root_name", Form::Text, optional),
            Field::TraceState => ("trace_state", Form::Text, optional),
            Field::StatusMessage => ("status_message", Form::Text, optional),
            Field::DroppedAttributes => ("dropped_attributes", Form::Unsigned32, optional),
            Field::DroppedEvents => ("dropped_events", Form::Unsigned32, optional),
            Field::DroppedLinks => ("dropped_links", Form::Unsigned32, optional),
            Field::Events => ("events", Form::Bytes, optional),
            Field::Links => ("links", Form::Bytes, optional),
            Field::Extra => ("extra", Form::Bytes, optional),
            Field::Overflow => ("attributes_tail", Form::Bytes, optional),
        }
    }
}

/// The physical form of a column's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Fixed8,
    Fixed16,
    Int32,
    Unsigned32,
    Int64,
    Time,
    Double,
    Bool,
    Text,
    Bytes,
}

impl Form {
    /// Bytes of one value in PLAIN encoding; 0 for byte arrays and booleans.
    pub(crate) fn width(self) -> usize {
        match self {
            Form::Fixed16 => 16,
            Form::Fixed8 | Form::Int64 | Form::Time | Form::Double => 8,
            Form::Int32 | Form::Unsigned32 => 4,
            Form::Bool | Form::Text | Form::Bytes => 0,
        }
    }
}

/// An attribute of spans: one key, one type.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AttributeKey {
    pub key: Box<[u8]>,
    pub value_type: ValueType,
}

impl AttributeKey {
    pub fn new(key: &[u8], value_type: ValueType) -> Self {
        Self {
            key: key.into(),
            value_type,
        }
    }

    /// The seed of its filter keys ([`crate::bloom::hash`]). Part of the format.
    pub fn seed(&self) -> u64 {
        // Seeds 0 and 1 are reserved for the filters of trace ids and of the overflow.
        twox_hash::XxHash3_64::oneshot_with_seed(self.value_type as u64, &self.key).max(2)
    }

    pub(crate) fn form(&self) -> Form {
        match self.value_type {
            ValueType::String => Form::Text,
            ValueType::Int => Form::Int64,
            ValueType::Double => Form::Double,
            ValueType::Bool => Form::Bool,
            ValueType::Raw => Form::Bytes,
        }
    }
}

/// One attribute column of a block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttributeDef {
    pub attribute: AttributeKey,
    /// Whether more than a tenth of the spans have the attribute, so that its dictionary ids stay uncompressed.
    pub(crate) hot: bool,
}

/// An attribute's statistics, collected before a block is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ColumnStats {
    /// The number of spans with this attribute.
    pub values: u64,
    /// Distinct values, or a lower bound.
    pub distinct: u64,
    /// Total bytes of the distinct values; only for strings.
    pub distinct_bytes: u64,
}

/// Statistics of all attributes in the input of one block.
#[derive(Debug, Clone, Default)]
pub struct BlockStats {
    pub spans: u64,
    /// By attribute.
    pub attributes: HashMap<AttributeKey, ColumnStats>,
}

impl BlockStats {
    /// Counts the columns of a live table.
    pub fn add_table(&mut self, table: &SpanTable) {
        self.spans += table.len() as u64;
        for column in table.attributes() {
            let (distinct, bytes) = match column.data() {
                model::AttributeData::Dict { dict, .. } => (dict.len(), dict.bytes().len()),
                model::AttributeData::Plain(values) => (values.rows().len(), values.bytes().len()),
                _ => (0, 0),
            };
            self.add(
                AttributeKey::new(column.key(), column.value_type()),
                ColumnStats {
                    values: column.rows().len() as u64,
                    distinct: distinct as u64,
                    distinct_bytes: bytes as u64,
                },
            );
        }
    }

    /// Adds the statistics of one attribute.
    pub fn add(&mut self, key: AttributeKey, stats: ColumnStats) {
        let sum = self.attributes.entry(key).or_default();
        sum.values += stats.values;
        sum.distinct += stats.distinct;
        sum.distinct_bytes += stats.distinct_bytes;
    }
}

/// The columns of one block: [`Field::ALL`], followed by the attribute columns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schema {
    attributes: Vec<AttributeDef>,
    pub(crate) order: ColumnOrder,
}

impl Schema {
    /// Chooses the attribute columns: the most frequent ones, at most 64, each in at least 0.5 % of the spans. Ordered
    /// by frequency, ties by key, so that equal inputs give equal blocks. Numbered keys get the columns that are left.
    /// Wide columns, such as URLs, then move to the end, so that the narrow ones can be read with one request.
    /// The messages of LLMs get none: in the overflow, keys with the same text are compressed together.
    pub fn choose(stats: &BlockStats) -> Self {
        let mut ranked: Vec<_> = stats
            .attributes
            .iter()
            .filter(|(_, s)| s.values > 0 && s.values * PRESENCE_FLOOR_DIVISOR >= stats.spans)
            .filter(|(key, _)| !llm_messages::is_key(&key.key))
            .collect();
        ranked.sort_by_cached_key(|(key, s)| (is_numbered(&key.key), Reverse(s.values), *key));
        ranked.truncate(ATTRIBUTE_COLUMNS_MAX);
        ranked.sort_by_key(|(_, s)| s.distinct_bytes > crate::GAP_BYTES_MAX.max(2 * stats.spans));
        let attributes = ranked
            .into_iter()
            .map(|(key, s)| AttributeDef {
                attribute: key.clone(),
                hot: s.values * crate::format::HOT_DIVISOR > stats.spans,
            })
            .collect();
        Self::of(attributes)
    }

    /// The schema whose attribute columns are `attributes`, in file order.
    pub(crate) fn of(attributes: Vec<AttributeDef>) -> Self {
        Self {
            attributes,
            order: ColumnOrder::ByNumber,
        }
    }

    pub(crate) fn in_order(self, order: ColumnOrder) -> Self {
        Self { order, ..self }
    }

    /// The numbers of all columns, in file order.
    pub(crate) fn file_order(&self) -> impl Iterator<Item = usize> {
        (0..self.len()).map(|position| self.order.column_at(position))
    }

    /// The attribute columns in file order.
    pub fn attributes(&self) -> &[AttributeDef] {
        &self.attributes
    }

    /// Columns in the file.
    pub fn len(&self) -> usize {
        Field::ALL.len() + self.attributes.len()
    }

    /// Always false, because every schema has the fixed columns.
    pub fn is_empty(&self) -> bool {
        false
    }

    pub(crate) fn form(&self, column: usize) -> Form {
        match Field::ALL.get(column) {
            Some(field) => field.form(),
            None => self.attributes[column - Field::ALL.len()].attribute.form(),
        }
    }

    pub(crate) fn is_optional(&self, column: usize) -> bool {
        self.repetition(column) == Repetition::OPTIONAL
    }

    fn repetition(&self, column: usize) -> Repetition {
        let field = Field::ALL.get(column);
        field.map_or(Repetition::OPTIONAL, |field| field.spec().2)
    }

    /// Column names, by number. An attribute is `span.<key>`. If that name is taken (one key with two types, or keys
    /// that differ only in invalid UTF-8), the type and then a number are appended.
    pub(crate) fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = Field::ALL.iter().map(|f| f.name().to_owned()).collect();
        for def in &self.attributes {
            let mut name = format!("span.{}", String::from_utf8_lossy(&def.attribute.key));
            let typed = match def.attribute.value_type {
                ValueType::String => "string",
                ValueType::Int => "int",
                ValueType::Double => "double",
                ValueType::Bool => "bool",
                ValueType::Raw => "any",
            };
            if names.contains(&name) {
                name = format!("{name}#{typed}");
            }
            let base = name.clone();
            let mut number = 2;
            while names.contains(&name) {
                name = format!("{base}#{number}");
                number += 1;
            }
            names.push(name);
        }
        names
    }

    /// The Parquet schema.
    pub(crate) fn parquet(&self) -> Result<Arc<ParquetType>> {
        let mut fields = Vec::with_capacity(self.len());
        let names = self.names();
        for column in self.file_order() {
            let (physical, logical, length) = match self.form(column) {
                Form::Fixed8 => (Physical::FIXED_LEN_BYTE_ARRAY, None, 8),
                Form::Fixed16 => (Physical::FIXED_LEN_BYTE_ARRAY, None, 16),
                Form::Int32 => (Physical::INT32, None, -1),
                Form::Unsigned32 => (Physical::INT32, Some(LogicalType::integer(32, false)), -1),
                Form::Int64 => (Physical::INT64, None, -1),
                Form::Time => (Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::NANOS)), -1),
                Form::Double => (Physical::DOUBLE, None, -1),
                Form::Bool => (Physical::BOOLEAN, None, -1),
                Form::Text => (Physical::BYTE_ARRAY, Some(LogicalType::String), -1),
                Form::Bytes => (Physical::BYTE_ARRAY, None, -1),
            };

            let field = ParquetType::primitive_type_builder(&names[column], physical)
                .with_repetition(self.repetition(column))
                .with_logical_type(logical)
                .with_length(length)
                .build()?;
            fields.push(Arc::new(field));
        }
        Ok(Arc::new(
            ParquetType::group_type_builder("span").with_fields(fields).build()?,
        ))
    }
}
