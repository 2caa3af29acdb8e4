//! Tests which grants get tokens, and where the tokens are stored.

use std::collections::BTreeMap;

use crds::cluster::access::AccessMode;
use crds::cluster::storage::Recovery;
use serde_json::{Value, json};
use settings::AccessSettings;
use vivace_operator::admin::TenantUse;
use vivace_operator::apply::grafana_api;
use vivace_operator::cluster::Cluster;
use vivace_operator::cluster::tenants::Rejection;
use vivace_operator::ledger::{Ledger, grants};
use vivace_operator::objects::{DiscoveredKinds, ObjectInputs, Objects, build};
use vivace_operator::observe::service_accounts::ServiceAccountIssuer;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::plan::access;
use vivace_operator::plan::jwt::{AccessProblem, AccessProblems};
use vivace_operator::token::Token;

use crate::objects::{Input, hash_of, input, validated};
use crate::sim::converged;

pub(crate) const CLUSTER: &str = "# pods=3 served=all sidecar=yes
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata: {name: main, namespace: tracing, uid: u}
spec:
  storage: {type: S3, s3: {bucket: traces}, credentials: {secretRef: {name: s3}}}
";
const ONE_TENANT: &str = "  auth: {access: {mode: Required}}\n";
const TENANTS: &str =
    "  auth: {mode: Header, access: {mode: Required, grants: [{name: gateway, tenants: ['*'], roles: [Write, Read]}]}}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: shop, namespace: tracing, uid: t}
spec: {clusterRef: {name: main}, tenantId: web}
";

/// A cluster with access control, in the state after every token was published.
pub(crate) fn protected(more: &str) -> (Cluster, Input) {
    let mut input = input(&format!("{CLUSTER}{more}"));
    let cluster = validated(&input);
    let grants = grants(&cluster, &input.lookups.candidates);
    let mut ledger = Ledger::default();
    let now = "2026-12-01T00:00:00Z".parse().unwrap();
    ledger.update(&grants, &BTreeMap::new(), now, &mut Token::random);
    let access = ledger.settings(AccessMode::Required, &grants);
    cluster.check_access(&access).unwrap();
    input.given.access = Some(access);
    for grant in &grants {
        let token = ledger.usable(&grant.secret_id()).unwrap().clone();
        input.given.tokens.insert(grant.secret_id(), token);
    }
    (cluster, input)
}

fn foreign<'a>(objects: &'a Objects, kind: &str) -> &'a Value {
    let has_kind = |types: &kube::core::TypeMeta| kind.ends_with(&format!("/{}", types.kind));
    let mut found = objects.foreign.iter();
    let found = found.find(|object| object.types.as_ref().is_some_and(has_kind));
    &found.unwrap().data["spec"]
}

#[test]
fn every_tenant_has_a_token_for_each_role() {
    let granted = |more: &str| {
        let access = protected(more).1.given.access.unwrap();
        let line = |grant: &settings::Grant| format!("{} {:?} {:?}", grant.name, grant.tenants, grant.roles);
        access.grants.iter().map(line).collect::<Vec<_>>()
    };
    assert_eq!(
        granted(ONE_TENANT),
        [
            "tracing/trc-main-operator [] [Admin]",
            "tracing/trc-main-metrics [] [Metrics]",
            "tracing/trc-main-write [] [Write]",
            "tracing/trc-main-read [] [Read]",
        ]
    );
    assert_eq!(
        granted(TENANTS),
        [
            "tracing/trc-main-operator [] [Admin]",
            "tracing/trc-main-metrics [] [Metrics]",
            "tracing/trc-main-gateway [\"*\"] [Write, Read]",
            "tracing/trt-shop-write [\"web\"] [Write]",
            "tracing/trt-shop-read [\"web\"] [Read]",
        ]
    );
}

/// At the size limit, a new tenant does not displace one whose clients already have tokens.
#[test]
fn tokens_go_to_the_oldest_tenants_first() {
    let tenant = |name: &str, day: u8| {
        format!(
            "---\napiVersion: tracing.vivace.dev/v1alpha1\nkind: TracingTenant\nmetadata: {{name: {name}, namespace: tracing, uid: \
             {name}, creationTimestamp: '2026-12-0{day}T00:00:00Z'}}\nspec: {{clusterRef: {{name: main}}}}\n"
        )
    };
    let auth = "  auth: {mode: Header, access: {mode: Required}}\n";
    let input = input(&format!("{CLUSTER}{auth}{}{}", tenant("shop", 1), tenant("bank", 2)));
    let grants = grants(&validated(&input), &input.lookups.candidates);
    let secrets: Vec<&str> = grants.iter().skip(2).map(|grant| grant.secret.as_str()).collect();
    assert_eq!(
        secrets,
        ["trt-shop-write", "trt-shop-read", "trt-bank-write", "trt-bank-read"]
    );
}

#[test]
fn access_control_restarts_no_node() {
    let hash = |cluster: &Cluster, input: &Input| hash_of(&build(cluster, &input.given).stateful_sets[0]);
    let open = input(CLUSTER);
    let (cluster, input) = protected(ONE_TENANT);
    assert_eq!(hash(&cluster, &input), hash(&validated(&open), &open));
}

#[test]
fn grafana_and_prometheus_are_configured_with_their_tokens() {
    for (more, secret, header) in [(ONE_TENANT, "trc-main-read", 1), (TENANTS, "trt-shop-read", 2)] {
        let (cluster, input) = protected(more);
        let objects = build(&cluster, &input.given);
        let token = input.given.tokens[&format!("tracing/{secret}")].as_str();
        let credentials = json!({"type": "Bearer", "credentials": {"name": "trc-main-metrics", "key": "token"}});
        let monitor = foreign(&objects, DiscoveredKinds::SERVICE_MONITOR);
        assert_eq!(monitor["endpoints"][0]["authorization"], credentials);

        let (name, value) = (format!("httpHeaderName{header}"), format!("httpHeaderValue{header}"));
        let source = foreign(&objects, DiscoveredKinds::GRAFANA_DATASOURCE);
        assert_eq!(source["datasource"]["jsonData"][&name], "Authorization");
        let from = &source["valuesFrom"][header - 1];
        let (path, key) = (
            &from["targetPath"],
            from["valueFrom"]["secretKeyRef"]["key"].as_str().unwrap(),
        );
        assert_eq!(path, &json!(format!("secureJsonData.{value}")));
        assert_eq!(source["datasource"]["secureJsonData"][&value], format!("${{{key}}}"));
        let data = |name: &str| {
            let mut secrets = objects.secrets.iter();
            let secret = secrets.find(|secret| secret.metadata.name.as_deref() == Some(name));
            secret.unwrap().data.clone().unwrap()
        };
        assert_eq!(data("main-grafana")[key].0, format!("Bearer {token}").into_bytes());

        let file = data("tracing-main-datasources").into_values().next().unwrap();
        let file: Value = serde_saphyr::from_slice(&file.0).unwrap();
        assert_eq!(
            file["datasources"][0]["secureJsonData"][&value],
            format!("Bearer {token}")
        );
    }
}

/// Only Secrets contain tokens, and Grafana is not told to send a header without a value.
#[test]
fn tokens_appear_only_in_secrets() {
    let sidecar = "  grafana: {sidecar: {kind: ConfigMap}}\n";
    for more in [ONE_TENANT.to_owned() + sidecar, sidecar.to_owned() + TENANTS] {
        let (cluster, input) = protected(&more);
        let mut objects = build(&cluster, &input.given);
        let provisioning = |map: &&k8s_openapi::api::core::v1::ConfigMap| {
            map.metadata.name.as_deref() == Some("tracing-main-datasources")
        };
        let file = format!("{:?}", objects.config_maps.iter().find(provisioning).unwrap());
        assert!(!file.contains("Authorization"), "{file}");
        objects.secrets.clear();
        let text = format!("{objects:?} {cluster:?} {:?}", input.given);
        for (secret_id, token) in &input.given.tokens {
            assert!(!text.contains(token.as_str()), "the token of {secret_id}");
        }
    }
}

/// Grafana never returns secure fields, so a renewed token must be detected by its digest in jsonData.
#[test]
fn a_renewed_token_is_written_through_grafanas_api() {
    let (cluster, mut input) = protected(ONE_TENANT);
    let wanted = |input: &Input| {
        let objects = build(&cluster, &input.given);
        grafana_api::wanted("tracing/main", &objects.datasources[0])
    };
    let before = wanted(&input);
    let mut found = before.clone();
    found["secureJsonData"] = Value::Null;
    found["secureJsonFields"] = json!({"httpHeaderValue1": true});
    assert!(grafana_api::is_same(&before, &found));
    input
        .given
        .tokens
        .insert("tracing/trc-main-read".to_owned(), Token::random());
    assert!(!grafana_api::is_same(&wanted(&input), &found));
}

#[test]
fn a_renewed_token_changes_the_spec_that_grafana_operator_watches() {
    let (cluster, mut input) = protected(ONE_TENANT);
    let before = build(&cluster, &input.given);
    input
        .given
        .tokens
        .insert("tracing/trc-main-read".to_owned(), Token::random());
    let kind = DiscoveredKinds::GRAFANA_DATASOURCE;
    assert_ne!(foreign(&build(&cluster, &input.given), kind), foreign(&before, kind));
}

#[test]
fn a_declared_recovery_gives_spans_back_only_to_their_holder() {
    let (_, _, mut observed) = converged();
    for (recovery, holder, is_accepted) in [
        (Recovery::Automatic, Some("web/shop"), true),
        (Recovery::Automatic, Some("other/shop"), false),
        (Recovery::Automatic, None, false),
        (Recovery::Manual, Some("web/shop"), false),
    ] {
        let mut input = input(&format!(
            "{CLUSTER}  auth: {{mode: Header, tenancy: {{namespaceSelector: {{}}}}, access: {{mode: Required}}}}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {{name: shop, namespace: web, uid: t}}
spec: {{clusterRef: {{name: main, namespace: tracing}}}}"
        ));
        input.cluster.spec.storage.recovery = recovery;
        for node in observed.nodes.values_mut() {
            let holder = holder.map(str::to_owned);
            node.view.as_mut().unwrap().tenants = Some([("shop".to_owned(), TenantUse { holder })].into());
        }
        input.lookups.stored_tenants = observed.stored_tenants();
        let cluster = validated(&input);
        assert_eq!(cluster.tenants.verdicts[0].outcome.is_ok(), is_accepted, "{holder:?}");
        let written = cluster.settings.limits.tenant_holders.get("shop");
        assert_eq!(written.map(String::as_str), is_accepted.then_some("web/shop"));
    }
}

/// Whether a TracingTenant of another namespace is accepted, given the cluster's spec and the nodes' reports.
#[test]
fn existing_spans_are_given_to_a_tenant_only_by_adoption() {
    let (_, _, mut observed) = converged();
    let refusal = |auth: &str, tenant: &str, observed: &ObservedCluster| {
        let text = format!(
            "{CLUSTER}  auth: {{mode: Header, {auth}}}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {{name: shop, namespace: web, uid: t}}
spec:
  clusterRef: {{name: main, namespace: tracing}}
  spanMetrics: {{remoteWrite: [{{name: own, url: 'http://a/w'}}]}}
{tenant}"
        );
        let mut input = input(&text);
        input.lookups.stored_tenants = observed.stored_tenants();
        let cluster = validated(&input);
        let outcome = cluster.tenants.verdicts[0].outcome.as_ref();
        assert_eq!(cluster.settings.limits.tenants.contains_key("shop"), outcome.is_ok());
        // The span metrics of a rejected tenant are not sent to its receivers either.
        assert_eq!(
            cluster.settings.span_metrics.tenants.contains_key("shop"),
            outcome.is_ok()
        );
        outcome.err().map(|(rejection, _)| *rejection)
    };
    let name = |observed: &mut ObservedCluster, tenants: Option<BTreeMap<String, TenantUse>>| {
        for node in observed.nodes.values_mut() {
            node.view.as_mut().unwrap().tenants.clone_from(&tenants);
        }
    };
    let protected = "tenancy: {namespaceSelector: {}}, access: {mode: Required}";
    let accepted = "status: {conditions: [{type: Accepted, status: 'True', reason: Accepted, message: '', \
                    lastTransitionTime: '2026-12-01T00:00:00Z'}]}\n";
    // The tenant's namespace has lost its label for a moment.
    let accepted_before = "status: {acceptedAt: '2026-12-01T00:00:00Z', conditions: [{type: Accepted, status: 'False', reason: \
                           NamespaceNotAllowed, message: '', lastTransitionTime: '2026-12-02T00:00:00Z'}]}\n";
    assert_eq!(refusal(protected, "", &observed), None);
    name(&mut observed, Some([("shop".to_owned(), TenantUse::default())].into()));
    assert_eq!(refusal(protected, "", &observed), Some(Rejection::Claimed));
    assert_eq!(
        refusal("tenancy: {namespaceSelector: {}}, access: {mode: Open}", "", &observed),
        None
    );
    for (adopted, wanted) in [
        ("web/shop", None),
        ("web/*", None),
        ("web/sho", Some(Rejection::Claimed)),
        ("we/*", Some(Rejection::Claimed)),
    ] {
        let auth = format!("tenancy: {{namespaceSelector: {{}}, adopt: ['{adopted}']}}, access: {{mode: Required}}");
        assert_eq!(refusal(&auth, "", &observed), wanted, "{adopted}");
    }
    for tenant in [accepted, accepted_before] {
        assert_eq!(refusal(protected, tenant, &observed), None);
    }
    // Older nodes do not report their tenants; an accepted tenant stays accepted.
    name(&mut observed, None);
    assert_eq!(refusal(protected, "", &observed), Some(Rejection::NodesUnseen));
    assert_eq!(refusal(protected, accepted, &observed), None);
    // A rejected tenant keeps its reason while no node answers.
    observed.nodes.clear();
    let claimed = accepted.replace("'True', reason: Accepted", "'False', reason: Claimed");
    assert_eq!(refusal(protected, "", &observed), Some(Rejection::NodesUnseen));
    assert_eq!(refusal(protected, &claimed, &observed), Some(Rejection::Claimed));
}

/// Plans a cluster's access settings, checking that nodes accept them and that the settings file has them.
pub(crate) fn planned(text: &str, service_accounts: Option<&str>) -> (AccessSettings, AccessProblems) {
    let input = input(text);
    let cluster = validated(&input);
    let (_, _, mut observed) = converged();
    observed.lookups = input.lookups.clone();
    observed.service_accounts = service_accounts.map(|issuer| ServiceAccountIssuer {
        issuer: issuer.to_owned(),
        keys: "{}".to_owned(),
    });
    let plan = access::plan(&cluster, &observed, &mut Token::random);
    let planned = plan.settings;
    cluster.check_access(&planned).unwrap();

    let given = ObjectInputs {
        access: Some(planned.clone()),
        service_account_keys: service_accounts.map(|_| "{}".to_owned()),
        ..input.given
    };
    let files = build(&cluster, &given).config_maps.remove(0).data.unwrap();
    let read = settings::parse(&files["node.yaml"]).unwrap().access.unwrap();
    assert_eq!(read, planned);
    // The operator compares this hash to see whether nodes have loaded the policy.
    assert_eq!(read.hash(), planned.hash());
    // Key files are next to the settings file, because the whole ConfigMap is mounted.
    for file in read.issuers.values().filter_map(|issuer| issuer.jwks_file.as_ref()) {
        assert_eq!(file.parent().unwrap().to_str(), Some("/etc/vivace/config"));
        assert_eq!(files[file.file_name().unwrap().to_str().unwrap()], "{}");
    }
    (planned, plan.state.jwt)
}

/// The JWT grants, one per line.
fn by_jwt(access: &AccessSettings) -> Vec<String> {
    let line = |grant: &settings::Grant| {
        let jwt = grant.jwt.as_ref()?;
        let subject = jwt.subject.as_deref().unwrap_or("-");
        let (name, issuer) = (&grant.name, &jwt.issuer);
        Some(format!(
            "{name} {issuer} {subject} {:?} {:?} {:?}",
            jwt.claims, grant.tenants, grant.roles
        ))
    };
    access.grants.iter().filter_map(line).collect()
}

const API_SERVER: &str = "https://kubernetes.default.svc";

#[test]
fn only_nodes_that_know_the_setting_get_trust_emails() {
    let issuers = "issuers: [{name: sso, issuer: 'https://sso.example', audiences: [vivace], trustEmails: true}]";
    for (version, is_written) in [("0.6.0", false), ("0.7.0", true)] {
        let text = format!("{CLUSTER}  version: {version}\n  auth: {{access: {{mode: Required, {issuers}}}}}\n");
        assert_eq!(
            planned(&text, None).0.issuers["sso"].trust_emails,
            is_written,
            "{version}"
        );
    }
}

/// Pods authenticate with their ServiceAccount's JWT and users with single sign-on, so neither needs a token Secret.
#[test]
fn service_accounts_and_sso_users_get_jwt_grants() {
    let text = format!("{CLUSTER}{TENANTS}")
        .replace(
            "grants: [",
            "issuers: [{name: sso, issuer: 'https://sso.example/dev', audiences: [vivace], tokenHeader: X-ID-Token}], grants: [{name: \
             collector, tenants: ['*'], roles: [Write], jwt: {issuer: kubernetes, subject: 'system:serviceaccount:gateways:collector'}}, ",
        )
        .replace(
            "tenantId: web",
            "tenantId: web, access: {serviceAccounts: ['*', app], readers: [{issuer: other}, {issuer: sso, claims: {groups: payments}}]}",
        );
    let (access, problems) = planned(&text, Some(API_SERVER));
    let collector =
        r#"tracing/trc-main-collector kubernetes system:serviceaccount:gateways:collector {} ["*"] [Write]"#;
    let reader = r#"tracing/shop@reader:1 sso - {"groups": "payments"} ["web"] [Read]"#;
    assert_eq!(
        by_jwt(&access),
        [
            collector,
            r#"tracing/shop@ kubernetes system:serviceaccount:tracing:* {} ["web"] [Write]"#,
            r#"tracing/shop@app kubernetes system:serviceaccount:tracing:app {} ["web"] [Write]"#,
            reader,
        ]
    );
    assert_eq!(
        access.issuers["kubernetes"].audiences,
        ["tracing.vivace.dev/tracing/main"]
    );
    // A reader with an unknown issuer does not lock out the others.
    let shop = "tracing/shop";
    assert_eq!(problems.tenants[shop], AccessProblem::UnknownIssuer("other".to_owned()));
    assert!(problems.grants.is_empty());

    // Single sign-on works even if the API server's issuer is unknown, and one issuer is not added twice.
    let twice = AccessProblem::IssuerTwice("sso".to_owned());
    for (issuer, problem) in [(None, AccessProblem::NoKeys), (Some("https://sso.example/dev"), twice)] {
        let (access, problems) = planned(&text, issuer);
        assert_eq!(by_jwt(&access), [reader]);
        assert_eq!(problems.grants["collector"], problem);
        assert_eq!(problems.tenants[shop], problem);
    }
}

/// The grants of a single-tenant cluster name no tenant, but its TracingTenant's `spec.access` still applies.
#[test]
fn a_single_tenant_cluster_grants_its_tenants_service_accounts() {
    let tenant = TENANTS.split_once("---\n").unwrap().1.replace(
        "tenantId: web",
        &format!(
            "tenantId: {}, access: {{serviceAccounts: [app]}}",
            settings::listen::SINGLE_TENANT
        ),
    );
    let (access, problems) = planned(&format!("{CLUSTER}{ONE_TENANT}---\n{tenant}"), Some(API_SERVER));
    assert_eq!(
        by_jwt(&access),
        ["tracing/shop@app kubernetes system:serviceaccount:tracing:app {} [] [Write]"]
    );
    assert_eq!(problems, AccessProblems::default());
}

/// One tenant's spec neither invalidates the nodes' settings nor uses up the size budget of other tenants.
#[test]
fn too_many_grants_affect_only_their_tenant() {
    let claims = (0..8).map(|index| format!("c{index}: {}", "a".repeat(256)));
    let reader = format!("{{issuer: sso, claims: {{{}}}}}", claims.collect::<Vec<_>>().join(", "));
    let readers = vec![reader; 16].join(", ");
    let nameless = "{issuer: sso, claims: {'': a}}";
    let text = format!("{CLUSTER}{TENANTS}").replace(
        "grants: [",
        "issuers: [{name: sso, issuer: 'https://sso.example', audiences: [vivace]}], grants: [",
    );
    let tenant = |name: &str, access: &str| {
        format!(
            "---\napiVersion: tracing.vivace.dev/v1alpha1\nkind: TracingTenant\nmetadata: {{name: {name}, namespace: tracing, uid: \
             {name}}}\nspec: {{clusterRef: {{name: main}}, access: {{{access}}}}}\n"
        )
    };
    let text = [
        text,
        tenant("greedy", &format!("readers: [{readers}]")),
        tenant("modest", "serviceAccounts: [app]"),
        tenant("nameless", &format!("readers: [{nameless}]")),
    ]
    .concat();
    let (access, problems) = planned(&text, Some(API_SERVER));
    let found = problems
        .tenants
        .iter()
        .map(|(secret_id, problem)| (secret_id.as_str(), problem));
    assert_eq!(
        found.collect::<Vec<_>>(),
        [
            ("tracing/greedy", &AccessProblem::TooMany),
            ("tracing/nameless", &AccessProblem::Unusable)
        ]
    );
    assert!(
        by_jwt(&access)
            .iter()
            .any(|grant| grant.starts_with("tracing/modest@app "))
    );
}

#[test]
fn an_issuer_with_sign_in_gets_its_audience_scopes_and_secret() {
    let text = format!("{CLUSTER}{TENANTS}").replace(
        "grants: [",
        "issuers: [{name: sso, issuer: 'https://sso.example', audiences: [grafana], \
         signIn: {clientId: page, clientSecretName: oidc, scopes: [groups]}}], grants: [",
    );
    let (access, _) = planned(&text, None);
    assert_eq!(access.issuers["sso"].audiences, ["grafana", "page"]);
    let expected = settings::SignInSettings {
        client_id: "page".to_owned(),
        client_secret_file: Some("/etc/vivace/issuer-ca/sso.secret".into()),
        scopes: vec!["openid".to_owned(), "groups".to_owned()],
        token_url: None,
    };
    assert_eq!(access.issuers["sso"].sign_in, Some(expected));
    let input = input(&text);
    let sets = serde_json::to_string(&build(&validated(&input), &input.given).stateful_sets).unwrap();
    assert!(
        sets.contains(r#"{"key":"client-secret","path":"sso.secret"}"#),
        "{sets}"
    );
    assert!(sets.contains(r#""mountPath":"/etc/vivace/issuer-ca""#), "{sets}");
}
