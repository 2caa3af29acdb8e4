//! Derives from a plan the words that a matching trace must have, so that a word index can prune its scan.
//!
//! Invariant: no false negatives. A value that a matcher accepts has, by [`model::words`], the words that are derived from that
//! matcher. Negations, ranges and the ends of a substring give none.

use itertools::Itertools as _;
use model::words::{BOUNDARY, SOUGHT_MAX, Sought, WordFilter, spelling};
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
    pub fn sought(&self) -> Option<Sought> {
        sought_by_any(&[&self.plan])
    }
}

impl MetricsPlan {
    /// The words by which the scan can be pruned, if any.
    pub fn sought(&self) -> Option<Sought> {
        // These plans join split traces that no filter has matched.
        if self.collection.is_some() || self.legs.iter().any(Leg::counts_only_steps) {
            return None;
        }
        sought_by_any(&Vec::from_iter(self.legs.iter().map(|leg| &leg.spans)))
    }
}

impl TagFilter {
    /// The words by which a scan for tags can be pruned, if any.
    pub fn sought(&self) -> Option<Sought> {
        let (trace, piece) = (of_predicate(&self.predicate, VALUE_WORDS_MAX), WordFilter::Always);
        (1..=SOUGHT_MAX)
            .contains(&trace.words().len())
            .then_some(Sought { trace, piece })
    }
}

pub(crate) fn sought_by_any(plans: &[&Plan]) -> Option<Sought> {
    [VALUE_WORDS_MAX, 1].into_iter().find_map(|words_max| {
        let trace = WordFilter::or(plans.iter().map(|plan| of_steps(plan, &plan.steps, words_max)));
        let leaves = plans.iter().flat_map(|plan| plan.first_filters());
        (1..=SOUGHT_MAX).contains(&trace.words().len()).then(|| Sought {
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

fn of_matcher(matcher: &Matcher, words_max: usize) -> WordFilter {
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

#[cfg(test)]
mod tests {
    use model::Value;
    use model::words::{of_whole_text, texts_of};
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;
    use crate::engine::physical::plain_value;
    use crate::value::{CompareOp, number};

    #[test]
    fn equalities_and_whole_words_are_sought() {
        for (query, words) in [
            (r#"{ span.order = "ORD-4711" && status = error }"#, 1),
            ("{ .* = 471147 } >> { }", 1),
            (r#"{ .* =~ `.*\bORD-4711\b.*` }"#, 1),
            (r#"{ .* =~ `.*\b(?i:123e4567-e89b-12d3-a456-426614174000)\b.*` }"#, 2),
            (r#"{ .url =~ ".*/471147/.*" || .id =~ "abcde|fghij" }"#, 3),
            (r#"{ .* =~ ".*471147.*" }"#, 0),
            (r#"{ .user = "user-42" || .city = "東京" || .seat = "a7" }"#, 3),
            ("{ .id != 471147 }", 0),
            ("{ .id = 471147 || .code = 500 }", 0),
            ("{ .id = 471147 } !>> { }", 0),
            (r#"{ name = "(hidden)" }"#, 0),
        ] {
            let sought = crate::TraceSelector::sought(&[crate::TraceSelector::parse(query).unwrap()]);
            assert_eq!(sought.map_or(0, |sought| sought.trace.words().len()), words, "{query}");
        }
    }

    #[test]
    fn a_word_is_found_after_an_escape() {
        for (id, lookups) in [("ORD-7002", 1), ("7002471", 10)] {
            let query = crate::whole_word_search(id);
            let sought = crate::TraceSelector::sought(&[crate::TraceSelector::parse(&query).unwrap()])
                .unwrap()
                .trace;
            assert_eq!(sought.words().len(), lookups);
            let pattern = crate::pattern::compile_regex(&format!(".*{}{id}", crate::WORD_START)).unwrap();
            for before in ["/orders/", "next=%2Forders%2F", "1%2c", r"unpaid:\n"] {
                let text = format!("{before}{id}");
                let mut words = Vec::new();
                of_whole_text(text.as_bytes(), |word| words.push(word));
                assert!(
                    pattern.is_match(&text) && sought.holds(&|word| words.contains(&word)),
                    "{text}"
                );
            }
            assert!(!pattern.is_match(&format!("2F{id}")));
        }
    }

    fn any_value() -> impl Strategy<Value = Value> {
        let uuid = "[a1]{8}(-[aB1]{4}){3}-[a1]{12}";
        let text = || {
            proptest::string::string_regex(&format!("([aBk1]{{1,5}}|[-._ \n\"\u{1}é\u{212a}]|{uuid}){{0,7}}")).unwrap()
        };
        let doubles = vec![1e15, 1e21, 1.2345e-7, -0.0, i64::MAX as f64, i64::MIN as f64];
        let scalar = prop_oneof![
            6 => text().prop_map(Value::String),
            2 => r"[-+]?0{0,2}([0-9]{1,6}|[0-9]{17,21})(\.[05]{1,4})?(e-?[0-9])?".prop_map(Value::String),
            1 => prop_oneof![any::<i64>(), -99_999..99_999i64].prop_map(Value::Int),
            2 => prop_oneof![any::<f64>(), any::<i32>().prop_map(|n| f64::from(n) / 2.0), select(doubles)].prop_map(Value::Double),
            1 => any::<Vec<u8>>().prop_map(Value::Bytes),
            1 => select(vec![Value::Empty, Value::Bool(true), Value::Int(i64::MIN)]),
        ];
        let key = text().boxed();
        scalar.prop_recursive(2, 4, 2, move |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 1..3).prop_map(Value::Array),
                proptest::collection::vec((key.clone(), inner), 1..3).prop_map(Value::KvList),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1_000))]

        #[test]
        fn an_accepted_value_has_the_words_of_its_matcher(value in any_value(), cuts: [Index; 2], is_cased: bool) {
            let mut words = Vec::new();
            texts_of(&value, &mut |text| of_whole_text(text, |word| words.push(word)));
            for item in plain_value(&value).items() {
                let text = item.display();
                let letters = Vec::from_iter(text.chars());
                let from = cuts[0].index(letters.len() + 1);
                let piece = String::from_iter(&letters[from..][..cuts[1].index(letters.len() - from + 1)]);
                let piece = match is_cased {
                    true => regex_syntax::escape(&piece),
                    false => format!("(?i:{})", regex_syntax::escape(&piece.to_lowercase())),
                };
                let patterns = [format!(".*{piece}.*"), format!(r".*\b{piece}\b.*"), regex_syntax::escape(&text)];
                let spelt = number(&text);
                let float = spelt.as_ref().and_then(Static::as_f64);
                let numbers = float.into_iter().flat_map(|float| [Static::Float(float), Static::Int(float as i64)]);
                let literals = [item.clone(), Static::str(&text), Static::str(&format!("0{text}"))];
                let equalities = literals.into_iter().chain(spelt).chain(numbers).map(|literal| (CompareOp::Eq, literal));
                for (op, literal) in equalities.chain(patterns.map(|pattern| (CompareOp::Match, Static::str(&pattern)))) {
                    let matcher = Matcher::new(op, &literal).unwrap();
                    let passes = of_matcher(&matcher, usize::MAX).holds(&|word| words.contains(&word));
                    prop_assert!(matches!(item, Static::Str(_)) || !(matcher.wants_text() && matcher.accepts_static(item)));
                    prop_assert!(passes || !matcher.accepts_static(item), "{:?} {}", op, literal);
                }
            }
        }
    }
}
