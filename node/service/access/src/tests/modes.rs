//! Tests `protect_reads`, and policies whose file has another tenancy than the running node.

use super::*;

const UNKNOWN: &str = "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx";
const SINGLE: &str = TenantId::SINGLE;

impl Node {
    fn reload(&self, settings: &NodeSettings) {
        self.tenancy.configure(&settings.limits);
        assert_eq!(self.access.configure(settings), Ok(true));
    }

    fn written(&self, token: &str, tenant: &str) -> Result<String, Kind> {
        self.write(token, tenant).map_err(|(kind, _)| kind)
    }
}

/// Settings without multitenancy, in which `SHOP` reads and writes.
fn single(mode: &str) -> NodeSettings {
    let grant = format!("{{name: a, token_sha256: ['{}'], roles: [write, read]}}", digest(SHOP));
    settings::parse(&format!("access: {{mode: {mode}, grants: [{grant}]}}")).unwrap()
}

#[test]
fn protect_reads_accepts_every_sender_and_refuses_all_else() {
    let node = Node::new(&settings("protect_reads", ""));
    for token in ["", UNKNOWN, BOTH, SHOP] {
        assert_eq!(node.written(token, "known"), Ok("known".to_owned()), "{token}");
    }
    assert_eq!(node.check_role(Role::Write, ""), Ok(()), "a sampler");
    assert_eq!(node.request_count("", "would_refuse"), 3);
    assert_eq!(
        node.written(SHOP, "shop"),
        Ok("shop".to_owned()),
        "only its grant names the tenant"
    );
    assert_eq!(node.read("", "known").unwrap_err().0, Kind::Unauthenticated);
    assert_eq!(node.read(BOTH, "known").unwrap_err().0, Kind::Forbidden);
    assert_eq!(node.read(BOTH, "shop"), Ok(vec!["shop".to_owned()]));
    for role in [Role::Metrics, Role::Admin] {
        assert_eq!(node.check_role(role, ""), Err(Kind::Unauthenticated));
    }
    assert!(!node.is_authenticated(""));
}

#[test]
fn an_import_needs_a_grant_where_reading_does() {
    for (mode, token, is_allowed) in [
        ("protect_reads", "", false),
        ("protect_reads", SHOP, true),
        ("observe", "", true),
    ] {
        let node = Node::new(&single(mode));
        let headers = headers(token, "");
        let request = AccessRequest {
            roles: &[Role::Write],
            port: "otlp-http",
            client: &Client::default(),
            headers: &headers,
        };
        let decision = now(node.access.authorize_import(&node.tenancy, request));
        assert_eq!(decision.is_ok(), is_allowed, "{mode} {token}");
    }
}

#[test]
fn a_sender_without_a_tenant_gets_single_tenant_only_if_a_writer_names_it() {
    let former = |role| {
        format!(
            ", {{name: former, token_sha256: ['{}'], tenants: [{SINGLE}], roles: [{role}]}}",
            "1".repeat(64)
        )
    };
    for (mode, more, expected) in [
        ("protect_reads", former("write"), Ok(SINGLE)),
        ("observe", former("write"), Ok(SINGLE)),
        ("protect_reads", former("read"), Err(Kind::Unauthenticated)),
        ("protect_reads", String::new(), Err(Kind::Unauthenticated)),
        ("required", former("write"), Err(Kind::Unauthenticated)),
        ("open", former("write"), Err(Kind::Unauthenticated)),
    ] {
        let node = Node::new(&settings(mode, &more));
        for token in ["", UNKNOWN] {
            assert_eq!(node.written(token, ""), expected.map(str::to_owned), "{mode} {more}");
        }
        let revoked = format!("{}{UNKNOWN}", credential::TOKEN_PREFIX);
        assert_eq!(node.written(&revoked, ""), Err(Kind::Unauthenticated), "{mode} {more}");
    }
}

#[test]
fn a_policy_for_multitenancy_applies_before_the_restart() {
    for mode in ["required", "protect_reads"] {
        let node = Node::new(&single(mode));
        node.reload(&settings(mode, ""));
        assert_eq!(node.written(SHOP, ""), Err(Kind::Unavailable), "{mode}");
        assert_eq!(node.read(BOTH, "shop").unwrap_err().0, Kind::Forbidden);
        assert_eq!(node.written(GATE, "known"), Ok(SINGLE.to_owned()));
        assert_eq!(node.read(GATE, "known"), Ok(vec![SINGLE.to_owned()]));
    }
}

#[test]
fn a_policy_without_multitenancy_applies_before_the_restart() {
    let node = Node::new(&settings("required", ""));
    node.reload(&single("required"));
    assert_eq!(node.written(GATE, "known"), Err(Kind::Unauthenticated));
    assert_eq!(node.written(SHOP, ""), Ok(SINGLE.to_owned()));
    assert_eq!(node.written(SHOP, "shop"), Err(Kind::Forbidden));
    assert_eq!(node.read(SHOP, ""), Ok(vec![SINGLE.to_owned()]));
    assert_eq!(node.read(SHOP, "shop").unwrap_err().0, Kind::Forbidden);
}

#[test]
fn without_multitenancy_the_senders_of_a_tenant_with_rules_retry() {
    let node = Node::new(&single("open"));
    let pending = format!(
        "{{tenancy: {{multitenancy_enabled: true}},
          limits: {{suspended_tenants: [bank], tenants: {{shop: {{redact: [{{attribute: a}}]}}, zoo: {{retention: 3d}}}}}},
          access: {{mode: protect_reads, grants: [{{name: a, token_sha256: ['{}'], tenants: [{SINGLE}, shop], roles: [write]}}]}}}}",
        digest(SHOP)
    );
    node.reload(&settings::parse(&pending).unwrap());
    for (token, tenant) in [("", "shop"), ("", "bank"), ("", "zoo, shop"), (SHOP, "")] {
        assert_eq!(node.written(token, tenant), Err(Kind::Unavailable), "{tenant}");
    }
    for (token, tenant) in [("", ""), ("", "zoo"), ("", "a/b"), (SHOP, SINGLE)] {
        assert_eq!(node.written(token, tenant), Ok(SINGLE.to_owned()), "{tenant}");
    }
}

#[test]
fn a_role_needs_a_credential_unless_the_mode_or_the_anonymous_grant_gives_it() {
    let anonymous = ", {name: strangers, anonymous: true, tenants: [demo], roles: [read]}";
    for (mode, more, expected) in [
        ("required", "", [true, true]),
        ("required", anonymous, [true, false]),
        ("protect_reads", "", [false, true]),
        ("observe", "", [false, false]),
    ] {
        let access = Node::new(&settings(mode, more)).access;
        let needs = [Role::Write, Role::Read].map(|role| access.needs_credential(&[role, Role::Admin]));
        assert_eq!(needs, expected, "{mode} {more}");
    }
}

#[test]
fn a_store_that_has_required_tokens_serves_nobody_without_the_section() {
    let node = Node::new(&NodeSettings::default());
    node.access.follow_store(true);
    assert_eq!(node.written("", ""), Err(Kind::Unavailable));
    assert_eq!(node.read("", "").unwrap_err().0, Kind::Unavailable);
    assert!(!node.is_authenticated("") && node.notices.lines().contains("mode: open"));
    node.reload(&single("open"));
    assert!(node.read("", "").is_ok());
    assert_eq!(node.notices.lines(), "");
}
