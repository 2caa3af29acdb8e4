//! Imports from Jaeger or Zipkin through their query APIs, which are more stable than their database schemas.
//!
//! Neither API has paging. Every service is searched hour by hour, newest first, one request at a time, and a window
//! whose result reaches the limit is halved. An hour is one part of the checkpoint. Jaeger is queried through API v3 if
//! v1 returns 404.

use std::collections::HashMap;
use std::io::Write;

use anyhow::{Result, bail};
use model::TraceId;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::endpoint::{Endpoint, not_found};
use crate::import::{Import, TRACE_BYTES_MAX, TenantImport, ensure_complete, trace_id};
use crate::jaeger_v3;
use crate::window::{MILLI, Window, timestamp};

/// Maximum number of trace ids kept for deduplication within an hour, about 100 MB. A trace whose id was evicted is
/// sent again and deduplicated by the node.
const SEEN_MAX: usize = 3_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Jaeger,
    Zipkin,
}

#[derive(Debug)]
pub struct Source {
    pub protocol: Protocol,
    pub api: Endpoint,
    /// If empty, all services that the source lists.
    pub services: Vec<String>,
    pub window: Window,
    /// Traces per search.
    pub limit: u32,
    /// Also halve a window whenever its search found new traces. Cassandra may return fewer traces than the limit
    /// though more exist.
    pub is_thorough: bool,
}

/// The traces sent in this hour, each with the number of the last service whose search found it.
type Seen = HashMap<TraceId, usize>;

impl Source {
    /// Imports the window and reports on `out`. Fails at the end if any data was not imported.
    pub async fn import(&self, import: &mut Import, out: &mut (dyn Write + Send)) -> Result<()> {
        let mut sink = TenantImport::begin(import, None, out).await?;
        let services: Vec<String> = match self.protocol {
            _ if !self.services.is_empty() => self.services.clone(),
            Protocol::Jaeger => match self.list("/api/services", &[]).await {
                Err(error) if not_found(&error).is_some() => jaeger_v3::services(&self.api).await?,
                services => services?,
            },
            Protocol::Zipkin => self.list("/api/v2/services", &[]).await?,
        };
        let start = self.window.start.max(sink.totals.oldest_unix_nanos);
        if start > self.window.start {
            writeln!(
                sink.out,
                "traces before {:.0} are past the retention (raise it and run again to keep them)",
                timestamp(start)
            )?;
        }
        let mut is_v3 = false;
        for hour in (Window { start, ..self.window }).hours().rev() {
            let part = format!("{hour} {:?}", self.services);
            if sink.is_finished(&part) {
                writeln!(sink.out, "{hour}: finished by an earlier run")?;
                continue;
            }
            let (mut seen, before) = (Seen::new(), sink.traces);
            for (number, service) in services.iter().enumerate() {
                self.import_service((number, service), hour, &mut is_v3, &mut seen, &mut sink)
                    .await?;
            }
            sink.finish_part(&part).await?;
            writeln!(sink.out, "{hour}: {} traces", sink.traces - before)?;
        }
        ensure_complete(sink.finish().await?)
    }

    async fn import_service(
        &self,
        (number, service): (usize, &str),
        hour: Window,
        is_v3: &mut bool,
        seen: &mut Seen,
        sink: &mut TenantImport<'_>,
    ) -> Result<()> {
        let mut windows = vec![hour];
        while let Some(window) = windows.pop() {
            if seen.len() >= SEEN_MAX {
                seen.clear();
            }
            let (traces, mut has_new) = (self.search(service, window, is_v3).await?, false);
            for trace in &traces {
                match trace {
                    Ok(trace) => {
                        let found_by = seen.insert(trace_id(trace).unwrap_or_default(), number);
                        has_new |= found_by != Some(number);
                        if found_by.is_none() {
                            sink.push(trace).await?;
                        }
                    }
                    Err(error) => sink.report(&format!("a trace of {service:?} from {window}: {error}"))?,
                }
            }
            let is_full = traces.len() >= self.limit as usize;
            match window.halves() {
                Some(halves) if is_full || (self.is_thorough && has_new) => windows.extend(halves),
                // Continuing could cost one search for every millisecond of the hour.
                None if is_full => {
                    let rest = Window {
                        end: window.end,
                        ..hour
                    };
                    return sink.report(&format!(
                        "{service:?} from {rest}: {} traces or more in one millisecond; raise --limit",
                        self.limit
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The traces found, as OTLP. Sets `is_v3` when Jaeger's API v1 is missing, so that later searches skip it.
    async fn search(&self, service: &str, window: Window, is_v3: &mut bool) -> Result<Vec<Result<Vec<u8>>>> {
        let convert: compat::Converter = match self.protocol {
            Protocol::Jaeger => compat::jaeger::from_json_trace,
            Protocol::Zipkin => compat::zipkin::from_json,
        };
        let to_otlp = |trace: Box<RawValue>| anyhow::Ok(convert(trace.get().as_bytes(), TRACE_BYTES_MAX)?.request);
        if !*is_v3 {
            match self.search_json(service, window).await {
                Err(error) if self.protocol == Protocol::Jaeger && not_found(&error).is_some() => *is_v3 = true,
                traces => return Ok(traces?.into_iter().map(to_otlp).collect()),
            }
        }
        jaeger_v3::search(&self.api, service, window, self.limit).await
    }

    async fn search_json(&self, service: &str, Window { start, end }: Window) -> Result<Vec<Box<RawValue>>> {
        let limit = ("limit", self.limit.to_string());
        match self.protocol {
            Protocol::Jaeger => {
                let query = [
                    ("service", service.to_owned()),
                    // Backends differ in whether the bounds belong to the window.
                    ("start", (start / 1_000).saturating_sub(1).to_string()),
                    ("end", end.div_ceil(1_000).to_string()),
                    // Without corrections for clock skew and shared span ids, in versions that support the parameter.
                    ("raw", "true".to_owned()),
                    limit,
                ];
                self.list("/api/traces", &query).await
            }
            Protocol::Zipkin => {
                let end = end.div_ceil(MILLI);
                let query = [
                    ("serviceName", service.to_owned()),
                    ("endTs", end.to_string()),
                    ("lookback", (end - start / MILLI).to_string()),
                    limit,
                ];
                self.list("/api/v2/traces", &query).await
            }
        }
    }

    async fn list<T: DeserializeOwned>(&self, path: &str, query: &[(&str, String)]) -> Result<Vec<T>> {
        #[derive(Deserialize)]
        struct Envelope<T> {
            data: Option<Vec<T>>,
            errors: Option<Vec<serde_json::Value>>,
        }
        if self.protocol == Protocol::Zipkin {
            return self.api.json(path, query).await;
        }
        let response: Envelope<T> = self.api.json(path, query).await?;
        if let Some(error) = response.errors.iter().flatten().next() {
            bail!("{}{path} returned an incomplete response: {error}", self.api.name());
        }
        Ok(response.data.unwrap_or_default())
    }
}
