//! `vivace compare`: prints the verdict on a rollout, and returns it as the exit status for CI pipelines.

use std::io::Write;
use std::time::{Duration, Instant};

use clap::Args;
use comparison::answer::{Answer, ComparisonVerdict, Sides, place};
use settings::Period;

use super::api_client::{ApiArgs, ApiClient};
use super::query::{Output, counted};
use crate::time_arg;

const POLL_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Args)]
#[command(after_help = "Exit status: 0 pass, 1 fail, 2 the node could not be asked, 3 inconclusive.")]
pub struct CompareArgs {
    /// The service's service.name
    pub service: String,
    /// A version, image tag, pod-template hash, Deployment or TraceQL filter; '' for the default [default: all other pods]
    #[arg(requires = "new")]
    pub old: Option<String>,
    /// The new side, in the same forms as OLD [default: the newest pods]
    pub new: Option<String>,
    /// Keep polling for up to this long while the verdict is inconclusive
    #[arg(long)]
    pub wait: Option<Period>,
    /// How far back to look for the new pods [default: 70m]
    #[arg(long, visible_alias = "start", value_name = "TIME", value_parser = time_arg::age)]
    pub since: Option<Period>,
    /// Compare with the same service this much earlier, such as 7d
    #[arg(long)]
    pub ago: Option<Period>,
    /// Only pods of this deployment environment [default: judge each environment that has a rollout]
    #[arg(long, visible_alias = "environment", value_name = "NAME")]
    pub env: Option<String>,
    /// Only pods of this Kubernetes namespace
    #[arg(long)]
    pub namespace: Option<String>,
    /// Additional share of requests with an error that fails a rollout [default: 1%]
    #[arg(long, value_name = "SHARE")]
    pub errors: Option<String>,
    /// Factor on calls or time that fails a rollout [default: 2]
    #[arg(long, value_name = "FACTOR")]
    pub times: Option<String>,
    /// Ignore the findings that contain one of these texts
    #[arg(long, value_name = "TEXT,...")]
    pub ignore: Option<String>,
    #[command(flatten)]
    api: ApiArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// Returns the exit status. Errors have their own status, so that a pipeline does not mistake them for a regression.
#[boxed::future(?Send)]
pub async fn command(args: CompareArgs, out: &mut dyn Write) -> i32 {
    match run(&args, out).await {
        Ok(ComparisonVerdict::Pass) => 0,
        Ok(ComparisonVerdict::Fail) => 1,
        Ok(_) => 3,
        Err(error) => {
            crate::output::eprint_line(error);
            2
        }
    }
}

async fn run(args: &CompareArgs, out: &mut dyn Write) -> anyhow::Result<ComparisonVerdict> {
    let node = args.api.client()?;
    let answer = wait_for_verdict(&node, args).await?;
    match args.output {
        Output::Json => writeln!(out, "{}", serde_json::to_string_pretty(&answer)?)?,
        Output::Text => {
            for line in lines(&answer, &node.url) {
                writeln!(out, "{}", quoting::terminal::line(&line))?;
            }
        }
    }
    Ok(answer.result.verdict)
}

async fn wait_for_verdict(node: &ApiClient, args: &CompareArgs) -> anyhow::Result<Answer> {
    let given = [
        ("service", Some(args.service.clone())),
        ("old", args.old.clone()),
        ("new", args.new.clone()),
        ("since", args.since.map(|since| since.to_string())),
        ("ago", args.ago.map(|ago| ago.to_string())),
        ("env", args.env.clone()),
        ("namespace", args.namespace.clone()),
        ("errors", args.errors.clone()),
        ("times", args.times.clone()),
        ("ignore", args.ignore.clone()),
    ];
    let parameters: Vec<_> = given
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect();
    let (begun, mut has_responded) = (Instant::now(), false);
    loop {
        let fetched = node.get("/api/compare", &parameters, "application/json").await;
        let answer = fetched.and_then(|fetched| Ok(serde_json::from_slice::<Answer>(&fetched.body)?));
        let left = args
            .wait
            .map_or(Duration::ZERO, |wait| wait.duration().saturating_sub(begun.elapsed()));
        // After the first response the parameters are known to be valid, so an error may be a node restart and is
        // retried.
        let should_retry = answer.as_ref().map_or(has_responded, |answer| {
            answer.result.verdict == ComparisonVerdict::Inconclusive
        });
        if !should_retry || left.is_zero() {
            return answer;
        }
        has_responded = true;
        tokio::time::sleep(left.min(POLL_INTERVAL)).await;
    }
}

fn lines(answer: &Answer, url: &str) -> Vec<String> {
    let mut heading = format!("{}  {}", answer.result.verdict.word().to_uppercase(), answer.service);
    if answer.minutes > 0 {
        heading += &format!(
            " {} against {}, after {}",
            answer.new,
            answer.old,
            counted(answer.minutes as usize, "minute")
        );
    }
    heading.extend(place(&answer.environment, &answer.namespace).map(|place| format!(", in {place}")));
    let mut lines = vec![heading];
    if answer.result.verdict != ComparisonVerdict::Fail {
        lines.push(format!("  {}", answer.result.message));
    }
    for finding in &answer.findings {
        let (Sides { old, new }, traces) = (finding.requests, &finding.traces);
        let caller = if finding.caller.is_empty() {
            String::new()
        } else {
            format!(" from {}", finding.caller)
        };
        lines.push(format!(
            "  {}{}",
            finding.message,
            if finding.fails { "" } else { " (does not fail)" }
        ));
        lines.push(format!(
            "    {} of {} requests{caller}, before {} of {}",
            new[0], new[1], old[0], old[1]
        ));
        lines.push(format!("    {url}/?trace={}&with={}", traces.new, traces.old));
    }
    for other in &answer.others {
        let place = place(&other.environment, &other.namespace).unwrap_or_else(|| "other pods".to_owned());
        let outcome = match other.old.is_empty() {
            true => "not judged".to_owned(),
            false => format!("{}, {} against {}", other.result.verdict.word(), other.new, other.old),
        };
        lines.push(format!("  also in {place}: {outcome}: {}", other.result.message));
    }
    lines
}
