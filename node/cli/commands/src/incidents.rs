//! `vivace incidents` and `vivace notify`.

use std::io::Write;
use std::path::PathBuf;

use anyhow::ensure;
use clap::{Args, ValueEnum};
use incidents::report::instant;
use incidents::{Listing, Sender, warnings};
use settings::{NodeSettings, Period};

use super::api_client::ApiArgs;
use super::query::indented;
use crate::time_arg;

#[derive(Debug, Clone, Args)]
pub struct IncidentsArgs {
    /// Print the report of this incident instead of the list
    id: Option<String>,
    /// List only the incidents of this time before now [default: all]
    #[arg(long, conflicts_with = "id", value_name = "TIME", value_parser = time_arg::age)]
    since: Option<Period>,
    /// List only the incidents that begin in this service or affect it
    #[arg(long, conflicts_with = "id")]
    service: Option<String>,
    /// Also list the changes that have not lasted long enough to open an incident
    #[arg(long, conflicts_with = "id")]
    pending: bool,
    #[command(flatten)]
    api: ApiArgs,
    /// Output format; the text of a report is Markdown
    #[arg(short, long, value_enum, default_value_t = Format::Text, requires_if("html", "id"))]
    output: Format,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    Text,
    Json,
    Html,
}

#[derive(Debug, Clone, Args)]
pub struct NotifyArgs {
    /// The name of one receiver [default: all]
    receiver: Option<String>,
    /// Settings file (YAML) with incidents.receivers
    #[arg(long, env = "VIVACE_CONFIG", value_name = "FILE")]
    config: PathBuf,
    /// The namespace of the test incident, to test a route of Alertmanager [default: none]
    #[arg(long)]
    namespace: Option<String>,
}

#[boxed::future(?Send)]
pub async fn command(args: IncidentsArgs, out: &mut dyn Write) -> anyhow::Result<()> {
    let node = args.api.client()?;
    let mut parameters = Vec::from_iter(args.since.map(|since| ("since", since.to_string())));
    parameters.extend(args.id.clone().map(|id| ("id", id)));
    parameters.extend(args.service.map(|service| ("service", service)));
    parameters.extend(args.pending.then(|| ("pending", "true".to_owned())));
    let body = node.get("/api/incidents", &parameters, "application/json").await?.body;
    let answer: serde_json::Value = serde_json::from_slice(&body)?;
    let report = |format: &str| answer[format].as_str().unwrap_or_default().to_owned();
    let text = match args.output {
        Format::Json => indented(&body),
        Format::Html => report("html"),
        Format::Text if args.id.is_some() => report("markdown"),
        Format::Text => table(&serde_json::from_slice(&body)?),
    };
    if let Some(problem) = answer["detection"]["problem"].as_str() {
        crate::output::eprint_line(format!("warning: {problem}"));
    }
    out.write_all(text.as_bytes())?;
    let gaps = answer["gaps"].as_array().into_iter().flatten();
    let gaps = Vec::from_iter(gaps.filter_map(serde_json::Value::as_str));
    ensure!(gaps.is_empty(), "the answer is incomplete: {}", gaps.join("; "));
    Ok(())
}

fn table(listing: &Listing) -> String {
    if listing.incidents.is_empty() {
        return "no incidents are recorded; `vivace changes` analyses any time range\n".to_owned();
    }
    let heading = ["ID", "START", "END", "AFFECTED", "ROOT CAUSE"].map(str::to_owned);
    let columns = heading.len();
    let rows = listing.incidents.iter().map(|record| {
        let place = record.source.as_ref().map(|name| format!(" (in cluster {name})"));
        let cause = record.cause.message.clone() + &place.unwrap_or_default();
        [
            record.id.clone(),
            instant(record.start),
            record.end.map_or_else(|| record.state.word().to_owned(), instant),
            record.impact.affected.to_string(),
            match record.ending {
                Some(ending) => format!("{cause}; closed because {}", ending.reason()),
                None => cause,
            },
        ]
    });
    usage::text::columns(&Vec::from_iter([heading].into_iter().chain(rows)), columns)
}

/// The warnings about receivers that need no running node.
pub fn receiver_warnings(settings: &NodeSettings) -> Vec<String> {
    let of_settings = warnings::of_settings(&settings.incidents, &settings.tenancy);
    [of_settings, warnings::of_files(&settings.incidents)].concat()
}

/// Errors: no receiver is selected, or one did not accept its message.
#[boxed::future(?Send)]
pub async fn notify(args: NotifyArgs, out: &mut dyn Write) -> anyhow::Result<()> {
    let settings = settings::read(&args.config)?;
    for warning in warnings::of_settings(&settings.incidents, &settings.tenancy) {
        crate::output::eprint_line(format!("warning: {warning}"));
    }
    let mut senders = Sender::all(&settings);
    ensure!(
        !senders.is_empty(),
        "the settings have no receiver: add one to incidents.receivers"
    );
    let names = Vec::from_iter(senders.iter().map(Sender::name)).join(", ");
    senders.retain(|sender| args.receiver.as_ref().is_none_or(|name| name == sender.name()));
    ensure!(
        !senders.is_empty(),
        "no receiver has this name; the settings have {names}"
    );
    let mut failed = 0;
    for sender in &senders {
        let now = jiff::Timestamp::now().as_second().unsigned_abs();
        match sender.send_test(args.namespace.as_deref(), now).await {
            Ok(()) => writeln!(out, "{}: delivered", sender.name())?,
            Err(error) => {
                failed += 1;
                writeln!(out, "{}: {error:#}", sender.name())?;
            }
        }
    }
    ensure!(
        failed == 0,
        "{failed} of {} receivers did not get the test message",
        senders.len()
    );
    Ok(())
}
