//! The status fields other than conditions: members, ring, endpoints, effective values. Pure.

use crds::cluster::exposure::Otlp;
use crds::cluster::status::{
    CertificateStatus, DatasourceStatus, Effective, Endpoints, MemberState, MemberStatus, RaftStatus, RingStatus, Role,
    ShardStatus, StorageStatus, TenantsStatus, TracingClusterStatus,
};
use crds::cluster::storage::{FOLDER, StorageType};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use redaction::{Keys, Redactor};

use crate::admin::{self, StorageView, limits_hash};
use crate::apply::AppliedState;
use crate::cluster::Cluster;
use crate::names;
use crate::objects::client_tls::{self, ClientCa};
use crate::observe::state::ObservedCluster;
use crate::plan::{ClusterView, Decision};

/// Rounds up to a power of two from 1 MiB to 64 MiB, and beyond that to a multiple of 64 MiB, so that the status does
/// not change with every write.
fn rounded_wal_bytes(bytes: u64) -> i64 {
    const STEP_MAX: u64 = 64 << 20;
    let step = bytes.clamp(1 << 20, STEP_MAX).next_power_of_two();
    saturating_i64(bytes.div_ceil(step).saturating_mul(step))
}

pub(super) fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

pub(super) fn saturating_i64(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

pub(super) fn selector(cluster: &Cluster) -> String {
    let pairs = names::selector(&cluster.name)
        .into_iter()
        .map(|(key, value)| format!("{key}={value}"));
    pairs.collect::<Vec<_>>().join(",")
}

pub(super) fn effective(view: &ClusterView<'_>) -> Effective {
    let cluster = view.cluster;
    let small = |number: u32| i32::try_from(number).ok();
    let limits = &cluster.settings.limits.defaults;
    let redactor = Redactor::new(&limits.redact, Keys::default());
    Effective {
        size: Some(cluster.spec.size),
        replicas: small(view.replicas),
        replication_factor: small(cluster.replication_factor),
        voters: small(cluster.voters),
        image: Some(cluster.image.clone()),
        retention: Some(limits.retention.to_string()),
        redact: redactor.iter().flat_map(Redactor::labels).map(str::to_owned).collect(),
        prefix: Some(cluster.prefix.clone()),
        volume_size: Some(cluster.volume.0.clone()),
        resources: Some(cluster.resources.clone()),
    }
}

pub(super) fn endpoints(cluster: &Cluster, ca: Option<&ClientCa>) -> Endpoints {
    let Otlp { grpc, http } = &cluster.spec.receivers.otlp;
    let hosts = client_tls::hosts(cluster);
    // A client that has only the address lacks a private CA.
    let ca = client_tls::ca_by_environment(cluster, ca);
    let scheme = if ca.is_some() { "https" } else { "http" };
    let ingress = &cluster.spec.exposure.ingress;
    let host = ingress.host.iter().filter(|_| ingress.enabled);
    let ingress_scheme = ingress.tls_secret_name.as_ref().map_or("http", |_| "https");
    Endpoints {
        otlp_grpc: grpc.enabled.then(|| format!("{}:{}", hosts.ingest, grpc.port)),
        otlp_http: http
            .enabled
            .then(|| format!("{scheme}://{}:{}", hosts.ingest, http.port)),
        query: Some(client_tls::query_url(cluster, ca)),
        external: host.map(|host| format!("{ingress_scheme}://{host}")).collect(),
    }
}

pub(super) fn members(view: &ClusterView<'_>, decision: &Decision, before: &[MemberStatus]) -> Vec<MemberStatus> {
    let slots = view.slots().iter();
    slots
        .map(|slot| {
            let node = view.node(&slot.pod);
            let member = view.member_in(&slot.pod);
            let pvc = view.claim(&slot.pod).map(|_| names::claim(&slot.pod));
            let lost_since = decision.saved.lost_since.get(&slot.pod).map(|at| Time(*at));
            let former = before.iter().find(|member| member.pod == slot.pod);
            if let Some(former) = former.filter(|_| view.ring().is_none() && !view.cluster.is_single) {
                // Only the leader knows the members and their roles.
                return MemberStatus {
                    state: node.map_or(MemberState::Unreachable, |_| former.state),
                    ready: view.is_pod_ready(&slot.pod),
                    version: node.map(|node| node.version.clone()).or_else(|| former.version.clone()),
                    pvc,
                    lost_since,
                    ..former.clone()
                };
            }
            let state = match (member, node) {
                (Some(member), _) if member.is_drained() => MemberState::Drained,
                (Some(member), _) => match member.state {
                    admin::MemberState::Joining => MemberState::Joining,
                    admin::MemberState::Active => MemberState::Active,
                    admin::MemberState::Leaving => MemberState::Leaving,
                    admin::MemberState::Lost => MemberState::Lost,
                },
                (None, Some(_)) if view.cluster.is_single => MemberState::Active,
                _ => MemberState::Unreachable,
            };
            MemberStatus {
                pod: slot.pod.clone(),
                zone: view.zone_of(slot).or_else(|| member?.zone.clone()),
                raft_id: member.map(|member| member.raft_id.to_string()),
                state,
                role: match member.map(|member| member.role) {
                    None => Role::None,
                    Some(admin::Role::Learner) => Role::Learner,
                    Some(admin::Role::Voter) => Role::Voter,
                },
                ready: view.is_pod_ready(&slot.pod),
                version: node.map(|node| node.version.clone()),
                // A small lag is normal and would change the status constantly.
                lag: member.map(|member| {
                    if member.lag < admin::LAG_MAX {
                        0
                    } else {
                        saturating_i64(member.lag)
                    }
                }),
                shards: member.map(|member| i32::try_from(member.shards).unwrap_or(i32::MAX)),
                wal_bytes: member.and_then(|member| member.wal_bytes).map(rounded_wal_bytes),
                pvc,
                lost_since,
            }
        })
        .collect()
}

pub(super) fn certificates(view: &ClusterView<'_>, applied: &AppliedState<'_>) -> Vec<CertificateStatus> {
    let (state, clients) = (applied.certificates(), &view.observed.client_tls);
    // Nobody renews the certificate of a pool that does not run.
    let has_scanners = view.has_scanners();
    let scanners = view
        .observed
        .scanners
        .certificate
        .state(view.cluster, view.observed.now);
    let all = [
        ("ca", state.ca_not_after),
        ("peer", state.leaf_not_after),
        ("scanner", scanners.leaf_not_after.filter(|_| has_scanners)),
        ("client-ca", clients.ca_not_after),
        ("client", clients.not_after),
    ];
    let known = all.into_iter().filter(|(_, end)| end.is_some());
    known
        .map(|(name, end)| CertificateStatus {
            name: name.to_owned(),
            not_after: end.map(Time),
        })
        .collect()
}

pub(super) fn datasources(applied: &AppliedState<'_>) -> Vec<DatasourceStatus> {
    applied
        .grafana()
        .iter()
        .take(512)
        .map(|way| way.status.clone())
        .collect()
}

pub(super) fn tenants(cluster: &Cluster, observed: &ObservedCluster) -> TenantsStatus {
    let verdicts = &cluster.tenants.verdicts;
    let accepted = verdicts.iter().filter(|verdict| verdict.outcome.is_ok()).count();
    let (synced, of) = synced(cluster, observed);
    TenantsStatus {
        total: number(verdicts.len()),
        synced: if of > 0 && synced == of { number(accepted) } else { 0 },
        rejected: number(verdicts.len() - accepted),
    }
}

/// The number of nodes that have the desired limits, and the desired number of nodes.
pub fn synced(cluster: &Cluster, observed: &ObservedCluster) -> (usize, usize) {
    let wanted = limits_hash(&cluster.settings.limits);
    let have = observed
        .nodes
        .values()
        .filter(|node| node.limits.as_ref() == Some(&wanted))
        .count();
    (have, observed.saved.pods() as usize)
}

/// Copies the leader's view. Without a leader the last view stays, marked with `unseen_since`.
pub(super) fn ring(view: &ClusterView<'_>, status: &mut TracingClusterStatus, now: Timestamp) {
    let Some(ring) = view.ring() else {
        if let Some(raft) = &mut status.raft {
            raft.unseen_since.get_or_insert(Time(now));
        }
        return;
    };
    let voters = ring.members.iter().filter(|member| member.role == admin::Role::Voter);
    let mut voters: Vec<String> = voters.map(|member| member.pod.clone()).collect();
    voters.sort();
    status.raft = Some(RaftStatus {
        leader: view.leader().map(str::to_owned),
        term: Some(saturating_i64(ring.term)),
        // Set by `readings`.
        commit_index: None,
        learners: number(ring.members.len() - voters.len()),
        voters,
        unseen_since: None,
    });
    let count = |number: u32| i32::try_from(number).unwrap_or(i32::MAX);
    let shards = &ring.shards;
    status.ring = Some(RingStatus {
        epoch: saturating_i64(shards.epoch),
        shards: count(shards.total),
        healthy: count(shards.healthy),
        under_replicated: count(shards.under_replicated),
        unavailable: count(shards.unavailable),
        moving: count(shards.moving),
        worst: shards
            .worst
            .iter()
            .take(10)
            .map(|shard| ShardStatus {
                id: count(shard.id),
                live: count(shard.live),
                want: count(shard.want),
                owners: shard.owners.iter().take(10).cloned().collect(),
            })
            .collect(),
    });
    status.format_version = Some(count(ring.format));
}

pub(super) fn storage(view: &ClusterView<'_>, before: Option<&StorageStatus>) -> Option<StorageStatus> {
    let (cluster, observed) = (view.cluster, view.observed);
    let used = observed.nodes.values().find_map(|node| match &node.storage {
        StorageView::Usable { used_bytes } => *used_bytes,
        _ => None,
    });
    let former = before.and_then(|before| before.used_bytes);
    let used = used
        .map(|bytes| super::usage::steady_count(former, bytes, 0.01))
        .or(former);
    let mut status = StorageStatus {
        last_probe: None,
        used_bytes: used,
        ..before.cloned().unwrap_or_default()
    };
    if cluster.spec.storage.r#type == StorageType::Filesystem && observed.saved.bootstrapped {
        status.folder = Some(format!("{FOLDER}/{}", cluster.prefix).trim_end_matches('/').to_owned());
    }
    (status != StorageStatus::default()).then_some(status)
}
