//! `vivace calltree`, `vivace instrumentation` and `vivace classification try`.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use quoting::{shell, terminal};
use serde::de::DeserializeOwned;
use settings::Period;
use settings::classification::Classification;
use settings::listen::SINGLE_TENANT;
use surveys::call_tree::CallTree;
use surveys::instrumentation::Report;
use surveys::rule_trial;

use super::api_client::{ApiArgs, ApiClient, Fetched};
use super::query::{Output, indented};
use crate::time_arg;

#[derive(Debug, Clone, Args)]
pub struct SurveyArgs {
    /// A service's service.name, or a TraceQL filter
    pub service: Option<String>,
    /// One endpoint of the service, such as 'GET /cart'
    pub operation: Option<String>,
    /// Only spans of this deployment environment [default: all]
    #[arg(long, visible_alias = "environment", value_name = "NAME")]
    pub env: Option<String>,
    /// Read this much time before now
    #[arg(long, conflicts_with = "start", value_name = "TIME", value_parser = time_arg::age, default_value = "1h")]
    pub since: Period,
    /// Start of the range: RFC 3339, unix seconds, or an age such as 7d
    #[arg(long, value_name = "TIME", value_parser = time_arg::instant)]
    pub start: Option<jiff::Timestamp>,
    /// End of the range [default: now]
    #[arg(long, visible_alias = "until", value_name = "TIME", value_parser = time_arg::instant)]
    pub end: Option<jiff::Timestamp>,
    #[command(flatten)]
    api: ApiArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

#[derive(Debug, Clone, Subcommand)]
pub enum ClassificationCommand {
    /// Count recent requests and calls under the current rules and under a file's rules; changes nothing
    Try {
        /// A node's settings, a TracingCluster or TracingTenant, or a file with the section classification alone
        file: PathBuf,
        #[command(flatten)]
        args: SurveyArgs,
    },
}

/// Errors: the node's message; the answer is incomplete; the endpoint's name is ambiguous.
#[boxed::future(?Send)]
pub async fn call_tree(mut args: SurveyArgs, out: &mut dyn Write) -> anyhow::Result<()> {
    anyhow::ensure!(
        args.service.is_some(),
        "name a service, and optionally an endpoint: vivace calltree checkout 'POST /pay'"
    );
    let node = args.api.client()?;
    let mut fetched = args.get(&node, "/api/calltree").await?;
    let has_no_requests =
        fetched.missing.is_none() && serde_json::from_slice::<CallTree>(&fetched.body)?.groups.is_empty();
    if has_no_requests && let Some(full_name) = full_endpoint_name(&node, &args).await? {
        crate::output::eprint_line(format!("endpoint: {}", terminal::line(&full_name)));
        args.operation = Some(full_name);
        fetched = args.get(&node, "/api/calltree").await?;
    }
    print(fetched, args.output, CallTree::lines, out)
}

/// Errors: the node's message; the answer is incomplete.
#[boxed::future(?Send)]
pub async fn instrumentation(args: SurveyArgs, out: &mut dyn Write) -> anyhow::Result<()> {
    let fetched = args.get(&args.api.client()?, "/api/instrumentation").await?;
    print(fetched, args.output, Report::lines, out)
}

/// Errors: as [`instrumentation`]; the file has no valid rules.
#[boxed::future(?Send)]
pub async fn classification(command: ClassificationCommand, out: &mut dyn Write) -> anyhow::Result<()> {
    let ClassificationCommand::Try { file, args } = command;
    let section = Classification::read(&file, args.api.tenant.as_deref().unwrap_or(SINGLE_TENANT))?;
    let node = args.api.client()?;
    let url = node.url_of("/api/classification/try", &args.parameters());
    let fetched = node.send(node.client.post(url).json(&section)).await?;
    print(fetched, args.output, rule_trial::Report::lines, out)
}

impl SurveyArgs {
    fn parameters(&self) -> Vec<(&'static str, String)> {
        let is_filter = self
            .service
            .as_ref()
            .is_some_and(|text| text.trim_start().starts_with('{'));
        let given = [
            (if is_filter { "q" } else { "service" }, self.service.clone()),
            ("operation", self.operation.clone()),
            ("env", self.env.clone()),
            ("since", Some(self.since.to_string())),
            ("start", self.start.map(|start| start.to_string())),
            ("end", self.end.map(|end| end.to_string())),
        ];
        Vec::from_iter(given.into_iter().filter_map(|(name, value)| Some((name, value?))))
    }

    async fn get(&self, node: &ApiClient, path: &str) -> anyhow::Result<Fetched> {
        node.get(path, &self.parameters(), "application/json").await
    }
}

/// The service's endpoint whose name ends with the given one after a slash. Messages show only the method of a gRPC name.
///
/// Errors: the node's message; there are several such endpoints.
async fn full_endpoint_name(node: &ApiClient, args: &SurveyArgs) -> anyhow::Result<Option<String>> {
    let Some(short_name) = &args.operation else {
        return Ok(None);
    };
    let mut parameters = args.parameters();
    parameters.retain(|(name, _)| *name != "operation");
    parameters.push(("by", "operation".to_owned()));
    let fetched = node.get("/api/counts", &parameters, "application/json").await?;
    let counts: serde_json::Value = serde_json::from_slice(&fetched.body)?;
    let rows = counts["rows"].as_array().into_iter().flatten();
    let names = rows.filter_map(|row| row["operation"].as_str());
    let suffix = format!("/{short_name}");
    let candidates = BTreeSet::from_iter(names.filter(|name| name.ends_with(&suffix)));
    anyhow::ensure!(
        candidates.len() <= 1,
        "several endpoints have this name; give one of {}",
        Vec::from_iter(candidates.iter().copied().map(shell::word)).join(", ")
    );
    Ok(candidates.first().map(|name| (*name).to_owned()))
}

fn print<T: DeserializeOwned>(
    fetched: Fetched,
    output: Output,
    lines: fn(&T) -> Vec<String>,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    match output {
        Output::Json => out.write_all(indented(&fetched.body).as_bytes())?,
        Output::Text => {
            for line in lines(&serde_json::from_slice(&fetched.body)?) {
                writeln!(out, "{}", terminal::line(&line))?;
            }
        }
    }
    fetched
        .missing
        .map_or(Ok(()), |missing| anyhow::bail!("the answer is incomplete: {missing}"))
}
