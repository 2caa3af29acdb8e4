//! Negotiates the version of the remote-write protocol with a receiver.
//!
//! A 1.0 receiver responds to a 2.0 request with 415 or 400, but 400 has other causes too. So a request refused with
//! 400 is retried as 1.0, as long as the receiver has not shown that it supports 2.0. Invariant: the version changes at
//! most once, from 2.0 to 1.0, until the node restarts or the receiver's settings change.

use wire::remote_write::Version;

use super::response::Outcome;
use super::round::WriteBatch;

/// After this many consecutive refusals, 2.0 support is in doubt again: the receiver may have been replaced.
const REFUSALS_MAX: u32 = 16;

#[derive(Debug)]
pub(super) struct NegotiatedVersion {
    pub(super) version: Version,
    /// The 2.0 requests refused since the receiver last understood one; `None` if it never has.
    refusals: Option<u32>,
}

impl NegotiatedVersion {
    pub(super) fn new(version: Version) -> Self {
        Self {
            version,
            refusals: None,
        }
    }

    /// Updates the version from a response and returns that response. [`Outcome::RefusedOrOtherVersion`] becomes
    /// [`Outcome::Refused`] if the version is not in doubt.
    pub(super) fn learn(&mut self, outcome: Outcome, batch: &WriteBatch) -> Outcome {
        match outcome {
            Outcome::Written if batch.tries_v1 && self.version == Version::V2 => {
                tracing::info!("remote write: the receiver refuses 2.0; using 1.0 from now on");
                self.version = Version::V1;
            }
            Outcome::Written | Outcome::Refused(_) if batch.version == Version::V2 => self.refusals = Some(0),
            Outcome::RefusedOrOtherVersion(why) if self.version == Version::V2 => {
                self.refusals = self.refusals.map(|refusals| (refusals + 1) % REFUSALS_MAX);
                return match self.refusals {
                    None | Some(0) => Outcome::RefusedOrOtherVersion(why),
                    Some(_) => Outcome::Refused(why),
                };
            }
            _ => {}
        }
        outcome
    }
}
