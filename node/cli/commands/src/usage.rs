//! `vivace usage`: prints a node's usage report.

use anyhow::Context as _;
use clap::Args;
use usage::Report;

use super::api_client::ApiClient;
use crate::connect::ConnectArgs;

#[derive(Debug, Clone, Args)]
pub struct UsageArgs {
    /// Address of a node's query port
    #[arg(long, env = "VIVACE_QUERY_URL", default_value = "http://127.0.0.1:3200")]
    url: String,
    /// The tenant, where there are several
    #[arg(long, env = "VIVACE_TENANT")]
    tenant: Option<String>,
    /// Show the totals of every tenant instead; needs the role admin
    #[arg(long)]
    all: bool,
    /// Rows of each table by attribute, service and span name
    #[arg(long, default_value_t = 10, value_name = "ROWS")]
    top: usize,
    /// Print the rules that drop the largest span names and attributes, and what each saves
    #[arg(long, conflicts_with_all = ["all", "json"])]
    rules: bool,
    /// Print the node's JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Runs the command and prints its result on `out`.
#[boxed::future(?Send)]
pub async fn command(args: UsageArgs, out: &mut dyn std::io::Write) -> anyhow::Result<()> {
    let node = ApiClient::new(&args.url, args.tenant, &args.connect)?;
    let path = if args.all { "/status/usage" } else { "/api/usage" };
    let body = node.get(path, &[], "application/json").await?.body;
    let report: Report = serde_json::from_slice(&body).with_context(|| format!("{} sent no usage report", node.url))?;
    match args.json {
        true => writeln!(out, "{}", String::from_utf8_lossy(&body))?,
        false if args.rules => write!(out, "{}", usage::text::rules(&report, args.top))?,
        false => write!(out, "{}", usage::text::report(&report, args.top))?,
    }
    Ok(())
}
