//! Tests of saving queries and archiving traces in a real Chromium.

use prost::Message as _;
use serde_json::json;
use vivace_e2e::browser::{Browser, Options, key};
use vivace_e2e::client::hex;
use vivace_e2e::shop::trace_id;

use crate::fixture::{binary, token};
use crate::ui::{open_node, open_shop, shop_now};
use crate::ui_causes::{press, text_of, value, visit};

const MARKUP: &str = "<img src=x> & co";

async fn save_as(browser: &Browser, name: &str) {
    press(browser, "#saved button", "Save query").await;
    browser
        .until("document.activeElement.matches('dialog input')")
        .await
        .unwrap();
    browser.keys(&format!("{name}{}", key::ENTER)).await.unwrap();
    text_of(browser, "#saved a", name).await;
}

async fn archive_with_note(browser: &Browser, note: &str) {
    press(browser, ".tools button", "Archive").await;
    press(browser, ".archived button", "Add a note").await;
    browser
        .until("document.activeElement.matches('dialog textarea')")
        .await
        .unwrap();
    browser.keys(note).await.unwrap();
    press(browser, "dialog button", "Save").await;
    text_of(browser, ".archived p", note).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn saved_work_outlasts_a_restart_and_an_erasure_takes_only_the_trace() {
    let (node, browser, mut fixture) = open_shop("ui::saved", Options::default()).await;
    let trace = format!("trace={}", hex(&trace_id(3)));
    visit(&node, &browser, "q={status=error}&since=6h&sort=took").await;
    save_as(&browser, MARKUP).await;
    let id = value(&browser, "new URLSearchParams(location.search).get('saved')").await;
    let address = format!("saved={}", id.as_str().unwrap());
    visit(&node, &browser, &trace).await;
    archive_with_note(&browser, MARKUP).await;
    visit(&node, &browser, "saved").await;
    text_of(&browser, ".records li", "archived by anonymous").await;
    assert_eq!(value(&browser, "document.querySelectorAll('img').length").await, 0);
    assert_eq!(browser.console_errors().await.unwrap(), [""; 0]);
    node.stop().await.unwrap();

    let node = fixture.start().await;
    visit(&node, &browser, "").await;
    press(&browser, "#saved a", MARKUP).await;
    text_of(&browser, ".row.found", "POST /checkout").await;
    assert_eq!(
        value(&browser, "/sort=took.*since=6h/.test(location.search)").await,
        true
    );

    // A second reader changes the query while the first has it open.
    let other = json!({"action": "updateQuery", "id": id, "revision": 1, "name": "Rate", "query": "{ } | rate()", "since": "15m"});
    let posted = reqwest::Client::new().post(format!("{}/api/saved/change", node.http_url()));
    assert_eq!(posted.json(&other).send().await.unwrap().status(), 200);
    press(&browser, "#saved button", "Save query").await;
    press(&browser, "dialog button", "Save changes").await;
    text_of(&browser, "dialog .problem", "has changed this query").await;
    visit(&node, &browser, &address).await;
    browser.until("/rate.*since=15m/.test(location.search)").await.unwrap();
    visit(&node, &browser, &trace).await;
    text_of(&browser, ".archived", MARKUP).await;
    node.stop().await.unwrap();

    let erase = format!(r#"{{ trace:id = "{}" }}"#, hex(&trace_id(3)));
    fixture.options.settings["limits"] = json!({"defaults": {"erase": [erase]}});
    let node = fixture.start().await;
    visit(&node, &browser, &trace).await;
    browser.text("No span of this trace is here").await.unwrap();
    visit(&node, &browser, "saved").await;
    browser.text("Click “Archive” on a trace").await.unwrap();
    text_of(&browser, ".records li", "Rate").await;
    // The refused edit and the stopped nodes have left errors in the console.
    browser.console_errors().await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_view_has_its_own_saved_work_and_a_read_token_cannot_write() {
    let reader = |name: &str, roles: &str, service: Option<&str>| {
        let (token, mut grant) = token(&binary(), &["--name", name, "--role", roles]);
        if let Some(service) = service {
            grant["spans"] = json!(format!(r#"{{ resource.service.name = "{service}" }}"#));
        }
        (token, grant)
    };
    let (front, front_grant) = reader("front", "read,save", Some("frontend"));
    let (pay, pay_grant) = reader("pay", "read,save", Some("payment"));
    let (plain, plain_grant) = reader("plain", "read,write", None);
    let settings = json!({"access": {"grants": [front_grant, pay_grant, plain_grant]},
        "limits": {"defaults": {"archive_enabled": true}}});
    let (node, browser, _fixture) = open_node("ui::saved_views", settings, Options::default()).await;
    let export = reqwest::Client::new().post(format!("{}/v1/traces", node.otlp_http_url()));
    let export = export
        .bearer_auth(&plain)
        .header("content-type", "application/x-protobuf");
    assert_eq!(
        export.body(shop_now().encode_to_vec()).send().await.unwrap().status(),
        200
    );

    let trace = format!("trace={}", hex(&trace_id(3)));
    visit(&node, &browser, &format!("q#token={front}")).await;
    save_as(&browser, "Front page").await;
    visit(&node, &browser, &trace).await;
    archive_with_note(&browser, "Our outage").await;

    visit(&node, &browser, &format!("saved#token={pay}")).await;
    browser.text("Click “Save query” in Search").await.unwrap();
    browser.text("Click “Archive” on a trace").await.unwrap();

    visit(&node, &browser, &format!("q#token={plain}")).await;
    browser
        .until("document.querySelector('#saved button')?.disabled")
        .await
        .unwrap();
    press(&browser, "nav a", "Saved").await;
    let record = text_of(&browser, ".records li", "Our outage").await;
    assert!(
        record.contains("by front (view front)") && !record.contains("Remove"),
        "{record}"
    );
    browser.end().await.unwrap();
}
