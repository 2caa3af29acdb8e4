//! Compares the limits that each tenant has before and after an edit: retention, sampling, redaction, and the limits on senders.
//!
//! No sentence quotes a query or a pattern, which may spell a secret.

use std::collections::BTreeSet;

use crds::cluster::access::{AccessMode, AccessRole};
use crds::cluster::security::{AuthMode, TenancyMode};
use query::TraceSelector;
use serde_json::json;
use settings::access::ANY_TENANT;
use settings::listen::SINGLE_TENANT;
use settings::redaction::with_defaults;
use settings::sampling::{Goal, goal_of};
use settings::{ByteSize, Limits, RedactRule};

use super::{Effect, Finding, fields, wildcard};
use crate::cluster::Cluster;
use crate::cluster::adoption::may_adopt;

/// `has_spans` is false if the cluster is known to have stored nothing.
pub(super) fn compare(before: &Cluster, after: &Cluster, has_spans: bool) -> Vec<Finding> {
    let (old, new) = (&before.settings.limits, &after.settings.limits);
    let is_multitenant = after.spec.auth.mode == AuthMode::Header;
    let of_defaults = of_limits(&old.defaults, &new.defaults, is_multitenant);
    let mut findings = of_defaults.clone();
    let tenants: BTreeSet<&String> = old.tenants.keys().chain(new.tenants.keys()).collect();
    for tenant in tenants {
        let is_new = !old.tenants.contains_key(tenant);
        if is_new && !(has_spans && may_adopt_spans(before, after, tenant)) {
            continue;
        }
        let subject = match is_new {
            true => format!("tenant {tenant}, if it has spans already"),
            false => format!("tenant {tenant}"),
        };
        let own = of_limits(&old.of(tenant), &new.of(tenant), is_multitenant).into_iter();
        let own = own.filter(|finding| !of_defaults.contains(finding));
        findings.extend(own.map(|finding| finding.about(&subject)));
    }
    if let Some(budget) = lowered(old.retention_bytes_max, new.retention_bytes_max) {
        findings.push(Effect::DataDeleted.of(format!("the oldest spans beyond {budget} in all")));
    }
    if let (Some(old), Some(new)) = (&before.settings.backup, &after.settings.backup)
        && new.retention < old.retention
    {
        let sentence = format!("snapshots that were superseded more than {} ago", new.retention);
        findings.push(Effect::DataDeleted.of(sentence));
    }
    findings
}

/// Whether senders could store spans for a tenant before it had a TracingTenant, and the operator gives those to the new one.
fn may_adopt_spans(before: &Cluster, after: &Cluster, tenant: &str) -> bool {
    let auth = &before.spec.auth;
    let has_sender = auth.grants().iter().any(|grant| {
        let covers = grant.tenants_from.is_some() || grant.tenants.iter().any(|id| id == tenant || id == ANY_TENANT);
        covers && grant.roles.contains(&AccessRole::Write)
    });
    let was_created_by_senders = auth.mode == AuthMode::Header
        && auth.tenancy.mode == TenancyMode::Open
        && (has_sender || auth.access_mode() != AccessMode::Required);
    let mut holders = after.tenants.active().filter(|verdict| verdict.tenant_id == tenant);
    (was_created_by_senders || tenant == SINGLE_TENANT)
        && holders.any(|holder| may_adopt((&holder.namespace, &holder.name), &after.namespace, &after.spec))
}

fn of_limits(old: &Limits, new: &Limits, is_multitenant: bool) -> Vec<Finding> {
    if old == new {
        return Vec::new();
    }
    let in_effect = |limits: &Limits| {
        json!(Limits {
            ingest_rate: limits.ingest_rate_where(is_multitenant),
            ..limits.clone()
        })
    };
    let deleted = due(old, new).into_iter().map(|what| Effect::DataDeleted.of(what));
    let ended = ended_rules(old, new).into_iter();
    let of_table = fields::compare("config.limits.defaults", &in_effect(old), &in_effect(new));
    let ended = ended.map(|what| Effect::ProtectionEnds.of(what));
    let thinning = new.keep.iter().filter(|_| new.thins_after().is_some());
    let mut rules = thinning.chain(&new.erase);
    let unjudged = rules
        .any(|query| selects_otherwise(query, old, new))
        .then(|| Effect::Unjudged.of("keep or erase may select other traces by the new classification or prices"));
    let sampled = sampled_out(old, new);
    deleted
        .chain(sampled)
        .chain(ended)
        .chain(unjudged)
        .chain(of_table)
        .collect()
}

/// The new traces that are lost because a sampling rate falls.
fn sampled_out(old: &Limits, new: &Limits) -> Vec<Finding> {
    let mut lost = Vec::new();
    let percent = new.sampling.percent_max();
    let former = old.sampling.percent_max();
    if percent < former {
        lost.push(format!(
            "new traces that sampling drops, failed ones too: it keeps {percent} % instead of {former} %"
        ));
    }
    let is_lowered = |target: &u64| old.sampling.spans_per_second.is_none_or(|former| *target < former);
    if let Some(target) = new.sampling.spans_per_second.filter(is_lowered) {
        lost.push(format!(
            "new traces that sampling drops beyond {target} spans per second, failed ones too"
        ));
    }
    if lowers_a_strategy(old, new) {
        lost.push("new traces that SDKs may no longer send under the sampling strategies".to_owned());
    }
    lost.into_iter().map(|what| Effect::DataDeleted.of(what)).collect()
}

/// Whether any operation may get a lower rate. One without a strategy has that of the static file, which is not known here.
fn lowers_a_strategy(old: &Limits, new: &Limits) -> bool {
    let all = || old.sampling_strategies.iter().chain(&new.sampling_strategies);
    let services = BTreeSet::from_iter(all().map(|one| one.service.as_deref()).chain([None]));
    let operations = BTreeSet::from_iter(all().map(|one| one.operation.as_deref()).chain([None]));
    let is_lowered =
        |service, operation| match [old, new].map(|limits| goal_of(&limits.sampling_strategies, service, operation)) {
            [_, Some(Goal::Percent(100.0))] | [None, None] | [Some(Goal::Percent(0.0)), _] => false,
            [Some(Goal::Percent(old)), Some(Goal::Percent(new))]
            | [Some(Goal::TracesPerSecond(old)), Some(Goal::TracesPerSecond(new))] => new < old,
            _ => true,
        };
    let mut pairs = services
        .iter()
        .flat_map(|service| operations.iter().map(move |operation| (service, operation)));
    pairs.any(|(service, operation)| is_lowered(*service, *operation))
}

/// The stored data that becomes due for deletion.
fn due(old: &Limits, new: &Limits) -> Vec<String> {
    let mut due = Vec::new();
    if new.retention < old.retention {
        due.push(format!(
            "spans older than {}, which are kept for {} now",
            new.retention, old.retention
        ));
    }
    let thins_stored_spans = |age: &settings::Period| *age < old.retention && new.sample_percent() < 100.0;
    if let Some(age) = new.thins_after().filter(thins_stored_spans) {
        let is_lost = |rule: &String| !new.keep.contains(rule);
        let keeps_less = new.sample_percent() < old.sample_percent() || old.keep.iter().any(is_lost);
        if keeps_less || old.thins_after().is_none_or(|former| age < former) {
            due.push(format!(
                "traces older than {age} that keep and keepPercent do not select"
            ));
        }
    }
    match new.erase.iter().filter(|query| !old.erase.contains(query)).count() {
        0 => {}
        count => due.push(format!("traces that match {count} new queries of erase")),
    }
    let budget = lowered(old.retention_bytes_max, new.retention_bytes_max);
    due.extend(budget.map(|budget| format!("a tenant's oldest spans beyond {budget}")));
    due
}

/// Whether a query reads verdicts or costs of spans that the edit changes.
fn selects_otherwise(query: &str, old: &Limits, new: &Limits) -> bool {
    let reads_verdicts = || TraceSelector::parse(query).is_ok_and(|selector| selector.reads_classification());
    (old.classification != new.classification && reads_verdicts())
        || (old.prices != new.prices && query.contains("llm:cost"))
}

/// The new size budget, if it is the first or a lower one.
fn lowered(old: Option<ByteSize>, new: Option<ByteSize>) -> Option<ByteSize> {
    new.filter(|new| old.is_none_or(|old| *new < old))
}

/// The rules of redaction and erasure that end or become weaker.
fn ended_rules(old: &Limits, new: &Limits) -> Vec<String> {
    let kept = with_defaults(&new.redact, &new.redact_disabled);
    let mut ended = Vec::new();
    for rule in with_defaults(&old.redact, &old.redact_disabled) {
        let named = rule.named.map(|named| named.name());
        let label = (rule.name.as_deref().or(rule.attribute.as_deref()).or(named)).unwrap_or("with a pattern");
        match kept.iter().find(|other| covers(other, &rule)) {
            None => ended.push(format!("the redaction rule {label} no longer applies")),
            Some(other) if other.hashes() && !rule.hashes() => {
                ended.push(format!("the redaction rule {label} stores hashes of its values"));
            }
            Some(_) => {}
        }
    }
    match old.erase.iter().filter(|query| !new.erase.contains(query)).count() {
        0 => {}
        count => ended.push(format!("traces that match {count} removed queries of erase are kept")),
    }
    ended
}

fn covers(new: &RedactRule, old: &RedactRule) -> bool {
    match (&new.attribute, &old.attribute) {
        (Some(new), Some(old)) => wildcard::covers(new, old),
        _ => (&new.attribute, &new.pattern, new.named) == (&old.attribute, &old.pattern, old.named),
    }
}
