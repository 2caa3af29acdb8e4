//! Finds the span from which `request.span.x` is read.
//!
//! A request is a subtree within one service, which ends where a call is answered. Middleware sets the attributes of a request on a
//! span of its own, while those of a call describe the callee.

use std::cell::RefCell;

use classifier::{CLIENT, CONSUMER, PRODUCER, SERVER};

use super::context::{Context, kind_in, service_column, text_or_empty};
use super::filter::present_rows;
use super::physical::{LogicalType, row_values};
use super::read::Group;
use super::tree::NONE;
use crate::error::Result;
use crate::rowset::RowSet;
use crate::source::ColumnRef;

const UNSEEN: u32 = NONE - 1;

/// Finds the row itself if it has a value, or else the first span of its request that has one and is no call. Each trace is
/// walked once.
pub(crate) struct RequestValues {
    with_value: RowSet,
    /// By row: the row found, [`NONE`] or [`UNSEEN`].
    found: RefCell<Vec<u32>>,
}

impl RequestValues {
    pub(crate) fn new(rows: usize, group: &Group<'_>) -> Self {
        Self {
            with_value: present_rows(rows, group),
            found: vec![UNSEEN; rows].into(),
        }
    }

    pub(crate) fn find(&self, ctx: &Context<'_>, row: u32) -> Result<Option<u32>> {
        if self.with_value.contains(row) {
            return Ok(Some(row));
        }
        let mut found = self.found.borrow_mut();
        if found[row as usize] == UNSEEN {
            self.walk(ctx, ctx.traces()?.ordinals[row as usize], &mut found)?;
        }
        Ok(Some(found[row as usize]).filter(|row| *row < UNSEEN))
    }

    fn walk(&self, ctx: &Context<'_>, ordinal: u32, found: &mut [u32]) -> Result<()> {
        let run = ctx.run(ordinal)?;
        run.iter().for_each(|row| found[row as usize] = NONE);
        if !run.iter().any(|row| self.with_value.contains(row)) {
            return Ok(());
        }
        let (kinds, services) = (ctx.columns(&ColumnRef::Kind)?, ctx.columns(&service_column())?);
        let service = |row| text_or_empty(row_values(&services, row, LogicalType::Plain));
        let is_call = |row| matches!(kind_in(&kinds, row), CLIENT | PRODUCER);
        let continues = |parent, row| {
            let answers = is_call(parent) && matches!(kind_in(&kinds, row), SERVER | CONSUMER);
            !answers && service(parent) == service(row)
        };
        let tree = ctx.tree(ordinal)?;
        // By position: the row of the request's topmost span.
        let mut tops = vec![NONE; run.len()];
        for position in tree.order.iter().copied() {
            let (row, parent) = (run.row(position), tree.parent[position as usize]);
            let top = match parent != NONE && continues(run.row(parent), row) {
                true => tops[parent as usize],
                false => row,
            };
            tops[position as usize] = top;
            if found[top as usize] == NONE && self.with_value.contains(row) && !is_call(row) {
                found[top as usize] = row;
            }
        }
        for (row, top) in run.iter().zip(tops).filter(|(_, top)| *top != NONE) {
            found[row as usize] = found[top as usize];
        }
        Ok(())
    }
}
