//! Seeded bugs: how the simulation proves that it would find a real one.
//!
//! Each is one condition at the place where a real mistake would be made: `if seeded_bugs::is(SeededBug::…)`. Without the
//! feature `on` the answer is the constant `false` and the compiler removes the place; with it, a seeded bug is still off
//! until the process selects it, so that a build with the feature behaves like any other until told otherwise. At most one
//! is ever selected.
//!
//! The crate has no dependencies, so every crate may use it. Out of scope: the simulation that finds the bugs (`node/sim`).

macro_rules! seeded_bugs {
    ($($(#[doc = $what:literal])+ $name:ident = $text:literal,)+) => {
        /// A plausible mistake.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum SeededBug {
            $($(#[doc = $what])+ $name,)+
        }

        impl SeededBug {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// Its name on the command line.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }
        }
    };
}

seeded_bugs! {
    /// The log says that a record is durable before it is synced.
    AckBeforeSync = "ack-before-sync",
    /// The catalog takes a block whose range does not begin at the watermark.
    SkipContiguity = "skip-contiguity",
    /// A query's live tails are newer than the catalog that its blocks are from.
    LiveBeforeCatalog = "live-before-catalog",
    /// A disk that comes back empty is the node that it was.
    ReusedNodeId = "reused-node-id",
    /// The log forgets what is built, not what the catalog names.
    PurgeBeforeCatalog = "purge-before-catalog",
    /// The set of known batches is not read back from a snapshot.
    DedupNotRestored = "dedup-not-restored",
    /// A new leader begins with an empty set of known batches.
    DedupLostOnLead = "dedup-lost-on-lead",
    /// A flush whose block the catalog did not take counts as done.
    FlushUnconfirmed = "flush-unconfirmed",
    /// A generation goes on taking batches behind its seal.
    TakesAfterSeal = "takes-after-seal",
    /// A generation is forgotten as soon as there is a newer one, whether or not blocks have all of it.
    ForgetSealed = "forget-sealed",
    /// A batch goes to the shard that had its traces when it came, although that was split since.
    StoresByOldMap = "stores-by-old-map",
    /// Merged blocks come in, those they were made of stay.
    MergeKeepsOld = "merge-keeps-old",
    /// Damage in what was durable is taken for the torn end of a write, and cut off.
    DamageIsTorn = "damage-is-torn",
    /// A member that cannot be reached counts as having stored what was sent to it.
    CountUnreachable = "count-unreachable",
    /// A group that is removed has still something to apply: its log is gone, and the state machine reads on.
    EndWhileApplying = "end-while-applying",
    /// An object that no record names is deleted however young it is.
    CollectYoung = "collect-young",
    /// Metrics count spans that a new leader reads back from the log.
    CountsReadBack = "counts-read-back",
    /// Metrics count spans at followers too.
    CountsFollowed = "counts-followed",
    /// Metrics count what this node proposed before it was restarted.
    CountsFormerTerms = "counts-former-terms",
    /// An object that no record names is never deleted.
    KeepOrphans = "keep-orphans",
    /// A merged block has the summary of its first input alone.
    SummaryOfOneInput = "summary-of-one-input",
    /// Blocks are thinned before they are `thin_after` old.
    ThinYoung = "thin-young",
    /// A rewritten block counts only the spans that it keeps.
    ThinWithoutSummary = "thin-without-summary",
    /// Other tenants' blocks stay in an object from which a trace was erased, and keep it in the bucket.
    EraseLeavesSharedObject = "erase-leaves-shared-object",
}

#[cfg(feature = "on")]
mod selection {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::SeededBug;

    /// Place of the selected bug plus one.
    static SELECTED: AtomicUsize = AtomicUsize::new(0);

    /// Switches this mistake on, for the whole process.
    pub fn select(bug: SeededBug) {
        SELECTED.store(bug as usize + 1, Ordering::SeqCst);
    }

    pub(super) fn is(bug: SeededBug) -> bool {
        SELECTED.load(Ordering::Relaxed) == bug as usize + 1
    }
}

#[cfg(feature = "on")]
pub use selection::select;

/// Whether this mistake is to be made.
#[cfg(feature = "on")]
#[inline]
pub fn is(bug: SeededBug) -> bool {
    selection::is(bug)
}

/// Whether this mistake is to be made: never.
#[cfg(not(feature = "on"))]
#[inline(always)]
pub const fn is(_: SeededBug) -> bool {
    false
}
