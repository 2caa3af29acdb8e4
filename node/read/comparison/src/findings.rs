//! Turns significant differences into findings: one per cause, with a message and example traces, most important first.

use std::collections::BTreeSet;
use std::ops::Range;

use conventions::is_generic_name;

use crate::answer::{Finding, Kind, Sides, rounded};
use crate::conditions::{all_of, name_is, operation_is, parent_service_is, service_is};
use crate::details::Clue;
use crate::differences::{Difference, MEDIAN, Rules, Subject};
use crate::facts::{Fact, Measure};

const FINDINGS_MAX: usize = 20;
const ATTRIBUTES_MAX: usize = 10;
/// In a selection, a time that grew by less than this fraction of the largest growth is not reported.
const PART_MIN: f64 = 0.05;

/// A difference with its typical values.
#[derive(Debug)]
pub struct Effect<'a> {
    pub difference: Difference<'a>,
    pub fact: &'a Fact,
    pub measure: Measure,
    pub old: f64,
    pub new: f64,
    /// The positions of the new requests that reach the limit.
    pub hits: Vec<usize>,
    /// The median duration of the old requests, and of the hits.
    pub durations: [f64; 2],
    pub traces: Sides<String>,
    pub is_retry: bool,
    /// Whether it is a reason to stop a rollout.
    pub is_harmful: bool,
}

/// One effect for each fact, ordered by operation. Where both quantiles differ, the median is reported.
pub fn effects<'a>(mut differences: Vec<Difference<'a>>) -> Vec<Effect<'a>> {
    let key = |one: &Difference<'a>| (one.table.operation, one.column.fact, one.column.measure);
    differences.sort_by_key(|one| (key(one), one.quantile != MEDIAN));
    differences.dedup_by_key(|one| key(one));
    differences.into_iter().map(Effect::of).collect()
}

/// `service` is the service of a rollout, whose facts do not include one.
pub fn findings(differences: Vec<Difference<'_>>, rules: &Rules<'_>, service: &str) -> Vec<Finding> {
    let effects = effects(differences);
    let mut ranked = Vec::new();
    for effects in effects.chunk_by(|one, next| one.difference.table.operation == next.difference.table.operation) {
        let of = |measure| effects.iter().filter(move |effect| effect.measure == measure);
        let parts = of(Measure::Time).chain(of(Measure::Transit));
        let largest = parts.map(Effect::growth).fold(f64::MIN_POSITIVE, f64::max);
        for effect in effects {
            let same_span = |measure| of(measure).find(|other| other.fact.spans() == effect.fact.spans());
            let is_explained_by = |measure| of(measure).map(Effect::growth).sum::<f64>() >= effect.growth() / 2.0;
            let has_more_calls = of(Measure::Calls).next().is_some();
            let is_part = matches!(effect.measure, Measure::Time | Measure::Transit);
            // In a rollout, the time of a call includes its transit.
            let has_transit = rules.is_rollout() && !effect.fact.peer().is_empty() && !has_more_calls;
            let time = match effect.measure {
                Measure::Duration if is_explained_by(Measure::Time) || is_explained_by(Measure::Transit) => continue,
                Measure::Failed if is_explained_by(Measure::Error) => continue,
                Measure::Awaited if has_more_calls => continue,
                Measure::Transit if has_more_calls && rules.is_rollout() => continue,
                Measure::Time if same_span(Measure::Calls).is_some() => continue,
                Measure::Time if has_transit && is_explained_by(Measure::Transit) => continue,
                _ if is_part && !rules.is_rollout() && effect.growth() < largest * PART_MIN => continue,
                Measure::Calls => same_span(Measure::Time),
                _ => None,
            };
            let part = if is_part { effect.growth() / largest } else { 1.0 };
            let weight = effect.difference.table.share * effect.affected() * part;
            ranked.push((weight, effect.finding(time, rules, service)));
        }
    }
    let class = |finding: &Finding| (!finding.fails, finding.kind == Kind::Attribute);
    ranked.sort_by(|a, b| class(&a.1).cmp(&class(&b.1)).then(b.0.total_cmp(&a.0)));
    let (mut others, mut keys) = (0..FINDINGS_MAX, BTreeSet::new());
    let mut findings: Vec<Finding> = Vec::new();
    for (_, finding) in ranked {
        // A slow service shows in several of its spans, and under every root that reaches it.
        let is_same = |known: &&mut Finding| known.kind == Kind::Time && known.service == finding.service;
        match findings.iter_mut().find(is_same) {
            Some(known) if finding.kind == Kind::Time && !rules.is_rollout() => known.effects.push(finding.message),
            _ => findings.push(finding),
        }
    }
    let findings = findings.into_iter().filter(|finding| match finding.kind {
        Kind::Attribute => keys.len() < ATTRIBUTES_MAX && keys.insert(finding.what.clone()),
        _ => others.next().is_some(),
    });
    findings.collect()
}

impl<'a> Effect<'a> {
    fn of(difference: Difference<'a>) -> Self {
        let Difference {
            table, column, limit, ..
        } = difference;
        let (fact, measure) = (column.fact, column.measure);
        let (values, durations) = (table.sum(|other| std::ptr::eq(other, column)), &table.durations);
        let hits: Vec<usize> = difference.new_rows.clone().filter(|at| values[*at] >= limit).collect();
        let usual: Vec<usize> = difference.old_rows.clone().filter(|at| values[*at] < limit).collect();
        let medians = |values: &[f32]| {
            let old = table.quantile(values, difference.old_rows.clone(), MEDIAN);
            [old, table.quantile(values, hits.iter().copied(), MEDIAN)].map(f64::from)
        };
        let [old, new] = if measure.is_binary() {
            [difference.old.share(), difference.new.share()]
        } else {
            medians(&values)
        };
        let [before, after] = medians(durations);
        let is_harmful = match measure {
            // A new call that is made once is usually a feature. If its target is not called more often, the call was
            // only renamed.
            Measure::Calls if column.old == 0 => {
                let of_target =
                    table.sum(|other| other.fact.measure() == Measure::Calls && other.fact.peer() == fact.peer());
                let [before, after] = medians(&of_target);
                new > 1.0 && after - before >= new / 2.0
            }
            // Time also moves between spans, when a concurrent call gets faster or a span is no longer recorded.
            Measure::Transit if *fact == Fact::TransitIn => new - old >= before / 2.0,
            Measure::Time | Measure::Own | Measure::Transit => after - before >= (new - old) / 4.0,
            // A call without a target that took no time with it may only have lost its instrumentation.
            Measure::Missing => !fact.peer().is_empty() || after < before * 0.9,
            // The first calls to a model are a feature, or new instrumentation.
            Measure::Steps | Measure::Tokens => column.old > 0,
            Measure::Attribute => false,
            _ => true,
        };
        // A slow tail is compared with the old tail, not with the old median.
        let old = match difference.quantile == MEDIAN {
            true => old,
            false => table
                .quantile(&values, difference.old_rows.clone(), difference.quantile)
                .into(),
        };
        let is_retry = measure == Measure::Calls && {
            let retries = table.sum(|other| other.measure == Measure::Retries && other.fact.spans() == fact.spans());
            table.count_where(hits.iter().copied(), |at| retries[at] >= 1.0).share() >= 0.5
        };
        // Picks the median request. Values are not negative, so their bit patterns sort in the same order.
        let example = |mut rows: Vec<usize>| {
            if rows.is_empty() {
                return String::new();
            }
            let trace = |at: usize| table.requests[at].trace;
            let order = |&at: &usize| (values[at].to_bits(), durations[at].to_bits(), trace(at));
            let middle = (rows.len() - 1) / 2;
            trace(*rows.select_nth_unstable_by_key(middle, order).1).to_string()
        };
        let traces = Sides {
            old: example(usual),
            new: example(hits.clone()),
        };
        Self {
            difference,
            fact,
            measure,
            old,
            new,
            hits,
            durations: [before, after],
            traces,
            is_retry,
            is_harmful,
        }
    }

    /// The additional share of requests that reach the limit.
    pub fn affected(&self) -> f64 {
        self.difference.new.share() - self.difference.old.share()
    }

    /// The additional requests that reach the limit, before sampling.
    pub fn affected_requests(&self) -> f64 {
        self.affected() * self.difference.new.weight()
    }

    /// The requests that the hits stand for.
    pub fn hit_weight(&self) -> f64 {
        self.difference.table.weight(self.hits.iter().copied())
    }

    /// The increase in the mean of all requests, roughly.
    pub fn growth(&self) -> f64 {
        match self.measure.is_binary() {
            true => self.new - self.old,
            false => (self.new - self.old) * self.difference.new.share(),
        }
    }

    /// `time` is the effect on the time of the same calls, if there is one.
    pub fn finding(&self, time: Option<&Self>, rules: &Rules<'_>, service: &str) -> Finding {
        let Difference {
            table,
            old,
            new,
            confidence,
            ..
        } = self.difference;
        let (fact, operation) = (self.fact, table.operation);
        let message = format!("{}: {}", short(&operation.name), self.words(time, rules, service));
        let is_ignored = rules
            .thresholds
            .ignores(&[&message, &operation.name, fact.name(), fact.detail()]);
        let [caller, callee] = self.link(service);
        let kind = match self.measure {
            Measure::Failed | Measure::Error => Kind::Errors,
            Measure::Calls | Measure::Retries | Measure::Awaited | Measure::Missing | Measure::Steps => Kind::Calls,
            Measure::Tokens => Kind::Tokens,
            Measure::Attribute | Measure::Route | Measure::Place => Kind::Attribute,
            _ => Kind::Time,
        };
        let (what, detail) = match self.measure {
            Measure::Transit => (format!("from {caller}"), String::new()),
            _ => (fact.name().to_owned(), fact.detail().to_owned()),
        };
        // A vanished call is stated as the share of the requests that make it.
        let values = [self.old, self.new].map(|value| {
            if self.measure == Measure::Missing {
                1.0 - value
            } else {
                value
            }
        });
        Finding {
            kind,
            fails: rules.is_rollout() && self.is_harmful && !is_ignored,
            message,
            operation: operation.name.clone(),
            caller: operation.caller.clone(),
            service: first_name([fact.service(), callee]).to_owned(),
            what,
            detail,
            old: rounded(values[0]),
            new: rounded(values[1]),
            times: (values[0] > 0.0).then(|| rounded(values[1] / values[0])),
            confidence: rounded(confidence),
            filter: self.filter(rules, service),
            requests: match rules.is_rollout() {
                true => self.stored_requests(),
                false => Sides {
                    old: [old.hits, old.of],
                    new: [new.hits, new.of],
                },
            },
            traces: self.traces.clone(),
            effects: Vec::new(),
            clue: rules.is_rollout().then(|| Clue::of(self)),
        }
    }

    /// The hits and all requests of each side of a rollout, with the repeats that each row stands for.
    fn stored_requests(&self) -> Sides<[usize; 2]> {
        let Difference { table, column, .. } = self.difference;
        let values = table.sum(|other| std::ptr::eq(other, column));
        let is_hit = |at: &usize| values[*at] >= self.difference.limit;
        let count = |rows: &Range<usize>| [table.stored(rows.clone().filter(is_hit)), table.stored(rows.clone())];
        Sides {
            old: count(&self.difference.old_rows),
            new: count(&self.difference.new_rows),
        }
    }

    /// A TraceQL condition for the affected spans. `service` is the service of a rollout.
    fn filter(&self, rules: &Rules<'_>, service: &str) -> String {
        let fact = self.fact;
        let operation = self.difference.table.operation;
        // In a selection, each fact names its own service, and the operation is the name of the root span.
        let is_selection = rules.subject == Subject::Selection;
        let [caller, callee] = self.link(service);
        let failed = matches!(self.measure, Measure::Failed | Measure::Error).then(|| "span:failed = true".to_owned());
        match (fact, fact.spans()) {
            // Both texts were printed as TraceQL when the fact was made.
            (Fact::Attribute { key, value }, _) => format!("{key} = {value}"),
            (Fact::Transit { caller, .. }, _) if is_selection => {
                all_of([service_is(callee), parent_service_is(caller)])
            }
            (Fact::Transit { .. } | Fact::TransitIn, _) => all_of([service_is(callee), parent_service_is(caller)]),
            (_, Some(spans)) if is_selection => {
                all_of([service_is(&spans.service), Some(name_is(&spans.name)), failed])
            }
            (_, None) if is_selection => all_of([service_is(callee), Some(name_is(&operation.name)), failed]),
            (_, Some(spans)) if spans.name != operation.name => {
                all_of([service_is(callee), Some(name_is(&spans.name)), failed])
            }
            _ => all_of([service_is(callee), operation_is(&operation.name), failed]),
        }
    }

    /// The caller and the callee of a `Transit` fact, or else of the request. `service` is the service of a rollout.
    pub fn link<'s>(&'s self, service: &'s str) -> [&'s str; 2] {
        let (fact, operation) = (self.fact, self.difference.table.operation);
        let own = first_name([&operation.service, service]);
        match fact {
            Fact::Transit { caller, callee, .. } => [first_name([caller.as_str(), own]), callee.as_str()],
            _ => [operation.caller.as_str(), own],
        }
    }

    /// The span's name, with its target if the name says too little.
    pub fn span(&self) -> String {
        let (name, detail) = (self.fact.name(), self.fact.detail());
        let is_vague = is_generic_name(name) || self.measure == Measure::Missing;
        match is_vague && self.measure != Measure::Error && !detail.is_empty() {
            true => format!("{} to {detail}", short(name)),
            false => short(name).to_owned(),
        }
    }

    /// The difference in words, without its operation.
    pub fn words(&self, time: Option<&Self>, rules: &Rules<'_>, service: &str) -> String {
        let (Self { fact, old, new, .. }, operation) = (self, self.difference.table.operation);
        let is_local = rules.subject != Subject::Selection || fact.service() == operation.service;
        let is_own = fact.name() == operation.name && is_local;
        let mut span = self.span();
        if !is_local {
            span += &format!(" ({})", fact.service());
        }
        // A selection may have few traces of one root, where "100 %" would mislead.
        let (others, affected) = (self.difference.old, self.difference.new);
        let (share, usual) = match rules.subject != Subject::Selection {
            true => (
                format!("in {} % of requests", number(affected.share() * 100.0)),
                format!("instead of {} %", number(others.share() * 100.0)),
            ),
            false => (
                format!("in {} of {} selected traces", affected.hits, affected.of),
                format!("and {} of {} others", others.hits, others.of),
            ),
        };
        let shares = format!("{share} {usual}");
        let detail = if fact.detail().is_empty() {
            String::new()
        } else {
            format!(": {}", fact.detail())
        };
        let calls = if *new == 1.0 { "call" } else { "calls" };
        let (old, new) = (number(*old), number(*new));
        let mut words = match self.measure {
            Measure::Error if !is_own => format!("{span} fails {shares}{detail}"),
            Measure::Failed | Measure::Error => format!("fails {shares}{detail}"),
            Measure::Missing => format!("no longer calls {span}: it is missing {shares}"),
            Measure::Transit => {
                let [caller, callee] = self.link(service);
                let call = if fact.name().is_empty() {
                    String::new()
                } else {
                    format!(" for {}", short(fact.name()))
                };
                format!("{new} ms between {caller} and {callee}{call} instead of {old}")
            }
            Measure::Attribute | Measure::Route | Measure::Place => {
                format!("{} = {} {shares}", fact.name(), fact.detail())
            }
            Measure::Calls if self.is_retry => format!("retries {span}, {new} calls instead of {old}"),
            Measure::Calls | Measure::Retries => format!("{new} {calls} of {span} instead of {old}"),
            Measure::Steps => format!("{new} model {calls} instead of {old}"),
            Measure::Tokens => format!("{new} {} tokens instead of {old}", fact.detail()),
            Measure::Awaited => format!("waits for {new} calls one after the other instead of {old}"),
            Measure::Own => format!("{new} ms outside other services instead of {old}"),
            Measure::Lag => format!("its messages wait {new} ms in the queue instead of {old}"),
            Measure::Time if is_own && detail.is_empty() => format!("{new} ms in its own code instead of {old}"),
            Measure::Time => format!("waits {new} ms for {span} instead of {old}"),
            _ => format!("takes {new} ms instead of {old}"),
        };
        if let Some(time) = time {
            words += &format!(", {} ms instead of {}", number(time.new), number(time.old));
        }
        if !self.measure.is_binary() && affected.share() < 0.9 {
            words += &format!(", {share}");
        }
        words
    }
}

fn first_name<const N: usize>(names: [&str; N]) -> &str {
    names.into_iter().find(|name| !name.is_empty()).unwrap_or_default()
}

/// The method of a gRPC name (`shop.v1.Cart/GetCart`); any other name unchanged.
pub fn short(name: &str) -> &str {
    match name.trim_start_matches('/').split_once('/') {
        Some((service, method)) if service.contains('.') && !name.contains(' ') && !method.is_empty() => method,
        _ => name,
    }
}

/// Formats with about two significant digits, but keeps all digits before the point.
pub fn number(value: f64) -> String {
    let scale = match value {
        ..1.0 => 100.0,
        1.0..10.0 => 10.0,
        _ => 1.0,
    };
    ((value * scale).round() / scale).to_string()
}
