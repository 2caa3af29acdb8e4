//! Collects the names of attributes.

use std::collections::BTreeMap;
use std::sync::Arc;

use conventions::VariantCounter;
use model::Scope;

use super::TagFilter;
use crate::budget::Budget;
use crate::engine::context::Context;
use crate::engine::filter::present_rows;
use crate::engine::physical::LogicalType;
use crate::engine::read::Group;
use crate::error::Result;
use crate::limits;
use crate::rowset::RowSet;
use crate::source::{Chunk, ColumnRead, ColumnRef};

/// A list that is too long first loses the names beyond so many that differ only in an id, or that begin with the same word.
const VARIANTS_KEPT: usize = 3;
const NAMESAKES_KEPT: usize = 500;

/// Attribute names by scope.
///
/// Thousands of chunks usually have the same names: adding the same list as last time costs nothing, and a list without
/// new names costs one linear pass.
#[derive(Clone, Debug, Default)]
pub struct TagNames {
    /// Ascending, without duplicates.
    pub(super) scopes: BTreeMap<Scope, Vec<Arc<str>>>,
    /// The list that was added last.
    last: BTreeMap<Scope, Arc<[Arc<str>]>>,
    /// Maximum number of names per scope; 0: only bounded by [`limits::TAG_NAMES_MAX`].
    limit: usize,
    pub(super) is_truncated: bool,
}

impl PartialEq for TagNames {
    fn eq(&self, other: &TagNames) -> bool {
        (&self.scopes, self.limit, self.is_truncated) == (&other.scopes, other.limit, other.is_truncated)
    }
}

impl Eq for TagNames {}

impl TagNames {
    /// Keeps at most `limit` names per scope (0: [`limits::TAG_NAMES_MAX`]).
    pub fn new(limit: usize) -> TagNames {
        TagNames {
            limit,
            ..TagNames::default()
        }
    }

    /// The names of a scope, ascending.
    pub fn names(&self, scope: Scope) -> impl Iterator<Item = &str> {
        self.scopes.get(&scope).into_iter().flatten().map(|name| &**name)
    }

    /// Whether the limit truncated the names.
    pub fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    fn limit(&self) -> usize {
        if self.limit == 0 {
            limits::TAG_NAMES_MAX
        } else {
            self.limit.min(limits::TAG_NAMES_MAX)
        }
    }

    /// Whether adding this name would change nothing: it is present, or it has an id and the list is already marked as cut.
    fn is_redundant(&self, scope: Scope, name: &str) -> bool {
        self.scopes.get(&scope).is_some_and(|names| {
            let place = names.binary_search_by(|known| (**known).cmp(name));
            place.map_or_else(
                |place| self.is_truncated && place >= self.limit() && conventions::name_pattern(name).is_some(),
                |_| true,
            )
        })
    }

    pub fn add(&mut self, scope: Scope, name: &Arc<str>) {
        self.add_ascending(scope, std::slice::from_ref(name));
    }

    /// Adds names that are sorted ascending.
    pub(super) fn add_ascending(&mut self, scope: Scope, new: &[Arc<str>]) {
        let limit = self.limit();
        let names = self.scopes.entry(scope).or_default();
        if names.last() < new.first() {
            names.extend_from_slice(new);
        } else {
            let missing = missing(names, new);
            if missing.is_empty() {
                return;
            }
            // The vector now holds two sorted runs, so sorting it is a single merge.
            names.extend(missing);
            names.sort();
        }
        if names.len() > limit {
            drop_rare(names, limit);
            self.is_truncated = true;
        }
    }

    /// Adds all names of a chunk.
    fn add_list(&mut self, scope: Scope, list: &Arc<[Arc<str>]>) {
        if self.last.get(&scope).is_some_and(|last| Arc::ptr_eq(last, list)) {
            return;
        }
        self.add_ascending(scope, list);
        self.last.insert(scope, Arc::clone(list));
    }

    /// Merges another collection into this one.
    pub fn merge(&mut self, other: TagNames) {
        self.is_truncated |= other.is_truncated;
        for (scope, names) in other.scopes {
            self.add_ascending(scope, &names);
        }
    }
}

/// The names of `new` that are not in `known`; both are sorted ascending.
fn missing(known: &[Arc<str>], new: &[Arc<str>]) -> Vec<Arc<str>> {
    let mut rest = known;
    let is_missing = |name: &&Arc<str>| loop {
        match rest.split_first() {
            // Equal names usually share one allocation.
            Some((first, _)) if Arc::ptr_eq(first, name) => return false,
            Some((first, others)) => match first.cmp(name) {
                std::cmp::Ordering::Less => rest = others,
                std::cmp::Ordering::Equal => return false,
                std::cmp::Ordering::Greater => return true,
            },
            None => return true,
        }
    };
    new.iter().filter(is_missing).map(Arc::clone).collect()
}

/// Collects the attribute names of the matching spans of one chunk.
///
/// Only `scopes` are collected. With a filter, every column of these scopes may be read.
pub fn collect_tag_names(
    wanted: &TagFilter,
    scopes: &[Scope],
    chunk: &dyn Chunk,
    into: &mut TagNames,
    budget: &Budget,
) -> Result<()> {
    let ctx = Context::new(chunk, budget);
    if ctx.rows == 0 || !wanted.may_match(chunk) {
        return Ok(());
    }
    let rows = wanted.rows(&ctx)?;
    if rows.as_ref().is_some_and(RowSet::is_empty) {
        return Ok(());
    }
    for scope in scopes {
        budget.check()?;
        let keys = chunk.attribute_key_list(*scope)?;
        let Some(rows) = &rows else {
            into.add_list(*scope, &keys);
            continue;
        };
        for key in keys.iter() {
            budget.check()?;
            if into.is_redundant(*scope, key) {
                continue;
            }
            // Bypasses the context, which would keep every column of the chunk in memory at once.
            let columns = chunk.read_column(ColumnRead::all(&ColumnRef::Attribute(*scope, key.clone())))?;
            let group = Group {
                columns: columns.into(),
                logical_type: LogicalType::Plain,
                each: false,
            };
            let mut present = present_rows(ctx.rows, &group);
            present.intersect_with(rows);
            if !present.is_empty() {
                into.add(*scope, key);
            }
        }
    }
    Ok(())
}

/// Keeps `limit` of some ascending names. Chunks list names without counts, but a name among thousands of similar ones is rare.
fn drop_rare(names: &mut Vec<Arc<str>>, limit: usize) {
    let mut variants = VariantCounter::default();
    let namesakes = names.chunk_by(|a, b| a.split(['.', '_']).next() == b.split(['.', '_']).next());
    let mut ranked = Vec::new();
    for run in namesakes {
        let mut kept = 0;
        for name in run {
            let is_rare = kept >= NAMESAKES_KEPT || variants.add(name) > VARIANTS_KEPT;
            kept += usize::from(!is_rare);
            ranked.push((is_rare, Arc::clone(name)));
        }
    }
    ranked.sort_by_key(|(is_rare, _)| *is_rare);
    *names = ranked.into_iter().take(limit).map(|(_, name)| name).collect();
    names.sort();
}
