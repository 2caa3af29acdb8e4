//! `vivace load --rollout`, `--incident`, `--queues` and `--agents`: send the history of a scenario at once, and with `--duration` or
//! `--keep-sending` continue in real time.

use std::ffi::OsStr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::builder::TypedValueParser;
use clap::{Arg, Args, Command};
use settings::Period;
use traffic::agents::{Agents, Change};
use traffic::company::{Company, Totals};
use traffic::rollout::{BASELINE_NANOS, Rollout};
use traffic::scenarios::Scenario;
use traffic::template::Templates;

use super::report::{LoadTotals, Report};
use super::send::unix_nanos;
use super::{LoadArgs, LoadEnd, Plan};
use process::cpu_time;

/// Traffic is recorded and sent in slices of this length, the batch delay of OpenTelemetry's SDKs.
const SLICE_NANOS: u64 = 5_000_000_000;
/// The defaults of --company.
const COMPANY_RATE: f64 = 10_000.0;
const COMPANY_SPANS: u64 = 1_000_000;

#[derive(Debug, Clone, Args)]
pub struct RolloutArgs {
    /// Send ten minutes of a service's old pods and then a rollout, such as catalog=query-per-product; `help` lists them
    #[arg(long, group = "scenario", value_name = "SERVICE=CHANGE", value_parser = Named(str::parse))]
    #[arg(conflicts_with_all = ["rate", "spans", "dry_run"])]
    pub rollout: Option<Scenario>,
    /// Send ten minutes of the healthy shop and then an incident, such as payment=slow-pod; `help` lists them
    #[arg(long, group = "scenario", value_name = "SERVICE=FAULT", value_parser = Named(traffic::incidents::named))]
    #[arg(conflicts_with_all = ["rate", "spans", "dry_run"])]
    pub incident: Option<Scenario>,
    /// Send ten minutes of messages that cross two queues by span links, and of long jobs that are sent in parts
    #[arg(long, conflicts_with_all = ["scenario", "rate", "spans", "dry_run"])]
    pub queues: bool,
    /// Send ten minutes of spans as real frameworks record them: nested layers, polls, health checks, and failures without a status
    #[arg(long, conflicts_with_all = ["scenario", "queues", "agents", "company", "rate", "spans", "dry_run"])]
    pub frameworks: bool,
    /// Send ten minutes of runs of LLM agents, and print their totals; the last four may have a change: release, more-tokens,
    /// more-steps, failing-tool or other-model
    #[arg(long, value_name = "CHANGE", num_args = 0..=1, default_missing_value = "none")]
    #[arg(conflicts_with_all = ["scenario", "queues", "rate", "spans", "dry_run"])]
    pub agents: Option<Change>,
    /// Send the traffic of a company with 400 services, at --rate (default: 10000), and print its totals: either --spans of its
    /// past, or a --duration in real time
    #[arg(long, conflicts_with_all = ["scenario", "queues", "agents", "history", "dry_run"])]
    pub company: bool,
    /// Traces per second that reach the service of --rollout [default: 50], or the shop of --incident [default: 10]
    #[arg(long, requires = "scenario", value_parser = clap::value_parser!(u32).range(1..=5_000))]
    pub requests: Option<u32>,
    /// How long ago the new pods started, or the incident; --duration continues from now, in real time
    #[arg(long, requires = "scenario", default_value = "330s")]
    pub elapsed: Period,
    /// After the history of --incident or --rollout, keep sending in real time until Ctrl+C
    #[arg(long, requires = "scenario", conflicts_with = "duration")]
    pub keep_sending: bool,
    /// Pod-template hashes in the names of the old and the new pods
    #[arg(long, requires = "rollout", num_args = 2, value_names = ["OLD", "NEW"])]
    pub hashes: Vec<String>,
}

pub(super) async fn run(mut scenario: Scenario, args: &LoadArgs, plan: Plan, tally: &Arc<LoadTotals>) -> Report {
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

pub(super) async fn run_frameworks(args: &LoadArgs, plan: Plan, tally: &Arc<LoadTotals>) -> Report {
    let record = |start, slice| traffic::frameworks::record(args.seed, start, slice);
    send_slices(BASELINE_NANOS, record, args, plan, tally).await
}

pub(super) async fn run_queues(args: &LoadArgs, plan: Plan, tally: &Arc<LoadTotals>) -> Report {
    let record = |start, slice| traffic::queues::record(args.seed, start, slice);
    send_slices(BASELINE_NANOS, record, args, plan, tally).await
}

pub(super) async fn run_agents(agents: &mut Agents, args: &LoadArgs, plan: Plan, tally: &Arc<LoadTotals>) -> Report {
    let record = |start, slice| agents.record(start, slice);
    send_slices(BASELINE_NANOS, record, args, plan, tally).await
}

pub(super) async fn run_company(args: &LoadArgs, mut plan: Plan, tally: &Arc<LoadTotals>) -> (Report, Totals) {
    let rate = plan.rate.take().unwrap_or(COMPANY_RATE);
    let spans = args
        .spans
        .unwrap_or(if args.duration.is_some() { 0 } else { COMPANY_SPANS });
    let past = (spans as f64 / rate * 1e9) as u64;
    let mut company = Company::new(args.seed, rate, past.saturating_add(args.duration.map_or(0, nanos)));
    let report = send_slices(past, |start, slice| company.record(start, slice), args, plan, tally).await;
    (report, company.totals)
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
    tally: &Arc<LoadTotals>,
) -> Report {
    let begun = Instant::now();
    let start = unix_nanos().saturating_sub(past);
    let keeps_sending = args.rollout.keep_sending;
    let future = if keeps_sending {
        u64::MAX
    } else {
        args.duration.map_or(0, nanos)
    };
    let length = past.saturating_add(future);
    let sending = async {
        for from in (0..length).step_by(SLICE_NANOS as usize) {
            let to = length.min(from + SLICE_NANOS);
            if keeps_sending && (from..to).contains(&past) {
                eprintln!(
                    "sent {} spans of history; sending in real time until Ctrl+C",
                    tally.acknowledged()
                );
            }
            tokio::time::sleep(Duration::from_nanos((start + to).saturating_sub(unix_nanos()))).await;
            let Some(templates) = record(start, from..to) else {
                continue;
            };
            plan.until = LoadEnd::Spans(templates.spans());
            if super::run(&plan, Arc::new(templates), tally).await.spans_failed > 0 {
                break;
            }
        }
    };
    tokio::select! {
        () = sending => {}
        // Without `--keep-sending`, an interrupted run is incomplete, and the signal ends the process.
        Ok(()) = tokio::signal::ctrl_c(), if keeps_sending => {}
    }
    tally.report(begun.elapsed(), cpu_time())
}

/// Parses a scenario's name. The error of the function has the known names after its first line, and `help` prints them.
#[derive(Clone)]
struct Named(fn(&str) -> Result<Scenario, String>);

impl TypedValueParser for Named {
    type Value = Scenario;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, name: &OsStr) -> Result<Scenario, clap::Error> {
        if name == "help"
            && let Err(error) = self.0("help")
        {
            let names = error.split_once('\n').map_or(&*error, |(_, names)| names);
            // Only the parser's own request for help is printed as text and exits with 0.
            return Command::new("load")
                .override_help(format!("{names}\n"))
                .try_get_matches_from(["load", "--help"])
                .map(|_| unreachable!("--help ends the parsing"));
        }
        self.0.parse_ref(command, arg, name)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::cli::Cli;

    #[test]
    fn help_lists_the_scenarios_and_is_no_error() {
        for (flag, name) in [("--rollout", "checkout=lock"), ("--incident", "payment=slow-pod")] {
            let help = Cli::try_parse_from(["vivace", "load", flag, "help"]).unwrap_err();
            let text = help.to_string();
            assert!(
                help.exit_code() == 0 && text.contains(name) && !text.contains("error:"),
                "{text}"
            );
            assert_eq!(
                Cli::try_parse_from(["vivace", "load", flag, "x"])
                    .unwrap_err()
                    .exit_code(),
                2
            );
        }
    }
}
