//! The protobuf schema of the catalog's records. A tag is never reused.
//!
//! A `required` field is always written, and read as zero or empty if it is absent. Ids have 16 bytes, big-endian, and a list of them
//! is their concatenation. Narrow numbers are `uint64`, because prost would truncate them silently.

use prost::Message;

/// A range of an object.
#[derive(Message)]
pub(super) struct Bytes {
    #[prost(uint64, required, tag = "1")] pub(super) offset: u64,
    #[prost(uint64, required, tag = "2")] pub(super) length: u64,
}

/// A range of a log.
#[derive(Message)]
pub(super) struct Range {
    #[prost(uint64, optional, tag = "1")] pub(super) shard: Option<u64>,
    #[prost(uint64, optional, tag = "2")] pub(super) generation: Option<u64>,
    #[prost(uint64, required, tag = "3")] pub(super) from: u64,
    #[prost(uint64, required, tag = "4")] pub(super) to: u64,
}

#[derive(Message)]
pub(super) struct Watermark {
    #[prost(uint64, optional, tag = "1")] pub(super) shard: Option<u64>,
    #[prost(uint64, optional, tag = "2")] pub(super) generation: Option<u64>,
    #[prost(uint64, required, tag = "3")] pub(super) index: u64,
}

#[derive(Message)]
pub(super) struct Object {
    #[prost(bytes, required, tag = "1")] pub(super) id: Vec<u8>,
    #[prost(string, optional, tag = "2")] pub(super) path: Option<String>,
    #[prost(uint64, required, tag = "3")] pub(super) bytes: u64,
    #[prost(message, required, tag = "4")] pub(super) footer: Bytes,
    #[prost(fixed64, required, tag = "5")] pub(super) checksum: u64,
    #[prost(string, optional, tag = "6")] pub(super) etag: Option<String>,
}

#[derive(Message)]
pub(super) struct Pending {
    #[prost(message, required, tag = "1")] pub(super) object: Object,
    #[prost(fixed64, required, tag = "2")] pub(super) not_before_unix_nanos: u64,
}

#[derive(Message)]
pub(super) struct Index {
    #[prost(string, required, tag = "1")] pub(super) tenant: String,
    #[prost(message, required, tag = "2")] pub(super) object: Object,
    #[prost(uint64, required, tag = "3")] pub(super) blocks: u64,
    #[prost(uint64, required, tag = "4")] pub(super) entries: u64,
    #[prost(fixed64, optional, tag = "5")] pub(super) first_hash: Option<u64>,
    #[prost(fixed64, optional, tag = "6")] pub(super) last_hash: Option<u64>,
}

/// Times are pairs of little-endian start and end. `all_split` and `settled` hold by their presence.
#[derive(Message)]
pub(super) struct Block {
    #[prost(bytes, required, tag = "1")] pub(super) id: Vec<u8>,
    #[prost(string, required, tag = "2")] pub(super) tenant: String,
    #[prost(bytes, required, tag = "3")] pub(super) object: Vec<u8>,
    #[prost(uint64, required, tag = "4")] pub(super) row_groups_start: u64,
    #[prost(uint64, required, tag = "5")] pub(super) row_groups_end: u64,
    #[prost(message, required, tag = "6")] pub(super) bloom: Bytes,
    #[prost(message, required, tag = "7")] pub(super) index: Bytes,
    #[prost(uint64, required, tag = "8")] pub(super) bytes: u64,
    #[prost(uint64, required, tag = "9")] pub(super) spans: u64,
    #[prost(uint64, required, tag = "10")] pub(super) traces: u64,
    #[prost(fixed64, required, tag = "11")] pub(super) min_unix_nanos: u64,
    #[prost(fixed64, required, tag = "12")] pub(super) max_unix_nanos: u64,
    #[prost(bytes, required, tag = "13")] pub(super) min_trace: Vec<u8>,
    #[prost(bytes, required, tag = "14")] pub(super) max_trace: Vec<u8>,
    #[prost(uint64, required, tag = "15")] pub(super) level: u64,
    #[prost(bytes, optional, tag = "16")] pub(super) split_traces: Option<Vec<u8>>,
    #[prost(uint64, optional, tag = "17")] pub(super) all_split: Option<u64>,
    #[prost(message, optional, tag = "18")] pub(super) source: Option<Range>,
    #[prost(fixed64, required, tag = "19")] pub(super) created_unix_nanos: u64,
    #[prost(bytes, optional, tag = "20")] pub(super) times: Option<Vec<u8>>,
    #[prost(bytes, optional, tag = "21")] pub(super) shared_times: Option<Vec<u8>>,
    #[prost(fixed64, optional, tag = "22")] pub(super) first_hash: Option<u64>,
    #[prost(fixed64, optional, tag = "23")] pub(super) last_hash: Option<u64>,
    #[prost(uint64, optional, tag = "24")] pub(super) thinned: Option<u64>,
    #[prost(fixed64, optional, tag = "25")] pub(super) arrived_unix_nanos: Option<u64>,
    #[prost(uint64, optional, tag = "26")] pub(super) settled: Option<u64>,
    #[prost(bytes, optional, tag = "27")] pub(super) seam_holders: Option<Vec<u8>>,
    #[prost(bytes, optional, tag = "28")] pub(super) spread: Option<Vec<u8>>,
}

/// Erased traces have a `rule`, and thinned ones the fields after it.
#[derive(Message)]
pub(super) struct Tombstones {
    #[prost(string, required, tag = "1")] pub(super) tenant: String,
    #[prost(bytes, optional, tag = "2")] pub(super) traces: Option<Vec<u8>>,
    #[prost(fixed64, optional, tag = "3")] pub(super) rule: Option<u64>,
    #[prost(bytes, optional, tag = "4")] pub(super) block: Option<Vec<u8>>,
    #[prost(fixed64, optional, tag = "5")] pub(super) min_unix_nanos: Option<u64>,
    #[prost(fixed64, optional, tag = "6")] pub(super) max_unix_nanos: Option<u64>,
}

/// A command that names only objects, or the replaced blocks of `Replace`.
#[derive(Message)]
pub(super) struct Ids {
    #[prost(bytes, required, tag = "1")] pub(super) ids: Vec<u8>,
}

#[derive(Message)]
pub(super) struct Delete {
    #[prost(bytes, required, tag = "1")] pub(super) ids: Vec<u8>,
    #[prost(uint64, required, tag = "2")] pub(super) reason: u64,
}

#[derive(Message)]
pub(super) struct Adopt {
    #[prost(uint64, required, tag = "1")] pub(super) revision: u64,
    #[prost(message, required, tag = "2")] pub(super) object: Object,
    #[prost(message, required, tag = "3")] pub(super) block: Block,
}

#[derive(Message)]
pub(super) struct PutIndex {
    #[prost(string, required, tag = "1")] pub(super) tenant: String,
    #[prost(bytes, required, tag = "2")] pub(super) old: Vec<u8>,
    #[prost(message, optional, tag = "3")] pub(super) new: Option<Index>,
}
