//! Tests authorization and its counters for given settings and headers.

mod modes;

use std::time::Duration;

use futures::FutureExt as _;
use http::HeaderValue;
use http::header::AUTHORIZATION;
use model::ManualClock;
use serde_json::json;
use settings::TokenDigest;

use super::*;
use crate::identity::Identity;
use crate::tenant::{TENANT_HEADER, Tenancy};
use api_error::{ApiError, Kind};

const SHOP: &str = "vvt_0123456789abcdefghijABCDEFGHIJ0123456789sho";
const BOTH: &str = "vvt_0123456789abcdefghijABCDEFGHIJ0123456789two";
const GATE: &str = "0123456789abcdefghijABCDEFGHIJ0123456789abcdefg";
const NOW: u64 = 1_700_000_000_000_000_000;
/// A JWT that is valid for an hour from `NOW`, and the keys of its issuer.
const JWT: &str = include_str!("../../../server/fuzz/corpus/jwt/seed-0");
const JWKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../server/fuzz/corpus/jwks/seed-0");

fn digest(token: &str) -> String {
    let mut headers = HeaderMap::new();
    headers.insert(AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
    TokenDigest(credential::presented_token(&headers, &[]).unwrap().unwrap().digest).to_string()
}

/// Settings with three tokens: `SHOP` writes for one tenant, `BOTH` reads two, `GATE` has all roles for all tenants.
fn settings(mode: &str, more: &str) -> NodeSettings {
    let [shop, both, gate] = [SHOP, BOTH, GATE].map(digest);
    settings::parse(&format!(
        "{{listen: {{http: '0.0.0.0:3200'}}, tenancy: {{multitenancy_enabled: true, tenants_auto: false}},
          limits: {{tenants: {{known: {{}}}}}}, access: {{mode: {mode}, grants: [
            {{name: shop-app, token_sha256: ['{shop}'], tenants: [shop], roles: [write], expires: '2023-11-15T00:00:00Z'}},
            {{name: people, token_sha256: ['{both}'], tenants: [shop, bank], roles: [read]}},
            {{name: gate, token_sha256: ['{gate}'], tenants: ['*'], roles: [write, read, metrics, admin]}}{more}]}}}}"
    ))
    .unwrap()
}

/// Settings with grants for the bearer of `JWT`.
fn for_jwt(grants: &str) -> NodeSettings {
    settings::parse(&format!(
        "{{tenancy: {{multitenancy_enabled: true, tenants_auto: false}}, access: {{
          issuers: {{sso: {{issuer: 'https://sso.example', audiences: [vivace], jwks_file: '{JWKS}'}}}},
          grants: [{grants}]}}}}"
    ))
    .unwrap()
}

struct Node {
    access: Access,
    tenancy: Tenancy,
    clock: Arc<ManualClock>,
    metrics: Arc<Metrics>,
    notices: Arc<Notices>,
}

impl Node {
    fn new(settings: &NodeSettings) -> Self {
        let clock = Arc::new(ManualClock::at(NOW));
        let (metrics, notices) = (Metrics::new(), Arc::<Notices>::default());
        Self {
            access: Access::new(settings, clock.clone(), metrics.clone(), notices.clone()),
            tenancy: Tenancy::new(settings),
            clock,
            metrics,
            notices,
        }
    }

    fn write(&self, token: &str, tenant: &str) -> Result<String, (Kind, String)> {
        let headers = headers(token, tenant);
        let request = AccessRequest {
            roles: &[Role::Write],
            port: "otlp-http",
            client: &Client::default(),
            headers: &headers,
        };
        let writer = now(self.access.authorize_write(&self.tenancy, request));
        writer
            .map(|(sender, _)| sender.tenant.to_string())
            .map_err(kind_and_message)
    }

    /// The tenants that an authorized query reads.
    fn read(&self, token: &str, tenant: &str) -> Result<Vec<String>, (Kind, String)> {
        let mut headers = headers(token, tenant);
        now(self
            .access
            .authorize_request("http", &self.tenancy, (&[Role::Read], &Client::default()), &mut headers))
        .and_then(|_| self.tenancy.of_read(&headers))
        .map(|tenants| tenants.iter().map(ToString::to_string).collect())
        .map_err(kind_and_message)
    }

    fn check_role(&self, role: Role, token: &str) -> Result<(), Kind> {
        let mut headers = headers(token, "");
        let authorized =
            now(self
                .access
                .authorize_request("http", &self.tenancy, (&[role], &Client::default()), &mut headers));
        authorized.map(drop).map_err(|refusal| refusal.kind)
    }

    fn is_authenticated(&self, token: &str) -> bool {
        now(self.access.is_authenticated(&headers(token, "")))
    }

    fn request_count(&self, grant: &str, outcome: &str) -> u64 {
        let text = self.metrics.encode();
        let start = format!("vivace_access_requests_total{{grant=\"{grant}\",outcome=\"{outcome}\"}} ");
        let line = text.lines().find_map(|line| line.strip_prefix(&start));
        line.map_or(0, |count| count.parse().unwrap())
    }
}

/// Polls `future` once, because a token lookup must not wait.
fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("authorization does not wait")
}

fn headers(token: &str, tenant: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if !token.is_empty() {
        headers.insert(AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
    }
    if !tenant.is_empty() {
        headers.insert(TENANT_HEADER, tenant.parse().unwrap());
    }
    headers
}

fn kind_and_message(refusal: ApiError) -> (Kind, String) {
    (refusal.kind, refusal.message.into_owned())
}

#[test]
fn a_token_writes_for_its_tenants() {
    let node = Node::new(&settings("required", ""));
    let not_for = Err((Kind::Forbidden, "credential is not for that tenant".to_owned()));
    assert_eq!(node.write(SHOP, ""), Ok("shop".to_owned()));
    assert_eq!(node.write(SHOP, "shop"), Ok("shop".to_owned()));
    assert_eq!(node.write(SHOP, "known"), not_for);
    assert_eq!(node.write(SHOP, "nobody"), not_for);
    assert_eq!(node.write(SHOP, "shop|bank"), not_for);
    let may_not = |what: &str| Err((Kind::Forbidden, format!("credential may not {what}")));
    assert_eq!(node.write(BOTH, "shop"), may_not("write"));
    assert_eq!(node.read(SHOP, "shop"), may_not("read").map(|_: String| Vec::new()));
    // A grant for all tenants is subject to the rules for unconfigured tenants.
    assert_eq!(node.write(GATE, "known"), Ok("known".to_owned()));
    assert_eq!(node.write(GATE, "nobody").unwrap_err().0, Kind::Forbidden);
    assert_eq!(node.write(GATE, "a/b").unwrap_err().0, Kind::Unauthenticated);
    assert_eq!(node.write(GATE, "").unwrap_err().0, Kind::Rejected);
}

#[test]
fn a_query_reads_only_granted_tenants_and_defaults_to_the_only_one() {
    let node = Node::new(&settings(
        "required",
        ", {name: strangers, anonymous: true, tenants: [demo], roles: [read]}",
    ));
    assert_eq!(node.read(BOTH, "shop"), Ok(vec!["shop".to_owned()]));
    assert_eq!(node.read(BOTH, "shop|bank").unwrap().len(), 2);
    assert_eq!(node.read(BOTH, "shop|known").unwrap_err().0, Kind::Forbidden);
    assert_eq!(
        node.read(BOTH, ""),
        Err((
            Kind::Rejected,
            "credential is for several tenants: name one in X-Scope-OrgID".to_owned()
        ))
    );
    assert_eq!(node.read("", ""), Ok(vec!["demo".to_owned()]));
    assert_eq!(node.read("", "shop").unwrap_err().0, Kind::Forbidden);
    // An invalid credential does not fall back to the anonymous grant.
    assert_eq!(
        node.read("xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "").unwrap_err().0,
        Kind::Unauthenticated
    );
    assert_eq!(node.read("short", "").unwrap_err().0, Kind::Unauthenticated);
}

#[test]
fn metrics_and_admin_pages_need_their_own_roles() {
    let node = Node::new(&settings("required", ""));
    for role in [Role::Metrics, Role::Admin] {
        assert_eq!(node.check_role(role, GATE), Ok(()));
        assert_eq!(node.check_role(role, BOTH), Err(Kind::Forbidden));
        assert_eq!(node.check_role(role, ""), Err(Kind::Unauthenticated));
    }
    assert!(node.is_authenticated(SHOP) && !node.is_authenticated(""));
}

#[test]
fn a_grant_expires() {
    let node = Node::new(&settings("required", ""));
    assert!(node.write(SHOP, "shop").is_ok());
    node.clock.advance(Duration::from_secs(86_400));
    let ended = (
        Kind::Unauthenticated,
        "credential ended at 2023-11-15T00:00:00Z".to_owned(),
    );
    assert_eq!(node.write(SHOP, "shop"), Err(ended));
    assert!(!node.is_authenticated(SHOP));
}

#[test]
fn a_grant_expires_by_the_cluster_clock() {
    let node = Node::new(&settings("required", ""));
    node.clock.advance(Duration::from_secs(86_400));
    assert!(node.write(SHOP, "shop").is_err());
    node.access.correct_clock(Some(NOW));
    assert!(node.write(SHOP, "shop").is_ok());
    node.access.correct_clock(None);
    assert!(node.write(SHOP, "shop").is_err());
}

#[test]
fn without_multitenancy_a_token_is_for_the_one_tenant() {
    let shop = digest(SHOP);
    let yaml = format!("access: {{grants: [{{name: a, token_sha256: ['{shop}'], roles: [write, read]}}]}}");
    let node = Node::new(&settings::parse(&yaml).unwrap());
    assert_eq!(node.write(SHOP, "anything"), Ok("single-tenant".to_owned()));
    assert_eq!(node.read(SHOP, ""), Ok(vec!["single-tenant".to_owned()]));
    assert_eq!(node.write("", "").unwrap_err().0, Kind::Unauthenticated);
}

#[test]
fn observe_mode_serves_all_requests_and_counts_denials() {
    let node = Node::new(&settings("observe", ""));
    for (token, tenant, expected) in [
        (SHOP, "known", "known"),
        ("", "known", "known"),
        ("xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "known", "known"),
        (GATE, "known", "known"),
    ] {
        assert_eq!(node.write(token, tenant), Ok(expected.to_owned()), "{token}");
    }
    assert_eq!(
        node.write("", "").unwrap_err().0,
        Kind::Unauthenticated,
        "as without access control: no org id"
    );
    assert_eq!(node.write(SHOP, ""), Ok("shop".to_owned()), "as in mode `required`");
    assert_eq!(node.request_count("gate", "allowed"), 1);
    assert_eq!(node.request_count("shop-app", "would_refuse"), 1);
    assert_eq!(node.request_count("", "would_refuse"), 3);
    assert_eq!(node.request_count("", "refused"), 0);
}

#[test]
fn a_reload_opens_access_only_for_an_explicit_mode_open() {
    let required = settings("required", "");
    let node = Node::new(&required);
    assert_eq!(node.access.configure(&required), Ok(false));
    let mut lost = required.clone();
    lost.access = None;
    let problem = node.access.configure(&lost).unwrap_err();
    node.access.set_stale(Some(problem));
    assert!(node.write("", "known").is_err());
    assert!(node.notices.lines().contains("mode: open"), "{}", node.notices.lines());
    assert!(
        node.metrics
            .encode()
            .lines()
            .any(|line| line == "vivace_access_stale 1")
    );
    assert!(node.metrics.encode().contains("vivace_access_open 0"));

    assert_eq!(node.access.configure(&settings("open", "")), Ok(true));
    node.access.set_stale(None);
    assert_eq!(node.write("", "known"), Ok("known".to_owned()));
    assert_eq!(node.notices.lines(), "");
    assert!(node.metrics.encode().contains("vivace_access_open 1"));
    assert_eq!(node.access.configure(&lost), Ok(true));
}

#[test]
fn a_removed_grant_is_unknown_and_the_others_keep_their_counts() {
    let mut settings = settings("required", "");
    let node = Node::new(&settings);
    assert!(node.write(SHOP, "").is_ok() && node.write(GATE, "known").is_ok());
    settings.access.as_mut().unwrap().grants.remove(0);
    assert_eq!(node.access.configure(&settings), Ok(true));
    let unknown = node.write(SHOP, "").unwrap_err();
    assert_eq!(
        unknown,
        node.write("xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "").unwrap_err()
    );
    assert!(node.write(GATE, "known").is_ok());
    assert_eq!(node.request_count("gate", "allowed"), 2);
    assert!(!node.metrics.encode().contains("shop-app"));
}

#[test]
fn a_cached_jwt_is_checked_against_the_current_policy() {
    let mut settings = for_jwt("{name: a, jwt: {issuer: sso}, tenants: [shop], roles: [write]}");
    let node = Node::new(&settings);
    for _ in 0..2 {
        assert_eq!(node.write(JWT, ""), Ok("shop".to_owned()));
    }
    settings.access.as_mut().unwrap().grants.clear();
    assert_eq!(node.access.configure(&settings), Ok(true));
    assert_eq!(node.write(JWT, "").unwrap_err().0, Kind::Unauthenticated);
}

#[test]
fn a_cached_jwt_expires() {
    let node = Node::new(&for_jwt(
        "{name: a, jwt: {issuer: sso}, tenants: [shop], roles: [write]}",
    ));
    for _ in 0..2 {
        assert_eq!(node.write(JWT, ""), Ok("shop".to_owned()));
    }
    // The token's lifetime of an hour, and a minute of leeway.
    node.clock.advance(Duration::from_secs(3_660));
    let ended = "credential ended at 2023-11-14T23:13:20Z".to_owned();
    assert_eq!(node.write(JWT, ""), Err((Kind::Unauthenticated, ended)));
}

#[test]
fn the_status_page_shows_the_policy_and_no_secret() {
    let settings = settings("required", "");
    let node = Node::new(&settings);
    node.write(SHOP, "").unwrap();
    let page = node.access.page();
    let hash = settings.access.unwrap().hash();
    assert!(
        page.starts_with(&format!("mode: required\npolicy: \"{hash}\"\n")),
        "{page}"
    );
    let line = "\"shop-app\": {roles: [\"write\"], tenants: [\"shop\"], last_used: \"2023-11-14T22:13:20Z\", expires: ";
    assert!(page.contains(line), "{page}");
    assert!(page.contains("last_used: \"never\"") && !page.contains(SHOP));
}

#[test]
fn denials_carry_authentication_challenges() {
    let node = Node::new(&settings("required", ""));
    let challenges = |headers: HeaderMap| {
        let request = AccessRequest {
            roles: &[Role::Read],
            port: "http",
            client: &Client::default(),
            headers: &headers,
        };
        now(node.access.authorize_write(&node.tenancy, request)).unwrap_err()
    };
    let missing = challenges(headers("", ""));
    assert_eq!(
        missing.challenges,
        ["Bearer realm=\"vivace\"", "Basic realm=\"vivace\", charset=\"UTF-8\""]
    );
    assert!(!missing.message.contains("Grafana"));
    for (name, value, expected) in [
        ("sec-fetch-mode", "cors", 1),
        ("sec-fetch-mode", "navigate", 2),
        // The header that the web UI sends.
        ("x-requested-with", "fetch", 1),
    ] {
        let mut request = headers("", "");
        request.insert(name, HeaderValue::from_static(value));
        assert_eq!(
            challenges(request).challenges,
            &missing.challenges[..expected],
            "{name}: {value}"
        );
    }
    let mut streamed = headers("", "");
    streamed.insert("content-type", HeaderValue::from_static("application/grpc"));
    assert!(challenges(streamed).message.ends_with("while streaming is on"));
    let unknown = challenges(headers("xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", ""));
    assert_eq!(
        unknown.challenges[0],
        "Bearer realm=\"vivace\", error=\"invalid_token\""
    );
    let role = challenges(headers(SHOP, ""));
    assert_eq!(
        role.challenges,
        ["Bearer realm=\"vivace\", error=\"insufficient_scope\""]
    );
}

#[test]
fn tenants_are_taken_from_a_claim() {
    let node = Node::new(
        &settings::parse(
            "{tenancy: {multitenancy_enabled: true}, access: {
               issuers: {sso: {issuer: 'https://sso.example', audiences: [vivace], jwks_file: /nowhere}},
               grants: [
                 {name: teams, jwt: {issuer: sso}, tenants_from: claim.teams, roles: [read]},
                 {name: all, jwt: {issuer: sso, subject: root}, tenants: ['*'], roles: [read]}]}}",
        )
        .unwrap(),
    );
    let policy = node.access.policy.load_full().unwrap();
    let tenants = |claims: serde_json::Value| {
        let grants = policy.matching_grants("sso", claims.as_object().unwrap());
        let now = node.access.now();
        let identity = Identity::new("", grants, Timestamp::MAX, now).ok()?;
        let grant = Arc::clone(identity.grant(&[Role::Read]));
        assert!(grant.has_new_tenants());
        Some(grant.tenant_names().join(" "))
    };
    let many: Vec<_> = (1_000..1_300).map(|number| number.to_string()).collect();
    for (claims, expected) in [
        (json!({"teams": "shop"}), Some("shop")),
        (json!({"teams": ["shop", "bank", "shop"]}), Some("bank shop")),
        (json!({"teams": ["a/b", "", 1, "bank"]}), Some("bank")),
        (json!({"teams": ["a/b"]}), None),
        (json!({"teams": []}), None),
        (json!({}), None),
        // In a claim, `*` is an ordinary tenant name, not a wildcard.
        (json!({"teams": ["*", "bank"]}), Some("* bank")),
        (json!({"teams": ["shop"], "sub": "root"}), Some("*")),
        (json!({"sub": "root"}), Some("*")),
        (json!({"teams": many}), Some(&*many[..256].join(" "))),
    ] {
        assert_eq!(tenants(claims.clone()).as_deref(), expected, "{claims}");
    }
}

#[test]
fn matching_a_second_grant_keeps_the_permissions_of_the_first() {
    let one = "{name: shop, jwt: {issuer: sso}, tenants: [shop], roles: [write]}";
    let all = "{name: all, jwt: {issuer: sso, subject: a}, tenants: ['*'], roles: [write]}";
    let bank = "{name: bank, jwt: {issuer: sso}, tenants: [bank], roles: [write]}";
    for (grants, unnamed) in [
        (one.to_owned(), Ok("shop")),
        (format!("{one}, {all}"), Ok("shop")),
        (format!("{one}, {bank}"), Ok("shop")),
        (format!("{bank}, {one}"), Ok("bank")),
        (format!("{all}, {one}"), Err(Kind::Rejected)),
    ] {
        let node = Node::new(&for_jwt(&grants));
        assert_eq!(node.write(JWT, "shop"), Ok("shop".to_owned()), "{grants}");
        assert_eq!(node.write(JWT, "nobody").unwrap_err().0, Kind::Forbidden, "{grants}");
        let written = node.write(JWT, "").map_err(|(kind, _)| kind);
        assert_eq!(written, unnamed.map(str::to_owned), "{grants}");
    }
}

#[test]
fn a_sampler_may_name_only_its_own_tenant() {
    let node = Node::new(&settings("required", ""));
    let ask = |tenant: &str| {
        let (caller, mut headers) = ((&[Role::Write][..], &Client::default()), headers(SHOP, tenant));
        let authorized = now(node
            .access
            .authorize_request("http", &node.tenancy, caller, &mut headers));
        authorized.map(drop).map_err(|refusal| refusal.kind)
    };
    assert_eq!(
        [ask(""), ask("shop"), ask("bank")],
        [Ok(()), Ok(()), Err(Kind::Forbidden)]
    );
}

#[test]
fn a_scraper_reads_metrics_from_spans_of_its_tenants() {
    let scraper = "vvt_0123456789abcdefghijABCDEFGHIJ0123456789met";
    let all = "vvt_0123456789abcdefghijABCDEFGHIJ0123456789all";
    let [one, none] = [scraper, all].map(digest);
    let node = Node::new(&settings(
        "required",
        &format!(
            ", {{name: scraper, token_sha256: ['{one}'], tenants: [shop], roles: [metrics]}},
             {{name: all, token_sha256: ['{none}'], roles: [metrics]}}"
        ),
    ));
    let read = |token: &str, tenant: &str| {
        let mut headers = headers(token, tenant);
        let roles = [Role::Read, Role::Metrics];
        let authorized =
            now(node
                .access
                .authorize_request("http", &node.tenancy, (&roles, &Client::default()), &mut headers));
        authorized
            .map_err(kind_and_message)
            .map(|_| headers[TENANT_HEADER].to_str().unwrap().to_owned())
    };
    assert_eq!(read(scraper, ""), Ok("shop".to_owned()));
    assert_eq!(read(BOTH, "shop"), Ok("shop".to_owned()));
    let not_for = Err((Kind::Forbidden, "credential is not for that tenant".to_owned()));
    assert_eq!(read(scraper, "bank"), not_for);
    assert_eq!(read(all, "shop"), not_for);
    assert_eq!(read(all, ""), not_for);
    assert_eq!(read(SHOP, "").unwrap_err().1, "credential may not read");
}

#[test]
fn only_a_grant_for_all_spans_of_any_tenant_reads_all_tenants_at_once() {
    let with_view =
        r#", {name: team, anonymous: true, tenants: ['*'], roles: [read], spans: '{ resource.team = "a" }'}"#;
    let node = Node::new(&settings("required", with_view));
    let is_allowed = |token| {
        now(node
            .access
            .authorize_all_tenants("http", &Client::default(), &headers(token, "")))
        .is_ok()
    };
    assert_eq!([GATE, BOTH, SHOP, ""].map(is_allowed), [true, false, false, false]);
}
