//! Tests the endpoints for tag names and tag values.

use backend::querier::{TagsAnswer, ValuesAnswer};
use model::Scope;
use query::value::Static;
use serde_json::{Value, json};

use crate::test_server::open;

#[tokio::test]
async fn tags_by_scope() {
    let server = open("").await;
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    *server.script.tag_names.lock() = TagsAnswer {
        scopes: vec![
            (Scope::Span, names(&["b", "a"])),
            (Scope::Resource, names(&["a"])),
            (Scope::Event, vec![]),
        ],
        ..TagsAnswer::default()
    };
    let v1 = server.get("/api/search/tags", &[]).await.json::<Value>().await.unwrap();
    assert_eq!(v1, json!({"tagNames": ["a", "b"], "metrics": {}}));
    let v2 = server
        .get("/api/v2/search/tags?limit=5000", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    let scopes: Vec<_> = v2["scopes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|scope| scope["name"].as_str().unwrap())
        .collect();
    assert_eq!(scopes, ["span", "resource", "intrinsic"]);
    assert!(
        v2["scopes"][2]["tags"]
            .as_array()
            .unwrap()
            .contains(&json!("traceDuration"))
    );
    let v2 = server
        .get("/api/v2/search/tags?scope=span", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert!(!v2.to_string().contains("intrinsic"));
    assert_eq!(server.script.tags.lock().last().unwrap().scope, Some(Scope::Span));
    let received = server.script.tags.lock().len();
    let v2 = server
        .get("/api/v2/search/tags?scope=intrinsic", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(v2["scopes"].as_array().unwrap().len(), 1);
    assert_eq!(server.script.tags.lock().len(), received, "intrinsics need no query");
    assert_eq!(
        server.page("/api/v2/search/tags?scope=x").await,
        (400, "invalid scope: x".into())
    );
    server.script.tag_names.lock().is_truncated = true;
    assert_eq!(
        server.get("/api/search/tags", &[]).await.headers()["x-vivace-partial"],
        "there are more names than fit in `limit` and query.tag_timeout"
    );
}

#[tokio::test]
async fn tag_values_by_type() {
    let server = open("").await;
    *server.script.tag_values.lock() = ValuesAnswer {
        values: [Static::str("x"), Static::Int(7), Static::Float(0.5), Static::Bool(true)]
            .into_iter()
            .collect(),
        ..ValuesAnswer::default()
    };
    let v1 = server
        .get("/api/search/tag/service.name/values", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(v1["tagValues"].as_array().unwrap().len(), 4);
    let v2 = server
        .get(
            "/api/v2/search/tag/resource.service.name/values?q=%7B+.a%3D&limit=9",
            &[],
        )
        .await;
    let expected = json!({"metrics": {}, "tagValues": [
        {"type": "string", "value": "x"}, {"type": "int", "value": "7"},
        {"type": "float", "value": "0.5"}, {"type": "bool", "value": "true"}]});
    assert_eq!(v2.json::<Value>().await.unwrap(), expected);
    {
        let received = server.script.values.lock();
        assert_eq!(received[0].field, query::field::Field::attribute(None, "service.name"));
        assert_eq!(received[1].field, query::parse_field("resource.service.name").unwrap());
        assert_eq!((received[1].values_max, received[1].bytes_max), (9, 1_000_000));
    }
    // Encoded twice, once, and not at all.
    for path in ["span.a%252Fb", "span.a%2Fb", "span.a/b"] {
        assert_eq!(server.page(&format!("/api/v2/search/tag/{path}/values")).await.0, 200);
        assert_eq!(
            server.script.values.lock().last().unwrap().field,
            query::parse_field("span.a/b").unwrap()
        );
    }
    // Keys as the tags response lists them, without the quotes that TraceQL would need.
    for (path, scope, key) in [
        ("span.http status", Some(Scope::Span), "http status"),
        ("span.a%20b}%20%7C%7C%20{", Some(Scope::Span), "a b} || {"),
        ("resource.k8s%2520pod", Some(Scope::Resource), "k8s pod"),
        (".a b", None, "a b"),
        ("span.", Some(Scope::Span), ""),
    ] {
        assert_eq!(
            server.page(&format!("/api/v2/search/tag/{path}/values")).await.0,
            200,
            "{path}"
        );
        let received = server.script.values.lock().last().unwrap().field.clone();
        assert_eq!(received, query::field::Field::attribute(scope, key));
    }
    for wrong in ["http status", "nothing.a b"] {
        let (status, _) = server.page(&format!("/api/v2/search/tag/{wrong}/values")).await;
        assert_eq!(status, 400, "{wrong}");
    }
    let (status, body) = server.page("/api/v2/search/tag/nonsense/values").await;
    assert!(
        status == 400 && body.starts_with("tag name is not valid"),
        "{status} {body}"
    );
    let received = server.script.values.lock().len();
    let status = server
        .get("/api/v2/search/tag/status/values", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(status["tagValues"][0], json!({"type": "keyword", "value": "error"}));
    let kind = server
        .get("/api/v2/search/tag/kind/values", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(kind["tagValues"].as_array().unwrap().len(), 6);
    assert_eq!(
        server.page("/api/v2/search/tag/duration/values").await,
        (200, r#"{"metrics":{}}"#.into())
    );
    assert_eq!(
        server.script.values.lock().len(),
        received,
        "fixed values need no query"
    );
}
