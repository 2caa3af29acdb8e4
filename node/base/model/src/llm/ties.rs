//! Tells whether the pieces of a trace, each counted by itself, have the model calls of the whole trace.
//!
//! Each piece lists its [`Tie`]s without knowing the others. The pieces add up under the rule of [`super::duplicates`], and no part of a
//! span changes a call, unless two of them have ties with one id of which either binds. A run that is cut between its calls has none.

use hashbrown::HashMap;

use super::Step;
use super::duplicates::{ANCESTORS_MAX, Span};

/// An id that another piece of the trace may have too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tie {
    /// The id of a span or of an absent parent, or the hash of a response's id.
    pub id: u64,
    /// Whether it is that of a call, of a span in which a nested call may lie, of a loop, or of a response.
    pub binds: bool,
}

/// The ties of one piece, each id once. `spans` include the parts of spans.
pub fn of_piece(spans: &[Span]) -> Vec<Tie> {
    let by_id: HashMap<[u8; 8], &Span> = spans.iter().map(|span| (span.id, span)).collect();
    let mut ties = Vec::with_capacity(spans.len());
    for span in spans {
        let line = std::iter::successors(Some(span), |span| by_id.get(&span.parent).copied());
        let nearest_step = line.take(ANCESTORS_MAX).find_map(|span| span.step.as_ref());
        let binds = matches!(nearest_step, Some(Step::Call(_))) || span.step == Some(Step::Loop);
        let of_spans = [(span.id, binds), (span.parent, false)].map(|(id, binds)| (u64::from_be_bytes(id), binds));
        let of_response = span.call().and_then(|call| call.response).map(|id| (id, true));
        let all = of_spans.into_iter().chain(of_response).filter(|(id, _)| *id != 0);
        ties.extend(all.map(|(id, binds)| Tie { id, binds }));
    }
    ties.sort_unstable_by_key(|tie| (tie.id, !tie.binds));
    ties.dedup_by_key(|tie| tie.id);
    ties
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::llm::duplicates::{self, tests::cases};

    fn steps(mut spans: Vec<Span>) -> Vec<(u32, Option<Step>)> {
        duplicates::resolve(&mut spans);
        spans.into_iter().map(|span| (span.row, span.step)).collect()
    }

    #[test]
    fn pieces_without_a_binding_tie_have_the_calls_of_the_whole_trace() {
        let mut untied = 0;
        for (title, case) in cases() {
            let spans = Vec::from_iter(case.into_iter().map(|(span, _)| span));
            for bits in 1..(1 << spans.len()) - 1 {
                let (one, other): (Vec<_>, _) = spans.iter().cloned().partition(|span| bits >> (span.row - 1) & 1 == 1);
                let (own, others) = (of_piece(&one), of_piece(&other));
                if own
                    .iter()
                    .any(|a| others.iter().any(|b| a.id == b.id && (a.binds || b.binds)))
                {
                    continue;
                }
                let mut apart = [steps(one), steps(other)].concat();
                apart.sort_by_key(|(row, _)| *row);
                assert_eq!(apart, steps(spans.clone()), "{title}, {bits:b}");
                untied += 1;
            }
        }
        assert!(untied > 10, "{untied}");
    }
}
