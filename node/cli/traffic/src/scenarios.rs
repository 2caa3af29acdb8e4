//! The ground truth of `vivace compare`: rollouts with a planted regression, and harmless ones that look like one.
//! [`crate::incidents`] has those of `vivace changes`.

use crate::recorder::{MILLIS, SECONDS};
use crate::requests::Entry;
use crate::shop::Service::{self, Catalog, Checkout, Fulfilment, Storefront};

/// A fault injected into one request to the service that is rolled out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Fault {
    /// A category page fetches each price separately (N+1).
    QueryPerProduct,
    /// No product is in the cache.
    CacheMiss,
    /// An order makes 37 extra queries.
    MoreQueries,
    /// The first charge times out and is sent again.
    ChargeTwice,
    /// An order is published twice.
    SendTwice,
    /// An order waits 60 ms for a fraud check.
    NewCall,
    /// Concurrent calls run one after the other.
    Sequential,
    /// `SELECT orders` has another name.
    Renamed,
    /// The request fails with this status message.
    Fail(&'static str),
    /// Spans of this name take the given nanoseconds longer.
    Wait(&'static str, u64),
    /// Spans whose name has this suffix take the given percentage of their usual time.
    Slower(&'static str, u64),
    /// The request works for this many more nanoseconds.
    Busy(u64),
    /// Every packet that the pod sends, of calls and of responses, is delayed by these nanoseconds.
    Delay(u64),
    /// The pod exceeds its CPU quota: it stands still at random, also before it accepts a request.
    Throttled,
    /// gRPC connections to the service are refused.
    Down,
    /// The request does not call this gRPC service, and succeeds.
    Skip(&'static str),
    /// The pod's clock is ahead by these nanoseconds.
    Clock(u64),
    /// The pod accepts gRPC calls and never answers, so callers try another one after two seconds.
    Frozen,
    /// Calls to this gRPC service time out after these nanoseconds, and are tried three times.
    Timeout(&'static str, u64),
    /// The HTTP calls of the service, which go to third parties, get this status.
    ProviderStatus(u64),
    /// Messages wait these nanoseconds longer for the consumer.
    Backlog(u64),
    /// The consumer takes no messages.
    Stopped,
    /// The request is that of one customer, and takes a second.
    HeavyCustomer,
    /// The request needs no statement on this table.
    Saved(&'static str),
    /// The pod exports no spans.
    Unexported,
}

/// How traffic changes during a rollout.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Effect {
    /// A share of the new pods' requests has a fault, at one entry point or at all.
    New(Option<Entry>, f64, Fault),
    /// A share of all pods' requests has the fault once the new pods have started.
    Outage(f64, Fault),
    /// As `Outage`, for all requests of one old pod.
    OnePod(Fault),
    /// As `Outage`, for all requests of five seconds.
    Blip(Fault),
    /// No more requests come to one entry point, or to any, once the baseline is over.
    Silence(Option<Entry>),
    /// Most users turn to the slow operations once the baseline is over.
    Rush,
    /// A share of all pods' requests has the fault both before and after the new pods start.
    Known(Option<Entry>, f64, Fault),
    /// The durations of new pods are multiplied by this factor.
    Speed(f64),
    /// New pods start slower by this factor, which decays with a time constant of 30 seconds.
    WarmUp(f64),
    /// New pods get 20 % slower each minute.
    Leak,
    /// New pods miss the cache, at a rate that decays with a time constant of 20 seconds.
    ColdCache,
    /// New pods fail all orders for ten seconds.
    Burst,
    /// New pods get more of the slow operations.
    OtherMix,
    /// Requests for carts and orders take five times as long and are pinned to one pod: first an old pod, then a new
    /// pod.
    PinnedCaller,
}

/// One rollout.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// `CHANGE` in `--rollout SERVICE=CHANGE`.
    pub change: &'static str,
    /// The rate of traces that reach the service.
    pub requests_per_second: f64,
    pub(crate) service: Service,
    pub(crate) effects: &'static [Effect],
    pub(crate) new_pods: usize,
    /// The new pods' share of the traffic.
    pub(crate) new_share: f64,
    /// Standard deviation of the logarithm of the pods' speeds.
    pub(crate) pod_spread: f64,
    /// Whether every root is named `/*`, as behind a gateway.
    pub(crate) has_generic_roots: bool,
    /// Whether the traffic is that of the whole shop, on hosts whose clocks differ.
    pub(crate) is_incident: bool,
    /// Whether the new pods run the old release.
    pub(crate) is_restart: bool,
    /// For an incident: the service or peer at fault, if that is not `service`, and a part of the message of its cause or note.
    pub culprit: Option<&'static str>,
    pub detail: &'static str,
}

pub(crate) const fn of(service: Service, change: &'static str, effects: &'static [Effect]) -> Scenario {
    Scenario {
        change,
        requests_per_second: 50.0,
        service,
        effects,
        new_pods: 1,
        new_share: 0.25,
        pod_spread: 0.1,
        has_generic_roots: false,
        is_incident: false,
        is_restart: false,
        culprit: None,
        detail: "",
    }
}

const ORDER: Option<Entry> = Some(Entry::PlaceOrder);
const CRASH: Fault = Fault::Fail("cannot read property of undefined at line 214");
const TIMEOUT: Fault = Fault::Fail("upstream timed out after 3000 ms");

/// Regressions.
#[rustfmt::skip]
pub const PLANTED: [Scenario; 20] = [
    of(Catalog, "query-per-product", &[Effect::New(Some(Entry::Category), 1.0, Fault::QueryPerProduct)]),
    of(Catalog, "cache-off", &[Effect::New(None, 1.0, Fault::CacheMiss)]),
    of(Checkout, "more-queries", &[Effect::New(ORDER, 1.0, Fault::MoreQueries)]),
    of(Checkout, "charge-twice", &[Effect::New(ORDER, 0.2, Fault::ChargeTwice)]),
    of(Checkout, "send-twice", &[Effect::New(ORDER, 1.0, Fault::SendTwice)]),
    of(Checkout, "new-call", &[Effect::New(ORDER, 1.0, Fault::NewCall)]),
    of(Checkout, "lock", &[Effect::New(ORDER, 0.08, Fault::Wait("INSERT orders", SECONDS))]),
    of(Checkout, "slow-quotes", &[Effect::New(ORDER, 0.3, Fault::Wait("POST /v1/quotes", 500 * MILLIS))]),
    of(Checkout, "slow-history", &[Effect::New(Some(Entry::History), 1.0, Fault::Slower("SELECT orders", 500))]),
    of(Fulfilment, "errors", &[Effect::New(None, 0.2, CRASH)]),
    of(Storefront, "cart-errors", &[Effect::New(Some(Entry::ViewCart), 0.05, CRASH)]),
    of(Storefront, "history-fails", &[Effect::New(Some(Entry::History), 1.0, CRASH)]),
    of(Storefront, "more-errors", &[Effect::Known(ORDER, 0.04, CRASH), Effect::New(ORDER, 0.115, CRASH)]),
    of(Storefront, "timeouts", &[Effect::New(None, 0.02, TIMEOUT)]),
    of(Storefront, "slow-search", &[Effect::New(Some(Entry::Search), 1.0, Fault::Slower("GET /v1/products", 300))]),
    of(Storefront, "slow-render", &[Effect::New(None, 1.0, Fault::Slower("render", 300))]),
    of(Storefront, "slow-code", &[Effect::New(Some(Entry::ViewCart), 1.0, Fault::Wait("GET /cart", 40 * MILLIS))]),
    of(Storefront, "sequential", &[Effect::New(Some(Entry::Product), 1.0, Fault::Sequential)]),
    of(Storefront, "slightly-slow-render", &[Effect::New(None, 1.0, Fault::Slower("render", 150))]),
    of(Storefront, "leak", &[Effect::Leak]),
];

/// Rollouts that must not fail.
#[rustfmt::skip]
pub const HARMLESS: [Scenario; 21] = [
    of(Storefront, "none", &[]),
    Scenario { new_pods: 3, new_share: 0.5, ..of(Checkout, "half-of-pods", &[]) },
    Scenario { new_share: 0.05, ..of(Storefront, "small-share", &[]) },
    of(Storefront, "other-mix", &[Effect::OtherMix]),
    Scenario { requests_per_second: 300.0, ..of(Checkout, "busy", &[]) },
    Scenario { requests_per_second: 2.0, ..of(Storefront, "quiet", &[]) },
    of(Storefront, "warm-up", &[Effect::WarmUp(3.0)]),
    of(Storefront, "slow-warm-up", &[Effect::WarmUp(5.0)]),
    of(Checkout, "slow-machine", &[Effect::Speed(1.4)]),
    Scenario { pod_spread: 0.2, ..of(Storefront, "uneven-pods", &[]) },
    of(Checkout, "known-errors", &[Effect::Known(None, 0.04, TIMEOUT)]),
    of(Storefront, "rare-errors", &[Effect::Known(None, 0.001, TIMEOUT)]),
    of(Checkout, "slow-database", &[Effect::Outage(1.0, Fault::Slower(" orders", 300))]),
    of(Checkout, "small-outage", &[Effect::Outage(0.02, TIMEOUT)]),
    of(Storefront, "outage", &[Effect::Outage(0.2, TIMEOUT)]),
    of(Catalog, "pinned-caller", &[Effect::PinnedCaller]),
    Scenario { requests_per_second: 5.0, ..of(Checkout, "sampled", &[]) },
    of(Catalog, "faster", &[Effect::Speed(0.5)]),
    of(Checkout, "renamed-span", &[Effect::New(Some(Entry::History), 1.0, Fault::Renamed)]),
    of(Catalog, "cold-cache", &[Effect::ColdCache]),
    of(Storefront, "error-burst", &[Effect::Burst]),
];

impl Scenario {
    /// `service.name` of the pods that are replaced.
    pub fn service(&self) -> &'static str {
        self.service.name()
    }

    /// The scenario of this name; the error lists all names.
    pub(crate) fn find(name: &str, noun: &str, planted: &[Self], harmless: &[Self]) -> Result<Self, String> {
        let list = |all: &[Self]| all.iter().map(Self::to_string).collect::<Vec<_>>().join(", ");
        let found = planted.iter().chain(harmless).find(|one| one.to_string() == name);
        let choices = || {
            format!(
                "no such {noun}\nregressions: {}\nharmless: {}",
                list(planted),
                list(harmless)
            )
        };
        found.copied().ok_or_else(choices)
    }

    /// Whether traces of this entry point can reach the service.
    pub(crate) fn is_reached_from(&self, entry: Entry) -> bool {
        match self.service {
            _ if self.is_incident => true,
            Storefront => entry != Entry::Webhook,
            Catalog => !matches!(entry, Entry::History | Entry::Webhook),
            Checkout => matches!(entry, Entry::PlaceOrder | Entry::History | Entry::Webhook),
            _ => entry == Entry::PlaceOrder,
        }
    }
}

impl std::fmt::Display for Scenario {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}={}", self.service(), self.change)
    }
}

impl std::str::FromStr for Scenario {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let unchanged = [Catalog, Checkout, Fulfilment].map(|service| of(service, "none", &[]));
        Self::find(text, "rollout", &PLANTED, &[&unchanged[..], &HARMLESS].concat())
    }
}
