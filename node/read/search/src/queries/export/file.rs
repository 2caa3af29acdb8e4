//! The Parquet file of an export: its fixed schema, and row groups that are encoded on several threads and appended in turn.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use parquet::basic::Type;
use parquet::column::writer::ColumnCloseResult;
use parquet::data_type::ByteArray;
use parquet::file::metadata::{ColumnChunkMetaData, KeyValue, ParquetMetaDataReader};
use parquet::file::statistics::Statistics;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::SchemaDescriptor;
use query::budget::Budget;
use query::codec::{Codec, Malformed, write_bytes};
use query::flat::{Attributes, FlatSpan, FlatSpans, Nested, Text};
use twox_hash::XxHash3_64;
use zstd::bulk::Compressor;

use super::column::ColumnEncoder;

/// Rows that are encoded between two checks of the budget.
const BATCH_ROWS: usize = 2048;
const ZSTD_LEVEL: i32 = 1;

/// Users' SQL depends on this schema: columns may be added, and never changed. [`COLUMNS`] has its leaves in the same order.
static SCHEMA: LazyLock<SchemaDescriptor> = LazyLock::new(|| {
    let map = |name: &str| {
        format!(
            "required group {name} (MAP) {{ repeated group key_value {{ required binary key (STRING); required binary value (STRING); }} }}"
        )
    };
    let list = |name: &str, fields: &str| {
        let attributes = map("attributes");
        format!(
            "required group {name} (LIST) {{ repeated group list {{ required group element {{ {fields} {attributes} }} }} }}"
        )
    };
    let nested = [
        map("resource"),
        map("attributes"),
        list(
            "events",
            "required int64 time (TIMESTAMP(NANOS,true)); required binary name (STRING);",
        ),
        list(
            "links",
            "required binary trace_id (STRING); required binary span_id (STRING);",
        ),
    ];
    let message = format!(
        "message spans {{
            required binary trace_id (STRING);
            required binary span_id (STRING);
            optional binary parent_span_id (STRING);
            required binary service (STRING);
            required binary name (STRING);
            required binary kind (STRING);
            required int64 start_time (TIMESTAMP(NANOS,true));
            optional int64 end_time (TIMESTAMP(NANOS,true));
            optional int64 duration_ns;
            required binary status (STRING);
            required binary status_message (STRING);
            required binary scope_name (STRING);
            required binary scope_version (STRING);
            {}
        }}",
        nested.concat()
    );
    SchemaDescriptor::new(Arc::new(parse_message_type(&message).expect("the schema is valid")))
});

const COLUMNS: [fn(&FlatSpan, &mut Leaf<'_>); 25] = [
    |span, leaf| leaf.text(span.trace_id, 0),
    |span, leaf| leaf.text(span.span_id, 0),
    |span, leaf| leaf.each(span.parent_span_id.as_slice(), |leaf, id, _| leaf.text(*id, 0)),
    |span, leaf| leaf.text(span.service, 0),
    |span, leaf| leaf.text(span.name, 0),
    |span, leaf| leaf.text(span.kind, 0),
    |span, leaf| leaf.int(span.start_unix_nanos.cast_signed(), 0),
    |span, leaf| {
        let end = |duration: &i64| span.start_unix_nanos.cast_signed().saturating_add(*duration);
        leaf.each(span.duration_nanos.as_slice(), |leaf, duration, _| {
            leaf.int(end(duration), 0)
        });
    },
    |span, leaf| {
        leaf.each(span.duration_nanos.as_slice(), |leaf, duration, _| {
            leaf.int(*duration, 0)
        })
    },
    |span, leaf| leaf.text(span.status, 0),
    |span, leaf| leaf.text(span.status_message, 0),
    |span, leaf| leaf.text(span.scope_name, 0),
    |span, leaf| leaf.text(span.scope_version, 0),
    |span, leaf| leaf.resource(span, |(key, _)| key),
    |span, leaf| leaf.resource(span, |(_, value)| value),
    |span, leaf| leaf.each(&span.attributes, |leaf, (key, _), repeats| leaf.text(*key, repeats)),
    |span, leaf| leaf.each(&span.attributes, |leaf, (_, value), repeats| leaf.text(*value, repeats)),
    |span, leaf| {
        leaf.each(&span.events, |leaf, event, repeats| {
            leaf.int(event.unix_nanos.cast_signed(), repeats)
        })
    },
    |span, leaf| leaf.each(&span.events, |leaf, event, repeats| leaf.text(event.name, repeats)),
    |span, leaf| leaf.inner_maps(&span.events, |(key, _)| key),
    |span, leaf| leaf.inner_maps(&span.events, |(_, value)| value),
    |span, leaf| leaf.each(&span.links, |leaf, link, repeats| leaf.text(link.trace_id, repeats)),
    |span, leaf| leaf.each(&span.links, |leaf, link, repeats| leaf.text(link.span_id, repeats)),
    |span, leaf| leaf.inner_maps(&span.links, |(key, _)| key),
    |span, leaf| leaf.inner_maps(&span.links, |(_, value)| value),
];

/// A leaf of the schema while its spans are added.
struct Leaf<'a> {
    column: ColumnEncoder<'a>,
    resources: &'a [Attributes],
}

impl Leaf<'_> {
    /// Adds the keys or the values of a span's resource.
    fn resource(&mut self, span: &FlatSpan, side: fn((Text, Text)) -> Text) {
        let texts = self.resources[span.resource].iter().copied().map(side);
        self.column.shared_list(span.resource, texts);
    }

    fn text(&mut self, text: Text, repetition: u32) {
        self.column.text(text, repetition);
    }

    fn int(&mut self, value: i64, repetition: u32) {
        self.column.int(value, repetition);
    }

    /// Adds a span's list, map or optional value; `add` gets each item with its repetition level.
    fn each<T>(&mut self, items: &[T], add: impl Fn(&mut Self, &T, u32)) {
        if items.is_empty() {
            self.column.levels(0, 0);
        }
        for (at, item) in items.iter().enumerate() {
            add(self, item, u32::from(at > 0));
        }
    }

    /// Adds the keys or the values of the attributes of events or links.
    fn inner_maps(&mut self, nested: &[Nested], side: fn((Text, Text)) -> Text) {
        self.each(nested, |leaf, nested, repetition| {
            let pairs: &Attributes = &nested.attributes;
            if pairs.is_empty() {
                leaf.column.levels(1, repetition);
            }
            for (at, pair) in pairs.iter().enumerate() {
                leaf.text(side(*pair), if at == 0 { repetition } else { 2 });
            }
        });
    }
}

/// The least and greatest values of the columns by which readers skip row groups.
fn statistics(column: &str, flat: &FlatSpans) -> Option<Statistics> {
    let traces = flat.spans.iter().map(|span| span.trace_id.of(&flat.text));
    let starts = flat.spans.iter().map(|span| span.start_unix_nanos.cast_signed());
    let bound = |id: Option<&[u8]>| id.map(|id| ByteArray::from(id.to_vec()));
    match column {
        "trace_id" => Some(Statistics::byte_array(
            bound(traces.clone().min()),
            bound(traces.max()),
            None,
            Some(0),
            false,
        )),
        "start_time" => Some(Statistics::int64(
            starts.clone().min(),
            starts.max(),
            None,
            Some(0),
            false,
        )),
        _ => None,
    }
}

pub(super) fn failed(error: impl std::error::Error + Send + Sync + 'static) -> query::Error {
    query::Error::Source {
        what: "the exported file".to_owned(),
        corrupt: true,
        source: Box::new(error),
    }
}

/// A description of some rows that does not depend on their order. `vivace export` tells by it whether a file has changed.
#[derive(Debug, Clone, Default)]
struct Contents {
    rows: u64,
    /// The rows that are not late events without their span.
    spans: u64,
    /// The latest start, end or event, in Unix nanoseconds.
    latest: u64,
    /// Covers ids, times, status, and the numbers of attributes, events and links.
    digest: u64,
}

impl Contents {
    fn new(span: &FlatSpan, text: &[u8]) -> Self {
        let end = span
            .duration_nanos
            .map(|duration| span.start_unix_nanos.saturating_add_signed(duration));
        let counts =
            [span.attributes.len(), span.events.len(), span.links.len()].map(|count| (count as u64).to_le_bytes());
        let seed = XxHash3_64::oneshot_with_seed(end.unwrap_or(0), counts.as_flattened());
        let hash = |seed, part: Text| XxHash3_64::oneshot_with_seed(seed, part.of(text));
        Self {
            rows: 1,
            spans: (end.is_some() || span.name.start < span.name.end).into(),
            latest: span
                .events
                .iter()
                .map(|event| event.unix_nanos)
                .chain(end)
                .fold(span.start_unix_nanos, u64::max),
            digest: [span.trace_id, span.span_id, span.status].into_iter().fold(seed, hash),
        }
    }

    fn add(&mut self, other: &Self) {
        self.rows = self.rows.saturating_add(other.rows);
        self.spans = self.spans.saturating_add(other.spans);
        self.latest = self.latest.max(other.latest);
        self.digest = self.digest.wrapping_add(other.digest);
    }
}

query::impl_codec! { Contents { rows, spans, latest, digest } }

#[derive(Debug, Clone)]
pub struct EncodedRowGroup(Vec<(Bytes, ColumnCloseResult)>, Contents);

impl EncodedRowGroup {
    pub fn new(flat: FlatSpans, budget: &Budget) -> query::Result<Self> {
        let (mut compressor, mut columns) = (Compressor::new(ZSTD_LEVEL).map_err(failed)?, Vec::new());
        for (column, add) in SCHEMA.columns().iter().zip(COLUMNS) {
            let name = column.path().string();
            let has_dictionary = column.physical_type() == Type::BYTE_ARRAY && !name.ends_with("span_id");
            let mut leaf = Leaf {
                column: ColumnEncoder::new(Arc::clone(column), has_dictionary, &flat.text, &mut compressor),
                resources: &flat.resources,
            };
            for spans in flat.spans.chunks(BATCH_ROWS) {
                budget.check()?;
                for span in spans {
                    add(span, &mut leaf);
                    leaf.column.end_row().map_err(failed)?;
                }
            }
            columns.push(leaf.column.finish(statistics(&name, &flat)).map_err(failed)?);
        }
        let mut contents = Contents::default();
        flat.spans
            .iter()
            .for_each(|span| contents.add(&Contents::new(span, &flat.text)));
        Ok(Self(columns, contents))
    }
}

/// A row group travels as a Parquet file of its own, whose footer describes its columns.
impl Codec for EncodedRowGroup {
    fn write(&self, out: &mut Vec<u8>) {
        let as_file = || {
            let mut file = SpanFile::new()?;
            let head = file.append(self.clone())?;
            Ok::<_, query::Error>([&head[..], &file.finish()?.unwrap_or_default()].concat())
        };
        // The receiver refuses an empty file, and encodes the row group itself.
        write_bytes(&as_file().unwrap_or_default(), out);
        self.1.write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let (file, contents) = <(Bytes, Contents)>::read(from)?;
        let footer = ParquetMetaDataReader::new().parse_and_finish(&file);
        let footer = footer.map_err(|_| Malformed)?;
        let [group] = footer.row_groups() else {
            return Err(Malformed);
        };
        // The library trusts these numbers, and panics on some.
        let is_count = |number: i64| u32::try_from(number).is_ok();
        let is_valid = |column: &ColumnChunkMetaData| {
            let data = column.data_page_offset();
            let start = column.dictionary_page_offset().unwrap_or(data);
            let numbers = [start, data, column.compressed_size(), column.uncompressed_size()];
            numbers.into_iter().all(is_count) && start <= data && start + column.compressed_size() <= file.len() as i64
        };
        if !is_count(group.num_rows()) || !group.columns().iter().all(is_valid) {
            return Err(Malformed);
        }
        let columns = group.columns().iter().map(|column| {
            let closed = ColumnCloseResult {
                bytes_written: column.compressed_size().cast_unsigned(),
                rows_written: group.num_rows().cast_unsigned(),
                metadata: column.clone(),
                bloom_filter: None,
                column_index: None,
                offset_index: None,
            };
            (file.clone(), closed)
        });
        Ok(Self(columns.collect(), contents))
    }
}

/// A file whose bytes are handed out as they are written.
#[derive(Debug)]
pub struct SpanFile(SerializedFileWriter<Vec<u8>>, Contents);

impl SpanFile {
    pub fn new() -> query::Result<Self> {
        let writer = SerializedFileWriter::new(Vec::new(), SCHEMA.root_schema_ptr(), Arc::default());
        Ok(Self(writer.map_err(failed)?, Contents::default()))
    }

    /// Returns the next bytes of the file.
    pub fn append(&mut self, encoded: EncodedRowGroup) -> query::Result<Bytes> {
        self.1.add(&encoded.1);
        let mut group = self.0.next_row_group().map_err(failed)?;
        for (bytes, closed) in encoded.0 {
            group.append_column(&bytes, closed).map_err(failed)?;
        }
        group.close().map_err(failed)?;
        Ok(std::mem::take(self.0.inner_mut()).into())
    }

    /// Returns the last bytes; `None` if the file has no rows.
    pub fn finish(mut self) -> query::Result<Option<Bytes>> {
        let Contents {
            rows,
            spans,
            latest,
            digest,
        } = self.1;
        let contents = format!(r#"{{"rows":{rows},"spans":{spans},"latest":{latest},"digest":{digest}}}"#);
        self.0
            .append_key_value_metadata(KeyValue::new("vivace.contents".to_owned(), contents));
        let rest = self.0.into_inner().map_err(failed)?;
        Ok((rows > 0).then(|| rest.into()))
    }
}
