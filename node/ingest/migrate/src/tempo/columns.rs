//! Reads nested Parquet columns into flat arrays with offsets.
//!
//! Every list of the schema (resources, spans, a span's events) is treated as a table whose elements are numbered
//! consecutively within a batch of rows. A [`Column`] holds zero or more values per element, whether the file declares
//! it required, optional or repeated, or lacks it. Paths omit the wrappers `list.element`. These two rules hide most
//! differences between vParquet3, 4 and 5.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use model::ValueRef;
use parquet::basic::Repetition;
use parquet::column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader};
use parquet::data_type::{ByteArray, DataType};
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::serialized_reader::SerializedPageReader;
use parquet::schema::types::Type;

use super::pages::CheckedPages;

/// The leaf columns of one row group by path. Each advances by one batch when it is read.
pub(super) struct RowGroupReader {
    leaves: HashMap<String, Leaf>,
}

struct Leaf {
    reader: ColumnReader,
    /// By nesting depth, the definition level from which a list element exists. Depth 0 is the row.
    element_levels: Vec<i16>,
    value_level: i16,
    /// The levels of the last batch.
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

/// A position in the schema, for reading one batch.
#[derive(Clone)]
pub(super) struct Group {
    prefix: String,
    /// The number of enclosing lists, including the group itself.
    depth: usize,
    /// Rows of the batch.
    rows: usize,
    /// Instances of the group in the batch.
    elements: usize,
}

/// Maps an element to its values, or to its children in a list.
#[derive(Default)]
pub(super) struct Offsets(Vec<usize>);

#[derive(Default)]
pub(super) struct Column {
    offsets: Offsets,
    values: Values,
}

#[derive(Default)]
enum Values {
    #[default]
    Absent,
    Bytes(Vec<ByteArray>),
    Int(Vec<i64>),
    Double(Vec<f64>),
    Bool(Vec<bool>),
}

impl RowGroupReader {
    /// `bytes` begin at `offset` of the file and hold every chunk of the row group.
    pub(super) fn new(group: &RowGroupMetaData, offset: u64, bytes: Bytes) -> Result<Self> {
        let mut leaves = HashMap::new();
        for chunk in group.columns() {
            let range = chunk_range(chunk)?;
            let range = usize::try_from(range.start - offset)?..usize::try_from(range.end - offset)?;
            ensure!(range.end <= bytes.len(), "the file is truncated");
            let rebased = chunk
                .clone()
                .into_builder()
                .set_dictionary_page_offset(None)
                .set_data_page_offset(0)
                .build()?;
            let pages = SerializedPageReader::new(
                Arc::new(bytes.slice(range)),
                &rebased,
                usize::try_from(group.num_rows())?,
                None,
            )?;
            let pages = CheckedPages::new(pages, chunk.column_type() == parquet::basic::Type::BYTE_ARRAY);
            let path = chunk.column_path().parts();
            let leaf = Leaf {
                reader: get_column_reader(chunk.column_descr_ptr(), Box::new(pages)),
                element_levels: element_levels(group.schema_descr().root_schema(), path)
                    .context("the schema is ambiguous")?,
                value_level: chunk.column_descr().max_def_level(),
                definitions: Vec::new(),
                repetitions: Vec::new(),
            };
            leaves.insert(path.join(".").replace(".list.element", ""), leaf);
        }
        Ok(Self { leaves })
    }

    /// Reads the next batch of a column of `group`.
    pub(super) fn column(&mut self, group: &Group, name: &str) -> Result<Column> {
        let path = format!("{}{name}", group.prefix);
        let Some(leaf) = self.leaves.get_mut(&path) else {
            return Ok(Column::default());
        };
        let values = leaf.read(group.rows).with_context(|| path.clone())?;
        let offsets = leaf.offsets(group, i16::MAX, leaf.value_level).context(path)?;
        Ok(Column { offsets, values })
    }

    /// Reads the next batch of the list `name` by its column `key`. Returns the elements per element of `parent`, the list's
    /// group, and the key column. A list that the file lacks is empty.
    pub(super) fn list(&mut self, parent: &Group, name: &str, key: &str) -> Result<(Offsets, Group, Column)> {
        let mut group = Group {
            depth: parent.depth + 1,
            elements: 0,
            ..parent.member(name)
        };
        let path = format!("{}{key}", group.prefix);
        let Some(leaf) = self.leaves.get_mut(&path) else {
            return Ok((Offsets::default(), group, Column::default()));
        };
        let values = leaf.read(group.rows).with_context(|| path.clone())?;
        let children = leaf
            .offsets(
                parent,
                i16::try_from(group.depth).unwrap_or(i16::MAX),
                leaf.element_level(&group)?,
            )
            .with_context(|| path.clone())?;
        group.elements = children.0[parent.elements];
        let offsets = leaf.offsets(&group, i16::MAX, leaf.value_level).context(path)?;
        Ok((children, group, Column { offsets, values }))
    }
}

impl Leaf {
    fn read(&mut self, rows: usize) -> Result<Values> {
        let levels = [&mut self.definitions, &mut self.repetitions];
        Ok(match &mut self.reader {
            ColumnReader::ByteArrayColumnReader(reader) => Values::Bytes(read_rows(reader, rows, levels)?),
            ColumnReader::Int64ColumnReader(reader) => Values::Int(read_rows(reader, rows, levels)?),
            // Tempo's only 32-bit columns that are read hold OTLP's unsigned counts.
            ColumnReader::Int32ColumnReader(reader) => Values::Int(
                read_rows(reader, rows, levels)?
                    .into_iter()
                    .map(|count| count.cast_unsigned().into())
                    .collect(),
            ),
            ColumnReader::DoubleColumnReader(reader) => Values::Double(read_rows(reader, rows, levels)?),
            ColumnReader::BoolColumnReader(reader) => Values::Bool(read_rows(reader, rows, levels)?),
            _ => bail!("unexpected column type"),
        })
    }

    fn element_level(&self, group: &Group) -> Result<i16> {
        self.element_levels
            .get(group.depth)
            .copied()
            .context("a list is expected")
    }

    /// Counts, per element of `group`, the entries whose levels are within the two bounds.
    fn offsets(&self, group: &Group, repetition_max: i16, definition_min: i16) -> Result<Offsets> {
        let element_level = self.element_level(group)?;
        let (mut offsets, mut count) = (Vec::with_capacity(group.elements + 1), 0);
        for (&definition, &repetition) in self.definitions.iter().zip(&self.repetitions) {
            ensure!(definition <= self.value_level, "invalid definition level");
            if repetition <= i16::try_from(group.depth).unwrap_or(i16::MAX) && definition >= element_level {
                offsets.push(count);
            }
            count += usize::from(repetition <= repetition_max && definition >= definition_min);
        }
        ensure!(
            offsets.len() == group.elements,
            "the columns of a list differ in length"
        );
        offsets.push(count);
        Ok(Offsets(offsets))
    }
}

fn read_rows<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    rows: usize,
    [definitions, repetitions]: [&mut Vec<i16>; 2],
) -> Result<Vec<T::T>> {
    let mut values = Vec::new();
    definitions.clear();
    repetitions.clear();
    let (read, _, levels) = reader.read_records(rows, Some(definitions), Some(repetitions), &mut values)?;
    ensure!(read == rows, "the column has too few rows");
    // Levels that can only be zero are not stored.
    definitions.resize(levels, 0);
    repetitions.resize(levels, 0);
    Ok(values)
}

fn element_levels(root: &Type, path: &[String]) -> Option<Vec<i16>> {
    let (mut node, mut level, mut levels) = (root, 0, vec![0]);
    for name in path {
        let Type::GroupType { fields, .. } = node else {
            return None;
        };
        node = fields.iter().find(|field| field.name() == name)?;
        let repetition = node.get_basic_info().repetition();
        level += i16::from(repetition != Repetition::REQUIRED);
        if repetition == Repetition::REPEATED {
            levels.push(level);
        }
    }
    Some(levels)
}

/// As `ColumnChunkMetaData::byte_range`, which panics on negative numbers.
pub(super) fn chunk_range(chunk: &ColumnChunkMetaData) -> Result<Range<u64>> {
    let start = chunk
        .dictionary_page_offset()
        .filter(|offset| *offset != 0)
        .unwrap_or(chunk.data_page_offset());
    let start = u64::try_from(start).context("a column has a negative offset")?;
    Ok(start..start + u64::try_from(chunk.compressed_size()).context("a column has a negative length")?)
}

impl Group {
    pub(super) fn root(rows: usize) -> Self {
        Self {
            prefix: String::new(),
            depth: 0,
            rows,
            elements: rows,
        }
    }

    /// A nested group that is not repeated.
    pub(super) fn member(&self, name: &str) -> Self {
        Self {
            prefix: format!("{}{name}.", self.prefix),
            ..*self
        }
    }
}

impl Offsets {
    pub(super) fn of(&self, element: usize) -> Range<usize> {
        self.0
            .get(element..element + 2)
            .map_or(0..0, |bounds| bounds[0]..bounds[1])
    }
}

impl Column {
    pub(super) fn exists(&self) -> bool {
        !matches!(self.values, Values::Absent)
    }

    pub(super) fn count(&self, element: usize) -> usize {
        self.offsets.of(element).len()
    }

    /// Byte arrays are returned as strings, valid UTF-8 or not.
    pub(super) fn values(&self, element: usize) -> impl Iterator<Item = ValueRef<'_>> {
        self.offsets.of(element).filter_map(|index| {
            Some(match &self.values {
                Values::Absent => return None,
                Values::Bytes(values) => ValueRef::String(values.get(index)?.data()),
                Values::Int(values) => ValueRef::Int(*values.get(index)?),
                Values::Double(values) => ValueRef::Double(*values.get(index)?),
                Values::Bool(values) => ValueRef::Bool(*values.get(index)?),
            })
        })
    }

    /// The first value, or an empty slice.
    pub(super) fn bytes(&self, element: usize) -> &[u8] {
        match self.values(element).next() {
            Some(ValueRef::String(bytes)) => bytes,
            _ => &[],
        }
    }

    /// The first value, or zero.
    pub(super) fn number(&self, element: usize) -> u64 {
        match self.values(element).next() {
            Some(ValueRef::Int(number)) => number.cast_unsigned(),
            Some(ValueRef::Bool(flag)) => flag.into(),
            _ => 0,
        }
    }
}
