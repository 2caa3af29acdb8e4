//! Peer requests and responses other than Raft's, with their encoding.
//!
//! Every message starts with a format byte and a kind byte; numbers are little-endian, and strings have a 16-bit length
//! prefix. A message is decoded completely or refused.
//!
//! Out of scope: handling them (`datastore`).

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::Volume;
use bytes::{BufMut as _, Bytes, BytesMut};
use catalog::GroupKey;
use model::{ByteReader, Generation, Limit, LogIndex, NodeId, ShardId, TenantId, TraceId};
use query::source::TimeRange;
use usage::Received;
use wire::ingest::TraceExcess;

use admin_protocol::DiskUsage;
use api_error::{ApiError, Kind};
use query::reason::Reason;
use search::lookup::{Consistency, HeldMemory, TraceAnswer, TraceQuery, TraceSources};
use search::stats::ScanStats;

const FORMAT: u8 = 1;

/// A request to a peer. The caller is known from its connection.
#[derive(Debug, Clone, PartialEq)]
pub enum PeerRequest {
    /// To the ring's leader: add the caller as a member, or update its record.
    Join {
        /// The node's human-readable name.
        name: Arc<str>,
        zone: Arc<str>,
        /// The address that peers connect to.
        address: Arc<str>,
        feature_level: u32,
    },
    /// To the ring's leader: propose this command.
    Propose(Bytes),
    /// To the ring's leader: the index up to which the caller must apply the ring for a linearizable read (ReadIndex).
    RingIndex,
    /// To the leader of the trace's shard: look up one tenant's trace. [`TraceQuery::pick`] is not transmitted.
    Trace(Box<TraceQuery>),
    /// To the leader of a generation: the committed entries above `after`, for a query that needs its live spans. The
    /// first page has no `upto`; the leader then confirms its commit index with a majority.
    Tail {
        group: GroupKey,
        after: LogIndex,
        upto: Option<LogIndex>,
    },
    /// To any member of a generation without a leader: entries above `after` that it knows to be committed.
    Copy { group: GroupKey, after: LogIndex },
    /// To any member, from the ring's leader: the lease of a job (`shard::jobs::LeaseRequest`).
    Job(Bytes),
    /// To any member: the lagging shard replicas that it knows of.
    Behind,
    /// To any member: its log, spool and volume.
    DiskUsage,
    /// To any member: its part of the progress of erasure.
    Erasure,
    /// To any member: whether it is stopping, and a pause of writes for the last flush. JSON (`datastore::orderly_stop`).
    Stop(Bytes),
    /// To the ring's leader: make this [`backend::saved::ChangeRequest`], as JSON.
    SavedWork(Bytes),
    /// To the ring's leader: run this [`admin_protocol::Command`], as JSON.
    AdminCommand(Bytes),
    /// To any member: its admin status. The ring's leader has the status of the whole cluster.
    AdminStatus,
    /// To any member: the spans that it has received from these tenants, or from all.
    Received(Vec<TenantId>),
    /// To any member: the same with its sampling. The answer is JSON (`datastore::membership::reports`).
    Sampling(Vec<TenantId>),
    /// To any member: scan these row groups (`search::distributed::scan_request::ScanRequest`).
    RemoteScan(Bytes),
    /// To the writer of an object: read these ranges from its copy. JSON (`datastore::storage::peer_copies`).
    ReadCopy(Bytes),
    /// To the leader of generations: scan their tails (`search::distributed::scan_request::ScanRequest`).
    LiveScan(Bytes),
    /// To the leader of a generation: store the spans within the per-trace limits, and report the rest.
    Store {
        group: GroupKey,
        frame: Bytes,
        /// The leader may hold the sub-batch for others.
        is_small: bool,
    },
}

/// A peer's response.
#[derive(Debug, Clone, PartialEq)]
pub enum PeerResponse {
    /// Success: the caller is a member, or the sub-batch is committed.
    Done,
    /// The sub-batch is committed without these spans and values. Only in response to [`PeerRequest::Store`].
    Stored(TraceExcess),
    /// A log index: that of a committed command, whose result the caller learns by applying it, or the read index.
    At(LogIndex),
    /// A trace, with a list of its unreadable parts.
    Trace(TraceAnswer),
    /// One page of committed entries. The page ends at `reached`, and the whole tail at `upto`.
    Tail {
        entries: Vec<TailEntry>,
        reached: LogIndex,
        upto: LogIndex,
    },
    /// A `search::distributed::remote_scan::RemoteScanResponse` or a `search::distributed::live_scan::LiveScanResponse`.
    ScanResult(Bytes),
    /// The requested ranges of a copy, one after the other.
    Ranges(Bytes),
    /// The state of a leased job (`shard::jobs::LeaseResponse`).
    Job(Bytes),
    /// A member's part of the progress of erasure, as JSON.
    Erasure(Bytes),
    /// Whether the callee is stopping, and the generations that it has flushed, as JSON.
    Stop(Bytes),
    /// A [`backend::saved::ChangedRecord`], as JSON.
    SavedWork(Bytes),
    /// An [`admin_protocol::NodeStatus`], as JSON.
    AdminStatus(Bytes),
    /// The number of lagging shard replicas, by node.
    Behind(Vec<(NodeId, u32)>),
    DiskUsage(DiskUsage),
    /// The spans that the callee has received, by tenant.
    Received(Vec<(TenantId, Received)>),
    /// The callee's traffic and sampling, as JSON.
    Sampling(Bytes),
    /// The callee is not the leader; `leader` and `address` are hints.
    NotLeader {
        leader: Option<NodeId>,
        address: Option<Arc<str>>,
    },
    /// The generation is sealed; retry with the current one. `epoch` is that of the callee's shard map.
    Sealed {
        epoch: u64,
    },
    /// The request failed.
    Refused(ApiError),
}

/// One entry of a shard's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TailEntry {
    pub index: LogIndex,
    /// The positions of the entry's sub-batches that are duplicates of earlier ones.
    pub repeats: Vec<u32>,
    /// The entry's payload, as stored in the log.
    pub command: Bytes,
}

/// A message is malformed, or comes from a newer release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("message between nodes is malformed or of a newer program")]
pub struct Malformed;

impl PeerRequest {
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(FORMAT);
        match self {
            Self::Join {
                name,
                zone,
                address,
                feature_level,
            } => {
                out.put_u8(1);
                put_text(&mut out, name);
                put_text(&mut out, zone);
                put_text(&mut out, address);
                out.put_u32_le(*feature_level);
            }
            Self::Propose(command) => {
                out.put_u8(2);
                out.put_slice(command);
            }
            Self::Job(lease) => {
                out.put_u8(30);
                out.put_slice(lease);
            }
            Self::RingIndex => out.put_u8(4),
            Self::Behind => out.put_u8(7),
            Self::DiskUsage => out.put_u8(45),
            Self::Erasure => out.put_u8(55),
            Self::SavedWork(request) => {
                out.put_u8(90);
                out.put_slice(request);
            }
            Self::AdminCommand(command) => {
                out.put_u8(60);
                out.put_slice(command);
            }
            Self::AdminStatus => out.put_u8(61),
            Self::Stop(request) => {
                out.put_u8(80);
                out.put_slice(request);
            }
            Self::Received(tenants) | Self::Sampling(tenants) => {
                out.put_u8(if matches!(self, Self::Received(_)) { 50 } else { 51 });
                out.put_u32_le(u32::try_from(tenants.len()).unwrap_or(u32::MAX));
                tenants.iter().for_each(|tenant| put_text(&mut out, tenant.as_str()));
            }
            Self::Trace(request) => {
                out.put_u8(5);
                let tenants = &request.tenants;
                out.put_u16_le(u16::try_from(tenants.len()).unwrap_or(u16::MAX));
                for tenant in tenants.iter().take(usize::from(u16::MAX)) {
                    put_text(&mut out, tenant.as_str());
                }
                out.put_slice(&request.trace_id.0);
                let window = request.window.unwrap_or(TimeRange::ALWAYS);
                out.put_u8(u8::from(request.window.is_some()));
                out.put_u64_le(window.start_unix_nanos);
                out.put_u64_le(window.end_unix_nanos);
                out.put_u8(match request.sources {
                    TraceSources::All => 0,
                    TraceSources::Recent => 1,
                    TraceSources::Blocks => 2,
                });
                out.put_u64_le(request.bytes_max);
            }
            Self::Tail { group, after, upto } => {
                out.put_u8(6);
                put_group(&mut out, *group);
                out.put_u64_le(after.0);
                out.put_u64_le(upto.map_or(0, |upto| upto.0));
            }
            Self::Copy { group, after } => {
                out.put_u8(8);
                put_group(&mut out, *group);
                out.put_u64_le(after.0);
            }
            Self::RemoteScan(remote_scan) => {
                out.reserve(remote_scan.len());
                out.put_u8(9);
                out.put_slice(remote_scan);
            }
            Self::ReadCopy(request) => {
                out.put_u8(70);
                out.put_slice(request);
            }
            Self::LiveScan(request) => {
                out.reserve(request.len());
                out.put_u8(20);
                out.put_slice(request);
            }
            Self::Store { group, frame, is_small } => {
                out.reserve(frame.len() + 16);
                out.put_u8(if *is_small { 11 } else { 10 });
                put_group(&mut out, *group);
                out.put_slice(frame);
            }
        }
        out.freeze()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        Self::read(&bytes).ok_or(Malformed)
    }

    fn read(bytes: &Bytes) -> Option<Self> {
        let mut reader = Reader::open(bytes)?;
        let request = match reader.bytes.u8()? {
            1 => Self::Join {
                name: reader.text()?,
                zone: reader.text()?,
                address: reader.text()?,
                feature_level: reader.bytes.u32()?,
            },
            2 => Self::Propose(reader.rest()),
            // 3 was a write without limits, and is not reused.
            kind @ (10 | 11) => Self::Store {
                group: reader.group()?,
                frame: reader.rest(),
                is_small: kind == 11,
            },
            30 => Self::Job(reader.rest()),
            4 => Self::RingIndex,
            7 => Self::Behind,
            45 => Self::DiskUsage,
            55 => Self::Erasure,
            60 => Self::AdminCommand(reader.rest()),
            90 => Self::SavedWork(reader.rest()),
            61 => Self::AdminStatus,
            80 => Self::Stop(reader.rest()),
            50 => Self::Received(reader.tenants()?),
            51 => Self::Sampling(reader.tenants()?),
            8 => Self::Copy {
                group: reader.group()?,
                after: LogIndex(reader.bytes.u64()?),
            },
            9 => Self::RemoteScan(reader.rest()),
            70 => Self::ReadCopy(reader.rest()),
            20 => Self::LiveScan(reader.rest()),
            5 => Self::Trace(Box::new(reader.trace_query()?)),
            6 => Self::Tail {
                group: reader.group()?,
                after: LogIndex(reader.bytes.u64()?),
                upto: Some(LogIndex(reader.bytes.u64()?)).filter(|upto| upto.0 != 0),
            },
            _ => return None,
        };
        reader.bytes.is_empty().then_some(request)
    }
}

impl PeerResponse {
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(FORMAT);
        match self {
            Self::Done => out.put_u8(1),
            Self::Job(state) => {
                out.put_u8(30);
                out.put_slice(state);
            }
            Self::Stored(left_out) => {
                out.put_u8(10);
                out.put_u64_le(left_out.spans);
                put_trace_limit(&mut out, left_out.full_trace);
                out.put_u64_le(left_out.values);
                put_trace_limit(&mut out, left_out.crowded_trace);
            }
            Self::At(index) => {
                out.put_u8(2);
                out.put_u64_le(index.0);
            }
            Self::Trace(answer) => {
                out.put_u8(6);
                out.put_u8(u8::from(answer.is_truncated));
                out.put_u64_le(answer.stats.bytes);
                out.put_u64_le(answer.stats.reads);
                out.put_u16_le(u16::try_from(answer.stats.missing.len()).unwrap_or(u16::MAX));
                for missing in answer.stats.missing.iter().take(usize::from(u16::MAX)) {
                    put_text(&mut out, missing);
                }
                out.put_slice(&answer.trace);
            }
            Self::Tail { entries, reached, upto } => {
                out.reserve(entries.iter().map(|entry| entry.command.len() + 64).sum());
                out.put_u8(7);
                out.put_u64_le(reached.0);
                out.put_u64_le(upto.0);
                out.put_u32_le(u32::try_from(entries.len()).unwrap_or(u32::MAX));
                for entry in entries {
                    out.put_u64_le(entry.index.0);
                    out.put_u32_le(u32::try_from(entry.repeats.len()).unwrap_or(u32::MAX));
                    entry.repeats.iter().for_each(|position| out.put_u32_le(*position));
                    out.put_u32_le(u32::try_from(entry.command.len()).unwrap_or(u32::MAX));
                    out.put_slice(&entry.command);
                }
            }
            Self::DiskUsage(usage) => {
                out.put_u8(45);
                out.put_u64_le(usage.wal_bytes);
                out.put_u32_le(usage.uploads);
                out.put_u64_le(usage.volume.used_bytes);
                out.put_u64_le(usage.volume.total_bytes);
            }
            Self::Erasure(report) => {
                out.put_u8(55);
                out.put_slice(report);
            }
            Self::Sampling(report) => {
                out.put_u8(51);
                out.put_slice(report);
            }
            Self::SavedWork(response) => {
                out.put_u8(90);
                out.put_slice(response);
            }
            Self::Stop(response) => {
                out.put_u8(80);
                out.put_slice(response);
            }
            Self::AdminStatus(status) => {
                out.put_u8(61);
                out.put_slice(status);
            }
            Self::Behind(behind) => {
                out.put_u8(8);
                out.put_u32_le(u32::try_from(behind.len()).unwrap_or(u32::MAX));
                for (node, count) in behind {
                    out.put_u64_le(node.0);
                    out.put_u32_le(*count);
                }
            }
            Self::Received(tenants) => {
                out.put_u8(50);
                out.put_u32_le(u32::try_from(tenants.len()).unwrap_or(u32::MAX));
                for (tenant, of) in tenants {
                    put_text(&mut out, tenant.as_str());
                    let counts = [of.spans, of.bytes, of.spans_per_minute, of.bytes_per_minute];
                    counts.into_iter().for_each(|count| out.put_u64_le(count));
                }
            }
            Self::Ranges(ranges) => {
                out.reserve(ranges.len());
                out.put_u8(70);
                out.put_slice(ranges);
            }
            Self::ScanResult(response) => {
                out.reserve(response.len());
                out.put_u8(9);
                out.put_slice(response);
            }
            Self::NotLeader { leader, address } => {
                out.put_u8(3);
                out.put_u64_le(leader.map_or(0, |leader| leader.0));
                put_text(&mut out, address.as_deref().unwrap_or_default());
            }
            Self::Sealed { epoch } => {
                out.put_u8(4);
                out.put_u64_le(*epoch);
            }
            Self::Refused(refusal) => {
                out.put_u8(5);
                put_text(&mut out, refusal.kind.label());
                let wait = refusal.retry_after.unwrap_or_default().as_millis();
                out.put_u32_le(u32::try_from(wait).unwrap_or(u32::MAX));
                put_text(&mut out, &refusal.message);
            }
        }
        out.freeze()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        Self::read(&bytes).ok_or(Malformed)
    }

    fn read(bytes: &Bytes) -> Option<Self> {
        let mut reader = Reader::open(bytes)?;
        let reply = match reader.bytes.u8()? {
            1 => Self::Done,
            30 => Self::Job(reader.rest()),
            10 => Self::Stored(TraceExcess {
                spans: reader.bytes.u64()?,
                full_trace: reader.trace_limit()?,
                values: reader.bytes.u64()?,
                crowded_trace: reader.trace_limit()?,
            }),
            2 => Self::At(LogIndex(reader.bytes.u64()?)),
            3 => {
                let leader = NodeId(reader.bytes.u64()?);
                let address = reader.text()?;
                Self::NotLeader {
                    leader: (leader.0 != 0).then_some(leader),
                    address: (!address.is_empty()).then_some(address),
                }
            }
            4 => Self::Sealed {
                epoch: reader.bytes.u64()?,
            },
            6 => {
                let is_truncated = reader.bytes.u8()? != 0;
                let (bytes, reads) = (reader.bytes.u64()?, reader.bytes.u64()?);
                let count = reader.bytes.u16()?;
                let missing = (0..count).map(|_| Some(Reason::unavailable(&*reader.text()?)));
                Self::Trace(TraceAnswer {
                    is_truncated,
                    is_picked: false,
                    stats: ScanStats {
                        bytes,
                        reads,
                        missing: missing.collect::<Option<_>>()?,
                        ..ScanStats::default()
                    },
                    trace: reader.rest(),
                    held: HeldMemory::default(),
                })
            }
            7 => {
                let (reached, upto) = (LogIndex(reader.bytes.u64()?), LogIndex(reader.bytes.u64()?));
                let count = reader.bytes.u32()?;
                let entries = (0..count).map(|_| reader.tail_entry());
                Self::Tail {
                    entries: entries.collect::<Option<_>>()?,
                    reached,
                    upto,
                }
            }
            70 => Self::Ranges(reader.rest()),
            9 => Self::ScanResult(reader.rest()),
            55 => Self::Erasure(reader.rest()),
            51 => Self::Sampling(reader.rest()),
            90 => Self::SavedWork(reader.rest()),
            61 => Self::AdminStatus(reader.rest()),
            80 => Self::Stop(reader.rest()),
            50 => Self::Received(
                (0..reader.bytes.u32()?)
                    .map(|_| reader.received())
                    .collect::<Option<_>>()?,
            ),
            8 => {
                let count = reader.bytes.u32()?;
                let behind = (0..count).map(|_| Some((NodeId(reader.bytes.u64()?), reader.bytes.u32()?)));
                Self::Behind(behind.collect::<Option<_>>()?)
            }
            45 => Self::DiskUsage(DiskUsage {
                wal_bytes: reader.bytes.u64()?,
                uploads: reader.bytes.u32()?,
                volume: Volume {
                    used_bytes: reader.bytes.u64()?,
                    total_bytes: reader.bytes.u64()?,
                },
            }),
            5 => {
                let kind = Kind::from_label(&reader.text()?)?;
                let wait = Duration::from_millis(u64::from(reader.bytes.u32()?));
                Self::Refused(ApiError {
                    kind,
                    retry_after: (!wait.is_zero()).then_some(wait),
                    challenges: &[],
                    message: reader.text()?.to_string().into(),
                })
            }
            _ => return None,
        };
        reader.bytes.is_empty().then_some(reply)
    }
}

fn put_text(out: &mut BytesMut, text: &str) {
    let length = text.floor_char_boundary(usize::from(u16::MAX));
    // At most u16::MAX.
    out.put_u16_le(u16::try_from(length).unwrap_or(u16::MAX));
    out.put_slice(&text.as_bytes()[..length]);
}

fn put_group(out: &mut BytesMut, group: GroupKey) {
    out.put_u32_le(group.shard.0);
    out.put_u64_le(group.generation.0);
}

/// The per-trace limits. A message identifies one by its 1-based position.
const TRACE_LIMITS: [&str; 2] = ["trace_spans_max", "trace_bytes_max"];

/// Encodes a trace and the limit that it reached: the limit's position in [`TRACE_LIMITS`], its value, and the trace
/// id. `None` is a single 0 byte.
fn put_trace_limit(out: &mut BytesMut, reached: Option<(TraceId, Limit)>) {
    let known = reached.and_then(|(trace_id, limit)| {
        let at = TRACE_LIMITS.iter().position(|setting| *setting == limit.setting)?;
        Some((u8::try_from(at).unwrap_or(u8::MAX) + 1, trace_id, limit.max))
    });
    match known {
        None => out.put_u8(0),
        Some((setting, trace_id, max)) => {
            out.put_u8(setting);
            out.put_u64_le(max);
            out.put_slice(&trace_id.0);
        }
    }
}

/// Reads one message. A trailing field without a length is a slice of `whole`, not a copy.
struct Reader<'a> {
    whole: &'a Bytes,
    bytes: ByteReader<'a>,
}

impl<'a> Reader<'a> {
    fn open(whole: &'a Bytes) -> Option<Self> {
        let mut bytes = ByteReader::new(whole);
        (bytes.u8()? == FORMAT).then_some(Self { whole, bytes })
    }

    fn trace_query(&mut self) -> Option<TraceQuery> {
        let count = self.bytes.u16()?;
        let tenants = (0..count).map(|_| TenantId::new(&self.text()?).ok());
        let tenants = tenants.collect::<Option<Vec<_>>>()?;
        let trace_id = TraceId(self.bytes.array()?);
        let has_window = self.bytes.u8()? != 0;
        let window = TimeRange {
            start_unix_nanos: self.bytes.u64()?,
            end_unix_nanos: self.bytes.u64()?,
        };
        Some(TraceQuery {
            view: None,
            tenants: tenants.into(),
            // Only strict lookups without a view are sent to peers.
            consistency: Consistency::Strict,
            trace_id,
            window: has_window.then_some(window),
            sources: match self.bytes.u8()? {
                0 => TraceSources::All,
                1 => TraceSources::Recent,
                2 => TraceSources::Blocks,
                _ => return None,
            },
            bytes_max: self.bytes.u64()?,
            pick: None,
        })
    }

    fn trace_limit(&mut self) -> Option<Option<(TraceId, Limit)>> {
        let Some(at) = usize::from(self.bytes.u8()?).checked_sub(1) else {
            return Some(None);
        };
        let limit = Limit::new(TRACE_LIMITS.get(at)?, self.bytes.u64()?);
        Some(Some((TraceId(self.bytes.array()?), limit)))
    }

    fn tail_entry(&mut self) -> Option<TailEntry> {
        let index = LogIndex(self.bytes.u64()?);
        let count = self.bytes.u32()?;
        let repeats = (0..count).map(|_| self.bytes.u32()).collect::<Option<_>>()?;
        let length = usize::try_from(self.bytes.u32()?).ok()?;
        Some(TailEntry {
            index,
            repeats,
            command: self.whole.slice_ref(self.bytes.take(length)?),
        })
    }

    fn tenant(&mut self) -> Option<TenantId> {
        TenantId::new(&self.text()?).ok()
    }

    fn tenants(&mut self) -> Option<Vec<TenantId>> {
        (0..self.bytes.u32()?).map(|_| self.tenant()).collect()
    }

    fn received(&mut self) -> Option<(TenantId, Received)> {
        let tenant = self.tenant()?;
        let received = Received {
            spans: self.bytes.u64()?,
            bytes: self.bytes.u64()?,
            spans_per_minute: self.bytes.u64()?,
            bytes_per_minute: self.bytes.u64()?,
            ..Received::default()
        };
        Some((tenant, received))
    }

    fn text(&mut self) -> Option<Arc<str>> {
        let length = usize::from(self.bytes.u16()?);
        std::str::from_utf8(self.bytes.take(length)?).ok().map(Arc::from)
    }

    fn group(&mut self) -> Option<GroupKey> {
        Some(GroupKey {
            shard: ShardId(self.bytes.u32()?),
            generation: Generation(self.bytes.u64()?),
        })
    }

    fn rest(&mut self) -> Bytes {
        let rest = self.bytes.rest();
        self.bytes = ByteReader::new(&[]);
        self.whole.slice_ref(rest)
    }
}

#[cfg(test)]
mod tests;
