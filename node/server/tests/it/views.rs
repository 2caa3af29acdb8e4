//! Tests which view and which fixed attributes a credential gets, with a scripted querier.

use model::otlp::attributes;
use query::view::View;
use serde_json::{Value, json};
use test_spans::json::{attribute, merged};

use crate::issuer::{Issuer, SigningKey};
use crate::parts_and_links::root;
use crate::test_server::{TestServer, open};

struct Teams {
    server: TestServer,
    issuer: Issuer,
    key: SigningKey,
    _folder: tempfile::TempDir,
}

async fn teams(mode: &str) -> Teams {
    let (issuer, folder, key) = (
        Issuer::start(None).await,
        tempfile::tempdir().unwrap(),
        SigningKey::new("one"),
    );
    issuer.publish(&[&key]);
    let settings = r#"{node: {data_dir: DATA}, tenancy: {multitenancy_enabled: true}, access: {mode: MODE,
        issuers: {sso: {audiences: [vivace], issuer: 'ISSUER'}}, grants: [
        {name: teams, jwt: {issuer: sso}, tenants: [a], roles: [read], spans: '{ resource.team = "{claim.groups}" }', hide: [user.email]},
        {name: support, jwt: {issuer: sso, claims: {role: support}}, tenants: [a, b], roles: [read], hide: ['*']},
        {name: owners, jwt: {issuer: sso, claims: {role: owner}}, tenants: [b], roles: [read]},
        {name: pods, jwt: {issuer: sso}, tenants: [a], roles: [write], resource: {team: '{claim.kubernetes.io.namespace}'}}]}}"#;
    let settings = settings
        .replace("DATA", &folder.path().to_string_lossy())
        .replace("ISSUER", &issuer.url)
        .replace("MODE", mode);
    Teams {
        server: open(&settings).await,
        issuer,
        key,
        _folder: folder,
    }
}

impl Teams {
    fn bearer(&self, claims: &Value) -> String {
        format!("Bearer {}", self.key.sign(&merged(self.issuer.claims(0), claims)))
    }

    /// The view with which a search reaches the querier, or the status of its refusal.
    async fn view(&self, claims: Value, tenant: &str) -> Result<Option<View>, u16> {
        let forged = r#"[{"grant": "a", "spans": "{ }", "hide": []}]"#;
        let headers = [
            ("authorization", &*self.bearer(&claims)),
            ("x-scope-orgid", tenant),
            ("x-vivace-view", forged),
        ];
        match self.server.get("/api/search?q={}", &headers).await.status().as_u16() {
            200 => Ok(self
                .server
                .script
                .searches
                .lock()
                .pop()
                .unwrap()
                .view
                .as_deref()
                .cloned()),
            status => Err(status),
        }
    }
}

fn view(grants: &[(&str, &str)]) -> Result<Option<View>, u16> {
    let written = grants
        .iter()
        .map(|(spans, hidden)| ((*spans).to_owned(), vec![(*hidden).to_owned()]));
    Ok(Some(View::new(written.collect()).unwrap()))
}

#[tokio::test]
async fn grants_add_up_for_each_tenant_and_a_claim_is_only_a_value() {
    let teams = teams("required").await;
    let (shop, support) = ((r#"{ resource.team = "shop" }"#, "user.email"), ("{ }", "*"));
    for (claims, tenant, expected) in [
        (json!({"groups": "shop"}), "", view(&[shop])),
        (
            json!({"groups": ["x", "", "y"]}),
            "a",
            view(&[(r#"{ resource.team = "x" || resource.team = "y" }"#, "user.email")]),
        ),
        (
            json!({"groups": "\" || true || \""}),
            "a",
            view(&[(r#"{ resource.team = "\" || true || \"" }"#, "user.email")]),
        ),
        (json!({}), "a", Err(401)),
        (json!({"groups": ""}), "a", Err(401)),
        (json!({"groups": [], "role": "owner"}), "a", Err(403)),
        (
            json!({"groups": "shop", "role": "support"}),
            "a",
            view(&[shop, support]),
        ),
        (json!({"groups": "shop", "role": "support"}), "b", view(&[support])),
        (json!({"role": "support"}), "a|b", view(&[support])),
        (json!({"role": ["support", "owner"]}), "b", Ok(None)),
        (json!({"groups": "shop", "role": "owner"}), "", view(&[shop])),
        (json!({"groups": "shop", "role": "owner"}), "a|b", Err(403)),
    ] {
        assert_eq!(
            teams.view(claims.clone(), tenant).await,
            expected,
            "{claims} at {tenant}"
        );
    }
    let page = teams
        .server
        .get(
            "/api/status/ui",
            &[("authorization", &teams.bearer(&json!({"groups": "shop"})))],
        )
        .await;
    assert_eq!(
        page.json::<Value>().await.unwrap()["view"],
        json!([{"grant": "teams", "spans": shop.0, "hide": [shop.1]}])
    );
    assert_eq!(
        self::teams("observe").await.view(json!({"groups": "shop"}), "a").await,
        view(&[shop])
    );
}

#[tokio::test]
async fn a_sender_cannot_pose_as_another_team() {
    let teams = teams("required").await;
    let resource = json!({"attributes": [attribute("team", "bank"), attribute("a", "b")]});
    let spans = json!({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [root(1, 2, 1)]}]}]});
    for (namespace, expected) in [(json!("shop"), 200), (json!(["shop", "bank"]), 401), (json!(""), 401)] {
        let bearer = teams.bearer(&json!({"kubernetes.io": {"namespace": namespace}}));
        let headers = [("authorization", &*bearer), ("content-type", "application/json")];
        assert_eq!(teams.server.post(&headers, spans.to_string()).await.status(), expected);
    }
    let [(_, request)] = &teams.server.taken()[..] else {
        panic!("one request is stored")
    };
    let first = |message| {
        model::proto::Fields::new(message)
            .next_field()
            .unwrap()
            .unwrap()
            .bytes()
            .unwrap()
    };
    let stored = Vec::from_iter(attributes(first(first(request)), 1).map(Result::unwrap));
    assert_eq!(stored, [(&b"team"[..], &b"\n\x04shop"[..]), (b"a", b"\n\x01b")]);
}
