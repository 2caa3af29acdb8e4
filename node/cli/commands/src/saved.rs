//! `vivace saved` lists and runs saved queries, and `vivace archive` adds and lists archived traces.

use std::io::Write;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use incidents::report::instant;
use serde_json::{Value, json};

use crate::api_client::{ApiArgs, ApiClient};
use crate::query::{self, Output, QueryArgs, indented};

#[derive(Debug, Clone, Subcommand)]
pub enum SavedCommand {
    /// List the saved queries, and those that the settings declare
    List(ListArgs),
    /// Run a saved query over its time range, unless a flag names another
    #[command(
        mut_arg("words", |words| words.value_name("NAME").help("The name or the id of a saved query")),
        mut_arg("since", |since| since.help("Query this much time before now [default: the saved range]"))
    )]
    Run(Box<QueryArgs>),
}

impl SavedCommand {
    /// Whether the command runs until its output is closed.
    pub fn follows(&self) -> bool {
        matches!(self, Self::Run(args) if args.follow)
    }
}

#[derive(Debug, Clone, Subcommand)]
pub enum ArchiveCommand {
    /// Keep a copy of a trace beyond retention and thinning
    Add {
        trace_id: String,
        /// Why the trace is kept
        #[arg(long, default_value = "")]
        note: String,
        #[command(flatten)]
        api: ApiArgs,
    },
    /// List the archived traces, with their authors and notes
    List(ListArgs),
}

#[derive(Debug, Clone, Args)]
pub struct ListArgs {
    #[command(flatten)]
    api: ApiArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// The result of a query has colours, so `out` must not escape it again.
#[boxed::future(?Send)]
pub async fn saved(command: SavedCommand, out: &mut dyn Write) -> anyhow::Result<()> {
    match command {
        SavedCommand::Run(args) => query::command(with_saved_query(*args).await?, out).await,
        SavedCommand::List(args) => {
            let row = |query: &Value| {
                let author = query["author"].as_str().unwrap_or("(settings)").to_owned();
                [
                    text(query, "name"),
                    text(query, "id"),
                    text(query, "since"),
                    author,
                    text(query, "query"),
                ]
            };
            list(&args, "queries", ["NAME", "ID", "SINCE", "BY", "QUERY"], row, out).await
        }
    }
}

#[boxed::future(?Send)]
pub async fn archive(command: ArchiveCommand, out: &mut dyn Write) -> anyhow::Result<()> {
    match command {
        ArchiveCommand::Add { trace_id, note, api } => {
            let node = api.client()?;
            let change = json!({"action": "archiveTrace", "traceId": trace_id, "note": note});
            node.send(node.client.post(format!("{}/api/saved/change", node.url)).json(&change))
                .await?;
            Ok(writeln!(out, "archived: {}/?trace={trace_id}", node.url)?)
        }
        ArchiveCommand::List(args) => {
            let row = |trace: &Value| {
                let time = |field: &str| instant(trace[field].as_u64().unwrap_or_default());
                [
                    text(trace, "traceId"),
                    time("created"),
                    time("expires"),
                    text(trace, "author"),
                    text(trace, "note"),
                ]
            };
            list(
                &args,
                "traces",
                ["TRACE", "ARCHIVED", "EXPIRES", "BY", "NOTE"],
                row,
                out,
            )
            .await
        }
    }
}

fn text(record: &Value, field: &str) -> String {
    record[field].as_str().unwrap_or_default().to_owned()
}

async fn list<const COLUMNS: usize>(
    args: &ListArgs,
    kind: &str,
    headings: [&str; COLUMNS],
    row: impl Fn(&Value) -> [String; COLUMNS],
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let node = args.api.client()?;
    let body = node
        .get("/api/saved", &[("kind", kind.to_owned())], "application/json")
        .await?
        .body;
    let answer: Value = serde_json::from_slice(&body)?;
    let records = answer[kind].as_array().context("the answer has no list")?;
    let printed = match args.output {
        Output::Json => indented(&body),
        Output::Text if records.is_empty() => format!("no {kind} are saved\n"),
        Output::Text => {
            let rows = records
                .iter()
                .map(|record| row(record).map(|cell| quoting::terminal::line(&cell)));
            let rows = Vec::from_iter(std::iter::once(headings.map(str::to_owned)).chain(rows));
            usage::text::columns(&rows, COLUMNS)
        }
    };
    Ok(out.write_all(printed.as_bytes())?)
}

/// Replaces a name by its query, and adds the range and the clusters that no flag has named.
async fn with_saved_query(mut args: QueryArgs) -> anyhow::Result<QueryArgs> {
    let node = ApiClient::new(&args.url, args.tenant.clone(), &args.connect)?;
    let body = node
        .get("/api/saved", &[("name", args.words.join(" "))], "application/json")
        .await?
        .body;
    let answer: Value = serde_json::from_slice(&body)?;
    let saved = &answer["queries"][0];
    args.words = vec![saved["query"].as_str().context("the answer has no query")?.to_owned()];
    if args.start.is_none() && args.since.is_none() {
        args.since = Some(serde_json::from_value(saved["since"].clone())?);
    }
    args.slowest |= saved["layout"]["sort"] == "took" && !args.follow;
    args.clusters.set_default(saved["clusters"].as_str());
    Ok(args)
}
