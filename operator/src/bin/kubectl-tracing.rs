//! `kubectl tracing`: the kubectl plugin for TracingClusters. It needs only the user's own access to Kubernetes.
//!
//! Parses the arguments and dispatches; the commands are in [`plugin`].

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::bail;
use clap::{Parser, Subcommand};
use quoting::terminal;
use vivace_operator::plugin;
use vivace_operator::plugin::copy::CopyOptions;
use vivace_operator::plugin::kubeconfig::KubeFlags;
use vivace_operator::plugin::logs::LogOptions;
use vivace_operator::plugin::session::{Output, Session};

#[derive(Debug, Parser)]
#[command(
    name = "kubectl-tracing",
    bin_name = "kubectl tracing",
    version,
    about = "Inspects and operates TracingClusters"
)]
struct Args {
    /// Namespace [default: that of the context]
    #[arg(short, long, global = true)]
    namespace: Option<String>,
    #[command(flatten)]
    kube: KubeFlags,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show conditions (problems first), the running operation and the nodes
    Status { cluster: String },
    /// Forward a local port to the web UI, and open it in a browser that is signed in as a reader
    Open {
        /// TracingCluster, or TracingTenant where that has several
        name: String,
        /// Print the address that signs in, and start no browser
        #[arg(long)]
        no_browser: bool,
    },
    /// Wait for a cluster and send it a web shop's traces with an incident, from a Job
    Demo {
        /// TracingCluster, or TracingTenant where that has several
        name: String,
        /// As for `vivace load`
        #[arg(long, value_name = "SERVICE=FAULT", default_value = "payment=slow-pod")]
        incident: String,
    },
    /// Print a client's configuration; it refers to Secrets and shows no token
    Connect {
        /// TracingTenant, or TracingCluster where that has a single tenant
        tenant: String,
        /// Kind of client
        #[arg(long = "for", value_enum)]
        client: plugin::connect::Client,
    },
    /// Print the values that lead from Grafana's logs and exemplars to the traces
    Grafana {
        cluster: String,
        #[command(flatten)]
        options: plugin::grafana::Options,
    },
    /// Preview what applying manifests would do to pods, data, senders and readers; changes nothing
    ///
    /// Exits with 0 if the change is harmless. Exits with 3 if it deletes data or volumes, cuts off senders or readers, removes a
    /// protection, or cannot be judged. Exits with 1 if it would be refused, or if a file cannot be read or is a template.
    Diff(plugin::diff::Options),
    /// Show nodes and shards
    Ring { cluster: String },
    /// List the cluster's TracingTenants with their effective retention, ingest limit and readiness
    Tenants { cluster: String },
    /// Show the spans and bytes of a cluster's tenants; for one tenant also by attribute, service and span name
    Usage {
        /// TracingTenant or TracingCluster
        name: String,
    },
    /// Show how long spans are kept, or set it: `retention main 30d`
    Retention {
        /// With --try a TracingTenant, or a TracingCluster with a single tenant [default: the resource in FILE]
        #[arg(required_unless_present = "rules")]
        cluster: Option<String>,
        period: Option<String>,
        /// Show which share of the newest blocks each rule in this manifest would keep or erase; changes nothing
        #[arg(long = "try", value_name = "FILE", conflicts_with = "period")]
        rules: Option<PathBuf>,
    },
    /// Mark this pod to be removed by the next scale-down
    Drain { cluster: String, pod: String },
    /// Restart every node, one by one
    Restart { cluster: String },
    /// Pause reconciliation until `resume`
    Pause { cluster: String },
    /// Resume reconciliation
    Resume { cluster: String },
    /// Stop every node and keep volumes and bucket, until `wake`
    Hibernate { cluster: String },
    /// Start the nodes of a hibernated cluster
    Wake { cluster: String },
    /// Rebuild a cluster from its bucket after all volumes were lost; with --as, create a second cluster from copies of
    /// its blocks
    Restore {
        cluster: String,
        /// Name of the new cluster
        #[arg(long = "as", value_name = "NAME")]
        beside: Option<String>,
        /// The new cluster is for a drill: deleting it also deletes its volumes and its copies in the bucket
        #[arg(long, requires = "beside")]
        drill: bool,
        /// Begin with a snapshot of the cluster's backup instead of its bucket
        #[arg(long, requires = "beside", value_name = "SNAPSHOT", num_args = 0..=1, default_missing_value = "latest")]
        from_backup: Option<String>,
        /// Copy at once, without waiting for the cluster to flush its recent spans to the bucket
        #[arg(long, requires = "beside")]
        no_wait: bool,
        /// Ignore the catalog checkpoint in the bucket; for condition Stalled with reason CatalogDamaged
        #[arg(long, conflicts_with = "beside")]
        without_root: bool,
        /// Take the prefix even from a running cluster, which then refuses spans; for reason PrefixInUse
        #[arg(long, conflicts_with = "beside")]
        force: bool,
    },
    /// Show the logs of all nodes, merged by time
    Logs {
        cluster: String,
        /// Show only this pod's log
        pod: Option<String>,
        /// Stream new lines
        #[arg(short, long)]
        follow: bool,
        /// Show the logs of the previous containers
        #[arg(short, long, conflicts_with = "follow")]
        previous: bool,
        /// Show only lines newer than this: 10m, 2h
        #[arg(long)]
        since: Option<String>,
        /// Last lines of each node [default: 100, all with --since]
        #[arg(long)]
        tail: Option<i64>,
    },
    /// Print a support report, with bucket and host names redacted
    Report { cluster: String },
}

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse();
    let session = Session::new(args.kube, args.namespace, args.output).await?;
    // Logs, conditions and reports quote text from spans and servers.
    match Box::pin(run(&session, args.command)).await {
        Ok((text, status)) => {
            print!("{}", terminal::lines(&text));
            Ok(status)
        }
        Err(error) => bail!("{}", terminal::lines(&format!("{error:?}"))),
    }
}

/// The command's output and exit status.
async fn run(session: &Session, command: Command) -> anyhow::Result<(String, ExitCode)> {
    let text = match command {
        Command::Diff(options) => return Box::pin(session.diff(&options)).await,
        Command::Status { cluster } => session.status(&cluster).await?,
        Command::Open { name, no_browser } => Box::pin(session.open(&name, !no_browser)).await?,
        Command::Demo { name, incident } => Box::pin(session.demo(&name, &incident)).await?,
        Command::Connect { tenant, client } => Box::pin(session.connect(&tenant, client)).await?,
        Command::Grafana { cluster, options } => session.grafana(&cluster, &options).await?,
        Command::Ring { cluster } => session.ring(&cluster).await?,
        Command::Tenants { cluster } => session.tenants(&cluster).await?,
        Command::Usage { name } => Box::pin(session.usage(&name)).await?,
        Command::Retention {
            cluster,
            rules: Some(file),
            ..
        } => Box::pin(session.try_retention(cluster, &file)).await?,
        Command::Retention { cluster, period, .. } => session.retention(&cluster.unwrap_or_default(), period).await?,
        Command::Drain { cluster, pod } => session.drain(&cluster, &pod).await?,
        Command::Restart { cluster } => session.restart(&cluster).await?,
        Command::Pause { cluster } => session.pause(&cluster).await?,
        Command::Resume { cluster } => session.resume(&cluster).await?,
        Command::Hibernate { cluster } => session.hibernate(&cluster).await?,
        Command::Wake { cluster } => session.wake(&cluster).await?,
        Command::Restore {
            cluster,
            beside: Some(name),
            drill,
            from_backup,
            no_wait,
            ..
        } => {
            let options = CopyOptions {
                is_drill: drill,
                snapshot: from_backup,
            };
            Box::pin(session.restore_as(&cluster, &name, &options, no_wait)).await?
        }
        Command::Restore {
            cluster,
            beside: None,
            without_root,
            force,
            ..
        } => session.restore(&cluster, without_root, force).await?,
        Command::Logs {
            cluster,
            pod,
            follow,
            previous,
            since,
            tail,
        } => {
            let options = LogOptions {
                follow,
                previous,
                since,
                tail,
            };
            session.logs(&cluster, pod, options).await?
        }
        Command::Report { cluster } => session.report(&cluster).await?,
    };
    Ok((text, ExitCode::SUCCESS))
}
