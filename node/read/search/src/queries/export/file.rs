//! The Parquet file of an export: its fixed schema, and row groups that are encoded on several threads and appended in turn.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use parquet::basic::{Compression, ZstdLevel};
use parquet::column::writer::{ColumnCloseResult, ColumnWriter, get_column_writer};
use parquet::data_type::ByteArray;
use parquet::errors::ParquetError;
use parquet::file::metadata::{KeyValue, ParquetMetaDataReader};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::{SerializedFileWriter, SerializedPageWriter, TrackedWrite};
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::SchemaDescriptor;
use query::budget::Budget;
use query::codec::{Codec, Malformed, write_bytes};
use query::flat::{Attributes, FlatSpan, FlatSpans, Nested, Text};
use twox_hash::XxHash3_64;

/// Rows that are encoded between two checks of the budget.
const BATCH_ROWS: usize = 2048;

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

static PROPERTIES: LazyLock<Arc<WriterProperties>> = LazyLock::new(|| {
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_statistics_enabled(EnabledStatistics::None)
        .set_offset_index_disabled(true);
    for column in ["trace_id", "start_time"] {
        properties = properties.set_column_statistics_enabled(column.into(), EnabledStatistics::Chunk);
    }
    for column in ["span_id", "parent_span_id", "start_time", "end_time", "duration_ns"] {
        properties = properties.set_column_dictionary_enabled(column.into(), false);
    }
    Arc::new(properties.build())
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
    |span, leaf| leaf.each(leaf.resource(span), |leaf, (key, _), repeats| leaf.text(*key, repeats)),
    |span, leaf| {
        leaf.each(leaf.resource(span), |leaf, (_, value), repeats| {
            leaf.text(*value, repeats)
        })
    },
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

/// The values of one column with their definition and repetition levels.
struct Leaf<'a> {
    text: &'a Bytes,
    resources: &'a [Attributes],
    /// The definition level of a value.
    depth: i16,
    texts: Vec<ByteArray>,
    ints: Vec<i64>,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

impl<'a> Leaf<'a> {
    fn resource(&self, span: &FlatSpan) -> &'a Attributes {
        &self.resources[span.resource]
    }

    fn levels(&mut self, definition: i16, repetition: i16) {
        self.definitions.push(definition);
        self.repetitions.push(repetition);
    }

    fn text(&mut self, text: Text, repetition: i16) {
        self.texts
            .push(self.text.slice(text.start as usize..text.end as usize).into());
        self.levels(self.depth, repetition);
    }

    fn int(&mut self, value: i64, repetition: i16) {
        self.ints.push(value);
        self.levels(self.depth, repetition);
    }

    /// Adds a span's list, map or optional value; `add` gets each item with its repetition level.
    fn each<T>(&mut self, items: &[T], add: impl Fn(&mut Self, &T, i16)) {
        if items.is_empty() {
            self.levels(0, 0);
        }
        for (at, item) in items.iter().enumerate() {
            add(self, item, i16::from(at > 0));
        }
    }

    /// Adds the keys or the values of the attributes of events or links.
    fn inner_maps(&mut self, nested: &[Nested], side: fn((Text, Text)) -> Text) {
        self.each(nested, |leaf, nested, repetition| {
            let pairs: &Attributes = &nested.attributes;
            if pairs.is_empty() {
                leaf.levels(1, repetition);
            }
            for (at, pair) in pairs.iter().enumerate() {
                leaf.text(side(*pair), if at == 0 { repetition } else { 2 });
            }
        });
    }

    fn write_to(&self, writer: &mut ColumnWriter<'_>) -> Result<usize, ParquetError> {
        let (definitions, repetitions) = (Some(&self.definitions[..]), Some(&self.repetitions[..]));
        match writer {
            ColumnWriter::ByteArrayColumnWriter(writer) => writer.write_batch(&self.texts, definitions, repetitions),
            ColumnWriter::Int64ColumnWriter(writer) => writer.write_batch(&self.ints, definitions, repetitions),
            _ => Err(ParquetError::General(
                "a column is neither text nor an integer".to_owned(),
            )),
        }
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
#[derive(Clone, Default)]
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
        let hash =
            |seed, part: Text| XxHash3_64::oneshot_with_seed(seed, &text[part.start as usize..part.end as usize]);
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
        self.rows += other.rows;
        self.spans += other.spans;
        self.latest = self.latest.max(other.latest);
        self.digest = self.digest.wrapping_add(other.digest);
    }
}

query::impl_codec! { Contents { rows, spans, latest, digest } }

#[derive(Clone)]
pub(super) struct EncodedRowGroup(Vec<(Bytes, ColumnCloseResult)>, Contents);

impl EncodedRowGroup {
    pub(super) fn new(flat: FlatSpans, budget: &Budget) -> query::Result<Self> {
        let (text, mut columns) = (Bytes::from(flat.text), Vec::new());
        for (column, add) in SCHEMA.columns().iter().zip(COLUMNS) {
            let mut bytes = TrackedWrite::new(Vec::new());
            let pages = Box::new(SerializedPageWriter::new(&mut bytes));
            let mut writer = get_column_writer(Arc::clone(column), Arc::clone(&PROPERTIES), pages);
            for spans in flat.spans.chunks(BATCH_ROWS) {
                budget.check()?;
                let mut leaf = Leaf {
                    text: &text,
                    resources: &flat.resources,
                    depth: column.max_def_level(),
                    texts: Vec::new(),
                    ints: Vec::new(),
                    definitions: Vec::new(),
                    repetitions: Vec::new(),
                };
                spans.iter().for_each(|span| add(span, &mut leaf));
                leaf.write_to(&mut writer).map_err(failed)?;
            }
            let closed = writer.close().map_err(failed)?;
            columns.push((bytes.into_inner().map_err(failed)?.into(), closed));
        }
        let mut contents = Contents::default();
        flat.spans
            .iter()
            .for_each(|span| contents.add(&Contents::new(span, &text)));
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
pub(super) struct SpanFile(SerializedFileWriter<Vec<u8>>, Contents);

impl SpanFile {
    pub(super) fn new() -> query::Result<Self> {
        let writer = SerializedFileWriter::new(Vec::new(), SCHEMA.root_schema_ptr(), Arc::clone(&PROPERTIES));
        Ok(Self(writer.map_err(failed)?, Contents::default()))
    }

    /// Returns the next bytes of the file.
    pub(super) fn append(&mut self, encoded: EncodedRowGroup) -> query::Result<Bytes> {
        self.1.add(&encoded.1);
        let mut group = self.0.next_row_group().map_err(failed)?;
        for (bytes, closed) in encoded.0 {
            group.append_column(&bytes, closed).map_err(failed)?;
        }
        group.close().map_err(failed)?;
        Ok(std::mem::take(self.0.inner_mut()).into())
    }

    /// Returns the last bytes; `None` if the file has no rows.
    pub(super) fn finish(mut self) -> query::Result<Option<Bytes>> {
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
