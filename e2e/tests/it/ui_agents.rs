//! Tests of the web UI's chat, conversations and screen of agents, in a real Chromium on a real node.

use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::{Value, json};
use vivace_e2e::browser::{Browser, Options, key};
use vivace_e2e::client::hex;
use vivace_e2e::shop::text;

use crate::ui::{LOW_CONTRAST_TEXTS, open_node};
use crate::ui_trace::{MILLI, TRACE, now, send, span};

const MARKUP: &str = "<img src=x> ![image](x)";

/// Two traces of one conversation. The first calls a tool; the second calls another model and has lost attributes.
fn conversation() -> Vec<Span> {
    let start = now() - 60_000 * MILLI;
    let step = |ids: (u32, u32), name: &str, attributes: &[(&str, &str)]| Span {
        attributes: attributes.iter().map(|(name, value)| text(name, value)).collect(),
        ..span(ids, name, start, (u64::from(ids.0), 10))
    };
    let history = [
        json!({"role": "user", "content": "Where is it?"}),
        json!({"role": "assistant", "parts": [{"type": "tool_call", "id": "c", "name": "find", "arguments": "order 7"}]}),
        json!({"role": "tool", "parts": [{"type": "tool_call_response", "id": "c", "response": "shipped"}]}),
        json!({"role": "assistant", "content": MARKUP}),
        json!({"role": "user", "content": "Thanks"}),
        json!({"role": "assistant", "content": "Welcome"}),
    ];
    let call = |ids: (u32, u32), model: &str, answer: usize| {
        let input = Value::Array(history[..answer].to_vec()).to_string();
        let output = format!("[{}]", history[answer]);
        let attributes = [
            ("gen_ai.request.model", model),
            ("gen_ai.usage.input_tokens", "1000"),
            ("gen_ai.usage.output_tokens", "100"),
            ("gen_ai.input.messages", input.as_str()),
            ("gen_ai.output.messages", output.as_str()),
        ];
        step(ids, "chat", &attributes)
    };
    let agent = [("gen_ai.conversation.id", "talk"), ("user.id", "ada")];
    vec![
        step((1, 0), "agent", &agent),
        call((2, 1), "large", 1),
        step((3, 1), "tool", &[("gen_ai.tool.name", "find")]),
        step((4, 3), "SELECT orders", &[]),
        call((5, 1), "large", 3),
        Span {
            trace_id: vec![0xcd; 16],
            ..step((6, 0), "agent", &agent)
        },
        Span {
            trace_id: vec![0xcd; 16],
            dropped_attributes_count: 3,
            ..call((7, 6), "small", 5)
        },
    ]
}

/// Waits until the elements that match the selector have exactly these texts.
async fn expect_texts(browser: &Browser, selector: &str, texts: &[&str]) {
    let found = format!("[...document.querySelectorAll({selector:?})].map((one) => one.textContent).join('|')");
    browser
        .until(&format!("{found} === {:?}", texts.join("|")))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn runs_read_as_a_chat_and_add_up_by_model_and_user() {
    let settings = json!({"limits": {"defaults": {"prices": [{"model": "lar*", "input": 2.0, "output": 10.0}]}}});
    let (node, browser, _fixture) = open_node("ui::agents", settings, Options::default()).await;
    browser.open(&format!("{}/?agents", node.http_url())).await.unwrap();
    browser.text("No span is a model call").await.unwrap();

    send(&node, "support", conversation()).await;
    let address = format!("{}/?trace={}", node.http_url(), hex(&TRACE));
    browser.open(&address).await.unwrap();
    browser.text("tokens 2,000 in, 200 out · cost 0.006").await.unwrap();
    expect_texts(&browser, ".span-row .tokens", &["1,000 in, 100 out"; 2]).await;

    browser.open(&format!("{address}&view=chat")).await.unwrap();
    let messages = ["Where is it?", "order 7", "shipped", MARKUP, "Thanks", "Welcome"];
    expect_texts(&browser, ".chat-message p", &messages[..4]).await;
    assert_eq!(browser.run(LOW_CONTRAST_TEXTS, &[]).await.unwrap(), json!([]));
    browser.keys(key::DOWN).await.unwrap();
    expect_texts(&browser, ".details h2", &["chat"]).await;
    browser.click(".step.tool li button").await.unwrap();
    expect_texts(&browser, ".details h2", &["SELECT orders"]).await;

    browser.click("nav [data-screen=agents]").await.unwrap();
    expect_texts(&browser, ".by-model td:last-child", &["0.006", "unknown"]).await;
    expect_texts(&browser, ".by-user tbody :is(th, td:last-child)", &["ada", "≥ 0.006"]).await;
    browser.text("No price for small").await.unwrap();

    browser.click(".agents .traces a").await.unwrap();
    expect_texts(&browser, ".chat-message p", &messages).await;
    browser.text("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT").await.unwrap();
    browser.end().await.unwrap();
}
