//! A receiver on loopback, series that were made, and time that moves only when told to.

mod receiver;
mod signature;

use std::collections::BTreeMap;

use http::HeaderMap;
use model::{ManualClock, TraceId};
use span_metrics::{Exemplar, Histogram, Labels, NativeHistogram, Value};

use super::*;
use receiver::{Fault, MockReceiver, is_marker};

const START_MS: u64 = 1_700_000_000_000;
const INTERVAL: Duration = Duration::from_secs(15);

struct Bench {
    clock: Arc<ManualClock>,
    receiver: MockReceiver,
    target: Target,
}

fn counter(name: &str, started_ms: u64, value: f64) -> Series {
    Series {
        name: "calls".into(),
        labels: Labels::new(vec![("service".into(), name.into())]),
        started_ms,
        value: Value::Counter(value),
    }
}

/// As the receiver names it.
fn named(name: &str) -> String {
    format!("__name__=calls,node=a,service={name}")
}

impl Bench {
    async fn new(settings: &str) -> Self {
        let receiver = MockReceiver::start().await;
        let settings = format!(
            "span_metrics: {{remote_write: [{{url: '{}', {settings}}}]}}",
            receiver.url()
        );
        let settings = settings::parse(&settings).unwrap().span_metrics.remote_write.remove(0);
        let clock = Arc::new(ManualClock::at(START_MS * 1_000_000));
        let target = Target::new(settings, Arc::clone(&clock) as _, Duration::from_millis(500));
        Self {
            clock,
            receiver,
            target,
        }
    }

    fn now_ms(&self) -> u64 {
        self.target.now().unix_ms
    }

    fn add(&self, series: &[Series]) {
        let tenant = TenantId::single();
        let labels = TenantLabels {
            by_header: false,
            labels: vec![("node".into(), "a".into())],
            exemplar_label: "traceID".into(),
        };
        let tenants = [TenantSeries {
            tenant: &tenant,
            labels,
            series,
        }];
        self.target.add(self.now_ms(), INTERVAL, &tenants);
    }

    /// An interval passes, then a round is collected and sent once.
    async fn round(&self, series: &[Series]) {
        self.clock.advance(INTERVAL);
        self.add(series);
        self.target.send_due().await;
    }

    /// Time passes until nothing waits.
    async fn settle(&self) {
        while let Some(due) = self.target.send_due().await {
            self.clock.advance(due);
        }
    }

    fn notice(&self) -> String {
        self.target.queue.lock().notice(self.target.now()).unwrap_or_default()
    }

    fn requests(&self) -> usize {
        self.receiver.taken.lock().requests.len()
    }
}

#[tokio::test]
async fn a_series_begins_at_zero_and_ends_with_a_marker() {
    let bench = Bench::new("").await;
    let started_ms = START_MS + 10_000;
    bench.round(&[counter("shop", started_ms, 3.0)]).await;
    bench.round(&[counter("shop", started_ms, 5.0)]).await;
    bench.round(&[]).await;
    bench.round(&[]).await;
    // The series returns and restarts.
    bench.round(&[counter("shop", START_MS + 70_000, 1.0)]).await;
    let taken = bench.receiver.taken.lock();
    let samples = &taken.samples[&named("shop")];
    let times: Vec<_> = samples.iter().map(|(at, _)| at - START_MS as i64).collect();
    assert_eq!(times, [10_000, 15_000, 30_000, 45_000, 70_000, 75_000]);
    assert!(is_marker(samples[3].1));
    drop(taken);
    assert_eq!(bench.receiver.increase(&named("shop")), 6.0);
}

#[tokio::test]
async fn a_histogram_is_cumulative_and_names_a_trace() {
    let bench = Bench::new("").await;
    let exemplar = Exemplar {
        trace_id: TraceId([7; 16]),
        value: 0.2,
        at_ms: START_MS,
    };
    let classic = |bounds: &[f64], counts: &[f64]| Series {
        name: "latency".into(),
        labels: Labels::new(vec![("service".into(), "shop".into())]),
        started_ms: START_MS,
        value: Value::Histogram(Histogram {
            bounds: bounds.into(),
            counts: counts.into(),
            sum: 1.5,
            exemplar: Some(exemplar),
        }),
    };
    bench.round(&[classic(&[0.1, 1.0], &[1.0, 2.0, 4.0])]).await;
    let newest = |bench: &Bench| -> Vec<(String, f64)> {
        let newest = bench.receiver.newest().into_iter();
        newest
            .map(|(name, value)| (name.replace(",node=a,service=shop", ""), value))
            .collect()
    };
    let expected = |pairs: &[(&str, f64)]| -> Vec<(String, f64)> {
        pairs
            .iter()
            .map(|(name, value)| (format!("__name__=latency_{name}"), *value))
            .collect()
    };
    let buckets = [
        ("bucket,le=+Inf", 7.0),
        ("bucket,le=0.1", 1.0),
        ("bucket,le=1", 3.0),
        ("count", 7.0),
        ("sum", 1.5),
    ];
    assert_eq!(newest(&bench), expected(&buckets));
    // Other bounds end the buckets that are no more.
    bench.round(&[classic(&[0.5], &[1.0, 0.0])]).await;
    let buckets = [
        ("bucket,le=+Inf", 1.0),
        ("bucket,le=0.5", 1.0),
        ("count", 1.0),
        ("sum", 1.5),
    ];
    assert_eq!(newest(&bench), expected(&buckets));
}

#[test]
fn a_native_histogram_is_spans_of_buckets() {
    use prost::Message as _;
    let write = |buckets: &[(i32, f64)]| {
        let series = Series {
            name: "latency".into(),
            labels: Labels::new(Vec::new()),
            started_ms: 1,
            value: Value::Native(NativeHistogram {
                schema: 3,
                zero: 0.0,
                buckets: buckets.into(),
                sum: 0.04,
                exemplar: None,
            }),
        };
        let mut writer = wire::remote_write::RequestWriter::new(wire::remote_write::Version::V1);
        let moment = points::SeriesEvent::Value {
            value: &series.value,
            exemplar: None,
            started_ms: 1,
        };
        points::write(&mut writer, "latency", &points::SeriesForm::Native(3), &moment, 2);
        let mut request = wire::remote_write::WriteRequest::decode(&*writer.finish()).unwrap();
        request.timeseries.remove(0).histograms.remove(0)
    };
    let one = write(&[(-37, 1.0)]);
    let spans = |histogram: &wire::remote_write::Histogram| -> Vec<(i32, u32)> {
        histogram
            .positive_spans
            .iter()
            .map(|span| (span.offset, span.length))
            .collect()
    };
    assert_eq!(
        (one.schema, spans(&one), &*one.positive_deltas),
        (3, vec![(-37, 1)], &[1][..])
    );
    assert_eq!(one.count, Some(wire::remote_write::Count::Int(1)));
    let several = write(&[(-3, 4.0), (-2, 1.0), (2, 2.0)]);
    assert_eq!(spans(&several), [(-3, 2), (3, 1)]);
    assert_eq!(several.positive_deltas, [4, -3, 1]);
    let weighted = write(&[(1, 2.5)]);
    assert_eq!(weighted.count, Some(wire::remote_write::Count::Float(2.5)));
    assert_eq!(
        (&*weighted.positive_counts, weighted.positive_deltas.len()),
        (&[2.5][..], 0)
    );
}

#[tokio::test]
async fn a_receiver_is_asked_again_when_it_says() {
    let bench = Bench::new("").await;
    bench.receiver.rule(|_, _| Some(Fault::Status(500, &[])));
    bench.round(&[counter("shop", 0, 1.0)]).await;
    assert_eq!(bench.requests(), 1);
    for _ in 0..20 {
        let due = bench.target.send_due().await.unwrap();
        assert!(due <= Duration::from_secs(5));
        bench.clock.advance(due);
    }
    let due = bench.target.send_due().await.unwrap();
    assert!(due > Duration::from_secs(3), "{due:?}");
    bench
        .receiver
        .rule(|_, _| Some(Fault::Status(429, &[("retry-after", "7")])));
    bench.clock.advance(due);
    assert_eq!(bench.target.send_due().await, Some(Duration::from_secs(7)));
    bench.clock.advance(Duration::from_secs(60));
    bench.target.send_due().await;
    assert!(
        bench.notice().contains("429 Too Many Requests: said the receiver"),
        "{}",
        bench.notice()
    );
    bench.receiver.rule(|_, _| Some(Fault::Silence));
    bench.clock.advance(Duration::from_secs(7));
    assert!(bench.target.send_due().await.is_some());
    assert!(bench.notice().contains("no answer in time"), "{}", bench.notice());
    bench.receiver.well();
    bench.settle().await;
    assert_eq!(
        (bench.receiver.newest()[&named("shop")], bench.notice()),
        (1.0, String::new())
    );
}

#[tokio::test]
async fn one_metric_that_is_refused_costs_the_others_nothing() {
    let bench = Bench::new("").await;
    let all = |value: f64| -> Vec<Series> { (0..500).map(|n| counter(&format!("s{n}"), 0, value)).collect() };
    bench.receiver.rule(|_, request| {
        let is_bad = request
            .timeseries
            .iter()
            .any(|series| receiver::named(series) == named("s123"));
        is_bad.then_some(Fault::Status(400, &[]))
    });
    for value in 0..6 {
        bench.round(&all(f64::from(value))).await;
    }
    let newest = bench.receiver.newest();
    assert_eq!(newest.len(), 499);
    assert!(newest.values().all(|value| *value == 5.0));
    let notice = bench.notice();
    assert!(
        notice.contains("service=\"s123\"") && notice.contains("400 Bad Request"),
        "{notice}"
    );
    // The refused metric is not sent for an hour, and no other is isolated.
    let before = bench.requests();
    bench.round(&all(6.0)).await;
    assert_eq!(bench.requests() - before, usize::from(round::CONNECTIONS));
    bench.receiver.well();
    bench.clock.advance(Duration::from_secs(3_600));
    bench.round(&all(7.0)).await;
    assert_eq!(bench.receiver.newest()[&named("s123")], 7.0);
}

#[tokio::test]
async fn requests_shrink_until_the_receiver_takes_them() {
    let bench = Bench::new("").await;
    let all: Vec<Series> = (0..4_000).map(|n| counter(&format!("s{n}"), 0, 1.0)).collect();
    bench
        .receiver
        .rule(|_, request| (request.timeseries.len() > 300).then_some(Fault::Status(413, &[])));
    bench.round(&all).await;
    assert_eq!(bench.receiver.newest().len(), 4_000);
    let before = bench.requests();
    bench.round(&all).await;
    let taken = bench.receiver.taken.lock();
    assert!(taken.requests[before..].iter().all(|(_, series)| *series <= 300));
}

#[tokio::test]
async fn a_receiver_of_the_older_version_is_sent_that() {
    for fault in [(415, &[] as &[_]), (204, &[]), (400, &[])] {
        let bench = Bench::new("message: v2").await;
        bench
            .receiver
            .rule(move |headers, _| is_v2(headers).then_some(Fault::Status(fault.0, fault.1)));
        bench.round(&[counter("shop", START_MS + 1, 1.0)]).await;
        bench.round(&[counter("shop", START_MS + 1, 2.0)]).await;
        assert_eq!(bench.receiver.increase(&named("shop")), 2.0);
        assert_eq!(
            bench.receiver.taken.lock().requests.last().unwrap().0["content-type"],
            "application/x-protobuf"
        );
    }
}

fn is_v2(headers: &HeaderMap) -> bool {
    headers["x-prometheus-remote-write-version"] == "2.0.0"
}

/// 400 may mean the version or a metric. Either way all others arrive, and the version changes once at most.
#[tokio::test]
async fn a_refused_metric_says_nothing_of_the_version() {
    for knows_v2 in [true, false] {
        let bench = Bench::new("message: v2").await;
        bench.receiver.rule(move |headers, request| {
            let mut all = request.timeseries.iter();
            let is_bad = all.any(|series| receiver::named(series) == named("s12"));
            (is_bad || !knows_v2 && is_v2(headers)).then_some(Fault::Status(400, &[]))
        });
        for value in 0..8 {
            let all: Vec<Series> = (0..50)
                .map(|n| counter(&format!("s{n}"), 0, f64::from(value)))
                .collect();
            bench.round(&all).await;
        }
        let newest = bench.receiver.newest();
        assert_eq!((newest.len(), newest.values().all(|value| *value == 7.0)), (49, true));
        let taken = bench.receiver.taken.lock();
        let versions: Vec<bool> = taken.requests.iter().map(|(headers, _)| is_v2(headers)).collect();
        let of_v1 = versions.iter().filter(|is_v2| !**is_v2).count();
        match knows_v2 {
            // The first refusal may come before anything was taken.
            true => assert!(of_v1 <= usize::from(round::CONNECTIONS), "{versions:?}"),
            false => assert!(
                versions.iter().skip_while(|is_v2| **is_v2).skip(8).all(|is_v2| !is_v2),
                "{versions:?}"
            ),
        }
    }
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let elsewhere = MockReceiver::start().await;
    let bench = Bench::new("").await;
    let url: &'static str = Box::leak(elsewhere.url().into_boxed_str());
    let headers: &'static [_] = Box::leak(Box::new([("location", url)]));
    bench.receiver.rule(move |_, _| Some(Fault::Status(307, headers)));
    bench.round(&[counter("shop", 0, 1.0)]).await;
    assert!(bench.notice().contains("307 Temporary Redirect"), "{}", bench.notice());
    assert_eq!(bench.target.send_due().await, Some(Duration::from_secs(60)));
    assert_eq!((bench.requests(), elsewhere.taken.lock().requests.len()), (1, 0));
    bench.receiver.well();
    bench.settle().await;
    assert_eq!(bench.receiver.newest()[&named("shop")], 1.0);
}

#[tokio::test]
async fn an_outage_costs_resolution_and_no_counts() {
    for (minutes, all_samples) in [(10, true), (120, false)] {
        let bench = Bench::new("").await;
        let rounds = minutes * 4;
        let old = |value: u32| counter("old", START_MS + 1, f64::from(value));
        bench.round(&[old(1)]).await;
        bench.receiver.rule(|_, _| Some(Fault::Status(503, &[])));
        // This one comes while nobody listens.
        let late_ms = bench.now_ms() + 60_001;
        for value in 0..rounds {
            let late = (value >= 4).then(|| counter("late", late_ms, f64::from(value)));
            let series: Vec<_> = std::iter::once(old(value + 2)).chain(late).collect();
            bench.round(&series).await;
        }
        bench.receiver.well();
        bench.settle().await;
        assert_eq!(
            bench.receiver.increase(&named("old")),
            f64::from(rounds + 1),
            "{minutes}"
        );
        assert_eq!(
            bench.receiver.increase(&named("late")),
            f64::from(rounds - 1),
            "{minutes}"
        );
        let samples = bench.receiver.taken.lock().samples[&named("old")].len();
        assert_eq!(
            samples == rounds as usize + 2,
            all_samples,
            "{minutes} minutes: {samples}"
        );
    }
}

#[tokio::test]
async fn secrets_are_read_again() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let settings = format!(
        "bearer_file: '{0}', headers: {{X-A: b}}, header_files: {{X-Key: '{0}'}}",
        file.display()
    );
    let bench = Bench::new(&settings).await;
    bench.round(&[counter("shop", 0, 1.0)]).await;
    assert!(bench.notice().contains("cannot read the secret"), "{}", bench.notice());
    assert_eq!(bench.requests(), 0);
    for token in ["one", "two"] {
        std::fs::write(&file, format!("{token}\n")).unwrap();
        bench.clock.advance(Duration::from_secs(60));
        bench.round(&[counter("shop", 0, 2.0)]).await;
        let taken = bench.receiver.taken.lock();
        let (headers, _) = taken.requests.last().unwrap();
        let of = |name: &str| headers[name].to_str().unwrap();
        assert_eq!(of("authorization"), format!("Bearer {token}"));
        assert_eq!((of("x-key"), of("x-a"), of("content-encoding")), (token, "b", "snappy"));
        assert!(of("user-agent").starts_with("vivace/"));
    }
}

const KEY_ID: &str = "AKIDEXAMPLE";
const KEY: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";

#[tokio::test]
async fn requests_to_amazon_are_signed() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let (id, secret) = (file("id", KEY_ID), file("secret", KEY));
    let sigv4 = format!("region: eu-west-1, access_key_id_file: '{id}', secret_access_key_file: '{secret}'");
    let bench = Bench::new(&format!("sigv4: {{{sigv4}}}")).await;
    bench.round(&[counter("shop", 0, 1.0)]).await;
    let taken = bench.receiver.taken.lock();
    let (headers, _) = taken.requests.first().unwrap();
    let signed = ["host", "x-amz-content-sha256", "x-amz-date"];
    let expected = signature::authorization(KEY_ID, KEY, "eu-west-1", "/api/v1/write", headers, &signed);
    assert_eq!(headers["authorization"], expected);
    // The request that the receiver accepted is the signed one.
    assert_eq!(taken.samples.len(), 1);
}

/// The whole way: settings, receivers of all and of one tenant, headers, notices, the last values.
#[tokio::test]
async fn each_tenant_s_series_go_where_its_settings_say() {
    let (all, own) = (MockReceiver::start().await, MockReceiver::start().await);
    let text = format!(
        "tenancy: {{multitenancy_enabled: true}}
span_metrics:
  external_labels: {{zone: eu, service: none}}
  tenant_label: tenant
  remote_write: [{{name: main, url: '{}'}}]
  tenants: {{acme: {{remote_write: [{{url: '{}', headers: {{x-scope-orgid: fixed}}}}]}}, quiet: {{dry_run: true}}}}",
        all.url(),
        own.url()
    );
    let clock = Arc::new(ManualClock::at(START_MS * 1_000_000));
    let context = NodeContext::new(settings::parse(&text).unwrap(), clock);
    let collect: Collect = Arc::new(|| {
        let of = |name: &str| (TenantId::new(name).unwrap(), vec![counter("shop", 0, 1.0)]);
        vec![of("acme"), of("other"), of("quiet")]
    });
    let remote_write = RemoteWrite::new(context.clone(), collect, "node-0".into());
    remote_write.finish().await;
    let headers = |receiver: &MockReceiver| -> Vec<String> {
        let taken = receiver.taken.lock();
        let tenants = taken
            .requests
            .iter()
            .map(|(headers, _)| headers["x-scope-orgid"].to_str().unwrap().to_owned());
        tenants.collect()
    };
    assert_eq!(
        (headers(&all), headers(&own)),
        (vec!["other".to_owned()], vec!["fixed".to_owned()])
    );
    let expected = |tenant: &str| {
        let name = format!("__metrics_gen_instance=node-0,__name__=calls,service=shop,tenant={tenant},zone=eu");
        BTreeMap::from([(name, 1.0)])
    };
    assert_eq!((all.newest(), own.newest()), (expected("other"), expected("acme")));
    let written = |tenant: &str| {
        let written = remote_write.last_written(&TenantId::new(tenant).unwrap());
        written.map(|at| at.to_string())
    };
    let now = Some("2023-11-14T22:13:20Z".to_owned());
    assert_eq!(["acme", "other", "quiet"].map(written), [now.clone(), now, None]);
    let metrics = context.metrics.encode();
    for line in [
        "vivace_span_metrics_samples_total{target=\"main\",tenant=\"\",outcome=\"written\"} 1",
        "vivace_span_metrics_lag_seconds{target=\"main\",tenant=\"\"} 0.0",
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
    // The operator reads the same words.
    let agreed: serde_json::Value = serde_json::from_str(include_str!("../../../testdata/admin/status.json")).unwrap();
    let keys = |value: &serde_json::Value| value.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    let (said, agreed) = (
        serde_json::to_value(remote_write.status()).unwrap(),
        &agreed["spanMetrics"],
    );
    assert_eq!(keys(&said), keys(agreed));
    assert_eq!(keys(&said["receivers"][0]), keys(&agreed["receivers"][0]));
    // A receiver that refuses everything is named at `/status`.
    all.rule(|_, _| Some(Fault::Status(401, &[])));
    remote_write.finish().await;
    remote_write.round().await;
    let said = context.notices.lines();
    assert!(
        said.starts_with("remote write: main: ") && said.contains("401 Unauthorized"),
        "{said}"
    );
}
