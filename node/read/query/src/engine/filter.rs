//! Vectorized filtering: selects the rows of a chunk that match a predicate.
//!
//! A matcher tests each dictionary value once and then only compares ids; values without a dictionary are tested in
//! place. All other predicates are evaluated row by row, and only for rows that are still candidates.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use model::column::{self, ColumnView, DictView, Rows, Values, slice_at};
use model::{SpanId, Value};

use super::any_value;
use super::bound::links_unresolved;
use super::context::Context;
use super::parents::Parents;
use super::physical::{LogicalType, plain_value, raw_value};
use super::read::{Group, Reader, Runner, intrinsic_column, intrinsic_repeats};
use crate::budget::BATCH;
use crate::elements::Choices;
use crate::error::{Error, Result};
use crate::field::source::{Computed, TreeValue};
use crate::field::{Field, Intrinsic, Name, scope_repeats};
use crate::interrupt::interruptible;
use crate::matcher::Matcher;
use crate::predicate::Predicate;
use crate::rowset::RowSet;
use crate::source::{Chunk, ColumnRef, ColumnValues};
use crate::value::{CompareOp, Static};

/// The rows of `within` that satisfy `predicate`.
pub fn filter(ctx: &Context<'_>, predicate: &Predicate, within: &RowSet) -> Result<RowSet> {
    if within.is_empty() {
        return Ok(within.clone());
    }
    interruptible(ctx.budget, || matching_rows(ctx, predicate, within))
}

fn matching_rows(ctx: &Context<'_>, predicate: &Predicate, within: &RowSet) -> Result<RowSet> {
    let mut found = match predicate {
        Predicate::All => within.clone(),
        Predicate::Nothing => return Ok(RowSet::empty(ctx.rows)),
        Predicate::And(parts) => {
            let mut left = within.clone();
            // Evaluate the columnar predicates first: they are cheap and leave few rows for the rest.
            let mut ordered: Vec<&Predicate> = parts.iter().collect();
            ordered.sort_by_key(|part| cost(part));
            for part in ordered {
                left = filter(ctx, part, &left)?;
                if left.is_empty() {
                    break;
                }
            }
            return Ok(left);
        }
        Predicate::Or(parts) => {
            let mut found = RowSet::empty(ctx.rows);
            let mut rest = within.clone();
            for part in parts {
                let more = filter(ctx, part, &rest)?;
                rest.remove_all(&more);
                found.add_all(&more);
            }
            return Ok(found);
        }
        Predicate::Not(inner) => {
            let mut rest = within.clone();
            rest.remove_all(&filter(ctx, inner, within)?);
            return Ok(rest);
        }
        Predicate::HasNoParentId => ctx.without_parent_ids()?,
        Predicate::IsRoot => ctx.roots()?.clone(),
        Predicate::Linked(_, spans) => ctx.rows_among(spans.as_ref().ok_or_else(links_unresolved)?, within)?,
        Predicate::Match(
            Field {
                name: Name::Any(scope), ..
            },
            matcher,
        ) => any_value::rows(ctx, *scope, matcher, within)?,
        Predicate::Match(_, matcher) if predicate.needs_failure() => failed_rows(ctx, matcher, within)?,
        Predicate::Match(field, matcher) => match_field(ctx, field, matcher, within)?,
        Predicate::Exists(field) => rows_with_value(ctx, field, within)?,
        Predicate::SameElement(same) => super::elements::rows(ctx, same, within)?,
        Predicate::PerSpan(program) => Runner::new(ctx, program, &Choices::default())?.true_rows(ctx, within)?,
    };
    ctx.budget.spend_spans(ctx.rows)?;
    found.intersect_with(within);
    Ok(found)
}

/// The rows in which the field has a value; exact for those of `within`.
fn rows_with_value(ctx: &Context<'_>, field: &Field, within: &RowSet) -> Result<RowSet> {
    if field.of_parent {
        let parents = Parents::of(ctx, within)?;
        return Ok(parents.children_of(&rows_with_value(ctx, &field.own(), &parents.rows)?));
    }
    match Reader::new(ctx, field, within.few(FEW_ROWS).as_deref())? {
        Reader::Columns {
            groups,
            missing: Static::Nil,
        } => {
            let mut present = RowSet::empty(ctx.rows);
            for group in &groups {
                present.add_all(&present_rows(ctx.rows, group));
            }
            Ok(present)
        }
        Reader::Computed(Computed::InTree(TreeValue::Parent)) => {
            per_row(ctx, within, |row| Ok(ctx.parent_row(row)?.is_some()))
        }
        Reader::Cost(mut costs) => {
            costs.expects_unpriced = true;
            per_row(ctx, &ctx.step_rows(within)?, |row| {
                Ok(costs.read(ctx, row)? != Static::Nil)
            })
        }
        reader => per_row(ctx, within, |row| Ok(reader.read(ctx, row)?.value != Static::Nil)),
    }
}

/// False only if the chunk's metadata shows that the matcher accepts no value of a column of text or attribute values.
pub(crate) fn may_satisfy(chunk: &dyn Chunk, column: &ColumnRef, matcher: &Matcher) -> bool {
    let is_costly = |text_bytes: usize| matcher.steps_per_byte().saturating_mul(text_bytes) > PRUNING_STEPS_MAX;
    chunk.may_satisfy(column, &|distinct| match distinct {
        ColumnValues::Values(values) if matcher.steps_per_byte() > 0 && is_costly(text_bytes(&values)) => true,
        ColumnValues::Values(DictView::Bytes { offsets, bytes }) => {
            (0..offsets.len().saturating_sub(1)).any(|id| matcher.accepts_bytes(slice_at(offsets, bytes, id)))
        }
        ColumnValues::Values(DictView::Values(values)) => values.iter().flatten().any(|value| match value {
            Value::String(text) => matcher.accepts_str(text),
            value => !matches!(
                verdict(matcher, &plain_value(value), true),
                ValueMatch::Absent | ValueMatch::No
            ),
        }),
        ColumnValues::Ranges(ranges) => ranges
            .iter()
            .any(|(first, last)| matcher.accepts_range(*first, *last) != column::FilterOutcome::No),
    })
}

/// Pruning cannot be interrupted, so a pattern that might take more steps is left to the scan.
const PRUNING_STEPS_MAX: usize = 64 * crate::interrupt::STEPS_PER_CHECK;

fn text_bytes(values: &DictView<'_>) -> usize {
    fn of(value: &Value) -> usize {
        match value {
            Value::String(text) => text.len(),
            Value::Bytes(bytes) => 2 * bytes.len(),
            Value::Array(items) => items.iter().map(of).sum(),
            Value::KvList(pairs) => pairs.iter().map(|(key, value)| key.len() + of(value)).sum(),
            Value::Empty | Value::Bool(_) | Value::Int(_) | Value::Double(_) => size_of::<i64>(),
        }
    }
    match values {
        DictView::Bytes { offsets, .. } => offsets
            .last()
            .zip(offsets.first())
            .map_or(0, |(end, start)| end - start) as usize,
        DictView::Values(values) => values.iter().flatten().map(of).sum(),
    }
}

/// The evaluation order: most expensive last.
fn cost(predicate: &Predicate) -> u8 {
    match predicate {
        Predicate::All | Predicate::Nothing => 0,
        // Last, so that no model is reported as lacking a price whose calls another condition rules out.
        Predicate::Match(field, _) if *field == Field::intrinsic(Intrinsic::LlmCost) => 7,
        Predicate::Match(field, _) if field.needs_whole_trace() => 5,
        Predicate::Match(field, matcher) => match (&field.name, matcher) {
            (Name::Any(_), _) => 4,
            (_, Matcher::Regex(_) | Matcher::NotRegex(_)) => 3,
            (Name::Attribute(Some(_), _), _) => 1,
            _ => 2,
        },
        // After `span:failed`, which classifies only the traces with errors.
        Predicate::Exists(field) if is_classified(field) || is_templated(field) => 6,
        Predicate::HasNoParentId | Predicate::IsRoot | Predicate::Exists(_) | Predicate::Linked(..) => 2,
        Predicate::Not(inner) => cost(inner),
        Predicate::And(parts) | Predicate::Or(parts) => parts.iter().map(cost).max().unwrap_or(0),
        Predicate::PerSpan(_) | Predicate::SameElement(_) => 6,
    }
}

pub(super) fn is_classified(field: &Field) -> bool {
    matches!(field.name, Name::Intrinsic(which, _) if which.is_classified())
}

fn is_templated(field: &Field) -> bool {
    matches!(field.name, Name::Intrinsic(which, _) if which.is_templated())
}

pub(super) fn per_row(ctx: &Context<'_>, within: &RowSet, mut keep: impl FnMut(u32) -> Result<bool>) -> Result<RowSet> {
    let mut found = RowSet::empty(ctx.rows);
    for (i, row) in within.iter().enumerate() {
        if i % BATCH == 0 {
            ctx.budget.check()?;
        }
        if keep(row)? {
            found.insert(row);
        }
    }
    Ok(found)
}

/// Classifies only the traces with a sign of a failure.
fn failed_rows(ctx: &Context<'_>, matcher: &Matcher, within: &RowSet) -> Result<RowSet> {
    let mut candidates = ctx.rows_of_traces(&ctx.traces_with_failure_signs()?)?;
    candidates.intersect_with(within);
    if !candidates.is_empty() {
        candidates.intersect_with(&match_field(
            ctx,
            &Field::intrinsic(Intrinsic::Failed),
            matcher,
            &candidates,
        )?);
    }
    Ok(candidates)
}

pub(super) fn match_field(ctx: &Context<'_>, field: &Field, matcher: &Matcher, within: &RowSet) -> Result<RowSet> {
    if field.of_parent {
        let parents = Parents::of(ctx, within)?;
        return Ok(parents.children_of(&match_field(ctx, &field.own(), matcher, &parents.rows)?));
    }
    // A verdict costs far more than a stored value.
    let few = || within.few(if is_classified(field) { 4 } else { FEW_ROWS });
    // A pattern costs less on the values of a few rows than on all distinct values, which may be thousands of statements.
    let is_pattern = matches!(matcher, Matcher::Regex(_) | Matcher::NotRegex(_));
    if is_pattern && let Some(rows) = few() {
        return match_stored_values(ctx, field, matcher, within, Some(&rows));
    }
    match match_distinct_values(ctx, field, matcher, within)? {
        Some(found) => Ok(found),
        None => match_stored_values(ctx, field, matcher, within, few().as_deref()),
    }
}

/// Evaluates the matcher on the distinct values, if storage can classify its rows by them.
fn match_distinct_values(
    ctx: &Context<'_>,
    field: &Field,
    matcher: &Matcher,
    within: &RowSet,
) -> Result<Option<RowSet>> {
    let (column, logical_type, missing) = match &field.name {
        Name::Attribute(Some(scope), key) if !scope_repeats(*scope) => {
            let column = ColumnRef::Attribute(*scope, Arc::clone(key));
            (column, LogicalType::Plain, Static::Nil)
        }
        Name::Intrinsic(which, _) if !intrinsic_repeats(*which) => match intrinsic_column(*which) {
            Some(found) => found,
            None => return Ok(None),
        },
        Name::Attribute(..) | Name::Intrinsic(..) | Name::Any(_) | Name::Root(..) | Name::Request(_) => {
            return Ok(None);
        }
    };
    if column == ColumnRef::Duration && !ctx.running_rows()?.is_empty() {
        return Ok(None);
    }
    // Rows that match without having a value cannot be found through the values.
    if (missing != Static::Nil && matcher.accepts_static(&missing)) || ctx.has_read(&column) {
        return Ok(None);
    }
    let judge = |distinct: ColumnValues<'_>| match distinct {
        ColumnValues::Values(dict) => {
            let verdicts = dict_verdicts(&dict, matcher, logical_type, false).into_iter();
            let is_kept = |verdict| match verdict {
                ValueMatch::Yes => column::FilterOutcome::Yes,
                ValueMatch::Absent | ValueMatch::No | ValueMatch::Some => column::FilterOutcome::No,
            };
            verdicts.map(is_kept).collect()
        }
        // Numbers that encode another type must be checked one by one.
        ColumnValues::Ranges(ranges) if matches!(logical_type, LogicalType::Status | LogicalType::Kind) => {
            vec![column::FilterOutcome::Unsure; ranges.len()]
        }
        ColumnValues::Ranges(ranges) => ranges
            .iter()
            .map(|(first, last)| match logical_type {
                LogicalType::Duration => matcher.accepts_range((*first).max(0), (*last).max(0)),
                _ => matcher.accepts_range(*first, *last),
            })
            .collect(),
    };
    ctx.budget.check()?;
    let Some(sorted) = ctx.chunk.sort_rows(&column, within.words(), &judge)? else {
        return Ok(None);
    };
    let set = |words| RowSet::from_words(ctx.rows, words).ok_or(WRONG_LENGTH);
    let mut kept = set(sorted.kept)?;
    kept.intersect_with(within);
    if !sorted.unsure.is_empty() {
        let mut unsure = set(sorted.unsure)?;
        unsure.intersect_with(within);
        if !unsure.is_empty() {
            let rows: Vec<u32> = unsure.iter().collect();
            let mut found = match_stored_values(ctx, field, matcher, &unsure, Some(&rows))?;
            found.intersect_with(&unsure);
            kept.add_all(&found);
        }
    }
    Ok(Some(kept))
}

/// Matches the stored column values. If `rows` is given, it lists the rows of `within`, and only those are read.
fn match_stored_values(
    ctx: &Context<'_>,
    field: &Field,
    matcher: &Matcher,
    within: &RowSet,
    rows: Option<&[u32]>,
) -> Result<RowSet> {
    match Reader::new(ctx, field, rows)? {
        Reader::Columns { groups, missing } => {
            let mut found = RowSet::empty(ctx.rows);
            let mut unseen = RowSet::full(ctx.rows);
            let last = groups.len().saturating_sub(1);
            for (i, group) in groups.iter().enumerate() {
                let need_present = i < last || missing != Static::Nil;
                let (present, mut matched) = match_group(within, group, matcher, need_present)?;
                matched.intersect_with(&unseen);
                found.add_all(&matched);
                unseen.remove_all(&present);
            }
            if missing != Static::Nil && matcher.accepts_static(&missing) {
                found.add_all(&unseen);
            }
            Ok(found)
        }
        Reader::Computed(value) if value.is_of_trace() => per_trace(ctx, field, matcher, within),
        Reader::Computed(Computed::InTree(TreeValue::ChildCount)) if let Some(parents) = ctx.stored_parents()? => {
            let accepts = |count: u32| matcher.accepts_static(&Static::Int(count.into()));
            let by_count: [bool; 16] = std::array::from_fn(|count| accepts(count as u32));
            Ok(RowSet::from_values_within(parents.child_counts(), within, |count| {
                by_count.get(count as usize).copied().unwrap_or_else(|| accepts(count))
            }))
        }
        Reader::OfRoot(_) => per_trace(ctx, field, matcher, within),
        reader @ Reader::Cost(_) => per_row(ctx, &ctx.step_rows(within)?, |row| {
            Ok(reader.read(ctx, row)?.satisfies(matcher))
        }),
        reader => per_row(ctx, within, |row| Ok(reader.read(ctx, row)?.satisfies(matcher))),
    }
}

/// If at most one row in this many is selected, only the pages of the selected rows are read.
const FEW_ROWS: usize = 64;

const WRONG_LENGTH: Error = Error::inconsistent("sorted rows differ in number from the rows");

/// Evaluates the matcher once per trace, for fields that are the same in all spans of a trace.
fn per_trace(ctx: &Context<'_>, field: &Field, matcher: &Matcher, within: &RowSet) -> Result<RowSet> {
    let reader = Reader::new(ctx, field, None)?;
    let traces = ctx.traces()?;
    let mut known = vec![None; traces.ids.len()];
    per_row(ctx, within, |row| {
        match &mut known[traces.ordinals[row as usize] as usize] {
            Some(keep) => Ok(*keep),
            unknown => Ok(*unknown.insert(reader.read(ctx, row)?.satisfies(matcher))),
        }
    })
}

/// A matcher's result for one stored value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ValueMatch {
    /// There is no value.
    Absent,
    No,
    Yes,
    /// Some elements of an array match, but the operator requires all.
    Some,
}

impl ValueMatch {
    fn of(is_accepted: bool) -> ValueMatch {
        if is_accepted { ValueMatch::Yes } else { ValueMatch::No }
    }
}

fn verdict(matcher: &Matcher, value: &Static, each: bool) -> ValueMatch {
    match value {
        Static::Nil => ValueMatch::Absent,
        Static::List(items) => {
            let yes = items.iter().filter(|item| matcher.accepts_static(item)).count();
            match (yes, matcher.wants_all() && !each) {
                (0, _) => ValueMatch::No,
                (n, true) if n < items.len() => ValueMatch::Some,
                _ => ValueMatch::Yes,
            }
        }
        single => ValueMatch::of(matcher.accepts_static(single)),
    }
}

/// Returns the rows that have a value (only if `need_present`), and the rows whose value satisfies the matcher. Both
/// sets are exact for the rows of `within`, and may contain others.
pub(super) fn match_group(
    within: &RowSet,
    group: &Group<'_>,
    matcher: &Matcher,
    need_present: bool,
) -> Result<(RowSet, RowSet)> {
    let rows = within.rows();
    let mut present = RowSet::empty(rows);
    let mut matched = RowSet::empty(rows);
    let mut failed = RowSet::empty(rows);
    let wants_all = matcher.wants_all() && !group.each;
    for column in group.columns.iter() {
        let view = column.view();
        let needs_only_matches = !need_present && !wants_all;
        if needs_only_matches && let Some(positions) = accepted_positions(&view.values, matcher, group.logical_type) {
            positions.into_iter().for_each(|at| match view.rows {
                Rows::All => matched.insert(at as u32),
                Rows::Sparse(rows) => matched.insert(rows[at]),
            });
            continue;
        }
        let judge = BoundMatcher::new(&view, matcher, group);
        if needs_only_matches && matches!(view.values, Values::Dict { .. }) && !judge.by_id.contains(&ValueMatch::Yes) {
            continue;
        }
        match view.rows {
            Rows::All => {
                matched.add_all(&judge.dense(within, |v| v == ValueMatch::Yes));
                if need_present {
                    present.add_all(&judge.dense(within, |v| v != ValueMatch::Absent));
                }
                // With one value per row, only `Yes` matches. A row cannot match in one column and fail in another, because
                // an attribute has one type per span.
            }
            Rows::Sparse(at_rows) => {
                for (at, row) in at_rows.iter().enumerate() {
                    match judge.at(at) {
                        ValueMatch::Absent => continue,
                        ValueMatch::Yes => matched.insert(*row),
                        ValueMatch::No | ValueMatch::Some if wants_all => failed.insert(*row),
                        ValueMatch::No | ValueMatch::Some => {}
                    }
                    if need_present {
                        present.insert(*row);
                    }
                }
            }
        }
    }
    if wants_all {
        matched.remove_all(&failed);
    }
    Ok((present, matched))
}

/// The positions of the accepted values, if they are found without testing each.
fn accepted_positions(values: &Values<'_>, matcher: &Matcher, logical_type: LogicalType) -> Option<Vec<usize>> {
    match values {
        Values::Bytes { offsets, bytes } => matcher.accepted_texts(offsets, bytes),
        Values::Int(_) if logical_type == LogicalType::Plain && matcher.rejects_integers() => Some(Vec::new()),
        _ => None,
    }
}

/// The maximum number of distinct integers per column whose verdict is memoized: status codes are few, and ids never
/// repeat.
const MEMOIZED_MAX: usize = 4096;

/// A matcher bound to a column view, which gives the verdict for each position.
struct BoundMatcher<'v> {
    values: Values<'v>,
    matcher: &'v Matcher,
    logical_type: LogicalType,
    each: bool,
    /// By dictionary id, for dictionary columns.
    by_id: Vec<ValueMatch>,
    /// The literal parsed as a span id, if the comparison can be made on the raw bytes.
    id: Option<(CompareOp, [u8; 8])>,
}

impl<'v> BoundMatcher<'v> {
    fn new(view: &ColumnView<'v>, matcher: &'v Matcher, group: &Group<'_>) -> BoundMatcher<'v> {
        let (logical_type, each) = (group.logical_type, group.each);
        let by_id = match view.values {
            Values::Dict { dict, .. } => dict_verdicts(&dict, matcher, logical_type, each),
            _ => Vec::new(),
        };
        let id = match (view.values, matcher) {
            (Values::Fixed8(_), Matcher::Compare(op @ (CompareOp::Eq | CompareOp::Ne), Static::Str(text))) => {
                // Ids print as 16 lower-case digits, so any other text equals no id.
                SpanId::parse_hex(text)
                    .filter(|id| id.to_string() == **text)
                    .map(|id| (*op, id.0))
            }
            _ => None,
        };
        BoundMatcher {
            values: view.values,
            matcher,
            logical_type,
            each,
            by_id,
            id,
        }
    }

    #[inline]
    fn at(&self, at: usize) -> ValueMatch {
        match &self.values {
            Values::Dict { ids, .. } => self.verdict_of_id(ids[at]),
            Values::Bytes { offsets, bytes } => {
                ValueMatch::of(self.matcher.accepts_bytes(slice_at(offsets, bytes, at)))
            }
            Values::Int(values) => ValueMatch::of(self.accepts_int(values[at])),
            Values::Double(values) => ValueMatch::of(self.matcher.accepts_double(values[at])),
            Values::Bool(values) => ValueMatch::of(self.matcher.accepts_bool(values[at])),
            Values::Fixed8(values) => self.verdict_of_span_id(values[at]),
            Values::Fixed16(values) => {
                ValueMatch::of(self.matcher.accepts_str(&model::TraceId(values[at]).to_string()))
            }
            Values::Raw { offsets, bytes } => {
                verdict(self.matcher, &raw_value(slice_at(offsets, bytes, at)), self.each)
            }
        }
    }

    /// The rows whose verdict satisfies `wanted`, for a view with a value per row. Exact only for the rows of `within`.
    fn dense(&self, within: &RowSet, wanted: impl Fn(ValueMatch) -> bool) -> RowSet {
        match &self.values {
            Values::Dict { ids, .. } => {
                let table: Vec<bool> = self.by_id.iter().map(|v| wanted(*v)).collect();
                let absent = wanted(ValueMatch::Absent);
                RowSet::from_values_within(ids, within, |id| table.get(id as usize).copied().unwrap_or(absent))
            }
            Values::Int(values) if matches!(self.logical_type, LogicalType::Status | LogicalType::Kind) => {
                let is_wanted = |code: i64| wanted(ValueMatch::of(self.accepts_int(code)));
                let by_code = [0, 1, 2, 3, 4, 5].map(is_wanted);
                let known = |code: i64| by_code.get(usize::try_from(code).ok()?).copied();
                RowSet::from_values_within(values, within, |code| known(code).unwrap_or_else(|| is_wanted(code)))
            }
            Values::Int(values) => {
                let (yes, no) = (wanted(ValueMatch::Yes), wanted(ValueMatch::No));
                let memo = RefCell::new(HashMap::new());
                RowSet::from_values_within(values, within, |v| {
                    let is_accepted = match self.matcher.is_slow_with_numbers() {
                        true => self.accepts_memoized(v, &mut memo.borrow_mut()),
                        false => self.accepts_int(v),
                    };
                    if is_accepted { yes } else { no }
                })
            }
            _ => RowSet::from_fn_within(within, |at| wanted(self.at(at))),
        }
    }

    fn verdict_of_id(&self, id: u32) -> ValueMatch {
        self.by_id.get(id as usize).copied().unwrap_or(ValueMatch::Absent)
    }

    fn verdict_of_span_id(&self, id: [u8; 8]) -> ValueMatch {
        if id == [0; 8] {
            return ValueMatch::Absent;
        }
        ValueMatch::of(match self.id {
            Some((CompareOp::Ne, wanted)) => id != wanted,
            Some((_, wanted)) => id == wanted,
            None => self.matcher.accepts_str(&SpanId(id).to_string()),
        })
    }

    /// Tests an integer, memoizing the result in `memo`.
    fn accepts_memoized(&self, value: i64, memo: &mut HashMap<i64, bool>) -> bool {
        if let Some(known) = memo.get(&value) {
            return *known;
        }
        let is_accepted = self.accepts_int(value);
        if memo.len() < MEMOIZED_MAX {
            memo.insert(value, is_accepted);
        }
        is_accepted
    }

    #[inline]
    fn accepts_int(&self, value: i64) -> bool {
        match self.logical_type {
            LogicalType::Plain | LogicalType::SignedDuration => self.matcher.accepts_int(value),
            LogicalType::Duration => self.matcher.accepts_int(value.max(0)),
            LogicalType::Status | LogicalType::Kind => self.matcher.accepts_static(&self.logical_type.of_int(value)),
        }
    }
}

fn dict_verdicts(dict: &DictView<'_>, matcher: &Matcher, logical_type: LogicalType, each: bool) -> Vec<ValueMatch> {
    match dict {
        DictView::Bytes { offsets, bytes } if let Some(accepted) = matcher.accepted_texts(offsets, bytes) => {
            let mut verdicts = vec![ValueMatch::No; dict.len()];
            accepted.into_iter().for_each(|id| verdicts[id] = ValueMatch::Yes);
            verdicts
        }
        DictView::Bytes { offsets, bytes } => (0..dict.len())
            .map(|id| ValueMatch::of(matcher.accepts_bytes(slice_at(offsets, bytes, id))))
            .collect(),
        DictView::Values(values) => values
            .iter()
            .map(|value| match value {
                None => ValueMatch::Absent,
                Some(Value::Int(v)) => verdict(matcher, &logical_type.of_int(*v), each),
                Some(Value::String(text)) => ValueMatch::of(matcher.accepts_str(text)),
                Some(value) => verdict(matcher, &plain_value(value), each),
            })
            .collect(),
    }
}

/// Rows with a value in a group.
pub(crate) fn present_rows(rows: usize, group: &Group<'_>) -> RowSet {
    let mut present = RowSet::empty(rows);
    for column in group.columns.iter() {
        let view = column.view();
        match (view.rows, view.values) {
            (Rows::All, Values::Dict { ids, dict }) => {
                let known: Vec<bool> = match dict {
                    DictView::Bytes { .. } => vec![true; dict.len()],
                    DictView::Values(values) => values
                        .iter()
                        .map(|v| v.as_ref().is_some_and(|v| plain_value(v) != Static::Nil))
                        .collect(),
                };
                present.add_all(&RowSet::from_values(ids, |id| {
                    known.get(id as usize).copied().unwrap_or(false)
                }));
            }
            (Rows::All, Values::Bytes { .. }) => return RowSet::full(rows),
            (
                Rows::Sparse(at_rows),
                Values::Dict {
                    ids,
                    dict: DictView::Bytes { .. },
                },
            ) => {
                at_rows
                    .iter()
                    .zip(ids)
                    .filter(|(_, id)| **id != column::NULL_ID)
                    .for_each(|(row, _)| present.insert(*row));
            }
            (Rows::All, _) => {
                present.add_all(&RowSet::from_fn(rows, |at| {
                    super::physical::value_at(&view.values, at, group.logical_type) != Static::Nil
                }));
            }
            (Rows::Sparse(at_rows), Values::Raw { .. } | Values::Dict { .. } | Values::Fixed8(_)) => {
                for (at, row) in at_rows.iter().enumerate() {
                    if super::physical::value_at(&view.values, at, group.logical_type) != Static::Nil {
                        present.insert(*row);
                    }
                }
            }
            (Rows::Sparse(at_rows), _) => at_rows.iter().for_each(|row| present.insert(*row)),
        }
    }
    present
}
