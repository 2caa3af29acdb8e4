//! The encoding of commands and of the whole catalog: a format byte, then protobuf fields.
//!
//! Fields are only added, with new numbers, and a reader skips unknown ones, so a newer leader can replicate to an
//! older follower. A change of meaning gets a new command, which the ring's feature level keeps from being proposed
//! before every node knows it. Equal values have equal bytes: fields are written in order and maps are sorted.
//!
//! Records are prost messages ([`schema`]). Lists of records are walked one at a time, so a large catalog is never held twice, and
//! damaged bytes allocate no list of unchecked records.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::sync::Arc;

use model::proto::{write_bytes, write_varint_field};
use model::versioned::{DecodeError, each_field, fields_of, write_message};
use model::{BlockId, Generation, LogIndex, ShardId, TenantId, TimeCoverage, TraceId};
use prost::Message as _;

use super::protobuf::{get_each, narrow, parse, put, required};
use super::{
    BlockExtent, BlockRecord, ByteRange, CatalogView, Cause, Command, DeleteReason, GroupKey, IndexKind, IndexRecord,
    LogRange, ObjectId, ObjectRecord, PendingObject, Settlement, SplitTraces, Spread, Tombstones,
};

// A field on each line, as in a .proto file.
#[rustfmt::skip]
mod schema;

const FORMAT: u8 = 1;

type Result<T> = std::result::Result<T, DecodeError>;

impl Command {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        let named = |objects: &[ObjectId]| schema::Ids {
            ids: of_ids(objects.iter().map(|object| object.0)),
        };
        match self {
            Self::AddBlock {
                group,
                from,
                to,
                object,
                records,
            } => write_message(&mut out, 1, |out| {
                let (group, from, to) = (*group, *from, *to);
                out.extend(of_range(LogRange { group, from, to }).encode_to_vec());
                object.iter().for_each(|object| put(out, 5, &of_object(object)));
                records.iter().for_each(|record| put(out, 6, &of_block(record)));
            }),
            Self::Replace { old, objects, records } => write_message(&mut out, 2, |out| {
                write_bytes(out, 1, &of_ids(old.iter().copied()));
                objects.iter().for_each(|object| put(out, 2, &of_object(object)));
                records.iter().for_each(|record| put(out, 3, &of_block(record)));
            }),
            Self::Delete { ids, reason } => {
                let ids = of_ids(ids.iter().copied());
                let reason = match reason {
                    DeleteReason::Retention => 1,
                    DeleteReason::TenantRemoved => 2,
                    DeleteReason::Operator => 3,
                };
                put(&mut out, 3, &schema::Delete { ids, reason });
            }
            Self::Adopt {
                revision,
                object,
                record,
            } => {
                let adopt = schema::Adopt {
                    revision: *revision,
                    object: of_object(object),
                    block: of_block(record),
                };
                put(&mut out, 15, &adopt);
            }
            Self::ForgetObject { object } => put(&mut out, 4, &named(&[*object])),
            Self::Announce { object } => put(&mut out, 6, &named(&[*object])),
            Self::Withdraw { objects } => put(&mut out, 7, &named(objects)),
            Self::ForgetObjects { objects } => put(&mut out, 40, &named(objects)),
            Self::PutTombstones(list) => {
                // A reader takes the last command that it knows.
                write_bytes(&mut out, 7, &[]);
                put(&mut out, 41, &of_tombstones(list));
            }
            Self::PutTraceIndex { tenant, old, new } => {
                let (tenant, old, new) = (tenant.as_str().to_owned(), named(old).ids, new.as_ref().map(of_index));
                put(&mut out, 5, &schema::PutIndex { tenant, old, new });
            }
        }
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut command = None;
        each_field(fields_of(FORMAT, bytes)?, |entry| {
            let object = || -> Result<_> { get_id(&parse::<schema::Ids>(entry.bytes()?)?.ids).map(ObjectId) };
            let objects = || -> Result<_> { get_object_ids(&parse::<schema::Ids>(entry.bytes()?)?.ids) };
            command = Some(match entry.number {
                1 => get_add_block(entry.bytes()?)?,
                2 => get_replace(entry.bytes()?)?,
                3 => get_delete(parse(entry.bytes()?)?)?,
                4 => Self::ForgetObject { object: object()? },
                5 => {
                    let schema::PutIndex { tenant, old, new } = parse(entry.bytes()?)?;
                    Self::PutTraceIndex {
                        tenant: TenantId::new(&tenant)?,
                        old: get_object_ids(&old)?,
                        new: new.map(get_index).transpose()?,
                    }
                }
                6 => Self::Announce { object: object()? },
                7 => Self::Withdraw { objects: objects()? },
                15 => {
                    let adopt: schema::Adopt = parse(entry.bytes()?)?;
                    Self::Adopt {
                        revision: adopt.revision,
                        object: get_object(adopt.object)?,
                        record: Box::new(get_block(adopt.block)?),
                    }
                }
                40 => Self::ForgetObjects { objects: objects()? },
                41 => Self::PutTombstones(get_tombstones(parse(entry.bytes()?)?)?),
                _ => return Ok(()),
            });
            Ok(())
        })?;
        // An unknown command is also an error: a member that cannot apply it must not continue as if it had.
        required(command, "command")
    }
}

fn get_add_block(bytes: &[u8]) -> Result<Command> {
    let LogRange { group, from, to } = get_range(parse(bytes)?)?;
    Ok(Command::AddBlock {
        group,
        from,
        to,
        object: get_each(bytes, 5, get_object)?.pop(),
        records: get_each(bytes, 6, get_block)?,
    })
}

fn get_replace(bytes: &[u8]) -> Result<Command> {
    Ok(Command::Replace {
        old: get_ids(&parse::<schema::Ids>(bytes)?.ids)?,
        objects: get_each(bytes, 2, get_object)?,
        records: get_each(bytes, 3, get_block)?,
    })
}

fn get_delete(delete: schema::Delete) -> Result<Command> {
    let ids = get_ids(&delete.ids)?;
    let reason = match delete.reason {
        1 => DeleteReason::Retention,
        2 => DeleteReason::TenantRemoved,
        3 => DeleteReason::Operator,
        _ => return Err(DecodeError::OutOfRange("reason")),
    };
    Ok(Command::Delete { ids, reason })
}

pub(super) fn encode_view(view: &CatalogView) -> Vec<u8> {
    let mut out = vec![FORMAT];
    write_varint_field(&mut out, 1, view.revision);
    for (group, watermark) in &view.watermarks {
        let watermark = schema::Watermark {
            shard: Some(group.shard.0.into()),
            generation: Some(group.generation.0),
            index: watermark.0,
        };
        put(&mut out, 2, &watermark);
    }
    for live in view.objects.values() {
        put(&mut out, 3, &of_object(&live.record));
    }
    for record in view.blocks() {
        put(&mut out, 4, &of_block(record));
    }
    for pending in view.pending.values() {
        let pending = schema::Pending {
            object: of_object(&pending.object),
            not_before_unix_nanos: pending.not_before_unix_nanos,
        };
        put(&mut out, 5, &pending);
    }
    for index in view.tenants.values().flat_map(|blocks| blocks.indexes.values()) {
        put(&mut out, 6, &of_index(index));
    }
    if !view.announced.is_empty() {
        write_bytes(&mut out, 7, &of_ids(view.announced().map(|object| object.0)));
    }
    for list in view.tombstones.iter() {
        put(&mut out, 8, &of_tombstones(list));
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
                let schema::Watermark {
                    shard,
                    generation,
                    index,
                } = parse(entry.bytes()?)?;
                view.watermarks
                    .insert_mut(get_group(shard, generation)?, LogIndex(index));
            }
            3 => view.add_object(Arc::new(get_object(parse(entry.bytes()?)?)?)),
            4 => {
                let record = get_block(parse(entry.bytes()?)?)?;
                if !view.objects.contains_key(&record.object) {
                    return Err(DecodeError::Inconsistent("a block without object"));
                }
                if view.tenant_of.contains_key(&record.id) {
                    return Err(DecodeError::Inconsistent("a block twice"));
                }
                view.add(Arc::new(record));
            }
            5 => {
                let schema::Pending {
                    object,
                    not_before_unix_nanos,
                } = parse(entry.bytes()?)?;
                let object = Arc::new(get_object(object)?);
                view.pending.insert_mut(
                    object.id,
                    PendingObject {
                        object,
                        not_before_unix_nanos,
                    },
                );
            }
            6 => {
                let index = get_index(parse(entry.bytes()?)?)?;
                if !view.tenants.contains_key(&index.tenant) {
                    return Err(DecodeError::Inconsistent("a trace index without blocks"));
                }
                if view.index_tenants.contains_key(&index.object.id) {
                    return Err(DecodeError::Inconsistent("a trace index twice"));
                }
                view.add_index(index);
            }
            7 => {
                for id in get_ids(entry.bytes()?)? {
                    view.announced.insert_mut(ObjectId(id));
                }
            }
            8 => lists.push(Arc::new(get_tombstones(parse(entry.bytes()?)?)?)),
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

fn get_group(shard: Option<u64>, generation: Option<u64>) -> Result<GroupKey> {
    Ok(GroupKey {
        shard: ShardId(narrow(required(shard, "shard")?, "shard")?),
        generation: Generation(required(generation, "generation")?),
    })
}

fn of_range(LogRange { group, from, to }: LogRange) -> schema::Range {
    schema::Range {
        shard: Some(group.shard.0.into()),
        generation: Some(group.generation.0),
        from: from.0,
        to: to.0,
    }
}

fn get_range(range: schema::Range) -> Result<LogRange> {
    Ok(LogRange {
        group: get_group(range.shard, range.generation)?,
        from: LogIndex(range.from),
        to: LogIndex(range.to),
    })
}

fn of_bytes(ByteRange { offset, length }: ByteRange) -> schema::Bytes {
    schema::Bytes { offset, length }
}

fn get_bytes(schema::Bytes { offset, length }: schema::Bytes) -> Result<ByteRange> {
    let range = ByteRange { offset, length };
    range.end().ok_or(DecodeError::OutOfRange("byte range"))?;
    Ok(range)
}

fn of_object(object: &ObjectRecord) -> schema::Object {
    schema::Object {
        id: of_ids([object.id.0]),
        path: Some(String::from(&*object.path)),
        bytes: object.bytes,
        footer: of_bytes(object.footer),
        checksum: object.checksum,
        etag: object.etag.as_deref().map(String::from),
    }
}

fn get_object(object: schema::Object) -> Result<ObjectRecord> {
    Ok(ObjectRecord {
        id: ObjectId(get_id(&object.id)?),
        path: required(object.path, "path")?.into(),
        bytes: object.bytes,
        footer: get_bytes(object.footer)?,
        checksum: object.checksum,
        etag: object.etag.map(Arc::from),
    })
}

fn of_index(index: &IndexRecord) -> schema::Index {
    let (first_hash, last_hash) = index.hashes.unzip();
    let (blocks, entries) = index.kind.to_stored();
    schema::Index {
        tenant: index.tenant.as_str().to_owned(),
        object: of_object(&index.object),
        blocks: blocks.into(),
        entries,
        first_hash,
        last_hash,
    }
}

fn get_index(index: schema::Index) -> Result<IndexRecord> {
    let object = get_object(index.object)?;
    let kind = IndexKind::from_stored(&object.path, narrow(index.blocks, "blocks")?, index.entries);
    Ok(IndexRecord {
        tenant: TenantId::new(&index.tenant)?,
        object,
        kind: kind.ok_or(DecodeError::OutOfRange("blocks"))?,
        hashes: index.first_hash.zip(index.last_hash),
    })
}

fn of_block(block: &BlockRecord) -> schema::Block {
    let BlockExtent {
        times,
        spread,
        shared_times,
        hashes,
        is_thinned,
        arrived_unix_nanos,
        settlement,
    } = &block.extent;
    let (first_hash, last_hash) = hashes.unzip();
    let (split_traces, all_split) = match &block.split_traces {
        SplitTraces::Listed(traces) => (Some(of_traces(traces)), None),
        SplitTraces::All => (None, Some(1)),
    };
    let (settled, seam_holders) = match settlement {
        Settlement::Pending => (None, None),
        Settlement::Settled => (Some(1), None),
        Settlement::Seam { holders } => (None, Some(of_ids(holders.iter().copied()))),
    };
    schema::Block {
        id: of_ids([block.id]),
        tenant: block.tenant.as_str().to_owned(),
        object: of_ids([block.object.0]),
        row_groups_start: block.row_groups.start.into(),
        row_groups_end: block.row_groups.end.into(),
        bloom: of_bytes(block.bloom),
        index: of_bytes(block.index),
        bytes: block.bytes,
        spans: block.spans,
        traces: block.traces,
        min_unix_nanos: block.min_unix_nanos,
        max_unix_nanos: block.max_unix_nanos,
        min_trace: block.min_trace.0.into(),
        max_trace: block.max_trace.0.into(),
        level: block.level.into(),
        split_traces,
        all_split,
        source: block.source.map(of_range),
        created_unix_nanos: block.created_unix_nanos,
        times: (!times.is_empty()).then(|| of_times(times)),
        shared_times: shared_times.as_ref().map(of_times),
        first_hash,
        last_hash,
        thinned: is_thinned.then_some(1),
        arrived_unix_nanos: *arrived_unix_nanos,
        settled,
        seam_holders,
        spread: (!spread.points().is_empty()).then(|| of_pairs(spread.points())),
    }
}

fn get_block(block: schema::Block) -> Result<BlockRecord> {
    let extent = BlockExtent {
        times: get_times(&block.times.unwrap_or_default())?,
        spread: Spread::from_points(get_pairs(&block.spread.unwrap_or_default(), "spread")?),
        shared_times: block.shared_times.as_deref().map(get_times).transpose()?,
        hashes: block.first_hash.zip(block.last_hash),
        is_thinned: block.thinned.is_some_and(|thinned| thinned != 0),
        arrived_unix_nanos: block.arrived_unix_nanos,
        settlement: match (block.seam_holders, block.settled) {
            (Some(holders), _) => Settlement::Seam {
                holders: get_ids(&holders)?,
            },
            (None, Some(_)) => Settlement::Settled,
            (None, None) => Settlement::Pending,
        },
    };
    let listed = SplitTraces::Listed(get_traces(&block.split_traces.unwrap_or_default())?);
    Ok(BlockRecord {
        id: get_id(&block.id)?,
        tenant: TenantId::new(&block.tenant)?,
        object: ObjectId(get_id(&block.object)?),
        row_groups: narrow(block.row_groups_start, "row group")?..narrow(block.row_groups_end, "row group")?,
        bloom: get_bytes(block.bloom)?,
        index: get_bytes(block.index)?,
        bytes: block.bytes,
        spans: block.spans,
        traces: block.traces,
        min_unix_nanos: block.min_unix_nanos,
        max_unix_nanos: block.max_unix_nanos,
        min_trace: TraceId(get_id(&block.min_trace)?.0.to_be_bytes()),
        max_trace: TraceId(get_id(&block.max_trace)?.0.to_be_bytes()),
        level: narrow(block.level, "level")?,
        split_traces: block.all_split.map_or(listed, |_| SplitTraces::All),
        extent,
        source: block.source.map(get_range).transpose()?,
        created_unix_nanos: block.created_unix_nanos,
    })
}

fn of_tombstones(list: &Tombstones) -> schema::Tombstones {
    let mut record = schema::Tombstones {
        tenant: list.tenant.as_str().to_owned(),
        traces: Some(of_traces(&list.traces)),
        ..Default::default()
    };
    match list.cause {
        Cause::Erased { rule } => record.rule = Some(rule),
        Cause::Thinned {
            block,
            min_unix_nanos,
            max_unix_nanos,
        } => {
            record.block = Some(of_ids([block]));
            (record.min_unix_nanos, record.max_unix_nanos) = (Some(min_unix_nanos), Some(max_unix_nanos));
        }
    }
    record
}

fn get_tombstones(list: schema::Tombstones) -> Result<Tombstones> {
    let cause = match list.rule {
        Some(rule) => Cause::Erased { rule },
        None => Cause::Thinned {
            block: get_id(&required(list.block, "block")?)?,
            min_unix_nanos: required(list.min_unix_nanos, "time")?,
            max_unix_nanos: required(list.max_unix_nanos, "time")?,
        },
    };
    Ok(Tombstones {
        tenant: TenantId::new(&list.tenant)?,
        cause,
        traces: get_traces(&required(list.traces, "trace ids")?)?.to_vec(),
    })
}

fn of_pairs(pairs: &[(u64, u64)]) -> Vec<u8> {
    let numbers = pairs.iter().flat_map(|(first, second)| [first, second]);
    numbers.flat_map(|number| number.to_le_bytes()).collect()
}

#[expect(clippy::cast_possible_truncation, reason = "the two halves are stored separately")]
fn get_pairs(bytes: &[u8], name: &'static str) -> Result<Vec<(u64, u64)>> {
    let pair = |bytes: &[u8; 16]| {
        let bits = u128::from_le_bytes(*bytes);
        (bits as u64, (bits >> 64) as u64)
    };
    Ok(get_packed(bytes, name)?.iter().map(pair).collect())
}

fn of_times(times: &TimeCoverage) -> Vec<u8> {
    of_pairs(times.intervals())
}

fn get_times(bytes: &[u8]) -> Result<TimeCoverage> {
    Ok(get_pairs(bytes, "times")?.into_iter().collect())
}

fn of_traces(traces: &[TraceId]) -> Vec<u8> {
    traces.iter().flat_map(|trace| trace.0).collect()
}

fn get_traces(bytes: &[u8]) -> Result<Arc<[TraceId]>> {
    Ok(get_packed(bytes, "trace ids")?.iter().copied().map(TraceId).collect())
}

fn of_ids(ids: impl IntoIterator<Item = BlockId>) -> Vec<u8> {
    ids.into_iter().flat_map(|id| id.0.to_be_bytes()).collect()
}

fn get_id(bytes: &[u8]) -> Result<BlockId> {
    let id = bytes.try_into().map_err(|_| DecodeError::OutOfRange("id"))?;
    Ok(BlockId(u128::from_be_bytes(id)))
}

fn get_ids(bytes: &[u8]) -> Result<Vec<BlockId>> {
    bytes.chunks(16).map(get_id).collect()
}

fn get_object_ids(bytes: &[u8]) -> Result<Vec<ObjectId>> {
    Ok(get_ids(bytes)?.into_iter().map(ObjectId).collect())
}

/// Decodes a packed list of 16-byte values; `field` is named in the error.
fn get_packed<'a>(bytes: &'a [u8], field: &'static str) -> Result<&'a [[u8; 16]]> {
    match bytes.as_chunks() {
        (values, []) => Ok(values),
        _ => Err(DecodeError::OutOfRange(field)),
    }
}
