//! `vivace salvage`: recovers the unflushed spans of a log on disk into a running cluster.
//!
//! The command is needed when the ring can never regain a majority, or when a standalone node's ring log is damaged.
//! `vivace catalog rebuild` then creates a new cluster from the object store. Data acknowledged after the last flush is
//! only on the remaining disks, and this command sends it to the new cluster, one disk at a time.
//!
//! **Invariant:** nothing on the disk is deleted. The command may be repeated, and the same spans may come from several
//! disks, because queries deduplicate spans. Out of scope: a damaged shard of a running node, which the node repairs
//! itself ([`datastore`]).

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use bytes::Bytes;
use clap::Args;
use consensus::GroupId;
use model::{LogIndex, TenantId};
use prost::Message as _;
use reqwest::StatusCode;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use settings::Period;
use shard::live::command::ShardCommand;
use wal::Wal;
use wire::assemble::TraceAssembler;
use wire::frame::{Entry, EntryBody, EntryReader};

use crate::connect::ConnectArgs;
use access::SALVAGE_HEADER;
use access::tenant::TENANT_HEADER;
use context::NodeContext;
use datastore::Node;
use net::rpc_status::{ExportResponse, Status};
use process::clock::SystemClock;

/// Log bytes read per step.
const READ_BYTES: usize = 8 << 20;
/// Approximate OTLP bytes per request, well below a node's limit.
const REQUEST_BYTES: usize = 4 << 20;
const PAUSE: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Args)]
pub struct SalvageArgs {
    /// Settings file (YAML) of the node that used the data directory
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Its data directory, in place of the settings' node.data_dir. No node may run on it
    #[arg(long, env = "VIVACE_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// OTLP/HTTP receiver of a node of the destination cluster
    #[arg(long, default_value = "http://127.0.0.1:4318", value_name = "URL")]
    to: String,
    #[command(flatten)]
    connect: ConnectArgs,
    /// Retry a busy or unreachable receiver for this long
    #[arg(long, default_value = "5m")]
    retry_for: Period,
    /// Count the spans, send nothing
    #[arg(long)]
    dry_run: bool,
}

/// Totals of the data found on the disk.
#[derive(Debug, Default)]
struct Found {
    spans: u64,
    /// Entries of the log that cannot be read.
    lost: u64,
    /// Spans that the cluster did not take, and its last reason.
    rejected: (u64, String),
}

/// Runs the command and reports on `out`.
#[boxed::future]
pub async fn command(args: SalvageArgs, out: &mut (dyn Write + Send)) -> anyhow::Result<()> {
    let mut settings = match &args.config {
        Some(path) => settings::load(path)?,
        None => settings::NodeSettings::default(),
    };
    if let Some(data_dir) = &args.data_dir {
        settings.node.data_dir.clone_from(data_dir);
    }
    let node_context = NodeContext::new(settings, Arc::new(SystemClock::new()));
    let wal = Node::log_of(&node_context)?;
    let sender = Sender {
        client: args
            .connect
            .client(reqwest::Client::builder().timeout(RESPONSE_TIMEOUT))?,
        url: format!("{}/v1/traces", args.to.trim_end_matches('/')),
        authorization: args.connect.authorization()?,
        retry_for: args.retry_for.duration(),
        is_dry: args.dry_run,
    };
    let mut found = Found::default();
    for group in consensus::groups_in(&wal) {
        if matches!(group, GroupId::Shard(..)) {
            send_shard_log(&wal, group, &sender, &mut found).await?;
        }
    }
    wal.close();
    let Found { spans, lost, rejected } = found;
    let label = if args.dry_run { "in no block yet" } else { "recovered" };
    writeln!(out, "spans {label}: {spans}")?;
    if lost > 0 {
        writeln!(
            out,
            "damaged entries of the log, whose spans are lost on this disk: {lost}"
        )?;
    }
    let (rejected, reason) = rejected;
    if rejected > 0 {
        bail!("{rejected} spans were rejected and are only on this disk: {reason}");
    }
    Ok(())
}

/// Sends the entries of one shard's log above its recorded flush point.
async fn send_shard_log(wal: &Wal, group: GroupId, sender: &Sender, found: &mut Found) -> anyhow::Result<()> {
    // Flushed entries are read too: later ones may continue their compressed stream.
    let (mut after, flushed, mut reader) = (LogIndex(0), flushed(wal, group)?, EntryReader::default());
    let (mut tenants, mut is_damaged) = (BTreeMap::new(), false);
    loop {
        let part = consensus::salvage(wal, group, after, READ_BYTES)?;
        let unflushed = part.entries.iter().filter(|(at, _)| at.index > flushed).count() as u64;
        let examined = part
            .reached
            .map_or(0, |reached| reached.0.saturating_sub(after.max(flushed).0));
        found.lost += part.lost.min(examined - unflushed);
        is_damaged |= part.lost > 0;
        for (at, payload) in &part.entries {
            if let Ok(ShardCommand::Append { entry, .. }) = ShardCommand::decode(payload.data()) {
                let is_lost = match Entry::decode(&entry) {
                    // In an intact log, an entry outside its stream was refused, and its spans were sent again.
                    Ok(entry) if !reader.advance(&entry) => is_damaged,
                    Ok(entry) => at.index > flushed && add(reader.open(&entry), &mut tenants).is_err(),
                    Err(_) => true,
                };
                found.lost += u64::from(is_lost && at.index > flushed);
            }
            let is_full = |_: &TenantId, spans: &mut TraceAssembler| spans.bytes() >= REQUEST_BYTES;
            for (tenant, spans) in tenants.extract_if(.., is_full) {
                sender.send(&tenant, spans, found).await?;
            }
        }
        let Some(reached) = part.reached else { break };
        after = reached;
    }
    for (tenant, spans) in tenants {
        sender.send(&tenant, spans, found).await?;
    }
    Ok(())
}

/// The last flush point that the log records.
fn flushed(wal: &Wal, group: GroupId) -> anyhow::Result<LogIndex> {
    let (mut after, mut flushed) = (LogIndex(0), LogIndex(0));
    loop {
        let part = consensus::salvage(wal, group, after, READ_BYTES)?;
        for (_, payload) in &part.entries {
            if let Ok(ShardCommand::Flushed { to }) = ShardCommand::decode(payload.data()) {
                flushed = flushed.max(to);
            }
        }
        match part.reached {
            Some(reached) => after = reached,
            None => return Ok(flushed),
        }
    }
}

/// Adds the spans of an entry to those of their tenants.
fn add(
    body: Result<EntryBody<'_>, wire::Error>,
    tenants: &mut BTreeMap<TenantId, TraceAssembler>,
) -> anyhow::Result<()> {
    for part in body?.sub_batches() {
        let (header, contents) = part?;
        let spans = tenants
            .entry(header.tenant.clone())
            .or_insert_with(|| TraceAssembler::new(usize::MAX));
        for span in contents.spans() {
            let span = span?;
            spans.push(contents.resource(span.resource), contents.scope(span.scope), span.span)?;
        }
    }
    Ok(())
}

/// The reason for a refusal: a receiver responds with a protobuf `Status`, a proxy with plain text.
fn refusal_text(body: &[u8]) -> String {
    match Status::decode(body) {
        Ok(status) if !status.message.is_empty() => status.message,
        _ => String::from_utf8_lossy(body).into_owned(),
    }
}

struct Sender {
    client: reqwest::Client,
    url: String,
    authorization: Option<HeaderValue>,
    retry_for: Duration,
    is_dry: bool,
}

impl Sender {
    /// Sends one tenant's spans, retrying until they are stored or rejected, and counts them.
    async fn send(&self, tenant: &TenantId, spans: TraceAssembler, found: &mut Found) -> anyhow::Result<()> {
        // A `Trace` message has the same encoding as an export request.
        let request = spans.finish();
        found.spans += request.span_count as u64;
        if self.is_dry || request.span_count == 0 {
            return Ok(());
        }
        let (begun, body) = (Instant::now(), Bytes::from(request.bytes));
        loop {
            let mut posting = self
                .client
                .post(&self.url)
                .header(CONTENT_TYPE, "application/x-protobuf")
                .header(SALVAGE_HEADER, "true")
                .header(TENANT_HEADER, tenant.as_str());
            if let Some(authorization) = &self.authorization {
                posting = posting.header(AUTHORIZATION, authorization);
            }
            let problem = match posting.body(body.clone()).send().await {
                Ok(response) if response.status().is_success() => {
                    let partial = ExportResponse::decode(response.bytes().await?)?.partial_success;
                    if let Some(partial) = partial.filter(|partial| partial.rejected_spans > 0) {
                        let rejected = partial.rejected_spans.unsigned_abs();
                        found.spans = found.spans.saturating_sub(rejected);
                        found.rejected = (found.rejected.0 + rejected, partial.error_message);
                    }
                    return Ok(());
                }
                Ok(response) => {
                    let status = response.status();
                    let reason = refusal_text(&response.bytes().await.unwrap_or_default());
                    let is_retryable = status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error();
                    if !is_retryable {
                        bail!("{} refuses the spans of tenant {tenant}: {status} {reason}", self.url);
                    }
                    format!("{status} {reason}")
                }
                Err(error) => telemetry::error_chain(&error),
            };
            if begun.elapsed() > self.retry_for {
                bail!(
                    "{}: {problem}; the spans sent so far are stored, and it is safe to run the command again",
                    self.url
                );
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_read_from_a_status_or_from_plain_text() {
        let status = Status {
            code: 16,
            message: "no credential: send one".to_owned(),
            details: Vec::new(),
        };
        assert_eq!(refusal_text(&status.encode_to_vec()), "no credential: send one");
        for text in ["Not Found", "<html>no</html>", ""] {
            assert_eq!(refusal_text(text.as_bytes()), text);
        }
    }
}
