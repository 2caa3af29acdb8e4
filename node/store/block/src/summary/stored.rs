//! The stored format of a summary. It ends where the tenant's index section begins, so the catalog needs no field for
//! it and older readers skip it.
//!
//! ```text
//! tables   + requests and calls (`stored_counts`), whose directory follows the compressed part 2
//! part 0   five minutes: per cell its packed durations, length-prefixed; + per cell its packed totals, likewise
//! part 1   hours: the same
//! part 2   counts: tenant, groups; per grain, length-prefixed, per cell: group delta, interval delta, spans;
//!          + extension:u8, the number of five-minute groups; per group: flags, weight, name
//!          + extension:u8 = 2, the model calls (`model_usage`); absent if they are unknown
//!          + extension:u8 = 3, their cache writes and caveats; absent if there are no calls
//!          + extension:u8 = 4, the distinct deployments; per group: the number of its own + 1, or 0
//!          + extension:u8 = 5, if there are weighted sums: per grain their groups, extensions 1 and 4, cells and durations
//! trailer  3 x { stored:u32 plain:u32 crc:u32 } version:u16 reserved:u16 crc:u32 "VSUM"
//! ```
//! Parts are compressed with zstd; an omitted grain has no stored bytes. Counts usually take one read, and durations a
//! second one.
//!
//! The fields after `+` are extensions, and a reader stops before the first that it does not know. In a summary without
//! any, both grains share the groups, and hours may be omitted.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use model::casts::{to_u32, to_usize};
use model::cells::{CellTable, SummaryCell, interval_of};
use model::proto::{write_sized, write_varint};
use model::weight::HEAVIEST;
use model::{ByteReader, TenantId};

use super::model_usage::{Caveats, ModelCalls, ModelUsage};
use super::{CELLS_MAX, Details, Grain, Group, Service, SpanSummaries, Summary, Weight, stored_counts};
use crate::decode::decompress_into;
use crate::error::{Error, Result};
use crate::format::{PART_BYTES_MAX, ZSTD_LEVEL};
use crate::page::crc32;
use crate::range::{RangeReader, read_checked};

const MAGIC: [u8; 4] = *b"VSUM";
const VERSION: u16 = 1;
pub(super) const TRAILER_BYTES: usize = 3 * 12 + 12;
const COUNTS: usize = 2;
/// The size of the first read: enough for the trailer and the counts of a few thousand cells.
const FIRST_READ_BYTES: u64 = 16 << 10;
/// The version of the extension. A reader skips any other.
const EXTENSION: u8 = 1;
const USAGE_EXTENSION: u8 = 2;
const CACHE_WRITES_EXTENSION: u8 = 3;
const DEPLOYMENTS_EXTENSION: u8 = 4;
const SUMS_EXTENSION: u8 = 5;
/// The flags of a group in the extension.
const HAS_DETAILS: u8 = 1;
const IS_ROOT: u8 = 2;
const HAS_OWN_SERVICE: u8 = 4;
const HAS_NAME: u8 = 8;
/// Without a weight: the group has weighted sums in extension 5.
const IS_MIXED: u8 = 16;
/// Maximum spans that a reader accepts in one summary, so that sums of many summaries cannot overflow.
const SPANS_MAX: u64 = 1 << 40;
/// Likewise for its weighted sums.
const SUMS_MAX: u64 = 1 << 54;

/// How much of a summary is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Counts,
    /// Counts, histograms and totals.
    Durations,
}

/// Parts of a summary, fetched and checked but still compressed.
#[derive(Debug)]
pub struct StoredSummary {
    object: Arc<str>,
    end: u64,
    grain: Option<Grain>,
    /// Counts, then durations if requested: the stored bytes and their decompressed length.
    parts: Vec<(Bytes, usize)>,
    /// The number of reads needed to fetch the parts.
    pub reads: u64,
}

#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) range: Range<u64>,
    plain: u32,
    crc: u32,
}

impl Summary {
    /// Encodes the summary, to be written directly before the index section of `tenant`.
    pub fn encode(self, tenant: &TenantId) -> Result<Vec<u8>> {
        SpanSummaries::from(self).encode(tenant)
    }
}

impl SpanSummaries {
    /// See [`Summary::encode`].
    pub(crate) fn encode(self, tenant: &TenantId) -> Result<Vec<u8>> {
        let Self {
            mut fine,
            mut hours,
            counts: tables,
            calls,
        } = self;
        fine.shrink(CELLS_MAX);
        hours.shrink(CELLS_MAX);
        let [fine_sums, hour_sums] = [&mut fine, &mut hours].map(take_sums);
        let fine = Some(&fine).filter(|fine| fine.grain == Some(Grain::FiveMinutes));
        let hours = Some(&hours).filter(|hours| hours.grain.is_some());
        let groups: Vec<Group> = fine
            .into_iter()
            .chain(hours)
            .flat_map(|summary| summary.groups.clone())
            .collect();
        let fine_groups = fine.map_or(0, |fine| to_u32(fine.groups.len()));
        let mut counts = Vec::new();
        write_sized(&mut counts, tenant.as_str().as_bytes());
        write_groups(&mut counts, &groups);
        let [fine, coarse] = [(fine, 0), (hours, fine_groups)].map(|(summary, first_group)| {
            let (listed, durations) = summary.map(|summary| encode_cells(summary, first_group)).unzip();
            write_sized(&mut counts, &listed.unwrap_or_default());
            durations
        });
        write_extension(&mut counts, fine_groups, &groups);
        if let Some(usage) = &calls.usage {
            counts.push(USAGE_EXTENSION);
            usage.write(&mut counts);
            if !usage.0.is_empty() || calls.caveats != Caveats::default() {
                counts.push(CACHE_WRITES_EXTENSION);
                usage.write_extension(calls.caveats, &mut counts);
            }
        }
        write_deployments(&mut counts, &groups);
        if fine_sums.is_some() || hour_sums.is_some() {
            counts.push(SUMS_EXTENSION);
            write_sums(&mut counts, fine_sums.filter(|_| fine.is_some()));
            write_sums(&mut counts, hour_sums);
        }
        let tables = tables.map(|tables| stored_counts::encode(tables, tenant)).transpose()?;
        let ((mut out, directory), mut trailer) = (tables.unwrap_or_default(), Vec::new());
        for (plain, skipped) in [(fine, Vec::new()), (coarse, Vec::new()), (Some(counts), directory)] {
            let stored = plain
                .as_ref()
                .map(|plain| crate::compression::compress(plain, ZSTD_LEVEL));
            let (mut stored, plain) = (stored.transpose()?.unwrap_or_default(), plain.unwrap_or_default());
            stored.extend(skipped);
            trailer.extend(
                [to_u32(stored.len()), to_u32(plain.len()), crc32(&stored)]
                    .map(u32::to_le_bytes)
                    .as_flattened(),
            );
            out.extend(stored);
        }
        trailer.extend(u32::from(VERSION).to_le_bytes());
        trailer.extend(crc32(&trailer).to_le_bytes());
        Ok([out, trailer, MAGIC.to_vec()].concat())
    }
}

fn take_sums(summary: &mut Summary) -> Option<Summary> {
    if !summary.groups.iter().any(Group::has_sums) {
        return None;
    }
    let sums = summary.of_groups(Group::has_sums);
    *summary = summary.of_groups(|group| !group.has_sums());
    Some(sums)
}

fn write_sums(out: &mut Vec<u8>, sums: Option<Summary>) {
    let mut all = Vec::new();
    if let Some(sums) = sums {
        write_groups(&mut all, &sums.groups);
        write_extension(&mut all, 0, &sums.groups);
        write_deployments(&mut all, &sums.groups);
        let (cells, durations) = encode_cells(&sums, 0);
        write_sized(&mut all, &cells);
        all.extend(durations);
    }
    write_sized(out, &all);
}

fn read_sums(bytes: &[u8], grain: Option<Grain>, has_durations: bool) -> Option<Summary> {
    let from = &mut ByteReader::new(bytes);
    let mut groups = read_groups(from)?;
    from.u8().filter(|extension| *extension == EXTENSION)?;
    read_extension(from, &mut groups)?;
    from.u8().filter(|extension| *extension == DEPLOYMENTS_EXTENSION)?;
    read_deployments(from, &mut groups)?;
    let groups = groups
        .iter()
        .map(|group| Some(group.with_weight(Weight::Sums)).filter(Group::has_sums));
    let stored = StoredCells {
        counts: from.bytes()?,
        durations: has_durations.then(|| from.rest()),
        has_totals: true,
        first_group: 0,
        spans_max: SUMS_MAX,
    };
    stored.decode(groups.collect::<Option<_>>()?, grain)
}

fn write_extension(out: &mut Vec<u8>, fine_groups: u32, groups: &[Group]) {
    out.push(EXTENSION);
    write_varint(out, fine_groups.into());
    for group in groups {
        let flag = |is_set: bool, flag: u8| u8::from(is_set) * flag;
        let of_details = |details: Details| {
            HAS_DETAILS
                | flag(details.is_root, IS_ROOT)
                | flag(details.has_own_service, HAS_OWN_SERVICE)
                | flag(details.weight == Weight::Mixed, IS_MIXED)
        };
        out.push(group.details.map_or(0, of_details) | flag(group.name.is_some(), HAS_NAME));
        write_varint(
            out,
            group.details.and_then(|details| details.weight.each()).unwrap_or(0),
        );
        if let Some(name) = &group.name {
            write_sized(out, name);
        }
    }
}

/// Completes the groups, and returns how many of them belong to the five-minute grain.
fn read_extension(from: &mut ByteReader<'_>, groups: &mut [Group]) -> Option<u32> {
    let fine_groups = from.varint32().filter(|count| *count as usize <= groups.len())?;
    for group in groups {
        let (flags, weight) = (from.u8()?, from.varint().filter(|weight| *weight <= HEAVIEST)?);
        group.details = (flags & HAS_DETAILS != 0).then_some(Details {
            is_root: flags & IS_ROOT != 0,
            has_own_service: flags & HAS_OWN_SERVICE != 0,
            weight: match weight {
                0 if flags & IS_MIXED != 0 => Weight::Mixed,
                0 => Weight::Unknown,
                weight => Weight::Each(weight),
            },
        });
        if flags & HAS_NAME != 0 {
            group.name = Some(from.bytes()?.into());
        }
    }
    Some(fine_groups)
}

fn write_deployments(out: &mut Vec<u8>, groups: &[Group]) {
    let distinct = Vec::from_iter(BTreeSet::from_iter(groups.iter().flat_map(|group| &group.deployment)));
    out.push(DEPLOYMENTS_EXTENSION);
    write_varint(out, distinct.len() as u64);
    distinct.iter().for_each(|deployment| write_sized(out, deployment));
    for group in groups {
        write_varint(
            out,
            distinct.partition_point(|other| Some(*other) <= group.deployment.as_ref()) as u64,
        );
    }
}

fn read_deployments(from: &mut ByteReader<'_>, groups: &mut [Group]) -> Option<()> {
    let distinct: Vec<Arc<[u8]>> = (0..from.count(CELLS_MAX)?)
        .map(|_| from.bytes().map(Arc::from))
        .collect::<Option<_>>()?;
    for group in groups {
        if let Some(number) = from.varint32()?.checked_sub(1) {
            group.deployment = Some(Arc::clone(distinct.get(number as usize)?));
        }
    }
    Some(())
}

fn write_groups(out: &mut Vec<u8>, groups: &[Group]) {
    write_varint(out, groups.len() as u64);
    let mut before = None;
    for group in groups {
        match &group.service {
            service if before == Some(service) => out.push(0),
            Service::Unnamed => out.push(1),
            Service::Overflow => out.push(2),
            Service::Named(name) => {
                out.push(3);
                write_sized(out, name);
            }
        }
        out.extend([group.kind, group.status]);
        before = Some(&group.service);
    }
}

fn read_groups(from: &mut ByteReader<'_>) -> Option<Vec<Group>> {
    let count = from.count(CELLS_MAX)?;
    let mut groups: Vec<Group> = Vec::with_capacity(count);
    for _ in 0..count {
        let service = match from.u8()? {
            0 => groups.last()?.service.clone(),
            1 => Service::Unnamed,
            2 => Service::Overflow,
            3 => Service::Named(from.bytes()?.into()),
            _ => return None,
        };
        let [kind, status] = from.array()?;
        groups.push(Group::new(service, kind, status));
    }
    Some(groups)
}

/// Encodes the counts, and the durations and totals, of ascending cells whose groups are stored from `first_group` on. The
/// first interval of each group is written in full.
fn encode_cells(summary: &Summary, first_group: u32) -> (Vec<u8>, Vec<u8>) {
    let (mut counts, mut durations, mut before) = (Vec::new(), Vec::new(), (0, 0));
    for cell in summary.cells.iter() {
        let group = first_group + cell.group;
        let base = if group == before.0 { before.1 } else { 0 };
        for number in [(group - before.0).into(), (cell.interval - base).into(), cell.spans] {
            write_varint(&mut counts, number);
        }
        write_sized(&mut durations, cell.durations);
        before = (group, cell.interval);
    }
    let mut totals = summary.totals.iter().peekable();
    for cell in summary.cells.iter() {
        let own = totals.next_if(|totals| totals.key() == cell.key());
        write_sized(&mut durations, own.map_or(&[], |totals| totals.durations));
    }
    (counts, durations)
}

/// A summary, and its model calls if it has counted them.
type WithUsage = (Summary, Option<ModelUsage>, Caveats);

/// Decodes the tenant and the summary from decompressed parts.
fn decode<'a>(counts: &'a [u8], durations: Option<&[u8]>, grain: Option<Grain>) -> Option<(&'a [u8], WithUsage)> {
    let from = &mut ByteReader::new(counts);
    let (tenant, mut groups, grains) = (from.bytes()?, read_groups(from)?, [from.bytes()?, from.bytes()?]);
    let (is_extended, mut first_group) = (from.u8() == Some(EXTENSION), 0);
    let fine_groups = if is_extended {
        read_extension(from, &mut groups)?
    } else {
        0
    };
    let is_next = |from: &mut ByteReader<'_>, extension| {
        is_extended && from.rest().first() == Some(&extension) && from.u8().is_some()
    };
    let mut usage = match is_next(from, USAGE_EXTENSION) {
        true => Some(ModelUsage::read(from)?),
        false => None,
    };
    let caveats = match (&mut usage, is_next(from, CACHE_WRITES_EXTENSION)) {
        (Some(usage), true) => usage.read_extension(from)?,
        (usage, _) => Caveats {
            has_former_counts: usage.as_ref().is_some_and(|usage| !usage.0.is_empty()),
            crosses_services: false,
        },
    };
    if is_next(from, DEPLOYMENTS_EXTENSION) {
        read_deployments(from, &mut groups)?;
    }
    if is_extended {
        let of_hours = groups.split_off(fine_groups as usize);
        if grain == Some(Grain::Hour) {
            (groups, first_group) = (of_hours, fine_groups);
        }
    }
    let sums = match is_next(from, SUMS_EXTENSION) {
        true => [from.bytes()?, from.bytes()?],
        false => [&[][..]; 2],
    };
    let stored = StoredCells {
        counts: grain.map_or(&[], |grain| grains[grain as usize]),
        durations,
        has_totals: is_extended,
        first_group,
        spans_max: SPANS_MAX,
    };
    let mut summary = stored.decode(groups, grain)?;
    if let Some(sums) = grain.map(|grain| sums[grain as usize]).filter(|sums| !sums.is_empty()) {
        summary = Summary::sum(&[&summary, &read_sums(sums, grain, durations.is_some())?], grain);
    }
    Some((tenant, (summary, usage, caveats)))
}

/// The result of [`encode_cells`].
struct StoredCells<'a> {
    counts: &'a [u8],
    durations: Option<&'a [u8]>,
    has_totals: bool,
    first_group: u32,
    spans_max: u64,
}

impl StoredCells<'_> {
    fn decode(self, groups: Vec<Group>, grain: Option<Grain>) -> Option<Summary> {
        let Self {
            counts,
            durations,
            has_totals,
            first_group,
            spans_max,
        } = self;
        let from = &mut ByteReader::new(counts);
        let mut cells = CellTable::with_capacity(CELLS_MAX.min(from.len() / 3), durations.map_or(0, <[u8]>::len));
        let mut durations = durations.map(ByteReader::new);
        let (mut stored_group, mut interval, mut spans_left) = (0_u32, 0_u32, spans_max);
        while !from.is_empty() {
            let step = from.varint32()?;
            stored_group = stored_group.checked_add(step)?;
            let group = stored_group
                .checked_sub(first_group)
                .filter(|group| (*group as usize) < groups.len())?;
            let base = if step == 0 { interval } else { 0 };
            interval = base
                .checked_add(from.varint32()?)
                .filter(|interval| *interval <= interval_of(u64::MAX))?;
            let spans = from.varint().filter(|_| cells.iter().len() < CELLS_MAX)?;
            spans_left = spans_left.checked_sub(spans)?;
            let durations = durations.as_mut().map_or(Some(&[][..]), ByteReader::bytes)?;
            cells.push(SummaryCell {
                group,
                interval,
                spans,
                durations,
            });
        }
        let mut totals = CellTable::default();
        if let Some(from) = durations.as_mut().filter(|_| has_totals) {
            for cell in cells.iter() {
                let durations = from.bytes()?;
                if !durations.is_empty() {
                    totals.push(SummaryCell { durations, ..cell });
                }
            }
        }
        Some(Summary {
            groups,
            grain,
            cells,
            totals,
        })
    }
}

pub(super) fn corrupt(object: &Arc<str>, offset: u64) -> Error {
    Error::corrupt(object, offset, "summary")
}

/// The parts that the trailer at the end of `bytes` lists. `None` if the bytes do not end with a summary.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the version is the lower half of this word"
)]
pub(super) fn read_trailer(object: &Arc<str>, bytes: &[u8], end: u64) -> Result<Option<[Part; 3]>> {
    let Some(trailer) = bytes.last_chunk::<TRAILER_BYTES>() else {
        return Ok(None);
    };
    let number = |at: usize| u32::from_le_bytes(trailer.as_chunks().0[at]);
    // Either the magic or the CRC is enough to identify a summary, so that a damaged one is not mistaken for an absent
    // one.
    match (trailer.ends_with(&MAGIC), number(10) == crc32(&trailer[..40])) {
        (false, false) => return Ok(None),
        (true, true) => {}
        _ => return Err(corrupt(object, end)),
    }
    let found = number(9) as u16;
    if found > VERSION {
        let (object, known) = (Arc::clone(object), VERSION);
        return Err(Error::TooNew { object, found, known });
    }
    let mut parts: [Part; 3] = Default::default();
    let mut part_end = end - TRAILER_BYTES as u64;
    for (at, part) in parts.iter_mut().enumerate().rev() {
        let [stored, plain, crc] = [0, 1, 2].map(|field| number(3 * at + field));
        let start = part_end
            .checked_sub(stored.into())
            .filter(|_| stored.max(plain) <= PART_BYTES_MAX);
        let range = start.ok_or_else(|| corrupt(object, end))?..part_end;
        part_end = range.start;
        *part = Part { range, plain, crc };
    }
    Ok(Some(parts))
}

impl StoredSummary {
    /// Fetches the summary that ends at `end`, the start of an index section: at the `preferred` grain if that is stored, else
    /// at the other. `None`: the block was written without a summary.
    pub async fn read(
        reader: &Arc<dyn RangeReader>,
        object: &Arc<str>,
        end: u64,
        preferred: Grain,
        detail: Detail,
    ) -> Result<Option<Self>> {
        let start = end.saturating_sub(FIRST_READ_BYTES);
        let with_trailer = |bytes: Bytes| Ok((read_trailer(object, &bytes, end)?, bytes));
        let (Some(parts), last) = read_checked(reader, object, start..end, with_trailer).await? else {
            return Ok(None);
        };
        let is_stored = |grain: &Grain| !parts[*grain as usize].range.is_empty();
        let grain = [preferred, Grain::FiveMinutes, Grain::Hour].into_iter().find(is_stored);
        let mut summary = Self {
            object: Arc::clone(object),
            end,
            grain,
            parts: Vec::new(),
            reads: 1,
        };
        let durations = grain
            .filter(|_| detail == Detail::Durations)
            .map(|grain| grain as usize);
        for at in std::iter::once(COUNTS).chain(durations) {
            let Part { range, plain, crc } = &parts[at];
            let checked = |bytes: Bytes| match crc32(&bytes) == *crc {
                true => Ok(bytes),
                false => Err(corrupt(object, range.start)),
            };
            let fetched =
                (range.start >= start).then(|| last.slice(to_usize(range.start - start)..to_usize(range.end - start)));
            let stored = match fetched.map(checked) {
                Some(Ok(stored)) => stored,
                Some(Err(_)) | None => {
                    summary.reads += 1;
                    read_checked(reader, object, range.clone(), checked).await?
                }
            };
            summary.parts.push((stored, *plain as usize));
        }
        Ok(Some(summary))
    }

    /// The grain that [`StoredSummary::decode`] returns.
    pub fn grain(&self) -> Option<Grain> {
        self.grain
    }

    /// Bytes of the parts as they are stored.
    pub fn stored_bytes(&self) -> usize {
        self.parts.iter().map(|(stored, _)| stored.len()).sum()
    }

    /// Decompresses and decodes the parts.
    ///
    /// Errors: [`Error::WrongTenant`], [`Error::Corrupt`].
    pub fn decode(&self, tenant: &TenantId) -> Result<Summary> {
        Ok(self.decode_with_usage(tenant)?.0)
    }

    /// [`StoredSummary::decode`], and the model calls if the summary has counted them.
    pub fn decode_with_usage(&self, tenant: &TenantId) -> Result<(Summary, Option<ModelUsage>)> {
        self.decode_with_caveats(tenant)
            .map(|(summary, usage, _)| (summary, usage))
    }

    /// [`StoredSummary::decode_with_usage`], with the reasons for which a scan may count other calls.
    pub fn decode_with_caveats(&self, tenant: &TenantId) -> Result<WithUsage> {
        let inflate = |(stored, plain): &(Bytes, usize)| {
            let mut out = Vec::new();
            decompress_into(stored, *plain, &mut out).map(|()| out)
        };
        let parts: Option<Vec<Vec<u8>>> = self.parts.iter().map(inflate).collect();
        let decoded = parts
            .as_ref()
            .and_then(|parts| decode(parts.first()?, parts.get(1).map(Vec::as_slice), self.grain));
        match decoded {
            Some((owner, summary)) if owner == tenant.as_str().as_bytes() => Ok(summary),
            Some(_) => Err(Error::WrongTenant {
                object: Arc::clone(&self.object),
                offset: self.end,
            }),
            None => Err(corrupt(&self.object, self.end)),
        }
    }
}

/// Decodes `[length of the counts][counts][durations]`, adds the result to itself and encodes the sum.
pub(crate) fn fuzz(data: &[u8]) {
    let _ = read_trailer(&"fuzz".into(), data, data.len() as u64);
    let mut from = ByteReader::new(data);
    let counts = from.bytes().unwrap_or_default();
    if let Some((_, (mut summary, usage, caveats))) = decode(counts, Some(from.rest()), Some(Grain::FiveMinutes)) {
        summary.add(&summary.clone());
        let mut calls = ModelCalls { usage, caveats };
        calls.add(calls.clone());
        SpanSummaries {
            calls,
            ..summary.into()
        }
        .encode(&TenantId::single())
        .expect("encoding to memory does not fail");
    }
}
