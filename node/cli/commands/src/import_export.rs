//! The command lines of `vivace import` and `vivace export`. The `migrate` crate does the work.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand, value_parser};
use http::header::AUTHORIZATION;
use migrate::checkpoint::Checkpoint;
use migrate::endpoint::Endpoint;
use migrate::export::{Export, Format};
use migrate::files::{Location, Progress};
use migrate::import::Import;
use migrate::query_api::Protocol;
use migrate::window::{Window, unix_nanos};
use model::{Clock, TenantId};
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use process::clock::SystemClock;
use reqwest::Url;
use settings::storage::StorageType;
use settings::{ByteSize, NodeSettings, Period};

use crate::backup::SnapshotName;
use crate::connect::ConnectArgs;
use crate::progress::ProgressBar;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Subcommand)]
pub enum ImportCommand {
    /// From the bucket of Grafana Tempo (vParquet3, 4 and 5).
    Tempo(TempoArgs),
    /// From the HTTP query API of Jaeger.
    Jaeger(QueryApiArgs),
    /// From the query API of Zipkin.
    Zipkin(QueryApiArgs),
    /// From files: an export, OTLP, or traces saved from Grafana, Tempo, Jaeger, Zipkin or X-Ray; compressed or not.
    File(FileArgs),
    /// From a snapshot of a Vivace backup: brings a tenant or a time range back into a running cluster.
    Backup(BackupArgs),
}

#[derive(Debug, Clone, Args)]
pub struct BackupArgs {
    /// Settings file (YAML) with a section `backup`
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    config: PathBuf,
    /// A name of `vivace backup --list`, or latest [default: the one with the most spans of these tenants and times]
    #[arg(long)]
    snapshot: Option<SnapshotName>,
    /// Tenant in the backup; may be repeated [default: all]
    #[arg(long)]
    tenant: Vec<String>,
    /// Leave out spans that start before this time: RFC 3339, unix seconds, or an age such as 7d
    #[arg(long, visible_alias = "start", value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// Leave out spans that start at this time or later
    #[arg(long, visible_alias = "end", value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    #[command(flatten)]
    destination: DestinationArgs,
}

#[derive(Debug, Clone, Args)]
pub struct FileArgs {
    /// A file, a folder, - for standard input, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://ACCOUNT/CONTAINER/PREFIX
    #[arg(long, value_name = "LOCATION")]
    from: String,
    /// Move the spans in time so that the newest ends now: for traces that are older than the retention
    #[arg(long, conflicts_with = "checkpoint")]
    shift_to_now: bool,
    #[command(flatten)]
    destination: DestinationArgs,
}

#[derive(Debug, Clone, Args)]
pub struct TempoArgs {
    /// The folder of Tempo's tenants: a local path, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://ACCOUNT/CONTAINER/PREFIX
    #[arg(long, value_name = "LOCATION")]
    from: String,
    /// Tempo's tenant; may be repeated [default: all]
    #[arg(long)]
    tenant: Vec<String>,
    /// Skip blocks that end before this time: RFC 3339, unix seconds, or an age such as 7d
    #[arg(long, visible_alias = "start", value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// Skip blocks that start after this time
    #[arg(long, visible_alias = "end", value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    /// Leave out the block with this id; may be repeated
    #[arg(long, value_name = "ID")]
    skip_block: Vec<String>,
    #[command(flatten)]
    destination: DestinationArgs,
}

#[derive(Debug, Clone, Args)]
pub struct QueryApiArgs {
    /// Address of the query API, such as http://jaeger:16686 or http://zipkin:9411
    #[arg(long, value_name = "URL")]
    from: Url,
    /// File with a bearer token for the source
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<PathBuf>,
    /// PEM: the CA that signed the source's certificate [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    from_ca_file: Option<PathBuf>,
    /// Start of the range: RFC 3339, unix seconds, or an age such as 7d
    #[arg(long, visible_alias = "start", value_name = "TIME", value_parser = parse_time)]
    since: u64,
    /// End of the range
    #[arg(long, visible_alias = "end", default_value = "now", value_name = "TIME", value_parser = parse_time)]
    until: u64,
    /// Import the traces that pass through this service; may be repeated [default: all]
    #[arg(long)]
    service: Vec<String>,
    /// Traces per search; a range with more is divided
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u32).range(2..))]
    limit: u32,
    #[command(flatten)]
    destination: DestinationArgs,
}

#[derive(Debug, Clone, Args)]
struct DestinationArgs {
    /// OTLP/HTTP port of a node
    #[arg(long, default_value = "http://127.0.0.1:4318", value_name = "URL")]
    to: Url,
    /// Tenant that receives the spans [default: the source's]
    #[arg(long, value_name = "TENANT")]
    to_tenant: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    /// File that records finished parts, so that another run does not read them again
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    checkpoint: Option<PathBuf>,
    /// Query API of a node, from which a sample of the traces is read back at the end
    #[arg(long, value_name = "URL")]
    read_back: Option<Url>,
    /// OTLP bytes per request; each request becomes a block
    #[arg(long, default_value = "8MiB", value_name = "SIZE")]
    batch_bytes: ByteSize,
    /// Retry a failing request for this long
    #[arg(long, default_value = "5m")]
    retry_for: Period,
    /// Read and count, send nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Clone, Args)]
pub struct ExportArgs {
    /// A local folder, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://ACCOUNT/CONTAINER/PREFIX
    #[arg(long, value_name = "LOCATION")]
    to: String,
    /// Start of the range: RFC 3339, unix seconds, or an age such as 7d
    #[arg(long, visible_alias = "since", value_name = "TIME", value_parser = parse_time)]
    start: u64,
    /// End of the range
    #[arg(long, visible_alias = "until", default_value = "now", value_name = "TIME", value_parser = parse_time)]
    end: u64,
    /// TraceQL search; traces that match are exported whole
    #[arg(long, default_value = "{}")]
    query: String,
    /// OTLP as JSON lines or as length-prefixed protobuf, or Parquet for SQL
    #[arg(long, default_value = "json", value_parser = ["json", "proto", "parquet"])]
    format: String,
    /// Address of the query API
    #[arg(long, env = "VIVACE_QUERY_URL", default_value = "http://127.0.0.1:3200")]
    url: Url,
    /// Tenant, sent as X-Scope-OrgID; its files go into a folder of that name
    #[arg(long, env = "VIVACE_TENANT")]
    tenant: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    /// Traces per search; a range with more is divided
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(2..))]
    limit: u32,
    /// Retry a failing request for this long
    #[arg(long, default_value = "5m")]
    retry_for: Period,
}

/// Runs `vivace import` and reports on `out`.
#[boxed::future]
pub async fn import(command: ImportCommand, out: &mut (dyn Write + Send)) -> Result<()> {
    match command {
        ImportCommand::Tempo(args) => import_tempo(args, out).await,
        ImportCommand::Jaeger(args) => import_by_query(Protocol::Jaeger, args, out).await,
        ImportCommand::Zipkin(args) => import_by_query(Protocol::Zipkin, args, out).await,
        ImportCommand::File(args) => import_files(args, out).await,
        ImportCommand::Backup(args) => import_backup(args, out).await,
    }
}

async fn import_backup(args: BackupArgs, out: &mut (dyn Write + Send)) -> Result<()> {
    let settings = settings::read(&args.config)?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let tenants = args.tenant.iter().map(|tenant| TenantId::new(tenant));
    let source = migrate::backup::Source {
        backup: object_store_client::open_backup(crate::backup::section(&settings)?)?,
        tenants: tenants.collect::<Result<_, _>>().context("--tenant")?,
        window: window(args.since.unwrap_or(0), args.until.unwrap_or(u64::MAX))?,
        holder: datastore::platform::block_ids(Arc::clone(&clock))().0,
        clock,
    };
    let number = match args.snapshot {
        Some(name) => name.number,
        None => Some(source.fullest_snapshot(out).await?),
    };
    Box::pin(source.import(number, &mut args.destination.open(&source.backup.location)?, out)).await
}

async fn import_files(args: FileArgs, out: &mut (dyn Write + Send)) -> Result<()> {
    let location = match args.from.as_str() {
        "-" => Location::Local("/dev/stdin".into()),
        url if url.contains("://") => open_location(url).map(|(store, path)| Location::Bucket(store, path))?,
        path => Location::Local(path.into()),
    };
    let progress = Arc::new(Progress::default());
    let source = migrate::files::Source {
        location,
        shift_to: args.shift_to_now.then(|| parse_time("now")).transpose()?,
        progress: Arc::clone(&progress),
    };
    let mut import = args.destination.open(&args.from)?;
    let mut out = ProgressBar::show(out, move |elapsed| {
        let [bytes, read, spans] =
            [&progress.bytes, &progress.bytes_read, &progress.spans].map(|count| count.load(Relaxed));
        let rate = spans as f64 / elapsed.as_secs_f64().max(0.001);
        let share = if bytes == 0 { 0.0 } else { read as f64 / bytes as f64 };
        (
            share,
            format!("{:.1} MB  {spans} spans  {rate:.0}/s", read as f64 / 1e6),
        )
    });
    Box::pin(source.import(&mut import, &mut out)).await
}

async fn import_tempo(args: TempoArgs, out: &mut (dyn Write + Send)) -> Result<()> {
    let (store, prefix) = open_location(&args.from)?;
    let source = migrate::tempo::Source {
        store,
        prefix,
        tenants: args.tenant,
        skipped: args.skip_block,
        window: window(args.since.unwrap_or(0), args.until.unwrap_or(u64::MAX))?,
    };
    Box::pin(source.import(&mut args.destination.open(&args.from)?, out)).await
}

async fn import_by_query(protocol: Protocol, args: QueryApiArgs, out: &mut (dyn Write + Send)) -> Result<()> {
    let connect = ConnectArgs {
        token_file: args.from_token_file,
        ca_file: args.from_ca_file,
    };
    let source = migrate::query_api::Source {
        protocol,
        api: endpoint(&args.from, None, &connect, args.destination.retry_for)?,
        services: args.service,
        window: window(args.since, args.until.min(parse_time("now")?))?,
        limit: args.limit,
        now_unix_nanos: parse_time("now")?,
    };
    Box::pin(source.import(&mut args.destination.open(&source.api.name())?, out)).await
}

/// Runs `vivace export` and reports on `out`.
#[boxed::future]
pub async fn export(args: ExportArgs, out: &mut (dyn Write + Send)) -> Result<()> {
    // Capped at now, so that future hours are not recorded as finished.
    let window = window(args.start, args.end.min(parse_time("now")?))?;
    if !args.to.contains("://") && !Path::new(&args.to).exists() {
        shard::disk::permissions::folder(Path::new(&args.to))
            .with_context(|| format!("cannot make the folder {}", args.to))?;
    }
    let (store, prefix) = open_location(&args.to)?;
    let export = Export {
        api: endpoint(&args.url, args.tenant, &args.connect, args.retry_for)?,
        query: args.query,
        window,
        limit: args.limit,
        format: match args.format.as_str() {
            "json" => Format::Json,
            "proto" => Format::Proto,
            _ => Format::Parquet,
        },
        store,
        prefix,
    };
    Box::pin(export.run(out)).await
}

impl DestinationArgs {
    fn open(&self, source: &str) -> Result<Import> {
        let node = |url| endpoint(url, self.to_tenant.clone(), &self.connect, self.retry_for);
        let destination = node(&self.to)?;
        let checkpoint = match &self.checkpoint {
            Some(path) => Checkpoint::open(path, &format!("import from {source} to {}", destination.name()))?,
            None => Checkpoint::default(),
        };
        Ok(Import {
            destination: (!self.dry_run).then_some(destination),
            read_back: self.read_back.as_ref().map(node).transpose()?,
            checkpoint,
            batch_bytes: self.batch_bytes.as_usize(),
        })
    }
}

fn endpoint(url: &Url, tenant: Option<String>, connect: &ConnectArgs, retry_for: Period) -> Result<Endpoint> {
    ensure!(
        matches!(url.scheme(), "http" | "https"),
        "a URL must begin with http:// or https://"
    );
    let headers = connect
        .authorization()?
        .map(|value| (AUTHORIZATION, value))
        .into_iter()
        .collect();
    Ok(Endpoint {
        client: connect.client(
            reqwest::Client::builder()
                .timeout(REQUEST_TIMEOUT)
                .default_headers(headers),
        )?,
        url: url.clone(),
        tenant,
        retry_for: retry_for.duration(),
    })
}

/// Credentials, region and endpoint of a bucket come from the environment, as for a node without key files.
fn open_location(location: &str) -> Result<(Arc<dyn ObjectStore>, ObjectPath)> {
    fn split(path: &str) -> (String, &str) {
        let (first, rest) = path.split_once('/').unwrap_or((path, ""));
        (first.to_owned(), rest)
    }
    let Some((scheme, path)) = location.split_once("://") else {
        ensure!(Path::new(location).is_dir(), "{location} is not a folder");
        return Ok((
            Arc::new(LocalFileSystem::new_with_prefix(location)?.with_fsync(true)),
            ObjectPath::default(),
        ));
    };
    let mut settings = NodeSettings::default();
    let storage = &mut settings.storage;
    let mut prefix;
    storage.request_timeout = Period::minutes(2);
    storage.r#type = match scheme {
        "s3" => {
            let s3 = storage.s3.get_or_insert_default();
            (s3.bucket, prefix) = split(path);
            // Plain HTTP is used only if the user's own endpoint asks for it.
            s3.allow_http = true;
            StorageType::S3
        }
        "gs" => {
            (storage.gcs.get_or_insert_default().bucket, prefix) = split(path);
            StorageType::GCS
        }
        "az" => {
            let azure = storage.azure.get_or_insert_default();
            (azure.account, prefix) = split(path);
            (azure.container, prefix) = split(prefix);
            StorageType::Azure
        }
        _ => bail!("{scheme}:// is not supported: use a local path, s3://, gs:// or az://"),
    };
    Ok((object_store_client::open(&settings)?, ObjectPath::parse(prefix)?))
}

fn window(start: u64, end: u64) -> Result<Window> {
    ensure!(start < end, "the time range is empty");
    Ok(Window { start, end })
}

/// Returns unix nanoseconds.
fn parse_time(text: &str) -> Result<u64> {
    crate::time_arg::instant(text).map(unix_nanos)
}
