//! Tests of the controller on traffic that is a function of time.

use model::TraceId;

use super::*;
use crate::position;

const START: u64 = 1_800_000_000 * SECOND;

fn wanted(limits: &str) -> NodeSampling {
    NodeSampling::of(&settings::parse(&format!("limits: {limits}")).unwrap().limits)
}

fn shop() -> TenantId {
    TenantId::new("shop").unwrap()
}

fn advance(records: &mut Records, round: &Round, has_spans: bool) -> usize {
    let changes = round.changes(records, |_| has_spans);
    let count = changes.len();
    changes.into_iter().for_each(|change| records.apply(change));
    count
}

fn at(second: u64, limits: &str) -> Round {
    Round {
        wanted: wanted(limits),
        start_unix_nanos: START + second * SECOND,
        ..Round::default()
    }
}

/// The schedule of a target of 1,000 spans per second. `traffic` gives the spans of each second.
fn controlled(seconds: u64, traffic: impl Fn(u64) -> u64) -> Schedule {
    let mut records = Records::default();
    let mut round = at(0, "{defaults: {sampling: {spans_per_second: 1000}}}");
    for second in (0..seconds).step_by(5) {
        round.spans_per_minute = [(shop(), (second.saturating_sub(60)..second).map(&traffic).sum())].into();
        round.start_unix_nanos = START + (second + 5) * SECOND;
        advance(&mut records, &round, true);
    }
    Schedule::clone(records.rates_of(&shop()))
}

#[test]
fn a_target_keeps_everything_below_it_and_is_reached_again_in_small_steps() {
    let traffic = |second| if (300..1_500).contains(&second) { 10_000 } else { 1_000 };
    let schedule = controlled(2_000, traffic);
    let rate = |second| schedule.at(START + second * SECOND);
    assert_eq!([rate(300), rate(470), rate(1_500), rate(1_750)], [1.0, 0.1, 0.1, 1.0]);
    for pair in Vec::from(schedule).windows(2) {
        let [(before, former), (start, rate)] = [pair[0], pair[1]];
        assert!(start - before >= STEP_INTERVAL && (former / rate).max(rate / former) <= STEP_FACTOR_MAX);
    }
}

#[test]
fn steady_traffic_of_any_size_settles_just_below_the_target() {
    for mean in [1_100, 1_700, 3_333, 25_000, 987_654, 40_000_000] {
        let noisy = |second: u64| mean * (80 + second * 7_919 % 41) / 100;
        let schedule = controlled(3_000, noisy);
        let kept = schedule.at(u64::MAX) * mean as f64;
        assert!((830.0..=1_010.0).contains(&kept), "{mean}: {kept}");
        assert!(schedule.changed_before(u64::MAX) < START + 1_000 * SECOND, "{mean}");
    }
}

#[test]
fn a_tenfold_change_cuts_less_than_one_kept_trace_in_a_hundred() {
    let schedule = controlled(500, |second| if second < 300 { 1_000 } else { 10_000 });
    let changing = Vec::from(schedule.clone())[0].0..schedule.changed_before(u64::MAX) + STEP_INTERVAL;
    let mut kept = 0;
    let mut cut = 0;
    for start in changing.step_by(1_000_000) {
        // The spans of a trace start within 0 to 1 seconds.
        let times = [start, start + start / 1_000_000 * 7_919 % 1_000 * 1_000_000];
        let position = position(&TraceId(u128::from(start).to_be_bytes()));
        let [first, last] = times.map(|time| position < schedule.at(time));
        kept += u32::from(first || last);
        cut += u32::from(first != last);
    }
    assert!(cut > 0 && 100 * cut < kept, "{cut} of {kept}");
}

#[test]
fn a_percentage_applies_to_the_past_only_before_the_first_span() {
    let mut records = Records::default();
    advance(&mut records, &at(0, "{defaults: {sampling: {percent: 7}}}"), false);
    assert_eq!(
        advance(&mut records, &at(5, "{defaults: {sampling: {percent: 7}}}"), true),
        0
    );
    advance(
        &mut records,
        &at(10, "{tenants: {shop: {sampling: {percent: 50}}}}"),
        true,
    );
    let rates = |tenant| [0, START + 10 * SECOND].map(|time| records.rates_of(&tenant).at(time));
    assert_eq!([rates(shop()), rates(TenantId::single())], [[0.07, 0.5], [0.07, 1.0]]);
    advance(&mut records, &at(20, "{}"), true);
    assert_eq!(records.rates[&shop()].at(u64::MAX), 1.0);
    advance(&mut records, &at(90_000, "{}"), true);
    assert!(records.rates.is_empty());
}

#[test]
fn a_later_percentage_leaves_the_past_alone_although_a_restart_has_forgotten_the_spans() {
    for limits in ["{defaults: {sampling: RATE}}", "{tenants: {shop: {sampling: RATE}}}"] {
        let mut records = Records::default();
        for (second, rate) in [(0, "{percent: 50}"), (60, "{percent: 25}")] {
            advance(&mut records, &at(second, &limits.replace("RATE", rate)), false);
        }
        let rates = [START, u64::MAX].map(|time| records.rates_of(&shop()).at(time));
        assert_eq!(rates, [0.5, 0.25], "{limits}");
    }
}

#[test]
fn a_rate_does_not_rise_for_traffic_that_a_restart_has_forgotten() {
    let mut records = Records::default();
    records
        .rates
        .insert(shop(), Schedule::default().with(START, 0.1, 1).into());
    let mut round = at(60, "{defaults: {sampling: {spans_per_second: 1000}}}");
    round.may_lack_traffic = true;
    assert_eq!(advance(&mut records, &round, true), 0);
    round.may_lack_traffic = false;
    assert_eq!(advance(&mut records, &round, true), 1);
}

#[test]
fn nodes_with_different_settings_keep_the_larger_share() {
    let one = wanted("{defaults: {sampling: {percent: 10}}, tenants: {shop: {sampling: {spans_per_second: 5}}}}");
    let both = one.or_more(&wanted("{defaults: {sampling: {percent: 20, spans_per_second: 9}}}"));
    let expected =
        "{defaults: {sampling: {percent: 20}}, tenants: {shop: {sampling: {percent: 100, spans_per_second: 9}}}}";
    assert_eq!(both, wanted(expected));
    assert_eq!(one.or_more(&one), one);
}
