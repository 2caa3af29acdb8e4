//! Applies the manual's GitOps folder in generated orders, with reconciliations in between and nodes that follow their settings.
//!
//! No order may touch a user's Secret, open the cluster, or make nodes hash without a key; all must end in the same settings.

use std::path::Path;
use std::sync::LazyLock;

use crds::TracingCluster;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use vivace_operator::admin::{AccessView, NodeStatus};
use vivace_operator::apply::apply;
use vivace_operator::objects::{DiscoveredKinds, grafana};
use vivace_operator::observe::{complete, observe};
use vivace_operator::plan::plan;
use vivace_operator::status::after_apply;
use vivace_operator::token::Token;
use vivace_operator::validate::validate;

use crate::kubernetes::Kubernetes;
use crate::sim::{Rng, seeds};

const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/tracing/tracingclusters/main";
const CONFIG: &str = "v1/tracing/configmaps/main-config";

fn filled(placeholder: &str) -> String {
    static CA: LazyLock<[String; 2]> = LazyLock::new(|| {
        let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        [params.self_signed(&key).unwrap().pem(), key.serialize_pem()]
    });
    match placeholder {
        "CA_CRT" => CA[0].clone(),
        "CA_KEY" => CA[1].clone(),
        _ => format!("{placeholder}-0f9c2e71b84d5a36c7e1f02b9d48a653"),
    }
}

/// The folder's objects with their paths.
fn folder() -> Vec<(String, Value)> {
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/kubernetes/gitops")).unwrap();
    let mut objects = Vec::new();
    for file in files {
        for document in std::fs::read_to_string(file.unwrap().path()).unwrap().split("\n---\n") {
            let mut object: Value = serde_saphyr::from_str(document).unwrap();
            for (key, value) in object["stringData"].as_object().cloned().unwrap_or_default() {
                object["data"][key] = json!(ByteString(filled(value.as_str().unwrap()).into()));
            }
            object.as_object_mut().unwrap().remove("stringData");
            let [version, namespace, kind, name] = ["/apiVersion", "/metadata/namespace", "/kind", "/metadata/name"]
                .map(|at| {
                    object
                        .pointer(at)
                        .and_then(Value::as_str)
                        .unwrap_or_default()
                        .to_lowercase()
                });
            objects.push((format!("{version}/{namespace}/{kind}s/{name}"), object));
        }
    }
    // The nodes of these tests do not report which tenants have spans.
    for (_, cluster) in objects.iter_mut().filter(|(path, _)| path == CLUSTER) {
        cluster["spec"]["auth"]["tenancy"]["adopt"] = json!(["shop/shop"]);
    }
    objects.sort_by_key(|(path, _)| path.clone());
    objects
}

/// The five steps, with three nodes that have loaded the ConfigMap.
async fn reconcile(kubernetes: &Kubernetes) {
    let Some(resource) = kubernetes.get(CLUSTER) else {
        return;
    };
    let (context, resource): (_, TracingCluster) = (kubernetes.context(), serde_json::from_value(resource).unwrap());
    let mut observed = Box::pin(observe(context, &resource, jiff::Timestamp::now()))
        .await
        .unwrap();
    if kubernetes.get(CONFIG).is_some() {
        let settings = kubernetes.settings("tracing", "main");
        let access = settings.access.unwrap();
        assert_eq!(access.mode, settings::AccessMode::Required);
        assert!(settings.limits.redact_key_file.is_none() || kubernetes.get("v1/tracing/secrets/redact-key").is_some());
        let node = NodeStatus {
            access: AccessView::Policy(access.hash()),
            ..NodeStatus::default()
        };
        observed.nodes = (0..3)
            .map(|ordinal| (format!("main-node-{ordinal}"), node.clone()))
            .collect();
    }
    let cluster = validate(&resource, &observed.lookups, &context.environment).unwrap();
    Box::pin(complete(context, &resource, &cluster, &mut observed))
        .await
        .unwrap();
    let plan = plan(&cluster, &observed, &mut Token::random).unwrap();
    let applied = Box::pin(apply(context, &plan)).await.unwrap();
    kubernetes.put(CLUSTER, json!({"status": null}));
    kubernetes.put(CLUSTER, json!({"status": after_apply(&resource, &plan, &applied)}));
}

async fn applied(mut objects: Vec<(String, Value)>, seed: u64) -> Kubernetes {
    let (kubernetes, mut rng) = (Kubernetes::new().await, Rng::new(seed));
    while !objects.is_empty() {
        let (path, object) = objects.remove(usize::try_from(rng.below(objects.len() as u64)).unwrap());
        kubernetes.put(&path, object);
        for _ in 0..if objects.is_empty() { 4 } else { rng.below(4) } {
            Box::pin(reconcile(&kubernetes)).await;
        }
    }
    kubernetes
}

#[tokio::test]
async fn every_order_ends_in_the_same_cluster() {
    let mut first = None;
    for seed in seeds(8) {
        println!("SIM_SEED={seed}");
        let kubernetes = applied(folder(), seed).await;
        for (path, object) in folder() {
            for (key, value) in object["data"].as_object().into_iter().flatten() {
                assert_eq!(kubernetes.get(&path).unwrap()["data"][key], *value, "{path}");
            }
        }
        let mut settings = kubernetes.settings("tracing", "main");
        let grants = settings.access.take().unwrap().grants;
        for (name, token) in [
            ("shop/trt-shop-write", "WRITE_TOKEN"),
            ("shop/trt-shop-read", "READ_TOKEN"),
        ] {
            let grant = grants.iter().find(|grant| grant.name == name).unwrap();
            assert_eq!(grant.token_sha256[0], Token::of(&filled(token)).unwrap().digest());
        }
        assert!(settings.limits.tenants["shop"].redact.as_ref().unwrap()[0].hashes());
        assert_eq!(kubernetes.condition("tracing", "main", "Recoverable").0, "True");
        let trusted = kubernetes.get("v1/shop/configmaps/trt-shop-ca").unwrap();
        assert_eq!(trusted["data"]["ca.crt"], filled("CA_CRT"));
        let end = (settings, kubernetes.names());
        assert_eq!(*first.get_or_insert_with(|| end.clone()), end);
    }
}

#[tokio::test]
async fn the_status_names_what_a_new_kubernetes_would_lack() {
    let mut objects = folder();
    objects.retain(|(path, _)| !path.ends_with("trt-shop-write"));
    let kubernetes = applied(objects, 1).await;
    // The whole controller records that the tenant is accepted.
    kubernetes.runs("tracing", "main", 2).await;
    let undeclared = json!({"clientTls": {"caSecretRef": null}});
    kubernetes.put(CLUSTER, json!({ "spec": undeclared }));
    kubernetes.runs("tracing", "main", 1).await;
    let (status, _, message) = kubernetes.condition("tracing", "main", "Recoverable");
    for part in ["main-client-ca", "Secrets shop/trt-shop-write"] {
        assert!(
            status == "False" && message.contains(part) && !message.contains("-read"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn grafana_operator_gets_tokens_for_other_namespaces_only_if_the_spec_asks() {
    let kubernetes = Box::pin(applied(folder(), 0)).await;
    kubernetes
        .context()
        .served
        .write()
        .await
        .0
        .insert(DiscoveredKinds::GRAFANA_DATASOURCE);
    let uid = grafana::uid("tracing", "main", Some("shop"));
    let path = format!("grafana.integreatly.org/v1beta1/tracing/grafanadatasources/{uid}");
    let is_shared = async |operator: Value| {
        kubernetes.put(CLUSTER, json!({"spec": {"grafana": {"operator": operator}}}));
        for _ in 0..2 {
            Box::pin(reconcile(&kubernetes)).await;
        }
        kubernetes.get(&path).unwrap()["spec"]["allowCrossNamespaceImport"] == true
    };
    let asking = json!({"instanceSelector": {"matchLabels": {"team": "a"}}});
    assert!(!is_shared(json!({"instanceSelector": null})).await);
    assert!(is_shared(asking.clone()).await);
    assert!(!is_shared(json!({"instanceSelector": null})).await);

    kubernetes.put(
        &path,
        json!({"metadata": {"finalizers": ["operator.grafana.com/finalizer"]}}),
    );
    assert!(
        !is_shared(asking.clone()).await,
        "an object that is being deleted was changed"
    );
    kubernetes.put(&path, json!({"metadata": {"finalizers": []}}));
    kubernetes.delete(&path);
    assert!(is_shared(asking).await);
}
