//! Divides decoded rows among partitions, as bytes for the spill file, and reads them back.
//!
//! A piece is the columns of [`SpanRows`] as arrays in the machine's byte order, each after its length. Dictionaries have only the
//! piece's own values. LLM messages are a zstd stream, because a trace repeats them many times. No piece outlives its process.

use std::io::{self, Read as _, Write as _};
use std::sync::Arc;

use model::column::{Column, Dict, DictView, OwnedValues, Values};
use model::proto::{write_sized, write_varint};
use model::table::{DeduplicatedBytes, Interner, LlmMessages};
use model::{ByteReader, TraceId, ValueType};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::format::{LONG_RANGE_WINDOW_LOG, ZSTD_LEVEL};
use crate::index::{put_attribute, read_attribute};
use crate::order::NONE;
use crate::rows::{Attribute, Owners, SpanRows, SparseColumn, Text, TextView};

/// Deduplicated messages take about this many times their compressed size.
const MESSAGE_RATIO: usize = 6;
/// Room for an ordinary span, so that few pieces are copied as they grow.
const ROW_BYTES: usize = 224;

/// The rows of one source that go to one partition.
#[derive(Default)]
pub(super) struct Piece {
    pub partition: usize,
    pub rows: usize,
    pub bytes: Vec<u8>,
    message_bytes: usize,
    /// The positions of its values in the current column.
    picked: Vec<u32>,
}

impl Piece {
    pub(super) fn decoded_bytes(&self) -> usize {
        self.bytes.len() + MESSAGE_RATIO * self.message_bytes
    }

    fn put<T: IntoBytes + Immutable>(&mut self, values: &[T]) {
        write_sized(&mut self.bytes, values.as_bytes());
    }

    fn put_picked<T: IntoBytes + Immutable + Copy>(&mut self, values: &[T]) {
        self.put(&Vec::from_iter(self.picked.iter().map(|at| values[*at as usize])));
    }

    /// Writes the picked ids, numbered anew, and returns the former ids by the new ones. `scratch` is all [`NONE`], before and after.
    fn put_ids(&mut self, ids: &[u32], scratch: &mut [u32]) -> Vec<u32> {
        let mut used = Vec::new();
        let renumbered = Vec::from_iter(self.picked.iter().map(|at| {
            let former = ids[*at as usize];
            if scratch[former as usize] == NONE {
                scratch[former as usize] = used.len() as u32;
                used.push(former);
            }
            scratch[former as usize]
        }));
        used.iter().for_each(|former| scratch[*former as usize] = NONE);
        self.put(&renumbered);
        used
    }

    fn put_messages(&mut self, column: &DeduplicatedBytes) -> io::Result<()> {
        if self.picked.is_empty() {
            return Ok(());
        }
        let mut stream = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
        stream.long_distance_matching(true)?;
        stream.window_log(LONG_RANGE_WINDOW_LOG)?;
        let mut value = Vec::new();
        for at in &self.picked {
            value.clear();
            column.write(column.rows()[*at as usize], &mut value);
            stream.write_all(value.len().as_bytes())?;
            stream.write_all(&value)?;
        }
        let compressed = stream.finish()?;
        self.message_bytes += compressed.len();
        self.put(&compressed);
        Ok(())
    }
}

fn put_texts(out: &mut Vec<u8>, text: TextView<'_>, positions: &[u32]) {
    write_varint(out, positions.len() as u64);
    positions.iter().for_each(|at| write_sized(out, text.get(*at as usize)));
}

/// Writes one column after the other to all pieces.
struct Divider {
    pieces: Vec<Piece>,
    piece_of_row: Vec<u32>,
    row_in_piece: Vec<u32>,
}

/// A piece for each partition that gets any of the rows.
pub(super) fn divide(spans: &SpanRows, partition_of: &dyn Fn(&TraceId) -> usize) -> io::Result<Vec<Piece>> {
    // Without `..`, so that a new column cannot be forgotten.
    let SpanRows {
        traces,
        trace,
        span_id,
        parent_span_id,
        start,
        duration,
        kind,
        status,
        flags,
        name,
        names,
        resource,
        scope,
        owners,
        trace_state,
        status_message,
        events,
        links,
        extra,
        overflow,
        llm_messages,
        dropped,
        attributes,
    } = spans;
    let mut divider = Divider::new(spans, partition_of);
    divider.dictionary(trace, traces.len(), |piece, used| {
        piece.put(&Vec::from_iter(used.iter().map(|id| traces[*id as usize].0)))
    });
    divider.values(span_id);
    divider.values(parent_span_id);
    divider.values(start);
    divider.values(duration);
    divider.values(kind);
    divider.values(status);
    divider.values(flags);
    divider.interned(name, names.view());
    divider.dictionary(resource, owners.resources.view().len(), Piece::put);
    divider.dictionary(scope, owners.scopes.view().len(), Piece::put);
    for column in [trace_state, status_message, events, links, extra, overflow] {
        divider.rows(&column.rows);
        divider.texts(column.text.view());
    }
    for column in [&llm_messages.attributes, &llm_messages.events] {
        divider.rows(column.rows());
        divider
            .pieces
            .iter_mut()
            .try_for_each(|piece| piece.put_messages(column))?;
    }
    for (rows, counts) in dropped {
        divider.rows(rows);
        divider.values(counts);
    }
    attributes
        .iter()
        .try_for_each(|attribute| divider.attribute(attribute))?;
    Ok(divider.pieces)
}

impl Divider {
    /// Begins with all rows picked.
    fn new(spans: &SpanRows, partition_of: &dyn Fn(&TraceId) -> usize) -> Self {
        let mut divider = Self {
            pieces: Vec::new(),
            piece_of_row: Vec::with_capacity(spans.len()),
            row_in_piece: Vec::with_capacity(spans.len()),
        };
        let mut numbers = hashbrown::HashMap::new();
        for (trace, rows) in spans.runs() {
            let number = *numbers.entry(partition_of(&trace)).or_insert_with_key(|&partition| {
                divider.pieces.push(Piece {
                    partition,
                    ..Piece::default()
                });
                divider.pieces.len() - 1
            });
            let picked = &mut divider.pieces[number].picked;
            divider.piece_of_row.resize(rows.end as usize, number as u32);
            divider.row_in_piece.extend((picked.len() as u32..).take(rows.len()));
            picked.extend(rows);
        }
        for piece in &mut divider.pieces {
            piece.rows = piece.picked.len();
            piece.bytes.reserve_exact(piece.rows * ROW_BYTES);
        }
        divider
    }

    /// Begins a sparse column. Its rows are written as distances, which compress.
    fn rows(&mut self, rows: &[u32]) {
        self.pieces.iter_mut().for_each(|piece| piece.picked.clear());
        for (at, row) in (0..).zip(rows) {
            self.pieces[self.piece_of_row[*row as usize] as usize].picked.push(at);
        }
        for piece in &mut self.pieces {
            write_varint(&mut piece.bytes, piece.picked.len() as u64);
            let mut last = 0;
            for row in piece
                .picked
                .iter()
                .map(|at| self.row_in_piece[rows[*at as usize] as usize])
            {
                write_varint(&mut piece.bytes, (row - last).into());
                last = row;
            }
        }
    }

    fn values<T: IntoBytes + Immutable + Copy>(&mut self, values: &[T]) {
        self.pieces.iter_mut().for_each(|piece| piece.put_picked(values));
    }

    fn texts(&mut self, text: TextView<'_>) {
        self.pieces
            .iter_mut()
            .for_each(|piece| put_texts(&mut piece.bytes, text, &piece.picked));
    }

    fn dictionary(&mut self, ids: &[u32], entries: usize, put_entries: impl Fn(&mut Piece, &[u32])) {
        let mut scratch = vec![NONE; entries];
        for piece in &mut self.pieces {
            let used = piece.put_ids(ids, &mut scratch);
            put_entries(piece, &used);
        }
    }

    fn interned(&mut self, ids: &[u32], text: TextView<'_>) {
        self.dictionary(ids, text.len(), |piece, used| put_texts(&mut piece.bytes, text, used));
    }

    fn attribute(&mut self, Attribute { key, column }: &Attribute) -> io::Result<()> {
        for piece in &mut self.pieces {
            put_attribute(&mut piece.bytes, key);
            piece
                .bytes
                .push(matches!(column.values, OwnedValues::Dict { .. }).into());
        }
        self.rows(column.rows.as_deref().unwrap_or_default());
        match column.view().values {
            Values::Dict {
                ids,
                dict: DictView::Bytes { offsets, bytes },
            } => self.interned(ids, TextView { offsets, bytes }),
            Values::Bytes { offsets, bytes } | Values::Raw { offsets, bytes } => {
                self.texts(TextView { offsets, bytes })
            }
            Values::Int(values) => self.values(values),
            Values::Double(values) => self.values(values),
            Values::Bool(values) => self.values(values),
            Values::Dict { .. } | Values::Fixed8(_) | Values::Fixed16(_) => {
                return Err(io::Error::other("an attribute has a column of ids"));
            }
        }
        Ok(())
    }
}

/// The decoded pieces of a partition. They share one list of only their own resources and scopes.
#[derive(Default)]
pub(super) struct Gathered {
    pieces: Vec<SpanRows>,
    resources: Interner,
    scopes: Interner,
}

impl Gathered {
    /// `None` if the bytes are no piece.
    pub(super) fn add(&mut self, piece: &[u8], owners: &Arc<Owners>) -> Option<()> {
        let mut reader = PieceReader(ByteReader::new(piece));
        self.pieces.push(SpanRows {
            trace: reader.values()?,
            traces: reader.values()?.into_iter().map(TraceId).collect(),
            span_id: reader.values()?,
            parent_span_id: reader.values()?,
            start: reader.values()?,
            duration: reader.values()?,
            kind: reader.values()?,
            status: reader.values()?,
            flags: reader.values()?,
            name: reader.values()?,
            names: reader.texts()?,
            resource: reader.owner_ids(&owners.resources, &mut self.resources)?,
            scope: reader.owner_ids(&owners.scopes, &mut self.scopes)?,
            owners: Arc::default(),
            trace_state: reader.sparse()?,
            status_message: reader.sparse()?,
            events: reader.sparse()?,
            links: reader.sparse()?,
            extra: reader.sparse()?,
            overflow: reader.sparse()?,
            llm_messages: LlmMessages {
                attributes: reader.messages(DeduplicatedBytes::push)?,
                events: reader.messages(DeduplicatedBytes::push_events)?,
            },
            dropped: [reader.counts()?, reader.counts()?, reader.counts()?],
            attributes: reader.attributes()?,
        });
        Some(())
    }

    pub(super) fn finish(mut self) -> Vec<SpanRows> {
        let owners = Arc::new(Owners {
            resources: Text::of(&self.resources),
            scopes: Text::of(&self.scopes),
        });
        self.pieces
            .iter_mut()
            .for_each(|piece| piece.owners = Arc::clone(&owners));
        self.pieces
    }
}

struct PieceReader<'a>(ByteReader<'a>);

impl PieceReader<'_> {
    fn values<T: FromBytes + IntoBytes + Copy>(&mut self) -> Option<Vec<T>> {
        let bytes = self.0.bytes()?;
        let mut values = vec![T::new_zeroed(); bytes.len() / size_of::<T>()];
        bytes.write_to(values.as_mut_bytes()).ok()?;
        Some(values)
    }

    fn texts(&mut self) -> Option<Text> {
        let mut text = Text::default();
        for _ in 0..self.0.varint()? {
            text.push(self.0.bytes()?);
        }
        Some(text)
    }

    fn rows(&mut self) -> Option<Vec<u32>> {
        let mut rows = vec![0; self.0.count(usize::MAX)?];
        let mut last = 0;
        for row in &mut rows {
            last += self.0.varint32()?;
            *row = last;
        }
        Some(rows)
    }

    fn sparse(&mut self) -> Option<SparseColumn> {
        Some(SparseColumn {
            rows: self.rows()?,
            text: self.texts()?,
        })
    }

    fn counts(&mut self) -> Option<(Vec<u32>, Vec<u32>)> {
        Some((self.rows()?, self.values()?))
    }

    fn owner_ids(&mut self, blobs: &Text, shared: &mut Interner) -> Option<Vec<u32>> {
        let ids: Vec<u32> = self.values()?;
        let used: Vec<u32> = self.values()?;
        let shared_ids = Vec::from_iter(used.iter().map(|id| shared.intern(blobs.view().get(*id as usize))));
        ids.into_iter().map(|id| shared_ids.get(id as usize).copied()).collect()
    }

    fn messages(&mut self, push: fn(&mut DeduplicatedBytes, u32, &[u8]) -> usize) -> Option<DeduplicatedBytes> {
        let rows = self.rows()?;
        let mut column = DeduplicatedBytes::default();
        if rows.is_empty() {
            return Some(column);
        }
        let mut stream = zstd::Decoder::with_buffer(self.0.bytes()?).ok()?;
        let mut value = Vec::new();
        for row in rows {
            let mut length = 0usize;
            stream.read_exact(length.as_mut_bytes()).ok()?;
            value.resize(length, 0);
            stream.read_exact(&mut value).ok()?;
            push(&mut column, row, &value);
        }
        Some(column)
    }

    fn attributes(&mut self) -> Option<Vec<Attribute>> {
        let mut attributes = Vec::new();
        while !self.0.is_empty() {
            let key = read_attribute(&mut self.0)?;
            let is_interned = self.0.u8()? != 0;
            let rows = self.rows()?;
            let values = match key.value_type {
                _ if is_interned => OwnedValues::Dict {
                    ids: self.values()?,
                    dict: self
                        .texts()
                        .map(|Text { offsets, bytes }| Arc::new(Dict::Bytes { offsets, bytes }))?,
                },
                ValueType::String => self
                    .texts()
                    .map(|Text { offsets, bytes }| OwnedValues::Bytes { offsets, bytes })?,
                ValueType::Raw => self
                    .texts()
                    .map(|Text { offsets, bytes }| OwnedValues::Raw { offsets, bytes })?,
                ValueType::Int => OwnedValues::Int(self.values()?),
                ValueType::Double => OwnedValues::Double(self.values()?),
                ValueType::Bool => OwnedValues::Bool(self.0.bytes()?.iter().map(|byte| *byte != 0).collect()),
            };
            if !rows.is_empty() {
                attributes.push(Attribute {
                    key,
                    column: Column {
                        rows: Some(rows),
                        values,
                    },
                });
            }
        }
        Some(attributes)
    }
}
