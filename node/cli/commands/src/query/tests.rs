//! Tests of `vivace query`: the requests built from arguments, and the text printed for responses.

use test_spans::tempo::{of_service, span, text, with};
use wire::tempopb::trace::v1::{Span, Status};
use wire::tempopb::{InstantSeries, Sample, SearchMetrics, SpanSet, TimeSeries, TraceSearchMetadata};

use super::*;

const PLAIN: Screen = Screen {
    width: 100,
    has_colour: false,
};

fn args(words: &str) -> QueryArgs {
    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: QueryArgs,
    }
    let words = std::iter::once("query").chain(words.split('|').map(str::trim));
    <Line as clap::Parser>::try_parse_from(words).unwrap().args
}

fn request_line(words: &str) -> String {
    let args = args(words);
    match Operation::of(&args.words, args.instant) {
        Err(error) => error.to_string(),
        Ok(operation) => {
            let (path, parameters) = request(&operation, &args);
            let parameters: Vec<String> = parameters
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            format!("{path}?{}", parameters.join("&"))
        }
    }
}

#[test]
fn arguments_become_requests() {
    for (words, expected) in [
        ("0af7", "/api/v2/traces/00000000000000000000000000000af7?classify=true"),
        (
            "{ status = error }",
            "/api/search?q={ status = error }&limit=20&spss=3&since=1h",
        ),
        (
            "{ }|--slowest",
            "/api/search?q={ } with(slowest=true)&limit=20&spss=3&since=1h",
        ),
        (
            "order|ORD-4711",
            r#"/api/search?q={ .* =~ ".*(\\b|%2[02CFcf]|%3[ADad]|%0[Aa]|\\\\[nt])order ORD-4711\\b.*" }&limit=20&spss=3&since=1h"#,
        ),
        (
            "123e4567-e89b-12d3-a456-426614174000",
            "/api/v2/traces/123e4567e89b12d3a456426614174000?classify=true",
        ),
        ("({ a", "/api/search?q=({ a&limit=20&spss=3&since=1h"),
        ("{", "/api/search?q={&limit=20&spss=3&since=1h"),
        (
            "{ }|--limit|5|--spss|1|--since|5m",
            "/api/search?q={ }&limit=5&spss=1&since=5m",
        ),
        (
            "{ }|--start|5|--end|7",
            "/api/search?q={ }&limit=20&spss=3&start=5&end=7",
        ),
        ("tags", "/api/v2/search/tags?limit=20&since=1h"),
        ("tags|resource", "/api/v2/search/tags?scope=resource&limit=20&since=1h"),
        (
            "values|span.http.route/x y",
            "/api/v2/search/tag/span.http.route%2Fx%20y/values?limit=20&since=1h",
        ),
        ("explain|{ }", "/api/search?q={ }&limit=20&spss=3&since=1h&explain=true"),
        ("explain { }", "/api/search?q={ }&limit=20&spss=3&since=1h&explain=true"),
        ("tags resource", "/api/v2/search/tags?scope=resource&limit=20&since=1h"),
        ("values", "usage: explain QUERY, tags [SCOPE] or values TAG"),
        ("explain", "usage: explain QUERY, tags [SCOPE] or values TAG"),
    ] {
        assert_eq!(request_line(words), expected, "{words}");
    }
    // The table above separates arguments with a pipe, so it cannot hold metrics queries.
    let metrics = |instant| Operation::of(&["{ }".to_owned(), "| rate()".to_owned()], instant).unwrap();
    assert_eq!(metrics(false), Operation::Range("{ } | rate()".to_owned()));
    assert_eq!(metrics(true), Operation::Instant("{ } | rate()".to_owned()));
    let explain = Operation::of(&["explain".to_owned(), "{ } | rate()".to_owned()], false).unwrap();
    assert_eq!(
        explain,
        Operation::Explain("{ } | rate()".to_owned(), Explained::Metrics)
    );
    let (path, parameters) = request(&metrics(false), &args("x|--step|30s"));
    assert_eq!(
        (path.as_str(), &parameters[1]),
        ("/api/metrics/query_range", &("step", "30".to_owned()))
    );
}

/// Marks a span as a node does in its answer.
fn failing(span: Span) -> Span {
    with(span, text("span:failure", "error status"))
}

#[test]
fn a_trace_is_a_tree_with_a_timeline() {
    let trace = tempopb::Trace {
        resource_spans: vec![
            of_service(
                "shop",
                vec![
                    span(1, 0, "GET /order", 0, 500),
                    failing(span(3, 1, "POST\n/pay", 150, 350)),
                ],
            ),
            of_service(
                "db",
                vec![span(2, 1, "SELECT", 10, 110), span(5, 4, "SELECT", 170, 190)],
            ),
            of_service(
                "pay",
                vec![failing(span(4, 3, "POST", 160, 310)), span(9, 8, "late", 495, 500)],
            ),
        ],
    };
    let expected = "\
trace abababababababababababababababab  6 spans  3 services  500ms  2023-11-14T22:13:20.000Z

shop     GET /order             500ms  ███████████████████████████████████████████████████████████▉
db       ├ SELECT               100ms   ████████████
shop     └ POST /pay (failed)   200ms                   ████████████████████████
pay        └ POST (failed)      150ms                    █████████████████▎
db           └ SELECT            20ms                     ██▊
pay      late (parent missing)    5ms                                                             ▋

2 failed spans
03  shop  POST /pay: error status
04  pay  POST: error status
";
    let printed = tree::print(&trace, PLAIN);
    // Bars are compared by their ends, because eighths are hard to read.
    let ends = |text: &str| -> Vec<String> {
        let shape = |line: &str| {
            line.trim_end_matches(|c| !"█ ".contains(c) && !char::is_alphanumeric(c))
                .to_owned()
        };
        text.lines().map(shape).map(|line| line.trim_end().to_owned()).collect()
    };
    let (printed, expected) = (ends(&printed), ends(expected));
    for (printed, expected) in printed.iter().zip(&expected) {
        let head = |line: &str| line.split('█').next().unwrap_or_default().trim_end().to_owned();
        assert_eq!(head(printed), head(expected));
    }
    assert_eq!(printed.len(), expected.len());
}

#[test]
fn a_failed_span_has_its_reason_once_and_without_control_characters() {
    let exception = tempopb::trace::v1::span::Event {
        name: "exception".into(),
        attributes: vec![text("exception.type", "KeyError"), text("exception.message", "title")],
        ..Default::default()
    };
    for (message, expected) in [
        ("", "KeyError: title (status 500)"),
        ("title", "KeyError: title (status 500)"),
        ("500", "KeyError: title (status 500)"),
        ("no\n\u{1b}[2J", "no \\u001b[2J; KeyError: title (status 500)"),
    ] {
        let failed = Span {
            status: Some(Status {
                code: 2,
                message: message.into(),
            }),
            attributes: vec![text("span:failure", "status 500"), text("error.type", "KeyError")],
            events: vec![exception.clone()],
            ..failing(span(1, 0, "POST", 0, 1))
        };
        let trace = tempopb::Trace {
            resource_spans: vec![of_service("todos", vec![failed])],
        };
        let printed = tree::print(&trace, PLAIN);
        assert!(
            printed.ends_with(&format!("\n1 failed span\n01  todos  POST: {expected}\n")),
            "{printed}"
        );
    }
}

#[test]
fn cycles_and_long_chains_are_printed_once() {
    let chain = (1..=60u8)
        .map(|id| span(id, id - 1, "deep", u64::from(id), 100))
        .collect();
    let cycle = vec![span(101, 102, "a", 0, 1), span(102, 101, "b", 0, 1)];
    let trace = tempopb::Trace {
        resource_spans: vec![of_service("x", chain), of_service("y", cycle)],
    };
    let printed = tree::print(&trace, PLAIN);
    assert_eq!(printed.lines().count(), 2 + 62, "{printed}");
    assert!(printed.lines().all(|line| line.chars().count() < 200));
    let coloured = tree::print(
        &tempopb::Trace {
            resource_spans: vec![of_service("x", vec![failing(span(1, 0, "bad", 0, 1))])],
        },
        Screen {
            has_colour: true,
            ..PLAIN
        },
    );
    assert!(coloured.contains("\u{1b}[31m"));
}

#[test]
fn a_search_is_a_table() {
    let found = tempopb::SearchResponse {
        traces: vec![TraceSearchMetadata {
            trace_id: "0af7".into(),
            root_service_name: "shop".into(),
            root_trace_name: "GET /order".into(),
            start_time_unix_nano: 1_700_000_000_000_000_000,
            duration_ms: 500,
            span_sets: vec![SpanSet {
                matched: 7,
                attributes: vec![text("by(name)", "POST")],
                spans: vec![tempopb::Span {
                    span_id: "0000000000000003".into(),
                    name: "POST".into(),
                    start_time_unix_nano: 1_700_000_000_150_000_000,
                    duration_nanos: 200_000_000,
                    attributes: vec![text("status", "error")],
                }],
            }],
            ..Default::default()
        }],
        metrics: Some(SearchMetrics {
            inspected_spans: 9,
            completed_jobs: 2,
            total_jobs: 2,
            inspected_bytes: 100,
            ..Default::default()
        }),
    };
    let expected = "\
TRACE               START                     DURATION  SPANS  SERVICE  NAME
0af7                2023-11-14T22:13:20.000Z  500ms     7      shop     GET /order
  by(name)=POST                                         7
  0000000000000003  2023-11-14T22:13:20.150Z  200ms                     POST status=error

1 trace; looked at 9 spans in 2 of 2 jobs, 100 bytes read
";
    assert_eq!(table::print_search(&found), expected);
    assert_eq!(table::print_search(&Default::default()), "nothing found\n");

    let mut found = found;
    let statement = format!("{}WHERE id = 'ORD-4711'{}", "é".repeat(99), " AND 1".repeat(99));
    found.traces[0].span_sets[0].spans[0].attributes = vec![text("db.query.text", &statement)];
    let expected = "\
TRACE  START                     ROOT SERVICE  MATCH
0af7   2023-11-14T22:13:20.150Z  shop          db.query.text=…éééééééééééWHERE id = 'ORD-4711' AND 1 AND 1 AND 1 AND…
";
    assert_eq!(table::print_matches(&found, "ORD-4711"), expected);
}

#[test]
fn a_running_span_is_drawn_to_the_edge() {
    let mut job = span(1, 0, "job", 0, 0);
    job.end_time_unix_nano = 0;
    let resource_spans = vec![of_service("shop", vec![job, span(2, 1, "step", 50, 100)])];
    let printed = tree::print(&tempopb::Trace { resource_spans }, PLAIN);
    let line = printed.lines().find(|line| line.contains("job")).unwrap();
    assert!(line.ends_with(&format!("running  {}", "█".repeat(60))), "{printed}");
}

#[test]
fn series_are_curves_with_numbers() {
    let sample = |(at, value): (i64, f64)| Sample {
        timestamp_ms: 1_700_000_000_000 + at * 1000,
        value,
    };
    let found = tempopb::QueryRangeResponse {
        series: vec![TimeSeries {
            labels: vec![text("resource.service.name", "shop")],
            samples: [(0, 0.0), (10, 1.0), (20, 2.0), (30, 4.0)].map(sample).to_vec(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let printed = chart::print(&found, PLAIN);
    assert!(
        printed.starts_with("2023-11-14T22:13:20.000Z to 2023-11-14T22:13:50.000Z\n"),
        "{printed}"
    );
    let line = printed.lines().last().unwrap();
    assert!(line.starts_with("resource.service.name=shop  ▁"), "{line}");
    let numbers: Vec<&str> = line.split_whitespace().rev().take(3).collect();
    assert_eq!(numbers, ["4", "4", "0"]);
    assert!(line.contains("▁▃") && line.contains("▅█"), "{line}");
    assert_eq!(chart::print(&Default::default(), PLAIN), "no series\n");
    let instant = tempopb::QueryInstantResponse {
        series: vec![InstantSeries {
            labels: vec![text("__name__", "rate")],
            value: 0.123_456_7,
        }],
        ..Default::default()
    };
    assert_eq!(
        chart::print_instant(&instant, PLAIN),
        "SERIES         VALUE\nrate        0.123457\n"
    );
    // Instant results have no sparkline, so labels may use the whole line.
    let long = "x".repeat(70);
    let instant = tempopb::QueryInstantResponse {
        series: vec![InstantSeries {
            labels: vec![text("name", &long)],
            value: 1.0,
        }],
        ..Default::default()
    };
    assert!(chart::print_instant(&instant, PLAIN).contains(&long));
}

#[test]
fn json_output_has_no_raw_control_characters() {
    assert_eq!(indented("\"a\u{9b}31m\"".as_bytes()), "\"a\\u009b31m\"\n");
}

#[test]
fn names_of_attributes_are_printed_as_traceql_without_control_characters() {
    let scope = |name: &str, tags: &[&str]| tempopb::SearchTagsV2Scope {
        name: name.to_owned(),
        tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
    };
    let found = tempopb::SearchTagsV2Response {
        scopes: vec![
            scope("intrinsic", &["span:name"]),
            scope("span", &["a.b", "a b", "\u{1b}[2J"]),
        ],
        ..Default::default()
    };
    assert_eq!(
        table::print_tags(&found),
        "span:name\nspan.a.b\nspan.\"a b\"\nspan.\\u001b[2J\n"
    );
}
