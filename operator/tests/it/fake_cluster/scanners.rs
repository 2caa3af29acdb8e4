//! The pool of scanners in the fake cluster: the scan work that nodes report, and the Deployment.

use vivace_operator::admin::ScannersView;
use vivace_operator::objects::scanners::ScannerInputs;
use vivace_operator::observe::scanners::{ObservedDeployment, ObservedScanners};

use super::{FakeCluster, Violation};

#[derive(Debug, Clone, Default)]
pub(crate) struct Pool {
    /// The cores that the queries of each node want.
    pub(crate) cores_wanted: f64,
    pub(crate) deployment: Option<ObservedDeployment>,
}

impl Pool {
    pub(crate) fn replicas(&self) -> Option<u32> {
        Some(self.deployment.as_ref()?.replicas)
    }

    pub(super) fn view(&self) -> ScannersView {
        ScannersView {
            cores_wanted: self.cores_wanted,
            ..ScannersView::default()
        }
    }

    pub(super) fn observe(&self) -> ObservedScanners {
        ObservedScanners {
            deployment: self.deployment.clone(),
            ..ObservedScanners::default()
        }
    }
}

impl FakeCluster {
    /// Applies the Deployment, or prunes it. Returns whether it changed.
    pub(crate) fn apply_pool(&mut self, wanted: Option<ScannerInputs>) -> bool {
        if wanted.is_some() && self.ring.format < 5 {
            self.record("VIOLATION: scanners run before the upgrade is finalized".to_owned());
            self.violations.insert(Violation::ScannersTooEarly);
        }
        let deployment = wanted.map(|wanted| ObservedDeployment {
            replicas: wanted.replicas.or(self.pool.replicas()).unwrap_or(1),
            release: Some(wanted.release),
            refusal: None,
        });
        std::mem::replace(&mut self.pool.deployment, deployment) != self.pool.deployment
    }
}
