//! The third step of reconciliation: plans the writes and the next action. A pure function of desired and observed
//! state; random tokens are passed in.
//!
//! Owns [`plan`], which returns a [`Plan`]: certificates ([`certificates`], [`client_certificates`]), access control
//! ([`access`]), the desired objects, and a [`Decision`]. [`decide`] chooses the state to save and at most one
//! disruptive action, and sets the priority of the operations. Each operation has its own file.
//!
//! | task | the nodes | the operator |
//! |---|---|---|
//! | bootstrap | the founder forms the ring, the others join | names founder and seed addresses in the settings |
//! | membership | the ring's leader admits learners and chooses voters | waits |
//! | shards | move to new nodes, and away from drained or lost ones | drains a node, or declares it lost |
//! | zones | spread copies and votes over their zones | tells the ring the zones of the pool's machines |
//! | restart | one node at a time transfers its leaderships | drains the node, evicts its pod, undrains it |
//! | removal | a drained or lost member leaves the ring | removes the member, then its pod and its volume |
//!
//! **Always holds:**
//! - One lock. A disruption happens only under an operation that is already saved in the status; a new operation begins
//!   only when none runs.
//! - One action. A decision has at most one [`PlannedAction`], and every action carries a precondition (a uid, a raft
//!   id), so that a late action has no effect.
//! - Nothing is concluded from missing observations. A group shrinks only after the ring, with a quorum, has removed
//!   the node.
//! - A node is removed only when all its data is elsewhere and the other voters are caught up.
//! - No wait is silent for longer than the [`deadline`].
//! - An operation's next step is derived from observed state, not from the saved step name, so another operator
//!   instance can resume it. The name is informational.
//!
//! Not here: execution (`apply`), non-disruptive objects ([`crate::objects`]), certificates of nodes.

pub mod access;
pub mod autoscale;
pub mod certificates;
pub mod client_certificates;
pub mod deadline;
pub mod deleted_claims;
pub mod disruption_budget;
pub mod forecast;
pub mod growth;
pub mod jwt;
pub mod moves;
pub mod resize;
pub mod scanners;
pub mod spread;
pub mod storage_class;

mod bootstrap;
mod claims;
mod cluster_view;
mod gate;
mod hibernate;
mod membership;
mod messages;
mod object_inputs;
mod rebuild;
mod replace;
mod rotate;
mod scale;
mod upgrade;
pub mod window;

use std::time::Duration;

use crds::cluster::status::OperationKind;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::admin::{Command, RaftId};
use crate::cluster::{Cluster, Problem};
use crate::names;
use crate::objects::{Objects, build};
use crate::observe::state::{ObservedCluster, SavedState};
use crate::plan::access::AccessPlan;
use crate::plan::certificates::{CertificateRenewal, CertificateStep, LeafAction};
use crate::plan::client_certificates::ClientCertificateStep;
use crate::plan::object_inputs::object_inputs;
use crate::token::Token;

pub use cluster_view::{ClusterView, DesiredPod, Hashes};
pub use hibernate::{applied_pods, stall as hibernation_stall};
pub use rebuild::approved as approved_rebuild;
pub(crate) use upgrade::requested_restart;

/// The writes and the action of one reconciliation.
#[derive(Debug)]
pub struct Plan<'a> {
    pub cluster: &'a Cluster,
    pub observed: &'a ObservedCluster,
    /// The cluster is paused, its nodes are too old, or its groups are not saved in the status yet. Only the status and
    /// missing or expiring certificates are written.
    pub is_idle: bool,
    pub certificates: CertificateRenewal,
    pub client_certificates: Option<ClientCertificateStep>,
    pub access: AccessPlan,
    pub objects: Objects,
    /// The state to save, and the single action that follows once it is saved.
    pub decision: Decision,
}

/// Plans one reconciliation. `fresh` generates random tokens.
///
/// Errors: access settings that the nodes would reject.
pub fn plan<'a>(
    cluster: &'a Cluster,
    observed: &'a ObservedCluster,
    fresh: &mut dyn FnMut() -> Token,
) -> Result<Plan<'a>, Vec<Problem>> {
    let access = access::plan(cluster, observed, fresh);
    cluster.check_access(&access.settings)?;
    let inputs = object_inputs(cluster, observed, &access);
    let mut objects = build(cluster, &inputs);
    let view = ClusterView::new(cluster, observed, &objects.pod_hashes);
    let decision = decide_on(&view);
    let evictions = disruption_budget::evictions(&view, &decision);
    objects.disruption_budget = crate::objects::disruption_budget(cluster, &inputs, &evictions);
    Ok(Plan {
        cluster,
        observed,
        is_idle: cluster.is_paused() || observed.lookups.old_nodes.is_some() || observed.saved.groups.is_empty(),
        certificates: CertificateRenewal {
            scanner: match inputs.scanners {
                Some(_) => certificates::scanner_renewal(cluster, observed),
                None => LeafAction::Keep,
            },
            ..certificates::renewal(cluster, &observed.certificate_secrets, observed.now)
        },
        client_certificates: client_certificates::renewal(cluster, observed),
        access,
        decision,
        objects,
    })
}

/// The single action of a reconciliation.
#[derive(Debug, Clone, PartialEq)]
pub enum PlannedAction {
    /// Send an admin command to the node in a pod.
    SendCommand {
        pod: String,
        command: Command,
    },
    /// Evict a pod, if the disruption budget allows it.
    Evict {
        pod: String,
        uid: String,
    },
    /// Delete a pod on which availability does not depend.
    DeletePod {
        pod: String,
        uid: String,
    },
    /// Delete a terminating pod whose volume is given up, without waiting for its machine.
    ForceDeletePod {
        pod: String,
        uid: String,
    },
    DeleteClaim {
        claim: String,
        uid: String,
    },
    /// Delete an unbound claim. If it was bound meanwhile, its resource version differs and it stays.
    RecreateClaim {
        claim: String,
        uid: String,
        version: String,
    },
    /// Mark a claim with the id of the removed node that used it.
    RetireClaim {
        claim: String,
        uid: String,
        member: Option<RaftId>,
    },
    /// Remove the annotation `force-remove`, if it still names this pod.
    ClearForceRemove {
        pod: String,
    },
    /// Scale a StatefulSet down. Applying objects only ever scales up, so that an operator with stale state cannot
    /// remove pods.
    ShrinkSet {
        set: String,
        uid: String,
        pods: u32,
    },
    /// Have a node record the hibernation in the bucket, then scale a StatefulSet to zero.
    Hibernate {
        set: String,
        uid: String,
        /// The pods to ask in turn; `None` if there is nothing to record.
        recorders: Option<Vec<String>>,
    },
    /// Delete a StatefulSet and orphan its pods; the next reconciliation recreates it.
    OrphanSet {
        set: String,
        uid: String,
    },
    /// Perform one step of a CA rotation.
    Certificates(CertificateStep),
}

/// The outcome of planning operations in one reconciliation.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The state to save; written before the action runs.
    pub saved: SavedState,
    /// The action to run once the state is saved.
    pub action: Option<PlannedAction>,
    /// Human-readable progress.
    pub message: String,
    /// A problem that needs manual intervention: the condition's reason and the remedy.
    pub stalled: Option<Stall>,
    /// An operation is due and starts once the nodes are ready.
    pub is_due: bool,
    /// Why outdated pods or volumes are deliberately not updated.
    pub held: Option<String>,
    /// When to reconcile again even without a watch event.
    pub requeue_after: Duration,
}

impl Decision {
    /// A decision without an action.
    fn new(saved: SavedState, message: impl Into<String>, requeue_after: Duration) -> Self {
        Self {
            saved,
            action: None,
            message: message.into(),
            stalled: None,
            is_due: false,
            held: None,
            requeue_after,
        }
    }
}

/// A problem that blocks progress until a user intervenes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stall {
    /// CamelCase, for the condition and the event.
    pub reason: &'static str,
    /// The problem, followed by the remedy.
    pub message: String,
}

/// An operation's next step.
#[derive(Debug, Clone, PartialEq)]
enum NextStep {
    /// Perform this action, under this step name.
    Do(&'static str, PlannedAction),
    /// Wait under this step name, with a status message.
    Wait(&'static str, String),
    /// The operation needs manual intervention.
    Stall(Stall),
    /// Save this state and reconcile again.
    Save(&'static str, Box<SavedState>),
    /// The operation is finished; this state is saved.
    Done(Box<SavedState>),
}

impl NextStep {
    fn send(pod: &str, step: &'static str, command: Command) -> Self {
        let pod = pod.to_owned();
        Self::Do(step, PlannedAction::SendCommand { pod, command })
    }

    fn wait_for_leader() -> Self {
        Self::Wait("WaitingForLeader", "the ring has no leader with a quorum".to_owned())
    }

    fn done(saved: &SavedState) -> Self {
        Self::Done(Box::new(saved.clone()))
    }

    fn stall(reason: &'static str, message: impl Into<String>) -> Self {
        Self::Stall(Stall {
            reason,
            message: message.into(),
        })
    }
}

/// Requeue interval while an operation is in progress.
const REQUEUE_BUSY: Duration = Duration::from_secs(5);
/// Requeue interval when idle. It covers changes that watches cannot see, such as a bucket that denies the nodes
/// access, which must be reported within a minute.
const REQUEUE_IDLE: Duration = Duration::from_secs(30);

/// The pod whose node bootstraps the cluster if the bucket has no owner: the first pod of the first group.
pub(crate) fn founder(cluster: &Cluster) -> String {
    names::founder(&cluster.name, &cluster.spec.topology.zones)
}

/// Chooses the next action and the state to save.
pub fn decide(cluster: &Cluster, observed: &ObservedCluster, hashes: &Hashes) -> Decision {
    decide_on(&ClusterView::new(cluster, observed, hashes))
}

fn decide_on(view: &ClusterView<'_>) -> Decision {
    deadline::enforce(view, next_decision(view))
}

fn next_decision(view: &ClusterView<'_>) -> Decision {
    let (cluster, observed) = (view.cluster, view.observed);
    let now = observed.now;
    let mut saved = view.updated_state();
    if cluster.is_paused() {
        let unchanged = SavedState {
            autoscaling: saved.autoscaling,
            scanners: saved.scanners,
            ..observed.saved.clone()
        };
        let message = "paused: nothing is changed until spec.paused or the annotation is removed";
        return Decision::new(unchanged, message, REQUEUE_IDLE);
    }
    if saved.groups.is_empty() {
        saved.groups = bootstrap::groups(view);
        saved.begin(OperationKind::Bootstrap, None, now);
        return save_only(saved, "adopting existing pods and volumes".to_owned());
    }
    if cluster.spec.hibernated {
        return hibernate::step(view, saved);
    }
    if let Some(stall) = upgrade::old_nodes(view) {
        return Decision {
            stalled: Some(stall.clone()),
            ..Decision::new(saved, stall.message, REQUEUE_IDLE)
        };
    }
    // Zones that were added start empty, except before the bootstrap, for which one of them may have the founder or
    // retained volumes.
    for group in &cluster.groups {
        let pods = || match saved.bootstrapped {
            true => 0,
            false => bootstrap::existing_pods(view, group).max(1),
        };
        saved.groups.entry(group.name.clone()).or_insert_with(pods);
    }
    let refresh = upgrade::refresh(view).or_else(|| claims::refresh(view));
    if let Some(action) = refresh.or_else(|| replace::forced_single(view)) {
        // A recreated StatefulSet may be followed by moves to its storage class.
        return Decision {
            is_due: true,
            ..with_action(saved, "Refresh", action, observed)
        };
    }
    let next = match saved.operation.kind {
        OperationKind::None => return begin_next(view, saved),
        OperationKind::Bootstrap => bootstrap::step(view, &saved),
        OperationKind::ScaleUp => scale::up(view, &saved),
        OperationKind::ScaleDown => scale::down(view, &saved),
        OperationKind::Upgrade | OperationKind::Restart => upgrade::step(view, &saved),
        OperationKind::Replace => replace::step(view, &saved),
        OperationKind::Move => moves::step(view, &saved),
        OperationKind::Resize => resize::step(view, &saved),
        OperationKind::RotateCA => rotate::step(view, &saved),
    };
    match yield_to_replacement(view, &saved, next) {
        NextStep::Do(step, action) => with_action(saved, step, action, observed),
        NextStep::Wait(step, message) => {
            Decision::new(at_step(saved, step, observed), message, poll_interval(observed))
        }
        NextStep::Stall(stalled) => Decision {
            stalled: Some(stalled.clone()),
            ..Decision::new(saved, stalled.message, REQUEUE_IDLE)
        },
        NextStep::Save(step, updated) => {
            let message = messages::describe_operation(&updated.operation);
            save_only(at_step(*updated, step, observed), message)
        }
        NextStep::Done(mut finished) => {
            let message = format!("done: {}", messages::describe_operation(&finished.operation));
            finished.end();
            // The next operation may be due, so the cluster is not ready before the next decision.
            Decision {
                is_due: true,
                ..save_only(*finished, message)
            }
        }
    }
}

/// An operation that waits for all nodes would wait forever for a node that lost its volume. So it yields the lock to
/// the replacement of that node, or reports the manual step that is needed first.
fn yield_to_replacement(view: &ClusterView<'_>, saved: &SavedState, next: NextStep) -> NextStep {
    let operation = &saved.operation;
    let waits_for_all = matches!(operation.kind, OperationKind::RotateCA | OperationKind::ScaleDown);
    if !waits_for_all || !matches!(next, NextStep::Wait(..) | NextStep::Stall(_)) {
        return next;
    }
    match replace::due(view) {
        OperationReadiness::Begin { target, .. } if target.pod != operation.target => NextStep::done(saved),
        OperationReadiness::Blocked(stall) => NextStep::Stall(stall),
        _ => next,
    }
}

/// With no operation running, starts the most urgent one that is due, if any.
fn begin_next(view: &ClusterView<'_>, mut saved: SavedState) -> Decision {
    let now = view.observed.now;
    if let Some(restart) = requested_restart(view) {
        saved.restarted_at = Some(restart);
        return save_only(saved, "restarting every node, as requested".to_owned());
    }
    if let Some(action) = membership::stray_drain(view) {
        // An operation may be due after it.
        return Decision {
            is_due: true,
            ..with_action(saved, "Undrain", action, view.observed)
        };
    }
    if let Some(action) = membership::missing_zones(view) {
        return Decision {
            is_due: true,
            ..with_action(saved, "SetZones", action, view.observed)
        };
    }
    if let Some((group, pods)) = bootstrap::surplus_member(view) {
        saved.groups.insert(group, pods);
        return save_only(
            saved,
            "adopting a node that joined after manual scaling of its StatefulSet".to_owned(),
        );
    }
    if let Some(group) = scale::emptied_group(view) {
        saved.groups.remove(group);
        return Decision {
            is_due: true,
            ..save_only(saved, format!("group {group} has no nodes left"))
        };
    }
    // In order of urgency. Volumes are expanded before nodes restart with settings that need the space.
    let candidates = [
        bootstrap::due(view),
        rebuild::due(view),
        replace::due(view),
        rotate::due(view),
        scale::up_due(view),
        resize::due(view),
        upgrade::due(view),
        scale::down_due(view),
        claims::due(view),
        moves::due(view),
    ];
    let (mut stalled, mut waits) = (None, None);
    for due in candidates {
        match due {
            OperationReadiness::Begin { kind, target, message } => {
                saved.begin(kind, target.pod, now);
                saved.operation.target_id = target.member.map(|id| id.to_string());
                saved.operation.target_uid = target.uid;
                return save_only(saved, message);
            }
            OperationReadiness::Blocked(stall) => stalled = stalled.or(Some(stall)),
            OperationReadiness::Waits(message) => waits = waits.or(Some(message)),
            OperationReadiness::No => {}
        }
    }
    if let Some((pod, format)) = upgrade::finalize_due(view) {
        let command = Command::Finalize { format };
        saved.finalized_version = Some(upgrade::oldest_version_at(view, format));
        let action = PlannedAction::SendCommand { pod, command };
        return with_action(saved, "Finalize", action, view.observed);
    }
    if let Some(action) = scale::surplus_pods(view, &saved) {
        return with_action(saved, "ShrinkSet", action, view.observed);
    }
    if let Some(action) = scale::surplus_set(view).or_else(|| replace::spent_annotation(view)) {
        return with_action(saved, "CleanUp", action, view.observed);
    }
    if let Some(action) = scale::stray_claim(view) {
        return with_action(saved, "RetireClaim", action, view.observed);
    }
    if let Some(action) = scale::surplus_claim(view) {
        return with_action(saved, "DeleteClaim", action, view.observed);
    }
    let held = upgrade::held(view).or_else(|| storage_class::held(view));
    let message = (stalled.as_ref().map(|stall: &Stall| stall.message.clone()))
        .or_else(|| waits.clone())
        .or_else(|| view.unsettled())
        .or_else(|| held.clone());
    let message = message.unwrap_or_else(|| "every node is up to date".to_owned());
    let requeue_after = if view.is_settled() && waits.is_none() {
        REQUEUE_IDLE
    } else {
        poll_interval(view.observed)
    };
    Decision {
        stalled,
        held,
        is_due: waits.is_some(),
        ..Decision::new(saved, message, requeue_after)
    }
}

/// The requeue interval while waiting. Until a pod has an IP there is no node to poll, and the pod watch reports that.
fn poll_interval(observed: &ObservedCluster) -> Duration {
    if observed.has_nodes_to_poll() {
        REQUEUE_BUSY
    } else {
        REQUEUE_IDLE
    }
}

/// Whether an operation is due.
#[derive(Debug, Clone, PartialEq)]
enum OperationReadiness {
    No,
    /// The operation is due but needs manual intervention first.
    Blocked(Stall),
    /// The operation is due and starts once the nodes are healthy.
    Waits(String),
    Begin {
        kind: OperationKind,
        target: Target,
        message: String,
    },
}

/// The pod or member that an operation acts on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Target {
    pod: Option<String>,
    member: Option<RaftId>,
    uid: Option<String>,
}

impl OperationReadiness {
    fn stall(reason: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self::Blocked(Stall { reason, message })
    }

    fn begin(kind: OperationKind, message: impl Into<String>) -> Self {
        Self::begin_on(kind, Target::default(), message)
    }

    fn begin_on(kind: OperationKind, target: Target, message: impl Into<String>) -> Self {
        Self::Begin {
            kind,
            target,
            message: message.into(),
        }
    }
}

fn save_only(saved: SavedState, message: String) -> Decision {
    Decision {
        // The next reconciliation shows whether work remains; until then the cluster must not appear ready.
        is_due: true,
        ..Decision::new(saved, message, Duration::ZERO)
    }
}

/// A decision with an action. The attempt counter changes the saved state, so the status write conflicts for an
/// operator with a stale resource version, and only one of two operators acts.
fn with_action(saved: SavedState, step: &'static str, action: PlannedAction, observed: &ObservedCluster) -> Decision {
    let mut saved = at_step(saved, step, observed);
    saved.operation.attempts += 1;
    let message = messages::describe_action(&action, observed);
    Decision {
        action: Some(action),
        ..Decision::new(saved, message, REQUEUE_BUSY)
    }
}

/// Records the step and, if it changed, its start time.
fn at_step(mut saved: SavedState, step: &'static str, observed: &ObservedCluster) -> SavedState {
    if saved.operation.kind != OperationKind::None && saved.operation.step.as_deref() != Some(step) {
        saved.operation.step = Some(step.to_owned());
        saved.operation.step_started_at = Some(Time(observed.now));
        saved.operation.trouble = None;
    }
    saved
}

/// The value of an annotation of the cluster, unless it is empty.
fn annotation<'a>(cluster: &'a Cluster, key: &str) -> Option<&'a str> {
    cluster
        .annotations
        .get(key)
        .map(String::as_str)
        .filter(|value| !value.is_empty())
}

/// Whether the `force-remove` annotation allows removing this node and losing its data.
fn is_forced(cluster: &Cluster, pod: &str) -> bool {
    annotation(cluster, names::FORCE_REMOVE) == Some(pod)
}
