//! The destination side of an import, for any source: batches, the checkpoint, counts, and reading a sample back.
//!
//! A source pushes spans and marks the end of each part (a row group, an hour, some files). One request is in flight
//! while the next is filled. A part enters the checkpoint only after the node has confirmed all of its spans.

use std::collections::{BTreeMap, HashSet};
use std::io::Write;

use anyhow::{Result, ensure};
use model::proto::Malformed;
use model::{TraceId, otlp};
use tokio::task::JoinHandle;
use wire::ingest::Rejection;

use crate::checkpoint::Checkpoint;
use crate::endpoint::Endpoint;
use crate::window::{Window, timestamp};
use admin_protocol::receipt::Receipt;

/// A trace is never split over requests, and this is the default of `listen.request_bytes_max`.
pub(crate) const TRACE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of trace ids that a source keeps to recognise traces, about 100 MB. A trace whose id was evicted is
/// counted again, and deduplicated by the node.
pub(crate) const SEEN_MAX: usize = 3_000_000;
/// Maximum number of traces per tenant that are read back for verification.
const SAMPLES_MAX: usize = 100;
/// The command and the node read their clocks at different moments, and the clocks may differ.
const RETENTION_SLACK_NANOS: u64 = 300_000_000_000;

/// One run of `vivace import`.
#[derive(Debug)]
pub struct Import {
    /// The OTLP/HTTP port of a node; `None` in a dry run. Its tenant overrides the source's.
    pub destination: Option<Endpoint>,
    /// The query API from which a sample is read back.
    pub read_back: Option<Endpoint>,
    pub checkpoint: Checkpoint,
    /// OTLP bytes per request.
    pub batch_bytes: usize,
}

/// The import of one tenant.
pub(crate) struct TenantImport<'a> {
    import: &'a mut Import,
    pub(crate) out: &'a mut (dyn Write + Send),
    destination: Option<Endpoint>,
    batch: Vec<u8>,
    in_flight: Option<JoinHandle<Result<Receipt>>>,
    pub(crate) totals: Receipt,
    pub(crate) traces: u64,
    spans: u64,
    /// Whether the current part has skipped data that a later run could import.
    is_part_incomplete: bool,
    outlines: u64,
    /// The first trace of the current part, and of finished parts.
    part_sample: Option<Sample>,
    samples: Vec<Sample>,
    problems: u64,
}

struct Sample {
    trace: TraceId,
    span_ids: HashSet<Vec<u8>>,
}

impl<'a> TenantImport<'a> {
    /// Sends an empty request, which checks the credential and returns the tenant's retention and thinning.
    pub(crate) async fn begin(
        import: &'a mut Import,
        tenant: Option<&str>,
        out: &'a mut (dyn Write + Send),
    ) -> Result<Self> {
        let mut destination = import.destination.clone();
        let mut totals = Receipt {
            tenant: tenant.unwrap_or("all").to_owned(),
            ..Receipt::default()
        };
        if let Some(destination) = &mut destination {
            destination.tenant = destination.tenant.take().or(tenant.map(str::to_owned));
            totals = destination.import(Default::default()).await?;
            if let Some(thinning) = &totals.thinning {
                writeln!(out, "tenant {}: {thinning}", totals.tenant)?;
            }
        }
        Ok(Self {
            import,
            out,
            destination,
            batch: Vec::new(),
            in_flight: None,
            totals,
            traces: 0,
            spans: 0,
            is_part_incomplete: false,
            outlines: 0,
            part_sample: None,
            samples: Vec::new(),
            problems: 0,
        })
    }

    /// Adds one trace, an OTLP `TracesData`. Concatenated, such messages are one export request.
    pub(crate) async fn push(&mut self, trace: &[u8]) -> Result<()> {
        self.traces += 1;
        self.push_spans(trace).await
    }

    /// Adds spans of any traces, which the caller counts.
    pub(crate) async fn push_spans(&mut self, trace: &[u8]) -> Result<()> {
        // A team's export has outlines, which nodes reject. They are no loss, so they do not fail the import.
        let without = model::ownership::without_outlines(trace).ok().flatten();
        let (trace, outlines) = without.as_ref().map_or((trace, 0), |(rest, count)| (rest, *count));
        self.outlines += outlines;
        if self.batch.len() + trace.len() > self.import.batch_bytes {
            self.send_batch().await?;
        }
        if self.part_sample.is_none() {
            self.part_sample = Sample::of(trace);
        }
        self.spans += otlp::spans(trace).count() as u64;
        self.batch.extend_from_slice(trace);
        Ok(())
    }

    /// Reports skipped data; the command continues and fails at the end.
    pub(crate) fn report(&mut self, problem: &str) -> Result<()> {
        self.problems += 1;
        self.is_part_incomplete = true;
        Ok(writeln!(self.out, "not imported: {problem}")?)
    }

    /// The part of a requested range that is past the tenant's retention. `None` if the range asks for no more than the retention,
    /// as `--since 14d` does for a retention of 14 days.
    pub(crate) fn expired_part(&self, window: Window) -> Option<Window> {
        let oldest = self.totals.oldest_unix_nanos;
        (window.start.saturating_add(RETENTION_SLACK_NANOS) < oldest).then(|| Window {
            end: window.end.min(oldest),
            ..window
        })
    }

    /// Reports that the source has history which is past the tenant's retention.
    pub(crate) fn report_expired(&mut self) -> Result<()> {
        self.report(&format!(
            "the traces before {:.0} are past the retention of tenant {}: raise it and run again, or leave them out with --since",
            timestamp(self.totals.oldest_unix_nanos),
            self.totals.tenant
        ))
    }

    pub(crate) fn batch_bytes(&self) -> usize {
        self.import.batch_bytes
    }

    pub(crate) fn is_finished(&self, part: &str) -> bool {
        self.import.checkpoint.contains(&self.checkpoint_line(part))
    }

    /// The values that earlier runs passed to [`Self::remember`].
    pub(crate) fn remembered(&self, key: &str) -> Vec<String> {
        let prefix = self.checkpoint_line(&format!("{key} "));
        let values = self.import.checkpoint.with_prefix(&prefix).into_iter();
        values.filter_map(|value| serde_json::from_str(&value).ok()).collect()
    }

    /// Records in the checkpoint what a later run cannot learn, because it skips the finished parts.
    pub(crate) fn remember(&mut self, key: &str, value: &str) -> Result<()> {
        let line = self.checkpoint_line(&format!("{key} {}", serde_json::to_string(value)?));
        self.import.checkpoint.add(&line)
    }

    pub(crate) async fn finish_part(&mut self, part: &str) -> Result<()> {
        self.finish_parts(&[part.to_owned()]).await
    }

    /// Waits until everything pushed is stored, and records the parts unless some of their data was skipped.
    pub(crate) async fn finish_parts(&mut self, parts: &[String]) -> Result<()> {
        self.send_batch().await?;
        self.await_receipt().await?;
        let sample = self.part_sample.take();
        if std::mem::take(&mut self.is_part_incomplete) || self.destination.is_none() {
            return Ok(());
        }
        if self.samples.len() < SAMPLES_MAX {
            self.samples.extend(sample);
        }
        for part in parts {
            let line = self.checkpoint_line(part);
            self.import.checkpoint.add(&line)?;
        }
        Ok(())
    }

    /// Prints the totals and returns the number of problems.
    pub(crate) async fn finish(mut self) -> Result<u64> {
        let Receipt {
            tenant,
            stored,
            duplicates,
            rejected,
            changed,
            ..
        } = &self.totals;
        write!(
            self.out,
            "tenant {tenant}: read {} traces with {} spans",
            self.traces, self.spans
        )?;
        if self.outlines > 0 {
            write!(self.out, ", and left out {} outlines of foreign spans", self.outlines)?;
        }
        if self.destination.is_none() {
            writeln!(self.out, "; dry run, nothing was sent")?;
            return Ok(self.problems);
        }
        writeln!(
            self.out,
            "; stored {stored}, already there {duplicates}, rejected {}",
            counts(rejected)
        )?;
        if !changed.is_empty() {
            writeln!(self.out, "tenant {tenant}: truncated or repaired {}", counts(changed))?;
        }
        self.problems += rejected
            .keys()
            .filter(|reason| *reason != Rejection::TooOld.label())
            .count() as u64;
        self.read_back().await?;
        Ok(self.problems)
    }

    async fn read_back(&mut self) -> Result<()> {
        let Some(mut api) = self.import.read_back.clone() else {
            return Ok(());
        };
        let (samples, mut complete) = (std::mem::take(&mut self.samples), 0);
        api.tenant = Some(self.totals.tenant.clone());
        for sent in &samples {
            let found = Sample::of(&api.trace(sent.trace).await?.message);
            match found.is_some_and(|found| found.span_ids.is_superset(&sent.span_ids)) {
                true => complete += 1,
                false => self.report(&format!("spans of trace {} are missing at {}", sent.trace, api.name()))?,
            }
        }
        Ok(writeln!(
            self.out,
            "tenant {}: read back {complete} of {} sampled traces",
            self.totals.tenant,
            samples.len()
        )?)
    }

    fn checkpoint_line(&self, part: &str) -> String {
        format!("{} {part}", self.totals.tenant)
    }

    async fn send_batch(&mut self) -> Result<()> {
        self.await_receipt().await?;
        let batch = std::mem::take(&mut self.batch);
        if let Some(destination) = self.destination.clone().filter(|_| !batch.is_empty()) {
            self.in_flight = Some(tokio::spawn(async move { destination.import(batch.into()).await }));
        }
        Ok(())
    }

    async fn await_receipt(&mut self) -> Result<()> {
        if let Some(request) = self.in_flight.take() {
            let receipt = request.await??;
            self.is_part_incomplete |= !receipt.rejected.is_empty();
            self.totals.add(receipt);
        }
        Ok(())
    }
}

impl Sample {
    /// The first trace of a message.
    fn of(message: &[u8]) -> Option<Self> {
        let trace = trace_id(message)?;
        // Logfire announces a span by a child without a duration, which is stored as a part of that span.
        let may_be_part = |span: &otlp::SpanView<'_>| span.start_unix_nanos == span.end_unix_nanos;
        let spans = spans(message).filter(|span| span.trace_id == trace.0 && !may_be_part(span));
        Some(Self {
            trace,
            span_ids: spans.map(|span| span.span_id.to_vec()).collect(),
        })
    }
}

/// The spans of an OTLP message, up to the first malformed one.
pub(crate) fn spans(trace: &[u8]) -> impl Iterator<Item = otlp::SpanView<'_>> {
    otlp::spans(trace).map_while(|span| otlp::read_span(span.ok()?, |_| Ok::<_, Malformed>(())).ok())
}

pub(crate) fn trace_id(trace: &[u8]) -> Option<TraceId> {
    spans(trace).next()?.trace_id.try_into().ok().map(TraceId)
}

/// `5 (span_id 1, too_old 4)`, or `0`.
fn counts(by_label: &BTreeMap<String, u64>) -> String {
    let parts: Vec<_> = by_label
        .iter()
        .map(|(label, count)| format!("{label} {count}"))
        .collect();
    match by_label.values().sum::<u64>() {
        0 => "0".to_owned(),
        sum => format!("{sum} ({})", parts.join(", ")),
    }
}

pub(crate) fn ensure_complete(problems: u64) -> Result<()> {
    ensure!(
        problems == 0,
        "the import is incomplete: see \"not imported\" and \"rejected\" above"
    );
    Ok(())
}
