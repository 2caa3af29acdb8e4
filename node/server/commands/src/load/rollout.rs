//! `vivace load --rollout` and `--incident`: send the history of a scenario at once, and with `--duration` continue in
//! real time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use settings::Period;
use traffic::rollout::{BASELINE_NANOS, Rollout};
use traffic::scenarios::Scenario;

use super::report::{Report, Tally};
use super::send::unix_nanos;
use super::{LoadArgs, LoadEnd, Plan};
use crate::process::cpu_time;

/// Traffic is recorded and sent in slices of this length, the batch delay of OpenTelemetry's SDKs.
const SLICE_NANOS: u64 = 5_000_000_000;

#[derive(Debug, Clone, Args)]
pub struct RolloutArgs {
    /// Send ten minutes of a service's old pods and then a rollout, such as catalog=query-per-product; `help` lists them
    #[arg(long, group = "scenario", value_name = "SERVICE=CHANGE", conflicts_with_all = ["rate", "spans", "dry_run"])]
    pub rollout: Option<Scenario>,
    /// Send ten minutes of the healthy shop and then an incident, such as payment=slow-pod; `help` lists them
    #[arg(long, group = "scenario", value_name = "SERVICE=FAULT", value_parser = traffic::incidents::named)]
    #[arg(conflicts_with_all = ["rate", "spans", "dry_run"])]
    pub incident: Option<Scenario>,
    /// Traces per second that reach the service of --rollout [default: 50], or the shop of --incident [default: 10]
    #[arg(long, requires = "scenario", value_parser = clap::value_parser!(u32).range(1..=5_000))]
    pub requests: Option<u32>,
    /// How long ago the new pods started, or the incident; --duration continues from now, in real time
    #[arg(long, requires = "scenario", default_value = "330s")]
    pub elapsed: Period,
    /// Pod-template hashes in the names of the old and the new pods
    #[arg(long, requires = "rollout", num_args = 2, value_names = ["OLD", "NEW"])]
    pub hashes: Vec<String>,
}

/// Sends the scenario slice by slice, and stops at the first slice that is not acknowledged.
pub(super) async fn run(mut scenario: Scenario, args: &LoadArgs, mut plan: Plan, tally: &Arc<Tally>) -> Report {
    let begun = Instant::now();
    let nanos = |period: Period| u64::try_from(period.duration().as_nanos()).unwrap_or(u64::MAX);
    if let Some(requests) = args.rollout.requests {
        scenario.requests_per_second = requests.into();
    }
    let mut rollout = Rollout::new(scenario, args.seed, args.rollout.hashes.clone().try_into().ok());
    let past = BASELINE_NANOS.saturating_add(nanos(args.rollout.elapsed));
    let (start, length) = (
        unix_nanos().saturating_sub(past),
        past.saturating_add(args.duration.map_or(0, nanos)),
    );
    for from in (0..length).step_by(SLICE_NANOS as usize) {
        let to = length.min(from + SLICE_NANOS);
        tokio::time::sleep(Duration::from_nanos((start + to).saturating_sub(unix_nanos()))).await;
        let visits = rollout.visits(from..to);
        if visits.is_empty() {
            continue;
        }
        let templates = rollout.record(&visits, start);
        plan.until = LoadEnd::Spans(templates.spans());
        if super::run(&plan, Arc::new(templates), tally).await.spans_failed > 0 {
            break;
        }
    }
    tally.report(begun.elapsed(), cpu_time())
}
