//! Seeded bugs (mutation testing): they prove that the simulation would find a real one.
//!
//! Each is one condition at the place where a real mistake would be made: `if seeded_bugs::is(SeededBug::…)`. Without the
//! feature `on` the condition is the constant `false`, and the compiler removes the branch. With it, a seeded bug is still off
//! until the process selects it. At most one is ever selected.
//!
//! The crate has no dependencies, so every crate may use it. Out of scope: the simulation that finds the bugs (`node/testing/sim`).

pub mod former_release;

macro_rules! seeded_bugs {
    ($($(#[doc = $what:literal])+ $name:ident = $text:literal,)+) => {
        /// A plausible mistake.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum SeededBug {
            $($(#[doc = $what])+ $name,)+
        }

        impl SeededBug {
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
    /// The log reports a record as durable before it is synced.
    AckBeforeSync = "ack-before-sync",
    /// The catalog accepts a block whose range does not begin at the watermark.
    SkipContiguity = "skip-contiguity",
    /// A query's live tails are newer than the catalog that its blocks are from.
    LiveBeforeCatalog = "live-before-catalog",
    /// A scan of a live table sees spans that arrived after the query's split traces were determined.
    ScansLaterSpans = "scans-later-spans",
    /// A leader scans spans that arrived after it chose the traces to join.
    ChoosesJoinsBeforeLaterSpans = "chooses-joins-before-later-spans",
    /// A leader joins a trace that it has not reported with its spans in blocks.
    JoinsUnreported = "joins-unreported",
    /// A scan for links, which looks at few spans, caches that two blocks have no copies.
    CachesNarrowedScan = "caches-narrowed-scan",
    /// A merge keeps both copies of a resent span unless a part is beside them.
    KeepsCopies = "keeps-copies",
    /// Each step of a query takes a snapshot of its own.
    SnapshotForEachStep = "snapshot-for-each-step",
    /// A node scans its tail for another node's query without checking that it still leads.
    DeposedLeaderScans = "deposed-leader-scans",
    /// The row groups of a scanner that has died or stalled count as scanned.
    LosesFailedScan = "loses-failed-scan",
    /// A node that restarts with an empty disk keeps its old id.
    ReusedNodeId = "reused-node-id",
    /// The log purges a range once its block is built, before the catalog names it.
    PurgeBeforeCatalog = "purge-before-catalog",
    /// The deduplication set is not restored from a snapshot.
    DedupNotRestored = "dedup-not-restored",
    /// A new leader begins with an empty deduplication set.
    DedupLostOnLead = "dedup-lost-on-lead",
    /// A flush whose block the catalog did not accept counts as done.
    FlushUnconfirmed = "flush-unconfirmed",
    /// A generation accepts batches after its seal.
    TakesAfterSeal = "takes-after-seal",
    /// A generation is retired as soon as there is a newer one, even if blocks do not cover it.
    ForgetSealed = "forget-sealed",
    /// A batch is stored in the shard that owned its traces on arrival, although that shard has since been split.
    StoresByOldMap = "stores-by-old-map",
    /// A merge adds its output to the catalog and leaves its inputs there.
    MergeKeepsOld = "merge-keeps-old",
    /// The result of a merge under a lost lease enters the catalog, although another merge has replaced its inputs.
    MergeUnderLostLease = "merge-under-lost-lease",
    /// Recovery treats corruption of durable records as a torn write, and truncates the log.
    DamageIsTorn = "damage-is-torn",
    /// The leader counts an unreachable member as having persisted the entries sent to it.
    CountUnreachable = "count-unreachable",
    /// A heartbeat that its group did not answer counts as acknowledged.
    HeartbeatVouches = "heartbeat-vouches",
    /// A group's log is deleted while its state machine still has entries to apply.
    EndWhileApplying = "end-while-applying",
    /// An orphaned object is deleted regardless of its age.
    CollectYoung = "collect-young",
    /// Metrics count spans that a new leader replays from the log.
    CountsReadBack = "counts-read-back",
    /// Metrics count spans at followers too.
    CountsFollowed = "counts-followed",
    /// Metrics count the entries that this node proposed before it was restarted.
    CountsFormerTerms = "counts-former-terms",
    /// An orphaned object is never deleted.
    KeepOrphans = "keep-orphans",
    /// A merged block has the summary of its first input alone.
    SummaryOfOneInput = "summary-of-one-input",
    /// Blocks are thinned before they are `thin_after` old.
    ThinYoung = "thin-young",
    /// Blocks that arrived as history are thinned without the wait, by rules that are newer than they are.
    ThinSkipsWait = "thin-skips-wait",
    /// A trace is erased on a verdict about its first spans, before the others have had time to arrive.
    EraseUnsettled = "erase-unsettled",
    /// A rewritten block counts only the spans that it keeps.
    ThinWithoutSummary = "thin-without-summary",
    /// Other tenants' blocks stay in an object from which a trace was erased, and keep it in the bucket.
    EraseLeavesSharedObject = "erase-leaves-shared-object",
    /// The announcement of a failed upload is withdrawn, although the upload may still land.
    WithdrawsTimedOut = "withdraws-timed-out",
    /// A failed job is run again by every plan, and announces a new name each time.
    RetriesWithoutBackoff = "retries-without-backoff",
    /// A restart begins the wait before a large deletion again.
    WaitsInMemory = "waits-in-memory",
    /// A full bucket gets no room for the checkpoint that must precede a deletion.
    KeepsReserve = "keeps-reserve",
    /// An object is deleted although the newest checkpoint still needs it.
    DeletesWithoutCheckpoint = "deletes-without-checkpoint",
    /// A clock that has jumped by a year is trusted after the wait for a sleep.
    TrustsAnyStep = "trusts-any-step",
    /// A sleep ends deletion until the node restarts.
    StepNeverSettles = "step-never-settles",
    /// Snapshots of a backup expire by the wall clock, whether or not it is trusted.
    SnapshotsExpireByWallClock = "snapshots-expire-by-wall-clock",
    /// A claimant proposes its own content, although a rival's may have been chosen.
    IgnoresAcceptedClaim = "ignores-accepted-claim",
    /// A node reads only `owner.json`, into which a late renewal can put a former epoch.
    ReadsNoFence = "reads-no-fence",
    /// A rebuilt catalog continues the revisions of the fenced one.
    RebuildKeepsRevision = "rebuild-keeps-revision",
    /// A purge trusts `owner.json`, although a fence names a newer owner.
    PurgeIgnoresFences = "purge-ignores-fences",
    /// A purge checks the owner only before it begins.
    PurgeChecksOnce = "purge-checks-once",
    /// A rebuild that is not forced keeps the catalog that it read before its fence.
    RebuildReadsOnce = "rebuild-reads-once",
    /// A rebuild gives up when the claim of a killed rebuild wins the fence.
    RebuildBlamesDeadRival = "rebuild-blames-dead-rival",
    /// A rebuild adds its catalog to the one that a killed rebuild has left in the log.
    RebuildKeepsPartialLog = "rebuild-keeps-partial-log",
    /// The garbage collector takes a deleted object that is still listed for an unknown one.
    CollectorTrustsListing = "collector-trusts-listing",
    /// Every listed object is taken to exist.
    TrustsListings = "trusts-listings",
}

#[cfg(feature = "on")]
mod selection {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::SeededBug;

    /// Index of the selected bug plus one; 0 for none.
    static SELECTED: AtomicUsize = AtomicUsize::new(0);

    /// Enables this bug for the whole process.
    pub fn select(bug: SeededBug) {
        SELECTED.store(bug as usize + 1, Ordering::SeqCst);
    }

    pub(super) fn is(bug: SeededBug) -> bool {
        SELECTED.load(Ordering::Relaxed) == bug as usize + 1
    }
}

#[cfg(feature = "on")]
pub use selection::select;

/// Whether this bug is enabled.
#[cfg(feature = "on")]
#[inline]
pub fn is(bug: SeededBug) -> bool {
    selection::is(bug)
}

/// Always false without the feature `on`.
#[cfg(not(feature = "on"))]
#[inline(always)]
pub const fn is(_: SeededBug) -> bool {
    false
}
