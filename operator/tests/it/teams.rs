//! Tests of redaction rules and grants with views, from the resources to the nodes' settings and Grafana.

use crds::cluster::redaction::RedactRule;
use crds::tenant::TracingTenantStatus;
use serde_json::json;
use vivace_operator::cluster::adoption::StoredTenants;
use vivace_operator::objects::build;
use vivace_operator::validate::validate;

use crate::access::{CLUSTER, planned, protected};
use crate::objects::{Input, environment, input, validated};

const AUTH: &str = "  auth:
    mode: Header
    access:
      mode: Required
      issuers: [{name: sso, issuer: 'https://sso.example', audiences: [vivace]}]
      grants: [{name: support, tenants: ['*'], roles: [Read], hide: [user.email]}]
";
const GRANTS: &str = r#"access: {grants: [
    {name: web, roles: [Read, Write], spans: '{ resource.team = "web" }', resource: {team: web}},
    {name: all, roles: [Read], jwt: {issuer: sso, claims: {a: b}}, spans: '{ resource.team = "{claim.groups}" }'},
    {name: wrong, roles: [Read], spans: '{ span.team = "web" }'}]}"#;

fn with_tenant(cluster: &str, tenant: &str) -> String {
    format!(
        "{cluster}---\napiVersion: tracing.vivace.dev/v1alpha1\nkind: TracingTenant\nmetadata: {{name: shop, namespace: tracing, \
         uid: t}}\nspec: {{clusterRef: {{name: main}}, {tenant}}}\n"
    )
}

fn tenant_input(tenant: &str) -> Input {
    input(&with_tenant(&format!("{CLUSTER}{AUTH}"), tenant))
}

fn wrong_field(input: &Input) -> String {
    let problem = validated(input).tenants.verdicts.remove(0).privacy_problem;
    problem.unwrap().field
}

#[test]
fn valid_grants_reach_the_nodes_with_their_restrictions() {
    let (access, _) = planned(&with_tenant(&format!("{CLUSTER}{AUTH}"), GRANTS), None);
    let restricted = access.grants.iter().filter_map(|grant| {
        let restriction = json!([grant.tenants, grant.spans, grant.hide, grant.resource]);
        (grant.spans.is_some() || !grant.hide.is_empty()).then_some(restriction)
    });
    assert_eq!(
        Vec::from_iter(restricted),
        [
            json!([["*"], null, ["user.email"], {}]),
            json!([["shop"], r#"{ resource.team = "web" }"#, [], {"team": "web"}]),
            json!([["shop"], r#"{ resource.team = "{claim.groups}" }"#, [], {}]),
        ]
    );
    assert!(access.grants.iter().all(|grant| !grant.name.contains("wrong")));
    assert_eq!(wrong_field(&tenant_input(GRANTS)), "spec.access.grants[2].spans");
}

#[test]
fn each_view_has_a_data_source_with_its_own_credential() {
    let (cluster, input) = protected(&with_tenant(AUTH, GRANTS));
    let sources = build(&cluster, &input.given).datasources;
    let found = sources.iter().map(|source| {
        let mut secrets = input.given.tokens.iter();
        let secret = secrets.find(|(_, token)| Some(*token) == source.token.as_ref());
        json!([
            source.grant,
            secret.map(|(id, _)| id),
            source.json_data.get("oauthPassThru")
        ])
    });
    assert_eq!(
        Vec::from_iter(found),
        [
            json!(["web", "tracing/trt-shop-web", false]),
            json!(["all", null, true]),
            json!(["support", "tracing/trc-main-support", false]),
        ]
    );
}

#[test]
fn a_tenants_invalid_rule_leaves_its_former_rules_in_effect() {
    let mut input = tenant_input("limits: {redact: [{attribute: new}, {pattern: '('}]}");
    let former: Vec<RedactRule> = serde_json::from_value(json!([{"attribute": "former"}])).unwrap();
    input.lookups.candidates[0].tenant.status = Some(TracingTenantStatus {
        redact: Some(former),
        ..TracingTenantStatus::default()
    });
    assert_eq!(
        json!(validated(&input).settings.limits.tenants["shop"].redact),
        json!([{"attribute": "former", "with": "[redacted]"}, {"attribute": "new", "with": "[redacted]"}])
    );
    assert_eq!(wrong_field(&input), "spec.limits.redact[1].pattern");
}

#[test]
fn a_hash_without_a_key_is_replaced_for_a_tenant_and_refused_for_a_cluster() {
    let rules = "limits: {redact: [{attribute: a, with: hash}]}";
    let of_tenant = tenant_input(rules);
    assert_eq!(
        json!(validated(&of_tenant).settings.limits.tenants["shop"].redact),
        json!([{"attribute": "a", "with": "[redacted]"}])
    );
    assert_eq!(wrong_field(&of_tenant), "spec.limits.redact[0].with");

    let of_cluster = input(&format!("{CLUSTER}  {rules}\n"));
    let refusal = validate(&of_cluster.cluster, &of_cluster.lookups, &environment()).unwrap_err();
    assert!(format!("{refusal:?}").contains("redactKeySecretName"), "{refusal:?}");
}

#[test]
fn a_new_tenant_with_a_bad_pattern_or_limit_takes_no_span() {
    for limits in ["redact: [{attribute: a}, {pattern: '('}]", "maxSearchRange: 0s"] {
        let input = tenant_input(&format!("retention: {{default: 90d}}, limits: {{{limits}}}"));
        let current = validated(&input).settings.limits;
        assert_eq!(
            json!([current.suspended_tenants, current.tenants]),
            json!([["shop"], {}])
        );
    }
}

#[test]
fn a_lost_tenant_leaves_the_named_ones_once_nodes_have_stored_its_policy() {
    let mut input = input(&format!("{CLUSTER}{AUTH}    tenancy: {{mode: Strict}}\n"));
    input.lookups.former_limits = crate::test_yaml::parse("tenants: {shop: {retention: 90d}}");
    let with_leader = StoredTenants::Known([("shop".to_owned(), None)].into());
    for (stored, is_synced, entries) in [
        (&with_leader, false, 1),
        (&StoredTenants::Unknown, true, 1),
        (&with_leader, true, 0),
    ] {
        input.lookups.stored_tenants = stored.clone();
        input.lookups.has_synced_limits = is_synced;
        assert_eq!(validated(&input).settings.limits.tenants.len(), entries);
    }
}

#[test]
fn views_keep_their_data_sources_without_the_whole_tenants() {
    let (cluster, input) = protected(&with_tenant(AUTH, &format!("{GRANTS}, grafana: {{enabled: false}}")));
    let sources = build(&cluster, &input.given).datasources;
    assert_eq!(
        json!(Vec::from_iter(sources.iter().map(|source| &source.grant))),
        json!(["web", "all", "support"])
    );
}
