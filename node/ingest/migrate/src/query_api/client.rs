//! The requests to Jaeger's and Zipkin's query APIs. Jaeger is queried through API v3 if v1 returns 404.

use anyhow::{Result, bail};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::page::Page;
use super::{Protocol, jaeger_v3};
use crate::endpoint::{Endpoint, not_found};
use crate::import::TRACE_BYTES_MAX;
use crate::window::{MILLI, Window};

pub(super) struct Client {
    protocol: Protocol,
    pub(super) api: Endpoint,
    /// Whether Jaeger's API v1 is missing, so that later searches skip it.
    is_v3: bool,
}

impl Client {
    pub(super) fn new(protocol: Protocol, api: Endpoint) -> Self {
        Self {
            protocol,
            api,
            is_v3: false,
        }
    }

    pub(super) async fn services(&self) -> Result<Vec<String>> {
        match self.protocol {
            Protocol::Jaeger => match self.list("/api/services", &[]).await {
                Err(error) if not_found(&error).is_some() => jaeger_v3::services(&self.api).await,
                services => services,
            },
            Protocol::Zipkin => self.list("/api/v2/services", &[]).await,
        }
    }

    /// Only Zipkin can search without a service.
    pub(super) async fn search(&mut self, service: Option<&str>, window: Window, limit: u32) -> Result<Page> {
        let convert: compat::Converter = match self.protocol {
            Protocol::Jaeger => compat::jaeger::from_json_trace,
            Protocol::Zipkin => compat::zipkin::from_json,
        };
        let mut skipped = 0;
        let to_otlp = |trace: Box<RawValue>| {
            let converted = convert(trace.get().as_bytes(), TRACE_BYTES_MAX)?;
            skipped += converted.skipped.iter().map(|(_, count)| count).sum::<u64>();
            anyhow::Ok(converted.request)
        };
        // The source may match spans at the window's end too.
        let matched = Window {
            end: window.end.next_multiple_of(self.protocol.tick()) + self.protocol.tick(),
            ..window
        };
        if !self.is_v3 {
            match self.search_json(service, window, limit).await {
                Err(error) if self.protocol == Protocol::Jaeger && not_found(&error).is_some() => self.is_v3 = true,
                traces => {
                    let page = Page::new(traces?.into_iter().map(to_otlp), service, matched);
                    return Ok(Page { skipped, ..page });
                }
            }
        }
        let traces = jaeger_v3::search(&self.api, service.unwrap_or_default(), window, limit).await?;
        Ok(Page::new(traces.into_iter(), service, matched))
    }

    async fn search_json(
        &self,
        service: Option<&str>,
        Window { start, end }: Window,
        limit: u32,
    ) -> Result<Vec<Box<RawValue>>> {
        let limit = ("limit", limit.to_string());
        match self.protocol {
            Protocol::Jaeger => {
                let query = [
                    ("service", service.unwrap_or_default().to_owned()),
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
                let mut query = vec![
                    ("endTs", end.to_string()),
                    ("lookback", (end - start / MILLI).to_string()),
                    limit,
                ];
                query.extend(service.map(|service| ("serviceName", service.to_owned())));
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
