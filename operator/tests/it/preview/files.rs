//! Tests which files the preview reads, and that it fails for those that it cannot read.

use super::{CLUSTER, NAMESPACE, Outcome, TENANT, Value, folder, installed, json, parse, patched};

const CUT: &str = "tenant shop: spans older than 1d";

fn cut_tenant() -> String {
    TENANT.replace("60d", "1d")
}

fn utf16(text: &str) -> Vec<u8> {
    let units = [0xfeff].into_iter().chain(text.encode_utf16());
    units.flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn a_cut_retention_is_found_wherever_and_however_it_is_written() {
    let kubernetes = installed(&[NAMESPACE, CLUSTER, TENANT]).await;
    let yaml = cut_tenant();
    let object: Value = parse(&yaml);
    let list = |kind: &str, item: &Value| json!({"apiVersion": "v1", "kind": kind, "items": [item]});
    let padding = "---\n{apiVersion: v1, kind: Service, metadata: {name: a}}\n".repeat(2_000);
    let cases: [(&str, Vec<u8>); 15] = [
        ("teams/shop/tenant.yaml", yaml.clone().into()),
        ("a/b/c/d/e/f.yml", yaml.clone().into()),
        (".hidden/tenant.yaml", yaml.clone().into()),
        (".github/tenant.yaml", yaml.clone().into()),
        ("folder.yaml/tenant.yaml", yaml.clone().into()),
        ("tenant.json", format!("{object:#}").replace("  ", "\t").into()),
        ("stream.json", format!("{}\n{object}", parse::<Value>(NAMESPACE)).into()),
        ("list.yaml", list("List", &object).to_string().into()),
        (
            "nested.yaml",
            list("List", &list("TracingTenantList", &object)).to_string().into(),
        ),
        ("windows.yaml", format!("\u{feff}{}", yaml.replace('\n', "\r\n")).into()),
        ("powershell.yaml", utf16(&yaml)),
        (
            "helm.yaml",
            format!("---\n# Source: a\n---\n# Source: b{yaml}...\n---\n").into(),
        ),
        ("many.yaml", format!("{padding}---{yaml}").into()),
        (
            "merged.yaml",
            yaml.replace("{default: 1d}", "{<<: &short {default: 1d}}").into(),
        ),
        ("marked.yaml", format!("# +argocd:skip-file-rendering{yaml}").into()),
    ];
    for (name, content) in cases {
        let head = folder(&[("cluster.yaml", CLUSTER.as_bytes()), (name, &content)]);
        Outcome::of(&kubernetes, &head, None).await.expect(3, CUT, name);
    }
}

#[tokio::test]
async fn a_link_to_a_file_is_followed_and_a_link_to_a_folder_is_not() {
    let kubernetes = installed(&[NAMESPACE, CLUSTER, TENANT]).await;
    let head = folder(&[("tenant.txt", cut_tenant())]);
    std::os::unix::fs::symlink("tenant.txt", head.path().join("tenant.yaml")).unwrap();
    std::os::unix::fs::symlink(".", head.path().join("loop")).unwrap();
    Outcome::of(&kubernetes, &head, None).await.expect(3, CUT, "links");
    std::os::unix::fs::symlink("missing", head.path().join("broken.yaml")).unwrap();
    Outcome::of(&kubernetes, &head, None)
        .await
        .expect(1, "broken.yaml", "a broken link");
}

#[tokio::test]
async fn files_that_are_no_manifests_are_left_out() {
    let kubernetes = installed(&[NAMESPACE, CLUSTER, TENANT]).await;
    let scaffold = format!(
        "# +argocd:skip-file-rendering{}",
        TENANT.replace("shop", "'{{ .team }}'")
    );
    let dashboard = "{apiVersion: v1, kind: ConfigMap, metadata: {name: d}, data: {a: '{{pod}} ${job}'}}";
    for (name, content) in [
        ("README.md", cut_tenant().as_str()),
        (".git/tenant.yaml", &cut_tenant()),
        ("tenant.yaml.orig", &cut_tenant()),
        ("empty.yaml", ""),
        ("comments.yaml", "# nothing yet\n---\n"),
        ("values.yaml", "replicas: 3\n1: one\nitems: 4"),
        ("playbook.yml", "- name: a\n  hosts: all"),
        ("renovate.json", r#"{"extends": ["config:recommended"]}"#),
        (".github/workflows/ci.yml", "on: [push]\nenv:\n  A: ${{ github.sha }}"),
        (".gitlab-ci.yml", "a: [\n"),
        ("notes.tmpl", "{{ .Name }}"),
        ("new-team.yaml", &scaffold),
        ("dashboard.yaml", dashboard),
        (
            "bus.yaml",
            "{apiVersion: servicebus.azure.com/v1, kind: Namespace, metadata: {name: shop}}",
        ),
        ("again.yaml", CLUSTER),
    ] {
        let head = folder(&[("cluster.yaml", CLUSTER), (name, content)]);
        Outcome::of(&kubernetes, &head, None)
            .await
            .expect(0, "nothing is destroyed", name);
    }
}

#[tokio::test]
async fn a_template_or_an_unreadable_file_fails_the_preview() {
    let kubernetes = installed(&[NAMESPACE, CLUSTER, TENANT]).await;
    let with = |old: &str, new: &str| TENANT.replace(old, new).into_bytes();
    let secret = "apiVersion: v1\nkind: Secret\nstringData: {token: hunter2, token: hunter2}";
    let cases: [(&str, Vec<u8>, &str); 18] = [
        ("a/t.yaml", with("60d", "{{ .Values.days }}"), "render it first"),
        ("a/t.yaml", with("60d", "'{{ .Values.days }}'"), "render it first"),
        (
            "a/t.yaml",
            format!("{{{{- if .Values.on }}}}{TENANT}{{{{- end }}}}").into(),
            "render it first",
        ),
        (
            "a/t.yaml",
            with("60d", "'${DAYS:=60d}'"),
            "default of TracingTenant shop/shop has a placeholder",
        ),
        ("a/t.yaml", with("name: shop", "name: '${TEAM}'"), "has a placeholder"),
        (
            "a/n.yaml",
            NAMESPACE.replace("yes", "${ON}").into(),
            "has a placeholder",
        ),
        ("a/t.yaml.gotmpl", TENANT.into(), "is a template"),
        ("a/t.jsonnet", "import 'tenant.libsonnet'".into(), "is a template"),
        ("a/Chart.yaml", "name: team".into(), "is a Helm chart"),
        ("a/t.yaml", with("spec:", "<<<<<<< HEAD\nspec:"), "a/t.yaml"),
        ("a/t.yaml", with("  retention", "\tretention"), "a/t.yaml"),
        ("a/t.yaml", [TENANT.as_bytes(), b"# \xe9"].concat(), "a/t.yaml"),
        (
            "a/t.yaml",
            with("kind: TracingTenant", "kind: TracingTenants"),
            "has only the kinds",
        ),
        ("a/t.yaml", with("v1alpha1", "v1"), "needs apiVersion"),
        (
            "a/t.yaml",
            with("retention", "retension"),
            "spec.retension: unknown field",
        ),
        (
            "a/t.yaml",
            with("{name: shop, namespace: shop}", "{name: shop}"),
            "pass -n",
        ),
        (
            "a/c.yaml",
            patched(CLUSTER, "spec: {size: large}").into(),
            "with other contents",
        ),
        ("a/s.yaml", secret.into(), "a/s.yaml"),
    ];
    for (name, content, part) in cases {
        let head = folder(&[("cluster.yaml", CLUSTER.as_bytes()), (name, &content)]);
        let outcome = Outcome::of(&kubernetes, &head, None).await;
        outcome.expect(1, part, &String::from_utf8_lossy(&content));
        assert!(!outcome.text.contains("hunter2"), "{outcome:?}");
    }
    let unrelated = folder(&[("values.yaml", "a: 1")]);
    Outcome::of(&kubernetes, &unrelated, None)
        .await
        .expect(1, "the files have no", "no resource");
}
