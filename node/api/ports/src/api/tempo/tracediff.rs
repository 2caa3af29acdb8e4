//! Trace diff: spans added, removed or changed between two traces, matched by service, name and kind rather than by id.
//!
//! ```text
//! Trace ─► spans in order of the tree ─┐
//!                                      ├─► pairs ─► changes ─► patch, summary
//! Trace ─► spans in order of the tree ─┘
//! ```
//! Pure. The output serializes as the JSON of Tempo's `trace-patch-v0` and `trace-summary-v0-native`. A span is matched
//! with the first unmatched span, in tree order, of the same service, name and kind, preferring a span whose parent
//! matches too.

mod flatten;
mod patch;
mod summary;

use serde::Serialize;
use wire::tempopb::Trace;

use backend::api_error::{ApiError, Kind};
use flatten::FlatTrace;
use patch::{Patch, compare};
use summary::Summary;

/// The largest patch that is included with a summary.
pub(crate) const PATCH_BYTES_MAX: usize = 64 << 10;

/// The requested format of the diff.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Patch,
    Summary,
    /// The summary, and the patch if it is small.
    Composed,
}

impl Format {
    pub(crate) fn from_word(word: &str) -> Option<Self> {
        Some(match word {
            "trace-patch-v0" => Self::Patch,
            "trace-summary-v0-native" => Self::Summary,
            "trace-summary-v0-composed" => Self::Composed,
            _ => return None,
        })
    }
}

/// A summary with its underlying patch.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Composed {
    version: &'static str,
    summary: Summary,
    #[serde(skip_serializing_if = "Option::is_none")]
    patch: Option<Patch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    patch_omitted: Option<Omitted>,
}

/// A patch that is left out rather than cut: a truncated list of changes would mislead.
#[derive(Debug, Serialize)]
struct Omitted {
    bytes: usize,
    reason: &'static str,
}

/// The document as JSON.
///
/// Errors: a trace is too deep, or its names are too long, for the number of its spans.
pub(crate) fn document(base: &Trace, compared: &Trace, format: Format) -> Result<Vec<u8>, ApiError> {
    let flatten = |trace, side| {
        flatten::flatten(trace, side).ok_or_else(|| {
            let limit = flatten::REPEATED_BYTES_MAX;
            let message =
                format!("the {side} trace cannot be compared: its spans' paths and names exceed {limit} bytes");
            ApiError::new(Kind::AnswerTooLarge, message)
        })
    };
    encode(&flatten(base, "base")?, &flatten(compared, "compare")?, format)
        .map_err(|error| ApiError::new(Kind::Internal, format!("cannot compare the traces: {error}")))
}

fn encode(base: &FlatTrace, compared: &FlatTrace, format: Format) -> serde_json::Result<Vec<u8>> {
    let patch = compare(base, compared);
    match format {
        Format::Patch => serde_json::to_vec(&patch),
        Format::Summary => serde_json::to_vec(&Summary::of(base, compared, &patch)),
        Format::Composed => {
            let bytes = serde_json::to_vec(&patch)?.len();
            let fits = bytes <= PATCH_BYTES_MAX;
            serde_json::to_vec(&Composed {
                version: "trace-summary-v0-composed",
                summary: Summary::of(base, compared, &patch),
                patch: fits.then_some(patch),
                patch_omitted: (!fits).then_some(Omitted {
                    bytes,
                    reason: "over_budget",
                }),
            })
        }
    }
}

/// A warning about the compared traces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Warning {
    pub(crate) code: &'static str,
    pub(crate) message: String,
}

#[cfg(test)]
mod tests;
