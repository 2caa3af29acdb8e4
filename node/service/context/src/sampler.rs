//! This node's copy of the cluster's sampling rates and strategies, which receivers and queries read.
//!
//! Invariant: the node's own settings have the last word. Whatever the ring holds, a tenant without `sampling` is not sampled here.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use access::Sender;
use arc_swap::ArcSwap;
use model::{Clock as _, TenantId, TraceId};
use parking_lot::Mutex;
use query::reason::{Code, Reason};
use sampling::adaptive::{NAME_BYTES_MAX, ServedProbabilities};
use sampling::records::{Records, Senders};
use sampling::request::RequestRates;
use sampling::{percent_of, position};
use settings::LimitSettings;

use crate::cluster_clock::ClusterClock;

/// A service counts as polling for this long after its last request for a strategy.
const POLL_LIFETIME: Duration = Duration::from_secs(300);
/// The polling services that a node remembers of each tenant, and of all. Senders can invent names.
const TENANT_POLLS_MAX: usize = 2_000;
const POLLS_MAX: usize = 20_000;
/// The services that the reason of an estimate names.
const NAMED_MAX: usize = 3;

/// When each service has last asked for its strategy, on the monotonic clock.
type Polls = BTreeMap<(Senders, String), Duration>;

pub struct Sampler {
    limits: Arc<ArcSwap<LimitSettings>>,
    clock: Arc<ClusterClock>,
    /// Empty until the ring is open.
    records: ArcSwap<Records>,
    polls: Mutex<BTreeMap<TenantId, Polls>>,
}

impl std::fmt::Debug for Sampler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sampler").finish_non_exhaustive()
    }
}

fn senders_like(sender: &Sender) -> Senders {
    Senders {
        tenant: sender.tenant.clone(),
        resource: sender.resource.as_deref().cloned().unwrap_or_default(),
    }
}

impl Sampler {
    pub(crate) fn new(limits: Arc<ArcSwap<LimitSettings>>, clock: Arc<ClusterClock>) -> Self {
        Self {
            limits,
            clock,
            records: ArcSwap::default(),
            polls: Mutex::default(),
        }
    }

    pub fn records(&self) -> Arc<Records> {
        self.records.load_full()
    }

    pub fn set_records(&self, records: Records) {
        self.records.store(Arc::new(records));
    }

    /// The rates for one request of this sender.
    pub fn rates_for(&self, sender: &Sender) -> RequestRates {
        let limits = self.limits.load();
        let records = self.records.load();
        let setting = limits.sampling(sender.tenant.as_str());
        // Until the tenant has its own record, the default rates must not drop more than its setting allows.
        let is_known = records.rates.contains_key(&sender.tenant)
            || setting.percent_max() <= limits.defaults.sampling.percent_max();
        let has_strategies = !limits.sampling_strategies(sender.tenant.as_str()).is_empty();
        let strategies = has_strategies.then(|| records.strategies.get(&senders_like(sender)));
        RequestRates {
            at_ingest: (setting.is_set() && is_known).then(|| Arc::clone(records.rates_of(&sender.tenant))),
            strategies: strategies.flatten().cloned(),
        }
    }

    /// `None` unless the tenant has the setting `sampling`.
    pub fn sampling_of(&self, tenant: &TenantId) -> Option<usage::Sampling> {
        let limits = self.limits.load();
        let setting = limits.sampling(tenant.as_str());
        setting.is_set().then(|| usage::Sampling {
            percent: percent_of(self.records.load().rates_of(tenant).at(self.clock.unix_nanos())),
            spans_per_second: setting.spans_per_second,
        })
    }

    /// The part that sampling may have in the absence of a trace. `None` if the tenant has kept all traces of its retention.
    pub fn reason_for_missing(&self, tenant: &TenantId, trace: &TraceId, retention: Duration) -> Option<Reason> {
        let retained_from = u128::from(self.clock.unix_nanos()).saturating_sub(retention.as_nanos()) as u64;
        let (lowest, _) = self.records.load().rates_of(tenant).extremes(retained_from..u64::MAX);
        let tenant_does = match self.sampling_of(tenant) {
            Some(sampling) => sampling.to_string(),
            None if lowest < 1.0 => format!("has sampled at ingestion, at rates down to {} %", percent_of(lowest)),
            None => return None,
        };
        let verdict = match position(trace) {
            position if position < lowest => "sampling does not drop this trace id".to_owned(),
            position => format!("this trace id is dropped at rates below {:.4} %", 100.0 * position),
        };
        Some(Code::Sampled.because(format!("tenant {tenant} {tenant_does}; {verdict}")))
    }

    /// Why the tenant's counts of these unix nanoseconds are estimates, if they are. A reader with a view gets no names.
    pub fn reason_for_estimate(&self, tenant: &TenantId, times: RangeInclusive<u64>, has_view: bool) -> Option<Reason> {
        let records = self.records.load();
        let own = records
            .strategies
            .iter()
            .filter(|(senders, _)| senders.tenant == *tenant);
        let overlaps = |(from, until): (u64, u64)| from <= *times.end() && *times.start() <= until;
        let services = own.flat_map(|(_, services)| services.iter());
        let mut silent = services.filter(|(_, service)| service.estimated.is_some_and(overlaps));
        let named = Vec::from_iter(silent.by_ref().take(NAMED_MAX).map(|(name, _)| name.as_str()));
        let services = match silent.next() {
            _ if named.is_empty() => return None,
            _ if has_view => "some services".to_owned(),
            Some(_) => format!("{} and other services", named.join(", ")),
            None => named.join(", "),
        };
        Some(Code::Estimated.because(format!(
            "the counts of traces that begin in {services} are estimates, because the SDK samples them without stating its rate"
        )))
    }

    /// The strategy of a service for this sender, who polls for it. `None` if the tenant has none, or if the sender's grant
    /// fixes another service.
    pub fn poll(&self, sender: &Sender, service: &str) -> Option<ServedProbabilities> {
        let senders = senders_like(sender);
        let records = self.records.load();
        if senders.resource.get("service.name").is_some_and(|own| own != service) {
            return None;
        }
        let state = records
            .strategies
            .get(&senders)
            .and_then(|services| services.get(service));
        let limits = self.limits.load();
        let served = ServedProbabilities::of(
            limits.sampling_strategies(sender.tenant.as_str()),
            service,
            state.map(Arc::as_ref),
        )?;
        let mut polls = self.polls.lock();
        let has_room = polls.values().map(BTreeMap::len).sum::<usize>() < POLLS_MAX;
        let own = polls.entry(sender.tenant.clone()).or_default();
        let key = (senders, service.to_owned());
        if own.contains_key(&key) || (has_room && own.len() < TENANT_POLLS_MAX && service.len() <= NAME_BYTES_MAX) {
            own.insert(key, self.clock.monotonic());
        }
        Some(served)
    }

    /// The services that poll this node. Forgets those that have stopped.
    pub fn polling_services(&self) -> Vec<(Senders, String)> {
        let mut polls = self.polls.lock();
        let now = self.clock.monotonic();
        polls.retain(|_, own| {
            own.retain(|_, at| now.saturating_sub(*at) < POLL_LIFETIME);
            !own.is_empty()
        });
        polls.values().flat_map(BTreeMap::keys).cloned().collect()
    }
}
