//! `vivace retention`: a dry run of rules against a node, and the rule that keeps one trace.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use model::TraceId;
use settings::listen::SINGLE_TENANT;
use settings::retention_rules::RetentionRules;

use super::api_client::ApiClient;
use crate::connect::ConnectArgs;

#[derive(Debug, Clone, Args)]
pub struct RetentionArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Clone, Subcommand)]
enum Action {
    /// Show which share of the newest blocks each rule would keep or erase; changes nothing
    Try {
        /// A node's settings, a TracingCluster or TracingTenant, or a file with only keep, keep_percent, thin_after and erase
        file: PathBuf,
        /// Address of a node's query port
        #[arg(long, env = "VIVACE_QUERY_URL", default_value = "http://127.0.0.1:3200")]
        url: String,
        /// The tenant, where there are several
        #[arg(long, env = "VIVACE_TENANT")]
        tenant: Option<String>,
        #[command(flatten)]
        connect: ConnectArgs,
    },
    /// Print the `keep` rule that preserves a trace beyond thin_after. `vivace archive add` needs no change of the settings
    #[command(hide = true)]
    Keep {
        /// Id of the trace to keep
        trace_id: String,
    },
}

/// Runs the command and prints its result on `out`.
#[boxed::future(?Send)]
pub async fn command(args: RetentionArgs, out: &mut dyn std::io::Write) -> anyhow::Result<()> {
    match args.action {
        Action::Keep { trace_id } => {
            let trace = TraceId::parse_hex(&trace_id).context("a trace id has 1 to 32 hexadecimal digits")?;
            writeln!(out, "- '{{ trace:id = \"{trace}\" }}'")?;
        }
        Action::Try {
            file,
            url,
            tenant,
            connect,
        } => {
            let rules = RetentionRules::read(&file, tenant.as_deref().unwrap_or(SINGLE_TENANT))?;
            let node = ApiClient::new(&url, tenant, &connect)?;
            let request = node.client.post(format!("{}/api/retention/try", node.url)).json(&rules);
            out.write_all(&node.send(request).await?.body)?;
        }
    }
    Ok(())
}
