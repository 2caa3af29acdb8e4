//! Finds the rollouts of the workloads that a cluster or a tenant lists, and queries a node for their verdicts.
//!
//! Only the metadata of ReplicaSets is read. A rollout is a workload's ReplicaSet of the highest revision, in the hour
//! after it was created. The status stores each verdict and the time of its query.
//!
//! **Always holds:** nothing here fails a run, or delays it by more than the timeouts of one list and one query: the
//! store's own health comes first. A tenant's queries use its own id and token, and cover only its own namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crds::TracingCluster;
use crds::cluster::rollouts::{ROLLOUTS_MAX, RolloutStatus, RolloutVerdict};
use futures::StreamExt as _;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, ListParams, PartialObjectMeta};
use kube::{Client, ResourceExt as _};
use serde_json::Value;

use crate::admin::standalone::query_endpoint;
use crate::cluster::Cluster;
use crate::cluster::tenants::oldest_first;
use crate::context::Context;
use crate::ledger::READ;
use crate::names;
use crate::objects::client_tls::ClientCa;
use crate::observe::nodes::client_address;
use crate::observe::state::ObservedCluster;
use crate::token::Token;

/// How long a rollout is watched: an hour, plus time for the pods to start.
const WATCHED_FOR: SignedDuration = SignedDuration::from_mins(65);
const CHECK_INTERVAL: SignedDuration = SignedDuration::from_mins(1);
/// Maximum concurrent queries in one run; the least recently checked rollouts come first.
const QUERIES_MAX: usize = 8;
const CONCURRENT_LISTS_MAX: usize = 8;
/// Timeout of all list calls together, and of each query.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Size limit of a verdict's message: an event's note is limited to 1 KiB.
const MESSAGE_BYTES_MAX: usize = 800;

/// A resource with `spec.rollouts.workloads`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Subscriber {
    /// Uid of the TracingCluster or TracingTenant.
    pub uid: String,
    /// The watched workloads, as namespace and name (or `*`).
    pub workloads: Vec<(String, String)>,
    pub tenant: Option<String>,
    pub token: Option<Token>,
    /// Sorted with the worst verdict first.
    pub rollouts: Vec<RolloutStatus>,
    /// Why the ReplicaSets of a namespace could not be listed.
    pub problem: Option<String>,
}

/// A client and the base URL of a node's query API.
pub type Endpoint = (reqwest::Client, String);

/// The subscribers of a cluster with their current rollouts.
pub async fn read(
    context: &Context,
    resource: &TracingCluster,
    cluster: &Cluster,
    observed: &ObservedCluster,
) -> Vec<Subscriber> {
    let mut subscribers = subscribers(resource, cluster, observed);
    if subscribers.is_empty() {
        return subscribers;
    }
    let mut serving = observed
        .pods
        .iter()
        .filter(|(name, pod)| pod.is_ready && observed.nodes.contains_key(*name));
    let ca = ClientCa(observed.client_tls.ca.clone());
    let endpoint = serving.find_map(|(name, pod)| {
        let node = client_address(cluster.locator(), name, pod)?;
        query_endpoint(&context.nodes, &ca, &node, names::QUERY).ok()
    });
    update(&mut subscribers, &context.client, endpoint.as_ref(), observed.now).await;
    subscribers
}

/// The resources that name workloads, each with the rollouts from its status.
fn subscribers(resource: &TracingCluster, cluster: &Cluster, observed: &ObservedCluster) -> Vec<Subscriber> {
    let token = |namespace: &str, secret: String| {
        let ledger = &observed.token_secrets.ledger;
        ledger.usable(&format!("{namespace}/{secret}")).cloned()
    };
    let mut subscribers = Vec::new();
    if cluster.serves_tenants {
        let tenants = oldest_first(cluster, &observed.lookups.candidates).into_iter();
        subscribers.extend(tenants.map(|(verdict, tenant)| {
            let workloads = tenant.spec.rollouts.workloads.iter();
            let rollouts = tenant.status.as_ref().map(|status| status.rollouts.clone());
            Subscriber {
                uid: verdict.uid.clone(),
                workloads: workloads
                    .map(|name| (verdict.namespace.clone(), name.clone()))
                    .collect(),
                tenant: Some(verdict.tenant_id.clone()),
                token: token(&verdict.namespace, names::tenant_token(&verdict.name, READ)),
                rollouts: rollouts.unwrap_or_default(),
                problem: None,
            }
        }));
    }
    if cluster.client_tokens.contains(&READ) {
        let workloads = cluster.spec.rollouts.workloads.iter();
        let workloads = workloads.filter_map(|name| name.split_once('/'));
        let workloads = workloads.map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
        let mut rollouts = resource
            .status
            .as_ref()
            .map(|status| status.rollouts.clone())
            .unwrap_or_default();
        // The cluster's status repeats its tenants' rollouts, without their messages.
        rollouts.retain(|rollout| rollout.message.is_some());
        subscribers.push(Subscriber {
            uid: cluster.uid.clone(),
            workloads: workloads.collect(),
            token: token(&cluster.namespace, names::cluster_token(&cluster.name, READ)),
            rollouts,
            ..Subscriber::default()
        });
    }
    subscribers.retain(|subscriber| !subscriber.workloads.is_empty());
    subscribers
}

/// A ReplicaSet of a Deployment or an Argo Rollout.
struct Revision {
    number: u64,
    created: Timestamp,
    rollout: RolloutStatus,
}

/// By namespace: the latest revision of each workload. A namespace whose list took too long is absent.
type Revisions = BTreeMap<String, Result<Vec<Revision>, String>>;

/// Brings the subscribers' rollouts up to date.
pub async fn update(subscribers: &mut [Subscriber], client: &Client, endpoint: Option<&Endpoint>, now: Timestamp) {
    let workloads = subscribers.iter().flat_map(|subscriber| &subscriber.workloads);
    let namespaces: BTreeSet<String> = workloads.map(|(namespace, _)| namespace.clone()).collect();
    let lists: Vec<_> = namespaces
        .into_iter()
        .map(|namespace| latest_revisions(client, namespace))
        .collect();
    let lists = futures::stream::iter(lists).buffer_unordered(CONCURRENT_LISTS_MAX);
    let revisions: Revisions = lists.take_until(tokio::time::sleep(TIMEOUT)).collect().await;

    let mut due = Vec::new();
    for subscriber in &mut *subscribers {
        subscriber.track_revisions(&revisions, now);
        for rollout in &mut subscriber.rollouts {
            let is_due = rollout
                .checked_at
                .as_ref()
                .is_none_or(|checked| now.duration_since(checked.0) >= CHECK_INTERVAL);
            if is_due && rollout.verdict != RolloutVerdict::Fail {
                due.push((rollout, subscriber.tenant.as_deref(), subscriber.token.as_ref()));
            }
        }
    }
    due.sort_by_key(|(rollout, ..)| rollout.checked_at.clone());
    let mut queries = Vec::new();
    for (rollout, tenant, token) in due.into_iter().take(QUERIES_MAX) {
        let (Some((http, url)), Some(Ok(neighbours))) = (endpoint, revisions.get(&rollout.namespace)) else {
            continue;
        };
        // Kubernetes names and label values need no URL escaping.
        let mut url = format!("{url}/api/compare?new={}&namespace={}", rollout.hash, rollout.namespace);
        // Flagger runs the old version in a Deployment of this name.
        let primary = format!("{}-primary", rollout.workload);
        if neighbours.iter().any(|other| other.rollout.workload == primary) {
            url += &format!("&old={primary}");
        }
        let mut request = http.get(url).timeout(TIMEOUT);
        if let Some(tenant) = tenant {
            request = request.header("x-scope-orgid", tenant);
        }
        if let Some(token) = token {
            request = request.bearer_auth(token.as_str());
        }
        queries.push(check(rollout, request, now));
    }
    futures::future::join_all(queries).await;
    for subscriber in subscribers {
        sort_and_bound(&mut subscriber.rollouts);
    }
}

pub(crate) fn sort_and_bound(rollouts: &mut Vec<RolloutStatus>) {
    rollouts.sort_by_cached_key(|rollout| (rollout.verdict, rollout.namespace.clone(), rollout.workload.clone()));
    rollouts.truncate(ROLLOUTS_MAX);
}

async fn latest_revisions(client: &Client, namespace: String) -> (String, Result<Vec<Revision>, String>) {
    let api = Api::<PartialObjectMeta<ReplicaSet>>::namespaced(client.clone(), &namespace);
    let listed = api.list(&ListParams::default()).await.map(|list| {
        let mut revisions: Vec<Revision> = list.items.iter().filter_map(revision).collect();
        revisions.sort_by(|a, b| (&a.rollout.uid, b.number).cmp(&(&b.rollout.uid, a.number)));
        revisions.dedup_by(|a, b| a.rollout.uid == b.rollout.uid);
        revisions
    });
    (namespace, listed.map_err(|error| crate::refusal::message(&error)))
}

fn revision(set: &PartialObjectMeta<ReplicaSet>) -> Option<Revision> {
    let owner = set
        .owner_references()
        .iter()
        .find(|owner| owner.controller == Some(true))?;
    let (revision, hash) = match owner.kind.as_str() {
        "Deployment" => ("deployment.kubernetes.io/revision", "pod-template-hash"),
        "Rollout" => ("rollout.argoproj.io/revision", "rollouts-pod-template-hash"),
        _ => return None,
    };
    // The API server does not validate an owner's name and uid, and both go into statuses, a URL and labels of metrics.
    let is_plain = |text: &str| {
        text.len() <= 253
            && text
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
    };
    (is_plain(&owner.name) && is_plain(&owner.uid)).then_some(Revision {
        number: set.annotations().get(revision)?.parse().ok()?,
        created: set.creation_timestamp()?.0,
        rollout: RolloutStatus {
            namespace: set.namespace()?,
            kind: owner.kind.clone(),
            workload: owner.name.clone(),
            uid: owner.uid.clone(),
            hash: set.labels().get(hash)?.clone(),
            message: Some("no node has been asked yet".to_owned()),
            ..RolloutStatus::default()
        },
    })
}

impl Subscriber {
    /// Adds new rollouts and drops finished ones. The rollouts of a namespace that could not be listed stay unchanged.
    fn track_revisions(&mut self, revisions: &Revisions, now: Timestamp) {
        let before = std::mem::take(&mut self.rollouts);
        let is_named = |rollout: &RolloutStatus| {
            let mut workloads = self.workloads.iter();
            workloads
                .any(|(namespace, name)| *namespace == rollout.namespace && (name == "*" || *name == rollout.workload))
        };
        let namespaces: BTreeSet<&String> = self.workloads.iter().map(|(namespace, _)| namespace).collect();
        let late = Err("no answer in time".to_owned());
        for namespace in namespaces {
            let latest = match revisions.get(namespace).unwrap_or(&late) {
                Ok(latest) => latest,
                Err(error) => {
                    self.problem = Some(format!("the ReplicaSets of {namespace} cannot be listed: {error}"));
                    self.rollouts
                        .extend(before.iter().filter(|rollout| rollout.namespace == *namespace).cloned());
                    continue;
                }
            };
            // A workload's first revision has nothing to be compared with.
            for revision in latest
                .iter()
                .filter(|revision| revision.number > 1 && is_named(&revision.rollout))
            {
                let known = before.iter().find(|known| known.is_same_rollout(&revision.rollout));
                let rollout = known.unwrap_or(&revision.rollout);
                if rollout.verdict == RolloutVerdict::Fail || now.duration_since(revision.created) < WATCHED_FOR {
                    self.rollouts.push(rollout.clone());
                }
            }
        }
        sort_and_bound(&mut self.rollouts);
    }
}

async fn check(rollout: &mut RolloutStatus, request: reqwest::RequestBuilder, now: Timestamp) {
    let failed = |error| {
        (
            RolloutVerdict::Inconclusive,
            format!("the store gives no verdict: {error:#}"),
        )
    };
    let (verdict, mut message) = verdict(request).await.unwrap_or_else(failed);
    message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
    (rollout.verdict, rollout.message, rollout.checked_at) = (verdict, Some(message), Some(Time(now)));
}

async fn verdict(request: reqwest::RequestBuilder) -> anyhow::Result<(RolloutVerdict, String)> {
    let response = request.send().await.map_err(reqwest::Error::without_url)?;
    let (status, text) = (response.status(), response.text().await?);
    anyhow::ensure!(status.is_success(), "{status}: {text}");
    let body: Value = serde_json::from_str(&text)?;
    let text = |path| body.pointer(path).and_then(Value::as_str).unwrap_or_default();
    let message = text("/result/message").to_owned();
    Ok(match text("/result/verdict") {
        "pass" => (RolloutVerdict::Pass, message),
        "fail" => {
            let (old, new) = (text("/findings/0/traces/old"), text("/findings/0/traces/new"));
            (RolloutVerdict::Fail, format!("{message}; see /?trace={new}&with={old}"))
        }
        _ => (RolloutVerdict::Inconclusive, message),
    })
}
