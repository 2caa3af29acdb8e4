//! The ground truth of `vivace changes`: incidents with a known cause, and harmless changes that look like one.
//!
//! Each begins [`crate::rollout::BASELINE_NANOS`] after the first request, in the service that its name begins with. They
//! have the traits of real traces that mislead an analysis: skewed clocks, concurrent calls, generic names, few traces.

use crate::recorder::{MILLIS, SECONDS};
use crate::requests::Entry;
use crate::scenarios::Effect::{self, Blip, Known, New, OnePod, Outage, Rush, Silence};
use crate::scenarios::Fault::{self, Busy, Delay, Throttled};
use crate::scenarios::{Scenario, of};
use crate::shop::Service::{
    self, Cart, Catalog, Checkout, Fulfilment, Inventory, Payment, Recommendation, Search, Shipping, Storefront,
};

const fn incident(service: Service, change: &'static str, effects: &'static [Effect]) -> Scenario {
    Scenario {
        requests_per_second: 10.0,
        new_pods: 0,
        new_share: 0.0,
        is_incident: true,
        ..of(service, change, effects)
    }
}

/// All pods of the service are replaced by those of a new release.
const fn release(service: Service, change: &'static str, effects: &'static [Effect]) -> Scenario {
    Scenario {
        new_pods: 3,
        new_share: 1.0,
        ..incident(service, change, effects)
    }
}

const CARDGATE: Option<&str> = Some("api.cardgate.example");
const SLOW: &[Effect] = &[Outage(1.0, Busy(500 * MILLIS))];
const DELAYED: &[Effect] = &[Outage(1.0, Delay(200 * MILLIS))];
const THROTTLED: &[Effect] = &[Outage(1.0, Throttled)];
const CRASH: Fault = Fault::Fail("no connection left in the pool after 30 ms");

#[rustfmt::skip]
pub const PLANTED: [Scenario; 30] = [
    incident(Payment, "slow", SLOW),
    incident(Payment, "slow-pod", &[OnePod(Busy(2 * SECONDS))]),
    Scenario { has_generic_roots: true, ..incident(Cart, "slow-behind-gateway", SLOW) },
    incident(Fulfilment, "slow", &[Outage(1.0, Busy(2 * SECONDS))]),
    Scenario { detail: "the statement is INSERT INTO orders", ..incident(Checkout, "slow-query", &[Outage(1.0, Fault::Wait("INSERT orders", SECONDS))]) },
    incident(Payment, "delay", DELAYED),
    incident(Catalog, "delay", DELAYED),
    incident(Checkout, "delay", DELAYED),
    incident(Inventory, "delay", DELAYED),
    incident(Storefront, "delay", DELAYED),
    Scenario { requests_per_second: 1.0, ..incident(Shipping, "delay-few-traces", DELAYED) },
    incident(Storefront, "throttled", THROTTLED),
    incident(Cart, "throttled", THROTTLED),
    incident(Checkout, "throttled", THROTTLED),
    incident(Recommendation, "throttled", THROTTLED),
    incident(Catalog, "throttled-pod", &[OnePod(Throttled)]),
    incident(Cart, "down", &[Outage(1.0, Fault::Down)]),
    Scenario { detail: "after 30 ms", ..incident(Search, "errors", &[Outage(0.3, CRASH)]) },
    incident(Checkout, "skips-payment", &[Outage(1.0, Fault::Skip("payment"))]),
    incident(Catalog, "query-per-product", &[Outage(1.0, Fault::QueryPerProduct)]),
    Scenario { detail: "it came with the release", ..release(Catalog, "slow-release", &[New(None, 1.0, Fault::QueryPerProduct), New(Some(Entry::Product), 1.0, Busy(300 * MILLIS))]) },
    Scenario { detail: "has sent no span since", ..incident(Catalog, "frozen-pod", &[OnePod(Fault::Frozen)]) },
    Scenario { detail: "a new timeout of 50 ms", ..incident(Checkout, "short-timeout", &[Outage(1.0, Fault::Timeout("payment", 50 * MILLIS))]) },
    Scenario { culprit: CARDGATE, ..incident(Payment, "provider-slow", &[Outage(1.0, Fault::Wait("POST /v2/charges", SECONDS))]) },
    Scenario { culprit: CARDGATE, detail: "status 503", ..incident(Payment, "provider-fails", &[Outage(1.0, Fault::ProviderStatus(503))]) },
    Scenario { detail: "in the queue orders", ..incident(Fulfilment, "backlog", &[Outage(1.0, Fault::Backlog(20 * SECONDS))]) },
    Scenario { detail: "takes no messages from the queue orders", ..incident(Fulfilment, "stopped", &[Outage(1.0, Fault::Stopped)]) },
    Scenario { detail: "user.id=u-004711", ..incident(Search, "heavy-customer", &[Outage(0.3, Fault::HeavyCustomer)]) },
    Scenario { detail: "gets no requests: traffic dropped", ..incident(Storefront, "no-traffic", &[Silence(None)]) },
    Scenario { detail: "no requests for POST /checkout", ..incident(Storefront, "no-orders", &[Silence(Some(Entry::PlaceOrder))]) },
];

/// Changes that must have no cause.
#[rustfmt::skip]
pub const HARMLESS: [Scenario; 14] = [
    incident(Storefront, "none", &[]),
    Scenario { requests_per_second: 1.0, ..incident(Storefront, "quiet", &[]) },
    incident(Storefront, "other-mix", &[Rush]),
    Scenario { has_generic_roots: true, ..incident(Storefront, "other-mix-behind-gateway", &[Rush]) },
    incident(Catalog, "clock-step", &[Outage(1.0, Fault::Clock(2 * SECONDS))]),
    incident(Catalog, "pause", &[Blip(Busy(SECONDS))]),
    incident(Recommendation, "faster", &[Outage(1.0, Fault::Slower("/v1/similar/{sku}", 10))]),
    incident(Search, "known-errors", &[Known(None, 0.04, CRASH)]),
    incident(Checkout, "renamed-span", &[Outage(1.0, Fault::Renamed)]),
    Scenario { is_restart: true, detail: "3 new pods", ..release(Catalog, "restart", &[]) },
    Scenario { detail: "runs the release", ..release(Catalog, "release", &[]) },
    Scenario { detail: "no longer calls", ..incident(Checkout, "one-query-fewer", &[Outage(1.0, Fault::Saved("orders"))]) },
    Scenario { detail: "still answers its callers", ..incident(Inventory, "no-spans", &[Outage(1.0, Fault::Unexported)]) },
    Scenario { detail: "still get its requests", ..incident(Storefront, "no-spans", &[Outage(1.0, Fault::Unexported)]) },
];

/// The incident or harmless change of this name, such as `payment=delay`.
///
/// Errors: a message that lists all names.
pub fn named(name: &str) -> Result<Scenario, String> {
    Scenario::find(name, "incident", &PLANTED, &HARMLESS)
}
