//! Tests of `kubectl tracing diff` against the fake API server. The simulation compares previews with the operator's objects.

mod classes;
mod edits;
mod files;
mod pruning;

use std::path::PathBuf;

use crds::admission::apply_defaults;
use serde_json::{Value, json};
use tempfile::TempDir;
use vivace_operator::plugin::diff::{DefaultNamespace, Options, run};

use crate::kubernetes::{Kubernetes, merge};
use crate::schemas::SCHEMAS;
use crate::test_yaml::parse;

const NAMESPACE: &str = "{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {tracing: 'yes'}}}";
const CLUSTER: &str = "
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata: {name: main, namespace: tracing}
spec:
  storage: {type: S3, s3: {bucket: traces}, credentials: {secretRef: {name: s3}}}
  auth:
    mode: Header
    access: {mode: Required}
    tenancy: {namespaceSelector: {matchLabels: {tracing: 'yes'}}}
";
const TENANT: &str = "
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: shop, namespace: shop}
spec:
  clusterRef: {name: main, namespace: tracing}
  retention: {default: 60d}
";

/// A manifest with a merge patch, both in YAML.
fn patched(manifest: &str, patch: &str) -> String {
    let mut object: Value = parse(manifest);
    merge(&mut object, &parse(patch));
    serde_saphyr::to_string(&object).unwrap()
}

/// A temporary folder with files, by their relative paths.
fn folder(files: &[(&str, impl AsRef<[u8]>)]) -> TempDir {
    let folder = TempDir::new().unwrap();
    for (name, content) in files {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    folder
}

/// An API server that has stored these manifests, with the defaults of their schemas.
async fn installed(manifests: &[&str]) -> Kubernetes {
    let kubernetes = Kubernetes::new().await;
    for manifest in manifests {
        let mut object: Value = parse(manifest);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let path = format!(
            "{}/{}/{}s/{}",
            text(&object["apiVersion"]),
            text(&object["metadata"]["namespace"]),
            text(&object["kind"]).to_lowercase(),
            text(&object["metadata"]["name"])
        );
        if object["kind"] == "TracingCluster" {
            apply_defaults(&SCHEMAS.cluster, &mut object["spec"]);
            object["status"] = json!({"bootstrapped": true});
        } else if object["kind"] == "TracingTenant" {
            apply_defaults(&SCHEMAS.tenant, &mut object["spec"]);
        }
        kubernetes.put(&path, object);
    }
    kubernetes
}

/// The exit status and the output of the command.
#[derive(Debug)]
struct Outcome {
    status: u8,
    text: String,
}

impl Outcome {
    /// The fake API server has no dry run, so the preview is read-only.
    async fn of(kubernetes: &Kubernetes, head: &TempDir, base: Option<&TempDir>) -> Self {
        let options = Options {
            files: vec![head.path().to_owned()],
            base: Vec::from_iter(base.map(|base| PathBuf::from(base.path()))),
            read_only: true,
        };
        let writes = kubernetes.writes();
        let namespace = DefaultNamespace::OfContext("default");
        let report = Box::pin(run(&kubernetes.context().client, namespace, &options)).await;
        assert_eq!(kubernetes.writes(), writes);
        match report {
            Ok(report) => Self {
                status: if report.is_destructive() { 3 } else { 0 },
                text: report.to_string(),
            },
            Err(error) => Self {
                status: 1,
                text: format!("{error:#}"),
            },
        }
    }

    #[track_caller]
    fn expect(&self, status: u8, part: &str, case: &str) {
        assert!(self.status == status && self.text.contains(part), "{case}: {self:#?}");
    }
}
