//! Turns significant differences into findings: one per cause, with a message and example traces, most important first.

use std::collections::BTreeSet;

use query::value::Static;

use crate::answer::{Finding, Kind, Sides, rounded};
use crate::differences::{Difference, MEDIAN, Rules};
use crate::facts::{Fact, Measure};
use crate::statistics::{Count, quantile};

const FINDINGS_MAX: usize = 20;
const ATTRIBUTES_MAX: usize = 10;
/// In a selection, a time that grew by less than this fraction of the largest growth is not reported.
const PART_MIN: f64 = 0.05;

/// A difference with its typical values.
struct Effect<'a> {
    difference: Difference<'a>,
    fact: &'a Fact,
    old: f64,
    new: f64,
    traces: Sides<String>,
    is_retry: bool,
    /// Whether it is a reason to stop a rollout.
    is_harmful: bool,
}

/// `service` is the service of a rollout, whose facts do not include one.
pub(crate) fn findings(mut differences: Vec<Difference<'_>>, rules: &Rules<'_>, service: &str) -> Vec<Finding> {
    // Where both quantiles differ, the median is reported.
    differences.sort_by_key(|one| (one.table.operation, one.column.fact, one.quantile != MEDIAN));
    differences.dedup_by_key(|one| (one.table.operation, one.column.fact));
    let effects: Vec<Effect<'_>> = differences.into_iter().map(|one| Effect::of(one, rules)).collect();
    let mut ranked = Vec::new();
    for effects in effects.chunk_by(|one, next| one.difference.table.operation == next.difference.table.operation) {
        let of = |measure| effects.iter().filter(move |effect| effect.fact.measure == measure);
        let largest = of(Measure::Time).map(Effect::growth).fold(f64::MIN_POSITIVE, f64::max);
        for effect in effects {
            let same_span = |measure| of(measure).find(|other| *other.fact == effect.fact.with(measure));
            let is_explained_by = |measure| of(measure).map(Effect::growth).sum::<f64>() >= effect.growth() / 2.0;
            let time = match effect.fact.measure {
                Measure::Duration if is_explained_by(Measure::Time) => continue,
                Measure::Failed if is_explained_by(Measure::Error) => continue,
                Measure::Awaited if of(Measure::Calls).next().is_some() => continue,
                Measure::Time if same_span(Measure::Calls).is_some() => continue,
                Measure::Time if !rules.is_rollout && effect.growth() < largest * PART_MIN => continue,
                Measure::Calls => same_span(Measure::Time),
                _ => None,
            };
            let part = if effect.fact.measure == Measure::Time {
                effect.growth() / largest
            } else {
                1.0
            };
            let weight = effect.difference.table.share * effect.affected() * part;
            ranked.push((weight, effect.finding(time, rules, service)));
        }
    }
    let class = |finding: &Finding| (!finding.fails, finding.kind == Kind::Attribute);
    ranked.sort_by(|a, b| class(&a.1).cmp(&class(&b.1)).then(b.0.total_cmp(&a.0)));
    let (mut others, mut keys) = (0..FINDINGS_MAX, BTreeSet::new());
    let findings = ranked.into_iter().map(|(_, finding)| finding);
    let findings = findings.filter(|finding| match finding.kind {
        Kind::Attribute => keys.len() < ATTRIBUTES_MAX && keys.insert(finding.what.clone()),
        _ => others.next().is_some(),
    });
    findings.collect()
}

impl<'a> Effect<'a> {
    fn of(difference: Difference<'a>, rules: &Rules<'_>) -> Self {
        let Difference {
            table, column, limit, ..
        } = difference;
        let fact = column.fact;
        let (values, durations) = (
            table.sum(|other| std::ptr::eq(other, column)),
            table.total(Measure::Duration),
        );
        let hits: Vec<usize> = difference.new_rows.clone().filter(|at| values[*at] >= limit).collect();
        let usual: Vec<usize> = difference.old_rows.clone().filter(|at| values[*at] < limit).collect();
        let of_hits = |values: &[f32]| hits.iter().map(|at| values[*at]).collect::<Vec<_>>();
        let medians = |values: &[f32]| {
            [&values[difference.old_rows.clone()], &of_hits(values)].map(|side| f64::from(quantile(side, MEDIAN)))
        };
        let [old, new] = if fact.measure.is_binary() {
            [difference.old.share(), difference.new.share()]
        } else {
            medians(&values)
        };
        let is_harmful = match fact.measure {
            // A new call that is made once is usually a feature. If its target is not called more often, the call was
            // only renamed.
            Measure::Calls if column.old == 0 => {
                let of_target =
                    table.sum(|other| other.fact.measure == Measure::Calls && other.fact.detail == fact.detail);
                let [before, after] = medians(&of_target);
                new > 1.0 && after - before >= new / 2.0
            }
            // Time also moves between spans, when a concurrent call gets faster or a span is no longer recorded.
            Measure::Time => {
                let [before, after] = medians(&durations);
                rules.together && after - before >= (new - old) / 4.0
            }
            Measure::Duration => rules.together,
            _ => true,
        };
        // A slow tail is compared with the old tail, not with the old median.
        let old = match difference.quantile == MEDIAN {
            true => old,
            false => quantile(&values[difference.old_rows.clone()], difference.quantile).into(),
        };
        let is_retry = fact.measure == Measure::Calls && {
            let retries = fact.with(Measure::Retries);
            Count::reaching(&of_hits(&table.sum(|other| *other.fact == retries)), 1.0).share() >= 0.5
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
            new: example(hits),
        };
        Self {
            difference,
            fact,
            old,
            new,
            traces,
            is_retry,
            is_harmful,
        }
    }

    /// The additional share of requests that reach the limit.
    fn affected(&self) -> f64 {
        self.difference.new.share() - self.difference.old.share()
    }

    /// The increase in the mean of all requests, roughly.
    fn growth(&self) -> f64 {
        match self.fact.measure.is_binary() {
            true => self.new - self.old,
            false => (self.new - self.old) * self.difference.new.share(),
        }
    }

    /// `time` is the effect on the time of the same calls, if there is one.
    fn finding(&self, time: Option<&Self>, rules: &Rules<'_>, service: &str) -> Finding {
        let Difference {
            table,
            old,
            new,
            confidence,
            ..
        } = self.difference;
        let (fact, operation) = (self.fact, table.operation);
        let message = self.message(time, rules);
        let texts = [&message, &operation.name, &fact.name, &fact.detail];
        let is_ignored = rules
            .thresholds
            .ignore
            .iter()
            .any(|part| texts.iter().any(|text| text.contains(part)));
        let service = [&*fact.service, &operation.service]
            .into_iter()
            .find(|name| !name.is_empty())
            .unwrap_or(service);
        let name = if fact.name.is_empty() {
            &operation.name
        } else {
            &fact.name
        };
        let spans = format!(
            "resource.service.name = {} && name = {}",
            Static::str(service),
            Static::str(name)
        );
        let (kind, filter) = match fact.measure {
            Measure::Failed | Measure::Error => (Kind::Errors, format!("{spans} && status = error")),
            Measure::Calls | Measure::Retries | Measure::Awaited => (Kind::Calls, spans),
            Measure::Duration | Measure::Time => (Kind::Time, spans),
            Measure::Attribute => (Kind::Attribute, format!("{} = {}", fact.name, fact.detail)),
        };
        Finding {
            kind,
            fails: rules.is_rollout && self.is_harmful && !is_ignored,
            message,
            operation: operation.name.clone(),
            caller: operation.caller.clone(),
            service: service.to_owned(),
            what: fact.name.clone(),
            detail: fact.detail.clone(),
            old: rounded(self.old),
            new: rounded(self.new),
            times: (self.old > 0.0).then(|| rounded(self.new / self.old)),
            confidence: rounded(confidence),
            filter,
            requests: Sides {
                old: [old.hits, old.of],
                new: [new.hits, new.of],
            },
            traces: self.traces.clone(),
        }
    }

    fn message(&self, time: Option<&Self>, rules: &Rules<'_>) -> String {
        let (Self { fact, old, new, .. }, operation) = (self, self.difference.table.operation);
        let is_own = fact.name == operation.name && fact.service == operation.service;
        let span = match fact.service == operation.service {
            true => short(&fact.name).to_owned(),
            false => format!("{} ({})", short(&fact.name), fact.service),
        };
        // A selection may have few traces of one root, where "100 %" would mislead.
        let (others, affected) = (self.difference.old, self.difference.new);
        let (share, usual) = match rules.is_rollout {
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
        let detail = if fact.detail.is_empty() {
            String::new()
        } else {
            format!(": {}", fact.detail)
        };
        let calls = if *new == 1.0 { "call" } else { "calls" };
        let (old, new) = (number(*old), number(*new));
        let mut words = match fact.measure {
            Measure::Error if !is_own => format!("{span} fails {shares}{detail}"),
            Measure::Failed | Measure::Error => format!("fails {shares}{detail}"),
            Measure::Attribute => format!("{} = {} {shares}", fact.name, fact.detail),
            Measure::Calls if self.is_retry => format!("retries {span}, {new} calls instead of {old}"),
            Measure::Calls | Measure::Retries => format!("{new} {calls} of {span} instead of {old}"),
            Measure::Awaited => format!("waits for {new} calls one after the other instead of {old}"),
            Measure::Duration => format!("takes {new} ms instead of {old}"),
            Measure::Time if is_own && detail.is_empty() => format!("{new} ms in its own code instead of {old}"),
            Measure::Time => format!("waits {new} ms for {span} instead of {old}"),
        };
        if let Some(time) = time {
            words += &format!(", {} ms instead of {}", number(time.new), number(time.old));
        }
        if !fact.measure.is_binary() && affected.share() < 0.9 {
            words += &format!(", {share}");
        }
        format!("{}: {words}", short(&operation.name))
    }
}

/// The method of a gRPC name (`shop.v1.Cart/GetCart`); any other name unchanged.
pub(crate) fn short(name: &str) -> &str {
    match name.trim_start_matches('/').split_once('/') {
        Some((service, method)) if service.contains('.') && !name.contains(' ') && !method.is_empty() => method,
        _ => name,
    }
}

/// Formats with about two significant digits, but keeps all digits before the point.
fn number(value: f64) -> String {
    let scale = match value {
        ..1.0 => 100.0,
        1.0..10.0 => 10.0,
        _ => 1.0,
    };
    ((value * scale).round() / scale).to_string()
}
