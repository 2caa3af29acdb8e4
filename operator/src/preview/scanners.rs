//! The effects of an edit on the pool of scanners. None is destructive, because scanners hold no data.

use crds::cluster::scanners::ScannerMode;

use crate::cluster::Cluster;
use crate::cluster::scanners::ScannerPool;
use crate::objects::scanners::{Release, template};

/// The pool that a spec runs, with its cluster.
fn running(cluster: &Cluster) -> Option<(&Cluster, &ScannerPool)> {
    let pool = cluster.scanners.as_deref().filter(|_| !cluster.spec.hibernated)?;
    Some((cluster, pool))
}

fn size(pool: &ScannerPool) -> String {
    let (min, max, cores) = (pool.replicas_min(), pool.replicas_max(), pool.cores);
    let each = if cores == 1 {
        "1 core".to_owned()
    } else {
        format!("{cores} cores")
    };
    match pool.spec.mode {
        ScannerMode::Operator => format!("{min} to {max} scanners of {each}"),
        ScannerMode::External => format!("up to {max} scanners of {each}, scaled by an HPA or KEDA"),
    }
}

/// A sentence for each change. `before` is `None` for a new cluster.
pub(super) fn changes(before: Option<&Cluster>, after: &Cluster, is_restart_requested: bool) -> Vec<String> {
    let pods = |(cluster, pool)| template(cluster, pool, &Release::of(cluster)).0;
    match (before.and_then(running), running(after)) {
        (None, None) => Vec::new(),
        (Some(_), None) => vec!["all are removed".to_owned()],
        (None, Some((_, pool))) => {
            let when = if after.runs_0_7 {
                ""
            } else {
                ", once the upgrade to 0.7 is finalized"
            };
            vec![format!("the pool starts with {}{when}", size(pool))]
        }
        (Some(old), Some(new)) => {
            let resized = (size(old.1) != size(new.1)).then(|| format!("the pool changes to {}", size(new.1)));
            let restarts = is_restart_requested || pods(old) != pods(new);
            let when = if old.0.version == new.0.version {
                ""
            } else {
                ", after the nodes"
            };
            resized
                .into_iter()
                .chain(restarts.then(|| format!("all are replaced{when}")))
                .collect()
        }
    }
}
