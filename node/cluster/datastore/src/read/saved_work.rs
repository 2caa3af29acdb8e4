//! Connects [`crate::saved`] to the node: listings on any node, and changes and upkeep on the ring's leader.

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::feature_level::SAVED_WORK;
use backend::api_error::{ApiError, Kind};
use backend::saved::{Change, ChangeRequest, ChangedRecord, ListRequest, Listing, ListingFilter, is_visible};
use bytes::Bytes;
use model::TenantId;
use peer::call::{CallError, ChangeSavedWork};
use peer::request::PeerResponse;
use shard::store::Store;
use tokio::sync::{Mutex, OnceCell, OwnedMutexGuard};
use tokio::time::{Instant, sleep};

use super::reader::Reader;
use crate::background::Background;
use crate::membership::ring::RingClient;
use crate::saved::files::{Files, Loaded};
use crate::saved::index::{Editor, Index, expiry};
use crate::saved::marker::{self, Marker};
use crate::storage::housekeeping::set_notice;
use crate::storage::tenant_deletion::deleted_before;

const NOTICE: &str = "saved work";
const POLL: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// How long a change waits for a leader; it allows for an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
/// Covers the lookup of a trace and the uploads.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const SECOND: u64 = 1_000_000_000;

pub(super) struct SavedWork {
    pub(super) files: Files,
    /// Held from the reading of an index to the end of its replacement.
    turn: Arc<Mutex<()>>,
    /// Set once this node has led, and has compared the markers with the bucket. A rebuild or a restore may lack the newest ones.
    has_found_markers: OnceCell<()>,
}

impl SavedWork {
    pub(super) fn new(store: Store) -> Self {
        Self {
            files: Files::new(store),
            turn: Arc::default(),
            has_found_markers: OnceCell::new(),
        }
    }
}

/// A change of one tenant's index on the ring's leader.
pub(super) struct Transaction {
    /// The index after the change.
    pub(super) index: Index,
    loaded: Loaded,
    tenant: TenantId,
    files: Files,
    ring: Arc<RingClient>,
    _turn: OwnedMutexGuard<()>,
}

fn unavailable(message: &'static str) -> ApiError {
    ApiError::new(Kind::Unavailable, message)
}

/// Has a majority confirm that this node leads the ring.
async fn confirm_leadership(ring: &RingClient) -> Result<(), ApiError> {
    match ring.refresh(LEADER_TIMEOUT).await.is_ok() && ring.group().is_leader() {
        true => Ok(()),
        false => Err(unavailable(
            "the ring's leader has changed; check whether your change was made",
        )),
    }
}

async fn set_marker(ring: &RingClient, tenant: &TenantId, marker: Option<Marker>) -> Result<(), ApiError> {
    if Marker::in_ring(&ring.ring_view().state, tenant) == marker {
        return Ok(());
    }
    let proposed = ring.propose(Marker::command(tenant, marker.as_ref())).await;
    proposed.map(drop).map_err(super::incidents::unavailable)
}

impl Transaction {
    /// Stores the index if it has changed, deletes the copies that it does not name, and corrects the marker.
    ///
    /// Cancel: the commit goes on, so that the next transaction cannot overtake its write.
    pub(super) async fn commit(self) -> Result<(), ApiError> {
        let committed = tokio::spawn(self.store()).await;
        committed.map_err(|_| unavailable("the node is stopping; check whether your change was made"))?
    }

    async fn store(self) -> Result<(), ApiError> {
        let Self {
            ring, tenant, index, ..
        } = &self;
        let next = Marker::of(tenant, index);
        if *index != self.loaded.index {
            let current = Marker::in_ring(&ring.ring_view().state, tenant);
            set_marker(
                ring,
                tenant,
                current.into_iter().chain(next.clone()).reduce(Marker::union),
            )
            .await?;
            self.files.replace(tenant, &self.loaded, index).await?;
        }
        // A new leader may have read the former index, or uploaded a copy that this index does not name.
        confirm_leadership(ring).await?;
        self.files.delete_unnamed(tenant, index).await?;
        set_marker(ring, tenant, next).await
    }
}

impl Reader {
    pub(super) fn unix_seconds(&self) -> u64 {
        self.ring.current_unix_nanos() / SECOND
    }

    fn drop_deleted(&self, tenant: &TenantId, index: &mut Index) {
        let limits = self.node_context.limits.load();
        index.drop_deleted(deleted_before(&self.ring.ring_view().state, &limits, tenant) / SECOND);
    }

    /// The tenant's index without the records that have expired or were deleted with the tenant.
    pub(super) async fn current_index(&self, tenant: &TenantId) -> Result<Index, ApiError> {
        let mut index = self.saved.files.load(tenant).await?.index;
        self.drop_deleted(tenant, &mut index);
        let limits = self.node_context.limits.load().of(tenant.as_str());
        let now = self.unix_seconds();
        index.traces.retain_mut(|trace| {
            trace.expires = expiry(trace, &limits);
            trace.expires > now
        });
        Ok(index)
    }

    pub(super) async fn list_saved(&self, request: ListRequest) -> Result<Listing, ApiError> {
        let ListRequest {
            tenant, view, wanted, ..
        } = &request;
        let is_confirmed = self.tails.confirm_ring(request.consistency).await.is_none();
        let marker = Marker::in_ring(&self.ring.ring_view().state, tenant);
        let may_have_any = marker.is_some_and(|marker| match wanted {
            ListingFilter::Trace(trace) => marker.may_have(*trace),
            ListingFilter::Queries | ListingFilter::Traces => true,
        });
        let mut listing = Listing::default();
        if is_confirmed && !may_have_any {
            return Ok(listing);
        }
        let Index {
            queries, mut traces, ..
        } = self.current_index(tenant).await?;
        match wanted {
            ListingFilter::Queries => {
                listing.queries = queries;
                listing
                    .queries
                    .retain(|query| is_visible(query.view.as_ref(), view.as_ref()));
                return Ok(listing);
            }
            ListingFilter::Trace(wanted) => traces.retain(|trace| trace.trace_id == wanted.to_string()),
            ListingFilter::Traces => {}
        }
        traces.retain(|trace| is_visible(trace.view.as_ref(), view.as_ref()));
        traces.reverse();
        listing.traces = self.without_erased(tenant, traces)?;
        Ok(listing)
    }

    /// Makes a change here or at the ring's leader. A change whose outcome is unknown is not sent again.
    pub(super) async fn change_saved(&self, request: ChangeRequest) -> Result<ChangedRecord, ApiError> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        while Instant::now() < deadline {
            if self.ring.group().is_leader() {
                return Box::pin(self.change_here(request)).await;
            }
            if let Some((peers, leader)) = self.peers.as_ref().zip(self.ring.group().leader()) {
                let request = serde_json::to_vec(&request)
                    .expect("a change has only text keys")
                    .into();
                let unknown = || unavailable("the ring's leader did not answer; check whether your change was made");
                match peers.ask(leader, ChangeSavedWork { request }, CHANGE_TIMEOUT).await {
                    Ok(changed) => return serde_json::from_slice(&changed).map_err(|_| unknown()),
                    Err(CallError::Refused(refusal)) => return Err(refusal),
                    Err(CallError::NotLeader(_)) => {}
                    Err(_) => return self.check_level().and(Err(unknown())),
                }
            }
            sleep(PAUSE).await;
        }
        Err(unavailable("the ring has no leader, so nothing can be saved"))
    }

    /// Makes a change that another node has forwarded.
    pub(crate) async fn serve_saved_change(&self, json: &[u8]) -> PeerResponse {
        if !self.ring.group().is_leader() {
            let leader = self.ring.group().leader();
            return PeerResponse::NotLeader { leader, address: None };
        }
        let Ok(request) = serde_json::from_slice(json) else {
            return PeerResponse::Refused(ApiError::new(
                Kind::Rejected,
                "the ring's leader does not know this change",
            ));
        };
        let json_of = |changed| Bytes::from(serde_json::to_vec(&changed).expect("an answer has only text keys"));
        let changed = Box::pin(self.change_here(request)).await;
        changed
            .map(json_of)
            .map_or_else(PeerResponse::Refused, PeerResponse::SavedWork)
    }

    fn check_level(&self) -> Result<(), ApiError> {
        if self.ring.ring_view().state.feature_level >= SAVED_WORK {
            return Ok(());
        }
        let message = "nothing can be saved until an administrator has finalized the upgrade to 0.7";
        Err(ApiError::new(Kind::Forbidden, message))
    }

    async fn change_here(&self, request: ChangeRequest) -> Result<ChangedRecord, ApiError> {
        self.check_level()?;
        let ChangeRequest { tenant, .. } = &request;
        let editor = Editor {
            view: request.view.as_ref(),
            name: &request.author,
            now: self.unix_seconds(),
        };
        let new_id = format!("{:016x}", rand::random::<u64>());
        let seen = |id, revision| ChangedRecord { id, revision };
        let mut copy = None;
        if let Change::ArchiveTrace { trace_id, .. } = &request.change {
            copy = Some(self.copy_of_stored(tenant, trace_id, &request.grants).await?);
        }
        let mut transaction = self.begin(tenant).await?;
        let index = &mut transaction.index;
        let changed = match request.change.clone() {
            Change::CreateQuery(draft) => index.create_query(new_id, draft, editor)?,
            Change::UpdateQuery { id, revision, draft } => index.update_query(&seen(id, revision), draft, editor)?,
            Change::DeleteQuery { id, revision } => index.delete_query(&seen(id, revision), editor)?,
            Change::UpdateNote { id, revision, note } => index.update_note(&seen(id, revision), note, editor)?,
            Change::DeleteTrace { id, revision } => index.delete_trace(&seen(id, revision), editor)?,
            Change::ArchiveTrace { note, .. } => {
                let (mut trace, object) = copy.expect("the copy was made above");
                trace.id = new_id;
                trace.note = note;
                let limits = self.node_context.limits.load().of(tenant.as_str());
                let added = index.add_trace(trace, &limits, editor)?;
                // Only the copies of a tenant with a marker are deleted if the index never names them.
                let marker = Marker::in_ring(&self.ring.ring_view().state, tenant).or(Marker::of(tenant, index));
                set_marker(&self.ring, tenant, marker).await?;
                self.saved.files.write_copy(tenant, &added.id, object).await?;
                added
            }
        };
        transaction.commit().await.map(|()| changed)
    }

    /// Errors: this node does not lead the ring, or the index cannot be read.
    pub(super) async fn begin(&self, tenant: &TenantId) -> Result<Transaction, ApiError> {
        let turn = Arc::clone(&self.saved.turn).lock_owned().await;
        confirm_leadership(&self.ring).await?;
        let loaded = self.saved.files.load(tenant).await?;
        let mut index = loaded.index.clone();
        self.drop_deleted(tenant, &mut index);
        Ok(Transaction {
            index,
            loaded,
            tenant: tenant.clone(),
            files: self.saved.files.clone(),
            ring: Arc::clone(&self.ring),
            _turn: turn,
        })
    }

    /// Gives a marker to every tenant that has files.
    pub(super) async fn find_markers(&self) -> Result<(), ApiError> {
        let find = || async {
            for tenant in self.saved.files.tenants().await? {
                let _turn = self.saved.turn.lock().await;
                let found = match self.saved.files.load(&tenant).await {
                    Ok(loaded) => Marker::of(&tenant, &loaded.index),
                    Err(error) if error.kind == Kind::Unavailable => return Err(error),
                    Err(_) => None,
                };
                let found = found.unwrap_or_else(|| Marker::of_unreadable(&tenant));
                let known = Marker::in_ring(&self.ring.ring_view().state, &tenant);
                set_marker(&self.ring, &tenant, Some(known.into_iter().fold(found, Marker::union))).await?;
            }
            Ok(())
        };
        // No release before that level has written such files.
        if self.check_level().is_ok() {
            self.saved.has_found_markers.get_or_try_init(find).await?;
        }
        Ok(())
    }

    /// Deletes a tenant's expired copies, the records from before its deletion, and the leftovers of failed changes.
    async fn tidy(&self, tenant: &TenantId) -> Result<(), ApiError> {
        let mut transaction = self.begin(tenant).await?;
        let limits = self.node_context.limits.load_full();
        let is_suspended = limits.suspended_tenants.iter().any(|name| name == tenant.as_str());
        if self.retentions.distrust().is_none() && !is_suspended {
            let wait = self.node_context.settings.retention.large_drop_wait.duration();
            transaction
                .index
                .drop_expired(&limits.of(tenant.as_str()), self.unix_seconds(), wait);
        }
        transaction.commit().await
    }

    /// One tenant's failure holds up no other.
    async fn tidy_all(&self) -> Result<(), ApiError> {
        self.find_markers().await?;
        let mut outcome = Ok(());
        for tenant in marker::tenants_with_files(&self.ring.ring_view().state) {
            outcome = outcome.and(self.tidy(&tenant).await);
        }
        outcome
    }

    /// On the ring's leader, tidies once in each `retention.interval`, and whenever a tenant is deleted.
    pub(crate) fn keep_saved_work_tidy(self: &Arc<Self>, background: &Background) {
        let reader = Arc::clone(self);
        let tidying = async move {
            let context = &reader.node_context;
            let interval = context.settings.retention.interval.duration();
            let mut due = Instant::now();
            let mut deletions = context.limits.load().delete_tenants.clone();
            loop {
                let limits = context.limits.load_full();
                if !reader.ring.group().is_leader() {
                    context.notices.set(NOTICE, None);
                } else if Instant::now() >= due || deletions != limits.delete_tenants {
                    deletions.clone_from(&limits.delete_tenants);
                    let problem = reader.tidy_all().await.err();
                    due = Instant::now()
                        + if problem.is_some() {
                            interval.min(RETRY_AFTER)
                        } else {
                            interval
                        };
                    // A bucket that is down has a notice of its own.
                    let problem = problem.filter(|problem| problem.kind != Kind::Unavailable);
                    set_notice(&context.notices, NOTICE, problem.map(|problem| problem.to_string()));
                }
                sleep(POLL).await;
            }
        };
        background.spawn(|stop| stop.run_until_cancelled_owned(tidying));
    }
}
