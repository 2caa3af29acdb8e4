//! Tests of signing in to the web UI, in a real Chromium: with a real OpenID Connect provider, and by a link.

use std::process::Command;
use std::time::Duration;

use prost::Message as _;
use serde_json::{Value, json};
use vivace_e2e::browser::{Browser, Options, key};
use vivace_e2e::client::hex;
use vivace_e2e::process::{Process, free_addr};
use vivace_e2e::shop::trace_id;
use vivace_e2e::tools::Tool;

use crate::fixture::{Fixture, binary, fixture, token};
use crate::ui::{open_node, shop_now};

/// Shown by the status screen to a reader.
const STATUS: &str = "OTLP over gRPC";

/// Ends the browser, whose console may only have refusals of the node.
async fn end(browser: Browser) {
    // A page that has just signed out would go on being refused after the console is read.
    let blank = json!({"url": "about:blank"});
    browser.devtools("Page.navigate", &blank).await.unwrap();
    let errors = browser.console_errors().await.unwrap();
    assert!(errors.iter().all(|line| line.contains("status of 40")), "{errors:?}");
    browser.end().await.unwrap();
}

async fn log_in(browser: &Browser, name: &str) {
    browser.click(".providers button").await.unwrap();
    browser.click("[name=login]").await.unwrap();
    browser.keys(&format!("{name}{}", key::ENTER)).await.unwrap();
}

/// Starts the provider, and prepares a node with these grants for its users. The last value is the issuer's URL.
async fn with_provider(test: &str, grants: Value) -> (Process, Fixture, String) {
    let address = free_addr().unwrap();
    let issuer = format!("http://{address}");
    let sign_in = json!({"client_id": "vivace", "scopes": ["openid", "email", "groups"]});
    let issuers = json!({"sso": {"issuer": issuer, "audiences": ["vivace"], "sign_in": sign_in}});
    let fixture = fixture(test, json!({"access": {"issuers": issuers, "grants": grants}}));
    let mut command = Command::new("node");
    command
        .args([
            "--input-type=module",
            "--eval",
            include_str!("oidc_provider.mjs"),
            "provider",
        ])
        .arg(Tool::OidcProvider.obtain().unwrap())
        .arg(address.port().to_string());
    let mut provider = Process::start("provider", command, fixture.scratch.path())
        .await
        .unwrap();
    provider.wait_for_port(address, Duration::from_secs(60)).await.unwrap();
    (provider, fixture, issuer)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and oidc-provider"]
async fn two_teams_see_their_own_parts_of_one_trace() {
    let (token, sender) = token(&binary(), &["--role", "write"]);
    let spans = r#"{ resource.service.name = "{claim.groups}" }"#;
    let teams = json!({"name": "teams", "jwt": {"issuer": "sso"}, "roles": ["read"], "spans": spans});
    let (_provider, fixture, _) = with_provider("ui::teams", json!([sender, teams])).await;
    let node = fixture.start().await;
    let export = reqwest::Client::new().post(format!("{}/v1/traces", node.otlp_http_url()));
    let export = export
        .bearer_auth(token)
        .header("content-type", "application/x-protobuf");
    assert_eq!(
        export.body(shop_now().encode_to_vec()).send().await.unwrap().status(),
        200
    );

    let browser = Browser::start(fixture.scratch.path(), Options::default())
        .await
        .unwrap();
    let home = format!("{}/", node.http_url());
    let names = ["POST /checkout", "POST /charge"];
    for (team, [own, foreign]) in [("frontend", names), ("payment", [names[1], names[0]])] {
        browser.open(&home).await.unwrap();
        log_in(&browser, team).await;
        // The team's topmost span is its root, also below a foreign one.
        let roots = format!("{home}?q=%7BnestedSetParent%3C0%7D");
        browser.text(own).await.unwrap();
        browser.open(&roots).await.unwrap();
        browser.text(own).await.unwrap();
        browser
            .open(&format!("{home}?trace={}", hex(&trace_id(0))))
            .await
            .unwrap();
        for shown in ["View: teams", own, "(hidden)"] {
            browser.text(shown).await.unwrap();
        }
        let text = browser.run("return document.body.innerText", &[]).await.unwrap();
        assert!(!text.to_string().contains(foreign), "{text}");
        browser.click("#sign-out").await.unwrap();
        let forgotten = browser.devtools("Network.clearBrowserCookies", &json!({})).await;
        forgotten.unwrap();
    }
    end(browser).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and oidc-provider"]
async fn people_sign_in_with_an_openid_connect_provider() {
    let grants =
        json!([{"name": "people", "jwt": {"issuer": "sso", "claims": {"groups": "tracing"}}, "roles": ["read"]}]);
    let (_provider, fixture, issuer) = with_provider("ui::sign_in", grants).await;
    let logs = fixture.scratch.path();
    let node = fixture.start().await;
    let browser = Browser::start(logs, Options::default()).await.unwrap();
    let page = format!("{}/", node.http_url());

    // An answer that this tab did not ask for is not redeemed.
    browser.open(&format!("{page}?code=a&state=b")).await.unwrap();
    browser.text("it was not begun in this tab").await.unwrap();
    browser.open(&format!("{page}?status")).await.unwrap();
    log_in(&browser, "").await;
    browser.text("The sign-in has failed: access_denied").await.unwrap();

    log_in(&browser, "ann").await;
    let signed_in = "document.getElementById('sign-out')?.title === 'Signed in as ann@example.com'";
    browser.until(signed_in).await.unwrap();
    browser.until("location.search === '?status'").await.unwrap();
    browser.text(STATUS).await.unwrap();

    // A token that has expired is replaced without a prompt, because the provider still knows the user.
    let expire = "const [head, claims, signature] = sessionStorage['vivace.token'].split('.'); \
        const expired = JSON.stringify({ iss: arguments[0], exp: 1 }); \
        sessionStorage['vivace.token'] = [head, btoa(expired).replaceAll('=', ''), signature].join('.')";
    browser.run(expire, &[json!(issuer)]).await.unwrap();
    browser.open(&format!("{page}?status")).await.unwrap();
    browser.until(signed_in).await.unwrap();
    browser.text(STATUS).await.unwrap();

    // The grants decide: the provider knows Bob, but he is not in the group.
    browser.click("#sign-out").await.unwrap();
    browser
        .devtools("Network.clearBrowserCookies", &json!({}))
        .await
        .unwrap();
    log_in(&browser, "bob").await;
    browser.text("credential is not valid here").await.unwrap();
    end(browser).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_token_in_the_fragment_signs_in_and_leaves_the_history() {
    let (token, grant) = token(&binary(), &["--role", "read"]);
    let (node, browser, _fixture) = open_node(
        "ui::fragment",
        json!({"access": {"grants": [grant]}}),
        Options::default(),
    )
    .await;
    let link = format!("{}/?status#token={token}", node.http_url());
    // The second time, the link opens in a tab that already shows the page.
    for _ in 0..2 {
        browser.open(&link).await.unwrap();
        browser.text(STATUS).await.unwrap();
        let script = "return navigation.entries().filter(({ url }) => url.includes('#')).length";
        assert_eq!(browser.run(script, &[]).await.unwrap(), 0);
        browser.click("#sign-out").await.unwrap();
        browser.text("A token is needed here.").await.unwrap();
    }
    end(browser).await;
}
