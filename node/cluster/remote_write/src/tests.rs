//! Tests of remote write against a mock receiver on loopback, with synthetic series and a manual clock.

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

struct Fixture {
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

/// The key under which the mock receiver stores this counter.
fn named(name: &str) -> String {
    format!("__name__=calls,node=a,service={name}")
}

impl Fixture {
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
            tenant_label: None,
            exemplar_label: "traceID".into(),
        };
        let tenants = [TenantSeries {
            tenant: &tenant,
            labels,
            series,
        }];
        self.target.add(self.now_ms(), INTERVAL, &tenants);
    }

    /// Advances the clock by one interval, then queues a round and sends it without retries.
    async fn round(&self, series: &[Series]) {
        self.clock.advance(INTERVAL);
        self.add(series);
        self.target.send_due().await;
    }

    /// Advances the clock and retries until the queue is empty.
    async fn settle(&self) {
        while let Some(due) = self.target.send_due().await {
            self.clock.advance(due);
        }
    }

    fn notice(&self) -> String {
        self.target.queue.lock().notice(self.target.now()).unwrap_or_default()
    }

    fn requests(&self) -> usize {
        self.receiver.received.lock().requests.len()
    }
}

#[tokio::test]
async fn a_series_begins_at_zero_and_ends_with_a_marker() {
    let fixture = Fixture::new("").await;
    let started_ms = START_MS + 10_000;
    fixture.round(&[counter("shop", started_ms, 3.0)]).await;
    fixture.round(&[counter("shop", started_ms, 5.0)]).await;
    fixture.round(&[]).await;
    fixture.round(&[]).await;
    // The series returns and restarts.
    fixture.round(&[counter("shop", START_MS + 70_000, 1.0)]).await;
    let received = fixture.receiver.received.lock();
    let samples = &received.samples[&named("shop")];
    let times: Vec<_> = samples.iter().map(|(at, _)| at - START_MS as i64).collect();
    assert_eq!(times, [10_000, 15_000, 30_000, 45_000, 70_000, 75_000]);
    assert!(is_marker(samples[3].1));
    drop(received);
    assert_eq!(fixture.receiver.increase(&named("shop")), 6.0);
}

#[tokio::test]
async fn a_classic_histogram_has_cumulative_buckets() {
    let fixture = Fixture::new("").await;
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
    fixture.round(&[classic(&[0.1, 1.0], &[1.0, 2.0, 4.0])]).await;
    let newest = |fixture: &Fixture| -> Vec<(String, f64)> {
        let newest = fixture.receiver.newest().into_iter();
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
    assert_eq!(newest(&fixture), expected(&buckets));
    // With new bounds, the former buckets are ended.
    fixture.round(&[classic(&[0.5], &[1.0, 0.0])]).await;
    let buckets = [
        ("bucket,le=+Inf", 1.0),
        ("bucket,le=0.5", 1.0),
        ("count", 1.0),
        ("sum", 1.5),
    ];
    assert_eq!(newest(&fixture), expected(&buckets));
}

#[test]
fn a_native_histogram_is_encoded_as_bucket_spans() {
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
        let event = points::SeriesEvent::Value {
            value: &series.value,
            exemplar: None,
            started_ms: 1,
        };
        points::write(&mut writer, "latency", &points::SeriesForm::Native(3), &event, 2);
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
async fn retries_back_off_and_honour_retry_after() {
    let fixture = Fixture::new("").await;
    fixture.receiver.inject_faults(|_, _| Some(Fault::Status(500, &[])));
    fixture.round(&[counter("shop", 0, 1.0)]).await;
    assert_eq!(fixture.requests(), 1);
    for _ in 0..20 {
        let due = fixture.target.send_due().await.unwrap();
        assert!(due <= Duration::from_secs(5));
        fixture.clock.advance(due);
    }
    let due = fixture.target.send_due().await.unwrap();
    assert!(due > Duration::from_secs(3), "{due:?}");
    fixture
        .receiver
        .inject_faults(|_, _| Some(Fault::Status(429, &[("retry-after", "7")])));
    fixture.clock.advance(due);
    assert_eq!(fixture.target.send_due().await, Some(Duration::from_secs(7)));
    fixture.clock.advance(Duration::from_secs(60));
    fixture.target.send_due().await;
    assert!(
        fixture.notice().contains("429 Too Many Requests: said the receiver"),
        "{}",
        fixture.notice()
    );
    fixture.receiver.inject_faults(|_, _| Some(Fault::Silence));
    fixture.clock.advance(Duration::from_secs(7));
    assert!(fixture.target.send_due().await.is_some());
    assert!(fixture.notice().contains("no answer in time"), "{}", fixture.notice());
    fixture.receiver.clear_faults();
    fixture.settle().await;
    assert_eq!(
        (fixture.receiver.newest()[&named("shop")], fixture.notice()),
        (1.0, String::new())
    );
}

#[tokio::test]
async fn one_refused_metric_does_not_block_the_others() {
    let fixture = Fixture::new("").await;
    let all = |value: f64| -> Vec<Series> { (0..500).map(|n| counter(&format!("s{n}"), 0, value)).collect() };
    fixture.receiver.inject_faults(|_, request| {
        let is_bad = request
            .timeseries
            .iter()
            .any(|series| receiver::named(series) == named("s123"));
        is_bad.then_some(Fault::Status(400, &[]))
    });
    for value in 0..6 {
        fixture.round(&all(f64::from(value))).await;
    }
    let newest = fixture.receiver.newest();
    assert_eq!(newest.len(), 499);
    assert!(newest.values().all(|value| *value == 5.0));
    let notice = fixture.notice();
    assert!(
        notice.contains("service=\"s123\"") && notice.contains("400 Bad Request"),
        "{notice}"
    );
    // In the next hour the refused metric is retried ever more rarely, and costs the others no sample.
    let before = fixture.requests();
    let samples = |name: &str| fixture.receiver.received.lock().samples[&named(name)].len();
    let samples_before = Vec::from_iter(
        newest
            .keys()
            .map(|key| fixture.receiver.received.lock().samples[key].len()),
    );
    for _ in 0..60 {
        fixture.clock.advance(Duration::from_secs(45));
        fixture.round(&all(6.0)).await;
    }
    let retries = fixture.requests() - before - 60 * usize::from(round::CONNECTIONS);
    assert!((12..=16).contains(&retries), "{retries}");
    for (key, before) in newest.keys().zip(samples_before) {
        assert_eq!(fixture.receiver.received.lock().samples[key].len(), before + 60);
    }
    fixture.receiver.clear_faults();
    fixture.clock.advance(Duration::from_secs(300));
    fixture.round(&all(7.0)).await;
    assert_eq!((samples("s123"), fixture.notice()), (1, String::new()));
}

#[tokio::test]
async fn after_a_brief_refusal_of_everything_all_metrics_resume() {
    for count in [1, 12, 500] {
        let fixture = Fixture::new("").await;
        let all = |value: f64| -> Vec<Series> { (0..count).map(|n| counter(&format!("s{n}"), 0, value)).collect() };
        fixture.receiver.inject_faults(|_, _| Some(Fault::Status(400, &[])));
        for _ in 0..8 {
            fixture.round(&all(1.0)).await;
        }
        fixture.receiver.clear_faults();
        for _ in 0..8 {
            fixture.round(&all(2.0)).await;
        }
        assert_eq!(
            (fixture.receiver.newest().len(), fixture.notice()),
            (count, String::new())
        );
    }
}

#[tokio::test]
async fn a_round_is_sent_while_another_tenants_request_hangs() {
    let mut fixture = Fixture::new("").await;
    let settings = settings::parse(&format!(
        "span_metrics: {{remote_write: [{{url: '{}'}}]}}",
        fixture.receiver.url()
    ));
    let receiver = settings.unwrap().span_metrics.remote_write.remove(0);
    fixture.target = Target::new(receiver, Arc::clone(&fixture.clock) as _, Duration::from_secs(3_600));
    fixture
        .receiver
        .inject_faults(|headers, _| (headers["x-scope-orgid"] == "hangs").then_some(Fault::Silence));
    let add = |tenant: &str| {
        let tenant = TenantId::new(tenant).unwrap();
        let labels = TenantLabels {
            by_header: true,
            labels: Vec::new(),
            tenant_label: None,
            exemplar_label: "traceID".into(),
        };
        let series = &[counter("shop", 0, 1.0)];
        fixture.target.add(
            START_MS,
            INTERVAL,
            &[TenantSeries {
                tenant: &tenant,
                labels,
                series,
            }],
        );
    };
    add("hangs");
    let healthy_round = async {
        while fixture.requests() == 0 {
            tokio::task::yield_now().await;
        }
        add("healthy");
        while fixture.receiver.newest().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        _ = fixture.target.send_due() => panic!("the request that hangs has ended first"),
        () = healthy_round => {}
    }
}

#[tokio::test]
async fn spans_cannot_supply_the_tenant_label() {
    let receiver = MockReceiver::start().await;
    let text = format!(
        "span_metrics: {{tenant_label: service, remote_write: [{{url: '{}'}}]}}",
        receiver.url()
    );
    let clock = Arc::new(ManualClock::at(START_MS * 1_000_000));
    let context = NodeContext::new(settings::parse(&text).unwrap(), clock);
    let collect: Collect = Arc::new(|| vec![(TenantId::new("acme").unwrap(), vec![counter("other", 0, 1.0)])]);
    RemoteWrite::new(context, collect, "n".into()).finish().await;
    let name = "__metrics_gen_instance=n,__name__=calls,exported_service=other,service=acme";
    assert_eq!(receiver.newest(), BTreeMap::from([(name.to_owned(), 1.0)]));
}

#[tokio::test]
async fn oversized_requests_are_split_until_they_are_accepted() {
    let fixture = Fixture::new("").await;
    let all: Vec<Series> = (0..4_000).map(|n| counter(&format!("s{n}"), 0, 1.0)).collect();
    fixture
        .receiver
        .inject_faults(|_, request| (request.timeseries.len() > 300).then_some(Fault::Status(413, &[])));
    fixture.round(&all).await;
    assert_eq!(fixture.receiver.newest().len(), 4_000);
    let before = fixture.requests();
    fixture.round(&all).await;
    let received = fixture.receiver.received.lock();
    assert!(received.requests[before..].iter().all(|(_, series)| *series <= 300));
}

#[tokio::test]
async fn the_client_falls_back_to_1_0_for_an_older_receiver() {
    for fault in [(415, &[] as &[_]), (204, &[]), (400, &[])] {
        let fixture = Fixture::new("message: v2").await;
        fixture
            .receiver
            .inject_faults(move |headers, _| is_v2(headers).then_some(Fault::Status(fault.0, fault.1)));
        fixture.round(&[counter("shop", START_MS + 1, 1.0)]).await;
        fixture.round(&[counter("shop", START_MS + 1, 2.0)]).await;
        assert_eq!(fixture.receiver.increase(&named("shop")), 2.0);
        assert_eq!(
            fixture.receiver.received.lock().requests.last().unwrap().0["content-type"],
            "application/x-protobuf"
        );
    }
}

fn is_v2(headers: &HeaderMap) -> bool {
    headers["x-prometheus-remote-write-version"] == "2.0.0"
}

/// A 400 may be caused by the version or by one metric. Either way all other metrics arrive, and the version changes at
/// most once.
#[tokio::test]
async fn a_refused_metric_does_not_decide_the_version() {
    for supports_v2 in [true, false] {
        let fixture = Fixture::new("message: v2").await;
        fixture.receiver.inject_faults(move |headers, request| {
            let mut all = request.timeseries.iter();
            let is_bad = all.any(|series| receiver::named(series) == named("s12"));
            (is_bad || !supports_v2 && is_v2(headers)).then_some(Fault::Status(400, &[]))
        });
        for value in 0..8 {
            let all: Vec<Series> = (0..50)
                .map(|n| counter(&format!("s{n}"), 0, f64::from(value)))
                .collect();
            fixture.round(&all).await;
        }
        let newest = fixture.receiver.newest();
        assert_eq!((newest.len(), newest.values().all(|value| *value == 7.0)), (49, true));
        let received = fixture.receiver.received.lock();
        let versions: Vec<bool> = received.requests.iter().map(|(headers, _)| is_v2(headers)).collect();
        let of_v1 = versions.iter().filter(|is_v2| !**is_v2).count();
        match supports_v2 {
            // The first refusal may arrive before any request was accepted.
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
    let fixture = Fixture::new("").await;
    let url: &'static str = Box::leak(elsewhere.url().into_boxed_str());
    let headers: &'static [_] = Box::leak(Box::new([("location", url)]));
    fixture
        .receiver
        .inject_faults(move |_, _| Some(Fault::Status(307, headers)));
    fixture.round(&[counter("shop", 0, 1.0)]).await;
    assert!(
        fixture.notice().contains("307 Temporary Redirect"),
        "{}",
        fixture.notice()
    );
    assert_eq!(fixture.target.send_due().await, Some(Duration::from_secs(60)));
    assert_eq!((fixture.requests(), elsewhere.received.lock().requests.len()), (1, 0));
    fixture.receiver.clear_faults();
    fixture.settle().await;
    assert_eq!(fixture.receiver.newest()[&named("shop")], 1.0);
}

#[tokio::test]
async fn an_outage_costs_resolution_and_no_counts() {
    for (minutes, all_samples) in [(10, true), (120, false)] {
        let fixture = Fixture::new("").await;
        let rounds = minutes * 4;
        let old = |value: u32| counter("old", START_MS + 1, f64::from(value));
        fixture.round(&[old(1)]).await;
        fixture.receiver.inject_faults(|_, _| Some(Fault::Status(503, &[])));
        // This series starts during the outage.
        let late_ms = fixture.now_ms() + 60_001;
        for value in 0..rounds {
            let late = (value >= 4).then(|| counter("late", late_ms, f64::from(value)));
            let series: Vec<_> = std::iter::once(old(value + 2)).chain(late).collect();
            fixture.round(&series).await;
        }
        fixture.receiver.clear_faults();
        fixture.settle().await;
        assert_eq!(
            fixture.receiver.increase(&named("old")),
            f64::from(rounds + 1),
            "{minutes}"
        );
        assert_eq!(
            fixture.receiver.increase(&named("late")),
            f64::from(rounds - 1),
            "{minutes}"
        );
        let samples = fixture.receiver.received.lock().samples[&named("old")].len();
        assert_eq!(
            samples == rounds as usize + 2,
            all_samples,
            "{minutes} minutes: {samples}"
        );
    }
}

#[tokio::test]
async fn secrets_are_reloaded_from_their_files() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let settings = format!(
        "bearer_file: '{0}', headers: {{X-A: b}}, header_files: {{X-Key: '{0}'}}",
        file.display()
    );
    let fixture = Fixture::new(&settings).await;
    fixture.round(&[counter("shop", 0, 1.0)]).await;
    assert!(
        fixture.notice().contains("cannot read the secret"),
        "{}",
        fixture.notice()
    );
    assert_eq!(fixture.requests(), 0);
    for token in ["one", "two"] {
        std::fs::write(&file, format!("{token}\n")).unwrap();
        fixture.clock.advance(Duration::from_secs(60));
        fixture.round(&[counter("shop", 0, 2.0)]).await;
        let received = fixture.receiver.received.lock();
        let (headers, _) = received.requests.last().unwrap();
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
    let fixture = Fixture::new(&format!("sigv4: {{{sigv4}}}")).await;
    fixture.round(&[counter("shop", 0, 1.0)]).await;
    let received = fixture.receiver.received.lock();
    let (headers, _) = received.requests.first().unwrap();
    let signed = ["host", "x-amz-content-sha256", "x-amz-date"];
    let expected = signature::authorization(KEY_ID, KEY, "eu-west-1", "/api/v1/write", headers, &signed);
    assert_eq!(headers["authorization"], expected);
    // The request that the receiver accepted is the signed one.
    assert_eq!(received.samples.len(), 1);
}

/// End to end: settings, shared and per-tenant receivers, headers, notices, and the final values.
#[tokio::test]
async fn each_tenants_series_go_to_its_configured_receivers() {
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
        let received = receiver.received.lock();
        let tenants = received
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
    assert!(
        remote_write
            .status()
            .receivers
            .iter()
            .any(|receiver| receiver.name == "main")
    );
    // A receiver that refuses everything is reported at `/status`.
    all.inject_faults(|_, _| Some(Fault::Status(401, &[])));
    remote_write.finish().await;
    remote_write.round().await;
    let reported = context.notices.lines();
    assert!(
        reported.starts_with("remote write: main: ") && reported.contains("401 Unauthorized"),
        "{reported}"
    );
}
