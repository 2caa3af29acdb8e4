//! Conditions on any attribute (`.*`): expands them to the keys that a chunk has.
//!
//! A key is read only if the chunk's lists leave a match possible. Its columns are dropped before the next is read.
//! Storage may first [narrow](crate::source::Chunk::keys_with_value) thousands of rare keys to those with a match, in one pass.

use std::sync::Arc;

use model::{Scope, ValueRef};

use super::context::Context;
use super::filter::match_group;
use super::physical::LogicalType;
use super::read::{Group, Reader, intrinsic_column};
use crate::error::Result;
use crate::field::{Field, Intrinsic, Name, PRECEDENCE, scope_repeats};
use crate::matcher::Matcher;
use crate::predicate::may_match_field;
use crate::rowset::RowSet;
use crate::source::{ColumnRead, ColumnRef, ExpectedReads, Reuse, ValueTest};
use crate::value::Static;

/// The intrinsics that `.*` covers.
const TEXTS: [Intrinsic; 3] = [Intrinsic::Name, Intrinsic::StatusMessage, Intrinsic::EventName];
/// Columns that are fetched together; their stored bytes are held meanwhile.
const PREFETCHED_MAX: usize = 64;
/// If other conditions leave at most one row in this many, only the values of those rows are searched.
const FEW_ROWS: usize = 8;

/// The fields of `scope` in which the ascending `rows`, or else any, may have a match.
fn candidates(ctx: &Context<'_>, scope: Option<Scope>, matcher: &Matcher, rows: Option<&[u32]>) -> Result<Vec<Field>> {
    let mut fields = Vec::from_iter(TEXTS.into_iter().filter(|_| scope.is_none()).map(Field::intrinsic));
    let needle = matcher.needle().unwrap_or_default();
    let (finder, rejects_integers) = (memchr::memmem::Finder::new(needle), matcher.rejects_integers());
    let may_accept = |value: ValueRef<'_>| match value {
        ValueRef::String(text) => finder.find(text).is_some() && matcher.accepts_bytes(text),
        ValueRef::Int(number) => !rejects_integers && matcher.accepts_int(number),
        ValueRef::Double(number) => matcher.accepts_double(number),
        ValueRef::Bool(flag) => matcher.accepts_bool(flag),
        // A view may edit a nested value.
        ValueRef::Raw(_) => true,
    };
    for one in PRECEDENCE
        .into_iter()
        .filter(|one| scope.is_none_or(|scope| scope == *one))
    {
        let field = |key: &Arc<str>| Field {
            of_parent: false,
            name: Name::Attribute(Some(one), Arc::clone(key)),
        };
        let test = ValueTest {
            may_match: &|key| may_match_field(&field(key), matcher, ctx.chunk),
            may_accept: &may_accept,
            needle,
            wants_text: matcher.wants_text(),
        };
        let keys = match rows {
            Some(rows) => ctx.chunk.keys_with_value_at(one, &test, rows)?,
            None => ctx.chunk.keys_with_value(one, &test)?,
        };
        fields.extend(keys.iter().map(field));
    }
    ctx.budget.check()?;
    fields.retain(|field| may_match_field(field, matcher, ctx.chunk));
    Ok(fields)
}

fn column_of(field: &Field) -> Option<ColumnRef> {
    match &field.name {
        Name::Attribute(scope, key) => Some(ColumnRef::Attribute((*scope)?, key.clone())),
        Name::Intrinsic(which, _) => intrinsic_column(*which).map(|(column, ..)| column),
        Name::Any(_) | Name::Root(..) | Name::Request(_) => None,
    }
}

/// The rows with a value in `scope` that the matcher accepts; exact for those of `within`.
pub(super) fn rows(ctx: &Context<'_>, scope: Option<Scope>, matcher: &Matcher, within: &RowSet) -> Result<RowSet> {
    let few = within.few(FEW_ROWS);
    let fields = candidates(ctx, scope, matcher, few.as_deref())?;
    let columns = Vec::from_iter(fields.iter().filter_map(column_of));
    let mut found = RowSet::empty(ctx.rows);
    for columns in columns.chunks(PREFETCHED_MAX) {
        ctx.chunk.expect(&ExpectedReads {
            columns: columns.to_vec(),
            ..ExpectedReads::default()
        })?;
        for column in columns {
            ctx.budget.check()?;
            let read = few
                .as_ref()
                .map_or(ColumnRead::all(column), |rows| ColumnRead::at(column, rows));
            let stored = ctx.chunk.read_column(read.with_reuse(Reuse::Once))?;
            let group = Group {
                columns: ctx.checked(stored)?,
                logical_type: LogicalType::Plain,
                each: matches!(column, ColumnRef::Attribute(scope, _) if scope_repeats(*scope)),
            };
            found.add_all(&match_group(within, &group, matcher, false)?.1);
        }
    }
    Ok(found)
}

/// Reads the values by which some rows match.
pub(super) struct Matched<'p, 'c> {
    matcher: &'p Matcher,
    readers: Vec<(Field, Reader<'c>)>,
}

impl<'p, 'c> Matched<'p, 'c> {
    pub(super) fn new(ctx: &Context<'c>, scope: Option<Scope>, matcher: &'p Matcher, rows: &[u32]) -> Result<Self> {
        let mut readers = Vec::new();
        for field in candidates(ctx, scope, matcher, None)? {
            let Some(column) = column_of(&field) else { continue };
            let group = Group {
                columns: ctx.checked(
                    ctx.chunk
                        .read_column(ColumnRead::all(&column).with_reuse(Reuse::Once))?,
                )?,
                logical_type: LogicalType::Plain,
                each: true,
            };
            let reader = Reader::Columns {
                groups: vec![group],
                missing: Static::Nil,
            };
            let matches = |row: &u32| reader.read(ctx, *row).is_ok_and(|cell| cell.satisfies(matcher));
            if rows.iter().any(matches) {
                readers.push((field, reader));
            }
        }
        Ok(Self { matcher, readers })
    }

    /// The key and value of each field by which `row` matches.
    pub(super) fn of(&self, ctx: &Context<'c>, row: u32) -> Result<Vec<(String, Static)>> {
        let mut matched = Vec::new();
        for (field, reader) in &self.readers {
            let cell = reader.read(ctx, row)?;
            if cell.satisfies(self.matcher) {
                matched.push((field.key().to_owned(), cell.value.shown()));
            }
        }
        Ok(matched)
    }
}
