//! Derives from a plan the words that a matching trace must have, so that a word index can prune its scan.
//!
//! Invariant: no false negatives. A value that a matcher accepts has, by [`model::words`], the words that are derived from that
//! matcher. Negations, ranges and the ends of a substring give none.

use itertools::Itertools as _;
use model::words::{BOUNDARY, SOUGHT_MAX, SoughtWords, WordFilter, spelling};
use regex_syntax::hir::{Class, Hir, HirKind, Look};

use crate::ast::{Flavour, SpansetOp};
use crate::field::{Field, Intrinsic, Name};
use crate::matcher::Matcher;
use crate::metrics::{Leg, MetricsPlan};
use crate::plan::{Plan, SearchPlan, SpansetStep, Step};
use crate::predicate::Predicate;
use crate::tags::TagFilter;
use crate::value::Static;
use crate::view::{FOREIGN_NAME, SERVICE_KEY};

/// Words that are looked up for one value. A list of many values gets one for each.
const VALUE_WORDS_MAX: usize = 3;
/// A larger character class stands for any text.
const CLASS_MEMBERS_MAX: usize = 10;
/// In the outline of a pattern: any text. No UTF-8 has this byte.
const UNKNOWN: u8 = 0xff;

impl SearchPlan {
    /// The words by which the search can be pruned, if any.
    pub fn sought(&self) -> Option<SoughtWords> {
        sought_by_any(&[&self.plan])
    }
}

impl MetricsPlan {
    /// The words by which the scan can be pruned, if any.
    pub fn sought(&self) -> Option<SoughtWords> {
        // These plans join split traces that no filter has matched.
        if self.collection.is_some() || self.legs.iter().any(Leg::counts_only_steps) {
            return None;
        }
        sought_by_any(&Vec::from_iter(self.legs.iter().map(|leg| &leg.spans)))
    }
}

impl TagFilter {
    /// The words by which a scan for tags can be pruned, if any.
    pub fn sought(&self) -> Option<SoughtWords> {
        let (trace, piece) = (of_predicate(&self.predicate, VALUE_WORDS_MAX), WordFilter::Always);
        (1..=SOUGHT_MAX)
            .contains(&trace.words().len())
            .then_some(SoughtWords { trace, piece })
    }
}

pub(crate) fn sought_by_any(plans: &[&Plan]) -> Option<SoughtWords> {
    [VALUE_WORDS_MAX, 1].into_iter().find_map(|words_max| {
        let trace = WordFilter::or(plans.iter().map(|plan| of_steps(plan, &plan.steps, words_max)));
        let leaves = plans.iter().flat_map(|plan| plan.first_filters());
        (1..=SOUGHT_MAX).contains(&trace.words().len()).then(|| SoughtWords {
            trace,
            piece: WordFilter::or(leaves.map(|leaf| of_predicate(&leaf.relaxed(), words_max))),
        })
    })
}

fn of_steps(plan: &Plan, steps: &[Step], words_max: usize) -> WordFilter {
    match steps.first() {
        Some(Step::Spanset(first)) => of_spanset(plan, first, words_max),
        _ => WordFilter::Always,
    }
}

fn of_spanset(plan: &Plan, step: &SpansetStep, words_max: usize) -> WordFilter {
    let of = |step| of_spanset(plan, step, words_max);
    match step {
        SpansetStep::Leaf(leaf) => of_predicate(&plan.leaves[*leaf], words_max),
        SpansetStep::Op(SpansetOp::Or, lhs, rhs) => WordFilter::or([of(lhs), of(rhs)]),
        SpansetStep::Op(SpansetOp::Structural(_, Flavour::Negated), _, rhs) => of(rhs),
        SpansetStep::Op(_, lhs, rhs) => WordFilter::and([of(lhs), of(rhs)]),
        SpansetStep::Pipeline(steps) => of_steps(plan, steps, words_max),
    }
}

fn of_predicate(predicate: &Predicate, words_max: usize) -> WordFilter {
    let of = |part| of_predicate(part, words_max);
    match predicate {
        Predicate::And(parts) => WordFilter::and(parts.iter().map(of)),
        Predicate::Or(parts) => WordFilter::or(parts.iter().map(of)),
        Predicate::SameElement(same) => of(&same.independent),
        // A view gives foreign spans a name that is not stored.
        Predicate::Match(field, matcher) if is_looked_up(field) && !matcher.accepts_str(FOREIGN_NAME) => {
            of_matcher(matcher, words_max)
        }
        _ => WordFilter::Always,
    }
}

fn is_looked_up(field: &Field) -> bool {
    match &field.name {
        // Most queries name a service, and most blocks have it.
        Name::Attribute(_, key) | Name::Root(_, key) | Name::Request(key) => &**key != SERVICE_KEY,
        Name::Any(_) | Name::Intrinsic(Intrinsic::Name | Intrinsic::StatusMessage | Intrinsic::EventName, _) => true,
        Name::Intrinsic(which, _) => which.is_inherited(),
    }
}

pub fn of_matcher(matcher: &Matcher, words_max: usize) -> WordFilter {
    if let Matcher::Regex(regex) = matcher {
        let of_outline = |outline: &Vec<u8>| {
            let pieces = outline.split(|byte| *byte == UNKNOWN);
            WordFilter::and(pieces.map(|piece| WordFilter::containing(&whole_tokens(piece), words_max)))
        };
        let of_pattern =
            |pattern: std::borrow::Cow<'_, Hir>| any_of(&Vec::from_iter(outlines(&pattern).iter().map(of_outline)));
        // A pattern sees the smallest integer as `minInt`.
        return regex
            .parsed()
            .filter(|_| !matcher.accepts_int(i64::MIN))
            .map_or(WordFilter::Always, of_pattern);
    }
    let of_value = |value: Static| {
        let text = match value {
            Static::Str(text) => return WordFilter::equal_to(text.as_bytes(), words_max),
            Static::Int(number) | Static::Duration(number) => number.to_string(),
            Static::Float(number) => spelling(number),
            _ => return WordFilter::Always,
        };
        WordFilter::containing(format!(" {text}").as_bytes(), words_max)
    };
    let wanted = matcher.wanted(true);
    wanted.map_or(WordFilter::Always, |values| {
        WordFilter::or(values.into_iter().map(of_value))
    })
}

/// [`WordFilter::or`] without the choices that imply the first one, whose further words would be looked up in vain.
fn any_of(choices: &[WordFilter]) -> WordFilter {
    let Some((first, others)) = choices.split_first() else {
        return WordFilter::or([]);
    };
    let adds_matches = |choice: &&WordFilter| {
        let is_needed = |word| !choice.holds(&|other| other != word);
        !first.holds(&is_needed)
    };
    WordFilter::or(
        std::iter::once(first)
            .chain(others.iter().filter(adds_matches))
            .cloned(),
    )
}

/// A piece without the tokens at its ends, which unknown text may continue.
fn whole_tokens(piece: &[u8]) -> Vec<u8> {
    let is_between = |byte: &u8| !byte.is_ascii_alphanumeric();
    let ends = piece
        .iter()
        .position(is_between)
        .zip(piece.iter().rposition(is_between));
    ends.map_or_else(Vec::new, |(first, last)| piece[first..=last].to_vec())
}

/// Texts with [`UNKNOWN`] and [`BOUNDARY`], of which one describes each match, but for letter case.
fn outlines(pattern: &Hir) -> Vec<Vec<u8>> {
    let one = |byte| vec![vec![byte]];
    let all = match pattern.kind() {
        HirKind::Empty => vec![Vec::new()],
        HirKind::Literal(literal) => vec![literal.0.to_vec()],
        HirKind::Look(Look::Start | Look::End) => one(b' '),
        HirKind::Look(Look::WordAscii) => one(BOUNDARY),
        // Without regard to case, `k` and `s` also match letters beyond ASCII, and so stay unknown.
        HirKind::Class(Class::Unicode(class)) if class.is_ascii() || class.ranges().len() == 1 => {
            let members = class
                .iter()
                .flat_map(|range| range.start()..=range.end())
                .take(2 * CLASS_MEMBERS_MAX + 1);
            let members = Vec::from_iter(
                members
                    .map(|member| member.to_ascii_lowercase().to_string().into_bytes())
                    .unique(),
            );
            if (1..=CLASS_MEMBERS_MAX).contains(&members.len()) {
                members
            } else {
                one(UNKNOWN)
            }
        }
        HirKind::Capture(group) => outlines(&group.sub),
        HirKind::Alternation(choices) => choices.iter().flat_map(outlines).collect(),
        HirKind::Concat(parts) => parts
            .iter()
            .map(outlines)
            .fold(vec![Vec::new()], |mut heads, mut tails| {
                if heads.len() * tails.len() > SOUGHT_MAX {
                    tails = one(UNKNOWN);
                }
                if let [tail] = &tails[..] {
                    heads.iter_mut().for_each(|head| head.extend(tail));
                    return heads;
                }
                let pairs = itertools::iproduct!(&heads, &tails);
                pairs.map(|(head, tail)| [&head[..], tail].concat()).collect()
            }),
        HirKind::Look(_) | HirKind::Class(_) | HirKind::Repetition(_) => one(UNKNOWN),
    };
    if all.len() > SOUGHT_MAX { one(UNKNOWN) } else { all }
}
