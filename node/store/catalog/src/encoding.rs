//! The encoding of commands and of the whole catalog: a format byte, then protobuf fields without a schema file.
//!
//! Fields are only added, with new numbers, and a reader skips unknown ones, so a newer leader can replicate to an
//! older follower. A change of meaning gets a new command, which the ring's feature level keeps from being proposed
//! before every node knows it. Equal values have equal bytes: fields are written in order and maps are sorted.

use std::sync::Arc;

use model::proto::{Entry, write_bytes, write_fixed64, write_varint_field};
use model::versioned::{DecodeError, each_field, fields_of, get_text, get_u32, get_u128, write_message};
use model::{BlockId, Generation, LogIndex, ShardId, TenantId, TimeCoverage, TraceId};

use super::{
    BlockExtent, BlockRecord, ByteRange, CatalogView, Command, DeleteReason, GroupKey, LogRange, ObjectId,
    ObjectRecord, PendingObject, Settlement, SplitTraces, TraceIndexRecord,
};

mod tombstones;

const FORMAT: u8 = 1;

type Result<T> = std::result::Result<T, DecodeError>;

impl Command {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        match self {
            Self::AddBlock {
                group,
                from,
                to,
                object,
                records,
            } => write_message(&mut out, 1, |out| {
                let (group, from, to) = (*group, *from, *to);
                put_range(out, &LogRange { group, from, to });
                if let Some(object) = object {
                    write_message(out, 5, |out| put_object(out, object));
                }
                for record in records {
                    write_message(out, 6, |out| put_block(out, record));
                }
            }),
            Self::Replace { old, objects, records } => write_message(&mut out, 2, |out| {
                put_ids(out, 1, old.iter().copied());
                for object in objects {
                    write_message(out, 2, |out| put_object(out, object));
                }
                for record in records {
                    write_message(out, 3, |out| put_block(out, record));
                }
            }),
            Self::Delete { ids, reason } => write_message(&mut out, 3, |out| {
                put_ids(out, 1, ids.iter().copied());
                write_varint_field(out, 2, reason_number(*reason));
            }),
            Self::Adopt {
                revision,
                object,
                record,
            } => write_message(&mut out, 15, |out| {
                write_varint_field(out, 1, *revision);
                write_message(out, 2, |out| put_object(out, object));
                write_message(out, 3, |out| put_block(out, record));
            }),
            Self::ForgetObject { object } => write_message(&mut out, 4, |out| put_id(out, 1, object.0)),
            Self::Announce { object } => write_message(&mut out, 6, |out| put_id(out, 1, object.0)),
            Self::Withdraw { objects } => write_message(&mut out, 7, |out| {
                put_ids(out, 1, objects.iter().map(|object| object.0));
            }),
            Self::ForgetObjects { objects } => write_message(&mut out, 40, |out| {
                put_ids(out, 1, objects.iter().map(|object| object.0));
            }),
            Self::PutTombstones(list) => {
                // A reader takes the last command that it knows.
                write_message(&mut out, 7, |_| {});
                write_message(&mut out, 41, |out| tombstones::put(out, list));
            }
            Self::PutTraceIndex { tenant, old, new } => write_message(&mut out, 5, |out| {
                write_bytes(out, 1, tenant.as_str().as_bytes());
                put_ids(out, 2, old.iter().map(|object| object.0));
                if let Some(new) = new {
                    write_message(out, 3, |out| put_index(out, new));
                }
            }),
        }
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut command = None;
        each_field(fields_of(FORMAT, bytes)?, |entry| {
            command = match entry.number {
                1 => Some(get_add_block(entry.bytes()?)?),
                2 => Some(get_replace(entry.bytes()?)?),
                3 => Some(get_delete(entry.bytes()?)?),
                4 => Some(Command::ForgetObject {
                    object: get_object_id(entry.bytes()?)?,
                }),
                5 => Some(get_put_index(entry.bytes()?)?),
                6 => Some(Command::Announce {
                    object: get_object_id(entry.bytes()?)?,
                }),
                7 => Some(Command::Withdraw {
                    objects: get_object_ids(entry.bytes()?)?,
                }),
                15 => Some(get_adopt(entry.bytes()?)?),
                40 => Some(Command::ForgetObjects {
                    objects: get_object_ids(entry.bytes()?)?,
                }),
                41 => Some(Command::PutTombstones(tombstones::get(entry.bytes()?)?)),
                _ => return Ok(()),
            };
            Ok(())
        })?;
        // An unknown command is also an error: a member that cannot apply it must not continue as if it had.
        command.ok_or(DecodeError::Missing("command"))
    }
}

fn reason_number(reason: DeleteReason) -> u64 {
    match reason {
        DeleteReason::Retention => 1,
        DeleteReason::TenantRemoved => 2,
        DeleteReason::Operator => 3,
    }
}

fn get_add_block(bytes: &[u8]) -> Result<Command> {
    let LogRange { group, from, to } = get_range(bytes)?;
    let (mut object, mut records) = (None, Vec::new());
    each_field(bytes, |entry| {
        match entry.number {
            5 => object = Some(get_object(entry.bytes()?)?),
            6 => records.push(get_block(entry.bytes()?)?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(Command::AddBlock {
        group,
        from,
        to,
        object,
        records,
    })
}

fn get_replace(bytes: &[u8]) -> Result<Command> {
    let (mut old, mut objects, mut records) = (Vec::new(), Vec::new(), Vec::new());
    each_field(bytes, |entry| {
        match entry.number {
            1 => old = get_ids(entry)?,
            2 => objects.push(get_object(entry.bytes()?)?),
            3 => records.push(get_block(entry.bytes()?)?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(Command::Replace { old, objects, records })
}

fn get_adopt(bytes: &[u8]) -> Result<Command> {
    let (mut revision, mut object, mut record) = (0, None, None);
    each_field(bytes, |entry| {
        match entry.number {
            1 => revision = entry.varint()?,
            2 => object = Some(get_object(entry.bytes()?)?),
            3 => record = Some(Box::new(get_block(entry.bytes()?)?)),
            _ => {}
        }
        Ok(())
    })?;
    Ok(Command::Adopt {
        revision,
        object: object.ok_or(DecodeError::Missing("object"))?,
        record: record.ok_or(DecodeError::Missing("block"))?,
    })
}

fn get_delete(bytes: &[u8]) -> Result<Command> {
    let (mut ids, mut reason) = (Vec::new(), None);
    each_field(bytes, |entry| {
        match entry.number {
            1 => ids = get_ids(entry)?,
            2 => {
                reason = Some(match entry.varint()? {
                    1 => DeleteReason::Retention,
                    2 => DeleteReason::TenantRemoved,
                    3 => DeleteReason::Operator,
                    _ => return Err(DecodeError::OutOfRange("reason")),
                });
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(Command::Delete {
        ids,
        reason: reason.ok_or(DecodeError::Missing("reason"))?,
    })
}

fn get_object_id(bytes: &[u8]) -> Result<ObjectId> {
    let mut object = None;
    each_field(bytes, |entry| {
        if entry.number == 1 {
            object = Some(ObjectId(get_id(entry)?));
        }
        Ok(())
    })?;
    object.ok_or(DecodeError::Missing("object"))
}

fn get_object_ids(bytes: &[u8]) -> Result<Vec<ObjectId>> {
    let mut objects = Vec::new();
    each_field(bytes, |entry| {
        if entry.number == 1 {
            objects = get_ids(entry)?.into_iter().map(ObjectId).collect();
        }
        Ok(())
    })?;
    Ok(objects)
}

fn get_put_index(bytes: &[u8]) -> Result<Command> {
    let (mut tenant, mut old, mut new) = (None, Vec::new(), None);
    each_field(bytes, |entry| {
        match entry.number {
            1 => tenant = Some(TenantId::new(&get_text(entry)?)?),
            2 => old = get_ids(entry)?.into_iter().map(ObjectId).collect(),
            3 => new = Some(get_index(entry.bytes()?)?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(Command::PutTraceIndex {
        tenant: tenant.ok_or(DecodeError::Missing("tenant"))?,
        old,
        new,
    })
}

pub(super) fn encode_view(view: &CatalogView) -> Vec<u8> {
    let mut out = vec![FORMAT];
    write_varint_field(&mut out, 1, view.revision);
    for (group, watermark) in &view.watermarks {
        write_message(&mut out, 2, |out| {
            put_group(out, *group);
            write_varint_field(out, 3, watermark.0);
        });
    }
    for live in view.objects.values() {
        write_message(&mut out, 3, |out| put_object(out, &live.record));
    }
    for record in view.blocks() {
        write_message(&mut out, 4, |out| put_block(out, record));
    }
    for pending in view.pending.values() {
        write_message(&mut out, 5, |out| {
            write_message(out, 1, |out| put_object(out, &pending.object));
            write_fixed64(out, 2, pending.not_before_unix_nanos);
        });
    }
    for index in view.tenants.values().flat_map(|blocks| blocks.indexes.values()) {
        write_message(&mut out, 6, |out| put_index(out, index));
    }
    if !view.announced.is_empty() {
        put_ids(&mut out, 7, view.announced().map(|object| object.0));
    }
    for list in view.tombstones.iter() {
        write_message(&mut out, 8, |out| tombstones::put(out, list));
    }
    out
}

/// The reverse of [`encode_view`]; each object is encoded before its blocks.
pub(super) fn decode_view(bytes: &[u8]) -> Result<CatalogView> {
    let (mut view, mut lists) = (CatalogView::default(), Vec::new());
    each_field(fields_of(FORMAT, bytes)?, |entry| {
        match entry.number {
            1 => view.revision = entry.varint()?,
            2 => {
                let (group, watermark) = get_watermark(entry.bytes()?)?;
                view.watermarks.insert_mut(group, watermark);
            }
            3 => view.add_object(Arc::new(get_object(entry.bytes()?)?)),
            4 => {
                let record = get_block(entry.bytes()?)?;
                if !view.objects.contains_key(&record.object) {
                    return Err(DecodeError::Inconsistent("a block without object"));
                }
                if view.tenant_of.contains_key(&record.id) {
                    return Err(DecodeError::Inconsistent("a block twice"));
                }
                view.add(Arc::new(record));
            }
            5 => {
                let pending = get_pending(entry.bytes()?)?;
                view.pending.insert_mut(pending.object.id, pending);
            }
            6 => {
                let index = get_index(entry.bytes()?)?;
                if !view.tenants.contains_key(&index.tenant) {
                    return Err(DecodeError::Inconsistent("a trace index without blocks"));
                }
                if view.index_tenants.contains_key(&index.object.id) {
                    return Err(DecodeError::Inconsistent("a trace index twice"));
                }
                view.add_index(index);
            }
            7 => {
                for id in get_ids(entry)? {
                    view.announced.insert_mut(ObjectId(id));
                }
            }
            8 => lists.push(Arc::new(tombstones::get(entry.bytes()?)?)),
            _ => {}
        }
        Ok(())
    })?;
    view.tombstones = lists.into();
    if view.announced().any(|object| view.knows_object(object)) {
        return Err(DecodeError::Inconsistent("an object that is announced and named"));
    }
    if view.objects.values().any(|live| live.blocks == 0) {
        return Err(DecodeError::Inconsistent("an object without blocks"));
    }
    Ok(view)
}

fn get_watermark(bytes: &[u8]) -> Result<(GroupKey, LogIndex)> {
    let mut watermark = LogIndex(0);
    each_field(bytes, |entry| {
        if entry.number == 3 {
            watermark = LogIndex(entry.varint()?);
        }
        Ok(())
    })?;
    Ok((get_group(bytes)?, watermark))
}

fn get_pending(bytes: &[u8]) -> Result<PendingObject> {
    let (mut object, mut not_before_unix_nanos) = (None, 0);
    each_field(bytes, |entry| {
        match entry.number {
            1 => object = Some(Arc::new(get_object(entry.bytes()?)?)),
            2 => not_before_unix_nanos = entry.fixed64()?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(PendingObject {
        object: object.ok_or(DecodeError::Missing("object"))?,
        not_before_unix_nanos,
    })
}

// Nested messages. Fields are numbered from 1 in the order of the struct.

fn put_group(out: &mut Vec<u8>, group: GroupKey) {
    write_varint_field(out, 1, u64::from(group.shard.0));
    write_varint_field(out, 2, group.generation.0);
}

fn get_group(bytes: &[u8]) -> Result<GroupKey> {
    let (mut shard, mut generation) = (None, None);
    each_field(bytes, |entry| {
        match entry.number {
            1 => shard = Some(ShardId(get_u32(entry, "shard")?)),
            2 => generation = Some(Generation(entry.varint()?)),
            _ => {}
        }
        Ok(())
    })?;
    Ok(GroupKey {
        shard: shard.ok_or(DecodeError::Missing("shard"))?,
        generation: generation.ok_or(DecodeError::Missing("generation"))?,
    })
}

fn put_range(out: &mut Vec<u8>, range: &LogRange) {
    put_group(out, range.group);
    write_varint_field(out, 3, range.from.0);
    write_varint_field(out, 4, range.to.0);
}

fn get_range(bytes: &[u8]) -> Result<LogRange> {
    let (mut from, mut to) = (LogIndex(0), LogIndex(0));
    each_field(bytes, |entry| {
        match entry.number {
            3 => from = LogIndex(entry.varint()?),
            4 => to = LogIndex(entry.varint()?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(LogRange {
        group: get_group(bytes)?,
        from,
        to,
    })
}

fn put_bytes_range(out: &mut Vec<u8>, number: u32, range: ByteRange) {
    write_message(out, number, |out| {
        write_varint_field(out, 1, range.offset);
        write_varint_field(out, 2, range.length);
    });
}

fn get_bytes_range(entry: &Entry<'_>) -> Result<ByteRange> {
    let mut range = ByteRange::default();
    each_field(entry.bytes()?, |entry| {
        match entry.number {
            1 => range.offset = entry.varint()?,
            2 => range.length = entry.varint()?,
            _ => {}
        }
        Ok(())
    })?;
    range.end().ok_or(DecodeError::OutOfRange("byte range"))?;
    Ok(range)
}

fn put_object(out: &mut Vec<u8>, object: &ObjectRecord) {
    put_id(out, 1, object.id.0);
    write_bytes(out, 2, object.path.as_bytes());
    write_varint_field(out, 3, object.bytes);
    put_bytes_range(out, 4, object.footer);
    write_fixed64(out, 5, object.checksum);
    if let Some(etag) = &object.etag {
        write_bytes(out, 6, etag.as_bytes());
    }
}

fn get_object(bytes: &[u8]) -> Result<ObjectRecord> {
    let (mut id, mut path, mut etag) = (None, None, None);
    let (mut length, mut footer, mut checksum) = (0, ByteRange::default(), 0);
    each_field(bytes, |entry| {
        match entry.number {
            1 => id = Some(ObjectId(get_id(entry)?)),
            2 => path = Some(get_text(entry)?),
            3 => length = entry.varint()?,
            4 => footer = get_bytes_range(entry)?,
            5 => checksum = entry.fixed64()?,
            6 => etag = Some(get_text(entry)?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(ObjectRecord {
        id: id.ok_or(DecodeError::Missing("object id"))?,
        path: path.ok_or(DecodeError::Missing("path"))?,
        bytes: length,
        footer,
        checksum,
        etag,
    })
}

fn put_index(out: &mut Vec<u8>, index: &TraceIndexRecord) {
    write_bytes(out, 1, index.tenant.as_str().as_bytes());
    write_message(out, 2, |out| put_object(out, &index.object));
    write_varint_field(out, 3, u64::from(index.blocks));
    write_varint_field(out, 4, index.entries);
    if let Some((first, last)) = index.hashes {
        write_fixed64(out, 5, first);
        write_fixed64(out, 6, last);
    }
}

fn get_index(bytes: &[u8]) -> Result<TraceIndexRecord> {
    let (mut tenant, mut object, mut blocks, mut entries) = (None, None, 0, 0);
    let mut hashes = (None, None);
    each_field(bytes, |entry| {
        match entry.number {
            1 => tenant = Some(TenantId::new(&get_text(entry)?)?),
            2 => object = Some(get_object(entry.bytes()?)?),
            3 => blocks = get_u32(entry, "blocks")?,
            4 => entries = entry.varint()?,
            5 => hashes.0 = Some(entry.fixed64()?),
            6 => hashes.1 = Some(entry.fixed64()?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(TraceIndexRecord {
        tenant: tenant.ok_or(DecodeError::Missing("tenant"))?,
        object: object.ok_or(DecodeError::Missing("object"))?,
        blocks,
        entries,
        hashes: hashes.0.zip(hashes.1),
    })
}

fn put_block(out: &mut Vec<u8>, block: &BlockRecord) {
    put_id(out, 1, block.id);
    write_bytes(out, 2, block.tenant.as_str().as_bytes());
    put_id(out, 3, block.object.0);
    write_varint_field(out, 4, u64::from(block.row_groups.start));
    write_varint_field(out, 5, u64::from(block.row_groups.end));
    put_bytes_range(out, 6, block.bloom);
    put_bytes_range(out, 7, block.index);
    write_varint_field(out, 8, block.bytes);
    write_varint_field(out, 9, block.spans);
    write_varint_field(out, 10, block.traces);
    write_fixed64(out, 11, block.min_unix_nanos);
    write_fixed64(out, 12, block.max_unix_nanos);
    write_bytes(out, 13, &block.min_trace.0);
    write_bytes(out, 14, &block.max_trace.0);
    write_varint_field(out, 15, u64::from(block.level));
    match &block.split_traces {
        SplitTraces::Listed(traces) => {
            let ids: Vec<u8> = traces.iter().flat_map(|trace| trace.0).collect();
            write_bytes(out, 16, &ids);
        }
        SplitTraces::All => write_varint_field(out, 17, 1),
    }
    if let Some(source) = &block.source {
        write_message(out, 18, |out| put_range(out, source));
    }
    write_fixed64(out, 19, block.created_unix_nanos);
    let BlockExtent {
        times,
        shared_times,
        hashes,
        is_thinned,
        arrived_unix_nanos,
        settlement,
    } = &block.extent;
    if !times.is_empty() {
        put_times(out, 20, times);
    }
    if let Some(times) = shared_times {
        put_times(out, 21, times);
    }
    if let Some((first, last)) = hashes {
        write_fixed64(out, 22, *first);
        write_fixed64(out, 23, *last);
    }
    if *is_thinned {
        write_varint_field(out, 24, 1);
    }
    if let Some(arrived) = arrived_unix_nanos {
        write_fixed64(out, 25, *arrived);
    }
    match settlement {
        Settlement::Pending => {}
        Settlement::Settled => write_varint_field(out, 26, 1),
        Settlement::Seam { holders } => {
            let ids: Vec<u8> = holders.iter().flat_map(|id| id.0.to_be_bytes()).collect();
            write_bytes(out, 27, &ids);
        }
    }
}

fn put_times(out: &mut Vec<u8>, number: u32, times: &TimeCoverage) {
    let ends = times.intervals().iter().flat_map(|(start, end)| [start, end]);
    let bytes: Vec<u8> = ends.flat_map(|time| time.to_le_bytes()).collect();
    write_bytes(out, number, &bytes);
}

fn get_times(entry: &Entry<'_>) -> Result<TimeCoverage> {
    let interval = |bytes: &[u8; 16]| {
        let bits = u128::from_le_bytes(*bytes);
        (bits as u64, (bits >> 64) as u64)
    };
    Ok(get_packed(entry, "times")?.iter().map(interval).collect())
}

fn get_block(bytes: &[u8]) -> Result<BlockRecord> {
    let (mut id, mut tenant, mut object, mut source) = (None, None, None, None);
    let mut row_groups = 0..0;
    let (mut bloom, mut index) = (ByteRange::default(), ByteRange::default());
    let (mut length, mut spans, mut traces, mut level) = (0, 0, 0, 0);
    let (mut min_unix_nanos, mut max_unix_nanos, mut created_unix_nanos) = (0, 0, 0);
    let (mut min_trace, mut max_trace) = (TraceId::default(), TraceId::default());
    let mut split_traces = SplitTraces::default();
    let mut extent = BlockExtent::default();
    let mut hashes = (None, None);
    each_field(bytes, |entry| {
        match entry.number {
            1 => id = Some(get_id(entry)?),
            2 => tenant = Some(TenantId::new(&get_text(entry)?)?),
            3 => object = Some(ObjectId(get_id(entry)?)),
            4 => row_groups.start = get_u32(entry, "row group")?,
            5 => row_groups.end = get_u32(entry, "row group")?,
            6 => bloom = get_bytes_range(entry)?,
            7 => index = get_bytes_range(entry)?,
            8 => length = entry.varint()?,
            9 => spans = entry.varint()?,
            10 => traces = entry.varint()?,
            11 => min_unix_nanos = entry.fixed64()?,
            12 => max_unix_nanos = entry.fixed64()?,
            13 => min_trace = get_trace(entry)?,
            14 => max_trace = get_trace(entry)?,
            15 => level = u8::try_from(entry.varint()?).map_err(|_| DecodeError::OutOfRange("level"))?,
            16 => split_traces = SplitTraces::Listed(get_traces(entry)?),
            17 => split_traces = SplitTraces::All,
            18 => source = Some(get_range(entry.bytes()?)?),
            19 => created_unix_nanos = entry.fixed64()?,
            20 => extent.times = get_times(entry)?,
            21 => extent.shared_times = Some(get_times(entry)?),
            22 => hashes.0 = Some(entry.fixed64()?),
            23 => hashes.1 = Some(entry.fixed64()?),
            24 => extent.is_thinned = entry.varint()? != 0,
            25 => extent.arrived_unix_nanos = Some(entry.fixed64()?),
            26 => extent.settlement = Settlement::Settled,
            27 => {
                let ids = entry.bytes()?.as_chunks().0.iter();
                let holders = ids.map(|id| BlockId(u128::from_be_bytes(*id))).collect();
                extent.settlement = Settlement::Seam { holders };
            }
            _ => {}
        }
        Ok(())
    })?;
    extent.hashes = hashes.0.zip(hashes.1);
    Ok(BlockRecord {
        id: id.ok_or(DecodeError::Missing("block id"))?,
        tenant: tenant.ok_or(DecodeError::Missing("tenant"))?,
        object: object.ok_or(DecodeError::Missing("object"))?,
        row_groups,
        bloom,
        index,
        bytes: length,
        spans,
        traces,
        min_unix_nanos,
        max_unix_nanos,
        min_trace,
        max_trace,
        level,
        split_traces,
        extent,
        source,
        created_unix_nanos,
    })
}

fn get_trace(entry: &Entry<'_>) -> Result<TraceId> {
    Ok(TraceId(get_u128(entry, "trace id")?.to_be_bytes()))
}

fn get_traces(entry: &Entry<'_>) -> Result<Arc<[TraceId]>> {
    Ok(get_packed(entry, "trace ids")?.iter().copied().map(TraceId).collect())
}

fn put_id(out: &mut Vec<u8>, number: u32, id: BlockId) {
    write_bytes(out, number, &id.0.to_be_bytes());
}

fn get_id(entry: &Entry<'_>) -> Result<BlockId> {
    get_u128(entry, "id").map(BlockId)
}

fn put_ids(out: &mut Vec<u8>, number: u32, ids: impl Iterator<Item = BlockId>) {
    let bytes: Vec<u8> = ids.flat_map(|id| id.0.to_be_bytes()).collect();
    write_bytes(out, number, &bytes);
}

fn get_ids(entry: &Entry<'_>) -> Result<Vec<BlockId>> {
    let ids = get_packed(entry, "ids")?.iter();
    Ok(ids.map(|id| BlockId(u128::from_be_bytes(*id))).collect())
}

/// Decodes a packed list of 16-byte values; `field` is named in the error.
fn get_packed<'a>(entry: &Entry<'a>, field: &'static str) -> Result<&'a [[u8; 16]]> {
    match entry.bytes()?.as_chunks() {
        (values, []) => Ok(values),
        _ => Err(DecodeError::OutOfRange(field)),
    }
}
