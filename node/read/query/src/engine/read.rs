//! Reads fields row by row: for expressions that cannot be evaluated column by column, and for the values in results.

use std::rc::Rc;

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use model::Scope;
use model::column::{Rows, Values};

use super::context::{Context, TraceRun, service_column, text_or_empty};
use super::elements::Chosen;
use super::filter::per_row;
use super::llm::{Ancestors, Costs, source_columns};
use super::physical::{LogicalType, Physical, row_values, span_id_value};
use super::request_scope::RequestValues;
use super::row_expr::{ExprValue, Program, is_true};
use super::templated::Templated;
use super::tree::{NONE, Tree};
use crate::elements::Choices;
use crate::error::{Error, Result};
use crate::field::source::{Computed, Source, TreeValue};
use crate::field::{Field, Intrinsic, Name, scope_repeats};
use crate::predicate::attribute_columns;
use crate::rowset::RowSet;
use crate::source::{ColumnRef, ExpectedReads};
use crate::value::Static;

/// Where the values of one field come from.
pub(crate) enum Reader<'c> {
    /// The value comes from the first group that has one, else it is `missing`.
    Columns {
        groups: Vec<Group<'c>>,
        missing: Static,
    },
    /// Computed from other columns.
    Computed(Computed),
    /// From one of the span's events or links.
    Chosen(Box<Chosen<'c>>),
    /// From the parent's row.
    OfParent(Box<Reader<'c>>),
    /// From the row of the trace's root.
    OfRoot(Box<Reader<'c>>),
    /// From the span's own row, or else from another of its request.
    OfRequest(Box<Reader<'c>>, RequestValues),
    /// From the span's own row, or else from its nearest ancestor's that has a value.
    Inherited(Box<Reader<'c>>, Ancestors),
    Cost(Costs),
    Templated(Templated<'c>),
}

/// The physical columns of one attribute scope or intrinsic.
pub(crate) struct Group<'c> {
    pub(crate) columns: Physical<'c>,
    pub(crate) logical_type: LogicalType,
    /// Whether a row's values are one per event or link, rather than the elements of one array.
    pub(crate) each: bool,
}

/// An intrinsic's column, the meaning of its numbers, and the default for a row without a value. `None` if it is
/// computed.
pub(crate) fn intrinsic_column(which: Intrinsic) -> Option<(ColumnRef, LogicalType, Static)> {
    let Source::Column(column) = which.source() else {
        return None;
    };
    let (logical_type, missing) = meaning_of(&column);
    Some((column, logical_type, missing))
}

/// The meaning of a column's numbers, and the default for a row without a value.
fn meaning_of(column: &ColumnRef) -> (LogicalType, Static) {
    match column {
        ColumnRef::Duration | ColumnRef::LinkWait => (LogicalType::Duration, Static::Nil),
        // An event may be recorded before its span's start.
        ColumnRef::EventTimeSinceStart => (LogicalType::SignedDuration, Static::Nil),
        ColumnRef::Status => (LogicalType::Status, LogicalType::Status.of_int(0)),
        ColumnRef::Kind => (LogicalType::Kind, LogicalType::Kind.of_int(0)),
        ColumnRef::Name
        | ColumnRef::StatusMessage
        | ColumnRef::InstrumentationName
        | ColumnRef::InstrumentationVersion => (LogicalType::Plain, Static::str("")),
        ColumnRef::Unfinished => (LogicalType::Plain, Static::Bool(false)),
        _ => (LogicalType::Plain, Static::Nil),
    }
}

pub(crate) fn intrinsic_repeats(which: Intrinsic) -> bool {
    use Intrinsic::{EventName, EventTimeSinceStart, LinkSpanId, LinkTraceId, LinkWait};
    matches!(
        which,
        EventName | EventTimeSinceStart | LinkTraceId | LinkSpanId | LinkWait
    )
}

/// The groups of those attribute columns that the chunk has.
fn attribute_groups<'c>(
    attributes: Vec<ColumnRef>,
    load: impl Fn(&ColumnRef) -> Result<Physical<'c>>,
) -> Result<Vec<Group<'c>>> {
    let mut groups = Vec::new();
    for column in attributes {
        let columns = load(&column)?;
        if !columns.is_empty() {
            groups.push(Group {
                columns,
                logical_type: LogicalType::Plain,
                each: matches!(column, ColumnRef::Attribute(scope, _) if scope_repeats(scope)),
            });
        }
    }
    Ok(groups)
}

impl<'c> Reader<'c> {
    fn optional(groups: Vec<Group<'c>>) -> Reader<'c> {
        let missing = Static::Nil;
        Reader::Columns { groups, missing }
    }

    /// A reader of all rows, or only of `rows` if given.
    pub(crate) fn new(ctx: &Context<'c>, field: &Field, rows: Option<&[u32]>) -> Result<Reader<'c>> {
        if field.of_parent {
            return Ok(Reader::OfParent(Reader::new(ctx, &field.own(), None)?.into()));
        }
        let load = |column: &ColumnRef| match rows {
            None => ctx.columns(column),
            Some(rows) => ctx.columns_at(column, rows),
        };
        Ok(match &field.name {
            Name::Attribute(scope, key) => Reader::optional(attribute_groups(attribute_columns(*scope, key), load)?),
            Name::Root(scope, key) => {
                let groups = attribute_groups(attribute_columns(*scope, key), |column| ctx.columns(column))?;
                if groups.is_empty() {
                    return Ok(Reader::optional(groups));
                }
                ctx.chunk.expect(&ExpectedReads::computed(Computed::TraceDuration))?;
                Reader::OfRoot(Reader::optional(groups).into())
            }
            Name::Request(key) => {
                let columns = attribute_columns(Some(Scope::Span), key);
                let groups = attribute_groups(columns, |column| ctx.columns(column))?;
                let Some(group) = groups.first() else {
                    return Ok(Reader::optional(groups));
                };
                let mut expected = ExpectedReads::computed(Computed::InTree(TreeValue::Parent));
                expected.columns.extend([ColumnRef::Kind, service_column()]);
                ctx.chunk.expect(&expected)?;
                let values = RequestValues::new(ctx.rows, group);
                Reader::OfRequest(Reader::optional(groups).into(), values)
            }
            Name::Intrinsic(which, _) => Reader::of_intrinsic(ctx, *which, rows, load)?,
            Name::Any(_) => return Err(Error::invalid("any attribute can only be a condition of a filter")),
        })
    }

    fn of_intrinsic(
        ctx: &Context<'c>,
        which: Intrinsic,
        rows: Option<&[u32]>,
        load: impl Fn(&ColumnRef) -> Result<Physical<'c>>,
    ) -> Result<Reader<'c>> {
        let derived = |columns| {
            Reader::optional(vec![Group {
                columns,
                logical_type: LogicalType::Plain,
                each: false,
            }])
        };
        Ok(match which.source() {
            Source::Column(column) => {
                let (logical_type, missing) = meaning_of(&column);
                let groups = vec![Group {
                    columns: load(&column)?,
                    logical_type,
                    each: intrinsic_repeats(which),
                }];
                Reader::Columns { groups, missing }
            }
            Source::Computed(value) => {
                ctx.chunk.expect(&ExpectedReads::computed(value))?;
                Reader::Computed(value)
            }
            Source::Step(value) => derived(ctx.step_column(value)?),
            Source::Cost => Reader::Cost(Costs::default()),
            Source::Inherited => {
                let groups = attribute_groups(source_columns(which), |column| ctx.columns(column))?;
                if groups.is_empty() {
                    return Ok(Reader::optional(groups));
                }
                ctx.chunk
                    .expect(&ExpectedReads::computed(Computed::InTree(TreeValue::Parent)))?;
                let ancestors = Ancestors::new(ctx.rows, &groups);
                Reader::Inherited(Reader::optional(groups).into(), ancestors)
            }
            Source::Verdict(value) => derived(ctx.verdict_column(value, rows)?),
            Source::ErrorOrigin => derived(super::errors::origin_column(ctx, rows)?),
            Source::Template(template) => Reader::Templated(Templated::new(ctx, template, rows)?),
        })
    }

    fn read_at(&self, ctx: &Context<'c>, row: Option<u32>) -> Result<ExprValue> {
        row.map_or(Ok(ExprValue::new(Static::Nil)), |row| self.read(ctx, row))
    }

    /// The dictionary ids of all rows, if they alone decide the value, and whether the field is read at the parent's row.
    fn dictionary_ids(&self) -> Option<(&[u32], bool)> {
        match self {
            Reader::Columns { groups, .. } => match groups.as_slice() {
                [group] if let [column] = group.columns.as_slice() => {
                    let view = column.view();
                    match (view.rows, view.values) {
                        (Rows::All, Values::Dict { ids, .. }) => Some((ids, false)),
                        _ => None,
                    }
                }
                _ => None,
            },
            Reader::OfParent(own) => own.dictionary_ids().map(|(ids, _)| (ids, true)),
            _ => None,
        }
    }

    pub(crate) fn read(&self, ctx: &Context<'c>, row: u32) -> Result<ExprValue> {
        match self {
            Reader::Columns { groups, missing } => {
                for group in groups {
                    let value = row_values(&group.columns, row, group.logical_type);
                    if value != Static::Nil {
                        return Ok(ExprValue {
                            value,
                            each: group.each,
                        });
                    }
                }
                Ok(ExprValue::new(missing.clone()))
            }
            Reader::Chosen(chosen) => chosen.read(ctx, row),
            Reader::Computed(which) => computed(ctx, *which, row).map(ExprValue::new),
            Reader::Templated(templated) => templated.read(ctx, row).map(ExprValue::new),
            Reader::Cost(costs) => costs.read(ctx, row).map(ExprValue::new),
            Reader::OfRoot(own) => own.read_at(ctx, ctx.summary(ctx.traces()?.ordinals[row as usize])?.root),
            Reader::OfRequest(own, values) => own.read_at(ctx, values.find(ctx, row)?),
            Reader::Inherited(own, ancestors) => own.read_at(ctx, ancestors.nearest(ctx, row)?),
            Reader::OfParent(own) => own.read_at(ctx, ctx.parent_row(row)?),
        }
    }
}

/// The tree that contains a row, the rows of its trace, and its position among them.
fn locate<'x>(ctx: &'x Context<'_>, row: u32) -> Result<(Rc<Tree>, TraceRun<'x>, u32)> {
    let ordinal = ctx.traces()?.ordinals[row as usize];
    let run = ctx.run(ordinal)?;
    let position = run.position(row).unwrap_or_default();
    Ok((ctx.tree(ordinal)?, run, position))
}

fn computed(ctx: &Context<'_>, which: Computed, row: u32) -> Result<Static> {
    let ordinal = ctx.traces()?.ordinals[row as usize];
    Ok(match which {
        Computed::TraceId => Static::str(&ctx.trace_id(ordinal)?.to_string()),
        Computed::ParentId => ctx.parent_id(row)?.map_or(Static::Nil, span_id_value),
        Computed::TraceDuration => {
            Static::Duration(ctx.summary(ordinal)?.duration_nanos().try_into().unwrap_or(i64::MAX))
        }
        Computed::RootName => root_text(ctx, ordinal, &ColumnRef::Name)?,
        Computed::RootService => root_text(ctx, ordinal, &service_column())?,
        Computed::InTree(TreeValue::ChildCount) if let Some(parents) = ctx.stored_parents()? => {
            Static::Int(parents.child_counts()[row as usize].into())
        }
        Computed::InTree(value) => {
            let (tree, run, position) = locate(ctx, row)?;
            let at = position as usize;
            let parent = tree.parent[at];
            match value {
                TreeValue::Parent | TreeValue::Wait if parent == NONE => Static::Nil,
                TreeValue::Wait => Static::Duration(ctx.nanos_between(run.row(parent), row)?),
                TreeValue::Parent => span_id_value(ctx.span_id(run.row(parent))?),
                TreeValue::ChildCount => Static::Int(i64::from(tree.child_counts[at])),
                TreeValue::NestedSetLeft => Static::Int(tree.nested_set[at].0),
                TreeValue::NestedSetRight => Static::Int(tree.nested_set[at].1),
                TreeValue::NestedSetParent => Static::Int(match parent {
                    NONE if tree.is_root[at] => -1,
                    NONE => 0,
                    parent => tree.nested_set[parent as usize].0,
                }),
            }
        }
    })
}

/// A column's text at the root of a trace; empty without a root or without a value.
fn root_text(ctx: &Context<'_>, ordinal: u32, column: &ColumnRef) -> Result<Static> {
    let Some(root) = ctx.summary(ordinal)?.root else {
        return Ok(Static::str(""));
    };
    let value = row_values(&ctx.columns(column)?, root, LogicalType::Plain);
    Ok(Static::str(&text_or_empty(value)))
}

/// A program with readers for its fields.
pub(crate) struct Runner<'p, 'c> {
    program: &'p Program,
    readers: Vec<Reader<'c>>,
}

impl<'p, 'c> Runner<'p, 'c> {
    pub(crate) fn new(ctx: &Context<'c>, program: &'p Program, choices: &Choices) -> Result<Runner<'p, 'c>> {
        let readers = program
            .fields
            .iter()
            .map(|field| Reader::choosing(ctx, choices, field, None))
            .collect::<Result<_>>()?;
        Ok(Runner { program, readers })
    }

    pub(crate) fn run(&self, ctx: &Context<'c>, row: u32) -> Result<ExprValue> {
        self.program.run(&mut |slot| self.readers[slot].read(ctx, row))
    }

    pub(crate) fn is_true(&self, ctx: &Context<'c>, row: u32) -> Result<bool> {
        Ok(is_true(&self.run(ctx, row)?))
    }

    /// The rows of `within` for which the program is true. If it relates two columns with dictionaries, such as the services of a
    /// span and of its parent, it runs once for each pair of ids.
    pub(super) fn true_rows(&self, ctx: &Context<'c>, within: &RowSet) -> Result<RowSet> {
        let columns = match self.readers.as_slice() {
            [one, other] => one.dictionary_ids().zip(other.dictionary_ids()),
            _ => None,
        };
        let Some((one, other)) = columns else {
            return per_row(ctx, within, |row| self.is_true(ctx, row));
        };
        let id = |(ids, is_of_parent): (&[u32], bool), row: u32| -> Result<Option<u32>> {
            let row = if is_of_parent { ctx.parent_row(row)? } else { Some(row) };
            Ok(row.map(|row| ids[row as usize]))
        };
        let mut known = HashMap::new();
        per_row(ctx, within, |row| {
            Ok(match known.entry((id(one, row)?, id(other, row)?)) {
                Entry::Occupied(verdict) => *verdict.get(),
                Entry::Vacant(place) => *place.insert(self.is_true(ctx, row)?),
            })
        })
    }
}
