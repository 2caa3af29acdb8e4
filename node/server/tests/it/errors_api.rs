//! Tests `/api/errors`, `vivace errors` and the detailed tables of `/api/counts` against a complete node, with spans in blocks.

use serde_json::{Value, json};
use test_spans::json::attribute;

use crate::live_limits::now_unix_nanos;
use crate::single_node::start_with;
use crate::test_server::new_client;

const HOUR_MINUTES: u64 = 60;
const DAY_MINUTES: u64 = 24 * HOUR_MINUTES;
const SECOND: u64 = 1_000_000_000;

/// A request of `orders` with one statement. `number` makes its ids unique.
struct Request<'a> {
    number: u64,
    minutes_ago: u64,
    operation: &'a str,
    /// Empty for a success.
    exception: &'a str,
}

impl Request<'_> {
    fn spans(&self, now_seconds: u64) -> Value {
        let start = (now_seconds - 60 * self.minutes_ago) * SECOND;
        let span = |id: u8, name: &str, kind: u8| {
            json!({
                "traceId": format!("{:032x}", self.number), "spanId": format!("{id:016x}"), "parentSpanId": format!("{:016x}", id - 1),
                "name": name, "kind": kind,
                "startTimeUnixNano": start.to_string(), "endTimeUnixNano": (start + self.number * 1_000).to_string(),
            })
        };
        let mut request = span(1, self.operation, 2);
        if !self.exception.is_empty() {
            let attributes = [
                attribute("exception.type", self.exception),
                attribute("exception.message", &format!("order {} failed", self.number)),
                attribute("exception.stacktrace", "at pay"),
            ];
            request["status"] = json!({"code": 2});
            request["events"] = json!([{"name": "exception", "attributes": attributes}]);
        }
        let mut call = span(2, "query", 3);
        call["attributes"] = json!([
            attribute("db.system.name", "postgresql"),
            attribute("server.address", "shop"),
            attribute("db.query.text", &format!("SELECT {}", self.number)),
        ]);
        let release = if self.minutes_ago < 3 * HOUR_MINUTES {
            "2.0"
        } else {
            "1.0"
        };
        let resource = [
            attribute("service.name", "orders"),
            attribute("service.version", release),
        ];
        json!({"resource": {"attributes": resource}, "scopeSpans": [{"spans": [request, call]}]})
    }
}

/// Six days of a request every ten minutes, with a daily error, one that is back after four days, and a new one in two endpoints.
fn six_days(now_seconds: u64) -> Vec<Value> {
    let successes = (5..6 * DAY_MINUTES).step_by(10).map(|ago| (ago, "GET /", ""));
    let daily = (20..6 * DAY_MINUTES)
        .step_by(DAY_MINUTES as usize)
        .map(|ago| (ago, "GET /", "Daily"));
    let before_fix = (4 * DAY_MINUTES..5 * DAY_MINUTES)
        .step_by(30)
        .map(|ago| (ago, "GET /", "Back"));
    let recent = [
        (30, "GET /", "Back"),
        (2 * HOUR_MINUTES, "GET /a", "New"),
        (15, "GET /a", "New"),
        (10, "GET /b", "New"),
    ];
    let all = successes.chain(daily).chain(before_fix).chain(recent);
    let request = |((minutes_ago, operation, exception), number)| Request {
        number,
        minutes_ago,
        operation,
        exception,
    };
    all.zip(1..).map(|one| request(one).spans(now_seconds)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_are_judged_by_the_whole_retention_and_their_filters_find_their_spans() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "flush: {tail_age: 1s}").await;
    let now = now_unix_nanos() as u64 / SECOND;
    let spans = six_days(now);
    let post = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
    assert_eq!(
        post.json(&json!({"resourceSpans": spans}))
            .send()
            .await
            .unwrap()
            .status(),
        200
    );
    let url = format!("http://{}", node.http);
    let get = async |path: &str, parameters: &[(&str, &str)]| {
        let url = reqwest::Url::parse_with_params(&format!("{url}{path}"), parameters).unwrap();
        let response = new_client().get(url).send().await.unwrap();
        let status = response.status().as_u16();
        response.json::<Value>().await.unwrap_or_else(|_| json!(status))
    };
    let found = async |filter: &Value, since| {
        let q = format!("{{ {} }} | count_over_time()", filter.as_str().unwrap());
        get("/api/metrics/query", &[("q", &q), ("since", since)]).await["series"][0]["value"].as_f64()
    };
    while get("/api/counts", &[]).await["metrics"]["inspectedBytes"] == 0 {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }

    let listed = get("/api/errors", &[]).await;
    let mut lines = Vec::new();
    for group in listed["groups"].as_array().unwrap() {
        let minutes_ago = (now - group["firstSeen"].as_f64().unwrap() as u64) / 60;
        let facts = ["error", "status", "count", "firstRelease"].map(|name| group[name].to_string().replace('"', ""));
        lines.push(format!("{} {minutes_ago}", facts.join(" ")));
        assert_eq!(found(&group["filter"], "1h").await, group["count"].as_f64());
    }
    let expected = [
        "New: order # failed new 2.0 2.0 120",
        "Back: order # failed regressed 1.0 1.0 7170",
        "Daily: order # failed ongoing 1.0 1.0 7220",
    ];
    assert_eq!(lines, expected);
    assert_eq!(
        get("/api/errors", &[("status", "new,regressed")]).await["groupCount"],
        2
    );
    assert_eq!(get("/api/errors", &[("operation", "GET /b")]).await["groupCount"], 1);

    let id = listed["groups"][0]["id"].as_str().unwrap();
    let path = format!("/api/errors/{id}");
    let group = &get(&path, &[("since", "3h")]).await["group"];
    let endpoints = json!([{"operation": "GET /a", "count": 2.0}, {"operation": "GET /b", "count": 1.0}]);
    assert_eq!(group["endpoints"], endpoints);
    let outside_of_window = &get(&path, &[("since", "1m")]).await["group"];
    assert_eq!(outside_of_window["count"], 0.0);
    assert_eq!(outside_of_window["exception"]["stackTrace"], "at pay");
    assert_eq!(get("/api/errors/0123456789abcdef", &[]).await, 404);

    let of_database = [
        ("by", "statement"),
        ("peer", "shop"),
        ("system", "postgresql"),
        ("since", "7d"),
    ];
    let statement = &get("/api/counts", &of_database).await["rows"][0];
    let requests = spans.len() as u64;
    assert_eq!(
        [&statement["statement"], &statement["count"]],
        [&json!("SELECT ?"), &json!(requests)]
    );
    assert_eq!(
        statement["seconds"],
        (requests * (requests + 1) / 2 * 1_000) as f64 / 1e9
    );
    assert_eq!(found(&statement["filter"], "7d").await, Some(requests as f64));
    let slowest = &get("/api/counts", &[("by", "slowest"), ("since", "7d")]).await["rows"][0];
    assert_eq!(
        slowest["traceID"],
        model::TraceId(u128::from(requests).to_be_bytes()).to_string()
    );

    let printed = |arguments: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_vivace"));
        let output = command
            .args(["errors", "--url", &url])
            .args(arguments)
            .output()
            .unwrap();
        assert!(output.status.success());
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(
        printed(&["--status", "new"])
            .lines()
            .nth(1)
            .unwrap()
            .starts_with(&format!("{id}  new"))
    );
    assert!(printed(&[id]).contains("\nat pay\n"));
    node.stop().await;
}

/// The aggregates of each screen. `ui_requests` in `e2e` checks that the page sends no others.
const SCREENS: [(&str, &[&str]); 3] = [
    (
        "home",
        &[
            "counts?by=service&step=60s",
            "counts?by=call&rows=false",
            "counts?by=slowest",
            "errors?step=60s",
        ],
    ),
    (
        "service",
        &[
            "counts?by=service&service=orders&step=60s",
            "counts?by=operation&service=orders&step=60s",
            "counts?by=call&service=orders",
            "counts?by=pod&service=orders&step=60s",
            "counts?by=statement&service=orders",
            "counts?by=slowest&service=orders",
            "errors?origin=service&service=orders&step=60s",
        ],
    ),
    ("map", &["counts?by=service", "counts?by=call"]),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_screen_scans_a_block_and_its_reads_follow_the_blocks() {
    /// The summary's directory, the directory of the detailed tables, and a table.
    const READS_PER_BLOCK: u64 = 3;
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "flush: {tail_age: 1s}").await;
    let now = now_unix_nanos() as u64 / SECOND;
    let request = |number| Request {
        number,
        minutes_ago: 5 + number % 70,
        operation: "GET /",
        exception: if number % 10 == 0 { "Timeout" } else { "" },
    };
    // A range with fewer spans than these is scanned, to be exact at its edges.
    for thousands in 0..36 {
        let numbers = 1 + thousands * 1_000..=(thousands + 1) * 1_000;
        let spans = Vec::from_iter(numbers.map(|number| request(number).spans(now)));
        let post = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
        let response = post.json(&json!({"resourceSpans": spans})).send().await.unwrap();
        assert_eq!(response.status(), 200);
    }
    node.wait_until_flushed().await;

    for (screen, paths) in SCREENS {
        for path in paths {
            let answer = node.json(&format!("/api/{path}&since=1h&prefer=summaries")).await;
            let metric = |name: &str| answer["metrics"][name].as_u64().unwrap();
            let context = format!("{screen}: {path}: {}", answer["metrics"]);
            assert_eq!(metric("rowGroups"), 0, "{context}");
            assert!(metric("summaries") > 0, "{context}");
            assert!(metric("reads") <= READS_PER_BLOCK * metric("summaries"), "{context}");
        }
    }
    node.stop().await;
}
