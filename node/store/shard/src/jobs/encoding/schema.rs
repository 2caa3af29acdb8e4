//! The protobuf schema of lease messages. A message is the concatenation of its parts, with [`Variant`] last.
//!
//! Fields are `optional`, because prost would read an absent `required` one as zero or empty. Ids have 16 bytes,
//! big-endian, and a list of them is their concatenation.

use prost::Message;

/// The kind of a request or response, which decides the meaning of the other fields.
#[derive(Message)]
pub(super) struct Variant {
    #[prost(uint64, optional, tag = "1")] pub(super) kind: Option<u64>,
}

/// The start of every request. A renewal has no revision.
#[derive(Message)]
pub(super) struct Lease {
    #[prost(bytes, optional, tag = "2")] pub(super) id: Option<Vec<u8>>,
    #[prost(uint64, optional, tag = "3")] pub(super) revision: Option<u64>,
}

/// The blocks of a merge, or the objects to delete or repair.
#[derive(Message)]
pub(super) struct Inputs {
    #[prost(bytes, optional, tag = "4")] pub(super) ids: Option<Vec<u8>>,
}

/// An index or, with `hours`, a rollup.
#[derive(Message)]
pub(super) struct Index {
    #[prost(string, optional, tag = "4")] pub(super) tenant: Option<String>,
    #[prost(bytes, optional, tag = "5")] pub(super) old: Option<Vec<u8>>,
    #[prost(bytes, optional, tag = "6")] pub(super) blocks: Option<Vec<u8>>,
    #[prost(uint64, optional, tag = "7")] pub(super) hours: Option<u64>,
}

#[derive(Message)]
pub(super) struct LongTraces {
    #[prost(string, optional, tag = "4")] pub(super) tenant: Option<String>,
    #[prost(fixed64, optional, tag = "5")] pub(super) first_hash: Option<u64>,
    #[prost(fixed64, optional, tag = "6")] pub(super) last_hash: Option<u64>,
    #[prost(bytes, optional, tag = "7")] pub(super) oldest: Option<Vec<u8>>,
}

#[derive(Message)]
pub(super) struct Thin {
    #[prost(bytes, optional, tag = "4")] pub(super) block: Option<Vec<u8>>,
    #[prost(string, repeated, tag = "5")] pub(super) keep: Vec<String>,
    #[prost(double, optional, tag = "6")] pub(super) keep_percent: Option<f64>,
    #[prost(fixed64, optional, tag = "7")] pub(super) classification: Option<u64>,
}

#[derive(Message)]
pub(super) struct Erase {
    #[prost(bytes, optional, tag = "4")] pub(super) block: Option<Vec<u8>>,
    #[prost(bytes, optional, tag = "5")] pub(super) traces: Option<Vec<u8>>,
    #[prost(string, repeated, tag = "6")] pub(super) erase: Vec<String>,
}

#[derive(Message)]
pub(super) struct Probe {
    #[prost(bytes, optional, tag = "4")] pub(super) catalog: Option<Vec<u8>>,
    #[prost(bytes, optional, tag = "5")] pub(super) traces: Option<Vec<u8>>,
}

#[derive(Message)]
pub(super) struct Failure {
    #[prost(string, optional, tag = "2")] pub(super) message: Option<String>,
    #[prost(uint64, optional, tag = "3")] pub(super) kind: Option<u64>,
    #[prost(string, optional, tag = "4")] pub(super) damaged_object: Option<String>,
}

/// A catalog command, with damaged blocks or split traces.
#[derive(Message)]
pub(super) struct Change {
    #[prost(bytes, optional, tag = "2")] pub(super) command: Option<Vec<u8>>,
    #[prost(bytes, optional, tag = "3")] pub(super) ids: Option<Vec<u8>>,
}
