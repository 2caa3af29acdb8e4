//! A mock remote-write receiver on loopback that applies Prometheus's rules: the samples of a series must be in time
//! order, and one invalid sample fails its whole request.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::net::TcpListener;
use wire::remote_write::{STALE, TimeSeries, WriteRequest, v2};

use super::signature;

/// A fault to return instead of accepting the request.
pub(super) enum Fault {
    Status(u16, &'static [(&'static str, &'static str)]),
    /// No response at all.
    Silence,
}

type Rule = Box<dyn FnMut(&HeaderMap, &WriteRequest) -> Option<Fault> + Send>;

#[derive(Default)]
pub(super) struct Received {
    /// Timestamps and values, by the series' labels.
    pub(super) samples: BTreeMap<String, Vec<(i64, f64)>>,
    /// The headers and series count of every request, accepted or not.
    pub(super) requests: Vec<(HeaderMap, usize)>,
    rule: Option<Rule>,
}

#[derive(Clone)]
pub(super) struct MockReceiver {
    pub(super) address: SocketAddr,
    pub(super) received: Arc<Mutex<Received>>,
}

impl MockReceiver {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let receiver = Self {
            address: listener.local_addr().unwrap(),
            received: Arc::default(),
        };
        let received = Arc::clone(&receiver.received);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let received = Arc::clone(&received);
                let service = service_fn(move |request| handle(Arc::clone(&received), request));
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service),
                );
            }
        });
        receiver
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/api/v1/write", self.address)
    }

    /// Installs a rule that sees each request first and may return a fault for it.
    pub(super) fn inject_faults(&self, rule: impl FnMut(&HeaderMap, &WriteRequest) -> Option<Fault> + Send + 'static) {
        self.received.lock().rule = Some(Box::new(rule));
    }

    pub(super) fn clear_faults(&self) {
        self.received.lock().rule = None;
    }

    /// The newest value of each series, without those that ended.
    pub(super) fn newest(&self) -> BTreeMap<String, f64> {
        let received = self.received.lock();
        let newest = received
            .samples
            .iter()
            .map(|(name, samples)| (name.clone(), samples.last().unwrap().1));
        newest.filter(|(_, value)| !value.is_nan()).collect()
    }

    /// A counter's increase, as Prometheus computes it: a decrease is a counter reset.
    pub(super) fn increase(&self, series: &str) -> f64 {
        let received = self.received.lock();
        let samples = received.samples.get(series).map(Vec::as_slice).unwrap_or_default();
        let values: Vec<f64> = samples
            .iter()
            .map(|(_, value)| *value)
            .filter(|value| !value.is_nan())
            .collect();
        let steps = values
            .windows(2)
            .map(|pair| if pair[1] < pair[0] { pair[1] } else { pair[1] - pair[0] });
        steps.sum()
    }
}

pub(super) fn named(series: &TimeSeries) -> String {
    let labels = series
        .labels
        .iter()
        .map(|label| format!("{}={}", label.name, label.value));
    labels.collect::<Vec<_>>().join(",")
}

async fn handle(
    received: Arc<Mutex<Received>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    if let Some(signed) = head.headers.get("x-amz-content-sha256") {
        assert_eq!(signed, &signature::sha256(&body));
    }
    let message = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
    let is_v2 = head.headers["content-type"].to_str().unwrap().contains("write.v2");
    let request = match is_v2 {
        true => v2::Request::decode(&*message).unwrap().into_v1(),
        false => WriteRequest::decode(&*message).unwrap(),
    };
    let fault = {
        let mut received = received.lock();
        received.requests.push((head.headers.clone(), request.timeseries.len()));
        let mut rule = received.rule.take();
        let fault = rule.as_mut().and_then(|rule| rule(&head.headers, &request));
        received.rule = rule;
        fault
    };
    let (status, headers) = match fault {
        Some(Fault::Silence) => std::future::pending().await,
        Some(Fault::Status(status, headers)) => (status, headers),
        None if !store(&mut received.lock(), &request) => (400, &[] as &[_]),
        None if is_v2 => (204, &[("x-prometheus-remote-write-samples-written", "1")] as &[_]),
        None => (204, &[] as &[_]),
    };
    let mut response = Response::new(Full::from(if status < 300 { "" } else { "said the receiver" }));
    *response.status_mut() = StatusCode::from_u16(status).unwrap();
    for (name, value) in headers {
        response.headers_mut().insert(*name, value.parse().unwrap());
    }
    Ok(response)
}

/// Stores all samples of a request, or none if one is out of order.
fn store(received: &mut Received, request: &WriteRequest) -> bool {
    let mut after = received.samples.clone();
    for series in &request.timeseries {
        assert!(
            series.labels.is_sorted_by(|left, right| left.name < right.name),
            "{series:?}"
        );
        let known = after.entry(named(series)).or_default();
        let samples = series.samples.iter().map(|sample| (sample.timestamp, sample.value));
        let native = series
            .histograms
            .iter()
            .map(|histogram| (histogram.timestamp, histogram.sum));
        for (at, value) in samples.chain(native) {
            match known.last() {
                Some((last, newest)) if *last == at && newest.to_bits() == value.to_bits() => {}
                Some((last, _)) if *last >= at => return false,
                _ => known.push((at, value)),
            }
        }
    }
    received.samples = after;
    true
}

pub(super) fn is_marker(value: f64) -> bool {
    value.to_bits() == STALE.to_bits()
}
