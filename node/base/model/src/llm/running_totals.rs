//! Turns the running totals of tokens that Spring AI 1.0 and 1.1 report in a loop of tool calls into each call's own tokens.
//!
//! ```text
//! call (advisor)
//! ├ chat    80 in, 10 out
//! ├ tool
//! └ chat   200 in, 25 out      counts 120 in, 15 out
//! ```
//! Only the parent tells this from a loop of the application or of an advisor, whose calls have the same spans and their own tokens.
//! A stream needs nothing: its calls are nested, and all end with the last one's tokens and response id.

use conventions::llm::RUNNING_TOTAL_PROVIDERS;
use hashbrown::HashSet;

use super::duplicates::Span;
use super::{Call, Step};

/// Subtracts from each call in a [`Step::Loop`] the tokens that the call before the last tools has reported.
pub(super) fn subtract(spans: &mut [Span]) {
    let loops = spans
        .iter()
        .filter(|span| span.step == Some(Step::Loop) && span.id != [0; 8]);
    let loops: HashSet<[u8; 8]> = loops.map(|span| span.id).collect();
    let mut children = Vec::from_iter(spans.iter_mut().filter(|span| loops.contains(&span.parent)));
    children.sort_by_key(|span| (span.parent, span.start_unix_nanos, span.id));
    for siblings in children.chunk_by_mut(|one, other| one.parent == other.parent) {
        let (mut last, mut follows_tool): (Option<Call>, _) = (None, false);
        for span in siblings {
            match &mut span.step {
                Some(Step::Call(call)) => {
                    let before = last.replace(call.clone()).filter(|_| follows_tool);
                    if let Some(own) = before.and_then(|before| own_tokens(call, &before)) {
                        call.tokens[..2].copy_from_slice(&own.map(Some));
                    }
                    follows_tool = false;
                }
                Some(Step::Tool(_)) => follows_tool = true,
                Some(Step::Loop) | None => {}
            }
        }
    }
}

/// Input and output tokens; `None` if those of `call` cannot include those of `before`.
fn own_tokens(call: &Call, before: &Call) -> Option<[u32; 2]> {
    let adds_up = RUNNING_TOTAL_PROVIDERS.contains(&call.provider.as_deref()?);
    let own = |position: usize| call.tokens[position]?.checked_sub(before.tokens[position]?);
    (adds_up && call.provider == before.provider && call.model == before.model).then_some([own(0)?, own(1)?])
}
