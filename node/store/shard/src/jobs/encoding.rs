//! The encoding of lease messages: a format byte, then prost messages ([`schema`]).
//!
//! An unknown kind or a missing field is an error; unknown fields are skipped. The results of a probe and of a repair are
//! walked field by field: field 2 is an item and field 3 an item's error, and prost would lose their order.

#[rustfmt::skip]
mod schema;

use catalog::{Catalog, Command, ObjectId};
use model::proto::{write_bytes, write_varint_field};
use model::versioned::{DecodeError, each_field, fields_of, get_text};
use model::{BlockId, TenantId, TraceId};
use prost::Message;

use super::{JobFailure, JobOutput, JobSpec, LeaseRequest, LeaseResponse};
use crate::error::Kind;
use crate::store::transfer::{Fault, MendOutcome};

const FORMAT: u8 = 1;
/// A failure names its kind by the position in this list.
const KINDS: [Kind; 4] = [Kind::Unavailable, Kind::Corrupt, Kind::Fenced, Kind::Internal];
const MENDED: [MendOutcome; 5] = [
    MendOutcome::WasIntact,
    MendOutcome::Copied,
    MendOutcome::Failed(Fault::Missing),
    MendOutcome::Failed(Fault::Damaged),
    MendOutcome::Failed(Fault::Archived),
];

type Result<T> = std::result::Result<T, DecodeError>;

impl LeaseRequest {
    pub fn encode(&self) -> Vec<u8> {
        let (lease, revision, (kind, job)) = match self {
            Self::Renew { lease } => (lease, None, (1, Vec::new())),
            Self::Grant { lease, revision, job } => (lease, Some(*revision), encode_job(job)),
        };
        let id = Some(lease.to_be_bytes().into());
        message(kind, &schema::Lease { id, revision }.encode_to_vec(), &job)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let fields = fields_of(FORMAT, bytes)?;
        let schema::Lease { id, revision } = part(fields)?;
        let lease = get_id(id)?.0;
        Ok(match kind_of(fields)? {
            1 => Self::Renew { lease },
            kind => Self::Grant {
                lease,
                revision: required(revision)?,
                job: decode_job(kind, fields)?,
            },
        })
    }
}

/// A job's kind and fields.
fn encode_job(job: &JobSpec) -> (u64, Vec<u8>) {
    let inputs = |ids| schema::Inputs { ids }.encode_to_vec();
    let index = |tenant: &TenantId, old, blocks, hours| {
        let (tenant, old, blocks) = (Some(tenant.as_str().to_owned()), put_objects(old), put_ids(blocks));
        schema::Index {
            tenant,
            old,
            blocks,
            hours,
        }
        .encode_to_vec()
    };
    match job {
        JobSpec::Merge { inputs: blocks } => (2, inputs(put_ids(blocks))),
        JobSpec::Index { tenant, old, blocks } => (3, index(tenant, old, blocks, None)),
        JobSpec::Thin {
            block,
            keep,
            keep_percent,
            classification,
        } => {
            let thin = schema::Thin {
                block: put_ids(&[*block]),
                keep: keep.clone(),
                keep_percent: Some(*keep_percent),
                classification: *classification,
            };
            // A node of release 0.6 would skip the field and delete too much, but it refuses an unknown kind.
            (if classification.is_some() { 13 } else { 4 }, thin.encode_to_vec())
        }
        JobSpec::Erase { block, traces, erase } => {
            let (block, traces, erase) = (put_ids(&[*block]), Some(put_traces(traces)), erase.clone());
            (5, schema::Erase { block, traces, erase }.encode_to_vec())
        }
        JobSpec::Probe { blocks, traces } => {
            let (catalog, traces) = (Some(blocks.encode()), Some(put_traces(traces)));
            (6, schema::Probe { catalog, traces }.encode_to_vec())
        }
        JobSpec::Delete { objects } => (7, inputs(put_objects(objects))),
        JobSpec::Settle { inputs: blocks } => (8, inputs(put_ids(blocks))),
        JobSpec::IndexWords { tenant, old, blocks } => (9, index(tenant, old, blocks, None)),
        JobSpec::RollUp {
            tenant,
            old,
            blocks,
            hours,
        } => (10, index(tenant, old, blocks, Some(u64::from(*hours)))),
        JobSpec::Repair { objects } => (11, inputs(put_objects(objects))),
        JobSpec::FindLongTraces { tenant, hashes, oldest } => {
            let job = schema::LongTraces {
                tenant: Some(tenant.as_str().to_owned()),
                first_hash: Some(hashes.0),
                last_hash: Some(hashes.1),
                oldest: put_ids(&[*oldest]),
            };
            (12, job.encode_to_vec())
        }
    }
}

fn decode_job(kind: u64, fields: &[u8]) -> Result<JobSpec> {
    let ids = || part(fields).map(|schema::Inputs { ids }| ids);
    Ok(match kind {
        2 => JobSpec::Merge {
            inputs: get_ids(ids()?)?,
        },
        3 | 9 | 10 => {
            let index: schema::Index = part(fields)?;
            let tenant = TenantId::new(&required(index.tenant)?)?;
            let (old, blocks) = (get_objects(index.old)?, get_ids(index.blocks)?);
            match kind {
                3 => JobSpec::Index { tenant, old, blocks },
                9 => JobSpec::IndexWords { tenant, old, blocks },
                _ => JobSpec::RollUp {
                    tenant,
                    old,
                    blocks,
                    hours: u32::try_from(required(index.hours)?).map_err(|_| DecodeError::OutOfRange("hours"))?,
                },
            }
        }
        4 | 13 => {
            let thin: schema::Thin = part(fields)?;
            JobSpec::Thin {
                block: get_id(thin.block)?,
                keep: thin.keep,
                keep_percent: Some(required(thin.keep_percent)?)
                    .filter(|percent| (0.0..=100.0).contains(percent))
                    .ok_or(DecodeError::OutOfRange("percentage"))?,
                classification: thin.classification,
            }
        }
        5 => {
            let schema::Erase { block, traces, erase } = part(fields)?;
            let (block, traces) = (get_id(block)?, get_traces(&required(traces)?)?.into());
            JobSpec::Erase { block, traces, erase }
        }
        6 => {
            let schema::Probe { catalog, traces } = part(fields)?;
            JobSpec::Probe {
                blocks: Catalog::decode(&required(catalog)?)?,
                traces: get_traces(&required(traces)?)?.into(),
            }
        }
        7 => JobSpec::Delete {
            objects: get_objects(ids()?)?,
        },
        8 => JobSpec::Settle {
            inputs: get_ids(ids()?)?,
        },
        11 => JobSpec::Repair {
            objects: get_objects(ids()?)?,
        },
        12 => {
            let job: schema::LongTraces = part(fields)?;
            JobSpec::FindLongTraces {
                tenant: TenantId::new(&required(job.tenant)?)?,
                hashes: (required(job.first_hash)?, required(job.last_hash)?),
                oldest: get_id(job.oldest)?,
            }
        }
        _ => return Err(DecodeError::OutOfRange("kind")),
    })
}

impl LeaseResponse {
    pub fn encode(&self) -> Vec<u8> {
        let change = |command: &Command, ids| {
            let command = Some(command.encode());
            schema::Change { command, ids }.encode_to_vec()
        };
        let (kind, fields) = match self {
            Self::Running => (1, Vec::new()),
            Self::Refused => (2, Vec::new()),
            Self::Failed(failure) => {
                let kind = KINDS.iter().position(|kind| *kind == failure.kind);
                let failure = schema::Failure {
                    message: Some(failure.message.clone()),
                    kind: Some(kind.expect("every kind is listed") as u64),
                    damaged_object: failure.damaged_object.clone(),
                };
                (3, failure.encode_to_vec())
            }
            Self::Done(JobOutput::Obsolete) => (4, Vec::new()),
            Self::Done(JobOutput::Change { command, damaged }) => (5, change(command, put_ids(damaged))),
            Self::Done(JobOutput::Held(blocks)) => (6, put_held(blocks)),
            Self::Done(JobOutput::Thinned { command, split }) => (7, change(command, Some(put_traces(split)))),
            Self::Done(JobOutput::Repaired(objects)) => (8, put_mended(objects)),
        };
        message(kind, &[], &fields)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let fields = fields_of(FORMAT, bytes)?;
        Ok(match kind_of(fields)? {
            1 => Self::Running,
            2 => Self::Refused,
            3 => {
                let failure: schema::Failure = part(fields)?;
                let kind = usize::try_from(required(failure.kind)?)
                    .ok()
                    .and_then(|at| KINDS.get(at));
                Self::Failed(JobFailure {
                    message: required(failure.message)?,
                    kind: *kind.ok_or(DecodeError::OutOfRange("kind of failure"))?,
                    damaged_object: failure.damaged_object,
                })
            }
            4 => Self::Done(JobOutput::Obsolete),
            kind @ (5 | 7) => {
                let schema::Change { command, ids } = part(fields)?;
                let command = Box::new(Command::decode(&required(command)?)?);
                Self::Done(match kind {
                    5 => JobOutput::Change {
                        command,
                        damaged: get_ids(ids)?,
                    },
                    _ => JobOutput::Thinned {
                        command,
                        split: get_traces(&required(ids)?)?,
                    },
                })
            }
            6 => Self::Done(JobOutput::Held(get_held(fields)?)),
            8 => Self::Done(JobOutput::Repaired(get_mended(fields)?)),
            _ => return Err(DecodeError::OutOfRange("kind")),
        })
    }
}

fn message(kind: u64, lease: &[u8], fields: &[u8]) -> Vec<u8> {
    let variant = schema::Variant { kind: Some(kind) }.encode_to_vec();
    [&[FORMAT], lease, fields, &variant].concat()
}

fn kind_of(fields: &[u8]) -> Result<u64> {
    required(part::<schema::Variant>(fields)?.kind)
}

fn part<M: Message + Default>(fields: &[u8]) -> Result<M> {
    M::decode(fields).map_err(|_| DecodeError::Inconsistent("a lease message does not match its schema"))
}

fn required<T>(field: Option<T>) -> Result<T> {
    field.ok_or(DecodeError::Missing("a field of a job"))
}

type HeldTraces = std::result::Result<Vec<TraceId>, String>;

fn put_held(blocks: &[HeldTraces]) -> Vec<u8> {
    let mut out = Vec::new();
    for held in blocks {
        match held {
            Ok(traces) => write_bytes(&mut out, 2, &put_traces(traces)),
            Err(reason) => write_bytes(&mut out, 3, reason.as_bytes()),
        }
    }
    out
}

fn get_held(fields: &[u8]) -> Result<Vec<HeldTraces>> {
    let mut blocks = Vec::new();
    each_field(fields, |entry| {
        match entry.number {
            2 => blocks.push(Ok(get_traces(entry.bytes()?)?)),
            3 => blocks.push(Err(get_text(entry)?.to_string())),
            _ => {}
        }
        Ok(())
    })?;
    Ok(blocks)
}

/// An item is a position in [`MENDED`].
fn put_mended(objects: &[MendOutcome]) -> Vec<u8> {
    let mut out = Vec::new();
    for mended in objects {
        if let MendOutcome::Failed(Fault::Unreadable(error)) = mended {
            write_bytes(&mut out, 3, error.as_bytes());
        } else {
            let position = MENDED.iter().position(|listed| listed == mended);
            write_varint_field(&mut out, 2, position.expect("every other state is listed") as u64);
        }
    }
    out
}

fn get_mended(fields: &[u8]) -> Result<Vec<MendOutcome>> {
    let mut objects = Vec::new();
    each_field(fields, |entry| {
        match entry.number {
            2 => {
                let listed = usize::try_from(entry.varint()?)
                    .ok()
                    .and_then(|at| MENDED.into_iter().nth(at));
                objects.push(listed.ok_or(DecodeError::OutOfRange("state of an object"))?);
            }
            3 => objects.push(MendOutcome::Failed(Fault::Unreadable(get_text(entry)?.to_string()))),
            _ => {}
        }
        Ok(())
    })?;
    Ok(objects)
}

fn put_ids(ids: &[BlockId]) -> Option<Vec<u8>> {
    Some(ids.iter().flat_map(|id| id.0.to_be_bytes()).collect())
}

fn put_objects(objects: &[ObjectId]) -> Option<Vec<u8>> {
    Some(objects.iter().flat_map(|ObjectId(id)| id.0.to_be_bytes()).collect())
}

fn put_traces(traces: &[TraceId]) -> Vec<u8> {
    traces.iter().flat_map(|trace| trace.0).collect()
}

fn get_id(field: Option<Vec<u8>>) -> Result<BlockId> {
    match get_ids(field)?[..] {
        [id] => Ok(id),
        _ => Err(DecodeError::OutOfRange("id")),
    }
}

fn get_ids(field: Option<Vec<u8>>) -> Result<Vec<BlockId>> {
    let bytes = required(field)?;
    let ids = packed(&bytes)?.iter();
    Ok(ids.map(|id| BlockId(u128::from_be_bytes(*id))).collect())
}

fn get_objects(field: Option<Vec<u8>>) -> Result<Vec<ObjectId>> {
    Ok(get_ids(field)?.into_iter().map(ObjectId).collect())
}

/// Trace ids must ascend, because they are searched by bisection: a missed one would not be erased.
fn get_traces(bytes: &[u8]) -> Result<Vec<TraceId>> {
    let traces: Vec<_> = packed(bytes)?.iter().copied().map(TraceId).collect();
    let is_sorted = traces.is_sorted();
    is_sorted
        .then_some(traces)
        .ok_or(DecodeError::Inconsistent("trace ids out of order"))
}

fn packed(bytes: &[u8]) -> Result<&[[u8; 16]]> {
    match bytes.as_chunks() {
        (values, []) => Ok(values),
        _ => Err(DecodeError::OutOfRange("ids")),
    }
}

#[cfg(test)]
mod tests;
