//! A client of Jaeger's HTTP API v3. A search returns one OTLP/JSON document for all traces, which is split by trace
//! id.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use model::otlp;
use model::proto::{Fields, Malformed, write_bytes};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::endpoint::{Endpoint, not_found};
use crate::import::TRACE_BYTES_MAX;
use crate::window::{Window, timestamp};

/// Field numbers from `TracesData` down to a span: `resource_spans`, `scope_spans`, `spans`.
const SPAN_PATH: [u32; 3] = [1, 2, 2];

pub(super) async fn services(api: &Endpoint) -> Result<Vec<String>> {
    #[derive(Deserialize)]
    struct Response {
        #[serde(default)]
        services: Vec<String>,
    }
    Ok(api.json::<Response>("/api/v3/services", &[]).await?.services)
}

/// One `TracesData` per trace, and an error for each resource or trace that cannot be imported.
pub(super) async fn search(api: &Endpoint, service: &str, window: Window, limit: u32) -> Result<Vec<Result<Vec<u8>>>> {
    #[derive(Deserialize)]
    struct Response {
        result: Resources,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Resources {
        resource_spans: Vec<Box<RawValue>>,
    }
    let query = [
        ("query.serviceName", service.to_owned()),
        // Backends differ in whether the bounds belong to the window.
        (
            "query.startTimeMin",
            timestamp(window.start.saturating_sub(1_000)).to_string(),
        ),
        ("query.startTimeMax", timestamp(window.end).to_string()),
        ("query.searchDepth", limit.to_string()),
        ("query.rawTraces", "true".to_owned()),
    ];
    let response: Response = match api.json("/api/v3/traces", &query).await {
        // Any other 404, such as a proxy's or that of a wrong URL, does not mean that the window is empty.
        Err(error) if not_found(&error).is_some_and(|text| text.contains("No traces found")) => return Ok(Vec::new()),
        response => response?,
    };
    let (mut traces, mut results) = (BTreeMap::<Vec<u8>, Vec<u8>>::new(), Vec::new());
    for resource in response.result.resource_spans {
        match wire::json::export_request(format!(r#"{{"resourceSpans":[{resource}]}}"#).as_bytes()) {
            Ok(message) => {
                for (id, part) in split_by_trace(&message, &SPAN_PATH)? {
                    traces.entry(id.to_vec()).or_default().extend(part);
                }
            }
            Err(error) => results.push(Err(error.into())),
        }
    }
    results.extend(traces.into_values().map(|trace| {
        ensure!(trace.len() <= TRACE_BYTES_MAX, "larger than {TRACE_BYTES_MAX} bytes");
        Ok(trace)
    }));
    Ok(results)
}

/// For each trace id, a copy of `message` with only that trace's spans. `path` leads from the message to its spans.
fn split_by_trace<'a>(message: &'a [u8], path: &[u32]) -> Result<BTreeMap<&'a [u8], Vec<u8>>, Malformed> {
    let Some((&number, rest)) = path.split_first() else {
        let span = otlp::read_span(message, |_| Ok::<_, Malformed>(()))?;
        return Ok([(span.trace_id, message.to_vec())].into());
    };
    let (mut fields, mut shared, mut parts) = (Fields::new(message), Vec::new(), BTreeMap::<_, Vec<u8>>::new());
    while let Some(field) = fields.next_field()? {
        if field.number == number {
            for (id, part) in split_by_trace(field.bytes()?, rest)? {
                write_bytes(parts.entry(id).or_default(), number, &part);
            }
        } else {
            shared.extend_from_slice(field.raw);
        }
    }
    for part in parts.values_mut() {
        *part = [shared.as_slice(), part.as_slice()].concat();
    }
    Ok(parts)
}
