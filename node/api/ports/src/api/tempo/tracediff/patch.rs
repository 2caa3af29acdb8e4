//! The list of changes of a trace diff: `trace-patch-v0`.
//!
//! Durations vary between runs, so only a change of more than 20 % plus 1 ms is reported. Attributes that measure sizes
//! and token counts have a tolerance of 5 %. Every other difference is reported.

use std::collections::{BTreeSet, HashMap};

use serde::Serialize;
use serde_json::Value;

use super::Warning;
use super::flatten::{FlatSpan, FlatTrace, Identity, Shown, Side};

const DURATION_RELATIVE: f64 = 0.2;
const DURATION_NANOS: f64 = 1e6;
const SIZE_RELATIVE: f64 = 0.05;
/// Key suffixes of measurement attributes in OpenTelemetry's semantic conventions.
const SIZES: [&str; 9] = [
    ".body.size",
    ".size",
    "content_length",
    "content_length_uncompressed",
    "compressed_size",
    "_tokens",
    ".duration",
    "time_to_first_chunk",
    "time_to_first_token",
];

#[derive(Debug, Serialize)]
pub(crate) struct Patch {
    version: &'static str,
    base: Side,
    compare: Side,
    pub(super) stats: Stats,
    pub(super) modified: Vec<Modified>,
    pub(super) added: Vec<UnmatchedSpan>,
    pub(super) removed: Vec<UnmatchedSpan>,
    pub(super) warnings: Vec<Warning>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Stats {
    #[serde(rename = "spanCountA")]
    span_count_base: usize,
    #[serde(rename = "spanCountB")]
    span_count_compare: usize,
    pub(super) matched_spans: usize,
    pub(super) modified_spans: usize,
    pub(super) added_spans: usize,
    pub(super) removed_spans: usize,
    pub(super) field_changes: usize,
    pub(super) attribute_changes: usize,
    event_changes: usize,
    truncated: bool,
}

/// A span that is in both traces and differs.
#[derive(Debug, Serialize)]
pub(super) struct Modified {
    pub(super) span: Place,
    changes: Vec<Change>,
}

/// A span's position in the tree, and its identity.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Place {
    path: Vec<usize>,
    pub(super) service: String,
    name: String,
    kind: &'static str,
}

#[derive(Debug, Serialize)]
struct Change {
    op: &'static str,
    target: Target,
    before: Shown,
    after: Shown,
}

#[derive(Debug, Default, Serialize)]
struct Target {
    r#type: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    scope: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    key: String,
}

/// A span that is in only one of the traces.
#[derive(Debug, Serialize)]
pub(super) struct UnmatchedSpan {
    target: UnmatchedTarget,
    pub(super) span: Snapshot,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct UnmatchedTarget {
    r#type: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    path: Vec<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parent_path: Vec<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<usize>,
}

#[derive(Debug, Serialize)]
pub(super) struct Snapshot {
    #[serde(flatten)]
    pub(super) place: Place,
    duration_nanos: i64,
    pub(super) status: &'static str,
}

impl Modified {
    /// 1 if the span's status changed to an error, -1 if it changed from an error, otherwise 0.
    pub(super) fn error_change(&self) -> i32 {
        let status = self.changes.iter().find(|change| change.target.name == "status");
        let is_error = |shown: &Shown| matches!(shown, Shown::Scalar(word) if word == "error");
        match status.map(|change| (is_error(&change.before), is_error(&change.after))) {
            Some((false, true)) => 1,
            Some((true, false)) => -1,
            _ => 0,
        }
    }
}

impl FlatSpan {
    fn place(&self) -> Place {
        let Identity { service, name, kind } = self.identity.clone();
        Place {
            path: self.path.clone(),
            service,
            name,
            kind,
        }
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot {
            place: self.place(),
            duration_nanos: self.duration_nanos.unwrap_or(0),
            status: self.status,
        }
    }
}

/// The patch that turns `base` into `compared`.
pub(super) fn compare(base: &FlatTrace, compared: &FlatTrace) -> Patch {
    let partners = pair_up(base, compared);
    let mut is_matched = vec![false; base.spans.len()];
    let mut patch = Patch {
        version: "trace-patch-v0",
        base: base.side(),
        compare: compared.side(),
        stats: Stats {
            span_count_base: base.spans.len(),
            span_count_compare: compared.spans.len(),
            ..Stats::default()
        },
        modified: Vec::new(),
        added: Vec::new(),
        removed: Vec::new(),
        warnings: Vec::new(),
    };
    for (span, partner) in compared.spans.iter().zip(partners) {
        let Some(partner) = partner else {
            patch.added.push(added(span));
            continue;
        };
        is_matched[partner] = true;
        let before = &base.spans[partner];
        let (fields, attributes) = (field_changes(before, span), attribute_changes(before, span));
        patch.stats.matched_spans += 1;
        patch.stats.field_changes += fields.len();
        patch.stats.attribute_changes += attributes.len();
        if !fields.is_empty() || !attributes.is_empty() {
            patch.modified.push(Modified {
                span: span.place(),
                changes: fields.into_iter().chain(attributes).collect(),
            });
        }
    }
    let unmatched = base.spans.iter().zip(is_matched).filter(|(_, is_matched)| !is_matched);
    patch.removed = unmatched
        .map(|(span, _)| UnmatchedSpan {
            target: UnmatchedTarget {
                r#type: "span",
                path: span.path.clone(),
                parent_path: Vec::new(),
                index: None,
            },
            span: span.snapshot(),
        })
        .collect();
    patch.stats.modified_spans = patch.modified.len();
    patch.stats.added_spans = patch.added.len();
    patch.stats.removed_spans = patch.removed.len();
    for warning in base.warnings.iter().chain(&compared.warnings) {
        if !patch.warnings.contains(warning) {
            patch.warnings.push(warning.clone());
        }
    }
    patch
}

/// For each span of `compared`, the index of its match in `base`.
fn pair_up(base: &FlatTrace, compared: &FlatTrace) -> Vec<Option<usize>> {
    // A span is listed under its identity alone, and with its parent's. Each list is a stack, with its first span on top.
    let mut candidates: HashMap<(&Identity, Option<&Identity>), Vec<usize>> = HashMap::new();
    for (at, span) in base.spans.iter().enumerate().rev() {
        for parent in span.parent.iter().map(Some).chain([None]) {
            candidates.entry((&span.identity, parent)).or_default().push(at);
        }
    }
    let mut is_matched = vec![false; base.spans.len()];
    let mut take = |key| {
        let listed = candidates.get_mut(&key)?;
        std::iter::from_fn(|| listed.pop()).find(|at| !std::mem::replace(&mut is_matched[*at], true))
    };
    let spans = compared.spans.iter();
    spans
        .map(|span| take((&span.identity, span.parent.as_ref())).or_else(|| take((&span.identity, None))))
        .collect()
}

fn added(span: &FlatSpan) -> UnmatchedSpan {
    let mut parent_path = span.path.clone();
    let index = parent_path.pop();
    UnmatchedSpan {
        target: UnmatchedTarget {
            r#type: "span",
            path: Vec::new(),
            parent_path,
            index,
        },
        span: span.snapshot(),
    }
}

fn field_changes(before: &FlatSpan, after: &FlatSpan) -> Vec<Change> {
    let field = |name, before, after| Change {
        op: "modify",
        target: Target {
            r#type: "field",
            name,
            ..Target::default()
        },
        before: Shown::Scalar(before),
        after: Shown::Scalar(after),
    };
    let mut changes = Vec::new();
    let differs = match (before.duration_nanos, after.duration_nanos) {
        (Some(a), Some(b)) => !is_close(a as f64, b as f64, DURATION_RELATIVE, DURATION_NANOS),
        (a, b) => a != b,
    };
    if differs {
        let (before, after) = (before.duration_nanos.into(), after.duration_nanos.into());
        changes.push(field("duration_nanos", before, after));
    }
    if before.status != after.status {
        changes.push(field("status", before.status.into(), after.status.into()));
    }
    changes
}

fn attribute_changes(before: &FlatSpan, after: &FlatSpan) -> Vec<Change> {
    let keys: BTreeSet<&String> = before.attributes.keys().chain(after.attributes.keys()).collect();
    keys.into_iter()
        .filter_map(|key| {
            let (old, new) = (before.attributes.get(key), after.attributes.get(key));
            let op = match (old, new) {
                (None, Some(_)) => "add",
                (Some(_), None) => "remove",
                (Some(old), Some(new)) if differs(key, old, new) => "modify",
                _ => return None,
            };
            Some(Change {
                op,
                target: Target {
                    r#type: "attribute",
                    scope: "span",
                    key: key.clone(),
                    ..Target::default()
                },
                before: old.cloned().unwrap_or(Shown::Scalar(Value::Null)),
                after: new.cloned().unwrap_or(Shown::Scalar(Value::Null)),
            })
        })
        .collect()
}

fn differs(key: &str, old: &Shown, new: &Shown) -> bool {
    match (old, new) {
        (Shown::Scalar(old), Shown::Scalar(new)) => scalar_differs(key, old, new),
        (Shown::Nested(old), Shown::Nested(new)) => old.get() != new.get(),
        _ => true,
    }
}

fn scalar_differs(key: &str, old: &Value, new: &Value) -> bool {
    match (old.as_f64(), new.as_f64()) {
        (Some(a), Some(b)) if SIZES.iter().any(|end| key.ends_with(end)) => !is_close(a, b, SIZE_RELATIVE, 0.0),
        // An integer equals a float of the same value.
        (Some(a), Some(b)) if old.is_f64() || new.is_f64() => a != b,
        _ => old != new,
    }
}

fn is_close(a: f64, b: f64, relative: f64, absolute: f64) -> bool {
    (a - b).abs() <= absolute + relative * a.abs().max(b.abs())
}
