//! The copies of a cluster's write token and CA in the namespaces that `senderNamespaceSelector` selects.

use k8s_openapi::ByteString;
use serde_json::{Value, json};

use crate::kubernetes::Kubernetes;
use crate::objects::current_environment;
use crate::stack::{CLUSTER, edit, expect, install, supply_token};

const COPY: &str = "v1/shop/secrets/trc-main-write";
const SDK_COPY: &str = "v1/shop/secrets/trc-main-write-sdk";
const CA: &str = "v1/shop/configmaps/trc-main-ca";

async fn with_selector() -> Kubernetes {
    let access = json!({"mode": "Required", "senderNamespaceSelector": {"matchLabels": {"send": "yes"}}});
    let kubernetes = Kubernetes::with(current_environment()).await;
    for (namespace, label) in [("a", "yes"), ("shop", "yes"), ("other", "no")] {
        kubernetes.put(
            &format!("v1//namespaces/{namespace}"),
            json!({"metadata": {"labels": {"send": label}}}),
        );
    }
    install(kubernetes, json!({"auth": {"access": access}})).await
}

pub(crate) fn value(secret: &Value, key: &str) -> String {
    let bytes: ByteString = serde_json::from_value(secret["data"][key].clone()).unwrap();
    String::from_utf8(bytes.0).unwrap()
}

#[tokio::test]
async fn a_selected_namespace_has_the_current_token_and_ca_while_it_is_selected() {
    let kubernetes = with_selector().await;
    for _ in 0..2 {
        let token = supply_token(&kubernetes, "write");
        kubernetes.runs("a", "main", 4).await;
        let copy = kubernetes.get(COPY).unwrap();
        assert!(value(&copy, "OTEL_EXPORTER_OTLP_HEADERS").ends_with(&token));
        assert_eq!(
            value(&copy, "OTEL_EXPORTER_OTLP_ENDPOINT"),
            "http://main-ingest.a.svc:4318"
        );
        let for_sdks = kubernetes.get(SDK_COPY).unwrap();
        assert!(value(&for_sdks, "OTEL_EXPORTER_OTLP_HEADERS").ends_with(&token));
        assert!(value(&for_sdks, "OTEL_EXPORTER_OTLP_ENDPOINT").starts_with("https://"));
        assert_eq!(kubernetes.get(CA).unwrap()["data"]["ca.crt"], value(&copy, "ca.crt"));
    }
    assert_eq!(kubernetes.get("v1/other/secrets/trc-main-write"), None);
    let writes = kubernetes.writes();
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(kubernetes.writes(), writes);

    kubernetes.put("v1//namespaces/shop", json!({"metadata": {"labels": null}}));
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(
        [COPY, SDK_COPY, CA].map(|path| kubernetes.get(path)),
        [None, None, None]
    );
}

#[tokio::test]
async fn a_secret_of_somebody_else_is_left_alone() {
    let kubernetes = with_selector().await;
    supply_token(&kubernetes, "write");
    kubernetes.put(COPY, json!({"data": {}}));
    expect(&kubernetes, "ObjectsRefused", "True", "trc-main-write").await;
    assert_eq!(kubernetes.get(COPY).unwrap()["data"], json!({}));
}

#[tokio::test]
async fn a_read_token_in_the_write_secret_is_not_copied() {
    let kubernetes = with_selector().await;
    supply_token(&kubernetes, "read");
    kubernetes.runs("a", "main", 3).await;
    let data = kubernetes.get("v1/a/secrets/trc-main-read").unwrap()["data"].take();
    kubernetes.put("v1/a/secrets/trc-main-write", json!({ "data": data }));
    kubernetes.runs("a", "main", 2).await;
    assert_eq!(kubernetes.get(COPY), None);
}

#[tokio::test]
async fn the_copies_stay_as_long_as_the_volumes() {
    for (policy, stays) in [("Retain", true), ("DeletePVCs", false)] {
        let kubernetes = with_selector().await;
        supply_token(&kubernetes, "write");
        edit(&kubernetes, json!({ "deletionPolicy": policy })).await;
        kubernetes.runs("a", "main", 2).await;
        kubernetes.delete(CLUSTER);
        kubernetes.runs("a", "main", 3).await;
        assert_eq!(kubernetes.get(CLUSTER), None);
        assert_eq!(
            [COPY, SDK_COPY, CA].map(|path| kubernetes.get(path).is_some()),
            [stays; 3],
            "{policy}"
        );
    }
}
