//! Jaeger remote sampling: serves a tenant's strategies to its senders, and the static ones to all other callers. Reloads the
//! file of the static ones when it changes.
//!
//! A sampler that gets no response falls back to its initial rate, so a file that has become invalid leaves the
//! previous strategies in effect. At startup an invalid file is an error.

use std::io::Read as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use arc_swap::ArcSwap;
use compat::jaeger::sampling::{Strategies, service_in};
use http::{Request, Response, StatusCode};
use settings::Role;
use settings::receivers::{Port, SamplingSettings};
use tokio_util::sync::CancellationToken;

use super::converted::failure;
use super::{JSON, Receiver, respond};
use crate::api::compat::parameters;
use access::{AccessRequest, Sender};
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::grpc::{self, Reply};
use net::small_body::read_message;
use telemetry::notice::Notices;

pub(super) const GET_STRATEGY: &str = "/jaeger.api_v2.SamplingManager/GetSamplingStrategy";
const NOTICE: &str = "sampling";
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug)]
pub struct Sampling {
    settings: SamplingSettings,
    strategies: ArcSwap<Strategies>,
}

impl Sampling {
    /// Errors: the strategies file cannot be read or is invalid.
    pub fn load(settings: SamplingSettings) -> anyhow::Result<Self> {
        let strategies = ArcSwap::from_pointee(read(&settings)?);
        Ok(Self { settings, strategies })
    }

    pub fn strategies(&self) -> Arc<Strategies> {
        self.strategies.load_full()
    }

    /// Reloads the file until stopped.
    pub async fn watch(self: Arc<Self>, notices: Arc<Notices>, stop: CancellationToken) {
        while self.settings.strategies_file.is_some()
            && stop
                .run_until_cancelled(tokio::time::sleep(RELOAD_INTERVAL))
                .await
                .is_some()
        {
            let this = Arc::clone(&self);
            let reading = process::blocking::call(move || read(&this.settings));
            let Some(read) = stop.run_until_cancelled(reading).await else {
                return;
            };
            let problem = read.map(|new| self.strategies.store(Arc::new(new))).err();
            notices.set(
                NOTICE,
                problem.map(|error| format!("the previous strategies stay in effect: {error:#}")),
            );
        }
    }

    /// Serves a sampler's request over HTTP, at any path, or over gRPC.
    pub(crate) async fn serve(
        &self,
        receiver: &Receiver,
        port: Port,
        request: Request<LingeringBody>,
    ) -> Response<Reply> {
        let (started, is_call) = (Instant::now(), grpc::is_call(request.headers()));
        let response = self.handle(receiver, port, request).await;
        let response = response.unwrap_or_else(|refusal| failure(&refusal, is_call));
        net::observe_request(&receiver.metrics, "/sampling", "GET", &response, started);
        response
    }

    async fn handle(
        &self,
        receiver: &Receiver,
        port: Port,
        request: Request<LingeringBody>,
    ) -> Result<Response<Reply>, ApiError> {
        let is_call = grpc::is_call(request.headers());
        if is_call && request.uri().path() != GET_STRATEGY {
            return Err(receiver.unknown_path(&request, "Jaeger's remote sampling"));
        }
        let (mut head, body) = request.into_parts();
        let mut sender = None;
        if receiver.limits.load().has_sampling_strategies() {
            let request = AccessRequest {
                roles: &[Role::Write],
                port: port.name(),
                client: &body.client(),
                headers: &head.headers,
            };
            sender = receiver.access.authorize_strategies(&receiver.tenancy, request).await;
        }
        if sender.is_none() && !self.settings.anonymous {
            let caller = (&[Role::Write][..], &*body.client());
            receiver
                .access
                .authorize_request(port.name(), &receiver.tenancy, caller, &mut head.headers)
                .await?;
        }
        if is_call {
            let message = read_message(&head.headers, body).await?;
            let strategies = self.strategies_for(receiver, sender, &service_in(&message)?);
            return Ok(grpc::reply(&strategies.to_protobuf(&message)?));
        }
        let mut services = parameters(&head.uri)?.into_iter().filter(|(name, _)| name == "service");
        let (Some((_, service)), None) = (services.next(), services.next()) else {
            return Err(ApiError::new(
                Kind::Rejected,
                "'service' parameter must be provided once",
            ));
        };
        let strategies = self.strategies_for(receiver, sender, &service);
        Ok(respond(StatusCode::OK, JSON, strategies.to_json(&service)))
    }

    fn strategies_for(&self, receiver: &Receiver, sender: Option<Sender>, service: &str) -> Arc<Strategies> {
        match sender.and_then(|sender| receiver.sampler.poll(&sender, service)) {
            Some(served) => Arc::new(self.strategies().overridden(service, served.operations, served.others)),
            None => self.strategies(),
        }
    }
}

fn read(settings: &SamplingSettings) -> anyhow::Result<Strategies> {
    let Some(path) = &settings.strategies_file else {
        return Ok(Strategies::uniform(settings.rate));
    };
    let read = || {
        let mut file = Vec::new();
        std::fs::File::open(path)?
            .take(FILE_BYTES_MAX + 1)
            .read_to_end(&mut file)?;
        anyhow::ensure!(
            file.len() as u64 <= FILE_BYTES_MAX,
            "the file has over {FILE_BYTES_MAX} bytes"
        );
        Ok(Strategies::parse(&file, settings.rate)?)
    };
    read().with_context(|| format!("receivers.jaeger.sampling.strategies_file: {}", path.display()))
}
