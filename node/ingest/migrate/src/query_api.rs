//! Imports from Jaeger or Zipkin through their query APIs, which are more stable than their database schemas.
//!
//! Every service is searched hour by hour, newest first, one request at a time ([`search`]). An hour is one part of the
//! checkpoint.
//!
//! On Elasticsearch both list only the services of the last days. So services that occur in the traces found are searched
//! too, Zipkin's older hours are also searched without a service, and an import that finds nothing fails.

mod client;
mod jaeger_v3;
mod page;
mod search;

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use anyhow::Result;

use self::client::Client;
use self::search::Searcher;
use crate::endpoint::Endpoint;
use crate::import::{Import, TenantImport, ensure_complete};
use crate::window::{HOUR, MILLI, Window};

/// The checkpoint's key for a service that the source does not list.
const UNLISTED: &str = "unlisted";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Jaeger,
    Zipkin,
}

impl Protocol {
    /// The resolution of a search's window, in nanoseconds.
    fn tick(self) -> u64 {
        if self == Self::Zipkin { MILLI } else { 1_000 }
    }
}

#[derive(Debug)]
pub struct Source {
    pub protocol: Protocol,
    pub api: Endpoint,
    /// If empty, all services.
    pub services: Vec<String>,
    pub window: Window,
    /// Traces per search.
    pub limit: u32,
    pub now_unix_nanos: u64,
}

/// One pass over the hours.
struct Pass {
    services: Vec<String>,
    /// Identifies the pass in the checkpoint.
    name: String,
    /// Hours that begin earlier are also searched without a service.
    unlisted_before: u64,
}

impl Source {
    /// Imports the window and reports on `out`. Fails at the end if any data was not imported.
    #[boxed::future]
    pub async fn import(&self, import: &mut Import, out: &mut (dyn Write + Send)) -> Result<()> {
        let mut sink = TenantImport::begin(import, None, out).await?;
        let start = self.window.start.max(sink.totals.oldest_unix_nanos);
        let expired = sink.expired_part(self.window);
        let window = Window { start, ..self.window };
        let mut searcher = Searcher {
            client: Client::new(self.protocol, self.api.clone()),
            protocol: self.protocol,
            limit: self.limit,
            seen: Default::default(),
            services: sink.remembered(UNLISTED).into_iter().collect(),
            sink: &mut sink,
        };
        let mut pass = self.first_pass(&searcher.client, window).await?;
        let mut known: BTreeSet<String> = pass.services.iter().map(|name| self.folded(name)).collect();
        let mut unlisted: Vec<String> = Vec::new();
        // Until these are found no hour enters the checkpoint, so that the next run fails too.
        let mut unfound: BTreeSet<Option<&str>> = self.services.iter().map(|name| Some(name.as_str())).collect();
        unfound.extend(self.services.is_empty().then_some(None));
        loop {
            for hour in window.hours().rev() {
                let part = format!("{hour} of {}", pass.name);
                let is_finished = searcher.sink.is_finished(&part);
                let before = searcher.sink.traces;
                if is_finished {
                    unfound.clear();
                } else {
                    let found = pass.import_hour(hour, &mut searcher).await?;
                    unfound.retain(|name| !found.iter().any(|found| name.is_none() || name == found));
                }
                for name in std::mem::take(&mut searcher.services) {
                    if self.services.is_empty() && known.insert(self.folded(&name)) {
                        searcher.sink.remember(UNLISTED, &name)?;
                        unlisted.push(name);
                    }
                }
                if is_finished {
                    writeln!(searcher.sink.out, "{hour}: finished by an earlier run")?;
                    continue;
                }
                let parts = Vec::from_iter(unfound.is_empty().then_some(part));
                searcher.sink.finish_parts(&parts).await?;
                writeln!(searcher.sink.out, "{hour}: {} traces", searcher.sink.traces - before)?;
            }
            if unlisted.is_empty() {
                break;
            }
            unlisted.sort();
            writeln!(
                searcher.sink.out,
                "searching services that the source does not list: {unlisted:?}"
            )?;
            pass = Pass {
                name: format!("{UNLISTED} {unlisted:?}"),
                services: std::mem::take(&mut unlisted),
                unlisted_before: 0,
            };
        }
        if window.start < window.end {
            self.report_unfound(&unfound, known.len(), window, &mut sink)?;
        }
        if let Some(expired) = expired
            && self.has_traces(expired).await?
        {
            sink.report_expired()?;
        }
        ensure_complete(sink.finish().await?)
    }

    async fn has_traces(&self, window: Window) -> Result<bool> {
        let mut client = Client::new(self.protocol, self.api.clone());
        let pass = self.first_pass(&client, window).await?;
        for service in pass.searched_services(window) {
            if client.search(service, window, 1).await?.len() > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn first_pass(&self, client: &Client, window: Window) -> Result<Pass> {
        let mut pass = Pass {
            services: self.services.clone(),
            name: format!("{:?}", self.services),
            unlisted_before: 0,
        };
        if !self.services.is_empty() {
            return Ok(pass);
        }
        pass.services = client.services().await?;
        let before = if pass.services.is_empty() {
            u64::MAX
        } else {
            self.listed_since()
        };
        if self.protocol == Protocol::Zipkin && window.start < before {
            // A server that only resembles Zipkin may demand a service, and fail in any way without one.
            let api = Endpoint {
                retry_for: self.api.retry_for.min(Duration::from_secs(5)),
                ..self.api.clone()
            };
            match Client::new(self.protocol, api).search(None, window, 1).await {
                Ok(_) => pass.unlisted_before = before,
                Err(error) => eprintln!(
                    "{}",
                    quoting::terminal::line(&format!("cannot search without a service: {error:#}"))
                ),
            }
        }
        Ok(pass)
    }

    /// By default, the source lists every service that has spans since then.
    fn listed_since(&self) -> u64 {
        let hours = if self.protocol == Protocol::Zipkin { 24 } else { 72 };
        self.now_unix_nanos.saturating_sub(hours * HOUR)
    }

    fn folded(&self, service: &str) -> String {
        match self.protocol {
            Protocol::Jaeger => service.to_owned(),
            Protocol::Zipkin => service.to_lowercase(),
        }
    }

    fn report_unfound(
        &self,
        unfound: &BTreeSet<Option<&str>>,
        listed: usize,
        window: Window,
        sink: &mut TenantImport<'_>,
    ) -> Result<()> {
        let setting = match self.protocol {
            Protocol::Jaeger => "max_span_age (72h)",
            Protocol::Zipkin => "QUERY_LOOKBACK (a day)",
        };
        let advice = format!(
            "on Elasticsearch the source lists only the services that were active within its {setting}: \
             raise that, or name the others with --service"
        );
        for service in unfound {
            sink.report(&match service {
                Some(service) => format!("no trace of {service:?} from {window}: check --service and --since"),
                None => format!("no trace from {window} in the {listed} services that are listed; {advice}"),
            })?;
        }
        let is_unknown = self.protocol == Protocol::Jaeger && window.start < self.listed_since();
        if is_unknown && unfound.is_empty() && self.services.is_empty() {
            writeln!(sink.out, "searched {listed} services; {advice}")?;
        }
        Ok(())
    }
}

impl Pass {
    /// `None` stands for a search without a service.
    fn searched_services(&self, window: Window) -> Vec<Option<&str>> {
        let named = self.services.iter().map(|name| Some(name.as_str()));
        named
            .chain((window.start < self.unlisted_before).then_some(None))
            .collect()
    }

    /// Returns the services whose searches found a trace.
    async fn import_hour(&self, hour: Window, searcher: &mut Searcher<'_, '_>) -> Result<Vec<Option<&str>>> {
        searcher.seen.clear();
        let mut found = Vec::new();
        for service in self.searched_services(hour) {
            if searcher.import(service, hour).await? {
                found.push(service);
            }
        }
        Ok(found)
    }
}
