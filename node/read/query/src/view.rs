//! Views: the spans and attributes of a tenant that a reader's grants show (row and column security).
//!
//! A grant selects spans by their resource, and hides some attributes in them. A span is the reader's *own* if any grant selects
//! it, and *foreign* otherwise. An attribute is shown if any grant that selects its span does not hide it.
//!
//! Out of scope: applying a view to stored rows (`search::chunk::viewed`), and finding a reader's grants (`access`).

pub mod keys;

use std::collections::BTreeMap;

use classifier::{Attribute, Rules};
use counts::definitions::{ENVIRONMENT, NAMESPACE, RELEASE, SERVICE_KEYS, resource_keys};
use counts::{Breakdown, TextSource};
use model::Scope;
use model::key_pattern::KeyPattern;
use model::otlp::edit::{self, Edit, Editor, Message, Place};

pub use self::keys::WrittenKey;
use crate::ast::{Body, Expr, LogicOp, SpansetExpr, Stage};
use crate::budget::Budget;
use crate::codec::{Codec, Malformed};
use crate::engine::context::Context;
use crate::engine::filter::filter;
use crate::error::{Error, Result};
use crate::field::{Field, FieldSet, Name};
use crate::predicate::{Predicate, expr_fields, or};
use crate::rowset::RowSet;
use crate::source::Chunk;
use crate::value::{CompareOp, Static};

/// The one attribute that no view hides, and that a foreign span keeps.
pub const SERVICE_KEY: &str = "service.name";
/// The name of a foreign span.
pub const FOREIGN_NAME: &str = "(hidden)";
/// The name of a foreign span's instrumentation scope, by which clients recognise it.
pub const FOREIGN_SCOPE: &str = model::ownership::OUTLINE_SCOPE;
const CLAIM_START: &str = "{claim.";

/// A set of a view's grants, one bit each. Grants that hide the same attributes share a bit. Empty for a foreign span.
pub type Grants = u32;

/// A grant as written: its filter, and the patterns of the keys that it hides.
pub type WrittenGrant = (String, Vec<String>);

#[derive(Clone, Debug)]
pub struct View {
    written: Vec<WrittenGrant>,
    /// By bit of [`Grants`].
    grants: Vec<(Predicate, Vec<KeyPattern>)>,
    /// Whether [`SERVICE_KEYS`] alone decide that a span is the reader's own.
    is_of_services: bool,
    has_outlines: bool,
}

/// Views are equal if they were made from the same grants.
impl PartialEq for View {
    fn eq(&self, other: &Self) -> bool {
        (&self.written, self.has_outlines) == (&other.written, other.has_outlines)
    }
}

impl Codec for View {
    fn write(&self, out: &mut Vec<u8>) {
        self.written.write(out);
        self.has_outlines.write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let view = Self::new(Codec::read(from)?).map_err(|_| Malformed)?;
        let has_outlines = Codec::read(from)?;
        Ok(Self { has_outlines, ..view })
    }
}

impl View {
    /// The union of grants whose claims have been filled in ([`with_claims`]).
    ///
    /// Errors: a filter is invalid, or the grants have more than 32 different lists of hidden keys.
    pub fn new(mut written: Vec<WrittenGrant>) -> Result<Self> {
        written.sort();
        written.dedup();
        let (mut by_hidden, mut is_of_services) = (BTreeMap::<_, Vec<_>>::new(), true);
        for (spans, hidden) in &written {
            let filter = parse_filter(spans)?;
            is_of_services &= filter.as_ref().is_none_or(names_services);
            by_hidden
                .entry(hidden)
                .or_default()
                .push(Predicate::compile(filter.as_ref())?);
        }
        if by_hidden.len() > Grants::BITS as usize {
            return Err(Error::invalid(
                "a reader's grants may have 32 different lists of `hide` at most",
            ));
        }
        let compile = |(hidden, filters): (&Vec<String>, _)| {
            (
                or(filters),
                hidden.iter().flat_map(|key| WrittenKey::new(key).patterns).collect(),
            )
        };
        Ok(Self {
            grants: by_hidden.into_iter().map(compile).collect(),
            written,
            is_of_services,
            has_outlines: false,
        })
    }

    /// The view of what both show: this one, and the grants `narrower` that the holder of this view has asked for.
    ///
    /// Errors: a grant is invalid, or selects by an attribute that this view hides, so that its values could be tested.
    pub fn narrowed(&self, narrower: &[WrittenGrant]) -> Result<Self> {
        let mut both = Vec::new();
        for (spans, hidden) in narrower {
            let filter = parse_filter(spans)?;
            if let Some(key) = owner_keys(spans).iter().find(|key| self.hides(key)) {
                return Err(Error::invalid(format!(
                    "it selects by resource.{key}, which the token may not see"
                )));
            }
            for (own_spans, own_hidden) in &self.written {
                let text = match (&filter, parse_filter(own_spans)?) {
                    (Some(filter), Some(own)) => format!("{{ ({filter}) && ({own}) }}"),
                    (Some(_), None) => spans.clone(),
                    (None, _) => own_spans.clone(),
                };
                both.push((text, [hidden.as_slice(), own_hidden].concat()));
            }
        }
        Self::new(both)
    }

    /// This view for scans in which a trace with an own span keeps the *outlines* of its foreign spans: their ids, times, kind,
    /// service and whether they failed.
    #[must_use]
    pub fn with_outlines(&self) -> Self {
        Self {
            has_outlines: true,
            ..self.clone()
        }
    }

    pub fn has_outlines(&self) -> bool {
        self.has_outlines
    }

    /// The grants, sorted and distinct.
    pub fn written(&self) -> &[WrittenGrant] {
        &self.written
    }

    /// A text that only equal views share.
    pub fn cache_key(&self) -> String {
        format!("{:?} {}", self.written, self.has_outlines)
    }

    /// False only if the chunk has no own span. Reads no columns.
    pub fn may_show(&self, chunk: &dyn Chunk) -> bool {
        self.grants.iter().any(|(filter, _)| filter.may_match(chunk))
    }

    /// For each row, the grants that select it.
    ///
    /// Errors: as [`crate::search_chunk`].
    pub fn grants_by_row(&self, chunk: &dyn Chunk, budget: &Budget) -> Result<Vec<Grants>> {
        let ctx = Context::new(chunk, budget);
        let (mut by_row, all) = (vec![0; ctx.rows], RowSet::full(ctx.rows));
        for (bit, (predicate, _)) in self.grants.iter().enumerate().filter(|_| ctx.rows > 0) {
            filter(&ctx, predicate, &all)?
                .iter()
                .for_each(|row| by_row[row as usize] |= 1 << bit);
        }
        Ok(by_row)
    }

    /// Whether any grant hides an attribute.
    pub fn hides_any(&self) -> bool {
        self.grants.iter().any(|(_, hidden)| !hidden.is_empty())
    }

    /// Whether any grant hides the attribute with this key.
    pub fn hides(&self, key: &str) -> bool {
        (self.showing(key).count_ones() as usize) < self.grants.len()
    }

    /// The grants that show the attribute with this key in every scope.
    pub fn showing(&self, key: &str) -> Grants {
        self.not_hiding(|pattern| key != SERVICE_KEY && pattern.matches(key.as_bytes()))
    }

    /// The grants that show the attribute with this key in one scope.
    pub fn showing_in(&self, scope: Scope, key: &str) -> Grants {
        self.not_hiding(|pattern| {
            key != SERVICE_KEY && pattern.applies_to(scope.word()) && pattern.matches(key.as_bytes())
        })
    }

    /// The grants that show numbers and booleans under this key, which may be more than [`View::showing_in`].
    pub fn showing_numbers(&self, scope: Scope, key: &str) -> Grants {
        self.not_hiding(|pattern| {
            key != SERVICE_KEY && pattern.applies_to(scope.word()) && pattern.matches_number(key.as_bytes())
        })
    }

    /// Whether a grant hides the key in some events only. Its values must then be read from whole events, after
    /// [`View::without_hidden`].
    pub fn hides_by_event(&self, key: &str) -> bool {
        let mut patterns = self.grants.iter().flat_map(|(_, hidden)| hidden);
        patterns.any(|pattern| pattern.matches_in_llm_event(key.as_bytes()))
    }

    fn not_hiding(&self, matches: impl Fn(&KeyPattern) -> bool) -> Grants {
        let showing = self
            .grants
            .iter()
            .enumerate()
            .filter(|(_, (_, hidden))| !hidden.iter().any(&matches));
        showing.fold(0, |grants, (bit, _)| grants | 1 << bit)
    }

    /// A message of a span that `grants` select, without its hidden attributes at any depth; `None` if it has none.
    pub fn without_hidden(
        &self,
        grants: Grants,
        kind: Message,
        message: &[u8],
    ) -> Result<Option<Vec<u8>>, model::proto::Malformed> {
        edit::edit(kind, message, &mut Hider { view: self, grants })
    }

    /// [`View::without_hidden`] for the `AnyValue` message of the attribute `key`.
    pub fn value_without_hidden(
        &self,
        grants: Grants,
        key: &str,
        value: &[u8],
    ) -> Result<Option<Vec<u8>>, model::proto::Malformed> {
        edit::edit_value(key.as_bytes(), value, &mut Hider { view: self, grants })
    }

    /// Whether a grant selects every span.
    pub fn has_all_spans(&self) -> bool {
        self.grants.iter().any(|(filter, _)| matches!(filter, Predicate::All))
    }

    /// Whether these stored tables give the counts of the viewed spans: the grants select by the attributes of a
    /// [`counts::Service`] alone, and hide none that is counted or that the rules read.
    pub fn can_judge_counts_by(&self, rules: &Rules, breakdowns: &[Breakdown]) -> bool {
        let mut selecting = self.written.iter().flat_map(|(spans, _)| owner_keys(spans));
        let is_counted = |key: &&str| {
            SERVICE_KEYS.contains(key)
                || breakdowns.contains(&Breakdown::Pods)
                || (RELEASE.contains(key) && breakdowns.contains(&Breakdown::Errors))
        };
        let of_resources = resource_keys().filter(is_counted);
        let read = Attribute::all(rules, Breakdown::extent(breakdowns));
        let mut counted = Vec::from_iter(of_resources);
        counted.extend(read.into_iter().filter_map(Attribute::key));
        let texts = breakdowns.iter().flat_map(|breakdown| breakdown.text_sources());
        counted.extend(texts.filter_map(|source| match source {
            TextSource::Span(key) | TextSource::Event(key) => Some(key),
            TextSource::StatusMessage => None,
        }));
        selecting.all(|key| SERVICE_KEYS.contains(&key.as_str())) && !counted.iter().any(|key| self.hides(key))
    }

    /// Whether the grants select whole services, by their name, namespace or environment, and hide nothing that counts need.
    pub fn is_of_whole_services(&self, rules: &Rules) -> bool {
        let mut selecting = self.written.iter().flat_map(|(spans, _)| owner_keys(spans));
        let is_of_service = |key: String| NAMESPACE.iter().chain(&ENVIRONMENT).any(|known| *known == key);
        selecting.all(is_of_service) && self.can_judge_counts_by(rules, &[Breakdown::Services])
    }

    /// The filter for own spans, if it reads nothing but [`SERVICE_KEYS`].
    pub fn services(&self) -> Option<Predicate> {
        let filters = self.grants.iter().map(|(filter, _)| filter.clone());
        self.is_of_services.then(|| or(filters.collect()))
    }
}

struct Hider<'v> {
    view: &'v View,
    grants: Grants,
}

impl<'a> Editor<'a> for Hider<'_> {
    fn attribute(&mut self, place: &Place, _: &'a [u8], _: &'a [u8]) -> Result<Edit, model::proto::Malformed> {
        let is_service = place.top_key() == Some(SERVICE_KEY.as_bytes());
        let showing = self.view.not_hiding(|pattern| !is_service && place.matches(pattern));
        Ok(if showing & self.grants == 0 {
            Edit::Remove
        } else {
            Edit::Keep
        })
    }
}

/// Whether the filter reads only [`SERVICE_KEYS`], and accepts no span for lacking one: summaries count the spans of rare
/// services under no name.
fn names_services(filter: &Expr) -> bool {
    match filter {
        Expr::Logic(_, operands) => operands.iter().all(names_services),
        _ => filter.as_comparison().is_some_and(|(field, _, value)| {
            SERVICE_KEYS
                .iter()
                .any(|key| *field == Field::attribute(Some(Scope::Resource), key))
                && *value != Static::Nil
        }),
    }
}

/// The condition of a grant's `spans`; `None` for `{ }`.
pub fn parse_filter(text: &str) -> Result<Option<Expr>> {
    let query = crate::parse(text)?;
    let stages = match &query.body {
        Body::Search(pipeline) if query.hints.is_empty() => pipeline.stages.as_slice(),
        _ => &[],
    };
    let [Stage::Spanset(SpansetExpr::Filter(filter))] = stages else {
        return Err(Error::invalid(
            r#"one filter is expected, such as { resource.k8s.namespace.name = "shop" }"#,
        ));
    };
    let mut fields = FieldSet::new();
    filter.iter().for_each(|filter| expr_fields(filter, &mut fields));
    let is_of_resource =
        |field: &&Field| !field.of_parent && matches!(field.name, Name::Attribute(Some(Scope::Resource), _));
    match fields.iter().find(|field| !is_of_resource(field)) {
        Some(field) => Err(Error::invalid(format!(
            "{field} is not an attribute of the resource: a view may name only resource.NAME"
        ))),
        None => Ok(filter.clone()),
    }
}

/// The keys by which a grant's filter tells owners apart ([`model::ownership`]). Rows of different services never fold anyway.
pub fn owner_keys(filter: &str) -> Vec<String> {
    let mut fields = FieldSet::new();
    if let Ok(Some(filter)) = parse_filter(filter) {
        expr_fields(&filter, &mut fields);
    }
    let keys = fields.into_iter().filter_map(|field| match field.name {
        Name::Attribute(_, key) if &*key != SERVICE_KEY => Some(key.to_string()),
        _ => None,
    });
    keys.collect()
}

/// A text with one `{claim.NAME}` in it: the text before, the claim's name, and the text after.
pub fn split_at_claim(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once(CLAIM_START)?;
    let (name, after) = rest.split_once('}')?;
    (!name.is_empty() && !after.contains(CLAIM_START)).then_some((before, name, after))
}

/// Whether a grant's text refers to a claim, validly or not.
pub fn names_claim(text: &str) -> bool {
    text.contains(CLAIM_START)
}

/// A grant's filter in which each `= "{claim.NAME}"` has become a comparison with any of the claim's values. The values become
/// literals of the syntax tree, so they are never read as TraceQL. `None` if a claim has no value.
///
/// Errors: the filter is invalid, or refers to a claim anywhere else.
pub fn with_claims(text: &str, values_of: impl Fn(&str) -> Vec<String>) -> Result<Option<String>> {
    let Some(mut filter) = parse_filter(text)? else {
        return Ok(Some(text.to_owned()));
    };
    let (mut unfilled, mut lacks_value) = (filter.to_string().matches(CLAIM_START).count(), false);
    filter.rewrite_comparisons(&mut |comparison| {
        if let Some((field, CompareOp::Eq, Static::Str(literal))) = comparison.as_comparison()
            && let Some((before, name, after)) = split_at_claim(literal)
        {
            let values = values_of(name);
            (unfilled, lacks_value) = (unfilled.saturating_sub(1), lacks_value || values.is_empty());
            let values = values
                .iter()
                .map(|value| Static::str(&format!("{before}{value}{after}")));
            *comparison = Expr::comparisons(LogicOp::Or, field, CompareOp::Eq, values);
        }
    });
    if unfilled > 0 {
        return Err(Error::invalid(
            r#"a claim is compared with =, as in resource.team = "{claim.groups}""#,
        ));
    }
    Ok((!lacks_value).then(|| format!("{{ {filter} }}")))
}
