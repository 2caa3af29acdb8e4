//! Tests CORS for web pages that send spans: preflight and actual responses.

use std::time::Duration;

use backend::api_error::ApiError;
use reqwest::{Method, Response};

use crate::test_server::{TestServer, new_client, noise, open};

const PAGE: &str = "http://localhost:8080";

async fn preflight(server: &TestServer, origin: &str) -> Response {
    let request = new_client().request(Method::OPTIONS, format!("http://{}/v1/traces", server.http));
    request
        .header("origin", origin)
        .header("access-control-request-method", "POST")
        .header("access-control-request-headers", "authorization,content-type,x-mine")
        .send()
        .await
        .unwrap()
}

fn header<'a>(response: &'a Response, name: &str) -> Vec<&'a str> {
    let values = response.headers().get_all(name).iter();
    values.map(|value| value.to_str().unwrap()).collect()
}

#[tokio::test]
async fn a_preflight_is_answered_for_the_origins_that_are_allowed() {
    let server = open("listen: {allowed_origins: ['http://localhost:8080', 'https://*.shop.example']}").await;
    for origin in [PAGE, "https://www.shop.example"] {
        let response = preflight(&server, origin).await;
        assert_eq!(response.status(), 204);
        for (name, value) in [
            ("access-control-allow-origin", origin),
            ("access-control-allow-methods", "POST"),
            ("access-control-allow-headers", "authorization,content-type,x-mine"),
            ("access-control-allow-credentials", "true"),
            ("access-control-max-age", "7200"),
        ] {
            assert_eq!(header(&response, name), [value], "{name}");
        }
        assert_eq!(header(&response, "vary"), ["Access-Control-Request-Headers", "Origin"]);
    }
    let response = preflight(&server, "https://evil.example").await;
    assert_eq!(response.status(), 403);
    assert!(header(&response, "access-control-allow-origin").is_empty());
    let error = response.json::<serde_json::Value>().await.unwrap();
    assert_eq!(
        error["message"],
        "pages of https://evil.example may not send spans here: listen.allowed_origins does not name them"
    );
    assert!(server.taken().is_empty());
}

#[tokio::test]
async fn a_page_can_read_error_responses_too() {
    let server = open("{listen: {allowed_origins: ['*'], request_wire_bytes_max: 1KiB}}").await;
    let json = [("origin", PAGE), ("content-type", "application/json")];
    let text = [("origin", PAGE), ("content-type", "text/plain")];
    let body = r#"{"resourceSpans":[{"schemaUrl":"u"}]}"#;
    let responses = [
        (200, server.post(&json, body).await),
        (400, server.post(&json, "{").await),
        (413, server.post(&json, noise(1025)).await),
        (415, server.post(&text, body).await),
    ];
    server.answer(Err(ApiError::throttled("later", Duration::from_secs(5))));
    let throttled = server.post(&json, body).await;
    assert_eq!(header(&throttled, "access-control-expose-headers"), ["Retry-After"]);
    for (status, response) in responses.into_iter().chain([(429, throttled)]) {
        assert_eq!(response.status(), status);
        assert_eq!(header(&response, "access-control-allow-origin"), [PAGE], "{status}");
        assert_eq!(header(&response, "vary"), ["Origin"], "{status}");
    }
}

/// Proxies and programs send `Origin` too.
#[tokio::test]
async fn non_browser_clients_are_served_regardless_of_origin() {
    for settings in ["", "listen: {allowed_origins: ['https://shop.example']}"] {
        let server = open(settings).await;
        let headers = [("origin", PAGE), ("content-type", "application/x-protobuf")];
        let response = server.post(&headers, "x").await;
        assert_eq!(response.status(), 200);
        assert!(header(&response, "access-control-allow-origin").is_empty());
        assert_eq!(preflight(&server, PAGE).await.status(), 403);
        assert_eq!(server.taken().len(), 1);
    }
}
