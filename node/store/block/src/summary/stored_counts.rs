//! The stored format of a summary's [`Counts`]: parts that a query reads one by one, and their directory.
//!
//! ```text
//! parts       before the summary's own; each is a table (`counts::Table::encode`), compressed with zstd. The detailed tables come first
//! directory   of the detailed tables: their entries, length:u32 inverted crc:u32 "VCD1"
//!             of the basic tables: rules:u64, tenant, is lossy:u8, their entries, length:u32 inverted crc:u32 "VCN2"
//! entry       of a part: breakdown:u8, minutes, partitions:u8, stored, plain, crc:u32
//! ```
//! The directories are a skippable zstd frame that ends the summary's last part. One read of the
//! summary's end finds it. A large table is also stored at coarser grains, and in partitions by service.
//!
//! The directory of the detailed tables may be absent. Format 1 has no rules, a plain CRC and "VCN1".

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use counts::{Breakdown, Counts, DAY_MINUTES, HOUR_MINUTES, Labels, Plan, RulesId, Table};
use model::casts::{to_u32, to_usize};
use model::proto::{write_sized, write_varint};
use model::{ByteReader, TenantId};

use super::stored::{TRAILER_BYTES, corrupt, read_trailer};
use crate::decode::decompress_into;
use crate::error::{Error, Result};
use crate::format::{PART_BYTES_MAX, ZSTD_LEVEL};
use crate::page::crc32;
use crate::range::{RangeReader, read_checked};

const MAGIC: [u8; 4] = *b"VCN2";
const FORMER_MAGIC: [u8; 4] = *b"VCN1";
const DETAILS_MAGIC: [u8; 4] = *b"VCD1";
pub(super) const SKIPPABLE_FRAME: u32 = 0x184d_2a50;
/// Enough for the summary's trailer and one directory of all its parts.
const FIRST_READ_BYTES: u64 = 2 << 10;
/// A table with fewer cells is one part.
const DIVIDED_CELLS_MIN: usize = 2_000;
const PARTITIONS: u8 = 16;
/// A coarser grain is stored if it has at most the cells of the finer one divided by this.
const COARSER_DIVISOR: usize = 3;

fn partition_of(service: &str, partitions: u8) -> usize {
    match partitions {
        0 | 1 => 0,
        _ => to_usize(twox_hash::XxHash3_64::oneshot(service.as_bytes()) % u64::from(partitions)),
    }
}

/// The parts, and the frame with their directories.
pub(super) fn encode(mut counts: Counts, tenant: &TenantId) -> Result<(Vec<u8>, Vec<u8>)> {
    let mut parts = Vec::new();
    let mut directories = Vec::new();
    if !counts.lacks_details && !seeded_bugs::former_release::is_on() {
        let entries = encode_tables(&mut counts, &Breakdown::DETAILED, &mut parts)?;
        directories.extend(sealed(entries, DETAILS_MAGIC));
    }
    let mut directory = counts.rules.unwrap_or(RulesId::OTHER).0.to_le_bytes().to_vec();
    write_sized(&mut directory, tenant.as_str().as_bytes());
    directory.push(counts.is_lossy.into());
    directory.extend(encode_tables(&mut counts, &Breakdown::BASIC, &mut parts)?);
    directories.extend(sealed(directory, MAGIC));
    let head = [SKIPPABLE_FRAME, to_u32(directories.len())].map(u32::to_le_bytes);
    Ok((parts, [head.as_flattened(), &directories].concat()))
}

fn sealed(directory: Vec<u8>, magic: [u8; 4]) -> Vec<u8> {
    let trailer = [to_u32(directory.len()), !crc32(&directory)].map(u32::to_le_bytes);
    [&directory, trailer.as_flattened(), &magic].concat()
}

/// Takes these tables, appends their parts, and returns their entries.
fn encode_tables(counts: &mut Counts, breakdowns: &[Breakdown], parts: &mut Vec<u8>) -> Result<Vec<u8>> {
    let mut entries = Vec::new();
    let mut plain = Vec::new();
    let mut compressor = zstd::bulk::Compressor::new(ZSTD_LEVEL)?;
    for &breakdown in breakdowns {
        let table = std::mem::take(&mut counts[breakdown]);
        let is_large = table.cell_count() >= DIVIDED_CELLS_MIN;
        let is_of_day = table.resolution_minutes() > HOUR_MINUTES;
        let (coarser, partitions): (&[u32], u8) = match breakdown {
            _ if table.cell_count() == 0 => continue,
            _ if !is_large => (&[], 1),
            Breakdown::Services | Breakdown::Errors if is_of_day => (&[6 * HOUR_MINUTES, DAY_MINUTES], PARTITIONS),
            Breakdown::Statements | Breakdown::Slowest if is_of_day => (&[DAY_MINUTES], PARTITIONS),
            Breakdown::Calls if is_of_day => (&[DAY_MINUTES], 1),
            Breakdown::Services | Breakdown::Errors => (&[10, HOUR_MINUTES], 1),
            Breakdown::Operations | Breakdown::Pods | Breakdown::Statements | Breakdown::Slowest => {
                (&[HOUR_MINUTES], PARTITIONS)
            }
            Breakdown::Calls => (&[HOUR_MINUTES], 1),
        };
        for (minutes, table) in grains(table, coarser) {
            let of_keys = Vec::from_iter(
                table
                    .keys()
                    .iter()
                    .map(|key| partition_of(key.service.name(), partitions)),
            );
            for partition in 0..usize::from(partitions) {
                plain.clear();
                table.encode(|number| of_keys[number] == partition, &mut plain);
                let stored = compressor.compress(&plain)?;
                entries.push(breakdown as u8);
                write_varint(&mut entries, u64::from(minutes));
                entries.push(partitions);
                write_varint(&mut entries, stored.len() as u64);
                write_varint(&mut entries, plain.len() as u64);
                entries.extend(crc32(&stored).to_le_bytes());
                parts.extend(stored);
            }
        }
    }
    Ok(entries)
}

/// The table, and those of the `coarser` grains that are worth their bytes, each with its minutes.
fn grains(table: Table, coarser: &[u32]) -> Vec<(u32, Table)> {
    let is_of_day = table.resolution_minutes() > HOUR_MINUTES;
    let mut grains = vec![(1_u32, table)];
    for minutes in coarser {
        let finer = &grains[grains.len() - 1].1;
        // The rollup of a day is tiny beside its blocks, so a smaller gain is worth its bytes.
        let cells_max = finer.cell_count() * if is_of_day { 2 } else { 1 } / COARSER_DIVISOR;
        let coarse = (finer.keys().len() <= cells_max && finer.resolution_minutes() < *minutes)
            .then(|| finer.coarsened(*minutes));
        grains.extend(
            coarse
                .filter(|coarse| coarse.cell_count() <= cells_max)
                .map(|coarse| (*minutes, coarse)),
        );
    }
    grains
}

#[derive(Debug)]
struct Part {
    breakdown: u8,
    minutes: u32,
    partitions: u8,
    range: Range<u64>,
    plain: u32,
    crc: u32,
}

struct Directory {
    tenant: Vec<u8>,
    rules: RulesId,
    is_lossy: bool,
    /// Whether `parts` include those of the detailed tables.
    has_details: bool,
    parts: Vec<Part>,
    /// The offset of the first part.
    start: u64,
}

/// The bytes before a length, a CRC and a magic.
struct Sealed<'a> {
    /// Empty if the length is impossible.
    directory: &'a [u8],
    before: &'a [u8],
    crc: u32,
    magic: [u8; 4],
}

impl<'a> Sealed<'a> {
    fn at_end_of(bytes: &'a [u8]) -> Option<Self> {
        let (rest, trailer) = bytes.split_last_chunk::<12>()?;
        let [length, crc, magic] = [0, 1, 2].map(|at| trailer.as_chunks::<4>().0[at]);
        let start = rest.len().checked_sub(u32::from_le_bytes(length) as usize);
        let (before, directory) = rest.split_at(start.unwrap_or(rest.len()));
        Some(Self {
            directory,
            before,
            crc: u32::from_le_bytes(crc),
            magic,
        })
    }
}

/// The last part ends at `end`.
fn read_directory(bytes: &[u8], magic: [u8; 4], end: u64) -> Option<Directory> {
    let mut from = ByteReader::new(bytes);
    let rules = if magic == MAGIC {
        RulesId(from.u64()?)
    } else {
        RulesId::OTHER
    };
    let tenant = from.bytes()?.to_vec();
    let is_lossy = from.u8()? != 0;
    let parts = read_entries(from, end)?;
    Some(Directory {
        tenant,
        rules,
        is_lossy,
        has_details: false,
        start: parts.first().map_or(end, |first| first.range.start),
        parts,
    })
}

impl Directory {
    /// Adds the detailed tables, if `bytes` end with their directory. `None` if it is damaged.
    fn with_details(mut self, bytes: &[u8]) -> Option<Self> {
        let Some(sealed) = Sealed::at_end_of(bytes) else {
            return Some(self);
        };
        let is_intact = crc32(sealed.directory) == !sealed.crc;
        match (sealed.magic == DETAILS_MAGIC, is_intact) {
            (true, true) => self
                .parts
                .extend(read_entries(ByteReader::new(sealed.directory), self.start)?),
            (false, false) => return Some(self),
            (true, false) | (false, true) => return None,
        }
        self.has_details = true;
        Some(self)
    }
}

fn read_entries(mut from: ByteReader<'_>, mut end: u64) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    while let Some(breakdown) = from.u8() {
        let (minutes, partitions) = (from.varint32()?, from.u8()?);
        let [stored, plain] = [(); 2].map(|()| from.varint32().filter(|bytes| *bytes <= PART_BYTES_MAX));
        parts.push(Part {
            breakdown,
            minutes,
            partitions,
            range: 0..stored?.into(),
            plain: plain?,
            crc: from.u32()?,
        });
    }
    for part in parts.iter_mut().rev() {
        part.range = end.checked_sub(part.range.end)?..end;
        end = part.range.start;
    }
    Some(parts)
}

/// The neighbouring parts that a plan needs of one table: those of the coarsest grain that fits its steps.
fn choose<'a>(parts: &'a [Part], breakdown: Breakdown, plan: &Plan) -> &'a [Part] {
    let mut grains = parts.chunk_by(|a, b| (a.breakdown, a.minutes) == (b.breakdown, b.minutes));
    let fits = |grain: &&[Part]| grain[0].breakdown == breakdown as u8 && plan.is_at_whole(grain[0].minutes);
    let grain = grains.rfind(fits).unwrap_or_default();
    let own = plan
        .service_in(breakdown)
        .and_then(|service| grain.get(partition_of(service, grain.first()?.partitions)));
    own.map_or(grain, std::slice::from_ref)
}

/// Tables of a block, fetched and checked but still compressed.
#[derive(Debug)]
pub struct StoredCounts {
    object: Arc<str>,
    end: u64,
    /// The stored bytes of each part, and their decompressed length.
    parts: Vec<(Breakdown, Bytes, u32)>,
    rules: RulesId,
    lacks_details: bool,
    /// See [`Counts::is_lossy`].
    pub is_lossy: bool,
    pub reads: u64,
}

impl StoredCounts {
    /// Fetches the tables that `plan` needs from the summary that ends at `end`, in two rounds of reads. `None`: the block has none.
    ///
    /// Errors: [`Error::WrongTenant`], [`Error::Corrupt`], and those of the store.
    pub async fn read(
        reader: &Arc<dyn RangeReader>,
        object: &Arc<str>,
        end: u64,
        tenant: &TenantId,
        plan: &Plan,
    ) -> Result<Option<Self>> {
        let with_directory = |bytes: Bytes| {
            let Some([first, ..]) = read_trailer(object, &bytes, end)? else {
                return Ok(None);
            };
            let Some(sealed) = Sealed::at_end_of(&bytes[..bytes.len() - TRAILER_BYTES]) else {
                return Ok(None);
            };
            let Sealed { directory, crc, .. } = sealed;
            // As in the summary's trailer, either the magic or the CRC tells a damaged directory from an absent one.
            let by_magic = [MAGIC, FORMER_MAGIC].into_iter().find(|magic| sealed.magic == *magic);
            let by_crc = match crc32(directory) {
                _ if directory.is_empty() => None,
                found if found == crc => Some(FORMER_MAGIC),
                found => (found == !crc).then_some(MAGIC),
            };
            let directory = by_crc.and_then(|magic| read_directory(directory, magic, first.range.start));
            let directory = match plan.needs_details() {
                true => directory.and_then(|directory| directory.with_details(sealed.before)),
                false => directory,
            };
            match directory {
                None if by_magic.is_none() => Ok(None),
                Some(directory) if by_magic == by_crc => match directory.tenant == tenant.as_str().as_bytes() {
                    true => Ok(Some((directory, bytes.clone()))),
                    false => Err(Error::WrongTenant {
                        object: Arc::clone(object),
                        offset: end,
                    }),
                },
                _ => Err(corrupt(object, end)),
            }
        };
        let start = end.saturating_sub(FIRST_READ_BYTES * (1 + u64::from(plan.needs_details())));
        let Some((directory, last)) = read_checked(reader, object, start..end, with_directory).await? else {
            return Ok(None);
        };
        let (mut fetched, mut reading) = (Vec::new(), Vec::new());
        for &breakdown in &plan.breakdowns {
            let chosen = choose(&directory.parts, breakdown, plan);
            let Some(range) = chosen
                .first()
                .zip(chosen.last())
                .map(|(first, last)| first.range.start..last.range.end)
            else {
                continue;
            };
            let base = range.start;
            let split = move |bytes: Bytes| {
                let checked = |part: &Part| {
                    let stored = bytes.get(to_usize(part.range.start - base)..to_usize(part.range.end - base));
                    let stored = stored
                        .filter(|stored| crc32(stored) == part.crc)
                        .ok_or_else(|| corrupt(object, part.range.start))?;
                    Ok((breakdown, bytes.slice_ref(stored), part.plain))
                };
                chosen.iter().map(checked).collect::<Result<Vec<_>>>()
            };
            match base
                .checked_sub(start)
                .map(|at| split(last.slice(last.len().min(to_usize(at))..)))
            {
                Some(Ok(parts)) => fetched.extend(parts),
                Some(Err(_)) | None => reading.push(read_checked(reader, object, range, split)),
            }
        }
        let reads = 1 + reading.len() as u64;
        fetched.extend(futures::future::try_join_all(reading).await?.concat());
        Ok(Some(Self {
            object: Arc::clone(object),
            end,
            parts: fetched,
            rules: directory.rules,
            lacks_details: plan.needs_details() && !directory.has_details,
            is_lossy: directory.is_lossy,
            reads,
        }))
    }

    /// See [`Counts::rules`].
    pub fn rules(&self) -> RulesId {
        self.rules
    }

    /// Whether the plan needs detailed tables, and they are not stored.
    pub fn lacks_details(&self) -> bool {
        self.lacks_details
    }

    pub fn stored_bytes(&self) -> usize {
        self.parts.iter().map(|(_, stored, _)| stored.len()).sum()
    }

    /// Decodes the parts one at a time. Errors: [`Error::Corrupt`].
    pub fn tables(&self) -> impl Iterator<Item = Result<(Breakdown, Table)>> {
        self.tables_where(|_, _| true)
    }

    /// [`StoredCounts::tables`] with only the series that `is_wanted` accepts.
    pub fn tables_where(
        &self,
        is_wanted: impl Fn(Breakdown, Labels<'_>) -> bool,
    ) -> impl Iterator<Item = Result<(Breakdown, Table)>> {
        let mut plain = Vec::new();
        self.parts.iter().map(move |(breakdown, stored, length)| {
            let table = decompress_into(stored, *length as usize, &mut plain).and_then(|()| {
                Table::decode_where(&mut ByteReader::new(&plain), |labels| is_wanted(*breakdown, labels))
            });
            Ok((*breakdown, table.ok_or_else(|| corrupt(&self.object, self.end))?))
        })
    }

    /// The parts together. Errors: [`Error::Corrupt`].
    pub fn decode(&self) -> Result<Counts> {
        let mut sums: [counts::Sum; Breakdown::COUNT] = Default::default();
        for table in self.tables() {
            let (breakdown, table) = table?;
            sums[breakdown as usize].add(&table);
        }
        Ok(Counts {
            tables: sums.map(counts::Sum::finish),
            is_lossy: self.is_lossy,
            rules: Some(self.rules),
            lacks_details: self.lacks_details,
            ..Counts::default()
        })
    }
}

/// Decodes the bytes as a directory, and as a table that is then thinned and stored again.
pub(crate) fn fuzz(data: &[u8]) {
    let plan = Plan {
        service: Some(String::new()),
        ..Plan::everything()
    };
    for directory in [MAGIC, FORMER_MAGIC]
        .into_iter()
        .filter_map(|magic| read_directory(data, magic, 1 << 20))
    {
        choose(&directory.parts, Breakdown::Pods, &plan);
        if let Some(directory) = directory.with_details(data) {
            choose(&directory.parts, Breakdown::Errors, &plan);
        }
    }
    if let Some(table) = Table::decode(&mut ByteReader::new(data)) {
        let mut counts = Counts {
            tables: Breakdown::ALL.map(|_| table.clone()),
            ..Counts::default()
        };
        counts[Breakdown::Pods] = table.edges();
        counts.add(counts.clone());
        encode(counts.clone().thinned(&counts), &TenantId::single()).expect("encoding to memory does not fail");
    }
}
