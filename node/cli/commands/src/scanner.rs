//! `vivace scanner`: runs a scanner of the query pool.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use datastore::platform::Platform;
use datastore::scanner::Scanner;
use process::clock::SystemClock;
use settings::{NodeSettings, SettingsError};
use tokio_util::sync::CancellationToken;

use crate::cli::LogForm;

#[derive(Debug, Clone, Args)]
pub struct ScannerArgs {
    /// Settings file (YAML) in the format of a node's, with its sections storage and cluster
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// Peer addresses of one node or more; the scanner finds the others [default: cluster.join]
    #[arg(long, env = "VIVACE_JOIN", value_name = "HOST:PORT,...", value_delimiter = ',')]
    pub join: Option<Vec<String>>,
    /// Address of /ready, /live and /metrics [default: 127.0.0.1:3200]
    #[arg(long, value_name = "IP:PORT")]
    pub http_listen: Option<SocketAddr>,
    /// Threads that scan [default: one per CPU]
    #[arg(long, value_name = "COUNT")]
    pub threads: Option<u32>,
    /// Name of this scanner in the logs of the nodes [default: a random id]
    #[arg(long, env = "VIVACE_NODE_NAME", value_name = "NAME")]
    pub name: Option<String>,
    /// Format of the log lines [default: text]
    #[arg(long, env = "VIVACE_LOG_FORMAT", value_name = "FORMAT")]
    pub log_format: Option<LogForm>,
    /// error, warn, info, debug, trace, or directives such as info,shard=debug [default: info]
    #[arg(long, env = "VIVACE_LOG_LEVEL", value_name = "LEVEL")]
    pub log_level: Option<String>,
}

impl ScannerArgs {
    /// The settings file with the command line's overrides applied; the result is validated.
    pub fn settings(&self) -> Result<NodeSettings, SettingsError> {
        let mut settings = NodeSettings::read_for_scanner(&self.config)?;
        if let Some(join) = &self.join {
            settings.cluster.join.clone_from(join);
        }
        if let Some(level) = &self.log_level {
            settings.log.level.clone_from(level);
        }
        settings.listen.http = self.http_listen.unwrap_or(settings.listen.http);
        settings.query.threads = self.threads.or(settings.query.threads);
        settings.log.format = self.log_format.map_or(settings.log.format, Into::into);
        // A node's file may serve too, and its name and its key for clients are not the scanner's.
        settings.cluster.name.clone_from(&self.name);
        settings.listen.tls = None;
        settings.validate_for_scanner()?;
        settings::check_secret_files(&settings)?;
        Ok(settings)
    }
}

/// Scans until `stop` is cancelled.
pub async fn command(settings: NodeSettings, stop: CancellationToken) -> anyhow::Result<()> {
    telemetry::output::queue_panics();
    telemetry::logging::install(&settings.log)?;
    tracing::info!(version = telemetry::VERSION, "starting a scanner");
    let objects = object_store_client::open(&settings)?;
    let scanner = Scanner::new(
        settings,
        objects,
        Platform::machine().network,
        Arc::new(SystemClock::new()),
    )?;
    let announce = |address| drop(writeln!(&*telemetry::output::STDOUT, "listening http {address}"));
    scanner.serve(stop, announce).await
}
