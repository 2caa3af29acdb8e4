//! Encodes an index section.
//!
//! [`super::BlockIndex`] decodes it; [`crate::format`] shows the layout.

use model::TenantId;
use model::casts::to_u32;
use model::proto::{write_sized, write_varint};

use super::{AttributeSummary, Contents, Fence, Totals};
use crate::error::{Result, check_limit};
use crate::format::{
    COPIES_ARE_FOLDED, HAS_FOLDED_PARTS, HAS_GROUP_CONTENTS, HAS_LONGEST_TRACES, HAS_NESTED_KEYS, HAS_OTHER_KEYS,
    HAS_PARTS, HAS_SUMMARY, INDEX_HEAD_BYTES, INDEX_MAGIC, PART_BYTES_MAX, PARTS_ARE_FOLDED, SECONDS_ARE_ROUNDED_UP,
    SERVERS_STAND_BELOW_CLIENTS, ZSTD_LEVEL, part_stored_min,
};
use crate::nested::NestedKeys;
use crate::page::{ChunkMeta, Encoding, crc32, pad};
use crate::rows::Owners;
use crate::schema::{AttributeKey, Field, Schema};

/// A lone row group with fewer spans has no statistics, since it is cheap to scan and small tenants have many of them.
const CONTENTS_SPANS_MIN: u64 = 1_024;

/// The writer's input for an index section.
#[derive(Debug)]
pub(crate) struct IndexParts<'a> {
    pub version: u16,
    pub tenant: &'a TenantId,
    pub totals: Totals,
    pub schema: &'a Schema,
    pub fences: &'a [Fence],
    pub longest_traces: &'a [u64],
    pub contents: &'a Contents,
    pub owners: &'a Owners,
    pub services: Vec<&'a [u8]>,
    /// `None` when there were too many to list.
    pub names: Option<Vec<&'a [u8]>>,
    pub attribute_stats: &'a [AttributeSummary],
    /// Whether no attribute was left out of the catalogue.
    pub catalogue_is_whole: bool,
    /// Keys of the attributes that were left out of the catalogue, ascending; `None` if there were too many to list.
    pub other_keys: Option<Vec<&'a [u8]>>,
    pub nested: &'a NestedKeys,
    pub has_parts: bool,
    pub has_folded_parts: bool,
    /// Per row group, the output of [`put_chunks`].
    pub chunks: &'a [Vec<u8>],
}

impl IndexParts<'_> {
    /// The section's bytes.
    pub(crate) fn encode(&self) -> Result<Vec<u8>> {
        let parts = [
            self.core(),
            self.resources_part(),
            self.attribute_stats_part(),
            self.chunks_part(),
        ];
        let mut head = Vec::with_capacity(INDEX_HEAD_BYTES);
        head.extend_from_slice(&INDEX_MAGIC);
        head.extend_from_slice(&self.version.to_le_bytes());
        let other_keys = self.other_keys.as_ref().filter(|_| !self.catalogue_is_whole);
        let mut flags = HAS_NESTED_KEYS | HAS_SUMMARY | SECONDS_ARE_ROUNDED_UP | SERVERS_STAND_BELOW_CLIENTS;
        flags |= PARTS_ARE_FOLDED | if self.has_parts { HAS_PARTS } else { 0 };
        flags |= COPIES_ARE_FOLDED | if self.has_folded_parts { HAS_FOLDED_PARTS } else { 0 };
        flags |= HAS_LONGEST_TRACES;
        let has_contents = self.fences.len() > 1 || self.totals.spans >= CONTENTS_SPANS_MIN;
        let contents = has_contents.then(|| self.contents.encode());
        if has_contents {
            flags |= HAS_GROUP_CONTENTS;
        }
        if other_keys.is_some() {
            flags |= HAS_OTHER_KEYS;
        }
        head.extend_from_slice(&flags.to_le_bytes());
        let mut body = Vec::new();
        for plain in &parts {
            let stored = compressed(plain)?;
            put_u32s(&mut head, [INDEX_HEAD_BYTES + body.len(), stored.len(), plain.len()]);
            head.extend_from_slice(&crc32(&stored).to_le_bytes());
            body.extend_from_slice(&stored);
        }
        head.extend_from_slice(&crc32(&head).to_le_bytes());
        head.extend_from_slice(&body);
        let other_keys = other_keys.map(|keys| {
            let mut out = Vec::new();
            put_list(&mut out, keys);
            out
        });
        let mut longest = Vec::new();
        self.longest_traces
            .iter()
            .for_each(|nanos| write_varint(&mut longest, *nanos));
        for plain in [Some(self.nested.encode()), other_keys, Some(longest), contents]
            .into_iter()
            .flatten()
        {
            let stored = compressed(&plain)?;
            put_u32s(&mut head, [stored.len(), plain.len()]);
            head.extend_from_slice(&crc32(&stored).to_le_bytes());
            head.extend_from_slice(&stored);
        }
        Ok(head)
    }

    fn core(&self) -> Vec<u8> {
        let mut out = Vec::new();
        write_sized(&mut out, self.tenant.as_str().as_bytes());
        let Totals {
            spans,
            traces,
            min_start,
            max_start,
            max_end,
        } = self.totals;
        for n in [spans, traces, min_start, max_start, max_end] {
            write_varint(&mut out, n);
        }
        write_varint(&mut out, Field::ALL.len() as u64);
        write_varint(&mut out, self.schema.attributes().len() as u64);
        for def in self.schema.attributes() {
            put_attribute(&mut out, &def.attribute);
            out.push(u8::from(def.hot));
        }
        write_varint(&mut out, self.fences.len() as u64);
        for f in self.fences {
            out.extend_from_slice(&f.first_trace.0);
            out.extend_from_slice(&f.last_trace.0);
            for n in [
                f.offset,
                f.length,
                f.rows.into(),
                f.traces.into(),
                f.min_start,
                f.max_start,
                f.max_end,
            ] {
                write_varint(&mut out, n);
            }
            out.push(u8::from(f.overflow_is_open));
            write_varint(&mut out, f.overflow_keys.len() as u64);
            let mut last = 0;
            for &key in &f.overflow_keys {
                write_varint(&mut out, u64::from(key - last));
                last = key;
            }
        }
        out
    }

    fn resources_part(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for text in [&self.owners.resources, &self.owners.scopes] {
            let view = text.view();
            write_varint(&mut out, view.len() as u64);
            view.iter().for_each(|blob| write_sized(&mut out, blob));
        }
        out
    }

    fn attribute_stats_part(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_list(&mut out, &self.services);
        out.push(u8::from(self.names.is_some()));
        if let Some(names) = &self.names {
            put_list(&mut out, names);
        }
        out.push(u8::from(self.catalogue_is_whole));
        write_varint(&mut out, self.attribute_stats.len() as u64);
        for entry in self.attribute_stats {
            put_attribute(&mut out, &entry.attribute);
            for n in [entry.values, entry.distinct, entry.distinct_bytes] {
                write_varint(&mut out, n);
            }
            out.push(u8::from(entry.listed.is_some()) | u8::from(entry.range.is_some()) << 1);
            if let Some(values) = &entry.listed {
                let values: Vec<&[u8]> = values.iter().map(|v| &**v).collect();
                put_list(&mut out, &values);
            }
            if let Some((low, high)) = entry.range {
                out.extend_from_slice(&low.to_le_bytes());
                out.extend_from_slice(&high.to_le_bytes());
            }
        }
        out
    }

    fn chunks_part(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.chunks.iter().map(|c| c.len() + 4).sum());
        for group in self.chunks {
            write_varint(&mut out, group.len() as u64);
        }
        self.chunks.iter().for_each(|group| out.extend_from_slice(group));
        out
    }
}

fn compressed(plain: &[u8]) -> Result<Vec<u8>> {
    check_limit("index part bytes", plain.len() as u64, PART_BYTES_MAX.into())?;
    let mut stored = crate::compression::compress(plain, ZSTD_LEVEL)?;
    pad(&mut stored, part_stored_min(plain.len()));
    Ok(stored)
}

/// Appends lengths or offsets within a section, all of which fit into 32 bits.
fn put_u32s<const N: usize>(out: &mut Vec<u8>, numbers: [usize; N]) {
    for number in numbers {
        out.extend_from_slice(&to_u32(number).to_le_bytes());
    }
}

pub(crate) fn put_attribute(out: &mut Vec<u8>, attribute: &AttributeKey) {
    out.push(attribute.value_type as u8);
    write_sized(out, &attribute.key);
}

pub(crate) fn put_list(out: &mut Vec<u8>, values: &[&[u8]]) {
    write_varint(out, values.len() as u64);
    values.iter().for_each(|v| write_sized(out, v));
}

/// Appends the page lists of one row group. A directory comes first: for each column in file order, the end of its bytes in the row
/// group and the end of its page list, four bytes each, so that one column is found without reading the others.
pub(crate) fn put_chunks(metas: &[ChunkMeta], out: &mut Vec<u8>) {
    let (mut bytes_end, mut lists) = (0u32, Vec::new());
    for meta in metas {
        bytes_end += to_u32(meta.len());
        put_chunk(meta, &mut lists);
        out.extend_from_slice(&bytes_end.to_le_bytes());
        out.extend_from_slice(&to_u32(lists.len()).to_le_bytes());
    }
    out.extend_from_slice(&lists);
}

fn put_chunk(meta: &ChunkMeta, out: &mut Vec<u8>) {
    let encoding = match meta.encoding {
        Encoding::Dict => 0u8,
        Encoding::Plain => 1,
        Encoding::Split => 2,
    };
    out.push(encoding | u8::from(meta.dictionary.is_some()) << 2);
    write_varint(out, meta.pages.len() as u64);
    for page in meta.dictionary.iter().chain(&meta.pages) {
        // The compression flag is packed into the low bit of the header length, which is only about a dozen.
        write_varint(out, u64::from(page.header) << 1 | u64::from(page.zstd));
        for n in [page.stored, page.levels, page.plain, page.values] {
            write_varint(out, u64::from(n));
        }
        out.extend_from_slice(&page.crc.to_le_bytes());
    }
}
