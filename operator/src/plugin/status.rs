//! `kubectl tracing status`, `ring` and `tenants`: renders statuses as tables.

use crds::cluster::status::TracingClusterStatus;
use crds::{ConditionType, TracingCluster, TracingTenant};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use serde_json::json;

use super::session::Session;
use crate::observe::lookup::tenants_of;

impl Session {
    pub async fn status(&self, cluster: &str) -> anyhow::Result<String> {
        let cluster = self.get(cluster).await?;
        self.render(&cluster.status, || status(&cluster))
    }

    pub async fn ring(&self, cluster: &str) -> anyhow::Result<String> {
        let cluster = self.get(cluster).await?;
        let status = cluster.status.clone().unwrap_or_default();
        let value = json!({"members": status.members, "raft": status.raft, "ring": status.ring});
        self.render(&value, || ring(&cluster))
    }

    pub async fn tenants(&self, cluster: &str) -> anyhow::Result<String> {
        let found = tenants_of(&self.client, cluster, &self.namespace).await?;
        self.render(&found, || tenants(&found))
    }
}

/// Aligns rows in columns; the first row is the header.
fn table<const N: usize>(rows: &[[String; N]]) -> String {
    ::usage::text::columns(rows, N)
}

fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Renders a cluster's status, problems first.
fn status(cluster: &TracingCluster) -> String {
    let status = cluster.status.clone().unwrap_or_default();
    let name = format!("{}/{}", cluster.namespace().unwrap_or_default(), cluster.name_any());
    let fact = |label: &str, value: String| [label.to_owned(), value];
    let mut facts = vec![
        fact("Cluster", name),
        fact("Status", or_dash(status.phase.as_ref())),
        fact(
            "Nodes",
            format!("{} of {} ready", status.ready_replicas, status.replicas),
        ),
    ];
    if let Some(pool) = &status.scanners {
        let (ready, desired, reason) = (
            pool.ready_replicas,
            pool.desired_replicas,
            or_dash(pool.reason.as_ref()),
        );
        facts.push(fact("Scanners", format!("{ready} of {desired} ready; {reason}")));
    }
    facts.push(fact("Version", or_dash(status.version.as_ref())));
    facts.push(fact("Id", or_dash(status.cluster_id.as_ref())));
    if let Some(operation) = &status.operation {
        let mut text = format!(
            "{:?} of {}: {}",
            operation.kind,
            or_dash(operation.target.clone()),
            or_dash(operation.step.clone())
        );
        if let Some(trouble) = &operation.trouble {
            text.push_str(&format!(", which failed: {trouble}"));
        }
        facts.push(fact("Operation", text));
    }
    if let Some(endpoints) = &status.endpoints {
        facts.push(fact("Spans", or_dash(endpoints.otlp_grpc.clone())));
        facts.push(fact("Queries", or_dash(endpoints.query.clone())));
    }
    let mut conditions = status.conditions.clone();
    let is_problem = |condition: &Condition| {
        (condition.status == "True") == ConditionType::of(condition).is_some_and(ConditionType::is_abnormal_when_true)
    };
    conditions.sort_by_key(|condition| !is_problem(condition));
    let header = ["CONDITION", "STATUS", "REASON", "MESSAGE"];
    let mut rows = vec![header.map(str::to_owned)];
    for condition in conditions {
        rows.push([condition.type_, condition.status, condition.reason, condition.message]);
    }
    format!(
        "{}\n{}\n{}{}",
        table(&facts),
        table(&rows),
        ring(cluster),
        links(&status)
    )
}

/// The links between traces, logs and metrics in each Grafana.
fn links(status: &TracingClusterStatus) -> String {
    if status.links.is_empty() {
        return String::new();
    }
    let mut rows = vec![["LINK", "GRAFANA", "STATE", "MESSAGE"].map(str::to_owned)];
    let links = status.links.iter().cloned();
    rows.extend(links.map(|link| [link.name, link.target, link.state, link.message]));
    format!("\n{}", table(&rows))
}

/// The nodes and their shards.
fn ring(cluster: &TracingCluster) -> String {
    let status = cluster.status.clone().unwrap_or_default();
    let leader = status.raft.as_ref().and_then(|raft| raft.leader.clone());
    let unseen_since = status.raft.as_ref().and_then(|raft| raft.unseen_since.clone());
    let header = [
        "NODE", "ZONE", "STATE", "ROLE", "READY", "VERSION", "SHARDS", "LAG", "LOG",
    ];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(status.members.into_iter().map(|member| {
        let role = if Some(&member.pod) == leader.as_ref() {
            "Leader".to_owned()
        } else {
            format!("{:?}", member.role)
        };
        [
            member.pod,
            or_dash(member.zone),
            format!("{:?}", member.state),
            role,
            member.ready.to_string(),
            or_dash(member.version),
            or_dash(member.shards),
            or_dash(member.lag),
            or_dash(member.wal_bytes.map(|bytes| format!("{} MiB", bytes >> 20))),
        ]
    }));
    let mut text = table(&rows);
    if let Some(ring) = status.ring {
        text.push_str(&format!(
            "\n{} shards: {} healthy, {} lack a copy, {} lack a majority, {} moving\n",
            ring.shards, ring.healthy, ring.under_replicated, ring.unavailable, ring.moving
        ));
    }
    if let Some(since) = unseen_since {
        text.push_str(&format!(
            "\nNo leader has been seen since {}: this is the state at that time\n",
            since.0
        ));
    }
    text
}

/// The tenants of a cluster.
fn tenants(tenants: &[TracingTenant]) -> String {
    let header = [
        "NAMESPACE",
        "NAME",
        "TENANT",
        "RETENTION",
        "INGEST",
        "NODES",
        "READY",
        "WHY",
    ];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(tenants.iter().map(|tenant| {
        let status = tenant.status.clone().unwrap_or_default();
        let ready = ConditionType::Ready.find(&status.conditions);
        let effective = status.effective.unwrap_or_default();
        [
            tenant.namespace().unwrap_or_default(),
            tenant.name_any(),
            or_dash(status.tenant_id),
            effective.retention,
            effective.ingest_bytes_per_second,
            or_dash(status.applied_on),
            or_dash(ready.map(|ready| ready.status.clone())),
            or_dash(ready.map(|ready| ready.reason.clone())),
        ]
    }));
    table(&rows)
}

#[cfg(test)]
mod tests {
    //! Tests of the rendered tables.

    use super::*;

    fn cluster() -> TracingCluster {
        let text = "{apiVersion: x, kind: y, metadata: {name: main, namespace: tracing}, spec: {size: demo, storage: {type: S3, s3: \
                    {bucket: secret-name}, credentials: {mode: NodeIdentity}}}, status: {phase: Running, members: [{pod: \
                    main-node-0, state: Active, ready: true}], conditions: [{type: Available, status: 'True', reason: Serving, \
                    message: x, lastTransitionTime: '2026-11-22T00:00:00Z'}, {type: Ready, status: 'False', reason: Progressing, \
                    message: why, lastTransitionTime: '2026-11-22T00:00:00Z'}]}}";
        crate::test_yaml::parse(text)
    }

    #[test]
    fn problems_come_first_and_columns_are_aligned() {
        let text = status(&cluster());
        let (ready, available) = (text.find("Ready  ").unwrap(), text.find("Available").unwrap());
        assert!(ready < available, "{text}");
        assert!(text.contains("main-node-0  -     Active"), "{text}");
    }

    #[test]
    fn a_stale_ring_view_is_marked() {
        let mut cluster = cluster();
        assert!(!ring(&cluster).contains("since"));
        let since = "2026-11-22T10:00:00Z";
        let raft = serde_json::from_value(serde_json::json!({"unseenSince": since})).unwrap();
        cluster.status.as_mut().unwrap().raft = raft;
        assert!(ring(&cluster).contains(since), "{}", ring(&cluster));
    }

    #[test]
    fn only_a_cluster_with_scanners_has_their_row() {
        let mut cluster = cluster();
        assert!(!status(&cluster).contains("Scanners"));
        let pool = serde_json::json!({"desiredReplicas": 3, "readyReplicas": 2, "reason": "why"});
        cluster.status.as_mut().unwrap().scanners = serde_json::from_value(pool).unwrap();
        let text = status(&cluster);
        assert!(text.contains("Scanners  2 of 3 ready; why"), "{text}");
    }

    #[test]
    fn each_link_has_a_row() {
        let mut cluster = cluster();
        assert!(!status(&cluster).contains("LINK"));
        let link = serde_json::json!({"target": "sidecar", "name": "logs", "state": "Unknown", "message": "why"});
        cluster.status.as_mut().unwrap().links = vec![serde_json::from_value(link).unwrap()];
        let text = status(&cluster);
        assert!(text.contains("logs  sidecar  Unknown  why"), "{text}");
    }
}
