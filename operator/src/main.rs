//! The operator's process: flags and environment, leader election, health probes and metrics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use clap::{Parser, ValueEnum};
use kube::Config;
use kube::runtime::events::{Recorder, Reporter};
use tokio::sync::{RwLock, watch};
use vivace_operator::admin::{TIMEOUT, standalone};
use vivace_operator::api;
use vivace_operator::cluster::Environment;
use vivace_operator::context::{Context, Counters};
use vivace_operator::leader::Leader;
use vivace_operator::metrics;
use vivace_operator::names;
use vivace_operator::net;
use vivace_operator::watching::{run, served};

/// Interval of API discovery for third-party kinds, one request per served group. It equals the idle requeue interval,
/// so that alerts are created within a minute of the Prometheus CRDs.
const DISCOVER: Duration = Duration::from_secs(30);

/// The Kubernetes operator of Vivace: reconciles TracingClusters and TracingTenants.
#[derive(Debug, Parser)]
#[command(name = "vivace-operator", version)]
struct Args {
    /// Default image of the nodes; without a tag, the operator's version is the tag
    #[arg(long, env = "VIVACE_NODE_IMAGE", default_value = "vivace")]
    node_image: String,
    /// Namespaces to watch, separated by commas [default: all]
    #[arg(long, env = "WATCH_NAMESPACES", value_delimiter = ',')]
    watch_namespaces: Vec<String>,
    /// Namespaces whose Grafana and Prometheus get the read tokens of every cluster, separated by commas
    #[arg(long, env = "VIVACE_MONITORING_NAMESPACES", value_delimiter = ',')]
    monitoring_namespaces: Vec<String>,
    /// Only TracingClusters with these labels, as in kubectl -l
    #[arg(long, env = "WATCH_LABELS")]
    watch_labels: Option<String>,
    /// Namespace of the operator itself, for its Lease
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    namespace: String,
    /// Name of the Lease for leader election; operators that watch different namespaces need different names
    #[arg(long, env = "VIVACE_LEASE", default_value = "vivace-operator")]
    lease: String,
    /// Identity of this replica in the leader election
    #[arg(long, env = "POD_NAME", default_value = "vivace-operator")]
    identity: String,
    /// Disable leader election
    #[arg(long, env = "VIVACE_NO_LEADER_ELECTION")]
    no_leader_election: bool,
    /// Address of /healthz, /readyz and /metrics
    #[arg(long, env = "VIVACE_OPERATOR_LISTEN", default_value = "[::]:8081")]
    listen: SocketAddr,
    /// Whether the platform assigns the pods' user and group ids; auto: on OpenShift
    #[arg(long, env = "VIVACE_ASSIGNED_IDS", value_enum, default_value = "auto")]
    assigned_ids: AssignedIds,
    /// The CPU architecture of the node image: auto for that of this program, any for an image that has several
    #[arg(long, env = "VIVACE_ARCHITECTURE", default_value = "auto", value_parser = ["auto", "amd64", "arm64", "any"])]
    architecture: String,
    /// error, warn, info, debug, trace, or directives
    #[arg(
        long,
        env = "VIVACE_LOG_LEVEL",
        default_value = "info,kube_runtime=warn,kube_client=warn"
    )]
    log_level: String,
    /// text or json
    #[arg(long, env = "VIVACE_LOG_FORMAT", default_value = "text", value_parser = ["text", "json"])]
    log_format: String,
    /// OTLP/HTTP receiver for traces of the operator's reconciliations
    #[arg(long, env = "VIVACE_SELF_TRACING_ENDPOINT", value_name = "URL")]
    self_tracing_endpoint: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum AssignedIds {
    Auto,
    Always,
    Never,
}

/// Whether the platform has OpenShift's security context constraints.
async fn is_openshift(client: &kube::Client) -> Result<bool, kube::Error> {
    let groups = client.list_api_groups().await?.groups;
    Ok(groups.iter().any(|group| group.name == "security.openshift.io"))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    log(&args);
    let endpoint = args.self_tracing_endpoint.as_deref();
    let installed = endpoint.map(|endpoint| self_tracing::install(endpoint, "vivace-operator", &args.identity));
    let _self_tracing = installed.transpose().context("--self-tracing-endpoint")?;
    let config = Config::infer()
        .await
        .context("cannot configure the Kubernetes client")?;
    let client = api::client(config)?;
    let assigns_ids = match args.assigned_ids {
        AssignedIds::Always => true,
        AssignedIds::Never => false,
        AssignedIds::Auto => is_openshift(&client)
            .await
            .context("the Kubernetes API does not answer")?,
    };
    let reporter = Reporter {
        controller: names::MANAGER.to_owned(),
        instance: Some(args.identity.clone()),
    };
    let context = Arc::new(Context {
        client: client.clone(),
        environment: Environment {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node_image: args.node_image.clone(),
            namespace: args.namespace.clone(),
            assigns_ids,
            watched_namespaces: args.watch_namespaces.clone(),
            monitoring_namespaces: args.monitoring_namespaces.clone(),
            architecture: match (args.architecture.as_str(), std::env::consts::ARCH) {
                ("auto", "x86_64") => Some("amd64".to_owned()),
                ("auto", "aarch64") => Some("arm64".to_owned()),
                ("auto" | "any", _) => None,
                (named, _) => Some(named.to_owned()),
            },
        },
        recorder: Recorder::new(client.clone(), reporter),
        served: RwLock::default(),
        nodes: standalone::client(TIMEOUT)?,
        counters: Counters::default(),
        demand_probes: Default::default(),
        stores: Default::default(),
    });
    let leads = Arc::new(AtomicBool::new(false));
    let listener = net::bind(args.listen)
        .await
        .with_context(|| format!("cannot listen on {}", args.listen))?;
    println!("listening http {}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, health(context.clone(), leads.clone())).into_future());

    let stop = signals()?;
    let work = async || reconcile_until_stopped(&args, &context, &leads, &stop).await;
    if args.no_leader_election {
        work().await;
    } else {
        let leader = Leader::new(client, &args.namespace, &args.lease, args.identity.clone());
        leader.lead(work, stopped(stop.clone())).await;
    }
    Ok(())
}

/// One term as the leader. Its end, also by cancellation, makes this replica a standby again.
struct Term<'a> {
    context: &'a Context,
    leads: &'a AtomicBool,
}

impl Drop for Term<'_> {
    fn drop(&mut self) {
        self.leads.store(false, Ordering::Relaxed);
        // Otherwise a standby would export conditions that no watch updates.
        self.context.clear_stores();
    }
}

/// Runs the controllers. Cancel: running reconciliations are aborted.
async fn reconcile_until_stopped(
    args: &Args,
    context: &Arc<Context>,
    leads: &AtomicBool,
    stop: &watch::Receiver<bool>,
) {
    let _term = Term { context, leads };
    leads.store(true, Ordering::Relaxed);
    println!("leading");
    let spaces: Vec<Option<&str>> = if args.watch_namespaces.is_empty() {
        vec![None]
    } else {
        args.watch_namespaces.iter().map(|name| Some(name.as_str())).collect()
    };
    let controllers = spaces.into_iter().map(|space| {
        run(
            context.clone(),
            space,
            args.watch_labels.as_deref(),
            stopped(stop.clone()),
        )
    });
    tokio::select! {
        _ = futures::future::join_all(controllers) => {}
        () = discover(context.clone()) => {}
    }
}

async fn stopped(mut signals: watch::Receiver<bool>) {
    // The sender is never dropped.
    let _ = signals.wait_for(|is_stopped| *is_stopped).await;
}

fn log(args: &Args) {
    let filter = tracing_subscriber::EnvFilter::try_new(&args.log_level)
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info"));
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr);
    if args.log_format == "json" {
        lines.json().init();
    } else {
        lines.init();
    }
}

/// A channel that changes on SIGTERM or SIGINT.
fn signals() -> anyhow::Result<watch::Receiver<bool>> {
    use tokio::signal::unix::{SignalKind, signal};
    let (sender, receiver) = watch::channel(false);
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    tokio::spawn(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }
        let _ = sender.send(true);
        // Keep the sender alive: dropping it would look like a second signal.
        std::future::pending::<()>().await;
    });
    Ok(receiver)
}

/// Refreshes the served third-party kinds periodically.
async fn discover(context: Arc<Context>) {
    loop {
        match served(&context.client).await {
            Ok(found) => *context.served.write().await = found,
            Err(error) => tracing::warn!(%error, "API discovery of third-party kinds failed"),
        }
        tokio::time::sleep(DISCOVER).await;
    }
}

fn health(context: Arc<Context>, leads: Arc<AtomicBool>) -> Router {
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        // A standby that waits for the lease is ready to take over.
        .route("/readyz", get(async || "ok\n"))
        .route("/metrics", get(metrics))
        .fallback(async || StatusCode::NOT_FOUND)
        .with_state((context, leads))
}

async fn metrics(State((context, leads)): State<(Arc<Context>, Arc<AtomicBool>)>) -> impl IntoResponse {
    let clusters = context.clusters();
    let clusters = clusters.iter().map(|cluster| &**cluster);
    let text = metrics::text(&context.counters, leads.load(Ordering::Relaxed), clusters);
    ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text)
}
