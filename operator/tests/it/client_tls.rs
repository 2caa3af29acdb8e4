//! TLS between clients and nodes: certificates over the years, and the clients' configuration.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use serde_json::{Value, json};
use vivace_operator::apply::{client_ca, grafana_api};
use vivace_operator::cluster::Cluster;
use vivace_operator::names;
use vivace_operator::objects::client_tls::ClientCa;
use vivace_operator::objects::{DiscoveredKinds, Objects, build};
use vivace_operator::observe::client_tls;
use vivace_operator::observe::state::{ObservedCluster, must_defer_client_tls};
use vivace_operator::plan::access;
use vivace_operator::plan::client_certificates::renewal;
use vivace_operator::token::Token;

use crate::certificates::{Shared, client, part};
use crate::kubernetes::Kubernetes;
use crate::objects::{Input, hash_of, input, validated};
use crate::sim::converged;

const CLUSTER: &str = "# pods=3 served=all sidecar=yes
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata: {name: main, namespace: tracing, uid: u}
spec:
  storage: {type: S3, s3: {bucket: traces}, credentials: {secretRef: {name: s3}}}
  auth: {access: {mode: Required}}
";
const SELF_SIGNED: &str = "  clientTls: {mode: SelfSigned}\n";

/// Whether a client that trusts `bundle` accepts this certificate for `name`.
fn trusts(bundle: &str, presented: &str, name: &str, now: Timestamp) -> bool {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(bundle.as_bytes()) {
        roots.add(certificate.unwrap()).unwrap();
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .unwrap();
    let leaf = CertificateDer::from_pem_slice(presented.as_bytes()).unwrap();
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now.as_second().try_into().unwrap()));
    verifier.verify_server_cert(&leaf, &[], &name, &[], now).is_ok()
}

/// Repeats the operator's runs until there is nothing to do or one of them is killed.
async fn maintain_certificates(
    client: &Client,
    cluster: &Cluster,
    observed: &mut ObservedCluster,
) -> Result<(), Box<dyn Error>> {
    loop {
        *observed.client_tls_secrets = client_tls::read(client, cluster.locator()).await?;
        observed.client_tls = observed.client_tls_secrets.state();
        let Some(step) = renewal(cluster, observed) else {
            return Ok(());
        };
        client_ca::step(client, cluster, &observed.client_tls_secrets, step, observed.now).await?;
    }
}

/// Over seven years, with an operator that is killed now and then, clients that reload the CA every three weeks are
/// never cut off.
#[tokio::test]
async fn clients_keep_trusting_the_nodes() {
    let exposure =
        "{ingress: {enabled: true, host: traces.example.com}, route: {enabled: true, queryHost: routed.example.com}}";
    let text = format!("{CLUSTER}{SELF_SIGNED}  exposure: {exposure}\n");
    let cluster = validated(&input(&text));
    let (_, _, mut observed) = converged();
    let store = Shared::default();
    let client = client(&store).await;
    let (mut trusted, mut first) = (String::new(), String::new());
    for day in (0..7 * 365).step_by(3) {
        store.lock().unwrap().writes_left = if day == 0 { usize::MAX } else { day % 9 / 3 };
        let run = maintain_certificates(&client, &cluster, &mut observed).await;
        assert!(day > 0 || run.is_ok(), "{run:?}");
        let presented = store.lock().unwrap().secrets[&names::client_tls("main")].clone();
        let (certificate, now) = (part(&presented, "tls.crt"), observed.now);
        if day % 21 == 0 {
            trusted = part(&presented, "ca.crt");
        }
        if day == 0 {
            first.clone_from(&trusted);
            for (name, is_good) in [
                ("main-ingest.tracing.svc", true),
                ("main-query.tracing", true),
                ("main", true),
                ("main-node-0.main-peers.tracing.svc", true),
                ("traces.example.com", true),
                ("routed.example.com", true),
                ("main-ingest.elsewhere.svc", false),
            ] {
                assert_eq!(trusts(&first, &certificate, name, now), is_good, "{name}");
            }
        }
        let is_trusted = trusts(&trusted, &certificate, "main-ingest.tracing.svc", now);
        assert!(is_trusted, "day {day}");
        assert!(!trusted.contains("PRIVATE KEY"));
        observed.now += SignedDuration::from_hours(3 * 24);
    }
    assert_ne!(trusted, first, "the CA was never renewed");
    let state = &observed.client_tls;
    assert!(state.has_certificate && state.not_after < state.ca_not_after);
}

/// The desired objects of a cluster whose tokens are published.
fn built(more: &str, ca: Option<&str>) -> (Input, Objects) {
    let mut input = input(&format!("{CLUSTER}{more}"));
    input.given.client_ca = ca.map(|pem| ClientCa((!pem.is_empty()).then(|| pem.to_owned())));
    for name in ["read", "metrics"] {
        let secret_id = format!("tracing/{}", names::cluster_token("main", name));
        input.given.tokens.insert(secret_id, Token::random());
    }
    let objects = build(&validated(&input), &input.given);
    (input, objects)
}

fn foreign<'a>(objects: &'a Objects, kind: &str) -> &'a Value {
    let has_kind = |types: &kube::core::TypeMeta| kind.ends_with(&format!("/{}", types.kind));
    let mut found = objects.foreign.iter();
    let found = found.find(|object| object.types.as_ref().is_some_and(has_kind));
    &found.unwrap().data["spec"]
}

/// Every provisioning method uses https, the token as the basic auth password, and the CA to trust.
#[test]
fn grafana_and_prometheus_use_tls_once_every_node_serves_it() {
    let (_, early) = built(SELF_SIGNED, None);
    assert_eq!(early.datasources[0].url, "http://main-query.tracing.svc:3200");
    let (input, objects) = built(SELF_SIGNED, Some("PEM"));
    let token = input.given.tokens["tracing/trc-main-read"].as_str();

    let source = &foreign(&objects, DiscoveredKinds::GRAFANA_DATASOURCE)["datasource"];
    let by_api = grafana_api::wanted("tracing/main", &objects.datasources[0]);
    let secrets = objects.secrets.iter();
    let mut files = secrets.filter(|secret| secret.metadata.name.as_deref() == Some("tracing-main-datasources"));
    let file = files
        .next()
        .unwrap()
        .data
        .clone()
        .unwrap()
        .into_values()
        .next()
        .unwrap();
    let file: Value = serde_saphyr::from_slice(&file.0).unwrap();
    for source in [source, &by_api, &file["datasources"][0]] {
        assert_eq!(source["url"], "https://main-query.tracing.svc:3200");
        assert_eq!(source["basicAuth"], true);
        assert_eq!(source["jsonData"]["tlsAuthWithCACert"], true);
        assert_eq!(source["jsonData"]["httpHeaderName1"], Value::Null);
        assert_eq!(source["secureJsonData"]["tlsCACert"], "PEM");
    }
    for source in [&by_api, &file["datasources"][0]] {
        assert_eq!(source["secureJsonData"]["basicAuthPassword"], token);
    }

    let scraped = &foreign(&objects, DiscoveredKinds::SERVICE_MONITOR)["endpoints"][0];
    assert_eq!(scraped["scheme"], "https");
    let tls = json!({
        "serverName": "main-query.tracing.svc",
        "ca": {"configMap": {"name": "trc-main-ca", "key": "ca.crt"}},
    });
    assert_eq!(scraped["tlsConfig"], tls);
    assert_eq!(scraped["authorization"]["credentials"]["name"], "trc-main-metrics");

    // A publicly trusted CA is not distributed.
    let (_, known) = built(SELF_SIGNED, Some(""));
    let source = grafana_api::wanted("tracing/main", &known.datasources[0]);
    assert_eq!(source["basicAuth"], true);
    assert_eq!(source["secureJsonData"]["tlsCACert"], Value::Null);
}

/// Grafana's API never returns the stored CA, so a new CA must be detected by its hash in jsonData.
#[test]
fn a_new_ca_is_written_through_grafanas_api() {
    let (_, objects) = built(SELF_SIGNED, Some("PEM"));
    let before = grafana_api::wanted("tracing/main", &objects.datasources[0]);
    let mut found = before.clone();
    found["secureJsonData"] = Value::Null;
    found["secureJsonFields"] = json!({"basicAuthPassword": true, "tlsCACert": true});
    assert!(grafana_api::is_same(&before, &found));
    let mut source = objects.datasources[0].clone();
    source.ca = Some(ClientCa(Some("ANOTHER".to_owned())));
    assert!(!grafana_api::is_same(
        &grafana_api::wanted("tracing/main", &source),
        &found
    ));
}

#[test]
fn nodes_restart_only_if_client_tls_changes() {
    let hash = |more: &str| {
        let input = input(&format!("{CLUSTER}{more}"));
        hash_of(&build(&validated(&input), &input.given).stateful_sets[0])
    };
    assert_eq!(hash(""), hash("  clientTls: {}\n"));
    assert_eq!(hash(""), hash(SELF_SIGNED));
    assert_ne!(hash(""), hash("  clientTls: {mode: Disabled}\n"));
    assert_ne!(
        hash(SELF_SIGNED),
        hash("  clientTls: {mode: SelfSigned, plaintext: Refuse}\n")
    );
    // While client TLS is deferred, the pod template does not change.
    let mut early = input(&format!("{CLUSTER}{SELF_SIGNED}"));
    early.lookups.client_tls_waits = true;
    let objects = build(&validated(&early), &early.given);
    assert_eq!(
        hash("  clientTls: {mode: Disabled}\n"),
        hash_of(&objects.stateful_sets[0])
    );
}

#[test]
fn client_tls_is_deferred_until_there_is_a_certificate() {
    let (_, _, mut observed) = converged();
    assert!(must_defer_client_tls(&observed), "there is no certificate");
    observed.client_tls.has_certificate = true;
    assert!(!must_defer_client_tls(&observed));
    assert_eq!(observed.client_ca(), None, "no pod serves TLS yet");
    observed.pods.values_mut().for_each(|pod| pod.has_client_tls = true);
    assert_eq!(observed.client_ca(), Some(ClientCa(None)));
    // A new cluster starts with client TLS.
    observed.client_tls = Default::default();
    observed.pods.clear();
    assert!(!must_defer_client_tls(&observed));
}

/// Nodes mount the client CA only once its ConfigMap is valid, and start without it until then.
#[tokio::test]
async fn a_missing_client_ca_blocks_no_pod() {
    let kubernetes = Kubernetes::new().await;
    let name = |map: &str| {
        let client_tls = json!({"mode": "SelfSigned", "clientCaRef": {"name": map}});
        let cluster = json!({
            "apiVersion": "tracing.vivace.dev/v1alpha1",
            "kind": "TracingCluster",
            "spec": {"size": "demo", "storage": {"type": "Filesystem"}, "clientTls": client_tls},
        });
        kubernetes.put("tracing.vivace.dev/v1alpha1/a/tracingclusters/main", cluster);
    };
    let found = || {
        let set = kubernetes.get("apps/v1/a/statefulsets/main-node").unwrap();
        let mut volumes = set["spec"]["template"]["spec"]["volumes"].as_array().unwrap().iter();
        let mounted = volumes.find(|volume| volume["name"] == "client-ca");
        let mounted = mounted.map(|volume| volume["configMap"]["name"].as_str().unwrap().to_owned());
        (mounted, kubernetes.condition("a", "main", "ClientTlsReady").1)
    };
    let clients = Some("clients".to_owned());
    name("clients");
    kubernetes.put("v1/a/configmaps/clients", json!({"data": {"ca.crt": "not yet"}}));
    kubernetes.runs("a", "main", 8).await;
    assert_eq!(found(), (None, "ConfigMapNotFound".to_owned()));

    let secret = kubernetes.get("v1/a/secrets/main-client-ca").unwrap();
    let secret: Secret = serde_json::from_value(secret).unwrap();
    let map = json!({"data": {"ca.crt": part(&secret, "ca.crt")}});
    kubernetes.put("v1/a/configmaps/clients", map);
    kubernetes.runs("a", "main", 3).await;
    assert_eq!(found(), (clients.clone(), "Offered".to_owned()));

    // Nodes keep the client CAs that they already have.
    name("others");
    kubernetes.runs("a", "main", 3).await;
    assert_eq!(found(), (clients.clone(), "ConfigMapNotFound".to_owned()));
    name("clients");
    kubernetes.delete("v1/a/configmaps/clients");
    kubernetes.runs("a", "main", 3).await;
    assert_eq!(found(), (clients, "ConfigMapNotFound".to_owned()));
}

/// A certificate grant gets no token, and the settings stay valid even while nodes request no client certificates.
#[test]
fn gateways_authenticate_with_client_certificates() {
    let auth = "{mode: Header, access: {mode: Required, issuers: [{name: sso, issuer: 'https://sso.example', audiences: [vivace], \
                caConfigMapRef: {name: sso}}], grants: [{name: gateway, tenants: ['*'], roles: [Write], certificate: {dns: a.example}}, \
                {name: people, tenantsFrom: claim.teams, roles: [Read], jwt: {issuer: sso}}]}}";
    let text = CLUSTER.replace("{access: {mode: Required}}", auth);
    let mut input = input(&format!(
        "{text}  clientTls: {{mode: SelfSigned, clientCaRef: {{name: clients}}}}\n"
    ));
    let (_, _, observed) = converged();
    for is_requested in [true, false] {
        if !is_requested {
            let authorities = input.cluster.spec.client_tls.client_ca_ref.clone();
            input.lookups.missing_authorities.extend(authorities);
        }
        let cluster = validated(&input);
        let plan = access::plan(&cluster, &observed, &mut Token::random);
        let policy = plan.settings;
        cluster.check_access(&policy).unwrap();
        let grant = |name: &str| policy.grants.iter().find(|grant| grant.name == name);
        let gateway = grant("tracing/trc-main-gateway");
        assert_eq!(gateway.is_some(), is_requested);
        assert!(gateway.is_none_or(|grant| grant.certificate.is_some() && grant.token_sha256.is_empty()));
        assert_eq!(plan.state.jwt.grants.contains_key("gateway"), !is_requested);
        let people = grant("tracing/trc-main-people").unwrap();
        assert_eq!(people.tenants_from.as_deref(), Some("claim.teams"));
        // The mount path in the golden file.
        let file = policy.issuers["sso"].ca_file.as_ref().unwrap();
        assert_eq!(file.to_str(), Some("/etc/vivace/issuer-ca/sso.crt"));
    }
}
