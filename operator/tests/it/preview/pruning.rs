//! Tests the previews of Namespaces, of deleted files, and of the Secrets beside the resources.

use super::{CLUSTER, NAMESPACE, Outcome, TENANT, Value, folder, installed, json, parse, patched};

const HOME: &str = "{apiVersion: v1, kind: Namespace, metadata: {name: tracing}}";
const CUT_OFF: &str = "TracingTenant shop/shop is no longer accepted";
const OFFBOARDED: &str = "TracingTenant shop/shop is deleted";
const BY_FLUX: &str = "labels: {kustomize.toolkit.fluxcd.io/name: apps}";

/// The outcome of replacing the files `base`, which have been applied, with `head`.
async fn outcome(base: &[&str], head: &[&str]) -> Outcome {
    let kubernetes = installed(base).await;
    let [base, head] = [base, head].map(|manifests| folder(&[("all.yaml", manifests.join("\n---\n"))]));
    Outcome::of(&kubernetes, &head, Some(&base)).await
}

#[tokio::test]
async fn a_new_team_is_harmless() {
    let unlabelled = patched(NAMESPACE, "metadata: {labels: null}");
    let short = patched(
        TENANT,
        "spec: {retention: {default: 1d}, deletionPolicy: Delete, limits: {maxTraceBytes: 1Mi}}",
    );
    for (stored, head, case) in [
        (vec![CLUSTER], vec![NAMESPACE, CLUSTER, TENANT], "a new namespace"),
        (vec![CLUSTER, &unlabelled], vec![NAMESPACE, TENANT], "a new label"),
        (vec![CLUSTER, NAMESPACE], vec![TENANT], "a labelled namespace"),
        (vec![CLUSTER], vec![NAMESPACE, &short], "limits below the cluster's"),
        (vec![], vec![HOME, NAMESPACE, CLUSTER, TENANT], "a new installation"),
    ] {
        let head = folder(&[("all.yaml", head.join("\n---\n"))]);
        let outcome = Outcome::of(&installed(&stored).await, &head, None).await;
        outcome.expect(0, "tracing/main: no pod restarts", case);
    }
    let outcome = outcome(&[CLUSTER], &[CLUSTER, &unlabelled, TENANT]).await;
    outcome.expect(1, "may not hold tenants", "no label");
}

#[tokio::test]
async fn a_new_tenant_that_adopts_spans_is_judged_by_them() {
    let open = patched(CLUSTER, "spec: {auth: {access: {mode: Open}}}");
    let short = TENANT.replace("60d", "1d");
    let adopting = outcome(&[&open], &[&open, NAMESPACE, &short]).await;
    adopting.expect(3, "if it has spans already: spans older than 1d", "a shorter retention");
    let longer = outcome(&[&open], &[&open, NAMESPACE, TENANT]).await;
    longer.expect(0, "nothing is destroyed", "a longer retention");
}

#[tokio::test]
async fn a_label_is_lost_if_the_tool_that_applies_the_files_owns_it() {
    let unlabelled = patched(NAMESPACE, "metadata: {labels: null}");
    let head = folder(&[("namespace.yaml", &unlabelled)]);
    for (manager, operation, is_under_flux, status) in [
        ("kustomize-controller", "Apply", true, 3),
        ("argocd-controller", "Update", false, 3),
        ("kubectl-client-side-apply", "Update", false, 3),
        ("a-pipeline", "Apply", false, 3),
        ("kubectl-label", "Update", true, 3),
        ("kubectl-label", "Update", false, 0),
        ("kyverno", "Update", true, 0),
    ] {
        let fields = json!({"f:metadata": {"f:labels": {"f:tracing": {}}}});
        let mut stored: Value = parse(NAMESPACE);
        stored["metadata"]["managedFields"] = json!([{"manager": manager, "operation": operation, "fieldsV1": fields}]);
        if is_under_flux {
            stored["metadata"]["labels"]["kustomize.toolkit.fluxcd.io/name"] = "apps".into();
        }
        let kubernetes = installed(&[&stored.to_string(), CLUSTER, TENANT]).await;
        let part = if status == 3 { CUT_OFF } else { "skipped" };
        Outcome::of(&kubernetes, &head, None)
            .await
            .expect(status, part, manager);
    }
}

#[tokio::test]
async fn a_changed_label_cuts_off_tenants_and_senders() {
    let relabelled = NAMESPACE.replace("yes", "no");
    let open = patched(CLUSTER, "spec: {auth: {access: {mode: Open}, tenancy: {mode: Strict}}}");
    for cluster in [CLUSTER, &open] {
        let outcome = outcome(&[NAMESPACE, cluster, TENANT], &[&relabelled, cluster, TENANT]).await;
        outcome.expect(3, CUT_OFF, cluster);
    }
    let copying = patched(
        CLUSTER,
        "spec: {auth: {access: {senderNamespaceSelector: {matchLabels: {tracing: 'yes'}}}}}",
    );
    let kubernetes = installed(&[NAMESPACE, &copying]).await;
    let outcome = Outcome::of(&kubernetes, &folder(&[("n.yaml", &relabelled)]), None).await;
    outcome.expect(
        3,
        "the senders in namespace shop lose the Secret trc-main-write",
        "senders",
    );
    let other = folder(&[("n.yaml", relabelled.replace("shop", "other"))]);
    let outcome = Outcome::of(&kubernetes, &other, None).await;
    outcome.expect(0, "no TracingCluster is affected", "another namespace");
}

#[tokio::test]
async fn a_deleted_file_deletes_its_object() {
    let deleting = patched(TENANT, "spec: {deletionPolicy: Delete}");
    let purging = patched(CLUSTER, "spec: {deletionPolicy: DeleteAll}");
    let renamed = patched(TENANT, "{metadata: {name: store}, spec: {tenantId: shop}}");
    let definition = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, \
                      metadata: {name: tracingtenants.tracing.vivace.dev}, spec: {group: tracing.vivace.dev}}";
    let hook = patched(
        TENANT,
        "metadata: {annotations: {argocd.argoproj.io/sync-options: 'Force=true,Replace=true'}}",
    );
    for (base, head, part) in [
        (
            vec![NAMESPACE, CLUSTER, TENANT],
            vec![NAMESPACE, CLUSTER],
            "the token of Secret shop/trt-shop-write ends",
        ),
        (
            vec![NAMESPACE, CLUSTER, &deleting],
            vec![CLUSTER],
            "all spans of tenant shop",
        ),
        (vec![NAMESPACE, CLUSTER, TENANT], vec![CLUSTER, TENANT], OFFBOARDED),
        (
            vec![NAMESPACE, CLUSTER, TENANT],
            vec![NAMESPACE, CLUSTER, &renamed],
            OFFBOARDED,
        ),
        (
            vec![NAMESPACE, CLUSTER, TENANT],
            vec![NAMESPACE, CLUSTER, &hook],
            OFFBOARDED,
        ),
        (
            vec![definition, NAMESPACE, CLUSTER, TENANT],
            vec![NAMESPACE, CLUSTER, TENANT],
            OFFBOARDED,
        ),
        (
            vec![HOME, CLUSTER],
            vec![HOME],
            "the volumes, the tokens and the bucket are kept",
        ),
        (
            vec![HOME, &purging],
            vec![HOME],
            "all spans, on the volumes and in the bucket",
        ),
        (vec![HOME, CLUSTER], vec![CLUSTER], "deleted with its namespace"),
        (vec![CLUSTER], vec![], "the cluster is deleted"),
    ] {
        outcome(&base, &head).await.expect(3, part, &format!("{head:?}"));
    }
}

#[tokio::test]
async fn a_moved_file_deletes_nothing_unless_a_tool_ignores_its_new_place() {
    let object = parse::<Value>(TENANT).to_string();
    let base = folder(&[("tenant.yaml", TENANT)]);
    let under_argo_cd = patched(TENANT, "metadata: {annotations: {argocd.argoproj.io/tracking-id: a}}");
    let under_flux = patched(TENANT, &format!("metadata: {{{BY_FLUX}}}"));
    let marked = format!("# +argocd:skip-file-rendering{TENANT}");
    for (stored, name, content, status) in [
        (TENANT, "teams/shop.yaml", TENANT, 0),
        (TENANT, "tenant.yaml.off", TENANT, 3),
        (TENANT, "tenant.json", &object, 3),
        (&under_flux, "tenant.json", &object, 3),
        (&under_argo_cd, "tenant.json", &object, 0),
        (&under_argo_cd, "tenant.yaml", &marked, 3),
        (&under_flux, "tenant.yaml", &marked, 0),
        (TENANT, ".sourceignore", "tenant.yaml", 1),
    ] {
        let kubernetes = installed(&[NAMESPACE, CLUSTER, stored]).await;
        let outcome = Outcome::of(&kubernetes, &folder(&[(name, content)]), Some(&base)).await;
        outcome.expect(status, "", &format!("{name} of {stored}"));
    }
}

#[tokio::test]
async fn only_the_annotation_of_the_tool_in_charge_prevents_pruning() {
    const FLUX: &str = "kustomize.toolkit.fluxcd.io/prune: disabled";
    const ARGO_CD: &str = "argocd.argoproj.io/sync-options: 'Validate=false, Prune=false'";
    const HELM: &str = "helm.sh/resource-policy: keep";
    for (metadata, status) in [
        (format!("{BY_FLUX}, annotations: {{{FLUX}}}"), 0),
        (format!("{BY_FLUX}, annotations: {{{ARGO_CD}, {HELM}}}"), 3),
        (
            format!("annotations: {{argocd.argoproj.io/tracking-id: a, {ARGO_CD}}}"),
            0,
        ),
        (
            format!("annotations: {{argocd.argoproj.io/tracking-id: a, {FLUX}, {HELM}}}"),
            3,
        ),
        (format!("annotations: {{meta.helm.sh/release-name: a, {HELM}}}"), 0),
        (format!("annotations: {{{FLUX}}}"), 0),
        (format!("annotations: {{{HELM}}}"), 3),
    ] {
        let tenant = patched(TENANT, &format!("metadata: {{{metadata}}}"));
        let outcome = outcome(&[NAMESPACE, CLUSTER, &tenant], &[NAMESPACE, CLUSTER]).await;
        outcome.expect(status, "", &metadata);
    }
    let guarded = patched(TENANT, &format!("metadata: {{annotations: {{{FLUX}}}}}"));
    let with_namespace = outcome(&[NAMESPACE, CLUSTER, &guarded], &[CLUSTER]).await;
    with_namespace.expect(3, OFFBOARDED, "the namespace is pruned");
    let unguarded = outcome(&[NAMESPACE, CLUSTER, &guarded], &[NAMESPACE, CLUSTER, TENANT]).await;
    unguarded.expect(3, "will be pruned if its file is deleted", "the annotation is removed");
}

#[tokio::test]
async fn a_changed_secret_counts_if_a_cluster_or_a_client_depends_on_it() {
    let secret = |namespace: &str, name: &str, value: &str| {
        format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: {name}, namespace: {namespace}}}, stringData: {{token: {value}}}}}"
        )
    };
    for (namespace, name, status, part) in [
        ("tracing", "s3", 3, "spec.storage.credentials"),
        ("shop", "trt-shop-write", 3, "ends in a week"),
        ("shop", "s3", 0, ""),
        ("tracing", "other", 0, ""),
    ] {
        let [old, new] = ["hunter1", "hunter2"].map(|value| secret(namespace, name, value));
        let base = [NAMESPACE, CLUSTER, TENANT, &old];
        for last in [new.as_str(), ""] {
            let outcome = outcome(&base, &[NAMESPACE, CLUSTER, TENANT, last]).await;
            outcome.expect(status, part, last);
            assert!(!outcome.text.contains("hunter"), "{outcome:?}");
        }
        outcome(&base, &base).await.expect(0, "", "unchanged");
    }
}

#[tokio::test]
async fn a_changed_helm_release_has_to_be_rendered() {
    let kubernetes = installed(&[CLUSTER]).await;
    let [base, head] = ["demo", "small"].map(|size| {
        let values = json!({"cluster": {"create": true, "spec": {"size": size}}});
        let release = json!({"kind": "HelmRelease", "metadata": {"name": "vivace"}, "spec": {"values": values}});
        folder(&[("release.yaml", release.to_string())])
    });
    Outcome::of(&kubernetes, &head, Some(&base))
        .await
        .expect(1, "helm template", "changed");
    Outcome::of(&kubernetes, &head, None)
        .await
        .expect(0, "skipped: the values of HelmRelease", "no base");
}
