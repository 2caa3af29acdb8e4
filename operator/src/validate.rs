//! The second step of reconciliation: fills in defaults and checks the resource, one function per section of the spec. Pure.
//!
//! The schema's rules are not repeated; the checks here span several sections or need the node's own rules. **Always
//! holds:** the settings in a [`Cluster`] have passed the validation that the node itself runs. Not here: the version skew
//! policy, which depends on the running version ([`crate::version`]).

mod access;
mod buckets;
mod incidents;
mod ineffective;
mod protocols;
mod scanners;
mod settings_of;

use std::path::Path;

use crds::cluster::exposure::ZonePreference;
use crds::cluster::placement::{ClusterSize, Resources};
use crds::cluster::security::AuthMode;
use crds::cluster::storage::StorageType;
use crds::{TracingCluster, TracingClusterSpec};
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use settings::NodeSettings;

use crate::cluster::locator::Locator;
use crate::cluster::secrets::StoreKeys;
use crate::cluster::sizes::{self, NodeCounts};
use crate::cluster::tenants::resolve;
use crate::cluster::{
    Cluster, DATA, Environment, Group, Lookups, PREFIX, Problem, VERSION, checked, last_valid, location, pod_template,
    privacy, ratchet, span_metrics, tenant_policy, views,
};
use crate::names;
use crate::quantity::{millis, units, written};
use crate::version::{OLDEST, is_supported, runs_0_7};

const MEMORY_BYTES_MIN: u64 = 256 << 20;
/// The only label by which Kubernetes keeps the traffic of a Service in a zone.
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The cluster that a resource describes, or all of its problems.
pub fn validate(
    resource: &TracingCluster,
    lookups: &Lookups,
    environment: &Environment,
) -> Result<Cluster, Vec<Problem>> {
    let mut problems = Vec::new();
    let spec = &resource.spec;
    let (name, namespace) = (resource.name_any(), resource.namespace().unwrap_or_default());

    check_prefix_conflict(lookups, &mut problems);
    check_retained_volumes(resource, lookups, &mut problems);
    let counts = node_counts(resource, &mut problems);
    let compute = compute("spec.resources", &spec.resources, spec.size, &mut problems);
    let volume = sizes::volume(spec);
    let volume_bytes = checked("spec.persistence.size", volume.bytes(), &mut problems);
    let version = version(spec, lookups, environment, &mut problems);
    let prefix = prefix(&name, &namespace, spec, &mut problems);
    let candidates = &lookups.candidates;
    let running = last_valid::recorded(resource);
    let faults = ratchet::of_cluster(spec, running.as_ref());
    problems.extend(faults.refused);
    access::check(spec, running.as_ref(), lookups, &mut problems);
    let mut tenants = resolve(&name, &namespace, spec, lookups, &mut problems);
    tenant_policy::carry_over(&mut tenants, spec, lookups);
    let span_metrics = span_metrics::plan(spec, &tenants, candidates, &mut problems);
    check_common_metadata(spec, &mut problems);
    let pod_template = pod_template::choose(resource).map_err(|problem| problems.push(problem));
    let Some(pod_template) = pod_template.ok().filter(|_| problems.is_empty()) else {
        return Err(problems);
    };

    let credential_keys = lookups.credential_keys.as_ref();
    let mut cluster = Cluster {
        uid: resource.uid().unwrap_or_default(),
        generation: resource.metadata.generation.unwrap_or_default(),
        annotations: resource.annotations().clone(),
        spec: TracingClusterSpec {
            pod_template: pod_template.template,
            ..spec.clone()
        },
        template_fault: pod_template.fault,
        hold: None,
        tolerated: faults.tolerated,
        ineffective: Vec::new(),
        groups: groups(resource, lookups),
        name,
        namespace,
        replicas: counts.replicas,
        replication_factor: counts.replication_factor,
        voters: counts.voters,
        is_single: counts.is_single,
        shards: shards(resource),
        prefers_same_zone: prefers_same_zone(spec),
        image: image(spec, &version, environment),
        architecture: environment
            .architecture
            .clone()
            .filter(|_| spec.image.repository.is_none()),
        runs_0_7: runs_0_7(&version) && lookups.oldest_version.as_deref().is_none_or(runs_0_7),
        version,
        resources: compute.resources,
        cpu_millis: compute.cpu_millis,
        memory_bytes: compute.memory_bytes,
        // Kubernetes would keep a fraction of a byte.
        volume: Quantity(if volume.0.contains('.') {
            written(volume_bytes)
        } else {
            volume.0
        }),
        volume_bytes,
        // Volume expansion is slow and may fail; a WAL quota for the desired size would fill the present volumes.
        disk_bytes: lookups
            .smallest_volume
            .map_or(volume_bytes, |bytes| bytes.min(volume_bytes)),
        prefix,
        settings: NodeSettings::default(),
        scanners: None,
        tenants,
        serves_tenants: access::serves_tenants(resource),
        client_tokens: access::client_tokens(spec, lookups),
        viewed_tenants: views::of_specs(running.iter().chain([spec])),
        span_metrics,
        span_metrics_files: lookups.span_metrics_files.clone(),
        span_metrics_missing: lookups.span_metrics_missing.clone(),
        missing_authorities: lookups.missing_authorities.clone(),
        is_overridden: !spec.config.is_empty(),
        credentials_hash: lookups.credentials_hash.clone(),
        has_session_token: credential_keys.is_some_and(|keys| keys.contains(StoreKeys::of_storage(spec).session_token)),
        has_backup_session_token: lookups.has_backup_session_token,
        assigns_ids: environment.assigns_ids,
        operator_version: environment.version.clone(),
        operator_namespace: environment.namespace.clone(),
        watched_namespaces: environment.watched_namespaces.clone(),
        monitoring_namespaces: environment.monitoring_namespaces.clone(),
    };
    cluster.settings = settings_of::settings_of(&cluster, lookups.redact_key_waits)?;
    cluster
        .tenants
        .follow(&cluster.settings.limits, spec.auth.mode == AuthMode::Header);
    // The setting has no effect once the node has moved the blocks, and no restart depends on it.
    let folder = resource
        .status
        .as_ref()
        .and_then(|status| status.storage.as_ref()?.folder.as_ref());
    let folder = folder.filter(|_| spec.storage.r#type != StorageType::Filesystem);
    cluster.settings.storage.move_from = folder.map(|folder| Path::new(DATA).join(folder));
    hold_back_client_tls(&mut cluster, lookups);
    cluster.scanners = scanners::pool(&cluster, lookups)?;
    if !cluster.runs_0_7 {
        privacy::without_rules_of_0_7(&mut cluster.settings.limits);
        crate::cluster::sampling::without_sampling(&mut cluster.settings.limits);
        incidents::without_topics_of_0_7(&mut cluster.settings.incidents);
        crate::cluster::saved::without_saved_work(&mut cluster.settings.limits);
    }
    cluster.settings.incidents.tenants = incidents::choices(&cluster, candidates);
    ineffective::record(&mut cluster, candidates);
    Ok(cluster)
}

fn check_prefix_conflict(lookups: &Lookups, problems: &mut Vec<Problem>) {
    if let Some(other) = &lookups.conflicting_cluster {
        let message = format!(
            "TracingCluster {other} keeps its spans there, and two would delete each other's blocks: give this one \
             another prefix"
        );
        problems.push(Problem::new(PREFIX, message));
    }
}

/// The schema fixes `spec.storage` only for as long as the resource exists.
fn check_retained_volumes(resource: &TracingCluster, lookups: &Lookups, problems: &mut Vec<Problem>) {
    if let Some(former) = lookups
        .retained_location
        .as_ref()
        .filter(|former| **former != location(Locator::of(resource)))
    {
        let message = format!(
            "the retained volumes have their blocks in {former}: restore the former spec.storage. If you have copied the blocks \
             yourself: kubectl annotate pvc -l {}={} {}-",
            names::CLUSTER,
            resource.name_any(),
            names::BLOCKS_AT
        );
        problems.push(Problem::new("spec.storage", message));
    }
    let kept = names::groups(&resource.name_any(), &resource.spec.topology.zones);
    let mut others = lookups
        .retained_claims
        .iter()
        .filter(|(group, _)| !kept.contains(group));
    if resource.spec.storage.r#type == StorageType::Filesystem
        && let Some((_, claims)) = others.next()
    {
        let message = format!(
            "the retained claim {} has the blocks, which cannot follow a node into another zone: restore the former \
             zones, or delete that claim",
            claims.join(", ")
        );
        problems.push(Problem::new("spec.topology.zones", message));
    }
}

/// The operator finds its objects by these labels, and keeps its state in these annotations.
fn check_common_metadata(spec: &TracingClusterSpec, problems: &mut Vec<Problem>) {
    const OWN_LABELS: [&str; 6] = [
        names::NAME,
        names::INSTANCE,
        names::COMPONENT,
        names::PART_OF,
        names::MANAGED_BY,
        names::VERSION,
    ];
    let common = &spec.common_metadata;
    for (part, entries) in [("labels", &common.labels), ("annotations", &common.annotations)] {
        for key in entries.keys() {
            if key.starts_with(crds::GROUP) || (part == "labels" && OWN_LABELS.contains(&key.as_str())) {
                let field = format!("spec.commonMetadata.{part}.{key}");
                problems.push(Problem::new(field, "belongs to the operator: choose another key"));
            }
        }
    }
}

/// Checks `spec.replicas` against `spec.replicationFactor` and `spec.raft`.
fn node_counts(resource: &TracingCluster, problems: &mut Vec<Problem>) -> NodeCounts {
    let counts = NodeCounts::of(resource);
    let (replicas, copies, voters) = (counts.replicas, counts.replication_factor, counts.voters);
    if replicas < copies {
        let message = format!("{replicas} nodes cannot hold {copies} copies: set at least {copies}");
        problems.push(Problem::new("spec.replicas", message));
    }
    if replicas < voters {
        let message = format!("{replicas} nodes cannot hold {voters} voters: set at most {replicas}");
        problems.push(Problem::new("spec.raft.voters", message));
    }
    counts
}

/// `spec.topology`: one group per zone, or a single pool; then the groups that only the status or retained volumes still have.
fn groups(resource: &TracingCluster, lookups: &Lookups) -> Vec<Group> {
    let cluster = resource.name_any();
    let zones = &resource.spec.topology.zones;
    let kept = names::groups(&cluster, zones).into_iter().enumerate();
    let mut groups = Vec::from_iter(kept.map(|(at, name)| Group {
        name,
        zone: zones.get(at).cloned(),
        is_removed: false,
    }));
    let status = resource.status.as_ref();
    let saved = status.iter().flat_map(|status| &status.groups).map(|saved| &saved.name);
    for name in saved.chain(lookups.retained_claims.keys()) {
        if groups.iter().all(|kept| kept.name != *name) {
            // A group's name may be a shortened zone.
            let members = status.iter().flat_map(|status| &status.members);
            let mut zones = members.filter_map(|member| member.zone.as_ref());
            let zone = zones.find(|zone| names::group(&cluster, zone) == *name);
            groups.push(Group {
                name: name.clone(),
                zone: zone.or((name != names::POOL).then_some(name)).cloned(),
                is_removed: true,
            });
        }
    }
    groups
}

/// CPU and memory of one node or scanner.
struct Compute {
    resources: ResourceRequirements,
    cpu_millis: u64,
    memory_bytes: u64,
}

/// Defaults and checks the resources at the path `section`.
fn compute(section: &str, written: &Resources, size: ClusterSize, problems: &mut Vec<Problem>) -> Compute {
    const MEMORY_LIMIT: &str = "limits.memory";
    let resources = sizes::resources(written, &sizes::of(size));
    let problem = |field: &str, message: &str| Problem::new(format!("{section}.{field}"), message);
    let mut number = |field: &str, quantity: Option<&Quantity>, parse: fn(&Quantity) -> Option<u64>| {
        let Some(quantity) = quantity else { return 0 };
        parse(quantity).unwrap_or_else(|| {
            let message = format!("{:?} is not a quantity: use a value such as 500m, 2 or 4Gi", quantity.0);
            problems.push(problem(field, &message));
            0
        })
    };
    let request = |key: &str| resources.requests.as_ref()?.get(key);
    let limit = |key: &str| resources.limits.as_ref()?.get(key);
    let cpu_millis = number("requests.cpu", request("cpu"), millis);
    let memory_request = number("requests.memory", request("memory"), units);
    let memory_bytes = number(MEMORY_LIMIT, limit("memory"), units);
    if limit("cpu").and_then(millis).is_some_and(|limit| limit < cpu_millis) {
        problems.push(problem("limits.cpu", "must not be below requests.cpu"));
    }
    if memory_request > memory_bytes {
        problems.push(problem(MEMORY_LIMIT, "must not be below requests.memory"));
    }
    if memory_bytes < MEMORY_BYTES_MIN {
        problems.push(problem(MEMORY_LIMIT, "a node or scanner needs at least 256Mi"));
    }
    Compute {
        resources,
        cpu_millis,
        memory_bytes,
    }
}

/// Defaults and checks `spec.version`. Old nodes may have their version there, because their spec must be able to stop them.
fn version(
    spec: &TracingClusterSpec,
    lookups: &Lookups,
    environment: &Environment,
    problems: &mut Vec<Problem>,
) -> String {
    let version = spec.version.clone().unwrap_or_else(|| environment.version.clone());
    if !is_supported(&version) && lookups.old_nodes.is_none() {
        let message = format!(
            "this operator runs no nodes of version {version}: set at least {OLDEST}, or remove the field to get {}",
            environment.version
        );
        problems.push(Problem::new(VERSION, message));
    }
    version
}

/// Defaults `spec.storage.prefix` and checks `spec.storage.restoreFrom` against it.
fn prefix(name: &str, namespace: &str, spec: &TracingClusterSpec, problems: &mut Vec<Problem>) -> String {
    let storage = &spec.storage;
    let prefix = storage.prefix.clone().unwrap_or_else(|| match storage.r#type {
        // The folder is on the node's own volume and is not shared.
        StorageType::Filesystem => String::new(),
        _ => format!("{namespace}/{name}"),
    });
    if storage.restore_from.as_ref() == Some(&prefix) {
        let message = format!(
            "{prefix} is this cluster's own prefix: name another cluster's, or set another spec.storage.prefix"
        );
        problems.push(Problem::new("spec.storage.restoreFrom", message));
    }
    prefix
}

/// `shards.count`, if the status has one. It grows with the size, and stays because removing it would restart every node.
fn shards(resource: &TracingCluster) -> Option<u32> {
    let saved = u32::try_from(resource.status.as_ref()?.shards?).ok()?;
    let by_size = sizes::fixed_shards(resource.spec.size);
    saved.is_power_of_two().then(|| saved.max(by_size))
}

/// Resolves `spec.exposure.preferSameZone`. `Auto` needs an equal share of the nodes in each zone that kube-proxy knows.
fn prefers_same_zone(spec: &TracingClusterSpec) -> bool {
    let topology = &spec.topology;
    match spec.exposure.prefer_same_zone {
        ZonePreference::Auto => topology.zones.len() > 1 && topology.zone_key == ZONE_LABEL,
        ZonePreference::Always => true,
        ZonePreference::Never => false,
    }
}

/// Leaves out the parts of `spec.clientTls` with which a node could not start yet.
fn hold_back_client_tls(cluster: &mut Cluster, lookups: &Lookups) {
    if lookups.client_tls_waits {
        cluster.settings.listen.tls = None;
    }
    // While the ConfigMap with the client CA is missing, nodes keep the CA file that they have.
    let client_ca = cluster.spec.client_tls.client_ca_ref.as_ref();
    if let Some(tls) = &mut cluster.settings.listen.tls
        && client_ca.is_some_and(|map| cluster.missing_authorities.contains(map))
    {
        tls.client_ca_file.clone_from(&lookups.client_ca_file);
    }
}

/// `repository:tag@digest`, or the operator's default node image unchanged if the spec sets neither image nor version.
fn image(spec: &TracingClusterSpec, version: &str, environment: &Environment) -> String {
    let written = &spec.image;
    let is_default = written.repository.is_none() && written.tag.is_none() && written.digest.is_none();
    // A colon after the last slash begins a tag; one before it begins a port.
    let (_, last) = environment
        .node_image
        .rsplit_once('/')
        .unwrap_or(("", &environment.node_image));
    if is_default && spec.version.is_none() && (last.contains(':') || last.contains('@')) {
        return environment.node_image.clone();
    }
    let repository = match &written.repository {
        Some(repository) => repository.clone(),
        None => {
            let without_digest = environment.node_image.split('@').next().unwrap_or_default();
            match without_digest.rsplit_once(':') {
                Some((repository, tag)) if !tag.contains('/') => repository.to_owned(),
                _ => without_digest.to_owned(),
            }
        }
    };
    let tag = written.tag.as_deref().unwrap_or(version);
    match &written.digest {
        Some(digest) => format!("{repository}:{tag}@{digest}"),
        None => format!("{repository}:{tag}"),
    }
}

#[cfg(test)]
mod tests;
