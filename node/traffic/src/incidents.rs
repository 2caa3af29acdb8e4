//! The ground truth of `vivace changes`: incidents with a known cause, and harmless changes that look like one.
//!
//! Each begins [`crate::rollout::BASELINE_NANOS`] after the first request, in the service that its name begins with. They
//! have the traits of real traces that mislead an analysis: skewed clocks, concurrent calls, generic names, few traces.

use crate::recorder::{MILLIS, SECONDS};
use crate::scenarios::Effect::{self, Blip, Known, OnePod, Outage, Rush};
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
        ..of(service, change, effects)
    }
}

const SLOW: &[Effect] = &[Outage(1.0, Busy(500 * MILLIS))];
const DELAYED: &[Effect] = &[Outage(1.0, Delay(200 * MILLIS))];
const THROTTLED: &[Effect] = &[Outage(1.0, Throttled)];
const CRASH: Fault = Fault::Fail("no connection left in the pool after 30 ms");

#[rustfmt::skip]
pub const PLANTED: [Scenario; 20] = [
    incident(Payment, "slow", SLOW),
    incident(Payment, "slow-pod", &[OnePod(Busy(2 * SECONDS))]),
    Scenario { has_generic_roots: true, ..incident(Cart, "slow-behind-gateway", SLOW) },
    incident(Fulfilment, "slow", &[Outage(1.0, Busy(2 * SECONDS))]),
    incident(Checkout, "slow-query", &[Outage(1.0, Fault::Wait("INSERT orders", SECONDS))]),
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
    incident(Search, "errors", &[Outage(0.3, CRASH)]),
    incident(Checkout, "skips-payment", &[Outage(1.0, Fault::Skip("payment"))]),
    incident(Catalog, "query-per-product", &[Outage(1.0, Fault::QueryPerProduct)]),
];

/// Changes that must have no cause.
#[rustfmt::skip]
pub const HARMLESS: [Scenario; 9] = [
    incident(Storefront, "none", &[]),
    Scenario { requests_per_second: 1.0, ..incident(Storefront, "quiet", &[]) },
    incident(Storefront, "other-mix", &[Rush]),
    Scenario { has_generic_roots: true, ..incident(Storefront, "other-mix-behind-gateway", &[Rush]) },
    incident(Catalog, "clock-step", &[Outage(1.0, Fault::Clock(2 * SECONDS))]),
    incident(Catalog, "pause", &[Blip(Busy(SECONDS))]),
    incident(Recommendation, "faster", &[Outage(1.0, Fault::Slower("/v1/similar/{sku}", 10))]),
    incident(Search, "known-errors", &[Known(None, 0.04, CRASH)]),
    incident(Checkout, "renamed-span", &[Outage(1.0, Fault::Renamed)]),
];

/// The incident or harmless change of this name, such as `payment=delay`.
///
/// Errors: a message that lists all names.
pub fn named(name: &str) -> Result<Scenario, String> {
    Scenario::find(name, "incident", &PLANTED, &HARMLESS)
}
