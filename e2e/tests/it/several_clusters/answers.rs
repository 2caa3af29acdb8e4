//! Compares the answers about a shop that runs in three clusters with those of one cluster that has all its spans.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use vivace_e2e::client::{hex, http_client};
use vivace_e2e::shop::{ORDERS, shop, trace_id};

use super::{ALL, Region, list, listing, service_of};
use crate::fixture::eventually;
use crate::ui_trace::now;

const BY_SOURCE: &str = r#"{ kind = server && (name = "POST /checkout" || name = "POST /charge") } | count_over_time() by (resource.vivace.source)"#;

struct Shop {
    eu: Region,
    us: Region,
    _asia: Region,
    start: String,
    end: String,
}

/// The cluster in which a service runs.
fn place_of(service: &str) -> &'static str {
    match service {
        "frontend" | "pricing" | "mailer" => "eu",
        "payment" => "asia",
        _ => "us",
    }
}

impl Shop {
    async fn start(test: &str, now: u64) -> Self {
        let start = async |name: &str, settings| Region::start(&format!("{test}-{name}"), settings).await;
        let (us, asia) = tokio::join!(start("us", json!({})), start("asia", json!({})));
        let mut settings = listing([us.entry("us"), asia.entry("asia")]);
        settings["remote_clusters"]["called_services"] = json!(["checkout", "pricing", "payment"]);
        settings["query"] = json!({"mcp_enabled": true});
        let eu = start("eu", settings).await;
        for (name, region) in [("eu", &eu), ("us", &us), ("asia", &asia)] {
            let mut groups = shop(now).resource_spans;
            groups.retain(|group| place_of(service_of(group)) == name);
            region.send(groups, &[]).await;
        }
        let end = now / 60_000_000_000 * 60 + 60;
        Self {
            eu,
            us,
            _asia: asia,
            start: (end - 1_800).to_string(),
            end: end.to_string(),
        }
    }

    async fn ask(&self, region: &Region, path: &str, parameters: &[(&str, &str)], clusters: &str) -> super::Response {
        let parameters = [parameters, &[("start", &self.start), ("end", &self.end)]].concat();
        region.get(path, &parameters, &[(ALL.0, clusters)]).await
    }

    /// The counts of [`BY_SOURCE`].
    async fn counts_by_source(&self, region: &Region, clusters: &str) -> Value {
        let answer = self
            .ask(region, "/api/metrics/query", &[("q", BY_SOURCE)], clusters)
            .await;
        let pair = |series: &Value| {
            let source = series["labels"][0]["value"]["stringValue"].as_str().unwrap_or_default();
            (source.to_owned(), json!(series["value"].as_f64().unwrap() as u64))
        };
        Value::Object(list(&answer.complete()["series"]).iter().map(pair).collect())
    }
}

/// Ten minutes ago, so that no answer depends on the clock.
fn past() -> u64 {
    now() - 600_000_000_000
}

/// Removes what may differ between right answers: statistics, the choice of exemplars, the source, the order of lists, and
/// the last digits of sums.
fn comparable(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let kept = fields
                .iter()
                .filter(|(name, _)| !["metrics", "exemplars"].contains(&name.as_str()));
            let kept = kept.map(|(name, field)| (name.clone(), comparable(field)));
            Value::Object(kept.filter(|(_, field)| !field.is_null()).collect())
        }
        Value::Array(items) => {
            let mut items = Vec::from_iter(
                items
                    .iter()
                    .filter(|item| item["key"] != "vivace.source")
                    .map(comparable),
            );
            if items.is_empty() {
                return Value::Null;
            }
            items.sort_by_cached_key(Value::to_string);
            Value::Array(items)
        }
        Value::Number(number) if number.is_f64() => json!(format!("{:.9e}", number.as_f64().unwrap())),
        other => other.clone(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_equal_those_of_one_cluster_with_all_spans() {
    let now = past();
    let (split, whole) = tokio::join!(Shop::start("answers", now), Region::start("answers-whole", json!({})));
    whole.send(shop(now).resource_spans, &[]).await;
    let metrics = [
        "{ } | rate()",
        "{ status = error } | count_over_time() by (resource.service.name)",
        "{ } | quantile_over_time(duration, .5, .99)",
        "{ } | quantile_over_time(duration, .99) by (kind)",
        "{ kind = server } | histogram_over_time(duration)",
        "{ } | count_distinct_over_time(name) by (kind)",
        "{ } | count_distinct_over_time(span:id)",
        "{ } | avg_over_time(duration) by (kind)",
        "{ } | max_over_time(duration) by (kind)",
        "{ } | sum_over_time(duration) by (kind) | topk(2)",
        "({ status = error } | rate()) / ({ kind = server } | rate())",
    ];
    let mut requests = Vec::new();
    for query in metrics {
        requests.push(("/api/metrics/query", vec![("q", query)]));
        requests.push(("/api/metrics/query_range", vec![("q", query), ("step", "5m")]));
    }
    for query in [
        "{ status = error }",
        "{ duration > 1s }",
        r#"{ name = "GET /price" } | select(kind)"#,
    ] {
        requests.push(("/api/search", vec![("q", query), ("limit", "15"), ("spss", "20")]));
    }
    requests.push(("/api/v2/search/tags", vec![("scope", "span")]));
    requests.push(("/api/v2/search/tag/resource.service.name/values", vec![]));
    requests.push(("/api/v2/search/tag/name/values", vec![("q", "{ kind = client }")]));
    for (path, parameters) in requests {
        let expected = split.ask(&whole, path, &parameters, "").await.complete();
        assert!(expected.to_string().len() > 80, "{path} {parameters:?}: {expected}");
        let found = split.ask(&split.eu, path, &parameters, "all").await.complete();
        assert_eq!(comparable(&found), comparable(&expected), "{path} {parameters:?}");
    }

    let by_service = [("by", "service"), ("step", "5m")];
    let expected = split.ask(&whole, "/api/counts", &by_service, "").await.json();
    let found = split.ask(&split.eu, "/api/counts", &by_service, "all").await.json();
    assert_eq!(expected["roots"]["count"], 2 * ORDERS);
    assert_eq!(found["roots"]["count"], expected["roots"]["count"]);
    assert_eq!(comparable(&found["all"]), comparable(&expected["all"]));
    assert_eq!(comparable(&found["rows"]), comparable(&expected["rows"]));
    let errors = split.ask(&split.eu, "/api/errors", &[], "all").await;
    assert!(
        errors.text.contains("card declined") && errors.codes.contains("estimated"),
        "{errors:?}"
    );

    for query in [
        "{ kind = client } > { status = error }",
        "{ traceDuration > 1s }",
        "{ } | count() > 3",
    ] {
        let answer = split.ask(&split.eu, "/api/search", &[("q", query)], "all").await;
        assert_eq!((answer.status, answer.codes.as_str()), (200, "estimated"), "{query}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_interface_names_the_source_and_asks_other_clusters_only_on_request() {
    let shop = Shop::start("interfaces", past()).await;
    let eu = &shop.eu;
    assert_eq!(
        shop.counts_by_source(eu, "all").await,
        json!({"eu": ORDERS, "asia": ORDERS})
    );
    assert_eq!(shop.counts_by_source(eu, "us, asia").await, json!({"asia": ORDERS}));
    let declined = [("q", "{ status = error }")];
    assert_eq!(
        list(&shop.ask(eu, "/api/search", &declined, "").await.complete()["traces"]).len(),
        0
    );
    let in_asia = [(
        "q",
        r#"{ resource.vivace.source = "asia" } | count_over_time() by (name)"#,
    )];
    let series = shop.ask(eu, "/api/metrics/query", &in_asia, "all").await.complete();
    assert_eq!(list(&series["series"]).len(), 1, "{series}");
    assert_eq!(shop.ask(eu, "/api/search", &declined, "mars").await.status, 403);
    assert_eq!(shop.ask(eu, "/api/changes", &[], "all").await.status, 400);

    let path = format!("/api/v2/traces/{}", hex(&trace_id(0)));
    let trace = eu.get(&path, &[], &[ALL]).await.complete();
    let attribute = |group: &Value, key: &str| {
        let pair = list(&group["resource"]["attributes"])
            .iter()
            .find(|pair| pair["key"] == key);
        pair.unwrap()["value"]["stringValue"].as_str().unwrap().to_owned()
    };
    let groups = list(&trace["trace"]["resourceSpans"]);
    assert_eq!(groups.len(), 6);
    for group in groups {
        assert_eq!(
            attribute(group, "vivace.source"),
            place_of(&attribute(group, "service.name"))
        );
    }

    let url = eu.node.http_url();
    let declined_trace = hex(&trace_id(ORDERS - 1));
    for (arguments, expected) in [
        (&["query", declined[0].1][..], declined_trace.as_str()),
        (&["query", "{ } > { status = error }"], "only its own part of a trace"),
        (&["errors"], "card declined"),
    ] {
        let output = eu.run(arguments).await;
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stdout).contains(expected),
            "{output:?}"
        );
    }

    let arguments = json!({"query": declined[0].1, "clusters": "all"});
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "traceql-search", "arguments": arguments}});
    let of_tool = http_client()
        .unwrap()
        .post(format!("{url}/api/mcp"))
        .json(&call)
        .send()
        .await
        .unwrap();
    assert!(of_tool.text().await.unwrap().contains(&declined_trace));

    // A gRPC message with the query as its field 8.
    let query = declined[0].1.as_bytes();
    let message = [
        &[0, 0, 0, 0, query.len() as u8 + 2, 8 << 3 | 2, query.len() as u8],
        query,
    ]
    .concat();
    let grpc = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .http2_prior_knowledge();
    let streaming = grpc
        .build()
        .unwrap()
        .post(format!("{url}/tempopb.StreamingQuerier/Search"));
    let streaming = streaming
        .header("content-type", "application/grpc")
        .header(ALL.0, ALL.1);
    let streamed = streaming.body(message).send().await.unwrap().bytes().await.unwrap();
    assert!(String::from_utf8_lossy(&streamed).contains(&declined_trace));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_counts_once_and_forwards_nothing() {
    let now = past();
    let mut shop = Shop::start("once", now).await;
    // `us` lists itself, and `eu` twice. `eu` lists `us` and `asia`.
    let entries = [shop.us.entry("itself"), shop.eu.entry("eu"), shop.eu.entry("europe")];
    shop.us.fixture.options.settings["remote_clusters"] = json!({"clusters": entries});
    shop.us.fixture.options.command().await.unwrap();
    let has_reloaded = async || list(&shop.us.get("/api/clusters", &[], &[]).await.json()["clusters"]).len() == 4;
    eventually("the settings are read again", 30, has_reloaded).await;
    assert_eq!(shop.counts_by_source(&shop.us, "all").await, json!({"eu": ORDERS}));

    let path = format!("/api/v2/traces/{}", hex(&trace_id(0)));
    let span_ids = async || {
        let trace = shop.eu.get(&path, &[], &[ALL]).await.complete();
        let scopes = list(&trace["trace"]["resourceSpans"])
            .iter()
            .flat_map(|group| list(&group["scopeSpans"]));
        Vec::from_iter(
            scopes
                .flat_map(|scope| list(&scope["spans"]))
                .map(|span| span["spanId"].to_string()),
        )
    };
    let before = span_ids().await;
    shop.us.send(vivace_e2e::shop::shop(now).resource_spans, &[]).await;
    let after = span_ids().await;
    assert_eq!(
        (after.len(), BTreeSet::from_iter(after)),
        (14, BTreeSet::from_iter(before))
    );
}
