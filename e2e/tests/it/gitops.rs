//! The disaster recovery drill: the folder of docs/kubernetes/gitops.md runs under a counted load, its Kubernetes is destroyed,
//! and the same folder is applied to a new one. Clients keep their tokens and their CA.

mod deleted_namespace;
mod flux;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use vivace_e2e::client::with_query;
use vivace_e2e::kube::condition;
use vivace_e2e::kube::local_cluster::LocalCluster;
use vivace_e2e::process::{Scratch, vivace_bin};
use vivace_e2e::s3::{ACCESS_KEY, S3Server, SECRET_KEY};
use vivace_e2e::strict;

use crate::real_node::{start, start_s3};
use crate::scenarios::machines::kubectl;
use crate::tidy::workspace;

const CLUSTER: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/tracing/tracingclusters/main";
const HOST: &str = "main-query.tracing.svc";
const WRITE_TOKEN: &str = "write-0f9c2e71b84d5a36c7e1f02b9d48a653";
const READ_TOKEN: &str = "read-7b31d9e04c6fa2855e90c1d7b3f4a628";
const TIMEOUT: Duration = Duration::from_secs(420);
/// One trace is sent each second, for longer than the nodes wait with a flush.
const TRACES: u32 = 180;
const SPANS: usize = 10;
const IMPORTED: u32 = 1_000;

fn page(name: &str) -> String {
    std::fs::read_to_string(workspace().join("docs/kubernetes").join(name)).unwrap()
}

#[test]
fn the_page_shows_the_folder() {
    for file in ["gitops/cluster.yaml", "gitops/tenant.yaml"] {
        assert!(page("gitops.md").contains(&page(file)), "{file}");
    }
}

/// The folder with its Secrets filled in, the test's bucket and small nodes; and the CA.
fn folder(scratch: &Scratch, s3: &S3Server) -> (PathBuf, String) {
    let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let (folder, ca) = (scratch.dir("folder").unwrap(), params.self_signed(&key).unwrap().pem());
    let values = [
        ("KEY_ID", json!(ACCESS_KEY)),
        ("KEY_SECRET", json!(SECRET_KEY)),
        ("HASH_KEY", json!("5d2a8f41c09e7b63a1f4d8e2906cb375")),
        ("CA_KEY", json!(key.serialize_pem())),
        ("CA_CRT", json!(ca)),
        ("WRITE_TOKEN", json!(WRITE_TOKEN)),
        ("READ_TOKEN", json!(READ_TOKEN)),
        (
            "{bucket: traces}",
            json!({"bucket": s3.bucket(), "endpoint": s3.endpoint()}),
        ),
    ];
    for file in std::fs::read_dir(workspace().join("docs/kubernetes/gitops"))
        .unwrap()
        .flatten()
    {
        let text = std::fs::read_to_string(file.path()).unwrap();
        let text = text.replace(
            "size: small",
            "resources: {requests: {cpu: 50m}, limits: {memory: 768Mi}}",
        );
        let text = values
            .iter()
            .fold(text, |text, (from, to)| text.replace(from, &to.to_string()));
        std::fs::write(folder.join(file.file_name()), text).unwrap();
    }
    (folder, ca)
}

fn trace(number: u32, age: Duration) -> Value {
    let at = (jiff::Timestamp::now() - age).as_nanosecond().to_string();
    let spans = (1..=SPANS).map(|span| {
        json!({
            "traceId": format!("{number:032x}"),
            "spanId": format!("{span:016x}"),
            "name": "checkout",
            "startTimeUnixNano": at,
            "endTimeUnixNano": at,
            "attributes": [{"key": "user.email", "value": {"stringValue": format!("{number}@example.com")}}],
        })
    });
    json!({"resourceSpans": [{"scopeSpans": [{"spans": Vec::from_iter(spans)}]}]})
}

/// A tenant's client of the Service `main`.
#[derive(Clone)]
struct Client {
    http: reqwest::Client,
    address: String,
    write_token: &'static str,
    read_token: &'static str,
}

impl Client {
    async fn send(&self, number: u32) -> anyhow::Result<bool> {
        let request = self
            .http
            .post(format!("https://{HOST}:4318/v1/traces"))
            .bearer_auth(self.write_token);
        strict::send(request.json(&trace(number, Duration::ZERO)))
            .await?
            .error_for_status()?;
        Ok(true)
    }

    async fn get(&self, path: &str) -> anyhow::Result<String> {
        let request = self
            .http
            .get(format!("https://{HOST}:3200{path}"))
            .bearer_auth(self.read_token);
        let text = strict::send(request).await?.error_for_status()?.text().await?;
        ensure!(!text.contains("PARTIAL") && !text.contains("@example.com"), "{text}");
        Ok(text)
    }

    async fn spans(&self, number: u32) -> anyhow::Result<usize> {
        Ok(self
            .get(&format!("/api/v2/traces/{number:032x}"))
            .await?
            .matches("checkout")
            .count())
    }
}

async fn wait(kubernetes: &LocalCluster, what: &str, holds: impl AsyncFnMut() -> anyhow::Result<bool>) {
    if let Err(error) = kubernetes.kube.until(TIMEOUT, what, holds).await {
        let cluster = kubernetes.kube.get(CLUSTER).await.unwrap().unwrap();
        panic!(
            "{error:#}: {:#}\n{}",
            cluster["status"],
            kubernetes.logs("tracing", "main-node-0")
        );
    }
}

async fn apply(kubernetes: &LocalCluster, folder: &Path, ca: &str) -> Client {
    kubectl(
        kubernetes,
        &format!("apply --server-side --force-conflicts -f {}", folder.display()),
    )
    .await;
    connect(kubernetes, ca).await
}

async fn connect(kubernetes: &LocalCluster, ca: &str) -> Client {
    let mut address = String::new();
    wait(kubernetes, "the Service", async || {
        let service = kubernetes
            .kube
            .get("/api/v1/namespaces/tracing/services/main")
            .await?
            .unwrap_or_default();
        address = service["spec"]["clusterIP"].as_str().context("no address")?.to_owned();
        Ok(true)
    })
    .await;
    let http = reqwest::Client::builder()
        .tls_certs_only([reqwest::Certificate::from_pem(ca.as_bytes()).unwrap()])
        .resolve(HOST, SocketAddr::new(address.parse().unwrap(), 0))
        .connect_timeout(Duration::from_secs(2))
        .no_proxy();
    Client {
        http: http.build().unwrap(),
        address,
        write_token: WRITE_TOKEN,
        read_token: READ_TOKEN,
    }
}

async fn wait_until_ready(kubernetes: &LocalCluster) {
    wait(kubernetes, "a cluster that is ready", async || {
        let cluster = kubernetes.kube.get(CLUSTER).await?.unwrap_or_default();
        let kinds = ["Ready", "TenantsSynced", "AccessProtected", "Recoverable"];
        Ok(kinds.iter().all(|kind| condition(&cluster, kind).0 == "True"))
    })
    .await;
}

/// Imports a trace that only the tenant's own retention keeps.
async fn import(scratch: &Scratch, client: &Client) {
    let [file, token] = ["old.json", "token"].map(|name| scratch.path().join(name));
    std::fs::write(&file, trace(IMPORTED, Duration::from_secs(30 * 24 * 3_600)).to_string()).unwrap();
    std::fs::write(&token, WRITE_TOKEN).unwrap();
    let mut command = tokio::process::Command::new(vivace_bin().unwrap());
    command.args([
        "import",
        "file",
        "--to-tenant",
        "shop",
        "--to",
        &format!("http://{}:4318", client.address),
    ]);
    let output = command
        .arg("--from")
        .arg(file)
        .arg("--token-file")
        .arg(token)
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, Kubernetes and kubectl"]
async fn the_folder_and_the_bucket_bring_everything_back() {
    let [first, second] = ["gitops-lost", "gitops-new"].map(|name| Scratch::new(name).unwrap());
    let kubernetes = start(&first, &['a']).await;
    let s3 = start_s3().await;
    let (folder, ca) = folder(&second, &s3);
    let client = apply(&kubernetes, &folder, &ca).await;
    wait_until_ready(&kubernetes).await;
    import(&first, &client).await;
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    for number in 1..=TRACES {
        seconds.tick().await;
        wait(&kubernetes, "an acknowledgement", async || client.send(number).await).await;
    }
    kubernetes.stop().await.unwrap();
    drop(first);

    let kubernetes = start(&second, &['a']).await;
    let began = Instant::now();
    let client = apply(&kubernetes, &folder, &ca).await;
    wait(&kubernetes, "the imported trace", async || {
        Ok(client.spans(IMPORTED).await? == SPANS)
    })
    .await;
    let answered = began.elapsed().as_secs();
    wait_until_ready(&kubernetes).await;
    let (ready, mut lost) = (began.elapsed().as_secs(), Vec::new());
    for number in 1..=TRACES {
        match client.spans(number).await.unwrap() {
            0 => lost.push(number),
            spans => assert_eq!(spans, SPANS, "trace {number}"),
        }
    }
    println!(
        "first answer after {answered} s, ready after {ready} s; {} of {TRACES} seconds of spans lost: {lost:?}",
        lost.len()
    );
    client.send(TRACES + 1).await.unwrap();
    for number in [1, TRACES + 1] {
        let query = format!("{{ span.user.email = \"{number}@example.com\" }}");
        let found = client
            .get(&with_query("/api/search", &[("q", &query), ("since", "1d")]).unwrap())
            .await
            .unwrap();
        assert_eq!(found.matches("traceID").count(), 1, "{query}: {found}");
    }
    assert_eq!(client.spans(IMPORTED).await.unwrap(), SPANS);
    kubernetes.stop().await.unwrap();
}
