//! Combines the small merges of several tenants into one job, which reads each input object once and writes one object. Pure.
//!
//! Every tenant still gets a block of its own, after as many flushes as without batching, so its queries read the same.

use super::picker::Job;

/// A larger merge is worth its own requests and its own choice of columns.
const MERGE_SPANS_MAX: u64 = 64 << 10;
const MERGE_BYTES_MAX: u64 = 4 << 20;
/// The inputs' indexes and the result's summaries are in memory together.
const BATCH_INPUTS_MAX: usize = 2048;
const BATCH_SPANS_MAX: u64 = 512 << 10;
const BATCH_BYTES_MAX: u64 = 32 << 20;
/// The blocks of a shared object are moved out by their own age (`lifecycle::shared_objects`). So the bytes of an expired block
/// stay at most this much longer than in a flushed object.
const ARRIVALS_APART_NANOS: u64 = 10 * 60 * 1_000_000_000;

impl Job {
    /// Whether the inputs belong to several tenants. They are then ordered by tenant.
    pub(super) fn is_batch(&self) -> bool {
        self.inputs.iter().any(|input| input.tenant != self.tenant)
    }

    /// The merge of each tenant.
    pub(super) fn by_tenant(&self) -> Vec<Self> {
        let runs = self.inputs.chunk_by(|one, next| one.tenant == next.tenant);
        runs.map(|inputs| Self {
            tenant: inputs[0].tenant.clone(),
            inputs: inputs.to_vec(),
            settles: false,
        })
        .collect()
    }

    pub(super) fn may_join_batch(&self) -> bool {
        let is_plain = !self.settles
            && self
                .inputs
                .iter()
                .all(|input| !input.extent.is_thinned && input.spans > 0);
        is_plain && self.spans() <= MERGE_SPANS_MAX && self.bytes_with_indexes() <= MERGE_BYTES_MAX
    }

    fn spans(&self) -> u64 {
        self.inputs.iter().map(|input| input.spans).sum()
    }

    fn bytes_with_indexes(&self) -> u64 {
        self.inputs.iter().map(|input| input.bytes + input.index.length).sum()
    }

    fn arrived_unix_nanos(&self) -> u64 {
        self.inputs
            .iter()
            .map(|input| input.arrived_unix_nanos())
            .fold(0, u64::max)
    }

    fn has_room_for(&self, merge: &Self) -> bool {
        self.inputs.last().is_some_and(|last| last.tenant < merge.tenant)
            && self.inputs.len() + merge.inputs.len() <= BATCH_INPUTS_MAX
            && self.spans() + merge.spans() <= BATCH_SPANS_MAX
            && self.bytes_with_indexes() + merge.bytes_with_indexes() <= BATCH_BYTES_MAX
    }
}

/// `merges` all [may join a batch](Job::may_join_batch).
pub(super) fn batches(mut merges: Vec<Job>) -> Vec<Job> {
    merges.sort_by_cached_key(Job::arrived_unix_nanos);
    let mut batches: Vec<Job> = Vec::new();
    while let Some(oldest) = merges.first() {
        let until = oldest.arrived_unix_nanos().saturating_add(ARRIVALS_APART_NANOS);
        let mut coeval =
            Vec::from_iter(merges.drain(..merges.partition_point(|merge| merge.arrived_unix_nanos() <= until)));
        coeval.sort_by(|a, b| a.tenant.cmp(&b.tenant));
        let first = batches.len();
        for merge in coeval {
            match batches[first..].iter_mut().find(|batch| batch.has_room_for(&merge)) {
                Some(batch) => batch.inputs.extend(merge.inputs),
                None => batches.push(merge),
            }
        }
    }
    batches
}
