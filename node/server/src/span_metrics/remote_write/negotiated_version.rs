//! Negotiates the version of the remote-write protocol with a receiver.
//!
//! Receivers of 1.0 answer a request of 2.0 with 415 or 400, and 400 has other reasons too. So a request refused with
//! 400 is sent once more as 1.0, as long as the receiver has not shown that it knows 2.0. Invariant: the version
//! changes at most once, from 2.0 to 1.0, until the node starts again or the receiver's settings change.

use wire::remote_write::Version;

use super::answer::Answer;
use super::round::WriteBatch;

/// After so many refusals, with nothing taken between them, a receiver that knew 2.0 may be another one.
const REFUSALS_MAX: u32 = 16;

#[derive(Debug)]
pub(super) struct NegotiatedVersion {
    pub(super) version: Version,
    /// Requests of 2.0 that were refused since one was understood; `None`: none ever was.
    refusals: Option<u32>,
}

impl NegotiatedVersion {
    pub(super) fn new(version: Version) -> Self {
        Self {
            version,
            refusals: None,
        }
    }

    /// Takes note of an answer. Gives it back without [`Answer::RefusedOrOtherVersion`] where the version is not in doubt.
    pub(super) fn learn(&mut self, answer: Answer, batch: &WriteBatch) -> Answer {
        match answer {
            Answer::Written if batch.tries_v1 && self.version == Version::V2 => {
                tracing::info!("remote write: the receiver refuses 2.0; using 1.0 from now on");
                self.version = Version::V1;
            }
            Answer::Written | Answer::Refused(_) if batch.version == Version::V2 => self.refusals = Some(0),
            Answer::RefusedOrOtherVersion(why) if self.version == Version::V2 => {
                self.refusals = self.refusals.map(|refusals| (refusals + 1) % REFUSALS_MAX);
                return match self.refusals {
                    None | Some(0) => Answer::RefusedOrOtherVersion(why),
                    Some(_) => Answer::Refused(why),
                };
            }
            _ => {}
        }
        answer
    }
}
