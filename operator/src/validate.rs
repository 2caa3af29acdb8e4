//! Validation and defaulting: a resource with its defaults filled in, checked once, and a type that says so.
//!
//! Owns [`Cluster`], which everything after it reads instead of the resource, and [`Environment`], the operator's own
//! configuration. Pure. The schema's rules are not repeated; the checks here need arithmetic over sections or the
//! node's own rules. **Always holds:** the settings in a [`Cluster`] have been validated by the code that the node
//! validates them with. Not here: whether a Secret exists, whether the version may be had from the one that runs (they
//! need a look: plan).

mod protocols;
mod settings_of;

use std::collections::BTreeMap;

use crds::cluster::access::AccessMode;
use crds::cluster::autoscaling::AutoscalingMode;
use crds::cluster::client_tls::ClientTlsMode;
use crds::cluster::placement::ClusterSize;
use crds::cluster::storage::StorageType;
use crds::{TracingCluster, TracingClusterSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use settings::NodeSettings;

use crate::cluster::tenants::resolve;
use crate::cluster::{Cluster, Environment, Group, Lookups, PREFIX, Problem, checked, sizes, span_metrics};
use crate::names;
use crate::quantity::{millis, units};
use crate::version::can_protect;

/// The nodes wanted before anything is known about load: the spec's count, or the least that autoscaling allows.
fn replicas(spec: &TracingClusterSpec, desired: Option<u32>, by_size: u32) -> u32 {
    let at_least = |number: i32| u32::try_from(number).unwrap_or(1).max(1);
    let scaling = &spec.autoscaling;
    let (least, most) = (at_least(scaling.min_replicas), at_least(scaling.max_replicas));
    match scaling.mode {
        AutoscalingMode::Disabled => spec.replicas.map_or(by_size, at_least),
        AutoscalingMode::External => spec.replicas.map_or(least, at_least),
        AutoscalingMode::Operator => desired.unwrap_or(least).clamp(least, most.max(least)),
    }
}

/// The cluster that a resource describes, or everything that is wrong with it.
pub fn validate(
    cluster: &TracingCluster,
    lookups: &Lookups,
    environment: &Environment,
) -> Result<Cluster, Vec<Problem>> {
    let mut problems = Vec::new();
    let spec = cluster.spec.clone();
    let status = cluster.status.clone().unwrap_or_default();
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let sizes = sizes::of(spec.size);

    let desired = status
        .autoscaling
        .as_ref()
        .and_then(|scaling| u32::try_from(scaling.desired_replicas).ok())
        .filter(|desired| *desired > 0);
    let replicas = replicas(&spec, desired, sizes.replicas);
    let replication_factor = spec
        .replication_factor
        .map_or(sizes.replication_factor, |factor| u32::try_from(factor).unwrap_or(1));
    let voters = spec.raft.voters.map_or_else(
        // An even number of voters survives no more losses than one less.
        || {
            sizes
                .voters
                .min(if replicas.is_multiple_of(2) {
                    replicas - 1
                } else {
                    replicas
                })
                .max(1)
        },
        |voters| u32::try_from(voters).unwrap_or(1),
    );
    if let Some(conflicting_cluster) = &lookups.conflicting_cluster {
        problems.push(Problem {
            field: PREFIX.to_owned(),
            message: format!(
                "TracingCluster {conflicting_cluster} keeps its spans there, and two would delete each other's blocks: delete this resource \
                 and make it anew with another prefix"
            ),
        });
    }
    if replicas < replication_factor {
        problems.push(Problem {
            field: "spec.replicas".to_owned(),
            message: format!(
                "{replicas} nodes cannot hold {replication_factor} copies: write at least {replication_factor}"
            ),
        });
    }
    if replicas < voters {
        problems.push(Problem {
            field: "spec.raft.voters".to_owned(),
            message: format!("{replicas} nodes cannot give {voters} votes: write at most {replicas}"),
        });
    }

    let groups = if spec.topology.zones.is_empty() {
        vec![Group {
            name: names::POOL.to_owned(),
            zone: None,
        }]
    } else {
        let zones = spec.topology.zones.iter();
        zones
            .map(|zone| Group {
                name: names::group(&name, zone),
                zone: Some(zone.clone()),
            })
            .collect()
    };

    let resources = sizes::resources(&spec.resources, &sizes);
    let amount =
        |map: &Option<BTreeMap<String, Quantity>>, key: &str| map.as_ref().and_then(|map| map.get(key)).cloned();
    let mut number = |field: &str, quantity: Option<Quantity>, read: fn(&Quantity) -> Option<u64>| match quantity {
        None => 0,
        Some(quantity) => read(&quantity).unwrap_or_else(|| {
            problems.push(Problem {
                field: field.to_owned(),
                message: format!("{:?} is not a quantity: write 500m, 2 or 4Gi", quantity.0),
            });
            0
        }),
    };
    let cpu_millis = number(
        "spec.resources.requests.cpu",
        amount(&resources.requests, "cpu"),
        millis,
    );
    let memory_request = number(
        "spec.resources.requests.memory",
        amount(&resources.requests, "memory"),
        units,
    );
    let memory_bytes = number(
        "spec.resources.limits.memory",
        amount(&resources.limits, "memory"),
        units,
    );
    if memory_request > memory_bytes {
        problems.push(Problem {
            field: "spec.resources.limits.memory".to_owned(),
            message: "must not be below requests.memory".to_owned(),
        });
    }
    const MEMORY_LEAST: u64 = 256 << 20;
    if memory_bytes < MEMORY_LEAST {
        problems.push(Problem {
            field: "spec.resources.limits.memory".to_owned(),
            message: "a node needs at least 256Mi".to_owned(),
        });
    }

    let volume = spec
        .persistence
        .size
        .clone()
        .map_or_else(|| sizes.volume.to_owned(), |size| size.0);
    let volume_bytes = checked("spec.persistence.size", crds::Size::new(&volume).bytes(), &mut problems);

    let version = spec.version.clone().unwrap_or_else(|| environment.version.clone());
    let access = spec.auth.access.as_ref();
    let is_protected =
        access.is_some_and(|access| access.mode != AccessMode::Open) || spec.client_tls.mode != ClientTlsMode::Disabled;
    if is_protected && !can_protect(&version) {
        problems.push(Problem {
            field: "spec.version".to_owned(),
            message: format!(
                "nodes of version {version} know neither tokens nor TLS for clients, and would let everybody in: write a later one, or \
                 auth.access.mode: Open and clientTls.mode: Disabled"
            ),
        });
    }
    let image = image(&spec, &version, environment);
    let prefix = match spec.storage.r#type {
        // The folder is on the node's own volume and is not shared.
        StorageType::Filesystem => spec.storage.prefix.clone().unwrap_or_default(),
        _ => spec
            .storage
            .prefix
            .clone()
            .unwrap_or_else(|| format!("{namespace}/{name}")),
    };
    if spec.storage.restore_from.as_ref() == Some(&prefix) {
        problems.push(Problem {
            field: "spec.storage.restoreFrom".to_owned(),
            message: format!(
                "{prefix} is this cluster's own prefix: name another cluster's, or write another spec.storage.prefix"
            ),
        });
    }
    let shards = status
        .shards
        .and_then(|shards| u32::try_from(shards).ok())
        .filter(|shards| shards.is_power_of_two())
        // A larger size splits them; they are never merged.
        .map_or(sizes.shards, |shards| shards.max(sizes.shards));
    let planned: i32 = status.groups.iter().map(|group| group.pods).sum();

    let is_single = replicas == 1 && replication_factor == 1 && voters == 1 && planned <= 1;
    let tenants = resolve(
        &name,
        &namespace,
        &spec,
        &lookups.candidates,
        &lookups.stored_tenants,
        &mut problems,
    );
    let span_metrics = span_metrics::plan(&spec, &tenants, &lookups.candidates, &mut problems);
    let mut wanted = Cluster {
        uid: cluster.uid().unwrap_or_default(),
        generation: cluster.metadata.generation.unwrap_or_default(),
        annotations: cluster.annotations().clone(),
        is_single,
        is_overridden: !spec.config.is_empty(),
        credentials_hash: lookups.credentials_hash.clone(),
        has_session_token: lookups
            .credential_keys
            .as_ref()
            .is_some_and(|keys| keys.contains("session_token")),
        assigns_ids: environment.assigns_ids,
        operator_version: environment.version.clone(),
        operator_namespace: environment.namespace.clone(),
        name,
        namespace,
        groups,
        replicas,
        replication_factor,
        voters,
        shards,
        version,
        image,
        resources,
        cpu_millis,
        memory_bytes: memory_bytes.max(MEMORY_LEAST),
        volume: Quantity(volume),
        volume_bytes,
        // Volumes grow later than they are asked to, or never; a log with a quota for the size to come would fill them.
        room_bytes: lookups
            .smallest_volume
            .map_or(volume_bytes, |bytes| bytes.min(volume_bytes)),
        prefix,
        settings: NodeSettings::default(),
        tenants,
        span_metrics,
        span_metrics_files: lookups.span_metrics_files.clone(),
        span_metrics_missing: lookups.span_metrics_missing.clone(),
        missing_authorities: lookups.missing_authorities.clone(),
        spec,
    };
    if !problems.is_empty() {
        return Err(problems);
    }
    match settings_of::settings_of(&wanted) {
        Ok(mut settings) => {
            if lookups.client_tls_waits {
                settings.listen.tls = None;
            }
            // Without the authorities of clients no node could start: the nodes go on with those that they have.
            let authorities = wanted.spec.client_tls.client_ca_ref.as_ref();
            if let Some(tls) = &mut settings.listen.tls
                && authorities.is_some_and(|map| wanted.missing_authorities.contains(map))
            {
                tls.client_ca_file.clone_from(&lookups.client_ca_file);
            }
            wanted.settings = settings;
            Ok(wanted)
        }
        Err(found) => Err(found),
    }
}

/// repository:tag@digest, or the operator's own image as it is where nothing is written.
fn image(spec: &TracingClusterSpec, version: &str, environment: &Environment) -> String {
    let written = &spec.image;
    let is_default = written.repository.is_none() && written.tag.is_none() && written.digest.is_none();
    // A colon behind the last slash is a tag, one before it a port.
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

/// The size that a resource names, for the status.
pub fn size(cluster: &Cluster) -> ClusterSize {
    cluster.spec.size
}

#[cfg(test)]
mod tests;
