//! The command line. Parsing only; flags are combined with the settings file in [`ServeArgs::settings`].
//!
//! Environment variables exist for the few flags that differ per machine. Precedence: flag, environment, file, default.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
use settings::node::LogFormat;
use settings::{NodeSettings, Problem, SettingsError};

use net::tls::ClientTls;
use telemetry::error_chain;

/// A distributed tracing store.
#[derive(Debug, Parser)]
#[command(name = "vivace", version = telemetry::VERSION, about)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// The completion script of `shell`.
    pub fn completions(shell: clap_complete::Shell) -> Vec<u8> {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut Self::command(), "vivace", &mut script);
        script
    }
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node, as a single-node cluster or as a member of a larger one.
    Serve(ServeArgs),
    /// Run a scanner: a stateless process that scans blocks for the queries of a cluster.
    Scanner(super::scanner::ScannerArgs),
    /// Send generated traces to an OTLP receiver and measure it.
    Load(super::load::LoadArgs),
    /// Query a node for traces, spans or metrics, and print the answer.
    Query(super::query::QueryArgs),
    /// List and run the queries that readers have saved.
    #[command(subcommand)]
    Saved(super::saved::SavedCommand),
    /// Keep a trace beyond retention and thinning, or list those that are kept.
    #[command(subcommand)]
    Archive(super::saved::ArchiveCommand),
    /// Find the root causes of changes in the last hour, or in a time range that you give.
    Changes(super::changes::ChangesArgs),
    /// List the recorded incidents, or print the report of one.
    Incidents(super::incidents::IncidentsArgs),
    /// Send a test message to the receivers of incident notifications.
    Notify(super::incidents::NotifyArgs),
    /// List the error groups, each new, regressed or ongoing, or print one.
    Errors(super::errors::ErrorsArgs),
    /// Show where the time of a service or endpoint goes, as a call tree.
    Calltree(super::survey::SurveyArgs),
    /// Check spans for common mistakes of instrumentation.
    Instrumentation(super::survey::SurveyArgs),
    /// Dry-run rules that correct what counts as a request, a call or a failure.
    #[command(subcommand)]
    Classification(super::survey::ClassificationCommand),
    /// Judge the newest version of a service by its traces.
    Compare(super::compare::CompareArgs),
    /// Administer a cluster through a node's admin API: members, drains, shard health.
    Admin(super::admin::AdminArgs),
    /// Rebuild a cluster from the catalog in its object store.
    Catalog(super::rebuild::CatalogArgs),
    /// Check the object store against its catalog; writes nothing.
    Fsck(super::fsck::FsckArgs),
    /// Recover the unflushed spans of a data directory into a running cluster.
    Salvage(super::salvage::SalvageArgs),
    /// Copy the history of another tracing system, or saved traces, into a running cluster.
    #[command(subcommand)]
    Import(super::import_export::ImportCommand),
    /// Translate the configuration of another tracing system into settings or Kubernetes resources.
    #[command(subcommand)]
    Translate(super::translate::TranslateCommand),
    /// Write the traces of a time range to files in OTLP or Parquet format.
    Export(super::import_export::ExportArgs),
    /// Make an incremental, consistent copy of a cluster's blocks and policies in another bucket.
    Backup(super::backup::BackupArgs),
    /// Copy a running single node's blocks from its folder into a bucket, before it restarts on that bucket.
    CopyBlocks(super::copy_blocks::CopyBlocksArgs),
    /// Delete a cluster's objects from the bucket, after the last node was stopped permanently.
    Purge(super::purge::PurgeArgs),
    /// Dry-run keep and erase rules before enabling them.
    Retention(super::retention::RetentionArgs),
    /// Try rules of redaction on stored spans
    Redact(super::redact::RedactArgs),
    /// Show the spans and bytes that a tenant sends and stores, by attribute, service and span name.
    Usage(super::usage::UsageArgs),
    /// Generate a token, and the access settings that require it.
    Token(super::token::TokenArgs),
    /// Print the JSON Schema of the settings file, for editors.
    Schema,
    /// Print the script that completes these commands in a shell.
    Completions { shell: clap_complete::Shell },
    /// Print the version.
    Version,
}

#[derive(Debug, Clone, Default, Args)]
pub struct ServeArgs {
    /// Folder of everything the node keeps on disk [default: ./data]
    #[arg(long, env = "VIVACE_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Settings file (YAML); every field is optional
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// IP address of all three ports [default: 127.0.0.1]
    #[arg(long, env = "VIVACE_LISTEN", value_name = "IP")]
    pub listen: Option<IpAddr>,
    /// Listen on other addresses than localhost without an access section: every client may read and write all spans
    #[arg(long, env = "VIVACE_OPEN", value_parser = clap::builder::BoolishValueParser::new())]
    pub open: bool,
    /// Address of OTLP/gRPC [default: 127.0.0.1:4317]
    #[arg(long, value_name = "IP:PORT")]
    pub otlp_grpc_listen: Option<SocketAddr>,
    /// Address of OTLP/HTTP [default: 127.0.0.1:4318]
    #[arg(long, value_name = "IP:PORT")]
    pub otlp_http_listen: Option<SocketAddr>,
    /// Address of queries, status and metrics [default: 127.0.0.1:3200]
    #[arg(long, value_name = "IP:PORT")]
    pub http_listen: Option<SocketAddr>,
    /// Address where other nodes reach this one; needs cluster.tls, or cluster.plaintext on loopback
    #[arg(long, env = "VIVACE_PEER_LISTEN", value_name = "IP:PORT")]
    pub peer_listen: Option<SocketAddr>,
    /// Peer addresses of the cluster to join when the data directory is empty
    #[arg(long, env = "VIVACE_JOIN", value_name = "HOST:PORT,...", value_delimiter = ',')]
    pub join: Option<Vec<String>>,
    /// Where peers reach this node [default: the peer address]
    #[arg(long, env = "VIVACE_ADVERTISE", value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Name of this node [default: its id]
    #[arg(long, env = "VIVACE_NODE_NAME", value_name = "NAME")]
    pub node_name: Option<String>,
    /// Zone of this node; copies are spread over zones
    #[arg(long, env = "VIVACE_ZONE", value_name = "ZONE")]
    pub zone: Option<String>,
    /// Size of the disk cache, as `storage.read_cache`
    #[arg(long, env = "VIVACE_READ_CACHE", value_name = "SIZE")]
    pub read_cache: Option<settings::ByteSize>,
    /// Check the settings, print one line per problem, start nothing
    #[arg(long)]
    pub check_config: bool,
    /// Only warn of rules that cannot apply; for the operator, which refuses new ones itself
    #[arg(long, env = "VIVACE_RULES_CHECKED", hide = true)]
    pub rules_checked: bool,
    /// Format of the log lines [default: text]
    #[arg(long, env = "VIVACE_LOG_FORMAT", value_name = "FORMAT")]
    pub log_format: Option<LogForm>,
    /// error, warn, info, debug, trace, or directives such as info,shard=debug [default: info]
    #[arg(long, env = "VIVACE_LOG_LEVEL", value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// OTLP/HTTP receiver for traces of the node's own queries, flushes and jobs
    #[arg(long, env = "VIVACE_SELF_TRACING_ENDPOINT", value_name = "URL")]
    pub self_tracing_endpoint: Option<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum LogForm {
    Text,
    Json,
}

impl From<LogForm> for LogFormat {
    fn from(form: LogForm) -> Self {
        match form {
            LogForm::Text => Self::Text,
            LogForm::Json => Self::Json,
        }
    }
}

impl ServeArgs {
    /// The settings file, or the defaults, with the command line's overrides applied; the result is validated.
    pub fn settings(&self) -> Result<NodeSettings, SettingsError> {
        let mut settings = match &self.config {
            Some(path) => settings::load(path)?,
            None => NodeSettings::default(),
        };
        self.apply_flags(&mut settings);
        // A pipe cannot be read twice.
        let file = self.config.as_ref().filter(|path| path.is_file());
        if file.is_some_and(|path| settings::read_text(path).is_ok_and(|text| settings::access::is_emptied(&text))) {
            eprintln!("access: has no value, so nothing is granted: add grants, or set access: {{mode: open}}");
            settings.access = Some(settings::AccessSettings::default());
        }
        let mut problems = problems(&settings)?;
        if !self.rules_checked {
            problems.extend(redaction::refusals(&settings));
        }
        if self.check_config {
            // A node starts in spite of these problems, and reports them at `/status`.
            problems.extend(settings.listen.unusable_hosts());
            problems.extend(key_file_problem(&settings));
        }
        // The flag is no `mode: open`, so one that is left behind opens no store that has required tokens.
        problems.extend(settings.missing_access().filter(|_| !self.open));
        match problems.is_empty() {
            true => Ok(settings),
            false => Err(SettingsError::Invalid(problems)),
        }
    }

    /// Overrides the settings for which a flag is given.
    pub fn apply_flags(&self, settings: &mut NodeSettings) {
        if let Some(data_dir) = &self.data_dir {
            settings.node.data_dir.clone_from(data_dir);
        }
        if let Some(ip) = self.listen {
            settings.listen.otlp_grpc.set_ip(ip);
            settings.listen.otlp_http.set_ip(ip);
            settings.listen.http.set_ip(ip);
        }
        let addresses = [
            (self.otlp_grpc_listen, &mut settings.listen.otlp_grpc),
            (self.otlp_http_listen, &mut settings.listen.otlp_http),
            (self.http_listen, &mut settings.listen.http),
        ];
        for (flag, address) in addresses {
            *address = flag.unwrap_or(*address);
        }
        settings.listen.peer = self.peer_listen.or(settings.listen.peer);
        settings.storage.read_cache = self.read_cache.or(settings.storage.read_cache);
        let cluster = &mut settings.cluster;
        if let Some(join) = &self.join {
            cluster.join.clone_from(join);
        }
        if let Some(zone) = &self.zone {
            cluster.zone.clone_from(zone);
        }
        cluster.advertise = self.advertise.clone().or(cluster.advertise.take());
        cluster.name = self.node_name.clone().or(cluster.name.take());
        if let Some(form) = self.log_format {
            settings.log.format = form.into();
        }
        if let Some(level) = &self.log_level {
            settings.log.level.clone_from(level);
        }
        if self.self_tracing_endpoint.is_some() {
            settings.self_tracing.endpoint.clone_from(&self.self_tracing_endpoint);
        }
    }
}

/// The problems of the settings, of the syntax of `log.level`, and of the TLS files of the client ports.
fn problems(settings: &NodeSettings) -> Result<Vec<Problem>, SettingsError> {
    let mut problems = match settings.validate() {
        Ok(()) => Vec::new(),
        Err(SettingsError::Invalid(problems)) => problems,
        Err(error) => return Err(error),
    };
    problems.extend(settings.limits.query_problems(query::TraceSelector::parse));
    problems.extend(settings.limits.saved_query_problems(query::parse));
    problems.extend(redaction::problems(settings));
    problems.extend(settings.start_problems());
    let field = "log.level";
    if let Err(message) = telemetry::logging::levels(&settings.log)
        && problems.iter().all(|problem| problem.field != field)
    {
        problems.push(Problem {
            field: field.to_owned(),
            message,
        });
    }
    let field = "listen.tls";
    if let Some(tls) = &settings.listen.tls
        && problems.iter().all(|problem| !problem.field.starts_with(field))
        && let Err(error) = ClientTls::load(tls)
    {
        problems.push(Problem {
            field: field.to_owned(),
            message: error_chain(&error),
        });
    }
    Ok(problems)
}

/// A key file that cannot be read is no problem here, because the check may run on a machine without the secret.
fn key_file_problem(settings: &NodeSettings) -> Option<Problem> {
    let text = settings::read_text(settings.limits.redact_key_file.as_ref()?).ok()?;
    redaction::Keys::parse(&text).err().map(|message| Problem {
        field: "limits.redact_key_file".to_owned(),
        message,
    })
}

#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    //! Tests of the settings that result from command-line flags.

    use super::*;

    fn settings_of(words: &str) -> NodeSettings {
        let words = std::iter::once("vivace").chain(words.split_whitespace());
        match Cli::try_parse_from(words).unwrap().command {
            Command::Serve(args) => args.settings().unwrap(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_command_line_is_well_formed() {
        use clap::CommandFactory as _;
        Cli::command().debug_assert();
    }

    #[test]
    fn without_flags_the_settings_are_the_defaults() {
        assert_eq!(settings_of("serve"), NodeSettings::default());
    }

    #[test]
    fn a_section_of_access_without_a_value_grants_nothing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, expected) in [
            ("access:", Some((settings::AccessMode::Required, 0))),
            ("limits:", None),
        ] {
            std::fs::write(&file, text).unwrap();
            let access = settings_of(&format!("serve --config {}", file.path().display())).access;
            assert_eq!(access.map(|access| (access.mode, access.grants.len())), expected);
        }
    }

    #[test]
    fn a_node_starts_with_a_rule_that_cannot_apply_if_the_operator_has_checked_it() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("node.yaml");
        std::fs::write(&file, "limits: {defaults: {redact: [{attribute: '.*password.*'}]}}").unwrap();
        let settings = settings_of(&format!("serve --config {} --rules-checked", file.display()));
        assert_eq!(redaction::refusals(&settings).len(), 1);
    }

    #[test]
    fn flags_override_the_cluster_settings_of_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("node.yaml");
        std::fs::write(&file, "cluster: {plaintext: true, zone: a}").unwrap();
        let config = file.display();
        let settings = settings_of(&format!(
            "serve --config {config} --peer-listen 127.0.0.1:7946 --join n-0:1,n-1:2 --zone b --node-name n-2 --advertise n-2:3"
        ));
        assert_eq!(settings.cluster.join, ["n-0:1", "n-1:2"]);
        assert_eq!(settings.cluster.zone, "b");
        assert_eq!(settings.cluster.name.as_deref(), Some("n-2"));
        assert_eq!(settings.cluster.advertise.as_deref(), Some("n-2:3"));
    }

    #[test]
    fn a_port_flag_overrides_listen_and_both_override_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("node.yaml");
        std::fs::write(
            &file,
            "listen: {http: 127.0.0.9:1, otlp_grpc: 127.0.0.9:2}\nlog: {level: warn}",
        )
        .unwrap();
        let config = file.display();
        let settings = settings_of(&format!(
            "serve --config {config} --open --listen 0.0.0.0 --http-listen 127.0.0.3:0 --data-dir /d --log-format json"
        ));
        assert_eq!(settings.listen.http.to_string(), "127.0.0.3:0");
        assert_eq!(settings.listen.otlp_grpc.to_string(), "0.0.0.0:2");
        assert_eq!(settings.listen.otlp_http.to_string(), "0.0.0.0:4318");
        assert_eq!(settings.node.data_dir, PathBuf::from("/d"));
        assert_eq!(settings.log.level, "warn");
        assert_eq!(settings.log.format, LogFormat::Json);
    }

    #[test]
    fn completions_know_commands_and_flags() {
        let script = String::from_utf8(Cli::completions(clap_complete::Shell::Bash)).unwrap();
        assert!(script.contains("serve") && script.contains("--data-dir"), "{script}");
    }

    #[test]
    fn settings_from_flags_are_validated() {
        let words = "vivace serve --http-listen 127.0.0.1:4317".split_whitespace();
        let Command::Serve(args) = Cli::try_parse_from(words).unwrap().command else {
            panic!()
        };
        let error = args.settings().unwrap_err().to_string();
        assert_eq!(
            error,
            "listen.http: 127.0.0.1:4317 is also listen.otlp_grpc: each needs its own port"
        );
    }

    #[test]
    fn an_invalid_log_level_is_an_invalid_setting() {
        for (level, expected) in [
            ("info", ""),
            ("info,shard=debug", ""),
            ("foo", "log.level: \"foo\" is not a level: "),
            (
                "shard=foo",
                "log.level: \"shard=foo\" is neither a level nor directives: ",
            ),
        ] {
            let words = ["vivace", "serve", "--log-level", level];
            let Command::Serve(args) = Cli::try_parse_from(words).unwrap().command else {
                panic!()
            };
            let message = args
                .settings()
                .map_or_else(|error| error.to_string(), |_| String::new());
            assert!(message.starts_with(expected), "{level}: {message}");
            assert_eq!(
                message.lines().count(),
                usize::from(!expected.is_empty()),
                "{level}: {message}"
            );
        }
    }
}
