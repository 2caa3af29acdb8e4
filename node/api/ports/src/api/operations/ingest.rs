//! `/api/status/ingest`: whether the caller's tenant receives spans, and why some are refused.
//!
//! Covers only this node, which the response names: each node knows only the requests that it received.

use ::http::HeaderMap;
use serde_json::{Value, json};

use crate::api::answer::EncodedAnswer;
use crate::api::answer::plain::json_page;
use crate::api::run::Api;
use backend::api_error::ApiError;
use telemetry::ingest_stats::{Reason, TenantIngest};

impl Api {
    pub(crate) fn ingest_status(&self, headers: &HeaderMap) -> Result<EncodedAnswer, ApiError> {
        let tenants = self.tenancy.of_read(headers)?;
        let stats = self.metrics.ingest_stats.of(&tenants);
        let listen = &self.settings.listen;
        let optional = self.settings.optional_ports().into_iter();
        let optional = optional.filter_map(|(port, address)| Some((port.transport()?, address)));
        let otlp = [("otlp_grpc", listen.otlp_grpc), ("otlp_http", listen.otlp_http)];
        let receivers = otlp.into_iter().chain(optional).map(|(transport, address)| {
            let spans = stats.spans.get(transport).copied().unwrap_or(0);
            json!({"transport": transport, "address": address.to_string(), "spans": spans})
        });
        // Notices are about the node and may name buckets and other tenants; administrators find them at `/status`.
        let notices = (!self.tenancy.is_multitenant()).then(|| self.notices.lines());
        let mut page = json!({
            "node": self.settings.cluster.name.as_deref().unwrap_or(&self.settings.node.cluster),
            "version": telemetry::VERSION,
            "ready": self.readiness.is_ready(),
            "now_unix_ms": self.clock.unix_nanos() / 1_000_000,
            "receivers": Vec::from_iter(receivers),
            "received": {
                "requests": stats.requests,
                "spans": stats.spans.values().sum::<u64>(),
                "bytes": stats.bytes,
                "last_unix_ms": stats.last_unix_ms,
            },
            "refused": refused(&stats),
            "notices": notices.as_ref().map(|notices| notices.lines().collect::<Vec<_>>()),
        });
        if let Some(until) = tenants
            .iter()
            .filter_map(|tenant| self.querier.thinned_until(tenant))
            .max()
        {
            page["thinnedBeforeMs"] = json!(until / 1_000_000);
        }
        let samplings = tenants
            .iter()
            .filter_map(|tenant| self.context.sampler.sampling_of(tenant));
        let percent = samplings.map(|sampling| sampling.percent).reduce(f64::min);
        if percent.is_some() || stats.sampled_out_spans > 0 {
            page["sampling"] =
                json!({"percent": percent.unwrap_or(100.0), "sampled_out_spans": stats.sampled_out_spans});
        }
        Ok(json_page(&page))
    }
}

/// The refusals, most recent first.
fn refused(stats: &TenantIngest) -> Vec<Value> {
    let mut refused: Vec<_> = stats.refused.iter().collect();
    refused.sort_by_key(|(_, refused)| std::cmp::Reverse(refused.last_unix_ms));
    let encoded = refused.into_iter().map(|(reason, refused)| {
        let (unit, reason) = match reason {
            Reason::Spans(reason) => ("spans", reason),
            Reason::Requests(reason) => ("requests", reason),
        };
        json!({
            "reason": reason,
            "unit": unit,
            "count": refused.count,
            "last_unix_ms": refused.last_unix_ms,
            "message": refused.message,
        })
    });
    encoded.collect()
}
