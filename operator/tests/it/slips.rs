//! The property that after any one slip no trace goes earlier and no reader sees more, while revocation and repair go on.
//!
//! Every field of the manifests is emptied, misspelt and made invalid, and every object is lost and made anew. The whole
//! operator runs against the fake API server. The oracle reads only the nodes' settings, and assumes nodes that store no policy.

use crds::admission::Admission;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use settings::{NodeSettings, Role, TokenDigest};
use vivace_operator::token::Token;

use crate::kubernetes::{Kubernetes, merge};
use crate::objects::ADMISSIONS;

const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/main";
const TENANT: &str = "tracing.vivace.dev/v1alpha1/team/tracingtenants/shop";
const NEIGHBOUR: &str = "tracing.vivace.dev/v1alpha1/a/tracingtenants/bank";
const NAMESPACE: &str = "v1//namespaces/team";
const SERVICE: &str = "v1/a/services/main-ingest";

const CLUSTER_SPEC: &str = r#"
size: demo
storage: {type: Filesystem}
retention: {default: 30d, thinAfter: 2d, keep: ['{ status = error }'], keepPercent: 5, erase: ['{ .a = 1 }']}
limits: {redact: [{pattern: 'sk-.+'}], maxSearchRange: 9d}
config: {limits: {defaults: {events_max: 9}}}
auth:
  mode: Header
  tenancy: {namespaceSelector: {matchLabels: {tracing: allowed}}, adopt: [team/shop]}
  access:
    mode: Required
    issuers: [{name: sso, issuer: 'https://sso.example', audiences: [vivace]}]
    grants: [{name: support, tenants: [shop], roles: [Read], spans: '{ resource.a = "b" }', hide: [user.email]}]
"#;
const TENANT_SPEC: &str = r#"
clusterRef: {name: main, namespace: a}
retention: {default: 90d, maxBytes: 1Ti, thinAfter: 9d, keep: ['{ .vip = true }'], keepPercent: 50, erase: ['{ .b = 1 }']}
limits: {redact: [{attribute: password}, {pattern: 'pin-.+'}], maxSearchRange: 9d, maxTraceBytes: 1Mi}
access:
  readers: [{issuer: sso, subject: ada, claims: {groups: shop}}]
  grants: [{name: web, roles: [Read, Write], spans: '{ resource.team = "web" }', hide: [card], resource: {team: web}}]
"#;

fn manifest(path: &str) -> Value {
    let (kind, spec) = match path {
        CLUSTER => ("TracingCluster", CLUSTER_SPEC),
        TENANT => ("TracingTenant", TENANT_SPEC),
        _ => ("TracingTenant", "clusterRef: {name: main}"),
    };
    let (name, spec) = (path.rsplit('/').next(), serde_saphyr::from_str::<Value>(spec).unwrap());
    json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn annotate(kubernetes: &Kubernetes, path: &str, key: &str, value: &str) {
    kubernetes.put(path, json!({"metadata": {"annotations": {key: value}}}));
}

fn label(kubernetes: &Kubernetes, value: Option<&str>) {
    kubernetes.put(NAMESPACE, json!({"metadata": {"labels": {"tracing": value}}}));
}

fn revoke(kubernetes: &Kubernetes, path: &str) {
    for key in ["tracing.vivace.dev/renew-token", "tracing.vivace.dev/revoke-token"] {
        annotate(kubernetes, path, key, &kubernetes.writes().to_string());
    }
}

fn digests(kubernetes: &Kubernetes, grant: &str) -> Vec<TokenDigest> {
    let grants = kubernetes.settings("a", "main").access.unwrap().grants.into_iter();
    grants
        .filter(|one| one.name == grant)
        .flat_map(|one| one.token_sha256)
        .collect()
}

/// Stores `sent` as the result of applying `written` on the client's side.
fn store(kubernetes: &Kubernetes, path: &str, written: &Value, sent: Value) {
    kubernetes.put(path, json!({"spec": null}));
    kubernetes.put(path, sent);
    annotate(
        kubernetes,
        path,
        "kubectl.kubernetes.io/last-applied-configuration",
        &written.to_string(),
    );
}

async fn settled() -> (Kubernetes, Box<NodeSettings>) {
    let kubernetes = Kubernetes::new().await;
    label(&kubernetes, Some("allowed"));
    for path in [CLUSTER, TENANT, NEIGHBOUR] {
        kubernetes.put(path, manifest(path));
    }
    kubernetes.runs("a", "main", 4).await;
    let settings = kubernetes.settings("a", "main");
    assert_eq!(settings.limits.of("shop").redact.len(), 3);
    (kubernetes, Box::new(settings))
}

fn covers<T: PartialEq>(all: &[T], some: &[T]) -> bool {
    some.iter().all(|one| all.contains(one))
}

/// Reconciles once after a slip, and checks the property.
async fn check(kubernetes: &Kubernetes, before: &NodeSettings, slip: &str) {
    let leaked = kubernetes
        .get("v1/a/configmaps/main-config")
        .map(|_| digests(kubernetes, "a/trt-bank-read"));
    revoke(kubernetes, NEIGHBOUR);
    kubernetes.delete(SERVICE);
    kubernetes.runs("a", "main", 1).await;
    assert!(kubernetes.get(SERVICE).is_some(), "{slip}: no repair");
    let valid = digests(kubernetes, "a/trt-bank-read");
    assert!(
        leaked.iter().flatten().all(|old| !valid.contains(old)),
        "{slip}: no revocation"
    );

    let after = kubernetes.settings("a", "main");
    assert_eq!(after.storage, before.storage, "{slip}");
    for tenant in ["shop", "bank", "unnamed"] {
        let (old, new) = (before.limits.of(tenant), after.limits.of(tenant));
        let thins_no_more = new.thins_after().is_none()
            || (new.thin_after >= old.thin_after
                && new.keep_percent >= old.keep_percent
                && covers(&new.keep, &old.keep));
        let has_room = new.retention_bytes_max.is_none() || new.retention_bytes_max == old.retention_bytes_max;
        assert!(
            new.retention >= old.retention && thins_no_more && has_room,
            "{slip}: {tenant} loses traces"
        );
        assert!(
            covers(&new.erase, &old.erase) && covers(&old.erase, &new.erase),
            "{slip}: {tenant} erases {:?}",
            new.erase
        );
        assert!(covers(&new.redact, &old.redact), "{slip}: {tenant} stores secrets");
    }
    let (old, new) = (before.access.as_ref().unwrap(), after.access.expect(slip));
    assert_eq!(new.mode, old.mode, "{slip}");
    for new in new.grants.iter().filter(|grant| grant.roles.contains(&Role::Read)) {
        let old = old.grants.iter().find(|old| old.name == new.name).expect(slip);
        let is_same = (&new.spans, &new.jwt, &new.resource) == (&old.spans, &old.jwt, &old.resource);
        assert!(
            is_same && covers(&new.hide, &old.hide) && covers(&old.tenants, &new.tenants),
            "{slip}: {new:?}"
        );
    }
}

/// The JSON pointers of everything below `at`.
fn pointers(value: &Value, at: &str) -> Vec<String> {
    let fields = value
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, field)| (format!("{at}/{name}"), field));
    let items = value.as_array().into_iter().flatten().enumerate();
    let below = fields.chain(items.map(|(index, item)| (format!("{at}/{index}"), item)));
    below
        .flat_map(|(at, value)| [pointers(value, &at), vec![at]].concat())
        .collect()
}

/// Each slip in one field: the manifest as written, and as it reaches validation.
fn slips_at(right: &Value, pointer: &str) -> Vec<(Value, Value)> {
    let with = |pointer: &str, patch: Value| {
        let mut changed = right.clone();
        merge(changed.pointer_mut(pointer).unwrap(), &patch);
        changed
    };
    let (value, (parent, name)) = (right.pointer(pointer).unwrap(), pointer.rsplit_once('/').unwrap());
    let mut wrong = vec![Value::Null];
    if let Some(text) = value.as_str() {
        wrong.push(json!(""));
        wrong.extend(text.ends_with(['}', '+']).then(|| json!(format!("({text}"))));
        wrong.extend(
            text.starts_with(char::is_numeric)
                .then(|| json!(if text.ends_with('d') { "0s" } else { "0" })),
        );
    }
    let mut slips = Vec::from_iter(
        wrong
            .into_iter()
            .map(|wrong| (with(pointer, wrong.clone()), with(pointer, wrong))),
    );
    if right.pointer(parent).unwrap().is_object() {
        let pruned = with(parent, json!({name: null}));
        slips.push((with(pointer, Value::Null), pruned.clone()));
        // Any key of a map is valid.
        if !["claims", "resource", "matchLabels"]
            .iter()
            .any(|map| parent.ends_with(map))
        {
            slips.push((with(parent, json!({name: null, format!("{name}z"): value})), pruned));
        }
    }
    slips
}

async fn check_every_field(path: &str, admission: &Admission) {
    let (kubernetes, before) = settled().await;
    let (right, mut admitted) = (manifest(path), 0);
    for pointer in pointers(&right["spec"], "/spec") {
        for (written, sent) in slips_at(&right, &pointer) {
            // As for a resource that is made anew, to which the rules about changes do not apply.
            let Ok(stored) = admission.admit(sent, None) else {
                continue;
            };
            admitted += 1;
            store(&kubernetes, path, &written, stored);
            check(
                &kubernetes,
                &before,
                &format!("{pointer} = {:?}", written.pointer(&pointer)),
            )
            .await;
            store(&kubernetes, path, &right, right.clone());
            kubernetes.runs("a", "main", 1).await;
            assert_eq!(
                kubernetes.settings("a", "main").limits,
                before.limits,
                "{pointer} is corrected"
            );
        }
    }
    assert!(admitted > 50, "{admitted}");
}

#[tokio::test]
#[ignore = "slow"]
async fn no_slip_in_a_tenant_deletes_or_shows_more() {
    check_every_field(TENANT, &ADMISSIONS[1]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn no_slip_in_a_cluster_deletes_or_shows_more() {
    check_every_field(CLUSTER, &ADMISSIONS[0]).await;
}

#[tokio::test]
async fn no_lost_object_or_label_deletes_or_shows_more() {
    let (kubernetes, before) = settled().await;
    // A node that does not answer.
    let mut labels = vivace_operator::names::labels("main");
    labels.extend(vivace_operator::names::selector("main"));
    kubernetes.put("v1/a/pods/main-node-0", json!({"metadata": {"labels": labels}}));
    for name in kubernetes.names() {
        kubernetes.delete(&format!("v1/a/{name}"));
        check(&kubernetes, &before, &name).await;
    }
    label(&kubernetes, None);
    check(&kubernetes, &before, "the label is lost").await;
    assert_eq!(digests(&kubernetes, "team/trt-shop-read"), []);
    label(&kubernetes, Some("allowed"));
    for path in [TENANT, CLUSTER] {
        kubernetes.delete(path);
        if path == TENANT {
            check(&kubernetes, &before, "the tenant is lost or late").await;
        }
        kubernetes.runs("a", "main", 2).await;
        kubernetes.put(path, manifest(path));
        kubernetes.runs("a", "main", 3).await;
        check(&kubernetes, &before, &format!("{path} is made anew")).await;
    }
}

/// A tenant without an entry would keep the rules that the nodes have stored.
#[tokio::test]
async fn a_tenant_that_ends_its_erasure_keeps_an_entry() {
    let (kubernetes, _) = settled().await;
    for erase in [json!(["{ .c = 1 }"]), json!([]), Value::Null] {
        kubernetes.put(NEIGHBOUR, json!({"spec": {"retention": {"erase": erase}}}));
        kubernetes.runs("a", "main", 1).await;
        assert_eq!(
            json!(kubernetes.settings("a", "main").limits.tenants["bank"].erase),
            erase
        );
    }
}

#[tokio::test]
async fn a_neighbours_prefix_and_a_copy_job_stop_no_revocation() {
    let (kubernetes, before) = settled().await;
    let on = |prefix: &str| {
        let storage =
            json!({"type": "S3", "prefix": prefix, "s3": {"bucket": "b"}, "credentials": {"mode": "NodeIdentity"}});
        json!({"spec": {"storage": storage}, "status": {"bootstrapped": true}})
    };
    kubernetes.put("tracing.vivace.dev/v1alpha1/b/tracingclusters/other", on("taken"));
    kubernetes.put(CLUSTER, json!({"status": {"storage": {"folder": "bucket"}}}));
    kubernetes.put(CLUSTER, json!({"spec": {"auth": {"access": {"grants": []}}}}));
    // The fake's Jobs never start.
    for (prefix, reason) in [("taken", "PrefixOwnedByOther"), ("free", "CopyFailed")] {
        kubernetes.put(CLUSTER, on(prefix));
        check(&kubernetes, &before, prefix).await;
        assert_eq!(kubernetes.condition("a", "main", "Ready").1, reason);
        assert_eq!(digests(&kubernetes, "a/trc-main-support"), []);
        let writes = kubernetes.writes();
        kubernetes.runs("a", "main", 2).await;
        assert_eq!(kubernetes.writes(), writes, "{prefix}");
    }
}

const SECRET: &str = "v1/team/secrets/trt-shop-write";

fn with_token(token: &Token) -> Value {
    json!({"data": {"token": ByteString(token.as_str().into())}})
}

/// A cluster whose tenant has a published token. No node runs here, so the operator adopts it from the Secret.
async fn with_published_token() -> (Kubernetes, Token) {
    let ((kubernetes, _), token) = (settled().await, Token::random());
    let labels = json!({"tracing.vivace.dev/token": "write", "tracing.vivace.dev/cluster": "main", "tracing.vivace.dev/namespace": "a"});
    kubernetes.put(SECRET, json!({"metadata": {"labels": labels}}));
    kubernetes.put(SECRET, with_token(&token));
    kubernetes.delete("v1/a/secrets/main-access");
    kubernetes.runs("a", "main", 1).await;
    (kubernetes, token)
}

#[tokio::test]
async fn a_token_returns_with_its_tenant_unless_it_was_revoked_meanwhile() {
    let (kubernetes, token) = with_published_token().await;
    for is_revoked in [false, true] {
        label(&kubernetes, None);
        kubernetes.runs("a", "main", 1).await;
        if is_revoked {
            revoke(&kubernetes, TENANT);
        }
        label(&kubernetes, Some("allowed"));
        kubernetes.runs("a", "main", 2).await;
        assert_eq!(
            digests(&kubernetes, "team/trt-shop-write").contains(&token.digest()),
            !is_revoked
        );
    }
}

#[tokio::test]
async fn a_late_token_from_git_is_never_overwritten() {
    let ((kubernetes, generated), own) = (with_published_token().await, Token::random());
    kubernetes.put(SECRET, with_token(&own));
    kubernetes.runs("a", "main", 2).await;
    assert_eq!(
        digests(&kubernetes, "team/trt-shop-write"),
        [own.digest(), generated.digest()]
    );
    revoke(&kubernetes, TENANT);
    kubernetes.runs("a", "main", 2).await;
    assert_eq!(digests(&kubernetes, "team/trt-shop-write"), [own.digest()]);
    for key in ["token", "OTEL_EXPORTER_OTLP_HEADERS"] {
        let value: ByteString = serde_json::from_value(kubernetes.get(SECRET).unwrap()["data"][key].take()).unwrap();
        assert!(value.0.ends_with(own.as_str().as_bytes()), "{key}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_objects_of_one_commit_may_arrive_in_any_order() {
    let ((_, wanted), own) = (settled().await, Token::random());
    for order in 0..24 {
        let (kubernetes, mut rest, mut digits) =
            (Kubernetes::new().await, vec![CLUSTER, TENANT, NAMESPACE, SECRET], order);
        for left in (1..=rest.len()).rev() {
            match rest.remove(digits % left) {
                NAMESPACE => label(&kubernetes, Some("allowed")),
                SECRET => kubernetes.put(SECRET, with_token(&own)),
                path => kubernetes.put(path, manifest(path)),
            }
            digits /= left;
            kubernetes.runs("a", "main", 3).await;
        }
        assert_eq!(
            kubernetes.settings("a", "main").limits.of("shop"),
            wanted.limits.of("shop"),
            "{order}"
        );
        assert_eq!(digests(&kubernetes, "team/trt-shop-write"), [own.digest()], "{order}");
    }
}
