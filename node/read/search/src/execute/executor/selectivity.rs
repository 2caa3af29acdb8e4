//! Recognises a selective scan: one that metadata narrows to a few row groups of its clustered blocks.
//!
//! Such row groups are not distributed. One node reads them concurrently, whereas each home node would also have to read the
//! indexes of its blocks, and to look up exemplars of its own.

use std::sync::Arc;

use super::Shared;
use crate::chunk::row_group::{FetchContext, RowGroupChunk};
use crate::execute::operator::Site;
use crate::plan::job::Job;

/// A selective query reads at most so many row groups, including those of its earlier stages.
const MATCHING_GROUPS_MAX: usize = 64;
/// A selective scan reads at most one in so many row groups.
const GROUPS_PER_MATCH_MIN: usize = 4;
/// Fewer row groups are not worth the check: a typical service lies in five of them.
const GROUPS_MIN: usize = 5 * GROUPS_PER_MATCH_MIN;

pub(super) fn is_clustered(job: &Job) -> bool {
    matches!(job, Job::RowGroup { block, .. } if block.index().is_clustered())
}

impl Shared {
    /// `read_before` counts the row groups that earlier stages have read.
    pub(super) async fn is_selective(self: &Arc<Self>, read_before: usize) -> bool {
        let groups = self.jobs.iter().filter(|job| is_clustered(job)).count();
        if groups < GROUPS_MIN || read_before >= MATCHING_GROUPS_MAX {
            return false;
        }
        let matching_max = (MATCHING_GROUPS_MAX - read_before).min(groups / GROUPS_PER_MATCH_MIN);
        let shared = Arc::clone(self);
        let checking = self.context.inspect(&self.snapshot.tenant, move |fetch_context| {
            let is_read = |job: &&Job| is_clustered(job) && shared.may_read(job, fetch_context);
            shared.jobs.iter().filter(is_read).nth(matching_max).is_none()
        });
        checking.await.unwrap_or(false)
    }

    /// Under a view only the view's own filter counts, so that the choice of nodes depends on no hidden value.
    fn may_read(&self, job: &Job, fetch_context: &FetchContext) -> bool {
        let Job::RowGroup { block, group, .. } = job else {
            return true;
        };
        let chunk = RowGroupChunk::new(Arc::clone(block), *group, fetch_context.clone());
        match &self.context.view {
            Some(view) => view.may_show(&chunk),
            None => self.operator.may_match(&Site::new(job, self.stages.current()), &chunk),
        }
    }
}
