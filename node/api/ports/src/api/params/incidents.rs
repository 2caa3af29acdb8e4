//! Parameters of `/api/incidents`.

use super::Params;
use super::compare::refuse_unknown;
use super::time::instant;
use backend::api_error::ApiError;

const SECOND: u64 = 1_000_000_000;

/// Instants are unix seconds.
pub(crate) struct IncidentFilter<'a> {
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) environment: Option<&'a str>,
}

/// Records are few, so the range has no limit.
pub(crate) fn parse_incidents(params: &Params, now_unix_nanos: u64) -> Result<IncidentFilter<'_>, ApiError> {
    refuse_unknown(params, &["id", "env", "since", "start", "end"])?;
    let end = instant(params, "end")?.unwrap_or(now_unix_nanos);
    let since = params.duration_nanos("since")?.unwrap_or(end);
    let start = instant(params, "start")?.unwrap_or(end.saturating_sub(since));
    Ok(IncidentFilter {
        start: start / SECOND,
        end: end / SECOND,
        environment: params.get("env"),
    })
}
