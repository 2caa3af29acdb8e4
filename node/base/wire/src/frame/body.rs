//! The body of a sub-batch: its resources and scopes, once each, and the spans.
//!
//! ```text
//! varint resources · each: varint (length + 1, or 0 when absent), Resource, varint length, schema_url
//! varint scopes    · each: likewise, InstrumentationScope
//! spans to the end · each: varint resource, varint scope, varint length, Span
//! ```

use std::borrow::Cow;

use model::ByteReader;
use model::casts::to_u32;
use model::proto::{write_sized, write_varint};

use crate::error::{Error, FrameReason};

/// A `Resource` or an `InstrumentationScope` with its schema url.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Blob<'a> {
    /// The message; `None` when the exporter left it out, which is not the same as empty.
    pub message: Option<&'a [u8]>,
    /// Empty when the exporter left it out.
    pub schema_url: &'a [u8],
}

/// One span of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameSpan<'a> {
    /// The span's index for [`Contents::resource`].
    pub resource: u32,
    /// The span's index for [`Contents::scope`].
    pub scope: u32,
    /// The OTLP `Span` message.
    pub span: &'a [u8],
}

/// A body opened for reading. Borrows everything.
#[derive(Debug, Clone)]
pub struct Contents<'a> {
    body: &'a [u8],
    resources: Vec<u32>,
    scopes: Vec<u32>,
    spans: &'a [u8],
    span_count: u32,
}

impl<'a> Contents<'a> {
    pub(super) fn open(body: &'a [u8], span_count: u32) -> Result<Self, Error> {
        let mut reader = ByteReader::new(body);
        let resources = offsets(&mut reader, body.len())?;
        let scopes = offsets(&mut reader, body.len())?;
        let spans = reader.rest();
        // The smallest span takes three bytes, one for each varint.
        if (span_count as usize).saturating_mul(3) > spans.len() {
            return Err(FrameReason::Count.into());
        }
        Ok(Self {
            body,
            resources,
            scopes,
            spans,
            span_count,
        })
    }

    pub fn resource_count(&self) -> u32 {
        to_u32(self.resources.len())
    }

    pub fn scope_count(&self) -> u32 {
        to_u32(self.scopes.len())
    }

    /// Spans in the body.
    pub fn span_count(&self) -> u32 {
        self.span_count
    }

    /// One resource; absent beyond [`Contents::resource_count`].
    pub fn resource(&self, index: u32) -> Blob<'a> {
        blob(self.body, self.resources.get(index as usize))
    }

    /// One scope; absent beyond [`Contents::scope_count`].
    pub fn scope(&self, index: u32) -> Blob<'a> {
        blob(self.body, self.scopes.get(index as usize))
    }

    /// The spans, sorted by trace id, and within a trace in the order they were sent.
    ///
    /// Yields an error if the body holds more or fewer spans than its header declares, and ends after any error.
    pub fn spans(&self) -> Spans<'a> {
        Spans {
            reader: Some(self.spans),
            left: self.span_count,
            resources: self.resource_count(),
            scopes: self.scope_count(),
        }
    }
}

/// Iterates over [`Contents::spans`].
#[derive(Debug, Clone)]
pub struct Spans<'a> {
    reader: Option<&'a [u8]>,
    left: u32,
    resources: u32,
    scopes: u32,
}

impl<'a> Iterator for Spans<'a> {
    type Item = Result<FrameSpan<'a>, Error>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let rest = self.reader.take()?;
        if rest.is_empty() && self.left == 0 {
            return None;
        }
        let mut reader = ByteReader::new(rest);
        match self.read(&mut reader) {
            Ok(span) => {
                self.reader = Some(reader.rest());
                Some(Ok(span))
            }
            Err(reason) => Some(Err(reason.into())),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, self.reader.map(|_| self.left as usize + 1))
    }
}

impl<'a> Spans<'a> {
    #[inline]
    fn read(&mut self, reader: &mut ByteReader<'a>) -> Result<FrameSpan<'a>, FrameReason> {
        self.left = self.left.checked_sub(1).ok_or(FrameReason::Count)?;
        let span = read_span(reader).ok_or(FrameReason::Truncated)?;
        if span.resource >= self.resources || span.scope >= self.scopes {
            return Err(FrameReason::Count);
        }
        Ok(span)
    }
}

#[inline]
fn read_span<'a>(reader: &mut ByteReader<'a>) -> Option<FrameSpan<'a>> {
    Some(FrameSpan {
        resource: reader.varint32()?,
        scope: reader.varint32()?,
        span: reader.bytes()?,
    })
}

/// The start offset of each blob. An offset takes four bytes and a blob at least two, so the result is at most twice as
/// large as the body.
fn offsets(reader: &mut ByteReader<'_>, body_len: usize) -> Result<Vec<u32>, FrameReason> {
    let count = reader.varint32().ok_or(FrameReason::Truncated)? as usize;
    if count.saturating_mul(2) > reader.len() {
        return Err(FrameReason::Count);
    }
    let mut starts = Vec::with_capacity(count);
    for _ in 0..count {
        starts.push(u32::try_from(body_len - reader.len()).map_err(|_| FrameReason::Count)?);
        read_blob(reader).ok_or(FrameReason::Truncated)?;
    }
    Ok(starts)
}

fn read_blob<'a>(reader: &mut ByteReader<'a>) -> Option<Blob<'a>> {
    let message = match reader.varint32()? {
        0 => None,
        length => Some(reader.take(length as usize - 1)?),
    };
    Some(Blob {
        message,
        schema_url: reader.bytes()?,
    })
}

fn blob<'a>(body: &'a [u8], start: Option<&u32>) -> Blob<'a> {
    let rest = start.and_then(|start| body.get(*start as usize..)).unwrap_or_default();
    // `offsets` has read the same bytes before.
    read_blob(&mut ByteReader::new(rest)).unwrap_or_default()
}

/// A [`Blob`] that may have been rewritten.
#[derive(Debug)]
struct SharedBlob<'a> {
    message: Option<Cow<'a, [u8]>>,
    schema_url: Cow<'a, [u8]>,
}

/// The resources or scopes of a request, and which of them the sub-batch under construction already has.
#[derive(Debug, Default)]
pub(crate) struct SharedTable<'a> {
    blobs: Vec<SharedBlob<'a>>,
    /// For each blob: the sub-batch that last used the blob, and its index there.
    used: Vec<(u32, u32)>,
}

impl<'a> SharedTable<'a> {
    /// A table that borrows these blobs unchanged.
    pub(crate) fn of(blobs: impl Iterator<Item = Blob<'a>>) -> Self {
        let mut table = Self::default();
        for blob in blobs {
            table.push(blob.message.map(Cow::Borrowed), Cow::Borrowed(blob.schema_url));
        }
        table
    }

    /// Adds a blob and returns its index. `message` is `None` when absent.
    pub(crate) fn push(&mut self, message: Option<Cow<'a, [u8]>>, schema_url: Cow<'a, [u8]>) -> u32 {
        let index = to_u32(self.blobs.len());
        self.blobs.push(SharedBlob { message, schema_url });
        self.used.push((0, 0));
        index
    }

    /// The bytes of each blob.
    pub(crate) fn sizes(&self) -> Vec<usize> {
        let size = |blob: &SharedBlob<'_>| blob.message.as_deref().map_or(0, <[u8]>::len) + blob.schema_url.len();
        self.blobs.iter().map(size).collect()
    }

    fn get(&self, index: u32) -> Blob<'_> {
        match self.blobs.get(index as usize) {
            Some(SharedBlob { message, schema_url }) => Blob {
                message: message.as_deref(),
                schema_url,
            },
            None => Blob::default(),
        }
    }
}

/// Writes bodies, one after the other, from the tables of one request.
#[derive(Debug)]
pub(crate) struct BodyWriter<'t, 'a> {
    resources: &'t mut SharedTable<'a>,
    scopes: &'t mut SharedTable<'a>,
    /// Number of the current sub-batch. It starts at 1, because 0 marks an unused table entry.
    sub_batch: u32,
}

impl<'t, 'a> BodyWriter<'t, 'a> {
    pub(crate) fn new(resources: &'t mut SharedTable<'a>, scopes: &'t mut SharedTable<'a>) -> Self {
        Self {
            resources,
            scopes,
            sub_batch: 0,
        }
    }

    /// Writes the body of the given spans, whose indexes are those of the tables.
    pub(crate) fn write<'s>(&mut self, spans: impl Iterator<Item = FrameSpan<'s>> + Clone) -> Vec<u8> {
        self.sub_batch += 1;
        let (mut resources, mut scopes) = (Vec::new(), Vec::new());
        let mut length = 0;
        for span in spans.clone() {
            length += span.span.len() + 8;
            mark_used(self.resources, span.resource, self.sub_batch, &mut resources);
            mark_used(self.scopes, span.scope, self.sub_batch, &mut scopes);
        }
        let blob_len = |blob: Blob<'_>| blob.message.map_or(0, <[u8]>::len) + blob.schema_url.len() + 8;
        length += resources
            .iter()
            .map(|at| blob_len(self.resources.get(*at)))
            .sum::<usize>();
        length += scopes.iter().map(|at| blob_len(self.scopes.get(*at))).sum::<usize>();
        let mut out = Vec::with_capacity(length + 8);
        write_table(&mut out, self.resources, &resources);
        write_table(&mut out, self.scopes, &scopes);
        for span in spans {
            write_varint(&mut out, local_index(self.resources, span.resource));
            write_varint(&mut out, local_index(self.scopes, span.scope));
            write_sized(&mut out, span.span);
        }
        out
    }
}

#[inline]
fn mark_used(table: &mut SharedTable<'_>, index: u32, sub_batch: u32, order: &mut Vec<u32>) {
    let Some(used) = table.used.get_mut(index as usize) else {
        return;
    };
    if used.0 != sub_batch {
        *used = (sub_batch, to_u32(order.len()));
        order.push(index);
    }
}

#[inline]
fn local_index(table: &SharedTable<'_>, index: u32) -> u64 {
    table.used.get(index as usize).map_or(0, |used| u64::from(used.1))
}

fn write_table(out: &mut Vec<u8>, table: &SharedTable<'_>, order: &[u32]) {
    write_varint(out, order.len() as u64);
    for index in order {
        let blob = table.get(*index);
        match blob.message {
            None => out.push(0),
            Some(message) => {
                write_varint(out, message.len() as u64 + 1);
                out.extend_from_slice(message);
            }
        }
        write_sized(out, blob.schema_url);
    }
}
