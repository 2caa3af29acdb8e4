//! The progress of erasure: this node's part, and that of the whole cluster for `/status/erasure`.
//!
//! Invariant: the cluster's status has nothing pending only if the settings file is in effect, every member has the
//! same rules and nothing pending, one has checked the bucket, and the stored policies know that the rules may go.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use bytes::Bytes;
use lifecycle::ErasureStatus;
use model::TenantId;
use serde::{Deserialize, Serialize};
use settings::LimitSettings;
use twox_hash::XxHash3_64;

use super::reader::Reader;
use backend::querier::Querier as _;
use context::reload::unapplied_erase;
use peer::call::GetErasure;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The key in `pending` of reasons that hold for every tenant.
const ALL_TENANTS: &str = "*";

/// One member's answer to [`GetErasure`].
#[derive(Debug, Serialize, Deserialize)]
struct Report {
    /// A hash of all lists of `erase`; `None` if they are empty.
    rules: Option<u64>,
    status: ErasureStatus,
}

fn rules_hash(limits: &LimitSettings) -> Option<u64> {
    let own = limits.tenants.keys().map(|tenant| (tenant, limits.erase_rules(tenant)));
    let own: Vec<_> = own.filter(|(_, rules)| *rules != limits.defaults.erase).collect();
    let has_rules = !(own.is_empty() && limits.defaults.erase.is_empty());
    has_rules.then(|| XxHash3_64::oneshot(format!("{:?} {own:?}", limits.defaults.erase).as_bytes()))
}

impl Reader {
    pub(crate) fn erasing_tenants(&self, limits: &LimitSettings) -> BTreeSet<TenantId> {
        self.erasures.tenants(limits, || self.stored_tenants("", usize::MAX))
    }

    /// This node's part.
    pub(crate) fn erasure(&self) -> ErasureStatus {
        self.report().status
    }

    fn report(&self) -> Report {
        let (limits, now) = (self.node_context.limits.load(), self.node_context.clock.monotonic());
        let (tenants, is_leader) = (self.erasing_tenants(&limits), self.ring.group().is_leader());
        let mut status = self.erasures.status(&tenants, &limits, is_leader, now);
        let losses = self.erasures.losses(|| self.stored_tenants("", usize::MAX));
        status.pending.extend(losses);
        Report {
            rules: rules_hash(&limits),
            status,
        }
    }

    /// Errors: the tenant's erasure is lost.
    pub(super) fn check_erasure(&self, tenant: &TenantId) -> Result<(), ApiError> {
        let loss = self.erasures.loss(tenant);
        loss.map_or(Ok(()), |loss| Err(ApiError::new(Kind::Unavailable, loss)))
    }

    pub(crate) fn serve_erasure(&self) -> Bytes {
        serde_json::to_vec(&self.report())
            .expect("a report has only text keys")
            .into()
    }

    /// Asks every other member, with one message each.
    pub(super) async fn cluster_erasure(&self) -> ErasureStatus {
        // Read before the rules, so that a reload in between is not missed.
        let mut for_all = Vec::from_iter(unapplied_erase(&self.node_context).await.map(str::to_owned));
        let (Report { rules, mut status }, view) = (self.report(), self.ring.ring_view());
        let others = Vec::from_iter(
            view.state
                .nodes
                .keys()
                .copied()
                .filter(|node| *node != self.ring.node()),
        );
        let mut reports = BTreeMap::new();
        if let Some(peers) = &self.peers {
            reports.extend(peers.ask_all(&others, GetErasure {}, REQUEST_TIMEOUT).await);
        }
        for node in others {
            let name = &view.state.nodes[&node].pod;
            match reports
                .get(&node)
                .and_then(|json| serde_json::from_slice::<Report>(json).ok())
            {
                Some(report) if report.rules == rules => {
                    status.checks_bucket |= report.status.checks_bucket;
                    for (tenant, reason) in report.status.pending {
                        let reason = format!("{name}: {reason}");
                        // The leader's reason tells most.
                        if report.status.checks_bucket || !status.pending.contains_key(&tenant) {
                            status.pending.insert(tenant, reason);
                        }
                    }
                }
                Some(_) => for_all.push(format!("{name} has other queries of erase")),
                None if rules.is_some() => for_all.push(format!("{name} does not answer")),
                None => {}
            }
        }
        if rules.is_some() && !status.checks_bucket {
            for_all.push("no leader has checked the bucket".to_owned());
        }
        if for_all.is_empty() && status.pending.is_empty() && self.node_context.limit_sources.has_stored_erasure() {
            for_all.push("the end of the erasure is being recorded".to_owned());
        }
        if !for_all.is_empty() {
            for_all.extend(status.pending.remove(ALL_TENANTS));
            status.pending.insert(ALL_TENANTS.to_owned(), for_all.join("; "));
        }
        status
    }
}
