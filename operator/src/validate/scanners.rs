//! Fills in the defaults of `spec.scanners`, and derives the scanners' settings from the nodes'.
//!
//! **Always holds:** the settings are built from the few keys that a scanner reads, so a new section of the nodes' settings
//! never reaches a scanner by accident.

use crds::cluster::scanners::Scanners;
use settings::NodeSettings;

use super::{buckets, compute, settings_of};
use crate::cluster::scanners::ScannerPool;
use crate::cluster::{Cluster, Lookups, Problem, period, pod_template};

/// The pool of a cluster whose nodes' settings are complete; `None` without the section.
pub(super) fn pool(cluster: &Cluster, lookups: &Lookups) -> Result<Option<Box<ScannerPool>>, Vec<Problem>> {
    let Some(spec) = cluster.spec.scanners.as_deref() else {
        return Ok(None);
    };
    let mut problems = Vec::new();
    let compute = compute(
        "spec.scanners.resources",
        &spec.resources,
        cluster.spec.size,
        &mut problems,
    );
    let cores = u32::try_from(compute.cpu_millis.div_ceil(1_000)).map_or(u32::MAX, |cores| cores.max(1));
    let stabilization = &spec.scale_down.stabilization;
    period("spec.scanners.scaleDown.stabilization", stabilization, &mut problems);
    problems.extend(pod_template::check("spec.scanners.podTemplate.spec", &spec.pod_template).err());
    let (credentials, credentials_hash) = match &spec.credentials {
        Some(own) => (own.clone(), lookups.scanner_keys.hash.clone()),
        None => (
            cluster.spec.storage.credentials.clone().unwrap_or_default(),
            cluster.credentials_hash.clone(),
        ),
    };
    let pool = ScannerPool {
        spec: spec.clone(),
        resources: compute.resources,
        cores,
        credentials,
        credentials_hash,
        settings: settings(cluster, spec, lookups, cores),
    };
    let of_nodes = NodeSettings {
        scanners: pool.for_nodes(cluster),
        ..cluster.settings.clone()
    };
    if let Err(error) = pool.settings.validate_for_scanner().and_then(|()| of_nodes.validate()) {
        let found = error.problems().iter();
        problems.extend(found.map(|one| Problem::new("spec.scanners", format!("{}: {}", one.field, one.message))));
    }
    if problems.is_empty() {
        Ok(Some(Box::new(pool)))
    } else {
        Err(problems)
    }
}

fn settings(cluster: &Cluster, spec: &Scanners, lookups: &Lookups, cores: u32) -> NodeSettings {
    let (nodes, mut settings) = (&cluster.settings, NodeSettings::default());
    settings.node.cluster.clone_from(&nodes.node.cluster);
    settings.listen.http.set_ip(settings_of::EVERY_ADDRESS);
    settings.cluster.join.clone_from(&nodes.cluster.join);
    // The paths are the same, and the Secret behind them is the scanners' own.
    settings.cluster.tls.clone_from(&nodes.cluster.tls);
    settings.storage = buckets::for_scanners(cluster, spec.credentials.as_ref(), &lookups.scanner_keys);
    settings.query.threads = Some(cores);
    settings.log.level.clone_from(&nodes.log.level);
    settings.log.format = nodes.log.format;
    settings
}
