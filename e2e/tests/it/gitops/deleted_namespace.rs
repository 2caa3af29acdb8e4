//! The namespaces of the GitOps folder are deleted while two tenants send, and the folder is applied again. The nodes have stopped
//! in order, so every acknowledged span comes back from the bucket.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use vivace_e2e::kube::local_cluster::LocalCluster;
use vivace_e2e::kube::secret_text;
use vivace_e2e::process::Scratch;

use super::{Client, READ_TOKEN, SPANS, WRITE_TOKEN, apply, folder, wait, wait_until_ready};
use crate::real_node::{start, start_s3};
use crate::scenarios::machines::kubectl;

const TOKENS_OF_WEB: [&str; 2] = [
    "write-51c8e0a7f3d94b62a0e7c5d18f2b6a94",
    "read-c2f7a9163e8d405bb1a6d3e97f0c5428",
];
const SENDING_BEFORE_DELETION: Duration = Duration::from_secs(10);

/// Sends numbered traces until `is_over`, and returns the acknowledged numbers.
async fn send_until(client: &Client, first: u32, is_over: &AtomicBool) -> Vec<u32> {
    let mut acknowledged = Vec::new();
    for number in (first..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        let sent = tokio::time::timeout(Duration::from_secs(15), client.send(number)).await;
        acknowledged.extend(matches!(sent, Ok(Ok(true))).then_some(number));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    acknowledged
}

/// The clients of the tenants `shop` and `web`.
fn of_both_tenants(shop: Client) -> [Client; 2] {
    let web = Client {
        write_token: TOKENS_OF_WEB[0],
        read_token: TOKENS_OF_WEB[1],
        ..shop.clone()
    };
    [shop, web]
}

async fn assert_sdk_settings(kubernetes: &LocalCluster, ca: &str) {
    let path = "/api/v1/namespaces/shop/secrets/trt-shop-write-sdk";
    wait(kubernetes, "settings with TLS", async || {
        let secret = kubernetes.kube.get(path).await?.unwrap_or_default();
        let has = |key: &str, text: &str| secret_text(&secret, key).is_some_and(|value| value.contains(text.trim()));
        Ok(has("OTEL_EXPORTER_OTLP_ENDPOINT", "https://")
            && has("OTEL_EXPORTER_OTLP_HEADERS", WRITE_TOKEN)
            && has("ca.crt", ca))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, Kubernetes and kubectl"]
async fn every_acknowledged_span_comes_back() {
    let scratch = Scratch::new("gitops-deleted").unwrap();
    let kubernetes = start(&scratch, &['a']).await;
    let s3 = start_s3().await;
    let (folder, ca) = folder(&scratch, &s3);
    let read = |file: &str| std::fs::read_to_string(folder.join(file)).unwrap();
    let manifests = ["0-namespaces.yaml", "secrets.yaml", "tenant.yaml"]
        .map(read)
        .join("---\n");
    let of_shop = Vec::from_iter(manifests.split("---\n").filter(|manifest| manifest.contains("shop")));
    let of_web = of_shop.join("---\n").replace("shop", "web");
    let of_web = of_web
        .replace(WRITE_TOKEN, TOKENS_OF_WEB[0])
        .replace(READ_TOKEN, TOKENS_OF_WEB[1]);
    std::fs::write(folder.join("web.yaml"), of_web).unwrap();
    let [shop, web] = of_both_tenants(apply(&kubernetes, &folder, &ca).await);
    wait_until_ready(&kubernetes).await;
    assert_sdk_settings(&kubernetes, &ca).await;

    let is_over = AtomicBool::new(false);
    let deleting = async {
        tokio::time::sleep(SENDING_BEFORE_DELETION).await;
        let began = Instant::now();
        kubectl(&kubernetes, "delete namespace tracing shop web --timeout=400s").await;
        println!("the namespaces were gone after {} s", began.elapsed().as_secs());
        is_over.store(true, Ordering::Relaxed);
    };
    let (of_shop, of_web, ()) = tokio::join!(
        send_until(&shop, 1, &is_over),
        send_until(&web, 100_000, &is_over),
        deleting
    );

    let [shop, web] = of_both_tenants(apply(&kubernetes, &folder, &ca).await);
    wait_until_ready(&kubernetes).await;
    for (client, other, acknowledged) in [(&shop, &web, of_shop), (&web, &shop, of_web)] {
        assert!(acknowledged.len() > 10, "{acknowledged:?}");
        for number in &acknowledged {
            assert_eq!(client.spans(*number).await.unwrap(), SPANS, "trace {number}");
        }
        assert_eq!(other.spans(acknowledged[0]).await.unwrap(), 0);
        println!(
            "all {} acknowledged spans of a tenant were found",
            acknowledged.len() * SPANS
        );
    }
    kubernetes.stop().await.unwrap();
}
