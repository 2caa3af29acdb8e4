//! Keeps a store closed that has required tokens, when a node's settings lose the section `access`.
//!
//! A node records its mode at its start and after each change, in a record of [`super::policies`]. It records nothing else,
//! so nodes with different modes do not overwrite each other in turn, and the last change counts.

use std::sync::Arc;
use std::time::Duration;

use settings::AccessMode;

use super::policies::{requires_tokens, set_requires_tokens};
use crate::background::Background;
use crate::membership::ring::RingClient;
use context::NodeContext;

const POLL: Duration = Duration::from_secs(1);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// Applies the ring's record before it returns, and then follows and records changes.
pub(super) fn keep(context: &NodeContext, ring: &Arc<RingClient>, background: &Background) {
    let (access, mut views) = (Arc::clone(&context.access), ring.views());
    access.follow_store(requires_tokens(&views.borrow_and_update().state));
    let following = async move {
        while views.changed().await.is_ok() {
            access.follow_store(requires_tokens(&views.borrow_and_update().state));
        }
    };
    background.spawn(|stop| stop.run_until_cancelled_owned(following));
    let recording = record(context.clone(), Arc::clone(ring));
    background.spawn(|stop| stop.run_until_cancelled_owned(recording));
}

async fn record(context: NodeContext, ring: Arc<RingClient>) {
    let mut recorded = None;
    loop {
        let written = context.access.written_mode().map(AccessMode::protects_reads);
        if let Some(is_required) = written.filter(|_| written != recorded) {
            match propose(&ring, is_required).await {
                Ok(()) => recorded = written,
                Err(error) => tracing::debug!("the mode of access is not stored yet: {error:#}"),
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn propose(ring: &RingClient, is_required: bool) -> anyhow::Result<()> {
    ring.refresh(REFRESH_TIMEOUT).await?;
    if requires_tokens(&ring.ring_view().state) != is_required {
        set_requires_tokens(ring, is_required).await?;
    }
    Ok(())
}
