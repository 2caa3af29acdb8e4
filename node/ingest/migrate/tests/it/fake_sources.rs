//! Jaeger and Zipkin with the limits of their storage backends, and a node that only records what it is sent.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use admin_protocol::receipt::Receipt;
use migrate::checkpoint::Checkpoint;
use migrate::endpoint::Endpoint;
use migrate::import::Import;
use migrate::query_api::{Protocol, Source};
use migrate::window::Window;
use model::otlp;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

/// Times are microseconds.
pub(crate) const HOUR: u64 = 3_600_000_000;
pub(crate) const START: u64 = 480_000 * HOUR;
/// An import that repeats one search more often is in a loop.
const REPEATS_MAX: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    JaegerCassandra,
    JaegerElasticsearch,
    /// Returns 100 traces at most, whatever the limit.
    JaegerWithLowLimit,
    ZipkinCassandra,
    ZipkinElasticsearch,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    pub(crate) trace: u64,
    pub(crate) service: &'static str,
    pub(crate) start: u64,
}

/// A span's id is its index plus one.
pub(crate) struct Fake {
    backend: Backend,
    spans: Vec<Span>,
    pub(crate) listed: Vec<&'static str>,
    pub(crate) named: Vec<&'static str>,
    /// The age of the hour that is imported.
    pub(crate) hours_ago: u64,
    pub(crate) checkpoint: Checkpoint,
}

#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) is_ok: bool,
    pub(crate) output: String,
    /// Ids of the spans that the node got.
    pub(crate) stored: BTreeSet<u64>,
    pub(crate) searches: usize,
    pub(crate) spans_served: usize,
    repeats: HashMap<String, usize>,
}

impl Fake {
    pub(crate) fn new(backend: Backend, spans: &[Span]) -> Self {
        let listed: BTreeSet<_> = spans.iter().map(|span| span.service).collect();
        Self {
            backend,
            spans: spans.to_vec(),
            listed: listed.into_iter().collect(),
            named: Vec::new(),
            hours_ago: 2,
            checkpoint: Checkpoint::default(),
        }
    }

    fn is_zipkin(&self) -> bool {
        matches!(self.backend, Backend::ZipkinCassandra | Backend::ZipkinElasticsearch)
    }

    /// Imports the hour from [`START`].
    #[tokio::main(flavor = "current_thread")]
    pub(crate) async fn import(mut self, limit: u32) -> Outcome {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = Endpoint {
            client: reqwest::Client::builder()
                .tls_certs_only([])
                .no_proxy()
                .build()
                .unwrap(),
            url: format!("http://{}", listener.local_addr().unwrap()).parse().unwrap(),
            tenant: None,
            retry_for: Duration::ZERO,
        };
        let source = Source {
            protocol: if self.is_zipkin() {
                Protocol::Zipkin
            } else {
                Protocol::Jaeger
            },
            api: api.clone(),
            services: self.named.iter().map(|name| (*name).to_owned()).collect(),
            window: Window {
                start: START * 1_000,
                end: (START + HOUR) * 1_000,
            },
            limit,
            now_unix_nanos: (START + self.hours_ago * HOUR) * 1_000,
        };
        let mut import = Import {
            destination: Some(api),
            read_back: None,
            checkpoint: std::mem::take(&mut self.checkpoint),
            batch_bytes: 1 << 20,
        };
        let outcome = Arc::new(Mutex::new(Outcome::default()));
        let recorded = Arc::clone(&outcome);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (mut stream, mut head) = (BufReader::new(stream), String::new());
                while stream.read_line(&mut head).await.unwrap() > 2 {}
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
                let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
                stream.read_exact(&mut body).await.unwrap();
                let body = self.respond(head.split(' ').nth(1).unwrap(), &body, &mut recorded.lock().unwrap());
                let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}");
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        let mut out = Vec::new();
        let is_ok = Box::pin(source.import(&mut import, &mut out)).await.is_ok();
        let outcome = std::mem::take(&mut *outcome.lock().unwrap());
        let output = String::from_utf8(out).unwrap();
        Outcome {
            is_ok,
            output,
            ..outcome
        }
    }

    fn respond(&self, target: &str, body: &[u8], outcome: &mut Outcome) -> String {
        let url = reqwest::Url::parse(&format!("http://source{target}")).unwrap();
        let query: HashMap<_, _> = url.query_pairs().into_owned().collect();
        match url.path() {
            "/api/services" => return json!({"data": self.listed}).to_string(),
            "/api/v2/services" => return json!(self.listed).to_string(),
            "/v1/import" => {
                for span in otlp::spans(body) {
                    let span = otlp::read_span(span.unwrap(), |_| Ok::<_, model::proto::Malformed>(())).unwrap();
                    outcome
                        .stored
                        .insert(u64::from_be_bytes(span.span_id.try_into().unwrap()));
                }
                return json!(Receipt::default()).to_string();
            }
            _ => outcome.searches += 1,
        }
        let repeats = outcome.repeats.entry(target.to_owned()).or_default();
        *repeats += 1;
        assert!(*repeats <= REPEATS_MAX, "the import repeats {target}");
        let mut traces = BTreeMap::<u64, Vec<String>>::new();
        for at in self.search(&query) {
            let (Span { trace, service, start }, id) = (self.spans[at], at + 1);
            outcome.spans_served += 1;
            traces.entry(trace).or_default().push(match self.is_zipkin() {
                true => format!(r#"{{"traceId":"{trace:x}","id":"{id:x}","timestamp":{start},"localEndpoint":{{"serviceName":"{service}"}}}}"#),
                false => format!(r#"{{"traceID":"{trace:x}","spanID":"{id:x}","operationName":"","startTime":{start},"duration":1,"processID":"{service}"}}"#),
            });
        }
        let lists = traces.values().map(|spans| format!("[{}]", spans.join(",")));
        if self.is_zipkin() {
            return format!("[{}]", lists.collect::<Vec<_>>().join(","));
        }
        let processes = json!({"a": {"serviceName": "a"}, "b": {"serviceName": "b"}});
        let traces: Vec<_> = lists
            .map(|spans| format!(r#"{{"spans":{spans},"processes":{processes}}}"#))
            .collect();
        format!(r#"{{"data":[{}]}}"#, traces.join(","))
    }

    /// The indexes of the spans that a search returns.
    fn search(&self, query: &HashMap<String, String>) -> Vec<usize> {
        let number = |name: &str| query[name].parse::<u64>().unwrap();
        let (service, limit) = (
            query.get("service").or(query.get("serviceName")),
            number("limit") as usize,
        );
        let window = match self.is_zipkin() {
            true => (number("endTs") - number("lookback")) * 1_000..(number("endTs") + 1) * 1_000,
            false => number("start") + 1..number("end"),
        };
        let matches = |span: &&Span| window.contains(&span.start) && service.is_none_or(|name| name == span.service);
        let mut rows: Vec<&Span> = self.spans.iter().filter(matches).collect();
        rows.sort_by_key(|span| Reverse(span.start));
        if matches!(self.backend, Backend::JaegerCassandra | Backend::ZipkinCassandra) {
            rows.truncate(3 * limit);
        }
        let mut keys = BTreeMap::new();
        for span in rows {
            match self.backend {
                // A Go map has no order.
                Backend::JaegerCassandra => *keys.entry(span.trace).or_default() = scrambled(span.trace),
                Backend::ZipkinElasticsearch => *keys.entry(span.trace).or_default() = span.start / 1_000,
                _ => _ = keys.entry(span.trace).or_insert(span.start),
            }
        }
        let mut traces: Vec<u64> = keys.keys().copied().collect();
        traces.sort_by_key(|trace| Reverse(keys[trace]));
        traces.truncate(if self.backend == Backend::JaegerWithLowLimit {
            limit.min(100)
        } else {
            limit
        });
        let traces: BTreeSet<u64> = traces.into_iter().collect();
        let mut spans: Vec<usize> = (0..self.spans.len())
            .filter(|at| traces.contains(&self.spans[*at].trace))
            .collect();
        // Elasticsearch returns documents shard by shard.
        spans.sort_by_key(|at| scrambled(*at as u64) % 5);
        spans.truncate(match self.backend {
            Backend::ZipkinElasticsearch => 10_000,
            Backend::ZipkinCassandra => 100_000,
            _ => usize::MAX,
        });
        spans
    }
}

fn scrambled(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32
}
