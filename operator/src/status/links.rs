//! Whether the links between traces, logs and metrics work in each Grafana: `status.links` and `LinksReady`. Pure.
//!
//! A link works if Grafana is seen to have its data source and, for metrics, the series are seen to arrive there. The operator sends
//! no query to Loki or Prometheus. `status.links` has every link, and the condition only those that are in use.

use std::collections::{BTreeMap, BTreeSet};

use crds::ConditionType;
use crds::cluster::grafana::Correlations;
use crds::cluster::security::AuthMode;
use crds::cluster::status::LinkStatus;
use kube::ResourceExt as _;
use kube::core::DynamicObject;
use settings::span_metrics::processors::Processor;

use super::conditions::Conditions;
use super::span_metrics::{self, TENANT_LABEL_REMEDY};
use crate::cluster::Cluster;
use crate::names;
use crate::objects::Objects;
use crate::objects::delivery::Delivery::{self, Confirmed, Failed, Pending};
use crate::objects::grafana::inventory::{Coverage, ForeignDatasource, Inventory, LOKI, PROMETHEUS, host_of};
use crate::objects::grafana::json_data::Series;
use crate::objects::grafana::{Datasource, Target, Way};
use crate::observe::state::ObservedCluster;

/// The candidates that a message names.
const CANDIDATES_MAX: usize = 5;

/// A link from a span to another data source.
struct Link {
    /// The key in `jsonData`.
    key: &'static str,
    /// The field of `spec.grafana.correlations`.
    field: &'static str,
    /// The type of the other data source, and its name in messages.
    kind: &'static str,
    product: &'static str,
}

const LOGS: Link = Link {
    key: "tracesToLogsV2",
    field: "logsDatasourceUid",
    kind: LOKI,
    product: "Loki",
};
const METRICS: Link = Link {
    key: "tracesToMetrics",
    field: "metricsDatasourceUid",
    kind: PROMETHEUS,
    product: "Prometheus",
};
const SERVICE_GRAPH: Link = Link {
    key: "serviceMap",
    ..METRICS
};

/// The status of the links; `before` while the objects are not applied.
pub(super) fn update(
    conditions: &mut Conditions<'_>,
    cluster: &Cluster,
    observed: &ObservedCluster,
    objects: Option<&Objects>,
    before: &[LinkStatus],
) -> Vec<LinkStatus> {
    let Some(objects) = objects else {
        conditions.keep(ConditionType::LinksReady);
        return before.to_vec();
    };
    // grafana-operator's kinds may be served although Grafana is reached in another way.
    let is_idle =
        |target: &Target| target.way == Way::Operator && !target.inventory.is_seen() && objects.grafanas.len() > 1;
    let scraping = scraping(cluster, objects);
    let tenants = cluster.tenants.active();
    let correlations = tenants.map(|verdict| (verdict.tenant_id.as_str(), &verdict.grafana.correlations));
    let correlations = BTreeMap::from_iter(correlations);
    let mut links = Vec::new();
    let mut in_use = Vec::new();
    for target in objects.grafanas.iter().filter(|target| !is_idle(target)) {
        let judge = Judge {
            cluster,
            observed,
            scraping: &scraping,
            correlations: &correlations,
            inventory: &target.inventory,
        };
        for finding in judge.worst_of(target) {
            let is_in_use = finding.is_in_use;
            let link = finding.into_status(target.way.name(cluster), &target.inventory);
            in_use.extend(is_in_use.then(|| link.clone()));
            links.push(link);
        }
    }
    set_condition(conditions, &in_use);
    links
}

fn set_condition(conditions: &mut Conditions<'_>, links: &[LinkStatus]) {
    let summary = |state: &str| {
        let mut alike = links.iter().filter(|link| link.state == state);
        let first = alike.next()?;
        let more = alike.next().map_or("", |_| "; status.links has the others");
        Some(format!("{}: {}{more}", first.name, first.message))
    };
    if let Some(message) = summary("NeedsSetting") {
        conditions.set(ConditionType::LinksReady, false, "NeedsSetting", message);
    } else if let Some(message) = summary("Unknown") {
        conditions.set_unknown(ConditionType::LinksReady, "Unconfirmed", message);
    } else if !links.is_empty() {
        let names = BTreeSet::from_iter(links.iter().map(|link| link.name.as_str()));
        conditions.set(
            ConditionType::LinksReady,
            true,
            "Linked",
            format!("these links work: {}", Vec::from_iter(names).join(", ")),
        );
    }
}

/// One link of one data source.
struct Finding<'a> {
    name: &'static str,
    tenant: Option<&'a str>,
    /// The uid of the other data source.
    uid: Option<&'a str>,
    evidence: Delivery,
    /// Whether the other side of the link exists, or the user has begun to set it up.
    is_in_use: bool,
}

impl Finding<'_> {
    fn rank(&self) -> (bool, u8) {
        let by_evidence = match self.evidence {
            Failed(_) => 0,
            Pending(_) => 1,
            Confirmed(_) => 2,
        };
        (!self.is_in_use, by_evidence)
    }

    fn into_status(self, target: &str, inventory: &Inventory) -> LinkStatus {
        let (state, message) = match self.evidence {
            Failed(message) => ("NeedsSetting", message),
            Pending(message) => ("Unknown", message),
            Confirmed(message) => ("Works", message),
        };
        let other = self.uid.and_then(|uid| inventory.find(uid));
        let mut status = LinkStatus::default();
        target.clone_into(&mut status.target);
        self.name.clone_into(&mut status.name);
        state.clone_into(&mut status.state);
        status.datasource_uid = self.uid.map(str::to_owned);
        status.datasource_name = other.map(|other| other.name.chars().take(190).collect());
        status.message = match self.tenant {
            Some(tenant) => format!("for tenant {tenant}, {message}"),
            None => message,
        };
        status
    }
}

struct Judge<'a> {
    cluster: &'a Cluster,
    observed: &'a ObservedCluster,
    scraping: &'a Result<(), Delivery>,
    /// The correlations of each TracingTenant, by its id.
    correlations: &'a BTreeMap<&'a str, &'a Correlations>,
    inventory: &'a Inventory,
}

impl<'a> Judge<'a> {
    /// For each link the first data source that fares worst. Data sources of views count only where there are no others.
    fn worst_of(&self, target: &'a Target) -> Vec<Finding<'a>> {
        let has_whole = target.written().any(|source| source.grant.is_none());
        let sources = target.written().filter(|source| source.grant.is_none() || !has_whole);
        let worst = sources
            .map(|source| self.findings(source))
            .reduce(|mut worst, findings| {
                for (worst, finding) in worst.iter_mut().zip(findings) {
                    if finding.rank() < worst.rank() {
                        *worst = finding;
                    }
                }
                worst
            });
        worst.into_iter().flatten().collect()
    }

    fn findings(&self, source: &'a Datasource) -> [Finding<'a>; 5] {
        let series = Series::of(self.cluster, source.tenant.as_deref());
        let uid_of = |link: &Link| {
            source
                .json_data
                .get(link.key)
                .and_then(|link| link["datasourceUid"].as_str())
        };
        let is_in_use = |link: &Link| {
            let has_destination = uid_of(link).is_some() || !self.inventory.candidates(link.kind).is_empty();
            has_destination && (link.kind == LOKI || series.generator.makes_any())
        };
        let finding = |name, link: &Link, evidence| Finding {
            is_in_use: is_in_use(link),
            name,
            tenant: source.tenant.as_deref(),
            uid: uid_of(link),
            evidence,
        };
        let loki = self.destination(&LOGS, uid_of(&LOGS));
        let logs = loki
            .clone()
            .map(|loki| Confirmed(format!("spans link to {}", loki.describe())));
        let logs_back = loki.map(|loki| self.way_back(source, loki, None));

        let prometheus = |link: &Link, part| {
            generated(&series, part)?;
            let prometheus = self.destination(link, uid_of(link))?;
            self.arrival(source, &series, prometheus).map(|()| prometheus)
        };
        let metrics = prometheus(&METRICS, Processor::SpanMetricsCount);
        let metrics = metrics.map(|prometheus| Confirmed(format!("spans link to {}", prometheus.describe())));
        let graph = prometheus(&SERVICE_GRAPH, Processor::ServiceGraphsRequest).map(|prometheus| {
            let filter = series.tenant_matcher.as_ref();
            let note = filter.map(|matcher| format!(", with all tenants unless its query has the filter {matcher}"));
            Confirmed(format!(
                "the graph is read from {}{}",
                prometheus.describe(),
                note.unwrap_or_default()
            ))
        });
        let metrics_back = prometheus(&METRICS, Processor::SpanMetricsLatency).map(|prometheus| {
            let link = self.way_back(source, prometheus, Some(&series.generator.exemplar_label));
            self.exemplar_storage(prometheus)
                .map_or(link.clone(), |missing| link.min(missing))
        });
        // Exemplars are off in a default Prometheus, so a user has to opt in.
        let linked_prometheus = uid_of(&METRICS).and_then(|uid| self.inventory.find(uid));
        let has_exemplar_links = linked_prometheus.is_some_and(|prometheus| !prometheus.trace_links.is_empty());
        let evidence = |result: Result<Delivery, Delivery>| result.unwrap_or_else(|obstacle| obstacle);
        [
            finding("logs", &LOGS, evidence(logs)),
            finding("metrics", &METRICS, evidence(metrics)),
            finding("serviceGraph", &SERVICE_GRAPH, evidence(graph)),
            finding("logsToTraces", &LOGS, evidence(logs_back)),
            Finding {
                is_in_use: is_in_use(&METRICS) && has_exemplar_links,
                ..finding("metricsToTraces", &METRICS, evidence(metrics_back))
            },
        ]
    }

    /// The data source that a link names, or why it is not known to be there.
    fn destination(&self, link: &Link, uid: Option<&str>) -> Result<&'a ForeignDatasource, Delivery> {
        let Link { field, product, .. } = link;
        if let Coverage::Unseen(reason) = &self.inventory.coverage {
            return Err(Pending(format!("Grafana's data sources are not known: {reason}")));
        }
        if let Some(found) = uid.and_then(|uid| self.inventory.find(uid)) {
            return Ok(found);
        }
        let is_complete = self.inventory.coverage == Coverage::Complete;
        let candidates = self.inventory.candidates(link.kind);
        let named = Vec::from_iter(candidates.iter().take(CANDIDATES_MAX).map(|other| other.describe()));
        let example = candidates
            .iter()
            .find_map(|other| other.uid.as_deref())
            .unwrap_or("UID");
        let line = format!("spec.grafana.correlations.{field}: {example}");
        let seen = match candidates.len() {
            0 if is_complete => format!("Grafana has no {product}"),
            0 => format!("the operator sees no {product}, and reads neither Secrets nor Grafana's database"),
            count if count > CANDIDATES_MAX => {
                format!("Grafana has {} and {} more", named.join(", "), count - CANDIDATES_MAX)
            }
            _ => format!("Grafana has {}", named.join(", ")),
        };
        Err(match uid {
            Some(uid) if is_complete => Failed(format!("there is no data source {uid}; {seen}: set {line}")),
            Some(uid) => Pending(format!(
                "data source {uid} is not seen; {seen}: if the uid is wrong, set {line}"
            )),
            None if candidates.is_empty() && link.kind == LOKI => Failed(format!(
                "{seen}: set {line}, or add its data source; with --loki-url, {}",
                self.command()
            )),
            None if candidates.is_empty() => Failed(format!("{seen}: add its data source, or set {line}")),
            None => Failed(format!("{seen}: choose the one to link to, as in {line}")),
        })
    }

    /// Whether the series of a data source's spans reach `prometheus`, apart from those of other tenants.
    fn arrival(&self, source: &Datasource, series: &Series, prometheus: &ForeignDatasource) -> Result<(), Delivery> {
        let Self { cluster, .. } = self;
        let tenant = source.tenant.as_deref().unwrap_or(settings::listen::SINGLE_TENANT);
        let settings = &cluster.settings.span_metrics;
        let receivers = settings.remote_write_of(tenant);
        if receivers.is_empty() {
            return self.scraping.clone();
        }
        let own = self.correlations.get(tenant).copied();
        let is_named = |uids: &Correlations| {
            [&uids.metrics_datasource_uid, &uids.service_map_datasource_uid].contains(&&prometheus.uid)
        };
        // A tenant with a data source of its own has a receiver that tells tenants apart.
        let is_tenants_own = own.is_some_and(is_named);
        let has_own_receivers = settings
            .tenants
            .get(tenant)
            .is_some_and(|own| own.remote_write.is_some());
        let is_shared = cluster.spec.auth.mode == AuthMode::Header && source.tenant.is_some() && !has_own_receivers;
        if is_shared && series.tenant_matcher.is_none() && !is_tenants_own {
            return Err(Failed(format!(
                "the series do not name their tenant: {TENANT_LABEL_REMEDY}"
            )));
        }
        span_metrics::are_written(self.observed, has_own_receivers.then_some(tenant))?;
        let mut hosts = receivers.iter().filter_map(|receiver| host_of(&receiver.url));
        let is_receiver = hosts.any(|host| {
            prometheus
                .host
                .as_deref()
                .is_some_and(|read| is_same_service(read, &host))
        });
        if is_receiver || is_tenants_own || is_named(&cluster.spec.grafana.correlations) {
            return Ok(());
        }
        Err(Pending(format!(
            "the series are written to another host than {} reads: if it has them, set spec.grafana.correlations.{}: {}",
            prometheus.describe(),
            METRICS.field,
            prometheus.uid.as_deref().unwrap_or_default()
        )))
    }

    /// Whether `other` links to `source`; an exemplar by the label `label`.
    fn way_back(&self, source: &Datasource, other: &ForeignDatasource, label: Option<&str>) -> Delivery {
        let mut links = other.trace_links.iter();
        let key = label.map_or("derivedFields", |_| "exemplarTraceIdDestinations");
        if links.any(|link| link.datasource_uid == source.uid && label.is_none_or(|label| link.name == label)) {
            Confirmed(format!("{} has {key} for the traces", other.describe()))
        } else {
            Failed(format!(
                "{} lacks {key} for the traces: {}",
                other.describe(),
                self.command()
            ))
        }
    }

    /// The obstacle, unless the Prometheus behind a data source is seen to store exemplars.
    fn exemplar_storage(&self, prometheus: &ForeignDatasource) -> Option<Delivery> {
        let namespace = prometheus.host.as_deref().and_then(|host| host.split('.').nth(1));
        let servers = self.observed.external_state.prometheuses.servers.iter();
        let servers = Vec::from_iter(
            servers.filter(|server| namespace.is_none() || server.metadata.namespace.as_deref() == namespace),
        );
        let stores = |server: &&DynamicObject| {
            let mut features = server.data["spec"]["enableFeatures"].as_array().into_iter().flatten();
            features.any(|feature| feature == "exemplar-storage")
        };
        match servers.first() {
            _ if servers.iter().any(stores) => None,
            Some(server) => Some(Failed(format!(
                "Prometheus {}/{} lacks enableFeatures: [exemplar-storage]: {}",
                server.namespace().unwrap_or_default(),
                server.name_any(),
                self.command()
            ))),
            None => Some(Pending(format!(
                "the operator cannot see whether {} stores exemplars: Prometheus needs --enable-feature=exemplar-storage",
                prometheus.describe()
            ))),
        }
    }

    fn command(&self) -> String {
        format!(
            "`kubectl tracing grafana {} -n {}` prints the values",
            self.cluster.name, self.cluster.namespace
        )
    }
}

/// Whether a Prometheus takes the PodMonitor of the span metrics.
fn scraping(cluster: &Cluster, objects: &Objects) -> Result<(), Delivery> {
    let name = names::span_metrics(&cluster.name);
    let has_monitor = objects
        .foreign
        .iter()
        .any(|object| object.metadata.name.as_ref() == Some(&name));
    match objects.prometheus.delivery.clone().filter(|_| has_monitor) {
        Some(Confirmed(_)) => Ok(()),
        Some(obstacle) => Err(obstacle),
        None => Err(Pending(
            "no PodMonitor scrapes the series: unless you scrape /metrics/spans yourself, set spec.spanMetrics.remoteWrite".to_owned(),
        )),
    }
}

fn generated(series: &Series, part: Processor) -> Result<(), Delivery> {
    let line = match series.generator.makes_any() {
        _ if series.generator.makes(part) => return Ok(()),
        true => "processors: [span-metrics, service-graphs]",
        false => "enabled: Always",
    };
    Err(Failed(format!(
        "the nodes do not generate its series: set spec.spanMetrics.{line}"
    )))
}

/// Whether two hosts are equal, or forms of one Service's name.
fn is_same_service(one: &str, other: &str) -> bool {
    one.split(".svc").next() == other.split(".svc").next()
}
