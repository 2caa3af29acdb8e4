//! The writer's state for one tenant's section: everything that outlives a batch of rows.

use std::ops::Range;

use counts::TenantRules;
use model::table::Interner;
use model::{ByteReader, TenantId, TraceId, ValueRef};

use crate::attribute_stats::{AttributeStats, DistinctTexts};
use crate::bloom;
use crate::column_order::ColumnOrder;
use crate::error::Result;
use crate::filter::paged;
use crate::format::{
    BLOOM_MAGIC, CATALOGUE_VALUE_BYTES_MAX, CLUSTERED_VERSION, SORTED_VERSION, TRACE_FILTER_BITS, VERSION,
};
use crate::index::{Contents, Fence, IndexParts, LISTED_NAMES_MAX, Totals};
use crate::locator::{self, TraceLocation};
use crate::nested::NestedKeys;
use crate::order::NONE;
use crate::page::crc32;
use crate::rows::{Owners, Text, interned};
use crate::schema::Schema;
use crate::summary::{RowCounter, SpanSummaries};

/// The seed of the trace-id filter. Attribute seeds are hashes of their keys, and never 0.
pub(crate) const TRACE_SEED: u64 = 0;
/// The seed of a second trace-id filter, over the first one's hashes. Together they give one false positive in a
/// million. A stored block may have only the first.
pub(crate) const TRACE_CHECK_SEED: u64 = 2;
/// Names the [`locator`], which a clustered section has in place of the second filter.
pub(crate) const LOCATOR_SEED: u64 = 3;
/// Names the checksums of the [pages](crate::filter::paged) of a clustered section's filters.
pub(crate) const PAGE_CHECKSUMS_SEED: u64 = 4;
/// The seed of the filter of all strings in the overflow, which a stored block may have.
pub(crate) const OVERFLOW_SEED: u64 = 1;

#[derive(Debug)]
pub(crate) struct Section {
    pub tenant: TenantId,
    pub first_group: usize,
    pub totals: Totals,
    pub fences: Vec<Fence>,
    /// Per row group.
    pub longest_traces: Vec<u64>,
    /// Per attribute column of the schema: whether a row has a value in it.
    pub used_columns: Vec<bool>,
    pub chunk_lists: Vec<Vec<u8>>,
    pub resources: Interner,
    pub scopes: Interner,
    /// Distinct service names.
    pub services: Interner,
    /// Per resource: index into `services`, [`NONE`] without one.
    pub service_of: Vec<u32>,
    pub names: Option<DistinctTexts>,
    pub attribute_stats: AttributeStats,
    pub nested: NestedKeys,
    pub contents: Contents,
    pub traces: Vec<TraceLocation>,
    /// The number of the sorted run that is being written.
    pub run: usize,
    /// Traces that were split over several row groups.
    pub split_traces: Vec<TraceId>,
    pub last_trace: Option<TraceId>,
    /// The summaries of a thinned block, which replace those of its rows.
    pub inherited: Option<SpanSummaries>,
    pub counter: Box<RowCounter>,
    /// Whether a row is a part of a span.
    pub has_parts: bool,
    /// Whether a span was folded from parts, here or in the blocks that this one is made from.
    pub has_folded_parts: bool,
}

impl Section {
    pub(crate) fn new(tenant: &TenantId, schema: &Schema, first_group: usize, rules: &TenantRules) -> Self {
        let rules = rules.of(tenant);
        Self {
            tenant: tenant.clone(),
            first_group,
            totals: Totals {
                min_start: u64::MAX,
                ..Totals::default()
            },
            fences: Vec::new(),
            longest_traces: Vec::new(),
            used_columns: vec![false; schema.attributes().len()],
            chunk_lists: Vec::new(),
            resources: Interner::default(),
            scopes: Interner::default(),
            services: Interner::default(),
            service_of: Vec::new(),
            names: Some(DistinctTexts::default()),
            attribute_stats: AttributeStats::default(),
            nested: NestedKeys::default(),
            contents: Contents::new(rules.id()),
            traces: Vec::new(),
            run: 0,
            split_traces: Vec::new(),
            last_trace: None,
            inherited: None,
            counter: Box::new(RowCounter::new(rules)),
            has_parts: false,
            has_folded_parts: false,
        }
    }

    /// The section's id of a resource blob. Records the service name of a new resource.
    pub(crate) fn resource(&mut self, blob: &[u8]) -> Result<u32> {
        let id = self.resources.intern(blob);
        if id as usize == self.service_of.len() {
            let service = service_name(blob)?.map_or(NONE, |name| self.services.intern(name));
            self.service_of.push(service);
        }
        Ok(id)
    }

    /// Records the span names that occur.
    pub(crate) fn add_names<'a>(&mut self, names: impl Iterator<Item = &'a [u8]>) {
        if let Some(listed) = &mut self.names
            && !listed.add(names, LISTED_NAMES_MAX, 4 * CATALOGUE_VALUE_BYTES_MAX)
        {
            self.names = None;
        }
    }

    /// The bloom section's bytes.
    pub(crate) fn blooms(&mut self) -> Vec<u8> {
        locator::deduplicate(&mut self.traces);
        let size = bloom::bytes_for(self.traces.len(), TRACE_FILTER_BITS);
        let hashes = || self.traces.iter().map(|trace| trace.hash());
        let ids = bloom::build(hashes(), size);
        if self.run == 0 {
            return encode_filters(&[
                (TRACE_SEED, ids),
                (TRACE_CHECK_SEED, bloom::build(hashes().map(trace_check), size)),
            ]);
        }
        let locator = locator::build(&self.traces, self.run + 1);
        encode_filters(&[
            (PAGE_CHECKSUMS_SEED, paged::checksums(&locator, &ids)),
            (LOCATOR_SEED, locator),
            (TRACE_SEED, ids),
        ])
    }

    /// The oldest format version that can hold the section.
    pub(crate) fn version(&self, schema: &Schema) -> u16 {
        match schema.order {
            ColumnOrder::ByAccess => VERSION,
            ColumnOrder::ByNumber if self.run > 0 => CLUSTERED_VERSION,
            ColumnOrder::ByNumber => SORTED_VERSION,
        }
    }

    /// The index section's bytes, the totals and the split traces.
    pub(crate) fn finish(self, schema: &Schema) -> Result<(Vec<u8>, Totals, Vec<TraceId>)> {
        let version = self.version(schema);
        let owners = Owners {
            resources: Text::of(&self.resources),
            scopes: Text::of(&self.scopes),
        };
        let (attribute_stats, other_keys) = self.attribute_stats.finish();
        let mut services: Vec<&[u8]> = interned(&self.services).iter().collect();
        services.sort_unstable();
        let mut totals = self.totals;
        if totals.spans == 0 {
            totals.min_start = 0;
        }
        let parts = IndexParts {
            version,
            contents: &self.contents,
            tenant: &self.tenant,
            totals: totals.clone(),
            schema,
            fences: &self.fences,
            longest_traces: &self.longest_traces,
            owners: &owners,
            services,
            names: self.names.as_ref().map(|n| n.iter().collect()),
            attribute_stats: &attribute_stats,
            catalogue_is_whole: other_keys.is_whole(),
            other_keys: other_keys.listed(),
            nested: &self.nested,
            has_parts: self.has_parts,
            has_folded_parts: self.has_folded_parts,
            chunks: &self.chunk_lists,
        };
        Ok((parts.encode()?, totals, self.split_traces))
    }
}

/// The text of a resource's `service.name`.
pub(crate) fn service_name(blob: &[u8]) -> Result<Option<&[u8]>> {
    let any = owner_attribute(blob, 1, b"service.name")?;
    Ok(match any.map(ValueRef::from_any_value).transpose()? {
        Some(ValueRef::String(name)) => Some(name),
        _ => None,
    })
}

/// The first `AnyValue` under `key` in a resource or scope whose attributes are in field `number`.
pub(crate) fn owner_attribute<'a>(blob: &'a [u8], number: u32, key: &[u8]) -> Result<Option<&'a [u8]>> {
    let (message, _) = model::table::read_owner(blob)?;
    for pair in model::otlp::attributes(message.unwrap_or_default(), number) {
        let (name, any) = pair?;
        if name == key {
            return Ok(Some(any));
        }
    }
    Ok(None)
}

/// The key of a trace in the second filter, from its key `hash` in the first one.
pub(crate) fn trace_check(hash: u64) -> u64 {
    bloom::hash(TRACE_CHECK_SEED, &hash.to_le_bytes())
}

fn encode_filters(filters: &[(u64, Vec<u8>)]) -> Vec<u8> {
    let mut out = Vec::new();
    out.extend_from_slice(&BLOOM_MAGIC);
    out.extend_from_slice(&SORTED_VERSION.to_le_bytes());
    out.extend_from_slice(&(filters.len() as u16).to_le_bytes());
    let mut offset = (8 + filters.len() * 20 + 4) as u32;
    for (seed, filter) in filters {
        out.extend_from_slice(&seed.to_le_bytes());
        for n in [offset, filter.len() as u32, crc32(filter)] {
            out.extend_from_slice(&n.to_le_bytes());
        }
        offset += filter.len() as u32;
    }
    out.extend_from_slice(&crc32(&out).to_le_bytes());
    filters.iter().for_each(|(_, filter)| out.extend_from_slice(filter));
    out
}

/// The location of a filter in its bloom section.
#[derive(Debug, Clone)]
pub(crate) struct FilterLocation {
    pub seed: u64,
    pub range: Range<usize>,
    crc: u32,
}

impl FilterLocation {
    /// The filter's bytes; `None` if they are missing or corrupt.
    pub(crate) fn of<'a>(&self, section: &'a [u8]) -> Option<&'a [u8]> {
        section
            .get(self.range.clone())
            .filter(|filter| crc32(filter) == self.crc)
    }
}

/// Maximum bytes of a bloom section's directory.
pub(crate) const DIRECTORY_BYTES_MAX: usize = 12 + 20 * (crate::format::ATTRIBUTE_COLUMNS_MAX + 3);

/// Parses the directory at the start of a bloom section; `None` if it is corrupt.
pub(crate) fn read_directory(bytes: &[u8]) -> Option<Vec<FilterLocation>> {
    let mut c = ByteReader::new(bytes);
    let magic: [u8; 4] = c.array()?;
    let (version, count) = (c.u16()?, usize::from(c.u16()?));
    if magic != BLOOM_MAGIC || version == 0 || version > VERSION {
        return None;
    }
    let directory = bytes.get(..8 + count * 20)?;
    let mut filters = Vec::with_capacity(count);
    for _ in 0..count {
        let seed = c.u64()?;
        let (at, length, crc) = (c.u32()? as usize, c.u32()? as usize, c.u32()?);
        let range = at..at.checked_add(length)?;
        if length % bloom::BLOCK_BYTES != 0 {
            return None;
        }
        filters.push(FilterLocation { seed, range, crc });
    }
    (c.u32()? == crc32(directory)).then_some(filters)
}

/// The seed and range of each filter in a complete bloom section; `None` if it is corrupt.
pub(crate) fn read_filters(bytes: &[u8]) -> Option<Vec<(u64, Range<usize>)>> {
    let directory = read_directory(bytes)?;
    let is_intact = directory.iter().all(|place| place.of(bytes).is_some());
    is_intact.then(|| directory.into_iter().map(|place| (place.seed, place.range)).collect())
}
