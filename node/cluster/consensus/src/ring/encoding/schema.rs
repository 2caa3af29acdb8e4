//! The protobuf schema of the ring's records. A tag is never reused.
//!
//! Every field is `optional`, so that a missing one is noticed. `members` are little-endian node ids. Narrow numbers are `uint64`,
//! because prost would truncate them silently.

use prost::Message;

#[derive(Message)]
pub(super) struct Node {
    #[prost(fixed64, optional, tag = "1")] pub(super) id: Option<u64>,
    #[prost(string, optional, tag = "2")] pub(super) pod: Option<String>,
    #[prost(string, optional, tag = "3")] pub(super) zone: Option<String>,
    #[prost(string, optional, tag = "4")] pub(super) address: Option<String>,
    #[prost(uint64, optional, tag = "5")] pub(super) state: Option<u64>,
    #[prost(uint64, optional, tag = "6")] pub(super) feature_level: Option<u64>,
    #[prost(fixed64, optional, tag = "7")] pub(super) joined_unix_nanos: Option<u64>,
}

/// A generation. Only the command `Seal` has `last`.
#[derive(Message)]
pub(super) struct Key {
    #[prost(uint64, optional, tag = "1")] pub(super) shard: Option<u64>,
    #[prost(uint64, optional, tag = "2")] pub(super) generation: Option<u64>,
    #[prost(uint64, optional, tag = "3")] pub(super) last: Option<u64>,
}

#[derive(Message)]
pub(super) struct Shard {
    #[prost(uint64, optional, tag = "1")] pub(super) shard: Option<u64>,
    #[prost(uint64, optional, tag = "2")] pub(super) generation: Option<u64>,
    #[prost(fixed64, optional, tag = "3")] pub(super) first_hash: Option<u64>,
    #[prost(fixed64, optional, tag = "4")] pub(super) last_hash: Option<u64>,
    #[prost(bytes, optional, tag = "5")] pub(super) members: Option<Vec<u8>>,
    #[prost(fixed64, optional, tag = "6")] pub(super) preferred: Option<u64>,
    #[prost(uint64, optional, tag = "7")] pub(super) inherits: Option<u64>,
}

#[derive(Message)]
pub(super) struct Sealed {
    #[prost(uint64, optional, tag = "1")] pub(super) shard: Option<u64>,
    #[prost(uint64, optional, tag = "2")] pub(super) generation: Option<u64>,
    #[prost(fixed64, optional, tag = "3")] pub(super) first_hash: Option<u64>,
    #[prost(fixed64, optional, tag = "4")] pub(super) last_hash: Option<u64>,
    #[prost(bytes, optional, tag = "5")] pub(super) members: Option<Vec<u8>>,
    #[prost(uint64, optional, tag = "6")] pub(super) last: Option<u64>,
}

/// `RemoveTenant` has only the name, and only the state has a version.
#[derive(Message)]
pub(super) struct Tenant {
    #[prost(string, optional, tag = "1")] pub(super) name: Option<String>,
    #[prost(bytes, optional, tag = "2")] pub(super) settings: Option<Vec<u8>>,
    #[prost(uint64, optional, tag = "3")] pub(super) version: Option<u64>,
}

/// `number` is the duration in `AcquireLease`, and otherwise the fence. Only the state has the expiry.
#[derive(Message)]
pub(super) struct Lease {
    #[prost(string, optional, tag = "1")] pub(super) name: Option<String>,
    #[prost(fixed64, optional, tag = "2")] pub(super) holder: Option<u64>,
    #[prost(uint64, optional, tag = "3")] pub(super) number: Option<u64>,
    #[prost(fixed64, optional, tag = "4")] pub(super) expires_unix_nanos: Option<u64>,
}
