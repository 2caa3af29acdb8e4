//! Simulates a rollout: the traffic of one service while new pods start beside the old ones. An incident is a
//! scenario with the traffic of the whole shop.
//!
//! Two steps: [`Rollout::visits`] draws when each request arrives, at which pod and with which fault; [`Rollout::record`] turns
//! visits into spans. Every trace is drawn independently, because copies of a template would invalidate any statistical
//! test. Tests that simulate thousands of rollouts run only the first step for each.

use std::ops::Range;

use crate::piece::mix;
use crate::recorder::{Recorder, SECONDS};
pub use crate::requests::Entry;
use crate::scenarios::{Effect, Fault, Scenario};
use crate::seeded_rng::SeededRng;
use crate::shop::Shop;
use crate::template::Templates;

/// Time from the first request to the start of the new pods.
pub const BASELINE_NANOS: u64 = 600 * SECONDS;
pub(crate) const OLD_PODS: usize = 3;

/// One trace that reaches the service.
#[derive(Debug, Clone, Copy)]
pub struct Visit {
    /// The arrival time, relative to the first request.
    pub at_nanos: u64,
    /// Where the trace begins.
    pub entry: Entry,
    /// Index among the pods of the service; the old pods are first.
    pub pod: usize,
    /// Applies to the spans of that pod.
    pub fault: Option<Fault>,
    /// Multiplies all durations inside the requests of that pod.
    pub slowness: f64,
    /// The seed for all other randomness in the trace.
    pub seed: u64,
}

impl Visit {
    /// Whether a new pod serves the request.
    pub fn is_new(&self) -> bool {
        self.pod >= OLD_PODS
    }
}

/// A scenario with its pods.
#[derive(Debug)]
pub struct Rollout {
    scenario: Scenario,
    shop: Shop,
    rng: SeededRng,
    /// The slowness factor of each pod.
    slowness: Vec<f64>,
    /// The time range of [`Effect::Burst`], in seconds after the start of the new pods.
    burst: Range<f64>,
}

impl Rollout {
    /// `hashes` are the pod-template hashes in the names of old and new pods. By default they are derived from the
    /// seed.
    pub fn new(scenario: Scenario, seed: u64, hashes: Option<[String; 2]>) -> Self {
        let shop = Shop::rolling_out(seed, &scenario, hashes);
        let name = scenario.to_string();
        let mut rng = SeededRng::new(name.bytes().fold(mix(seed), |seed, byte| mix(seed ^ u64::from(byte))));
        // The sum of twelve uniform numbers is close to normal, with a variance of one.
        let mut normal = || (0..12).map(|_| rng.fraction()).sum::<f64>() - 6.0;
        let pods = 0..OLD_PODS + scenario.new_pods;
        let slowness = pods.map(|_| (scenario.pod_spread * normal()).exp()).collect();
        let burst = rng.fraction() * 290.0;
        Self {
            scenario,
            shop,
            rng,
            slowness,
            burst: burst..burst + 10.0,
        }
    }

    /// Draws Poisson arrivals within a time range, which is relative to the first request.
    pub fn visits(&mut self, nanos: Range<u64>) -> Vec<Visit> {
        let (mut visits, mut at) = (Vec::new(), nanos.start);
        loop {
            let pause = -(1.0 - self.rng.fraction()).ln() / self.scenario.requests_per_second;
            at = at.saturating_add((pause * 1e9) as u64);
            if at >= nanos.end {
                return visits;
            }
            let visit = self.visit(at);
            let is_silence = |effect: &Effect| matches!(effect, Effect::Silence(only) if only.is_none_or(|only| only == visit.entry));
            if at < BASELINE_NANOS || !self.scenario.effects.iter().any(is_silence) {
                visits.push(visit);
            }
        }
    }

    fn visit(&mut self, at_nanos: u64) -> Visit {
        let (scenario, rng) = (&self.scenario, &mut self.rng);
        let age = (at_nanos as f64 - BASELINE_NANOS as f64) / 1e9;
        let is_new = age >= 0.0 && rng.fraction() < scenario.new_share;
        let mut pod = match is_new {
            true => OLD_PODS + rng.index(scenario.new_pods),
            false => rng.index(OLD_PODS),
        };
        let mut entry = Entry::draw(rng);
        while !scenario.is_reached_from(entry) {
            entry = Entry::draw(rng);
        }
        let (mut fault, mut slowness) = (None, 1.0);
        for effect in scenario.effects {
            let chance = rng.fraction();
            let is_hit = |only: Option<Entry>, share| only.is_none_or(|only| only == entry) && chance < share;
            match *effect {
                Effect::Known(only, share, known) if is_hit(only, share) => fault = Some(known),
                Effect::Outage(share, shared) if age >= 0.0 && chance < share => fault = Some(shared),
                Effect::OnePod(own) if age >= 0.0 && pod == 0 => fault = Some(own),
                Effect::Blip(brief) if (30.0..35.0).contains(&age) => fault = Some(brief),
                Effect::Rush if age >= 0.0 && chance < 0.7 => entry = rng.pick(&[Entry::PlaceOrder, Entry::Search]),
                Effect::PinnedCaller if matches!(entry, Entry::AddToCart | Entry::ViewCart | Entry::PlaceOrder) => {
                    (pod, slowness) = (if age < 0.0 { 0 } else { OLD_PODS }, 5.0);
                }
                _ if !is_new => {}
                Effect::New(only, share, planted) if is_hit(only, share) => fault = Some(planted),
                Effect::Speed(factor) => slowness = factor,
                Effect::WarmUp(factor) => slowness = 1.0 + (factor - 1.0) * (-age / 30.0).exp(),
                Effect::Leak => slowness = 1.0 + 0.2 * age / 60.0,
                Effect::ColdCache if chance < (-age / 20.0).exp() => fault = Some(Fault::CacheMiss),
                Effect::Burst if entry == Entry::PlaceOrder && self.burst.contains(&age) => {
                    fault = Some(Fault::Fail("connection reset by peer"));
                }
                Effect::OtherMix if chance < 0.4 => entry = rng.pick(&[Entry::Search, Entry::History]),
                _ => {}
            }
        }
        Visit {
            at_nanos,
            entry,
            pod,
            fault,
            slowness: slowness * self.slowness[pod],
            seed: rng.next_u64(),
        }
    }

    /// The traces of these visits, in their order, if the first request was at `start_unix_nanos`. Only copy 0 is meant to be sent.
    pub fn record(&self, visits: &[Visit], start_unix_nanos: u64) -> Templates {
        let mut spans = 0;
        let traces = (0..).zip(visits).map(|(trace, visit)| {
            let mut rng = SeededRng::new(visit.seed);
            let mut run = Recorder::new(&self.shop, &mut rng, trace, spans);
            run.rollout = Some((self.scenario.service, *visit));
            run.wait(visit.at_nanos);
            visit.entry.record(&mut run);
            spans = run.last_number();
            run.ended
        });
        let seed = visits.first().map_or(0, |visit| visit.seed) ^ start_unix_nanos;
        Templates::dated(&self.shop, traces.collect(), seed, start_unix_nanos)
    }
}
