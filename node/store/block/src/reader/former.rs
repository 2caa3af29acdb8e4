//! Builds trees for blocks without the flag `SERVERS_STAND_BELOW_CLIENTS`.
//!
//! In such a block a server span is a sibling of the client span whose id it shares, and its children are below the
//! earlier of the two. Affected row groups are found in two steps. The shape of the trees, which is read anyway,
//! usually rules out such a pair; the span ids (half a megabyte) are read only if it does not. A merge rewrites the
//! trees in the current order.

use hashbrown::HashSet;

use super::RowGroup;
use crate::error::Result;
use crate::schema::Field;
use model::casts::to_u32;

const SERVER: u64 = 2;
const CLIENT: u64 = 3;

impl RowGroup {
    /// Whether a client and a server span may share an id, in a block with the earlier order. The arguments are the
    /// trace indexes of [`RowGroup::traces`] and the results of [`RowGroup::structure`]. Needs [`Field::Kind`] and
    /// [`Field::ParentSpanId`].
    pub fn may_share_ids(&self, traces: &[u32], descendants: &[u32], distances: &[u32]) -> Result<bool> {
        if self.index.servers_stand_below_clients() {
            return Ok(false);
        }
        let kinds = self.numbers(Field::Kind, &(0..to_u32(self.len())))?;
        if traces.len() != kinds.len() || descendants.len() != kinds.len() || distances.len() != kinds.len() {
            return Err(self.corrupt_field(Field::Kind, "numbers"));
        }
        let stored_parents = self.column(Field::ParentSpanId.ordinal())?;
        let stored_parents = stored_parents.view();
        let parent_id = |row: usize| match (stored_parents.rows, stored_parents.values) {
            (model::Rows::Sparse(rows), model::Values::Fixed8(ids)) => {
                let at = rows.binary_search(&to_u32(row)).ok();
                at.and_then(|at| ids.get(at)).copied().unwrap_or_default()
            }
            (model::Rows::All, model::Values::Fixed8(ids)) => ids.get(row).copied().unwrap_or_default(),
            _ => [0; 8],
        };
        // Per parent: bit 0 is set if it has a server child, bit 1 if it has a client child.
        let mut child_kinds = vec![0u8; kinds.len()];
        let mut roots: Vec<usize> = Vec::new();
        for (row, kind) in kinds.iter().enumerate() {
            if row > 0 && traces[row] != traces[row - 1] {
                if roots_may_share(&roots, &kinds, descendants, parent_id) {
                    return Ok(true);
                }
                roots.clear();
            }
            match distances[row] as usize {
                0 => roots.push(row),
                distance => {
                    let siblings = &mut child_kinds[row.saturating_sub(distance)];
                    *siblings |= match *kind {
                        SERVER => 1,
                        CLIENT => 2,
                        _ => 0,
                    };
                    if *siblings == 3 {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(roots_may_share(&roots, &kinds, descendants, parent_id))
    }

    /// Whether a client and a server span of one trace do share their id. Needs [`Field::Kind`] and [`Field::SpanId`].
    pub fn shares_ids(&self, traces: &[u32]) -> Result<bool> {
        let rows = 0..to_u32(self.len());
        let (kinds, ids) = (self.numbers(Field::Kind, &rows)?, self.span_ids(&rows)?);
        let spans = || traces.iter().zip(&ids).zip(&kinds);
        let servers: HashSet<(u32, [u8; 8])> = spans()
            .filter(|(_, kind)| **kind == SERVER)
            .map(|((trace, id), _)| (*trace, *id))
            .collect();
        Ok(spans().any(|((trace, id), kind)| *kind == CLIENT && servers.contains(&(*trace, *id))))
    }

    /// The parent id of every span, zero if it has none. Needs [`Field::SpanId`], [`Field::ParentDistance`] and
    /// [`Field::ParentSpanId`].
    pub fn parent_ids(&self) -> Result<Vec<[u8; 8]>> {
        let rows = 0..to_u32(self.len());
        let ids = self.span_ids(&rows)?;
        self.parents(&rows, &ids)
    }
}

/// Whether the roots and orphans of one trace may share an id. Both sides of a call have the same parent id, unless
/// that id was not propagated to the server, which then has none.
fn roots_may_share(roots: &[usize], kinds: &[u64], descendants: &[u32], parent_id: impl Fn(usize) -> [u8; 8]) -> bool {
    if roots.len() < 2 {
        return false;
    }
    let parents_of = |kind: u64| {
        let of_kind = roots.iter().filter(move |row| kinds[**row] == kind);
        of_kind.map(|row| (*row, parent_id(*row))).collect::<Vec<_>>()
    };
    let servers = parents_of(SERVER);
    if servers
        .iter()
        .any(|(row, parent)| *parent == [0; 8] && descendants[*row] == 0)
    {
        return true;
    }
    let clients: HashSet<[u8; 8]> = parents_of(CLIENT).into_iter().map(|(_, parent)| parent).collect();
    servers.iter().any(|(_, parent)| clients.contains(parent))
}
