//! The status of span metrics: whether remote-write receivers accept them, with their error messages. Pure.

use crds::ConditionType;
use crds::cluster::access::AccessMode;
use crds::cluster::observability::When;
use crds::cluster::security::AuthMode;
use crds::cluster::status::SpanMetricsStatus;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use settings::span_metrics::remote_write::RemoteWriteSettings;

use super::conditions::Conditions;
use super::numbers::saturating_i64;
use crate::admin::ReceiverView;
use crate::cluster::Cluster;
use crate::objects::delivery::Delivery;
use crate::observe::state::ObservedCluster;

pub(super) const TENANT_LABEL_REMEDY: &str = "tenants overwrite each other in a receiver that ignores X-Scope-OrgID, as Prometheus does, \
    so set spec.spanMetrics.tenantLabel: tenant";
/// Granularity of the time of the last write, so that a settled cluster's status does not change.
const STEP_SECONDS: i64 = 600;
/// Granularity of that time in a tenant's status: there may be a thousand tenants, and each change costs a write.
const TENANT_STEP: SignedDuration = SignedDuration::from_hours(1);

/// The nodes' reports on one tenant's receivers or, with `None`, on the cluster's own, each with its pod.
fn receivers<'a>(
    observed: &'a ObservedCluster,
    tenant: Option<&'a str>,
) -> impl Iterator<Item = (&'a str, &'a ReceiverView)> {
    let nodes = observed.nodes.iter();
    let all = nodes.flat_map(|(pod, node)| {
        let receivers = node.span_metrics.iter().flat_map(|view| &view.receivers);
        receivers.map(|receiver| (pod.as_str(), receiver))
    });
    all.filter(move |(_, receiver)| receiver.tenant.as_deref() == tenant)
}

/// Whether one tenant's own receivers or, with `None`, the cluster's have accepted series and report no problem.
pub(super) fn are_written(observed: &ObservedCluster, tenant: Option<&str>) -> Result<(), Delivery> {
    if let Some(problem) = receivers(observed, tenant).find_map(|(_, receiver)| receiver.problem.as_ref()) {
        let message = format!("a receiver does not take the series: {problem:.300}");
        return Err(Delivery::Failed(message));
    }
    if !receivers(observed, tenant).any(|(_, receiver)| receiver.last_written_ms.is_some()) {
        return Err(Delivery::Pending(
            "no node has written series yet: send spans".to_owned(),
        ));
    }
    Ok(())
}

/// A missing credential of one of these receivers, with the remedy.
fn missing(cluster: &Cluster, receivers: &[RemoteWriteSettings]) -> Option<String> {
    let mut files = receivers.iter().flat_map(|receiver| receiver.files());
    let missing = files.find_map(|file| cluster.span_metrics_missing.get(file.file_name()?.to_str()?))?;
    Some(format!(
        "{missing}: create it, or remove the reference from spec.spanMetrics.remoteWrite"
    ))
}

/// Whether a multi-tenant cluster lacks the tokens that scraping needs: a PodMonitor can identify a tenant only by its
/// token.
fn lacks_tokens(cluster: &Cluster) -> bool {
    let auth = &cluster.spec.auth;
    auth.mode == AuthMode::Header && auth.access_mode() == AccessMode::Open
}

/// Sets whether the cluster's receivers accept the metrics; absent if none are generated.
pub(super) fn condition(conditions: &mut Conditions<'_>, cluster: &Cluster, observed: &ObservedCluster) {
    let settings = &cluster.settings.span_metrics;
    if !settings.is_used() {
        return;
    }
    if let Some(message) = missing(cluster, &settings.remote_write) {
        return conditions.set(ConditionType::SpanMetricsWritten, false, "SecretNotFound", message);
    }
    let problem =
        receivers(observed, None).find_map(|(pod, receiver)| Some((pod, receiver, receiver.problem.as_ref()?)));
    if let Some((pod, receiver, problem)) = problem {
        let message = format!("{pod} sends to {}: {problem}", receiver.name);
        return conditions.set(ConditionType::SpanMetricsWritten, false, "NotTaken", message);
    }
    let scrape = cluster.spec.span_metrics.scrape;
    if scrape == When::Always && lacks_tokens(cluster) {
        let message = "there is no PodMonitor, because with several tenants it needs tokens: set spec.auth.access.mode: Required, or use \
                       spec.spanMetrics.remoteWrite and leave out spec.spanMetrics.scrape";
        return conditions.set(ConditionType::SpanMetricsWritten, false, "ScrapeNeedsTokens", message);
    }
    if settings.remote_write.is_empty() {
        let hint = match scrape {
            When::Auto if lacks_tokens(cluster) => {
                "; with several tenants a PodMonitor needs tokens: name a receiver, or set spec.auth.access.mode: Required"
            }
            _ => "",
        };
        let message =
            format!("spec.spanMetrics.remoteWrite names no receiver; nodes show metrics at /metrics/spans{hint}");
        return conditions.set(ConditionType::SpanMetricsWritten, true, "ForScraping", message);
    }
    let names: Vec<_> = settings.remote_write.iter().map(|receiver| receiver.label()).collect();
    conditions.set(
        ConditionType::SpanMetricsWritten,
        true,
        "Written",
        format!("metrics are sent to {}", names.join(", ")),
    );
}

/// The span metrics condition of a tenant with its own receivers.
pub(super) fn tenant_condition(
    conditions: &mut Conditions<'_>,
    cluster: &Cluster,
    observed: &ObservedCluster,
    tenant: &str,
) {
    if let Some(why) = cluster.span_metrics.refused.get(tenant) {
        return conditions.set(
            ConditionType::SpanMetricsWritten,
            false,
            "TargetNotAllowed",
            why.clone(),
        );
    }
    let own = cluster.settings.span_metrics.tenants.get(tenant);
    let Some(own) = own
        .and_then(|own| own.remote_write.as_ref())
        .filter(|own| !own.is_empty())
    else {
        return;
    };
    if let Some(message) = missing(cluster, own) {
        return conditions.set(ConditionType::SpanMetricsWritten, false, "SecretNotFound", message);
    }
    match receivers(observed, Some(tenant)).find_map(|(_, receiver)| Some((receiver, receiver.problem.as_ref()?))) {
        Some((receiver, problem)) => {
            let message = format!("{}: {problem}", receiver.name);
            conditions.set(ConditionType::SpanMetricsWritten, false, "NotTaken", message);
        }
        None => {
            let names: Vec<_> = own.iter().map(|receiver| receiver.label()).collect();
            conditions.set(
                ConditionType::SpanMetricsWritten,
                true,
                "Written",
                format!("metrics are sent to {}", names.join(", ")),
            );
        }
    }
}

/// The cluster's span metrics status, summed over all nodes.
pub(super) fn status(cluster: &Cluster, observed: &ObservedCluster) -> Option<SpanMetricsStatus> {
    if !cluster.settings.span_metrics.is_used() {
        return None;
    }
    let views = || observed.nodes.values().filter_map(|node| node.span_metrics.as_ref());
    let written = receivers(observed, None).filter_map(|(_, receiver)| receiver.last_written_ms);
    let written = written
        .max()
        .and_then(|ms| Timestamp::from_millisecond(saturating_i64(ms)).ok());
    Some(rounded(
        views().map(|view| view.label_sets).sum(),
        views().map(|view| view.overflowed).sum(),
        written,
    ))
}

/// A tenant's span metrics status; `None` if no node reports it. `before` is the previous status.
pub(super) fn tenant_status(
    observed: &ObservedCluster,
    tenant: &str,
    before: Option<&SpanMetricsStatus>,
) -> Option<SpanMetricsStatus> {
    let nodes = observed.nodes.values();
    let views: Vec<_> = nodes
        .filter_map(|node| node.span_metrics.as_ref()?.tenants.get(tenant))
        .collect();
    if views.is_empty() {
        return None;
    }
    let (label_sets, overflowed) = (
        views.iter().map(|view| view.label_sets).sum(),
        views.iter().map(|view| view.overflowed).sum(),
    );
    let written = views.iter().filter_map(|view| view.last_written).max();
    let mut status = rounded(label_sets, overflowed, written);
    if let Some(before) = before {
        keep_while_close(&mut status.label_sets, before.label_sets, label_sets);
        keep_while_close(&mut status.overflowed, before.overflowed, overflowed);
        let is_recent = |then: &&Time| written.is_none_or(|written| written.duration_since(then.0) < TENANT_STEP);
        // Restarted nodes have no time of the last write.
        if let Some(then) = before.last_written.as_ref().filter(is_recent) {
            status.last_written = Some(then.clone());
        }
    }
    Some(status)
}

/// Hysteresis: keeps `before` while `number` is less than two steps from it, so that a value on a boundary does not
/// flap.
fn keep_while_close(reported: &mut i64, before: i64, number: u64) {
    let step = step(before.unsigned_abs());
    if step > 1 && saturating_i64(number).abs_diff(before) < 2 * step {
        *reported = before;
    }
}

/// Rounds the numbers, so that a settled cluster's status does not change.
fn rounded(label_sets: u64, overflowed: u64, written: Option<Timestamp>) -> SpanMetricsStatus {
    let step = written.map(|time| time.as_second() / STEP_SECONDS * STEP_SECONDS);
    SpanMetricsStatus {
        label_sets: two_digits(label_sets),
        overflowed: two_digits(overflowed),
        last_written: step.and_then(|seconds| Timestamp::from_second(seconds).ok()).map(Time),
    }
}

/// Rounds down to two significant digits, and between 10 and 100 to tens: the number of label sets changes with every
/// deployment.
fn two_digits(number: u64) -> i64 {
    let step = step(number);
    saturating_i64(number / step * step)
}

fn step(number: u64) -> u64 {
    match number {
        0..10 => 1,
        10..1_000 => 10,
        _ => 10_u64.pow(number.ilog10() - 1),
    }
}
