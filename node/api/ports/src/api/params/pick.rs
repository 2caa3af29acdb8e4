//! Parameters that filter the spans of a trace: `q`, and the levels kept around its matches.

use query::{Levels, SpanPick};

use super::metrics::flag;
use super::{Params, Rules, for_stored_values, invalid_query, refuse};
use backend::api_error::ApiError;

/// Parses `q`, `keep_hierarchy`, `match_depth` and `ancestor_depth`; each is validated even where it has no effect.
pub(crate) fn parse_pick(params: &Params, rules: &Rules<'_>) -> Result<Option<SpanPick>, ApiError> {
    let keeps_hierarchy = flag(params, "keep_hierarchy")?.unwrap_or(false);
    let below = levels(params, "match_depth")?.unwrap_or(Levels::UpTo(0));
    let above = levels(params, "ancestor_depth")?.unwrap_or(Levels::All);
    let above = if keeps_hierarchy { above } else { Levels::UpTo(0) };
    let query = params.get("q").map(str::trim).unwrap_or_default();
    if query.is_empty() {
        return Ok(None);
    }
    let query = query::parse(&for_stored_values(query, rules)?).map_err(invalid_query)?;
    let pick = SpanPick::new(&query, above, below).map_err(|error| refuse(error.to_string()))?;
    Ok(Some(pick))
}

/// A number of levels; -1 for all.
fn levels(params: &Params, name: &'static str) -> Result<Option<Levels>, ApiError> {
    Ok(match params.number::<i32>(name)? {
        None => None,
        Some(-1) => Some(Levels::All),
        Some(count) => match u32::try_from(count) {
            Ok(count) => Some(Levels::UpTo(count)),
            Err(_) => return Err(refuse(format!("invalid {name}: must be -1 or more"))),
        },
    })
}

/// Parses `classify`, which needs the whole trace.
pub(crate) fn parse_classify(params: &Params) -> Result<bool, ApiError> {
    let classifies = flag(params, "classify")?.unwrap_or(false);
    if classifies && params.get("q").is_some() {
        return Err(refuse("invalid classify: it cannot be combined with q"));
    }
    Ok(classifies)
}
