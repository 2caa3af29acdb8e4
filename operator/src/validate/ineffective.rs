//! Finds the valid fields that do nothing: those of a section that is switched off, and those of which a node would warn. Pure.
//!
//! Such a field is not refused, or switching a section off would fail. **Always holds:** no message quotes a value that may be
//! a secret, and a tenant's fields are named only in its own verdict.

use crds::TracingClusterSpec;
use crds::cluster::access::{AccessMode, AccessRole, Restriction};
use crds::cluster::autoscaling::AutoscalingMode;
use crds::cluster::security::{AuthMode, TenancyMode};
use serde_json::{Value, json};
use settings::{AccessSettings, Grant, NodeSettings};

use super::settings_of::spec_field;
use crate::cluster::tenants::Candidate;
use crate::cluster::{Cluster, Problem, privacy};
use crate::objects::scanners::{self, Release};

/// The fields of a section that a switch makes unused.
enum Unused {
    All,
    Only(&'static [&'static str]),
    Except(&'static [&'static str]),
}
use Unused::{All, Except, Only};

/// A section of the spec, its switch, a value of that, and the fields that are then unused.
#[rustfmt::skip]
const SWITCHES: &[(&str, &str, &str, Unused)] = &[
    ("autoscaling", "mode", "Disabled", Except(&["scaleUp"])),
    ("autoscaling", "mode", "External", Only(&["targets", "scaleDown"])),
    ("exposure.gateway", "enabled", "false", All),
    ("exposure.ingress", "enabled", "false", All),
    ("exposure.networkPolicy", "enabled", "false", All),
    ("exposure.route", "enabled", "false", All),
    ("exposure.service", "type", "ClusterIP", Only(&["loadBalancerClass"])),
    ("exposure.service", "type", "NodePort", Only(&["loadBalancerClass"])),
    ("grafana.dashboards", "mode", "Disabled", All),
    ("grafana.datasource", "enabled", "false", Only(&["isDefault"])),
    ("grafana.sidecar", "enabled", "Never", Only(&["kind", "labelValue"])),
    ("incidents", "enabled", "false", All),
    ("observability.prometheusRule", "enabled", "Never", All),
    ("receivers.jaeger", "enabled", "false", All),
    ("receivers.jaeger", "udp", "false", Only(&["tenant"])),
    ("receivers.otlp.grpc", "enabled", "false", Only(&["port"])),
    ("receivers.otlp.http", "enabled", "false", Only(&["port"])),
    ("receivers.xray", "enabled", "false", All),
    ("scanners", "mode", "External", Only(&["minReplicas", "scaleDown"])),
    ("scanners.serviceAccount", "create", "false", Only(&["annotations"])),
    ("serviceAccount", "create", "false", Only(&["annotations"])),
    ("spanMetrics", "enabled", "Never", All),
];

/// Sets [`Cluster::ineffective`], and the same in each tenant's verdict.
pub(super) fn record(cluster: &mut Cluster, candidates: &[Candidate]) {
    let mut own = switched_off(cluster);
    own.extend(of_scanners_overlay(cluster));
    let (settings, spec) = (&cluster.settings, json!(cluster.spec));
    let of_limits = [redaction::warnings(settings), settings.limits.thinning_warnings()].concat();
    for warning in of_limits.into_iter().chain(settings.warnings()) {
        let message = in_camel_case(&warning.message, &["thin_after", "keep_percent"]);
        let Some((section, rest)) = warning.field.split_once(".tenants.") else {
            own.push(Problem::new(of_cluster(&warning.field, &spec), message));
            continue;
        };
        // One id may begin with another and a dot.
        let accepted = cluster
            .tenants
            .verdicts
            .iter_mut()
            .filter(|verdict| verdict.outcome.is_ok());
        let owners =
            accepted.filter_map(|verdict| Some((rest.strip_prefix(&verdict.tenant_id)?.strip_prefix('.')?, verdict)));
        if let Some((field, verdict)) = owners.min_by_key(|(field, _)| field.len()) {
            verdict.ineffective.push(Problem::new(in_spec(section, field), message));
        }
    }
    let mode = cluster.spec.auth.access_mode();
    if mode != AccessMode::Open {
        let grants = cluster.spec.auth.grants().iter();
        let grants = grants.map(|grant| (&grant.name, &grant.roles, &grant.restriction));
        own.extend(of_grants("spec.auth.access", grants));
    }
    for Candidate { tenant, .. } in candidates
        .iter()
        .filter(|one| one.tenant.spec.access != Default::default())
    {
        let mut verdicts = cluster.tenants.verdicts.iter_mut();
        let Some(verdict) = verdicts.find(|verdict| verdict.is_about(tenant)) else {
            continue;
        };
        let grants = tenant.spec.access.grants.iter();
        verdict.ineffective.extend(match mode {
            AccessMode::Open => vec![Problem::new(
                "spec.access",
                "is unused while the cluster's spec.auth.access.mode is Open",
            )],
            _ => of_grants(
                "spec.access",
                grants.map(|grant| (&grant.name, &grant.roles, &grant.restriction)),
            ),
        });
    }
    cluster.ineffective = own;
}

/// The fields that differ from their defaults, and that another field makes unused.
fn switched_off(cluster: &Cluster) -> Vec<Problem> {
    let (spec, limits) = (&cluster.spec, &cluster.settings.limits);
    let least = json!({"storage": spec.storage, "scanners": {"serviceAccount": {}}});
    let defaults = json!(serde_json::from_value::<TracingClusterSpec>(least).ok());
    let (written, mut problems) = (json!(spec), Vec::<Problem>::new());
    let mut add = |section: &str, switch: &str, unused: &Unused, why: &str| {
        for (key, value) in at(&written, section).as_object().into_iter().flatten() {
            let is_unused = match unused {
                All => true,
                Only(keys) => keys.contains(&key.as_str()),
                Except(keys) => !keys.contains(&key.as_str()),
            };
            let is_written = *value != at(&defaults, section)[key] && *value != json!([]);
            let field = format!("spec.{section}.{key}");
            if is_unused && is_written && key != switch && problems.iter().all(|known| known.field != field) {
                problems.push(Problem::new(field, format!("is unused {why}")));
            }
        }
    };
    for (section, switch, off, unused) in SWITCHES {
        if at(&written, section)[switch].to_string().trim_matches('"') == *off {
            add(section, switch, unused, &format!("while {switch} is {off}"));
        }
    }
    // The fields that depend on several others.
    let is_never = |section| at(&written, section)["enabled"] == "Never";
    if spec.autoscaling.mode != AutoscalingMode::Operator {
        let why = "unless the mode is Operator";
        add("autoscaling.scaleUp", "", &Except(&["maxStep"]), why);
    }
    if spec.scanners.is_some()
        && spec
            .autoscaling
            .targets
            .as_ref()
            .is_some_and(|own| own.query_queue_depth.is_some())
    {
        let why = "with spec.scanners, because queries add scanners instead of nodes";
        add("autoscaling.targets", "", &Only(&["queryQueueDepth"]), why);
    }
    if spec.auth.access_mode() == AccessMode::Open {
        add("auth.access", "mode", &All, "while mode is Open");
    }
    if spec.auth.mode == AuthMode::None || spec.auth.tenancy.mode == TenancyMode::Strict {
        let why = "without auth.mode Header and tenancy.mode Open";
        add("auth.tenancy", "", &Only(&["maxTenants"]), why);
    }
    if at(&written, "grafana.dashboards")["mode"] == "Disabled" {
        for section in ["grafana.operator", "grafana.sidecar"]
            .into_iter()
            .filter(|section| is_never(section))
        {
            add(
                section,
                "enabled",
                &All,
                "while enabled is Never and dashboards are Disabled",
            );
        }
    }
    if is_never("observability.serviceMonitor") && is_never("observability.podMonitor") {
        add(
            "observability.serviceMonitor",
            "enabled",
            &All,
            "while no monitor is enabled",
        );
    }
    if cluster.settings.incidents.receivers.is_empty() {
        add("incidents", "", &Only(&["externalUrl"]), "without receivers");
    }
    if spec.retention.thin_after.is_none() && limits.tenants.values().all(|own| own.thin_after.flatten().is_none()) {
        add("retention", "", &Only(&["keepPercent"]), "without thinAfter");
    }
    problems
}

/// The parts of the scanners' pod template that belong to the operator.
fn of_scanners_overlay(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    let pool = cluster.scanners.as_deref();
    let ignored = pool.map(|pool| scanners::template(cluster, pool, &Release::of(cluster)).1);
    let problem = |path| {
        Problem::new(
            format!("spec.scanners.podTemplate.{path}"),
            "belongs to the operator, and is ignored",
        )
    };
    ignored.unwrap_or_default().0.into_iter().map(problem)
}

fn at<'a>(tree: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(tree, |tree, key| &tree[key])
}

/// The node's warnings about the views of grants.
fn of_grants<'a>(
    place: &str,
    grants: impl Iterator<Item = (&'a String, &'a Vec<AccessRole>, &'a Restriction)>,
) -> Vec<Problem> {
    let grants = grants.map(|(name, roles, restriction)| {
        let grant = Grant {
            name: name.clone(),
            roles: roles.iter().copied().map(privacy::role).collect(),
            ..Grant::default()
        };
        privacy::restricted(grant, restriction)
    });
    let access = AccessSettings {
        mode: settings::AccessMode::Required,
        grants: grants.collect(),
        ..AccessSettings::default()
    };
    let settings = NodeSettings {
        access: Some(access),
        ..NodeSettings::default()
    };
    let warnings = redaction::warnings(&settings).into_iter();
    let field = |field: &str| format!("{place}{}", camel_case(&indexed(field.trim_start_matches("access"))));
    warnings
        .map(|warning| Problem::new(field(&warning.field), warning.message))
        .collect()
}

/// The field of a TracingCluster from which a setting comes.
fn of_cluster(setting: &str, spec: &Value) -> String {
    let (section, field) = setting.split_once('.').unwrap_or_default();
    let found = in_spec(section, field.trim_start_matches("defaults."));
    // The raw settings may have the field instead.
    let pointer = found
        .trim_start_matches("spec")
        .replace(['.', '['], "/")
        .replace(']', "");
    match spec.pointer(&pointer) {
        Some(value) if !value.is_null() => found,
        _ => spec_field(&indexed(setting)),
    }
}

/// The name that both kinds of resource have for a field of a section of the settings.
fn in_spec(section: &str, field: &str) -> String {
    let of_retention = ["keep", "erase", "thin_after"]
        .iter()
        .any(|name| field.starts_with(name));
    let section = if section == "limits" && of_retention {
        "retention"
    } else {
        section
    };
    camel_case(&indexed(&format!("spec.{section}.{field}"))).replace(".links.custom", ".links")
}

/// A path whose indexes are in brackets.
fn indexed(path: &str) -> String {
    let mut parts = path.split('.');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |path, part| match part.parse::<usize>() {
        Ok(index) => format!("{path}[{index}]"),
        Err(_) => format!("{path}.{part}"),
    })
}

fn in_camel_case(message: &str, names: &[&str]) -> String {
    names.iter().fold(message.to_owned(), |message, name| {
        message.replace(name, &camel_case(name))
    })
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |mut joined, word| {
        let mut letters = word.chars();
        joined.extend(
            letters
                .next()
                .map(|letter| letter.to_ascii_uppercase())
                .into_iter()
                .chain(letters),
        );
        joined
    })
}
