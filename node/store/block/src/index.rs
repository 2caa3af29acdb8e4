//! The index section: all metadata of one tenant's part of a block, so that a reader never needs the Parquet footer.
//!
//! [`BlockIndex`] is opened from the section's bytes. It holds the small parts decoded, and the per-chunk page lists as
//! bytes that are decoded on demand (about 0.15 bytes per span). The caller should cache it
//! ([`BlockIndex::memory_bytes`]). [`crate::format`] shows the byte layout.
//!
//! Invariants after [`BlockIndex::open`]: fences ascend by offset, and in version 1 by trace id;
//! every page list is bounds-checked when it is looked up.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod chunks;
mod contents;
mod owners;
mod parts;
mod stats;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock};

use model::{ByteReader, TenantId, TraceId, ValueType};

pub(crate) use self::chunks::read_chunk;
pub use self::contents::GroupContents;
pub(crate) use self::contents::{Contents, Failing, sorted_runs, trace_range};
use self::owners::{LazyOwners, read_resources};
pub(crate) use self::parts::{IndexParts, put_attribute, put_chunks, put_list};
use self::stats::StoredStats;
use crate::column_order::ColumnOrder;
use crate::error::{Error, Result};
use crate::format::{
    CATALOGUE_KEYS_MAX, CATALOGUE_VALUES_MAX, CLUSTERED_VERSION, COLUMNS_MAX, COPIES_ARE_FOLDED, HAS_FOLDED_PARTS,
    HAS_GROUP_CONTENTS, HAS_LONGEST_TRACES, HAS_NESTED_KEYS, HAS_OTHER_KEYS, HAS_PARTS, HAS_SUMMARY, INDEX_HEAD_BYTES,
    INDEX_MAGIC, PARTS_ARE_FOLDED, ROW_GROUPS_MAX, SECONDS_ARE_ROUNDED_UP, SERVERS_STAND_BELOW_CLIENTS, SORTED_VERSION,
    VERSION, part_is_sane,
};
use crate::nested::{self, Nested};
use crate::page::crc32;
use crate::rows::Owners;
use crate::schema::{AttributeDef, AttributeKey, BlockStats, ColumnStats, Field, Schema};

/// One row group's location and min/max statistics (a zone map).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fence {
    /// Smallest trace id.
    pub first_trace: TraceId,
    /// Largest trace id.
    pub last_trace: TraceId,
    /// First byte in the object.
    pub offset: u64,
    pub length: u64,
    pub rows: u32,
    pub traces: u32,
    /// Earliest start of a span, nanoseconds since the epoch.
    pub min_start: u64,
    /// Latest start of a span.
    pub max_start: u64,
    /// Latest end of a span. A span that ends before its start counts with its start.
    pub max_end: u64,
    /// The catalogue entries of the attributes in this row group's overflow column, ascending.
    pub overflow_keys: Vec<u32>,
    /// Whether the overflow also holds attributes that do not fit in the catalogue.
    pub overflow_is_open: bool,
}

/// A block's statistics for one span attribute: an entry of the section's catalogue.
#[derive(Debug, Clone, PartialEq)]
pub struct AttributeSummary {
    pub attribute: AttributeKey,
    /// The number of spans with this attribute.
    pub values: u64,
    /// The number of distinct values. Exact if [`AttributeSummary::listed`]
    /// is set, else the sum over the row groups. 0 for non-string types.
    pub distinct: u64,
    /// Total bytes of the distinct strings.
    pub distinct_bytes: u64,
    /// All distinct values of a string column, sorted; `None` if there are too many.
    pub listed: Option<Vec<Box<[u8]>>>,
    /// Smallest and largest number; `None` for other types and for a column of NaNs.
    pub range: Option<(f64, f64)>,
}

/// Totals of a section.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Totals {
    pub spans: u64,
    /// A trace that is split over several row groups counts once.
    pub traces: u64,
    /// Earliest start, nanoseconds since the epoch.
    pub min_start: u64,
    /// Latest start.
    pub max_start: u64,
    /// Latest end.
    pub max_end: u64,
}

/// The opened index of one tenant's part of a block.
#[derive(Debug, Clone)]
pub struct BlockIndex {
    tenant: TenantId,
    totals: Totals,
    schema: Schema,
    columns: HashMap<AttributeKey, usize>,
    fences: Vec<Fence>,
    /// Empty in an index that ends before this field.
    longest_traces: Vec<u64>,
    contents: Contents,
    /// See [`sorted_runs`].
    runs: Vec<Range<usize>>,
    owners: LazyOwners,
    pub(crate) nested_span_keys: OnceLock<Vec<Vec<u8>>>,
    pub(crate) non_string_resource_keys: OnceLock<Vec<Vec<u8>>>,
    /// The last substring that no resource contained. A scan asks for it again with every row group.
    pub(crate) absent_from_resources: Arc<Mutex<Option<Vec<u8>>>>,
    services: Vec<Box<[u8]>>,
    names: Option<Vec<Box<[u8]>>>,
    attribute_stats: StoredStats,
    catalogue_is_whole: bool,
    /// Keys that do not fit in the catalogue; `None` if they are not listed.
    other_keys: Option<Vec<Box<[u8]>>>,
    nested: nested::Keys,
    /// The flags of the index head; see [`crate::format`].
    flags: u16,
    /// The offset in the object at which the summary ends; `None` for blocks of releases without summaries.
    pub(crate) summary_end: Option<u64>,

    chunks: Vec<u8>,
    /// Where each row group's page lists start in `chunks`; one entry more than there are row groups.
    chunk_starts: Vec<u32>,
}

fn decompress(stored: &[u8], plain: u32) -> Option<Vec<u8>> {
    let mut part = Vec::new();
    crate::decode::decompress_into(stored, plain as usize, &mut part).map(|()| part)
}

impl BlockIndex {
    /// Opens a section. `offset` is where `bytes` start in `object`.
    ///
    /// Errors: `Corrupt` if any byte is damaged or the section belongs to another tenant ([`Error::WrongTenant`]);
    /// `TooNew` for a later version.
    pub fn open(object: &Arc<str>, offset: u64, bytes: &[u8], tenant: &TenantId) -> Result<Self> {
        let index = Self::open_any(object, offset, bytes)?;
        if index.tenant != *tenant {
            return Err(Error::WrongTenant {
                object: object.clone(),
                offset,
            });
        }
        Ok(index)
    }

    /// Opens a section without checking its tenant.
    pub(crate) fn open_any(object: &Arc<str>, offset: u64, bytes: &[u8]) -> Result<Self> {
        let corrupt = |what, at: usize| Error::corrupt(object, offset + at as u64, what);
        let head = bytes.get(..INDEX_HEAD_BYTES).ok_or_else(|| corrupt("index head", 0))?;
        let (checked, crc) = head.split_at(INDEX_HEAD_BYTES - 4);
        let mut c = ByteReader::new(checked);
        if c.array() != Some(INDEX_MAGIC) {
            return Err(corrupt("index head", 0));
        }
        // The version is checked before the checksum, because a later version may use another checksum.
        let version = c.u16().unwrap_or_default();
        if version > VERSION {
            return Err(Error::TooNew {
                object: object.clone(),
                found: version,
                known: VERSION,
            });
        }
        let flags = c.u16().unwrap_or_default();
        if crc != crc32(checked).to_le_bytes() || version == 0 {
            return Err(corrupt("index head", 0));
        }
        let stored_part = |what, at: usize, stored: usize, plain: u32, crc: u32| {
            let slice = bytes.get(at..at.saturating_add(stored));
            slice
                .filter(|slice| crc32(slice) == crc && part_is_sane(stored, plain))
                .ok_or_else(|| corrupt(what, at))
        };
        let read_part = |what, at, stored, plain, crc| {
            decompress(stored_part(what, at, stored, plain, crc)?, plain).ok_or_else(|| corrupt(what, at))
        };
        let mut owners = None;
        let mut parts: [Vec<u8>; 4] = Default::default();
        let mut end = INDEX_HEAD_BYTES;
        let names = ["index core", "index resources", "index attribute stats", "index chunks"];
        for (part, what) in parts.iter_mut().zip(names) {
            let mut number = || c.u32().unwrap_or_default();
            let (at, stored, plain, crc) = (number() as usize, number() as usize, number(), number());
            match what == names[1] {
                true => owners = LazyOwners::new(stored_part(what, at, stored, plain, crc)?, plain),
                false => *part = read_part(what, at, stored, plain, crc)?,
            }
            end = at + stored;
        }
        let [core, _, attribute_stats, chunks] = parts;
        let malformed = |what| corrupt(what, INDEX_HEAD_BYTES);
        let mut index = Self::read_core(&core).ok_or_else(|| malformed(names[0]))?;
        if version > CLUSTERED_VERSION {
            index.schema.order = ColumnOrder::ByAccess;
        }
        index.owners = owners.ok_or_else(|| malformed(names[1]))?;
        index
            .read_attribute_stats(&attribute_stats)
            .ok_or_else(|| malformed(names[2]))?;
        index.read_chunks(chunks).ok_or_else(|| malformed(names[3]))?;
        index.summary_end = (flags & HAS_SUMMARY != 0).then_some(offset);
        index.flags = flags;
        // The optional parts follow the four that the head lists.
        let mut read_next = |what| {
            let mut c = ByteReader::new(bytes.get(end..).unwrap_or_default());
            let (Some(stored), Some(plain), Some(crc)) = (c.u32(), c.u32(), c.u32()) else {
                return Err(corrupt(what, end));
            };
            let part = read_part(what, end + 12, stored as usize, plain, crc)?;
            end += 12 + stored as usize;
            Ok(part)
        };
        if flags & HAS_NESTED_KEYS != 0 {
            let what = "index nested keys";
            let part = read_next(what)?;
            index.nested = nested::read(&part).ok_or_else(|| malformed(what))?;
        }
        if flags & HAS_OTHER_KEYS != 0 {
            let what = "index other keys";
            let part = read_next(what)?;
            let keys = read_list(&mut ByteReader::new(&part)).ok_or_else(|| malformed(what))?;
            index.other_keys = Some(keys);
        }
        if flags & HAS_LONGEST_TRACES != 0 {
            let what = "index longest traces";
            let part = read_next(what)?;
            let mut c = ByteReader::new(&part);
            let longest: Option<_> = index.fences.iter().map(|_| c.varint()).collect();
            index.longest_traces = longest.ok_or_else(|| malformed(what))?;
        }
        if flags & HAS_GROUP_CONTENTS != 0 {
            let what = "index row group contents";
            index.contents = Contents::decode(&read_next(what)?, index.fences.len()).ok_or_else(|| malformed(what))?;
        }
        if version == SORTED_VERSION && index.is_clustered() {
            return Err(malformed(names[0]));
        }
        Ok(index)
    }

    fn read_core(bytes: &[u8]) -> Option<Self> {
        let mut c = ByteReader::new(bytes);
        let tenant = TenantId::new(std::str::from_utf8(c.bytes()?).ok()?).ok()?;
        let totals = Totals {
            spans: c.varint()?,
            traces: c.varint()?,
            min_start: c.varint()?,
            max_start: c.varint()?,
            max_end: c.varint()?,
        };
        if c.varint()? != Field::ALL.len() as u64 {
            return None;
        }
        let attributes = c.count(COLUMNS_MAX)?;
        let attributes = (0..attributes)
            .map(|_| {
                let attribute = read_attribute(&mut c)?;
                let flags = c.u8()?;
                Some(AttributeDef {
                    attribute,
                    hot: flags & 1 != 0,
                })
            })
            .collect::<Option<Vec<_>>>()?;
        let groups = c.count(ROW_GROUPS_MAX)?;
        let fences = (0..groups).map(|_| read_fence(&mut c)).collect::<Option<Vec<_>>>()?;
        let ascending = fences
            .windows(2)
            .all(|w| w[0].offset.checked_add(w[0].length).is_some_and(|e| e <= w[1].offset));
        let sane = fences.iter().all(|f| f.first_trace <= f.last_trace && f.rows > 0);
        if !ascending || !sane || !c.is_empty() {
            return None;
        }
        let columns = attributes
            .iter()
            .enumerate()
            .map(|(i, def)| (def.attribute.clone(), Field::ALL.len() + i))
            .collect();
        Some(Self {
            tenant,
            totals,
            schema: Schema::of(attributes),
            columns,
            runs: sorted_runs(&fences),
            fences,
            longest_traces: Vec::new(),
            contents: Contents::new(classifier::RulesId::OTHER),
            owners: LazyOwners::default(),
            nested_span_keys: OnceLock::new(),
            non_string_resource_keys: OnceLock::new(),
            absent_from_resources: Arc::default(),
            services: Vec::new(),
            names: None,
            attribute_stats: StoredStats::default(),
            catalogue_is_whole: false,
            other_keys: None,
            nested: nested::Keys::default(),
            flags: 0,
            summary_end: None,

            chunks: Vec::new(),
            chunk_starts: Vec::new(),
        })
    }

    fn read_attribute_stats(&mut self, bytes: &[u8]) -> Option<()> {
        let mut c = ByteReader::new(bytes);
        self.services = read_list(&mut c)?;
        self.names = if c.u8()? != 0 { Some(read_list(&mut c)?) } else { None };
        self.catalogue_is_whole = c.u8()? != 0;
        self.attribute_stats = StoredStats::read(c)?;
        Some(())
    }

    pub fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    pub fn fences(&self) -> &[Fence] {
        &self.fences
    }

    /// An upper bound on the nanoseconds from the first start to the last end of a trace in the row group.
    pub fn longest_trace(&self, group: usize) -> Option<u64> {
        let of_all = || {
            self.fences
                .get(group)
                .map(|fence| fence.max_end.saturating_sub(fence.min_start))
        };
        self.longest_traces.get(group).copied().or_else(of_all)
    }

    /// Resources and scopes, as received.
    pub fn owners(&self) -> &Arc<Owners> {
        self.owners.get()
    }

    /// Distinct `service.name`s, sorted.
    pub fn services(&self) -> &[Box<[u8]>] {
        &self.services
    }

    /// Distinct span names, sorted; `None` when there are too many to list.
    pub fn names(&self) -> Option<&[Box<[u8]>]> {
        self.names.as_deref()
    }

    /// The statistics of each span attribute.
    pub fn attribute_stats(&self) -> Vec<AttributeSummary> {
        self.attribute_stats.summaries().collect()
    }

    /// Whether [`BlockIndex::attribute_stats`] covers every attribute of the section.
    pub fn catalogue_is_whole(&self) -> bool {
        self.catalogue_is_whole
    }

    /// The distinct keys of all span attributes, ascending; `None` if some keys are in neither the statistics nor the
    /// list of other keys.
    pub fn span_keys(&self) -> Option<Vec<&[u8]>> {
        if !self.lists_span_keys() {
            return None;
        }
        let mut keys = self.known_span_keys();
        if let Some(others) = &self.other_keys {
            keys.extend(others.iter().map(|key| &**key));
            keys.sort_unstable();
            keys.dedup();
        }
        Some(keys)
    }

    /// Whether [`BlockIndex::span_keys`] returns the keys.
    pub fn lists_span_keys(&self) -> bool {
        self.catalogue_is_whole || self.other_keys.is_some()
    }

    /// The distinct keys of the attributes that the statistics cover, ascending.
    pub fn known_span_keys(&self) -> Vec<&[u8]> {
        let mut keys: Vec<&[u8]> = self.attribute_stats.keys().collect();
        keys.dedup();
        keys
    }

    /// Whether the keys of the events, or else of the spans, allow for LLM messages.
    pub(crate) fn may_have_llm_messages(&self, field: Field) -> bool {
        use model::llm_messages::{is_event_key, is_key};
        match field {
            Field::Events => self
                .event_keys()
                .is_none_or(|keys| keys.iter().any(|key| is_key(key) || is_event_key(key))),
            _ => !self.catalogue_is_whole || self.attribute_stats.keys().any(is_key),
        }
    }

    /// False only if no span has an attribute with this key.
    pub fn may_have_key(&self, key: &[u8]) -> bool {
        self.attribute_stats.has_key(key) || !self.lacks_key(key)
    }

    /// Whether the index proves that no span has this key, given that the statistics lack it.
    pub(crate) fn lacks_key(&self, key: &[u8]) -> bool {
        let is_listed = |others: &Vec<Box<[u8]>>| others.binary_search_by(|other| (**other).cmp(key)).is_ok();
        match &self.other_keys {
            Some(others) => !is_listed(others),
            None => self.catalogue_is_whole,
        }
    }

    /// Whether `value` is among an attribute's listed values; `None` if they are not listed.
    pub(crate) fn lists_value(&self, number: u32, value: &[u8]) -> Option<bool> {
        self.attribute_stats.lists(number, value)
    }

    /// Whether [`Field::StartSeconds`] is rounded as by [`crate::format::second`].
    pub(crate) fn seconds_are_rounded_up(&self) -> bool {
        self.flags & SECONDS_ARE_ROUNDED_UP != 0
    }

    /// Whether a server span is stored as the child of the client span whose id it shares, as [`model::tree`] defines.
    /// For earlier blocks see [`crate::RowGroup::may_share_ids`].
    pub fn servers_stand_below_clients(&self) -> bool {
        self.flags & SERVERS_STAND_BELOW_CLIENTS != 0
    }

    /// Whether a row is a part of a span ([`model::parts`]). `None` for a block that does not mark them, in which several rows may also be
    /// parts of one span.
    pub fn has_parts(&self) -> Option<bool> {
        (self.flags & PARTS_ARE_FOLDED != 0).then_some(self.flags & HAS_PARTS != 0)
    }

    /// Whether each span has one row. If not, the block may hold copies of a resent span.
    pub fn copies_are_folded(&self) -> bool {
        self.flags & COPIES_ARE_FOLDED != 0
    }

    /// Whether a span may have values from parts, which its copy in another block lacks. A stored block may lack this flag.
    pub fn has_folded_parts(&self) -> bool {
        self.flags & HAS_FOLDED_PARTS != 0
    }

    /// Whether a row may add to a span in another block. Of a block that does not mark its parts, only nameless rows are known to.
    pub fn may_add_to_spans(&self) -> bool {
        let has_nameless = || {
            self.names()
                .is_none_or(|names| names.first().is_some_and(|name| name.is_empty()))
        };
        self.has_parts().unwrap_or_else(has_nameless)
    }

    /// False only if no span of the row group has a link.
    pub fn may_have_links(&self, group: usize) -> bool {
        self.may_have_values(group, Field::Links)
    }

    /// False only if the column is null in every row of the row group.
    pub fn may_have_values(&self, group: usize, field: Field) -> bool {
        let chunk = self.chunk(group, field.ordinal());
        chunk.is_none_or(|(_, meta)| meta.pages.iter().any(|page| page.values > 0))
    }

    /// The keys of event attributes, ascending; `None` if they are not listed.
    pub fn event_keys(&self) -> Option<&[Box<[u8]>]> {
        self.nested[Nested::Events as usize].as_deref()
    }

    /// The keys of link attributes, ascending; `None` if they are not listed.
    pub fn link_keys(&self) -> Option<&[Box<[u8]>]> {
        self.nested[Nested::Links as usize].as_deref()
    }

    /// The catalogue entry of an attribute and its number, as used by [`Fence::overflow_keys`].
    pub fn catalogue_entry(&self, attribute: &AttributeKey) -> Option<(u32, AttributeSummary)> {
        let number = self.catalogue_number(attribute)?;
        Some((number, self.attribute_stats.summary(number)?))
    }

    /// The number of an attribute's catalogue entry; `None` when it has none.
    pub fn catalogue_number(&self, attribute: &AttributeKey) -> Option<u32> {
        self.attribute_stats.number(attribute)
    }

    /// The file column of an attribute; `None` if it is in the overflow or absent.
    pub fn attribute_column(&self, attribute: &AttributeKey) -> Option<usize> {
        self.columns.get(attribute).copied()
    }

    /// The attributes that have a file column, in no particular order.
    pub fn attribute_columns(&self) -> impl Iterator<Item = &AttributeKey> {
        self.columns.keys()
    }

    /// Whether an attribute can occur in the overflow of a row group.
    pub fn overflow_may_hold(&self, group: usize, attribute: &AttributeKey) -> bool {
        let Some(fence) = self.fences.get(group) else {
            return false;
        };
        match self.catalogue_number(attribute) {
            Some(number) => fence.overflow_keys.binary_search(&number).is_ok(),
            None => fence.overflow_is_open && !self.lacks_key(&attribute.key),
        }
    }

    /// [`BlockIndex::overflow_may_hold`] for any of the `types` that an attribute can have, with one search for the key.
    pub(crate) fn overflow_may_hold_key(&self, group: usize, key: &[u8], types: usize) -> bool {
        let Some(fence) = self.fences.get(group) else {
            return false;
        };
        let numbers = self.attribute_stats.numbers(key);
        numbers
            .iter()
            .any(|number| fence.overflow_keys.binary_search(number).is_ok())
            || (numbers.len() < types && fence.overflow_is_open && !self.lacks_key(key))
    }

    /// Adds this section's attributes to the statistics of a block it will be merged into.
    pub fn add_stats(&self, stats: &mut BlockStats) {
        stats.spans += self.totals.spans;
        for entry in self.attribute_stats.summaries() {
            let numbers = ColumnStats {
                values: entry.values,
                distinct: entry.distinct,
                distinct_bytes: entry.distinct_bytes,
            };
            stats.add(entry.attribute, numbers);
        }
    }

    /// Approximate heap bytes, for a cache's budget.
    pub fn memory_bytes(&self) -> usize {
        let list = |l: &[Box<[u8]>]| l.iter().map(|v| v.len() + 16).sum::<usize>();
        let fences: usize = self
            .fences
            .iter()
            .map(|f| size_of::<Fence>() + f.overflow_keys.len() * 4)
            .sum();
        self.chunks.len()
            + fences
            + self.attribute_stats.memory_bytes()
            + self.other_keys.as_deref().map_or(0, list)
            + list(&self.services)
            + self.names.as_deref().map_or(0, list)
            + self.nested.iter().flatten().map(|keys| list(keys)).sum::<usize>()
            + self.owners.memory_bytes()
            + self.contents.memory_bytes()
    }
}

fn read_fence(c: &mut ByteReader<'_>) -> Option<Fence> {
    let (first_trace, last_trace) = (TraceId(c.array()?), TraceId(c.array()?));
    let (offset, length) = (c.varint()?, c.varint()?);
    let (rows, traces) = (c.varint32()?, c.varint32()?);
    let (min_start, max_start, max_end) = (c.varint()?, c.varint()?, c.varint()?);
    let overflow_is_open = c.u8()? != 0;
    let count = c.count(CATALOGUE_KEYS_MAX)?;
    let mut last = 0u32;
    let mut overflow_keys = Vec::with_capacity(count);
    for _ in 0..count {
        last = last.checked_add(c.varint32()?)?;
        overflow_keys.push(last);
    }
    Some(Fence {
        first_trace,
        last_trace,
        offset,
        length,
        rows,
        traces,
        min_start,
        max_start,
        max_end,
        overflow_keys,
        overflow_is_open,
    })
}

pub(crate) fn read_attribute(c: &mut ByteReader<'_>) -> Option<AttributeKey> {
    let value_type = read_value_type(c)?;
    Some(AttributeKey::new(c.bytes()?, value_type))
}

fn read_value_type(c: &mut ByteReader<'_>) -> Option<ValueType> {
    Some(match c.u8()? {
        1 => ValueType::String,
        2 => ValueType::Int,
        3 => ValueType::Double,
        4 => ValueType::Bool,
        5 => ValueType::Raw,
        _ => return None,
    })
}

pub(crate) fn read_list(c: &mut ByteReader<'_>) -> Option<Vec<Box<[u8]>>> {
    let n = c.count(usize::MAX)?;
    (0..n).map(|_| c.bytes().map(Into::into)).collect()
}

/// Runs the decoders of the parts without their checksums, for the fuzzer.
pub(crate) fn fuzz_parts(bytes: &[u8]) {
    let _ = (read_resources(bytes), nested::read(bytes), Contents::decode(bytes, 2));
    let Some((cut, rest)) = bytes.split_first() else { return };
    let (core, others) = rest.split_at(usize::from(*cut).min(rest.len()));
    if let Some(mut index) = BlockIndex::read_core(core) {
        let _ = index.read_attribute_stats(others);
        if index.read_chunks(others.to_vec()).is_some() {
            for column in 0..index.schema.len() {
                let _ = (index.chunk(0, column), index.chunk_range(0, column));
            }
        }
    }
}

/// Maximum length of [`BlockIndex::names`].
pub(crate) const LISTED_NAMES_MAX: usize = 4 * CATALOGUE_VALUES_MAX;
