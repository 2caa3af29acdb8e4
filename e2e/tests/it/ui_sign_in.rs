//! Tests of signing in to the web UI, in a real Chromium: with a real OpenID Connect provider, and by a link.

use std::process::Command;
use std::time::Duration;

use serde_json::json;
use vivace_e2e::browser::{Browser, Options, key};
use vivace_e2e::process::{Process, free_addr};
use vivace_e2e::tools::Tool;

use crate::fixture::{binary, fixture, token};
use crate::ui::open_node;

/// Shown by the status screen to a reader.
const STATUS: &str = "OTLP over gRPC";

/// Ends the browser, whose console may only have refusals of the node.
async fn end(browser: Browser) {
    let errors = browser.console_errors().await.unwrap();
    assert!(errors.iter().all(|line| line.contains("status of 40")), "{errors:?}");
    browser.end().await.unwrap();
}

async fn log_in(browser: &Browser, name: &str) {
    browser.click(".providers button").await.unwrap();
    browser.click("[name=login]").await.unwrap();
    browser.keys(&format!("{name}{}", key::ENTER)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and oidc-provider"]
async fn people_sign_in_with_an_openid_connect_provider() {
    let address = free_addr().unwrap();
    let issuer = format!("http://{address}");
    let sign_in = json!({"client_id": "vivace", "scopes": ["openid", "email", "groups"]});
    let settings = json!({"access": {
        "issuers": {"sso": {"issuer": issuer, "audiences": ["vivace"], "sign_in": sign_in}},
        "grants": [{"name": "people", "jwt": {"issuer": "sso", "claims": {"groups": "tracing"}}, "roles": ["read"]}],
    }});
    let fixture = fixture("ui::sign_in", settings);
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
    let logs = fixture.scratch.path();
    let mut provider = Process::start("provider", command, logs).await.unwrap();
    provider.wait_for_port(address, Duration::from_secs(60)).await.unwrap();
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
