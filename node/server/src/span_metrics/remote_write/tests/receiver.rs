//! A receiver of remote write on loopback that stores samples by Prometheus's rules: samples of a series are in the
//! order of their time, and one that is wrong takes its whole request with it.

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
pub(super) struct Taken {
    /// Time and value by series as PromQL names it.
    pub(super) samples: BTreeMap<String, Vec<(i64, f64)>>,
    /// Headers and series of all requests, taken or not.
    pub(super) requests: Vec<(HeaderMap, usize)>,
    rule: Option<Rule>,
}

#[derive(Clone)]
pub(super) struct MockReceiver {
    pub(super) address: SocketAddr,
    pub(super) taken: Arc<Mutex<Taken>>,
}

impl MockReceiver {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let receiver = Self {
            address: listener.local_addr().unwrap(),
            taken: Arc::default(),
        };
        let taken = Arc::clone(&receiver.taken);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let taken = Arc::clone(&taken);
                let service = service_fn(move |request| answer(Arc::clone(&taken), request));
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

    /// From now on requests are asked about first.
    pub(super) fn rule(&self, rule: impl FnMut(&HeaderMap, &WriteRequest) -> Option<Fault> + Send + 'static) {
        self.taken.lock().rule = Some(Box::new(rule));
    }

    pub(super) fn well(&self) {
        self.taken.lock().rule = None;
    }

    /// The newest value of each series, without those that ended.
    pub(super) fn newest(&self) -> BTreeMap<String, f64> {
        let taken = self.taken.lock();
        let newest = taken
            .samples
            .iter()
            .map(|(name, samples)| (name.clone(), samples.last().unwrap().1));
        newest.filter(|(_, value)| !value.is_nan()).collect()
    }

    /// A counter's increase, as Prometheus counts it: a value that falls began at 0.
    pub(super) fn increase(&self, series: &str) -> f64 {
        let taken = self.taken.lock();
        let samples = taken.samples.get(series).map(Vec::as_slice).unwrap_or_default();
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

async fn answer(taken: Arc<Mutex<Taken>>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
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
        let mut taken = taken.lock();
        taken.requests.push((head.headers.clone(), request.timeseries.len()));
        let mut rule = taken.rule.take();
        let fault = rule.as_mut().and_then(|rule| rule(&head.headers, &request));
        taken.rule = rule;
        fault
    };
    let (status, headers) = match fault {
        Some(Fault::Silence) => std::future::pending().await,
        Some(Fault::Status(status, headers)) => (status, headers),
        None if !take(&mut taken.lock(), &request) => (400, &[] as &[_]),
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

/// All or nothing.
fn take(taken: &mut Taken, request: &WriteRequest) -> bool {
    let mut after = taken.samples.clone();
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
    taken.samples = after;
    true
}

pub(super) fn is_marker(value: f64) -> bool {
    value.to_bits() == STALE.to_bits()
}
