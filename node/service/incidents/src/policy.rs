//! The texts that a tenant's retention and erasure allow records to keep. Pure. All times are unix seconds.
//!
//! A record may quote any trace of its own time and of its baseline. So it may hold erased data if a span of that time has matched,
//! or if thinning has deleted spans of that time before the rule could search them.

use std::collections::BTreeSet;
use std::ops::Range;

use root_causes::Removal;
use twox_hash::XxHash3_64;

/// The traces that explain an incident start up to this long before it, and up to that long after it.
const QUOTED_BEFORE: u64 = 32 * 60;
const QUOTED_AFTER: u64 = 4 * 60;

#[derive(Debug, Clone, Default)]
pub struct Policy {
    /// Earlier spans have been deleted.
    pub expired_before: u64,
    pub has_blocks: bool,
    /// The queries of `erase`.
    pub erase: Vec<String>,
    /// The times of the spans that those have matched so far.
    pub matched: Vec<Range<u64>>,
    /// Whether they have searched all spans.
    pub is_searched: bool,
    /// Of earlier times only some traces are left.
    pub thinned_before: u64,
}

/// The hashes of the rules of `erase` that have been applied to all records of a file.
pub(crate) type AppliedEraseRules = BTreeSet<u64>;

fn quoted(time: &Range<u64>) -> Range<u64> {
    time.start.saturating_sub(QUOTED_BEFORE)..time.end.saturating_add(QUOTED_AFTER)
}

/// Whether an incident of this time may quote spans of another.
pub(crate) fn may_quote(time: &Range<u64>, spans: &Range<u64>) -> bool {
    let quoted = quoted(time);
    spans.start < quoted.end && quoted.start < spans.end
}

impl Policy {
    /// A reader hides every text until a new rule has found all its matches.
    pub(crate) fn for_reader(&self) -> Self {
        Self {
            thinned_before: if self.is_searched {
                self.thinned_before
            } else {
                u64::MAX
            },
            ..self.clone()
        }
    }

    fn hashes(&self) -> AppliedEraseRules {
        self.erase
            .iter()
            .map(|rule| XxHash3_64::oneshot(rule.as_bytes()))
            .collect()
    }

    pub(crate) fn has_new_rule(&self, applied: &AppliedEraseRules) -> bool {
        !self.hashes().is_subset(applied)
    }

    /// The successor of `applied`, once this policy has been enforced.
    pub(crate) fn applied_after(&self, applied: &AppliedEraseRules) -> AppliedEraseRules {
        match self.is_searched {
            true => self.hashes(),
            false => &self.hashes() & applied,
        }
    }

    /// The text that an incident of this time loses. Traces that a known rule matches were hidden from detection, except for the
    /// newest ones.
    pub(crate) fn removal(&self, time: &Range<u64>, applied: &AppliedEraseRules) -> Option<Removal> {
        let quoted = quoted(time);
        let has_match = self.matched.iter().any(|matched| may_quote(time, matched));
        let may_have_match = has_match || quoted.start < self.thinned_before;
        if time.start < self.expired_before || (self.has_new_rule(applied) && may_have_match) {
            return Some(Removal::All);
        }
        has_match.then_some(Removal::Details)
    }
}
