//! `kubectl tracing demo`: sends a web shop's traces with an incident, from a Job that runs `vivace load`.
//!
//! The Job takes its image and placement from a node's pod, so it runs wherever the nodes do and needs no other image.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use crds::{ConditionType, TracingCluster};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::api::{ListParams, LogParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use super::session::Session;
use super::target::{Encryption, QueryAccess, Target};
use crate::ledger::WRITE;
use crate::names;
use crate::objects::client_tls::CA_KEY;
use crate::objects::token;

const POLL: Duration = Duration::from_secs(1);
/// For a first start, with a volume to provision and an image to pull.
const READY_TIMEOUT: Duration = Duration::from_secs(600);
/// Kubernetes fails the Job after this time, also if its pod never starts.
const JOB_SECONDS_MAX: u32 = 300;

impl Session {
    pub async fn demo(&self, name: &str, incident: &str) -> anyhow::Result<String> {
        let (target, _) = self.target(name).await?;
        let clusters = Api::namespaced(self.client.clone(), &target.namespace);
        wait_until_ready(&clusters, &target.cluster).await?;
        // A cluster that was starting had no certificate authority yet.
        let (target, access) = self.target(name).await?;
        let report = run(self.client.clone(), &target, &access, incident).await?;
        Ok(format!(
            "{report}kubectl tracing open {name} -n {} shows them\n",
            self.namespace
        ))
    }
}

/// Waits for the cluster, runs the Job, and returns the sender's report.
async fn run(client: Client, target: &Target, access: &QueryAccess, incident: &str) -> anyhow::Result<String> {
    let nodes = Api::<Pod>::namespaced(client.clone(), &target.namespace);
    let nodes = nodes
        .list(
            &ListParams::default()
                .labels(&names::nodes_selector(&target.cluster))
                .limit(1),
        )
        .await?;
    let node = nodes.items.into_iter().find_map(|pod| pod.spec);
    let job = serde_json::from_value(job(target, access, &node.context("the cluster has no pod")?, incident))?;
    let (namespace, _) = target.secret(WRITE);
    let jobs = Api::<Job>::namespaced(client.clone(), namespace);
    let name = jobs.create(&PostParams::default(), &job).await?.name_any();
    eprintln!("Job {name} sends a quarter of an hour of a web shop's traces, with the incident {incident}");
    let end = loop {
        let conditions = jobs.get(&name).await?.status.and_then(|status| status.conditions);
        let mut held = conditions
            .into_iter()
            .flatten()
            .filter(|condition| condition.status == "True");
        match held.find(|condition| ["Complete", "Failed"].contains(&condition.type_.as_str())) {
            Some(end) => break end,
            None => tokio::time::sleep(POLL).await,
        }
    };
    let pods = Api::<Pod>::namespaced(client, namespace);
    let mut report = String::new();
    for pod in pods
        .list(&ListParams::default().labels(&format!("job-name={name}")))
        .await?
    {
        report += &pods
            .logs(&pod.name_any(), &LogParams::default())
            .await
            .unwrap_or_default();
    }
    let reason = end.message.unwrap_or_default();
    ensure!(
        end.type_ == "Complete",
        "{report}{reason}: kubectl describe job {name} -n {namespace}"
    );
    Ok(report)
}

/// Waits until a cluster is ready, and prints the reason whenever it changes.
async fn wait_until_ready(clusters: &Api<TracingCluster>, name: &str) -> anyhow::Result<()> {
    let (began, mut printed) = (Instant::now(), String::new());
    loop {
        let conditions = clusters.get(name).await?.status.unwrap_or_default().conditions;
        let reason = match conditions
            .into_iter()
            .find(|condition| condition.type_ == ConditionType::Ready.as_str())
        {
            Some(ready) if ready.status == "True" => return Ok(()),
            Some(ready) => ready.message,
            None => "the operator has not seen it yet; do its pods run?".to_owned(),
        };
        if began.elapsed() > READY_TIMEOUT {
            bail!("{name} is not ready: {reason}");
        }
        if reason != printed {
            eprintln!("waiting for {name}: {reason}");
            printed = reason;
        }
        tokio::time::sleep(POLL).await;
    }
}

fn job(target: &Target, access: &QueryAccess, node: &PodSpec, incident: &str) -> Value {
    let endpoint = format!("{}://{}:{}", target.scheme(), target.hosts.ingest, target.otlp_http);
    let mut args = vec![
        "load".to_owned(),
        "--protocol=http".to_owned(),
        format!("--endpoint={endpoint}"),
        format!("--incident={incident}"),
    ];
    args.extend(access.tenant_id.iter().map(|tenant| format!("--tenant={tenant}")));
    let mut sources = Vec::new();
    if !access.is_open {
        sources
            .push(json!({"secret": {"name": target.secret(WRITE).1, "items": [{"key": token::KEY, "path": "token"}]}}));
        args.push("--token-file=/access/token".to_owned());
    }
    match target.encryption {
        Encryption::None => {}
        Encryption::Known => args.push("--ca-file=/etc/ssl/certs/ca-certificates.crt".to_owned()),
        Encryption::Own => {
            sources.push(json!({"configMap": {"name": target.authority()}}));
            args.push(format!("--ca-file=/access/{CA_KEY}"));
        }
    }
    let container = node
        .containers
        .iter()
        .find(|container| container.name == names::CONTAINER);
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"generateName": "tracing-demo-"},
        "spec": {
            "backoffLimit": 0,
            "activeDeadlineSeconds": JOB_SECONDS_MAX,
            "ttlSecondsAfterFinished": 600,
            "template": {"spec": {
                "restartPolicy": "Never",
                "automountServiceAccountToken": false,
                "enableServiceLinks": false,
                "imagePullSecrets": node.image_pull_secrets,
                "nodeSelector": node.node_selector,
                "tolerations": node.tolerations,
                "affinity": {"nodeAffinity": node.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref())},
                "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
                "volumes": [{"name": "access", "projected": {"sources": sources}}],
                "containers": [{
                    "name": "load",
                    "image": container.map(|container| &container.image),
                    "imagePullPolicy": container.map(|container| &container.image_pull_policy),
                    "securityContext": container.map(|container| &container.security_context),
                    "args": args,
                    "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "512Mi"}},
                    "volumeMounts": [{"name": "access", "mountPath": "/access", "readOnly": true}],
                }],
            }},
        },
    })
}

#[cfg(test)]
mod tests {
    use crds::cluster::client_tls::ClientTlsMode;

    use super::*;
    use crate::objects::client_tls::Hosts;

    #[test]
    fn the_job_has_the_nodes_image_and_the_tenants_token_and_authority() {
        let target = Target {
            cluster: "main".to_owned(),
            namespace: "tracing".to_owned(),
            hosts: Hosts::of("main", "tracing", ClientTlsMode::SelfSigned),
            otlp_http: 4318,
            encryption: Encryption::Own,
            tenant: Some(("team".to_owned(), "shop".to_owned())),
        };
        let access = QueryAccess {
            exposed_url: None,
            kube: Default::default(),
            tenant_id: Some("shop-1".to_owned()),
            authority: None,
            is_open: false,
            client_tls: None,
        };
        let node = serde_json::from_value(json!({"containers": [{"name": "node", "image": "vivace:9"}]})).unwrap();
        let job: Job = serde_json::from_value(job(&target, &access, &node, "payment=slow-pod")).unwrap();
        let pod = serde_json::to_value(job.spec.unwrap().template.spec).unwrap();
        assert_eq!(pod["containers"][0]["image"], "vivace:9");
        let args = pod["containers"][0]["args"].to_string();
        for flag in [
            "=https://main-ingest.tracing.svc:4318",
            "--tenant=shop-1",
            "/access/token",
            "/access/ca.crt",
        ] {
            assert!(args.contains(flag), "{flag}: {args}");
        }
        let sources = &pod["volumes"][0]["projected"]["sources"];
        assert_eq!(sources[0]["secret"]["name"], "trt-shop-write");
        assert_eq!(sources[1]["configMap"]["name"], "trt-shop-ca");
    }
}
