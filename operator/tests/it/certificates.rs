//! CA rotation with nodes that reload their Secret late and an operator that is killed after any write: all nodes trust
//! each other throughout.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use kube::{Client, ResourceExt as _};
use serde_json::json;
use vivace_operator::admin::trust_hash;
use vivace_operator::api;
use vivace_operator::apply::ca;
use vivace_operator::cluster::Cluster;
use vivace_operator::names;
use vivace_operator::observe::certificates::{self, CertificateState};
use vivace_operator::plan::{PlannedAction, certificates as certificates_plan, decide};

use crate::sim::converged;

/// A fake API server that stores the Secrets of one namespace.
#[derive(Debug, Default)]
pub(crate) struct SecretStore {
    pub(crate) secrets: BTreeMap<String, Secret>,
    pub(crate) version: u64,
    /// The number of writes left before the operator is killed.
    pub(crate) writes_left: usize,
}

impl SecretStore {
    fn respond(&mut self, method: &Method, name: &str, body: &str) -> (StatusCode, String) {
        let refusal = |code: StatusCode| {
            let status = json!({"kind": "Status", "status": "Failure", "reason": "NotFound", "message": name, "code": code.as_u16()});
            (code, status.to_string())
        };
        if method == Method::GET {
            return match self.secrets.get(name) {
                Some(secret) => (StatusCode::OK, serde_json::to_string(secret).unwrap()),
                None => refusal(StatusCode::NOT_FOUND),
            };
        }
        if self.writes_left == 0 {
            return refusal(StatusCode::SERVICE_UNAVAILABLE);
        }
        let mut secret: Secret = serde_json::from_str(body).unwrap();
        let stored = self.secrets.get(&secret.name_any());
        if stored.and_then(|stored| stored.resource_version()) != secret.resource_version() {
            return refusal(StatusCode::CONFLICT);
        }
        self.writes_left -= 1;
        self.version += 1;
        secret.metadata.resource_version = Some(self.version.to_string());
        let response = serde_json::to_string(&secret).unwrap();
        self.secrets.insert(secret.name_any(), secret);
        (StatusCode::OK, response)
    }
}

pub(crate) type Shared = Arc<Mutex<SecretStore>>;

pub(crate) async fn client(store: &Shared) -> Client {
    let respond = async |State(store): State<Shared>, method: Method, uri: Uri, body: String| {
        let name = uri.path().rsplit('/').next().unwrap_or_default();
        store.lock().unwrap().respond(&method, name, &body)
    };
    let server = Router::new().fallback(respond).with_state(store.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, server).into_future());
    api::client(kube::Config::new(url.parse().unwrap())).unwrap()
}

pub(crate) fn part(secret: &Secret, key: &str) -> String {
    String::from_utf8(secret.data.as_ref().unwrap()[key].0.clone()).unwrap()
}

/// Whether a node with the Secret `one` trusts a node with `other`.
pub(crate) fn trusts(one: &Secret, other: &Secret) -> bool {
    const END: &str = "-----END CERTIFICATE-----\n";
    let signed_by = &other.annotations()["tracing.vivace.dev/signed-by"];
    let bundle = part(one, "ca.crt");
    bundle.split_inclusive(END).any(|pem| trust_hash(pem) == *signed_by)
}

/// Creates missing certificates, as a reconciliation does first.
async fn maintain_certificates(
    client: &Client,
    cluster: &Cluster,
    now: Timestamp,
) -> Result<CertificateState, Box<dyn Error>> {
    let secrets = certificates::read(client, cluster.locator()).await?;
    let renewal = certificates_plan::renewal(cluster, &secrets, now);
    let secrets = ca::maintain(client, cluster, &secrets, renewal, now).await?;
    Ok(secrets.state(cluster, now))
}

/// Rotates the CA, killing the operator after the given number of writes; returns the number of writes.
async fn rotate(kill_after: usize, is_deleted: bool) -> usize {
    let (mut cluster, hashes, mut observed) = converged();
    // One pod stays unscheduled throughout, and must not block the rotation.
    cluster.replicas += 1;
    *observed.saved.groups.values_mut().next().unwrap() += 1;
    let store = Shared::default();
    let client = client(&store).await;
    let current_secret = |store: &Shared| store.lock().unwrap().secrets[&names::peer_tls("main")].clone();
    store.lock().unwrap().writes_left = usize::MAX;
    maintain_certificates(&client, &cluster, observed.now).await.unwrap();
    let old = current_secret(&store);
    let mut nodes: BTreeMap<String, Secret> = observed.nodes.keys().map(|pod| (pod.clone(), old.clone())).collect();

    let began = store.lock().unwrap().version;
    store.lock().unwrap().writes_left = kill_after;
    if is_deleted {
        store.lock().unwrap().secrets.remove(&names::ca("main"));
    } else {
        cluster.annotations.insert(names::RENEW_CA.to_owned(), "now".to_owned());
    }
    for _ in 0..60 {
        observed.now += SignedDuration::from_secs(5);
        for (pod, secret) in &nodes {
            let node = observed.nodes.get_mut(pod).unwrap();
            node.trust = Some(trust_hash(&part(secret, "ca.crt")));
            node.certificate = Some(trust_hash(&part(secret, "tls.crt")));
        }
        let run = async {
            observed.certificates = maintain_certificates(&client, &cluster, observed.now).await?;
            let decision = decide(&cluster, &observed, &hashes);
            observed.saved = decision.saved;
            match decision.action {
                Some(PlannedAction::Certificates(step)) => ca::step(&client, &cluster, step, observed.now).await?,
                Some(other) => panic!("{other:?}"),
                // While the operator waits, one more node loads the current Secret.
                None => {
                    let next = current_secret(&store);
                    if let Some(late) = nodes.values_mut().find(|secret| **secret != next) {
                        *late = next;
                    }
                }
            }
            Ok::<(), Box<dyn Error>>(())
        };
        if run.await.is_err() {
            store.lock().unwrap().writes_left = usize::MAX;
        }
        // A pod that starts now gets the current Secret.
        let all: Vec<Secret> = nodes.values().cloned().chain([current_secret(&store)]).collect();
        for one in &all {
            let untrusted = all.iter().find(|other| !trusts(one, other));
            assert!(
                untrusted.is_none(),
                "killed after {kill_after}: nodes do not trust each other"
            );
        }
    }
    let last = current_secret(&store);
    assert!(
        nodes.values().all(|secret| *secret == last),
        "killed after {kill_after}"
    );
    assert!(
        !trusts(&last, &old),
        "killed after {kill_after}: the old CA is still trusted"
    );
    usize::try_from(store.lock().unwrap().version - began).unwrap()
}

#[tokio::test]
async fn nodes_trust_each_other_whenever_the_operator_is_killed() {
    for is_deleted in [false, true] {
        let writes = Box::pin(rotate(usize::MAX, is_deleted)).await;
        assert!(writes >= 4, "{writes}");
        for kill_after in 0..writes {
            Box::pin(rotate(kill_after, is_deleted)).await;
        }
    }
}
