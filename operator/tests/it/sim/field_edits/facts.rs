//! Reads off the operator's objects what holds for data, senders and readers, without the preview's rules.
//!
//! A fact is something that a user relies on, such as "a span of tenant shop is kept for 200 hours". So an edit does harm exactly if
//! it ends a fact.

use std::collections::{BTreeMap, BTreeSet};

use redaction::{Keys, Redactor};
use serde_json::{Value, json};
use settings::sampling::{Goal, goal_of};
use settings::{AccessMode, AccessSettings, NodeSettings, Role};
use vivace_operator::cluster::{Cluster, Problem};
use vivace_operator::objects::{DiscoveredKinds, Objects};
use vivace_operator::observe::service_accounts::ServiceAccountIssuer;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::plan::plan;
use vivace_operator::preview::Resources;
use vivace_operator::token::Token;
use vivace_operator::validate::validate;

use crate::objects::current_environment;

/// These tenants have spans. The last two have no TracingTenant.
const TENANTS: [&str; 4] = ["shop", "plain", "stray", "single-tenant"];
const SECRETS: [&str; 5] = [
    "pin-1234",
    "key-1234",
    "4111 1111 1111 1111",
    "https://me:hunter2@db.example",
    "mysql --password=hunter2",
];
/// Services and their operations. An edit of a sampling strategy can change either name, or leave it out.
const OPERATIONS: [(&str, &str); 6] = [
    ("web", "pay"),
    ("web", "other"),
    ("other", "pay"),
    ("other", "other"),
    ("unnamed", "pay"),
    ("unnamed", "unnamed"),
];
/// Clients at these addresses try to reach the nodes.
const NETWORKS: [&str; 4] = ["10.1.0.0/16", "10.2.0.0/16", "10.3.0.0/16", "10.0.0.0/8"];

pub(super) struct Outcome {
    pub(super) facts: Facts,
    /// The nodes' settings as JSON.
    pub(super) settings: Value,
    limits: settings::LimitSettings,
}

/// The outcome of reconciling the resources after `former`. Errors: the operator refuses them.
pub(super) fn outcome(
    resources: &Resources,
    former: Option<&Outcome>,
    observed: &ObservedCluster,
) -> Result<Outcome, Vec<Problem>> {
    let mut observed = observed.clone();
    observed.lookups.candidates.clone_from(&resources.tenants);
    *observed.lookups.former_limits = former.map(|former| former.limits.clone()).unwrap_or_default();
    observed.external_state.served.0.extend(DiscoveredKinds::ALL);
    observed.external_state.sidecars = crate::monitoring::sidecars(true);
    observed.service_accounts = Some(ServiceAccountIssuer {
        issuer: "https://kubernetes.example".to_owned(),
        keys: String::new(),
    });
    let cluster = validate(&resources.cluster, &observed.lookups, &current_environment())?;
    let plan = plan(&cluster, &observed, &mut Token::random)?;
    let mut facts = Facts::default();
    facts.add_data(&cluster.settings);
    facts.add_durability(&cluster, resources, &plan.objects);
    facts.add_clients(&cluster, &plan.access.settings);
    facts.add_grants(&plan.access.settings);
    facts.add_routes(&plan.objects);
    for namespace in &resources.senders {
        facts.add(true, format!("the senders in {namespace} get a token"));
    }
    Ok(Outcome {
        facts,
        settings: json!(cluster.settings),
        limits: cluster.settings.limits,
    })
}

#[derive(Default)]
pub(super) struct Facts {
    sentences: BTreeSet<String>,
    /// A fact ends if its quantity falls.
    quantities: BTreeMap<String, u64>,
}

impl Facts {
    pub(super) fn ended_in<'a>(&'a self, later: &'a Self) -> impl Iterator<Item = &'a String> {
        let quantities = self.quantities.iter();
        let fallen = quantities.filter(|(subject, value)| later.quantities.get(*subject) < Some(*value));
        let ended = self.sentences.difference(&later.sentences);
        ended.chain(fallen.map(|(subject, _)| subject))
    }

    fn add(&mut self, holds: bool, fact: impl Into<String>) {
        self.sentences.extend(holds.then(|| fact.into()));
    }

    fn add_at_least(&mut self, subject: &str, value: u64) {
        self.quantities.insert(subject.to_owned(), value);
    }

    fn add_at_most(&mut self, subject: &str, value: u64) {
        self.add_at_least(subject, u64::MAX - value);
    }

    fn add_data(&mut self, settings: &NodeSettings) {
        let bytes = |budget: Option<settings::ByteSize>| budget.map_or(u64::MAX, |budget| budget.0);
        self.add_at_least("the stored bytes", bytes(settings.limits.retention_bytes_max));
        for tenant in TENANTS {
            let limits = settings.limits.of(tenant);
            let hours = |period: settings::Period| period.0.as_secs() / 3_600;
            let thinned = limits.thins_after().unwrap_or(limits.retention);
            for percent in [0.5, 4.5, 9.5, 10.5, 15.5, 20.5, 30.5, 99.5] {
                let age = if percent < limits.sample_percent() {
                    limits.retention
                } else {
                    thinned
                };
                self.add_at_least(&format!("the hours of {tenant}'s traces at {percent} %"), hours(age));
            }
            for rule in ["{ span:failed = true }", "{ resource.team = \"other\" }"] {
                let age = if limits.keep.iter().any(|kept| kept == rule) {
                    limits.retention
                } else {
                    thinned
                };
                self.add_at_least(&format!("the hours of {tenant}'s traces with {rule}"), hours(age));
            }
            for rule in [
                "{ span.password != nil }",
                "{ span.card != nil }",
                "{ resource.team = \"other\" }",
            ] {
                let is_erased = limits.erase.iter().any(|erased| erased == rule);
                self.add(true, format!("{tenant}'s traces with {rule} are erased: {is_erased}"));
            }
            self.add_at_least(&format!("{tenant}'s stored bytes"), bytes(limits.retention_bytes_max));
            let rate = limits.ingest_rate_where(true);
            self.add_at_least(&format!("{tenant}'s ingest rate"), bytes(rate));
            self.add_at_least(&format!("{tenant}'s burst"), limits.ingest_burst.0);
            let archive_age = limits.archive_age_max.map_or(u64::MAX, |age| age.duration().as_secs());
            self.add_at_least(&format!("the age of {tenant}'s archived traces"), archive_age);
            let is_bound = limits.archive_enabled != Some(true);
            self.add_at_least(
                &format!("the force of {tenant}'s retention on readers"),
                is_bound.into(),
            );
            self.add_at_least(&format!("{tenant}'s trace size"), limits.trace_bytes_max.0);
            self.add_at_least(&format!("{tenant}'s spans in a trace"), limits.trace_spans_max.into());
            self.add_at_least(&format!("{tenant}'s live traces"), limits.live_traces_max.into());
            let percent = limits.sampling.percent_max();
            let target = limits.sampling.spans_per_second;
            self.add_at_least(&format!("{tenant}'s sampled share"), (percent * 1e6) as u64);
            self.add_at_least(&format!("{tenant}'s sampled spans"), target.unwrap_or(u64::MAX));
            for (service, operation) in OPERATIONS {
                let goal = goal_of(&limits.sampling_strategies, Some(service), Some(operation));
                for traffic in [0.1, 10.0, 1e6] {
                    let rate = match goal {
                        Some(Goal::Percent(percent)) => percent / 100.0,
                        Some(Goal::TracesPerSecond(target)) => (target / traffic).min(1.0),
                        None => 0.001,
                    };
                    let subject =
                        format!("the share of {tenant}'s {operation} in {service} that is sent at {traffic} a second");
                    self.add_at_least(&subject, (rate * 1e12) as u64);
                }
            }

            let mut rules = settings::redaction::with_defaults(&limits.redact, &limits.redact_disabled);
            for rule in &mut rules {
                self.add(
                    rule.attribute.is_some(),
                    format!("{tenant}'s {:?} is redacted", rule.attribute),
                );
                rule.with = "redacted".to_owned();
            }
            let redactor = Redactor::new(&rules, Keys::default()).unwrap();
            for secret in SECRETS {
                self.add(
                    redactor.text(secret) != secret,
                    format!("{tenant}'s {secret} is redacted"),
                );
            }
            for rule in rules.iter().filter(|rule| rule.attribute.is_none()) {
                self.add(
                    true,
                    format!("{tenant} has the rule {:?} {:?}", rule.named, rule.pattern),
                );
            }
        }
    }

    fn add_durability(&mut self, cluster: &Cluster, resources: &Resources, objects: &Objects) {
        let settings = &cluster.settings;
        let spec = json!(cluster.spec);
        self.add_at_least("the copies", cluster.replication_factor.into());
        self.add_at_least("the voters", cluster.voters.into());
        self.add_at_most("the age of unflushed spans", settings.flush.tail_age.0.as_secs());
        self.add_at_least(
            "the wait before a large deletion",
            settings.retention.large_drop_wait.0.as_secs(),
        );
        self.add_at_least(
            "the wait before a deletion",
            settings.retention.delete_grace.0.as_secs(),
        );
        self.add_at_least("the age of deleted orphans", settings.retention.orphan_age.0.as_secs());
        self.add_at_most(
            "the jump of a trusted clock",
            settings.retention.clock_jump_max.0.as_secs(),
        );
        self.add_at_most(
            "the blocks of one deletion",
            settings.retention.drops_per_run_max.into(),
        );
        self.add_at_least("the time for a last flush", settings.flush.stop_timeout.0.as_secs());
        self.add(settings.storage.probe, "a ready node has reached its bucket");
        self.add(!settings.wal.scrub_interval.0.is_zero(), "the logs are checked");
        let bucket = json!(settings.storage);
        self.add(
            true,
            format!(
                "the bucket is {}",
                json!([
                    bucket["type"],
                    bucket["prefix"],
                    bucket["s3"],
                    bucket["gcs"],
                    bucket["azure"]
                ])
            ),
        );
        if let Some(backup) = settings.backup.as_ref().filter(|backup| !backup.suspended) {
            self.add(true, format!("the backup is in {}", json!(backup.storage)));
            self.add_at_least("the age of snapshots", backup.retention.0.as_secs());
            self.add_at_most("the time between snapshots", backup.interval.0.as_secs());
        }
        self.add(spec["deletionPolicy"] == "Retain", "a deletion keeps the volumes");
        self.add(spec["deletionPolicy"] != "DeleteAll", "a deletion keeps the bucket");
        self.add(
            spec["persistence"]["whenScaled"] == "Retain",
            "a scale-down keeps the volume",
        );
        self.add(spec["storage"]["recovery"] == "Automatic", "lost volumes are rebuilt");
        let policy = json!(resources.tenants[0].tenant.spec.deletion_policy);
        self.add(policy == "Retain", "deleting the tenant keeps its spans");
        for set in json!(objects.stateful_sets).as_array().unwrap() {
            let affinity = &set["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"];
            let is_required = !affinity["requiredDuringSchedulingIgnoredDuringExecution"].is_null();
            self.add(is_required, "no two nodes share a machine");
        }
    }

    fn add_clients(&mut self, cluster: &Cluster, access: &AccessSettings) {
        let settings = json!(cluster.settings);
        self.add(!cluster.spec.hibernated, "the nodes run");
        // Each of these holds for one group of clients, and protects against another, so any change ends a fact.
        for (subject, value) in [
            ("senders need a token", json!(access.mode == AccessMode::Required)),
            ("readers need a token", json!(access.mode.protects_reads())),
            (
                "plain text is refused",
                json!(settings["listen"]["tls"]["plaintext"] == "refuse"),
            ),
            ("senders create tenants", settings["tenancy"]["tenants_auto"].clone()),
        ] {
            self.add(true, format!("{subject}: {value}"));
        }
        self.add(settings["tenancy"]["multitenancy_enabled"] == true, "tenants are apart");
        let tls = &cluster.spec.client_tls;
        let authority = json!([tls.mode, tls.issuer_ref, tls.secret_ref, tls.ca_secret_ref]);
        self.add(
            !settings["listen"]["tls"].is_null(),
            format!("clients trust {authority}"),
        );
        if let Some(key) = &cluster.spec.limits.redact_key_secret_name {
            self.add(true, format!("searches find the hashes of key {key}"));
        }
        for setting in ["/receivers/log_events", "/query/ui_enabled", "/query/mcp_enabled"] {
            self.add(settings.pointer(setting) == Some(&json!(true)), setting);
        }
        for setting in [
            "/query/path_prefix",
            "/receivers/jaeger/tenant",
            "/receivers/xray/tenant",
        ] {
            let value = settings.pointer(setting).filter(|value| **value != "");
            self.sentences
                .extend(value.map(|value| format!("{setting} is {value}")));
        }
        for list in [
            "/listen/allowed_origins",
            "/receivers/zipkin/allowed_origins",
            "/query/mcp_origins",
        ] {
            let origins = settings.pointer(list).and_then(Value::as_array);
            self.sentences.extend(
                origins
                    .into_iter()
                    .flatten()
                    .map(|origin| format!("{list} has {origin}")),
            );
        }
        self.add(!settings["query"]["zipkin"].is_null(), "Zipkin's queries are answered");
        self.add_at_least("the size of a request", cluster.settings.listen.request_bytes_max.0);
        self.add_at_least("the connections", cluster.settings.listen.connections_max.into());
        let is_open = |port: &&str| settings.pointer(port).is_some_and(|address| !address.is_null());
        for port in ["/receivers/jaeger/udp_compact", "/receivers/xray/udp"] {
            let is_guarded = access.mode == AccessMode::Required && !is_open(&port);
            self.add(is_guarded, format!("nobody sends to {port} without a token"));
        }
        let is_anonymous = settings["receivers"]["jaeger"]["sampling"]["anonymous"] == true;
        if !settings["receivers"]["jaeger"].is_null() {
            self.add(true, format!("samplers need no token: {is_anonymous}"));
        }
        let remote = &cluster.settings.remote_clusters;
        for (tenant, other) in remote.all() {
            self.add(true, format!("requests name this cluster {}", remote.local_name));
            self.add(
                true,
                format!("{tenant} queries {} at {} as {:?}", other.name, other.url, other.tenant),
            );
            self.add(
                !other.allow_plaintext,
                format!("{tenant} reaches {} only by TLS", other.name),
            );
        }
        for verdict in cluster.tenants.active() {
            let is_suspended = cluster.settings.limits.suspended_tenants.contains(&verdict.tenant_id);
            self.add(
                !is_suspended,
                format!("{} holds tenant {}", verdict.name, verdict.tenant_id),
            );
        }
    }

    /// Each client is a token, a certificate, or a JWT with a subject and a group.
    fn add_grants(&mut self, access: &AccessSettings) {
        for issuer in access.issuers.values() {
            let name = &issuer.issuer;
            self.sentences.extend(
                issuer
                    .audiences
                    .iter()
                    .map(|audience| format!("{name} may issue for {audience}")),
            );
            self.add(issuer.sign_in.is_some(), format!("users sign in with {name}"));
            self.add(
                true,
                format!("{name} is trusted with addresses: {}", issuer.trust_emails),
            );
        }
        for grant in &access.grants {
            let client = match (&grant.jwt, &grant.certificate) {
                (Some(jwt), _) => format!(
                    "{} {:?} {:?}",
                    access.issuers[&jwt.issuer].issuer, jwt.subject, jwt.claims
                ),
                (None, Some(certificate)) => format!("{certificate:?}"),
                (None, None) => grant.name.clone(),
            };
            let covers = |tenant: &str| grant.tenants.iter().any(|named| named == "*" || named == tenant);
            let named = grant.tenants.iter().map(String::as_str).filter(|_| !covers("*"));
            let tenants = TENANTS.into_iter().chain(named);
            let tenants = tenants
                .filter(|tenant| covers(tenant))
                .chain(grant.tenants_from.as_deref());
            for tenant in tenants.chain(["some tenant"]) {
                self.sentences.extend(
                    grant
                        .roles
                        .iter()
                        .map(|role| format!("{client} has {role:?} for {tenant}")),
                );
            }
            self.add(
                grant.tenants.len() == 1 && !covers("*"),
                format!("{client} need not name a tenant"),
            );
            let can_read = grant.roles.contains(&Role::Read);
            self.add(can_read, format!("{client} sees exactly {:?}", grant.spans));
            self.add(
                can_read,
                format!("{client} queries exactly {:?}", grant.remote_clusters),
            );
            self.sentences
                .extend(grant.hide.iter().map(|key| format!("{client} does not see {key}")));
            self.sentences.extend(
                grant
                    .resource
                    .iter()
                    .map(|fixed| format!("{client} cannot forge {fixed:?}")),
            );
        }
    }

    fn add_routes(&mut self, objects: &Objects) {
        let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
        for service in items(&json!(objects.services)) {
            let name = &service["metadata"]["name"];
            let spec = &service["spec"];
            for port in items(&spec["ports"]) {
                self.add(true, format!("Service {name} has {} at {}", port["name"], port["port"]));
            }
            self.add(spec["type"] != "ClusterIP", format!("Service {name} has node ports"));
            let ranges = items(&spec["loadBalancerSourceRanges"]);
            for network in ["10.0.0.0/8", "192.168.0.0/16"]
                .into_iter()
                .filter(|_| spec["type"] == "LoadBalancer")
            {
                let is_admitted = ranges.is_empty() || ranges.contains(&json!(network));
                self.add(is_admitted, format!("the load balancer admits {network}"));
            }
            let is_public = spec["type"] == "LoadBalancer" && ranges.is_empty();
            self.add(!is_public, format!("Service {name} keeps the internet out"));
        }
        for rule in items(&json!(objects.ingress)["spec"]["rules"]) {
            for path in items(&rule["http"]["paths"]) {
                self.add(true, format!("the Ingress has {} at {}", path["path"], rule["host"]));
            }
        }
        for object in items(&json!(objects.foreign)) {
            let spec = &object["spec"];
            self.add(
                object["kind"] == "Route",
                format!("a Route has {} at {}", spec["port"], spec["host"]),
            );
            let hosts = Some(items(&spec["hostnames"])).filter(|hosts| !hosts.is_empty());
            let hosts = hosts.unwrap_or_else(|| vec![json!("gateway.example"), json!("any")]);
            for (parent, host) in items(&spec["parentRefs"])
                .iter()
                .flat_map(|parent| hosts.iter().map(move |host| (parent, host)))
            {
                self.sentences.extend(
                    items(&spec["rules"])
                        .iter()
                        .map(|rule| format!("{parent} has {} at {host}", rule["matches"])),
                );
            }
        }
        let policy = json!(objects.network_policy);
        for port in [4317, 3200] {
            let admits = |network: &str| {
                let mut rules = items(&policy["spec"]["ingress"]).into_iter();
                policy.is_null()
                    || rules.any(|rule| {
                        let ports = items(&rule["ports"]);
                        let peers = items(&rule["from"]);
                        let has_port = ports.is_empty() || ports.iter().any(|open| open["port"] == port);
                        has_port && (peers.is_empty() || peers.iter().any(|peer| peer["ipBlock"]["cidr"] == network))
                    })
            };
            for network in NETWORKS {
                self.add(admits(network), format!("{network} reaches {port}"));
            }
            self.add(!admits("a stranger"), format!("no stranger reaches {port}"));
        }
        for source in &objects.datasources {
            self.add(true, format!("dashboards can name {}", source.uid));
        }
        for target in &objects.grafanas {
            let way = std::mem::discriminant(&target.way);
            self.sentences.extend(
                target
                    .written()
                    .map(|source| format!("Grafana {way:?} has the data source {}", source.uid)),
            );
        }
    }
}
