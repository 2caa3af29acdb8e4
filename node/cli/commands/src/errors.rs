//! `vivace errors`.

use std::io::Write;

use clap::Args;
use error_groups::{Group, GroupAnswer, GroupId, Listing};
use incidents::report::instant;
use quoting::terminal;
use settings::Period;

use super::api_client::ApiArgs;
use super::query::{Output, indented};
use crate::output::eprint_line;
use crate::time_arg;

#[derive(Debug, Clone, Args)]
pub struct ErrorsArgs {
    /// Print this group with its stack trace instead of the list
    #[arg(value_parser = group_id)]
    id: Option<GroupId>,
    /// Only this service
    #[arg(long)]
    service: Option<String>,
    /// Only this deployment environment
    #[arg(long)]
    env: Option<String>,
    /// List only the groups with this status
    #[arg(long, conflicts_with = "id", value_delimiter = ',', value_parser = ["new", "regressed", "ongoing", "unknown"])]
    status: Vec<String>,
    /// List only the groups with these words, or the group of this error message
    #[arg(long, conflicts_with = "id")]
    text: Option<String>,
    /// The most groups to list
    #[arg(long, conflicts_with = "id", default_value_t = 100)]
    limit: u32,
    /// Count this much time before now
    #[arg(long, conflicts_with = "start", value_name = "TIME", value_parser = time_arg::age, default_value = "1h")]
    since: Period,
    /// Start of the range: RFC 3339, unix seconds, or an age such as 7d
    #[arg(long, value_name = "TIME", value_parser = time_arg::instant)]
    start: Option<jiff::Timestamp>,
    /// End of the range [default: now]
    #[arg(long, visible_alias = "until", value_name = "TIME", value_parser = time_arg::instant)]
    end: Option<jiff::Timestamp>,
    #[command(flatten)]
    api: ApiArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

fn group_id(text: &str) -> Result<GroupId, &'static str> {
    GroupId::parse(text).ok_or("16 hexadecimal digits are expected, as `vivace errors` lists them")
}

/// Errors: the node's message; the answer is incomplete.
#[boxed::future(?Send)]
pub async fn command(args: ErrorsArgs, out: &mut dyn Write) -> anyhow::Result<()> {
    let node = args.api.client()?;
    let given = [
        ("service", args.service),
        ("env", args.env),
        ("status", Some(args.status.join(",")).filter(|words| !words.is_empty())),
        ("text", args.text),
        ("limit", Some(args.limit.to_string())),
        ("since", Some(args.since.to_string())),
        ("start", args.start.map(|start| start.to_string())),
        ("end", args.end.map(|end| end.to_string())),
    ];
    let parameters = Vec::from_iter(given.into_iter().filter_map(|(name, value)| Some((name, value?))));
    let path = args
        .id
        .map_or("/api/errors".to_owned(), |id| format!("/api/errors/{id}"));
    let fetched = node.get(&path, &parameters, "application/json").await?;
    let text = match args.output {
        Output::Json => indented(&fetched.body),
        Output::Text if args.id.is_some() => report(&serde_json::from_slice::<GroupAnswer>(&fetched.body)?.group),
        Output::Text => table(&serde_json::from_slice(&fetched.body)?),
    };
    out.write_all(text.as_bytes())?;
    if let Some(note) = &fetched.provisional {
        eprint_line(format!("note: {note}"));
    }
    fetched
        .missing
        .map_or(Ok(()), |missing| anyhow::bail!("the answer is incomplete: {missing}"))
}

fn table(listing: &Listing) -> String {
    if listing.groups.is_empty() {
        return "no error matches in this time\n".to_owned();
    }
    let heading = ["ID", "STATUS", "COUNT", "FIRST SEEN", "RELEASE", "SERVICE", "ERROR"].map(str::to_owned);
    let columns = heading.len();
    let rows = listing.groups.iter().map(|group| {
        [
            group.id.clone(),
            group.status.word().to_owned(),
            group.count.to_string(),
            instant(group.first_seen as u64),
            group.first_release.clone() + if group.introduced_by.is_some() { "*" } else { "" },
            group.service.clone(),
            group.title(),
        ]
    });
    let mut text = usage::text::columns(&Vec::from_iter([heading].into_iter().chain(rows)), columns);
    if listing.groups.iter().any(|group| group.introduced_by.is_some()) {
        text += "* this release has brought the error\n";
    }
    if listing.group_count > listing.groups.len() {
        let shown = listing.groups.len();
        text += &format!("{shown} of {} groups are listed; see --limit\n", listing.group_count);
    }
    text
}

fn report(group: &Group) -> String {
    let time = |seconds: f64| instant(seconds as u64);
    let mut facts = vec![
        ("Error", group.title()),
        ("Service", group.service.clone()),
        ("Status", group.status.word().to_owned()),
        ("Count", group.count.to_string()),
        ("Failed requests", group.failed_requests.to_string()),
        ("First seen", time(group.first_seen)),
        ("First release", group.first_release.clone()),
        ("Introduced by", group.introduced_by.clone().unwrap_or_default()),
        ("Regressed", group.regressed_at.map(time).unwrap_or_default()),
        ("Last seen", time(group.last_seen)),
        ("Known since", group.history_start.map(time).unwrap_or_default()),
        ("Spans", format!("{{ {} }}", group.filter)),
    ];
    let endpoints = group.endpoints.iter().filter(|endpoint| !endpoint.operation.is_empty());
    facts.extend(endpoints.map(|endpoint| ("Endpoint", format!("{} ({})", endpoint.operation, endpoint.count))));
    facts.extend(
        group
            .examples
            .iter()
            .map(|example| ("Example", example.trace_id.clone())),
    );
    facts.retain(|(_, value)| !value.is_empty());
    let rows = facts.into_iter().map(|(label, value)| [label.to_owned(), value]);
    let mut text = usage::text::columns(&Vec::from_iter(rows), 2);
    if let Some(exception) = group.exception.as_ref().filter(|one| !one.stack_trace.is_empty()) {
        text += &format!("\n{}\n", terminal::lines(exception.stack_trace.trim_end()));
    }
    if let Some(rule) = &group.rule {
        text += &format!(
            "\nTo mark it as expected, add to classification.rules:\n{}\n",
            terminal::lines(rule.trim_end())
        );
    }
    text
}
