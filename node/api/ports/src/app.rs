//! A node's startup and graceful shutdown: build, announce, run, drain.
//!
//! Owns [`App`]. The order matters: settings are checked before anything is opened, the object store is probed and the
//! sockets are bound before anything is announced, addresses are printed before `ready`, and at shutdown the listeners
//! close before the backend. Only span metrics scrapes are served until the end.
//!
//! The caller of [`App::bind`] provides the components behind the listeners as a [`Backend`]: the node itself, or the
//! tests' fakes.
//!
//! | task | owns | starts | ends |
//! |---|---|---|---|
//! | one accept loop per port | its listener | [`App::run`] | stop token |
//! | one per connection | its socket | accept | request served after stop, or grace over |
//! | accept loop for scrapers (`last_scrape`) | the query port's listener | stop token, if there are any | their next scrape |
//! | housekeeping | nothing | [`App::run`] | stop token |
//! | watching certificates, and their expiry | nothing | [`App::run`] | stop token |
//! | fetching keys of issuers | nothing | [`App::run`] | stop token |
//! | probing remote clusters | nothing | [`App::run`] | stop token |
//! | one per UDP port | its socket and queue | [`App::run`] | stop token, once the queue is stored |
//! | watching sampling strategies | nothing | [`App::run`] | stop token |

mod connection_budget;
pub mod gate;
mod last_scrape;
mod optional_ports;
mod outbound_certificates;

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::Api;
use crate::readiness::{Phase, Readiness};
use crate::receiver::Receiver;
use access::exposure::Exposure;
use backend::Backend;
use connection_budget::{ConnectionBudget, RefusalNotice};
use context::NodeContext;
use gate::{QUERYING, SENDING, gated};
use last_scrape::LastScrape;
use net::certificates::expiry::ExpiryMonitor;
use net::tls::ClientTls;
use net::{ConnectionLimits, Listener, serve};
use optional_ports::OptionalPorts;
use process::cpu::CpuPool;
use process::{cores, open_files};
use settings::listen::ListenSettings;
use telemetry::error_chain;
use telemetry::logging::RepeatGuard;

/// How often gauges are updated and suppressed log lines are summarized.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(10);
/// The time that a shutdown may take beyond `listen.shutdown_grace` and `flush.stop_timeout`.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A node with its sockets bound.
#[derive(Debug)]
pub struct App {
    context: NodeContext,
    listeners: Listeners,
    optional_ports: OptionalPorts,
    tls: Option<Arc<ClientTls>>,
    limits: ConnectionLimits,
    budget: ConnectionBudget,
    readiness: Arc<Readiness>,
    repeats: Option<Arc<RepeatGuard>>,
}

#[derive(Debug)]
struct Listeners {
    otlp_grpc: Listener,
    otlp_http: Listener,
    http: Listener,
}

impl App {
    /// Binds the ports. Connections wait in the kernel's backlog until [`App::run`].
    ///
    /// Errors: an address cannot be bound; the message names it and the cause.
    pub async fn bind(mut context: NodeContext, repeats: Option<Arc<RepeatGuard>>) -> anyhow::Result<Self> {
        let listen = &context.settings.listen;
        if let Some(exposure) = Exposure::of(&context.settings, context.settings.access.as_ref()) {
            exposure.log();
        }
        let tls = match &listen.tls {
            Some(settings) => {
                Some(Arc::new(ClientTls::load(settings).map_err(|error| {
                    anyhow::anyhow!("listen.tls: {}", error_chain(&error))
                })?))
            }
            None => None,
        };
        let bind = |field: &'static str, address: SocketAddr| async move {
            Listener::bind(address).await.map_err(|error| {
                anyhow::anyhow!("{field}: cannot listen on {address}: {error}; free the port, or set another address")
            })
        };
        let listeners = Listeners {
            otlp_grpc: bind("listen.otlp_grpc", listen.otlp_grpc).await?.with_tls(tls.clone()),
            otlp_http: bind("listen.otlp_http", listen.otlp_http).await?.with_tls(tls.clone()),
            http: bind("listen.http", listen.http).await?.with_tls(tls.clone()),
        };
        let budget = ConnectionBudget::new(&context.settings, open_files::limit());
        if let Some(shortage) = budget.shortage() {
            tracing::warn!("{shortage}");
        }
        let within_budget = ListenSettings {
            connections_max: budget.connections_max,
            ..listen.clone()
        };
        let limits = ConnectionLimits::new(&within_budget, context.metrics.refused_connections.clone());
        // Replace port 0 with the bound port, which is announced and shown at `/status/config`.
        let listen = &mut Arc::make_mut(&mut context.settings).listen;
        listen.otlp_grpc = listeners.otlp_grpc.address();
        listen.otlp_http = listeners.otlp_http.address();
        listen.http = listeners.http.address();
        let optional_ports = OptionalPorts::bind(Arc::make_mut(&mut context.settings), tls.as_ref()).await?;
        Ok(Self {
            context,
            listeners,
            optional_ports,
            tls,
            limits,
            budget,
            readiness: Arc::new(Readiness::default()),
            repeats,
        })
    }

    /// Name and address of each port.
    pub fn addresses(&self) -> Vec<(&'static str, SocketAddr)> {
        let settings = &self.context.settings;
        let fixed = settings.listen.addresses().map(|(_, name, address)| (name, address));
        let optional = settings
            .optional_ports()
            .into_iter()
            .map(|(port, address)| (port.name(), address));
        fixed.into_iter().chain(optional).collect()
    }

    /// Serves until `stop` is cancelled, then drains requests in flight for at most the grace period, and closes the
    /// backend. Writes one line per address to `out`, then `ready`.
    pub fn run(
        self,
        backend: Backend,
        stop: CancellationToken,
        out: &mut (dyn Write + Send),
    ) -> BoxFuture<'_, anyhow::Result<()>> {
        // Boxed like `Node::open_on`, so that the server is compiled here and not in each calling crate.
        Box::pin(self.serve(backend, stop, out))
    }

    async fn serve(
        self,
        backend: Backend,
        stop: CancellationToken,
        out: &mut (dyn Write + Send),
    ) -> anyhow::Result<()> {
        let addresses = self.addresses();
        let Self {
            context,
            listeners,
            optional_ports,
            tls,
            limits,
            budget,
            readiness,
            repeats,
        } = self;
        let Backend {
            ingest,
            querier,
            admin,
            warm_up,
            close,
        } = backend;
        let grace = context.settings.listen.shutdown_grace.duration();
        let receiver = Arc::new(Receiver::new(&context, ingest, Arc::clone(&readiness)));
        let query_pool = CpuPool::on(context.background_runtime.clone(), cores());
        let mut api = Api::new(&context, querier, Arc::clone(&readiness), query_pool);
        api.admin = Some(admin);
        let api = Arc::new(api);
        let tasks = TaskTracker::new();
        let remote_clients = Arc::clone(&api.remote_clients);
        tasks.spawn(remote_clusters::probes::watch(
            context.clone(),
            remote_clients,
            stop.clone(),
        ));
        optional_ports.spawn(&context, &receiver, &api, &limits, &stop, &tasks);
        let otlp_grpc = gated(listeners.otlp_grpc, &context, "otlp-grpc", SENDING);
        let otlp_http = gated(listeners.otlp_http, &context, "otlp-http", SENDING);
        let http = gated(listeners.http, &context, "http", QUERYING);
        let shared = Arc::clone(&receiver);
        let service = move |request| crate::receiver::otlp_grpc::serve(Arc::clone(&shared), request);
        tasks.spawn(serve(otlp_grpc, limits.clone(), service, stop.clone(), tasks.clone()));
        let shared = Arc::clone(&receiver);
        let service = move |request| crate::receiver::otlp_http::serve(Arc::clone(&shared), request);
        tasks.spawn(serve(otlp_http, limits.clone(), service, stop.clone(), tasks.clone()));
        let (last_http, last_api) = (http.clone(), Arc::clone(&api));
        let service = move |request| crate::api::serve(Arc::clone(&api), request);
        tasks.spawn(serve(http, limits.with_reserve(), service, stop.clone(), tasks.clone()));
        let monitor = || ExpiryMonitor::new(&context.clock, &context.metrics, &context.notices);
        let watched = context.clone();
        tasks.spawn(monitor().watch(move || outbound_certificates::read(&watched), stop.clone()));
        if let Some(tls) = tls {
            let watched = Arc::clone(&tls);
            tasks.spawn(monitor().watch(move || watched.certificate_files(), stop.clone()));
            tasks.spawn(net::certificates::watch(
                "listen.tls",
                move || tls.reload(),
                Arc::clone(&context.metrics),
                Arc::clone(&context.notices),
                stop.clone(),
            ));
        }
        tasks.spawn(access::keys::refresh_keys(Arc::clone(&context.access), stop.clone()));
        tasks.spawn(housekeeping(
            context.clone(),
            receiver,
            limits.clone(),
            RefusalNotice::new(&budget),
            repeats,
            stop.clone(),
        ));
        tasks.close();

        // The listeners already serve clients that know the address.
        stop.run_until_cancelled(warm_up).await;
        readiness.enter(Phase::Serving);
        for (name, address) in addresses {
            writeln!(out, "listening {name} {address}")?;
            if name == "http" && context.settings.query.ui_enabled {
                let scheme = if context.settings.listen.tls.is_some() {
                    "https"
                } else {
                    "http"
                };
                let host = if address.ip().is_unspecified() {
                    format!("localhost:{}", address.port())
                } else {
                    address.to_string()
                };
                tracing::info!("the web UI is at {scheme}://{host}/");
            }
        }
        writeln!(out, "ready")?;
        out.flush()?;

        stop.cancelled().await;
        readiness.enter(Phase::Stopping);
        let last_scrape = LastScrape::begin(&context, last_http, limits.with_reserve(), last_api);
        let flush_timeout = context.stop_timeout.load().duration();
        shut_down(grace, flush_timeout, &tasks, async { close().await }, last_scrape).await;
        Ok(())
    }
}

/// Drains the requests in flight for at most `grace`, closes the backend, which may flush for `flush_timeout`, and
/// serves the last scrape, all by one deadline.
///
/// A backend that is cut off loses what a crash loses: nothing acknowledged, because that was synced before the
/// acknowledgement.
async fn shut_down(
    grace: Duration,
    flush_timeout: Duration,
    requests: &TaskTracker,
    close: impl Future<Output = ()>,
    last_scrape: Option<LastScrape>,
) {
    let began = Instant::now();
    let deadline = began + grace + flush_timeout + CLOSE_TIMEOUT;
    tracing::info!("stopping: waiting for requests in flight");
    if tokio::time::timeout(grace, requests.wait()).await.is_err() {
        tracing::warn!(
            connections = requests.len(),
            "stopping without waiting any longer for clients"
        );
    }
    if timeout_at(deadline, close).await.is_err() {
        tracing::warn!(
            "stopping without waiting any longer for peers or the object store; the log has every acknowledged span"
        );
    } else if let Some(last_scrape) = last_scrape {
        // Only a scrape interval that is longer than the whole shutdown extends it.
        let deadline = deadline.max(began + last_scrape.wait_max);
        let _ = timeout_at(deadline, last_scrape.finish()).await;
    }
}

async fn housekeeping(
    context: NodeContext,
    receiver: Arc<Receiver>,
    limits: ConnectionLimits,
    mut refusals: RefusalNotice,
    repeats: Option<Arc<RepeatGuard>>,
    stop: CancellationToken,
) {
    let metrics = &context.metrics;
    let mut tick = tokio::time::interval(HOUSEKEEPING_INTERVAL);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = tick.tick() => {}
        }
        metrics
            .open_connections
            .set(i64::try_from(limits.open()).unwrap_or(i64::MAX));
        metrics
            .in_flight_bytes
            .set(i64::try_from(receiver.in_flight_bytes()).unwrap_or(i64::MAX));
        refusals.update(
            metrics.refused_connections.get(),
            context.clock.monotonic(),
            &context.notices,
        );
        for dropped in repeats.iter().flat_map(|repeats| repeats.take_dropped()) {
            metrics.dropped_log_lines.inc_by(dropped.lines);
            tracing::info!(
                lines = dropped.lines,
                place = dropped.place,
                "log lines were dropped because they repeated"
            );
        }
    }
}

/// A token that is cancelled by SIGTERM or SIGINT.
///
/// Errors: the handlers cannot be installed.
pub fn stop_on_signal() -> std::io::Result<CancellationToken> {
    use tokio::signal::unix::{SignalKind, signal};
    let stop = CancellationToken::new();
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let token = stop.clone();
    // Ends with the process; not awaited, because a signal may never come.
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        token.cancel();
    });
    Ok(stop)
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn neither_a_request_nor_the_backend_holds_a_shutdown_beyond_its_deadline() {
        let settings = settings::NodeSettings::default();
        let grace = settings.listen.shutdown_grace.duration();
        let requests = TaskTracker::new();
        requests.spawn(pending::<()>());
        requests.close();
        let mut has_begun_to_close = false;
        let close = async {
            has_begun_to_close = true;
            pending::<()>().await;
        };
        let stopping = shut_down(grace, settings.flush.stop_timeout.duration(), &requests, close, None);
        // The time is simulated.
        let stopped = tokio::time::timeout(Duration::from_secs(36), stopping).await;
        assert_eq!((stopped, has_begun_to_close), (Ok(()), true));
    }
}
