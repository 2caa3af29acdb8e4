//! Lazy access to span values beyond resource, name, kind and status: as ids for fast comparison, and as text only for
//! new values.

use std::sync::Arc;

use model::otlp::{self, span_field};
use model::table::{DeduplicatedBytes, Interner, SparseBytes};
use model::{AttributeColumn, AttributeData, ValueRef, ValueType};

use crate::resource;
use crate::slice::Slice;

/// A field of a span that labels, filters or edges read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// Has a value if the span has no parent.
    Root,
    StatusMessage,
    /// An attribute of the span.
    Attribute(Box<str>),
    /// The host of the URL in an attribute of the span. The URL itself may differ in every row.
    UrlHost(&'static str),
}

/// Identifies one value of one source, for the lifetime of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ValueId {
    form: Form,
    number: u64,
}

/// One byte, so that a node and a value are hashed in one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
enum Form {
    Root,
    /// An id in the column's dictionary.
    Dictionary,
    /// An id in the label cache's interner.
    Text,
    Raw,
    Int,
    Double,
    Bool,
}

/// Reads source values in ascending row order.
#[derive(Debug)]
pub(crate) struct SourceValues<'t> {
    columns: Vec<Columns<'t>>,
    start: u32,
    /// By row from `start` on: the [`bit_of`] each source that has a value. Most look-ups find none, and end here.
    present: Vec<u32>,
}

/// Sources beyond the 32nd share bits with earlier ones.
#[inline]
fn bit_of(source: usize) -> u32 {
    1 << (source % 32)
}

/// The columns that hold a source's values, each with a cursor.
#[derive(Debug)]
enum Columns<'t> {
    Parents(&'t [[u8; 8]]),
    Messages(&'t SparseBytes, usize),
    /// One column for each value type.
    Attribute(Vec<(&'t AttributeColumn, usize)>),
    Urls(Option<(&'t AttributeColumn, usize)>),
    /// The attributes with LLM messages, the wanted key, and its text in the row that was read last.
    LlmMessages(&'t DeduplicatedBytes, Box<str>, String),
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum SourceValue<'t> {
    Root,
    Text(&'t [u8]),
    Attribute(&'t AttributeColumn, usize),
}

impl<'t> SourceValues<'t> {
    pub(crate) fn new(slice: &Slice<'t>, sources: &[Source]) -> Self {
        let Slice { table, start, end, .. } = *slice;
        let position = |rows: &[u32]| rows.partition_point(|row| *row < start);
        let columns = sources.iter().map(|source| match source {
            Source::Root => Columns::Parents(table.parent_span_id()),
            Source::StatusMessage => {
                let messages = table.status_message();
                Columns::Messages(messages, position(messages.rows()))
            }
            Source::UrlHost(key) => {
                let column = table.attribute(key.as_bytes(), ValueType::String);
                Columns::Urls(column.map(|column| (column, position(column.rows()))))
            }
            Source::Attribute(key) if model::llm_messages::is_key(key.as_bytes()) => {
                Columns::LlmMessages(&table.llm_messages().attributes, key.clone(), String::new())
            }
            Source::Attribute(key) => {
                let types = [
                    ValueType::String,
                    ValueType::Int,
                    ValueType::Double,
                    ValueType::Bool,
                    ValueType::Raw,
                ];
                let columns = types
                    .into_iter()
                    .filter_map(|value_type| table.attribute(key.as_bytes(), value_type));
                Columns::Attribute(columns.map(|column| (column, position(column.rows()))).collect())
            }
        });
        let columns: Vec<Columns<'t>> = columns.collect();
        let mut present = vec![0; end.saturating_sub(start) as usize];
        for (source, columns) in columns.iter().enumerate() {
            let mut mark = |rows: &[u32]| {
                for row in rows.iter().take_while(|row| **row < end) {
                    present[(row - start) as usize] |= bit_of(source);
                }
            };
            match columns {
                Columns::Messages(messages, at) => mark(&messages.rows()[*at..]),
                Columns::Attribute(columns) => columns.iter().for_each(|(column, at)| mark(&column.rows()[*at..])),
                Columns::Urls(column) => column.iter().for_each(|(column, at)| mark(&column.rows()[*at..])),
                Columns::LlmMessages(messages, ..) => mark(&messages.rows()[position(messages.rows())..]),
                Columns::Parents(parents) => {
                    for (bits, parent) in present.iter_mut().zip(slice.rows_of(parents)) {
                        *bits |= bit_of(source) * u32::from(*parent == [0; 8]);
                    }
                }
            }
        }
        Self {
            columns,
            start,
            present,
        }
    }

    /// The source's value at `row`, if any. Rows must ascend from call to call.
    #[inline]
    pub(crate) fn get(&mut self, source: usize, row: u32) -> Option<SourceValue<'_>> {
        if self.present.get((row - self.start) as usize)? & bit_of(source) == 0 {
            return None;
        }
        match self.columns.get_mut(source)? {
            Columns::Parents(parents) => (*parents.get(row as usize)? == [0; 8]).then_some(SourceValue::Root),
            Columns::Messages(messages, at) => {
                advance_to(messages.rows(), at, row).then(|| SourceValue::Text(messages.at(*at)))
            }
            Columns::LlmMessages(messages, key, text) => {
                *text = message_text(messages, key, row)?;
                Some(SourceValue::Text(text.as_bytes()))
            }
            Columns::Urls(column) => {
                let (column, at) = column.as_mut()?;
                match advance_to(column.rows(), at, row).then(|| column.value_at(*at))?? {
                    ValueRef::String(url) => conventions::url_host(url).map(SourceValue::Text),
                    _ => None,
                }
            }
            Columns::Attribute(columns) => {
                let mut found = None;
                for (column, at) in columns {
                    if advance_to(column.rows(), at, row) {
                        let value = SourceValue::Attribute(column, *at);
                        // With values of several types, the last one that has a text form wins.
                        if found.is_none() || value.text().is_some() {
                            found = Some(value);
                        }
                    }
                }
                found
            }
        }
    }
}

#[cold]
fn message_text(messages: &DeduplicatedBytes, key: &str, row: u32) -> Option<String> {
    let mut fields = Vec::new();
    messages.write(row, &mut fields);
    let mut pairs = otlp::attributes(&fields, span_field::ATTRIBUTES).map_while(Result::ok);
    let (_, value) = pairs.find(|(other, _)| *other == key.as_bytes())?;
    resource::text(ValueRef::from_any_value(value).ok()?).map(String::from)
}

/// Advances `at` to `row`, and returns whether `rows` has it.
#[inline]
fn advance_to(rows: &[u32], at: &mut usize, row: u32) -> bool {
    while let Some(reached) = rows.get(*at) {
        if *reached >= row {
            return *reached == row;
        }
        *at += 1;
    }
    false
}

impl SourceValue<'_> {
    /// The value's id. Strings without an id in the table are interned in `texts`.
    #[inline]
    pub(crate) fn id(self, texts: &mut Interner) -> Option<ValueId> {
        let (form, number) = match self {
            Self::Root => (Form::Root, 0),
            Self::Text(text) => (Form::Text, texts.intern(text).into()),
            Self::Attribute(column, at) => match column.data() {
                AttributeData::Dict { ids, .. } => (Form::Dictionary, u64::from(*ids.get(at)?)),
                AttributeData::Plain(values) => (Form::Text, texts.intern(values.at(at)).into()),
                AttributeData::Raw(values) => (Form::Raw, texts.intern(values.at(at)).into()),
                AttributeData::Int(values) => (Form::Int, values.get(at)?.cast_unsigned()),
                AttributeData::Double(values) => (Form::Double, values.get(at)?.to_bits()),
                AttributeData::Bool(values) => (Form::Bool, u64::from(*values.get(at)?)),
            },
        };
        Some(ValueId { form, number })
    }

    /// The value as label text; `None` if it has no text form.
    pub(crate) fn text(self) -> Option<Arc<str>> {
        match self {
            Self::Root => Some("true".into()),
            Self::Text(text) => std::str::from_utf8(text).ok().map(|text| resource::cut(text).into()),
            Self::Attribute(column, at) => resource::text(column.value_at(at)?).map(|text| Arc::from(&*text)),
        }
    }
}
