//! Adds the classifier's verdicts and the critical path to the spans of one trace, as attributes.

use comparison::timings::{SpanTimes, span_times};
use counts::Role;
use model::otlp::edit::{Edit, edit_fields};
use model::otlp::{members, span_field};
use model::proto::{Malformed, write_bytes};
use model::value::key_value;
use model::{SpanTable, Value};
use query::budget::Budget;
use query::trace_reader::TraceReader;

use crate::chunk::{TableChunk, corrupt};

/// Field numbers. `ResourceSpans` and `ScopeSpans` both have an owner, and then their members.
const RESOURCE_SPANS: u32 = 1;
const OWNER: u32 = 1;
const MEMBERS: u32 = 2;

/// `trace` is OTLP's `TracesData`. A detail gets no `span:role`, and only a failed span gets `span:failure`.
/// `span:rules` names the rules that have decided, except for a plain step.
/// `span:selfTime` and `span:criticalPath` are those of [`SpanTimes`]; the latter lists the start and end of each part.
///
/// Errors: the trace is malformed; budget errors.
pub fn with_verdicts(trace: &[u8], budget: &Budget) -> query::Result<Vec<u8>> {
    let table = table_of(trace).map_err(|error| corrupt("trace", error))?;
    let chunk = TableChunk::new(&table);
    let reader = TraceReader::new(&chunk, budget);
    let classified = reader.classify(&Vec::from_iter(0..table.traces().len() as u32))?;
    let mut rows = (0..).zip(span_times(&chunk, &reader, &classified)?);
    let mut annotate = |span: &[u8]| {
        let (
            row,
            SpanTimes {
                self_nanos,
                critical_path,
            },
        ) = rows.next().unwrap_or_default();
        let verdict = classified.verdict(row);
        let rules = classified.classifier().rule_names(&verdict);
        let number = |nanos: u64| Value::Int(nanos.cast_signed());
        let attributes = [
            (
                "span:role",
                (verdict.role != Role::Detail).then(|| Value::String(verdict.role.word().to_owned())),
            ),
            (
                "span:failure",
                verdict.failure.map(|failure| Value::String(failure.to_string())),
            ),
            (
                "span:rules",
                (!rules.is_empty()).then(|| Value::String(rules.join(", "))),
            ),
            ("span:selfTime", self_nanos.map(number)),
            (
                "span:criticalPath",
                critical_path.map(|parts| {
                    Value::Array(
                        parts
                            .iter()
                            .flat_map(|part| [part.start, part.end])
                            .map(number)
                            .collect(),
                    )
                }),
            ),
        ];
        let mut span = span.to_vec();
        for (key, value) in attributes {
            if let Some(value) = value {
                write_bytes(&mut span, span_field::ATTRIBUTES, &key_value(key.as_bytes(), &value));
            }
        }
        span
    };
    replace_at(trace, &[RESOURCE_SPANS, MEMBERS, MEMBERS], &mut annotate).map_err(|error| corrupt("trace", error))
}

/// The rows are in the order of the message.
fn table_of(trace: &[u8]) -> Result<SpanTable, Malformed> {
    let mut table = SpanTable::new();
    for of_resource in members(trace, RESOURCE_SPANS) {
        let of_resource = of_resource?;
        let resource = table.intern_resource(members(of_resource, OWNER).next().transpose()?, b"");
        for of_scope in members(of_resource, MEMBERS) {
            let of_scope = of_scope?;
            let scope = table.intern_scope(members(of_scope, OWNER).next().transpose()?, b"");
            for span in members(of_scope, MEMBERS) {
                table.append(resource, scope, span?)?;
            }
        }
    }
    Ok(table)
}

/// Replaces the messages at a path of field numbers.
fn replace_at(message: &[u8], path: &[u32], replace: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<Vec<u8>, Malformed> {
    let Some((number, rest)) = path.split_first() else {
        return Ok(replace(message));
    };
    let edited = edit_fields(message, |field| match field.number == *number {
        true => replace_at(field.bytes()?, rest, replace).map(Edit::Replace),
        false => Ok(Edit::Keep),
    })?;
    Ok(edited.unwrap_or_else(|| message.to_vec()))
}
