//! Parameters of `/api/incidents`.

use incidents::Selection;

use super::compare::refuse_unknown;
use super::time::instant;
use super::{Params, refuse};
use backend::api_error::ApiError;

const SECOND: u64 = 1_000_000_000;
const KNOWN: [&str; 8] = ["id", "env", "service", "namespace", "pending", "since", "start", "end"];

/// Records are few, so the range has no limit.
pub(crate) fn parse_incidents(params: &Params, now_unix_nanos: u64) -> Result<Selection, ApiError> {
    refuse_unknown(params, &KNOWN)?;
    let end = instant(params, "end")?.unwrap_or(now_unix_nanos);
    let since = params.duration_nanos("since")?.unwrap_or(end);
    let start = instant(params, "start")?.unwrap_or(end.saturating_sub(since));
    let with_pending = match params.get("pending") {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return Err(refuse("invalid pending: true or false is expected")),
    };
    let service = params.get_even_if_empty("service").map(str::to_owned);
    let namespace = params.get_even_if_empty("namespace").map(str::to_owned);
    if namespace.is_some() && service.is_none() {
        return Err(refuse("invalid namespace: it needs a service"));
    }
    Ok(Selection {
        id: params.get("id").map(str::to_owned),
        start: start / SECOND,
        end: end / SECOND,
        environment: params.environment().map(str::to_owned),
        service,
        namespace,
        with_pending,
    })
}
