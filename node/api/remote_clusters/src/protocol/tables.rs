//! The records of a reply with counts. Tables have the encoding that blocks store, which never changes either.

use counts::{Breakdown, Counts, Plan, Table};
use itertools::Itertools as _;
use model::ByteReader;

use super::question::UNIX_NANOS_MAX;
use super::records::{Kind, Writer};
use super::{BoundedSum, Flaw, require};

/// A table travels in pieces of about this many cells, because a record is charged its largest possible size while it is decoded.
const PIECE_CELLS: usize = 4_096;

/// Each piece is the number of its breakdown in one byte, and then some of the table's series.
pub(super) fn write(counts: &Counts, out: &mut Writer) {
    for breakdown in Breakdown::ALL {
        let table = &counts[breakdown];
        let series = table.keys().len();
        let piece_series = series.div_ceil(table.cell_count().div_ceil(PIECE_CELLS).max(1)).max(1);
        for first in (0..series).step_by(piece_series) {
            let mut piece = vec![breakdown as u8];
            table.encode(|at| (first..first + piece_series).contains(&at), &mut piece);
            out.bytes(Kind::Table, &piece);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Reader {
    pieces: [Vec<Table>; Breakdown::COUNT],
    spans: [BoundedSum; Breakdown::COUNT],
    weights: [BoundedSum; Breakdown::COUNT],
}

impl Reader {
    /// Returns the memory of the piece.
    pub(super) fn add(&mut self, piece: &[u8], plan: &Plan) -> Result<usize, Flaw> {
        let mut from = ByteReader::new(piece);
        let at = usize::from(from.u8().ok_or(Flaw::Invalid("table"))?);
        require(
            plan.breakdowns.iter().any(|breakdown| *breakdown as usize == at),
            "table",
        )?;
        let table = Table::decode(&mut from).ok_or(Flaw::Invalid("table"))?;
        let steps = plan.used_steps();
        let length = steps.end_unix_nanos.min(UNIX_NANOS_MAX) - steps.start_unix_nanos;
        for series in table.series() {
            require(u64::from(series.seen().1) < length.div_ceil(steps.step_nanos), "step")?;
            for (_, tally) in series.points() {
                require(
                    tally.failed <= tally.spans && tally.failed_weight <= tally.weight,
                    "count",
                )?;
                self.spans[at].add(tally.spans)?;
                self.weights[at].add(tally.weight)?;
            }
        }
        let bytes = table.heap_bytes();
        self.pieces[at].push(table);
        Ok(bytes)
    }

    pub(super) fn finish(self) -> [Table; Breakdown::COUNT] {
        let sum = |mut one: Table, other| {
            one.add(other);
            one
        };
        self.pieces
            .map(|pieces| pieces.into_iter().tree_reduce(sum).unwrap_or_default())
    }
}
