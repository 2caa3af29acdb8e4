//! CORS for web pages that send spans: preflight and actual responses.

use std::time::Duration;

use reqwest::{Method, Response};
use server::api_error::ApiError;

use crate::test_server::{TestServer, noise, open};

const PAGE: &str = "http://localhost:8080";

async fn preflight(server: &TestServer, origin: &str) -> Response {
    let request = reqwest::Client::new().request(Method::OPTIONS, format!("http://{}/v1/traces", server.http));
    request
        .header("origin", origin)
        .header("access-control-request-method", "POST")
        .header("access-control-request-headers", "authorization,content-type,x-mine")
        .send()
        .await
        .unwrap()
}

fn header<'a>(answer: &'a Response, name: &str) -> Vec<&'a str> {
    let values = answer.headers().get_all(name).iter();
    values.map(|value| value.to_str().unwrap()).collect()
}

#[tokio::test]
async fn a_preflight_is_answered_for_the_origins_that_are_allowed() {
    let server = open("listen: {allowed_origins: ['http://localhost:8080', 'https://*.shop.example']}").await;
    for origin in [PAGE, "https://www.shop.example"] {
        let answer = preflight(&server, origin).await;
        assert_eq!(answer.status(), 204);
        for (name, value) in [
            ("access-control-allow-origin", origin),
            ("access-control-allow-methods", "POST"),
            ("access-control-allow-headers", "authorization,content-type,x-mine"),
            ("access-control-allow-credentials", "true"),
            ("access-control-max-age", "7200"),
        ] {
            assert_eq!(header(&answer, name), [value], "{name}");
        }
        assert_eq!(header(&answer, "vary"), ["Access-Control-Request-Headers", "Origin"]);
    }
    let answer = preflight(&server, "https://evil.example").await;
    assert_eq!(answer.status(), 403);
    assert!(header(&answer, "access-control-allow-origin").is_empty());
    let told = answer.json::<serde_json::Value>().await.unwrap();
    assert_eq!(
        told["message"],
        "pages of https://evil.example may not send spans here: listen.allowed_origins does not name them"
    );
    assert!(server.taken().is_empty());
}

#[tokio::test]
async fn a_page_can_read_every_answer_to_what_it_sent() {
    let server = open("{listen: {allowed_origins: ['*'], request_wire_bytes_max: 1KiB}}").await;
    let json = [("origin", PAGE), ("content-type", "application/json")];
    let text = [("origin", PAGE), ("content-type", "text/plain")];
    let body = r#"{"resourceSpans":[{"schemaUrl":"u"}]}"#;
    let answers = [
        (200, server.post(&json, body).await),
        (400, server.post(&json, "{").await),
        (413, server.post(&json, noise(1025)).await),
        (415, server.post(&text, body).await),
    ];
    server.answer(Err(ApiError::throttled("later", Duration::from_secs(5))));
    let later = server.post(&json, body).await;
    assert_eq!(header(&later, "access-control-expose-headers"), ["Retry-After"]);
    for (status, answer) in answers.into_iter().chain([(429, later)]) {
        assert_eq!(answer.status(), status);
        assert_eq!(header(&answer, "access-control-allow-origin"), [PAGE], "{status}");
        assert_eq!(header(&answer, "vary"), ["Origin"], "{status}");
    }
}

/// Proxies and programs send `Origin` too.
#[tokio::test]
async fn who_is_no_browser_is_served_whatever_his_origin() {
    for settings in ["", "listen: {allowed_origins: ['https://shop.example']}"] {
        let server = open(settings).await;
        let headers = [("origin", PAGE), ("content-type", "application/x-protobuf")];
        let answer = server.post(&headers, "x").await;
        assert_eq!(answer.status(), 200);
        assert!(header(&answer, "access-control-allow-origin").is_empty());
        assert_eq!(preflight(&server, PAGE).await.status(), 403);
        assert_eq!(server.taken().len(), 1);
    }
}
