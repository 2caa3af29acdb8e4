//! The spans at which the errors of a request begin.
//!
//! An error is passed on by the spans above it, so only the lowest counts. There are two exceptions. A span inside a client
//! span, such as that of its connection, is a part of the call. And a caller that has given up never saw what its callee did
//! afterwards, so the error is that of the call.

use std::collections::BTreeSet;

use conventions::{ERROR_MESSAGE, ERROR_TYPE, STATUS, has_given_up, is_timeout, status_name};
use fingerprint::{masked_type, most_informative};
use model::Scope;
use model::llm::Step;
use query::Result;
use query::source::ColumnRef;
use query::trace_reader::{Groups, TreeNode};
use query::value::Static;

use super::columns::{columns, is_call, of_span};
use super::targets::Target;
use super::{Extraction, Grain};
use crate::facts::{Fact, NO_ADDRESS, Spans, first_text, text};
use crate::templates::{masked_message, statement, statement_columns};

/// The errors of some failed spans.
pub(super) struct Errors {
    groups: Groups,
    /// By group.
    errors: Vec<SpanError>,
}

struct SpanError {
    /// Type and message, without values.
    template: String,
    /// The same as they were written. Only in a scan for details.
    example: String,
    statement: String,
    is_timeout: bool,
    has_given_up: bool,
}

impl Errors {
    fn of(&self, row: u32) -> Option<&SpanError> {
        self.errors.get(self.groups.of_row[row as usize] as usize)
    }
}

impl SpanError {
    /// The columns are in the order of [`Extraction::describe_errors`].
    fn new(group: &[Static], has_details: bool) -> Self {
        let mut rest = &group[2..];
        let lengths = [1 + ERROR_MESSAGE.len(), STATUS.len(), ERROR_TYPE.len(), 1, 1];
        let [message, status, class, thrown, thrown_message] =
            lengths.map(|length| first_text(rest.split_off(..length.min(rest.len())).unwrap_or_default()));
        let or = |first: &str, second: &str| if first.is_empty() { second } else { first }.to_owned();
        // The conventions make the status the type of an error that is no exception.
        let is_status = class == status || (class.is_empty() && thrown.is_empty() && message.is_empty());
        // Envoy reports 0 if it got no response, and that is gRPC's OK.
        let tells_nothing = ["", "0", "200"].contains(&status.as_str());
        let class = match is_status && !tells_nothing {
            true => format!("status {}", status_name(&status)),
            false => masked_type(&or(&class, &thrown)),
        };
        let joined = |class: &str, message: &str| {
            let is_named = class
                .rsplit('.')
                .next()
                .is_some_and(|name| message.starts_with(&format!("{name}:")));
            match class.is_empty() || message.is_empty() || is_named {
                true => or(message, class),
                false => format!("{class}: {message}"),
            }
        };
        let template = joined(&class, &masked_message(&message));
        let example = has_details.then(|| {
            joined(
                &or(&thrown, &class),
                most_informative(&[&thrown_message, &message])
                    .lines()
                    .next()
                    .unwrap_or_default(),
            )
        });
        Self {
            is_timeout: is_timeout(&template),
            has_given_up: has_given_up(&template),
            example: example.unwrap_or_default(),
            statement: statement(rest),
            template,
        }
    }
}

impl Extraction<'_> {
    /// Describes the failed spans of all requests.
    pub(super) fn read_errors(&self) -> Result<Errors> {
        let rows = self.spans.iter().map(|span| span.row);
        let failed = BTreeSet::from_iter(rows.filter(|row| self.classified.verdict(*row).has_own_failure()));
        self.describe_errors(&Vec::from_iter(failed))
    }

    /// By request: the `Failed` fact, and an `Error` fact for each span where an error originated. `groups` are those of
    /// [`Extraction::group_by_target`].
    pub(super) fn errors(&mut self, errors: &Errors, groups: &Groups, grain: Grain) -> Result<Vec<Vec<u32>>> {
        let has_failed = |row: u32| self.classified.verdict(row).has_own_failure();
        let mut by_request = vec![Vec::new(); self.extents.len()];
        if errors.errors.is_empty() {
            return Ok(by_request);
        }
        let has_given_up = |row: u32| {
            grain == Grain::Service
                && is_call(self.kinds[row as usize])
                && errors.of(row).is_some_and(|error| error.has_given_up)
        };
        let steps = self.reader.steps()?;
        let mut is_abandoned = vec![false; self.kinds.len()];
        for spans in self.extents.iter().map(|extent| &self.spans[extent.clone()]) {
            for (span, parent) in spans
                .iter()
                .filter_map(|span| Some((span, spans.get(span.parent as usize)?)))
            {
                is_abandoned[span.row as usize] = is_abandoned[parent.row as usize] || has_given_up(parent.row);
            }
        }
        let mut facts = Vec::new();
        let mut has_error_below = vec![false; self.kinds.len()];
        let mut calls = Vec::new();
        // Callees follow their callers, so they are visited first.
        for (request, extent) in self.extents.iter().enumerate().rev() {
            let spans = &self.spans[extent.clone()];
            self.enclosing_calls(spans, grain, &mut calls);
            // The latest remote child and the latest failed part, each with the position of its call.
            let (mut callee, mut part) = (None, None);
            for (at, &TreeNode { row, parent }) in (0..spans.len() as u32).zip(spans).rev() {
                let is_callee = grain != Grain::Trace && self.is_remote(row, spans[0].row);
                // A rollout is judged by its own spans, so a callee's error begins at the call.
                if is_callee && grain == Grain::Rollout {
                    continue;
                }
                let (call, is_passed_on) = (calls[at as usize], has_error_below[row as usize]);
                let is_part = call != at && has_failed(spans[call as usize].row);
                let counts = errors.of(row).filter(|error| {
                    let is_seen =
                        !is_abandoned[row as usize] || (error.is_timeout && is_call(self.kinds[row as usize]));
                    is_seen && (!is_passed_on || has_given_up(row))
                });
                let of_this = |found: Option<(u32, u32)>| found.filter(|(call, _)| *call == at).map(|(_, row)| row);
                if is_callee {
                    callee = Some((parent, row));
                } else if is_part {
                    part = counts.map(|_| (call, row)).or(part);
                } else if let Some(error) = counts {
                    let of_part = of_this(part).and_then(|part| errors.of(part));
                    let error = of_part.filter(|_| error.template.is_empty()).unwrap_or(error);
                    let group = &groups.values[groups.of_row[row as usize] as usize];
                    let peer = match (grain, of_this(callee)) {
                        (Grain::Service, _) if !is_call(self.kinds[row as usize]) => String::new(),
                        (Grain::Service, Some(callee)) => self.pod(callee).1.service.clone(),
                        (Grain::Service, None) => Some(Target::of(group).address)
                            .filter(|address| !address.is_empty())
                            .unwrap_or(NO_ADDRESS.to_owned()),
                        (Grain::Rollout | Grain::Trace, _) => String::new(),
                    };
                    let name = text(&group[1]);
                    // In some dialects the spans of all tools have one name.
                    let with_tool = |error: &str| match steps.at(row) {
                        Some(Step::Tool(tool)) => {
                            format!("tool {tool}: {error}").trim_end_matches([':', ' ']).to_owned()
                        }
                        _ => error.to_owned(),
                    };
                    let service = if grain == Grain::Trace {
                        text(&group[0])
                    } else {
                        String::new()
                    };
                    let (spans, message) = (
                        Spans {
                            service,
                            name: name.clone(),
                            peer,
                        },
                        with_tool(&error.template),
                    );
                    facts.push((request, Fact::Error { spans, message }));
                    if !error.example.is_empty() {
                        let (statement, message) = (error.statement.clone(), with_tool(&error.example));
                        facts.push((
                            request,
                            Fact::Example {
                                statement,
                                name,
                                message,
                            },
                        ));
                    }
                }
                if let Some(parent) = spans.get(parent as usize) {
                    has_error_below[parent.row as usize] |= (has_failed(row) && !is_part) || is_passed_on;
                }
            }
            if has_failed(spans[0].row) {
                facts.push((request, Fact::Failed));
            }
        }
        for (request, fact) in facts {
            by_request[request].push(self.found.requests.facts.intern(&fact));
        }
        Ok(by_request)
    }

    fn describe_errors(&self, rows: &[u32]) -> Result<Errors> {
        let attributes = ERROR_MESSAGE.into_iter().chain(STATUS).chain(ERROR_TYPE).map(of_span);
        let mut described = columns([ColumnRef::StatusMessage].into_iter().chain(attributes));
        let mut groups = self.reader.group(&described, rows)?;
        // Events hold large stack traces, so they are read only if a span has no attribute for its error type.
        let types = described.len() - ERROR_TYPE.len();
        let is_named = |values: &Vec<Static>| !first_text(&values[types..]).is_empty();
        let is_named: Vec<bool> = groups.values.iter().map(is_named).collect();
        let has_details = self.details_of.is_some();
        if has_details || !rows.iter().all(|row| is_named[groups.of_row[*row as usize] as usize]) {
            let of_event = |key: &str| ColumnRef::Attribute(Scope::Event, key.into());
            described.push(of_event("exception.type"));
            if has_details {
                described.push(of_event("exception.message"));
                described.extend(statement_columns());
            }
            groups = self.reader.group(&described, rows)?;
        }
        let errors = groups.values.iter().map(|group| SpanError::new(group, has_details));
        Ok(Errors {
            errors: errors.collect(),
            groups,
        })
    }
}
