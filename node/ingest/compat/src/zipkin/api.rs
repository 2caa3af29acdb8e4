//! Zipkin's query API, as Lens and Grafana's Zipkin data source call it.
//!
//! Zipkin stores names in lower case and Vivace as sent, so names are listed in lower case and matched in any case.

use std::collections::BTreeSet;

use model::Scope;
use query::field::Field;
use serde_json::json;

use super::encode::to_json;
use crate::plan::{FoundTraces, MICROSECOND, Plan, Request, Search, Selection, invalid, no_route, parse_ids, to_bytes};
use crate::stored::{PEER_SERVICE, trace_id_text};
use crate::traceql::{self, all, any, string};
use crate::{Error, Result, dependencies};

/// The scopes whose attributes are a span's tags.
const TAG_SCOPES: [Scope; 3] = [Scope::Span, Scope::Resource, Scope::Instrumentation];
const LIMIT: u32 = 10;
/// Maximum terms of an `annotationQuery`. Each term repeats the service's pattern, and a query may have 16 patterns.
const TERMS_MAX: usize = 10;
/// A longer name is matched by its beginning, so that its patterns fit the limits of a query.
const NAME_CHARS_MAX: usize = 1_000;

/// Plans a GET. `lookback_nanos` applies to a request without a time range.
pub fn plan(request: &Request, lookback_nanos: u64, autocomplete_keys: &[String]) -> Result<Plan> {
    let of_service = |fields: &[Field]| -> Result<Plan> {
        let filter = all([any_case(&traceql::service(), request.required("serviceName")?)]);
        Ok(Plan::values(
            fields.iter().map(|field| (field.clone(), filter.clone())).collect(),
            names,
        ))
    };
    let list = |found: FoundTraces| Ok(found.json("[", "]"));
    Ok(match request.segments()[..] {
        ["config.json"] => Plan::Ready(to_bytes(&json!({
            "environment": "",
            "queryLimit": LIMIT,
            "defaultLookback": 900_000,
            "searchEnabled": true,
            "dependency": {"enabled": true, "lowErrorRate": 0.5, "highErrorRate": 0.75},
        }))),
        ["api", "v2", "services"] => Plan::values(vec![(traceql::service(), all([]))], names),
        ["api", "v2", "spans"] => of_service(&[traceql::span_name()])?,
        ["api", "v2", "remoteServices"] => of_service(&peer_fields())?,
        ["api", "v2", "traces"] => Plan::traces(Selection::Search(search(request, lookback_nanos)?), to_json, list),
        ["api", "v2", "trace", id] => Plan::traces(Selection::Ids(parse_ids([id])?), to_json, |found| {
            let id = found.absent.first().copied().unwrap_or_default();
            Ok(found
                .or_not_found(&format!("{} not found", trace_id_text(&id.0)))?
                .json("", ""))
        }),
        ["api", "v2", "traceMany"] => {
            let ids = parse_ids(request.required("traceIds")?.split(','))?;
            if ids.len() < 2 {
                return Err(Error::malformed("use /api/v2/trace/{traceId} for a single trace"));
            }
            Plan::traces(Selection::Ids(ids), to_json, list)
        }
        ["api", "v2", "dependencies"] => dependencies::zipkin(request.lookback(lookback_nanos)?),
        ["api", "v2", "autocompleteKeys"] => Plan::Ready(to_bytes(&json!(autocomplete_keys))),
        ["api", "v2", "autocompleteValues"] => {
            let key = request.required("key")?;
            let named = autocomplete_keys.iter().find(|named| *named == key);
            let lookups = named.map(|key| (Field::attribute(None, key), all([])));
            Plan::values(Vec::from_iter(lookups), |values| {
                to_bytes(&json!(BTreeSet::from_iter(values)))
            })
        }
        _ => return Err(no_route()),
    })
}

fn names(values: Vec<String>) -> Vec<u8> {
    to_bytes(&json!(BTreeSet::from_iter(
        values.iter().map(|name| name.to_lowercase())
    )))
}

fn peer_fields() -> [Field; 2] {
    PEER_SERVICE.map(|key| Field::attribute(Some(Scope::Span), key))
}

fn any_case(field: &Field, name: &str) -> String {
    let start = String::from_iter(name.chars().take(NAME_CHARS_MAX));
    let rest = if start.len() < name.len() { ".*" } else { "" };
    // `İ` is the one letter whose lower case is two characters, which a pattern does not fold. A cut may fall between them.
    let whole_letters = start.strip_suffix('i').filter(|_| !rest.is_empty()).unwrap_or(&start);
    let letters = query::regex_literal(whole_letters).replace("i\u{307}", "(?:i\u{307}|İ)");
    format!("{field} =~ {}", string(&format!("(?i:{letters}){rest}")))
}

/// Each criterion may be met by a different span of the service.
fn search(request: &Request, lookback_nanos: u64) -> Result<Search> {
    let name = |parameter| request.get(parameter).filter(|name| !name.eq_ignore_ascii_case("all"));
    let mut criteria = Vec::new();
    criteria.extend(name("spanName").map(|name| any_case(&traceql::span_name(), name)));
    criteria.extend(name("remoteServiceName").map(|name| any(peer_fields().map(|field| any_case(&field, name)))));
    let terms = request.get("annotationQuery").unwrap_or_default().split(" and ");
    traceql::check_tag_count(terms.clone().count(), TERMS_MAX)?;
    criteria.extend(terms.map(str::trim).filter(|term| !term.is_empty()).map(annotation));
    match (
        request.nanos("minDuration", MICROSECOND)?,
        request.nanos("maxDuration", MICROSECOND)?,
    ) {
        (None, None) => {}
        (None, Some(_)) => return Err(Error::malformed("maxDuration is only valid with minDuration")),
        (min, max) => criteria.push(traceql::durations(min, max)?.join(" && ")),
    }
    let service = name("serviceName").map(|name| traceql::shown_service(name, any_case(&traceql::service(), name)));
    let filters: Vec<_> = criteria
        .into_iter()
        .map(|criterion| all(service.clone().into_iter().chain([criterion])))
        .collect();
    Ok(Search {
        query: if filters.is_empty() {
            all(service)
        } else {
            filters.join(" && ")
        },
        window: request.lookback(lookback_nanos)?,
        limit: match request.parse("limit")? {
            Some(0) => return Err(invalid("limit")),
            limit => limit.unwrap_or(LIMIT),
        },
    })
}

/// `key=value` is a tag; a word alone is an annotation or a tag with any value.
fn annotation(term: &str) -> String {
    // An event with attributes is shown as `name|{json}|dropped`.
    if let Some((name, _)) = term.split_once("|{").filter(|(name, _)| !name.contains('=')) {
        return any([name, term].map(|name| format!("event:name = {}", string(name))));
    }
    let (key, value) = term.split_once('=').unwrap_or((term, ""));
    let (key, value) = (key.trim(), value.trim());
    let attributes = TAG_SCOPES.map(|scope| Field::attribute(Some(scope), key));
    let tag = traceql::tag(&TAG_SCOPES, key, value);
    match (key, value) {
        ("error", "true") => any(["status = error".to_owned(), tag]),
        (_, "") => {
            // The tag `error=false` is not shown.
            let other_than = if key == "error" { r#""false""# } else { "nil" };
            let field = match key {
                "error" => Some("status = error"),
                "otel.status_code" => Some("status = ok"),
                "otel.scope.name" => Some(r#"instrumentation:name != """#),
                "otel.scope.version" => Some(r#"instrumentation:version != """#),
                _ => None,
            };
            let tags = attributes
                .iter()
                .map(|attribute| format!("{attribute} != {other_than}"));
            any(tags
                .chain(field.map(str::to_owned))
                .chain([format!("event:name = {}", string(key))]))
        }
        ("error", message) => any([format!("(status = error && statusMessage = {})", string(message)), tag]),
        _ => tag,
    }
}
