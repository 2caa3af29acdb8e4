//! The route between clusters, and its encoding in protobuf.
//!
//! Clusters upgrade at different times, so no field may change its number or meaning; the golden files in `testdata/v1` check that.
//! Readers skip unknown fields. A change that an older cluster must not ignore needs a new kind of question, or a new path.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod matches;
mod metrics;
pub mod question;
mod records;
mod tables;
#[cfg(test)]
mod tests;
mod value;

pub(crate) use self::records::decode_reply;
pub use self::records::encode_reply;

pub const PATH: &str = "/api/remote/v1/query";
pub const CONTENT_TYPE: &str = "application/vnd.vivace.remote.v1+protobuf";

/// The reason why a reply cannot be used.
#[derive(Debug)]
pub(crate) enum Flaw {
    /// Names the part that breaks the protocol.
    Invalid(&'static str),
    /// The query has no memory for the reply.
    TooLarge(query::Error),
}

impl From<query::Error> for Flaw {
    fn from(error: query::Error) -> Self {
        Self::TooLarge(error)
    }
}

impl From<prost::DecodeError> for Flaw {
    fn from(_: prost::DecodeError) -> Self {
        Self::Invalid("encoding")
    }
}

impl From<model::proto::Malformed> for Flaw {
    fn from(_: model::proto::Malformed) -> Self {
        Self::Invalid("encoding")
    }
}

fn require(condition: bool, part: &'static str) -> Result<(), Flaw> {
    condition.then_some(()).ok_or(Flaw::Invalid(part))
}

/// The most that the counts of one reply may add up to, in fixed point: four times what a node answers. The sums of all clusters then
/// fit 64 bits.
const WEIGHT_MAX: u64 = 1 << 58;

/// A sum that must stay within [`WEIGHT_MAX`].
#[derive(Debug, Default)]
struct BoundedSum(u64);

impl BoundedSum {
    fn add(&mut self, count: u64) -> Result<(), Flaw> {
        self.0 = self.0.saturating_add(count);
        require(self.0 <= WEIGHT_MAX, "count")
    }
}
