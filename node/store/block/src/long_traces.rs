//! A list of long traces, whose stored parts lie over an hour apart, as an object of its own.
//!
//! ```text
//! file ── list   version:u16, tenant, unread blocks (id:u128), traces (id, found at, intervals), crc:u32; other numbers in LEB128
//!       └ the directory and trailer of a trace-id index without blocks, which is all that version 0.5 reads
//! ```
//!
//! Out of scope: finding the traces (`shard::indexes::long_traces`).

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::sync::Arc;

use bytes::Bytes;
use model::proto::{write_sized, write_varint};
use model::{BlockId, ByteReader, TenantId, TimeCoverage, TraceId};

use crate::error::{Error, Result};
use crate::page::crc32;
use crate::range::{RangeReader, read_checked};
use crate::trace_index::ending_without_blocks;

const VERSION: u16 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LongTrace {
    pub id: TraceId,
    /// The ring time of the search that last found a part.
    pub found_unix_nanos: u64,
    /// The times of its spans.
    pub times: TimeCoverage,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LongTraceList {
    /// Damaged blocks, which the next search tries again.
    pub unread: Vec<BlockId>,
    pub traces: Vec<LongTrace>,
}

impl LongTraceList {
    /// Takes one request. `length` is the offset that [`LongTraceList::encode`] has returned.
    pub async fn read(
        reader: &Arc<dyn RangeReader>,
        object: &Arc<str>,
        length: u64,
        tenant: &TenantId,
    ) -> Result<Self> {
        let open = |bytes: Bytes| {
            let corrupt = || Error::corrupt(object, 0, "list of long traces");
            let (list, crc) = bytes.split_last_chunk().ok_or_else(corrupt)?;
            let is_intact = crc32(list) == u32::from_le_bytes(*crc);
            let (owner, list) = Self::decode(list).filter(|_| is_intact).ok_or_else(corrupt)?;
            let object = Arc::clone(object);
            (owner == *tenant)
                .then_some(list)
                .ok_or(Error::WrongTenant { object, offset: 0 })
        };
        read_checked(reader, object, 0..length, open).await
    }

    pub fn decode(bytes: &[u8]) -> Option<(TenantId, Self)> {
        let mut c = ByteReader::new(bytes);
        c.u16().filter(|version| *version == VERSION)?;
        let tenant = TenantId::new(std::str::from_utf8(c.bytes()?).ok()?).ok()?;
        let unread = (0..c.varint()?).map(|_| c.u128().map(BlockId)).collect::<Option<_>>()?;
        let mut traces = Vec::new();
        while !c.is_empty() {
            let (id, found_unix_nanos) = (TraceId(c.array()?), c.varint()?);
            let intervals = (0..c.varint()?).map(|_| c.varint().zip(c.varint()));
            traces.push(LongTrace {
                id,
                found_unix_nanos,
                times: intervals.collect::<Option<_>>()?,
            });
        }
        Some((tenant, Self { unread, traces }))
    }

    /// The file, and the offset at which the list ends.
    pub fn encode(&self, tenant: &TenantId) -> Result<(Vec<u8>, u64)> {
        let mut file = VERSION.to_le_bytes().to_vec();
        write_sized(&mut file, tenant.as_str().as_bytes());
        write_varint(&mut file, self.unread.len() as u64);
        file.extend(self.unread.iter().flat_map(|block| block.0.to_le_bytes()));
        for trace in &self.traces {
            let intervals = trace.times.intervals();
            let times = intervals.iter().flat_map(|(start, end)| [*start, *end]);
            file.extend(trace.id.0);
            for number in [trace.found_unix_nanos, intervals.len() as u64]
                .into_iter()
                .chain(times)
            {
                write_varint(&mut file, number);
            }
        }
        file.extend(crc32(&file).to_le_bytes());
        let length = file.len() as u64;
        file.extend(ending_without_blocks(Vec::new(), tenant, length)?);
        Ok((file, length))
    }

    /// Approximate heap bytes.
    pub fn memory_bytes(&self) -> usize {
        self.traces.len() * (size_of::<LongTrace>() + 64)
    }
}
