//! `vivace load --rollout`, `--incident` and `--queues`: send the history of a scenario at once, and with `--duration` continue in
//! real time.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use settings::Period;
use traffic::rollout::{BASELINE_NANOS, Rollout};
use traffic::scenarios::Scenario;
use traffic::template::Templates;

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
    /// Send ten minutes of messages that cross two queues by span links, and of long jobs that are sent in parts
    #[arg(long, conflicts_with_all = ["scenario", "rate", "spans", "dry_run"])]
    pub queues: bool,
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

pub(super) async fn run(mut scenario: Scenario, args: &LoadArgs, plan: Plan, tally: &Arc<Tally>) -> Report {
    if let Some(requests) = args.rollout.requests {
        scenario.requests_per_second = requests.into();
    }
    let mut rollout = Rollout::new(scenario, args.seed, args.rollout.hashes.clone().try_into().ok());
    let past = BASELINE_NANOS.saturating_add(nanos(args.rollout.elapsed));
    let record = |start, slice| {
        let visits = rollout.visits(slice);
        (!visits.is_empty()).then(|| rollout.record(&visits, start))
    };
    send_slices(past, record, args, plan, tally).await
}

pub(super) async fn run_queues(args: &LoadArgs, plan: Plan, tally: &Arc<Tally>) -> Report {
    let record = |start, slice| traffic::queues::record(args.seed, start, slice);
    send_slices(BASELINE_NANOS, record, args, plan, tally).await
}

fn nanos(period: Period) -> u64 {
    u64::try_from(period.duration().as_nanos()).unwrap_or(u64::MAX)
}

/// Sends traffic that began `past` nanoseconds ago slice by slice, and stops at the first slice that is not
/// acknowledged. `record` takes the Unix time of the beginning, and a slice relative to it.
async fn send_slices(
    past: u64,
    mut record: impl FnMut(u64, Range<u64>) -> Option<Templates>,
    args: &LoadArgs,
    mut plan: Plan,
    tally: &Arc<Tally>,
) -> Report {
    let begun = Instant::now();
    let (start, length) = (
        unix_nanos().saturating_sub(past),
        past.saturating_add(args.duration.map_or(0, nanos)),
    );
    for from in (0..length).step_by(SLICE_NANOS as usize) {
        let to = length.min(from + SLICE_NANOS);
        tokio::time::sleep(Duration::from_nanos((start + to).saturating_sub(unix_nanos()))).await;
        let Some(templates) = record(start, from..to) else {
            continue;
        };
        plan.until = LoadEnd::Spans(templates.spans());
        if super::run(&plan, Arc::new(templates), tally).await.spans_failed > 0 {
            break;
        }
    }
    tally.report(begun.elapsed(), cpu_time())
}
