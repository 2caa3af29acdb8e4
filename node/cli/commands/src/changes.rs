//! `vivace changes`: prints what changed in the last hour or in a window, with its causes.

use std::io::Write;

use clap::Args;
use comparison::answer::{ComparisonVerdict, Sides};
use root_causes::Changes;
use settings::Period;

use super::api_client::ApiArgs;
use super::query::Output;
use crate::time_arg;

#[derive(Debug, Clone, Args)]
#[command(after_help = "Exit status: 0 nothing changed, 1 changed, 2 the node could not be asked, 3 inconclusive.")]
pub struct ChangesArgs {
    /// Only the traces that this TraceQL search finds
    pub query: Option<String>,
    /// Compare this recent period, such as 5m, with the time before it [default: find the moment in the last hour]
    #[arg(long, conflicts_with = "start", value_name = "TIME", value_parser = time_arg::age)]
    pub since: Option<Period>,
    /// Start of the window: RFC 3339, unix seconds, or an age such as 7d
    #[arg(long, value_name = "TIME", value_parser = time_arg::instant)]
    pub start: Option<jiff::Timestamp>,
    /// End of the window [default: now]
    #[arg(long, visible_alias = "until", value_name = "TIME", value_parser = time_arg::instant)]
    pub end: Option<jiff::Timestamp>,
    /// Compare with the same time this much earlier, such as 1d
    #[arg(long)]
    pub ago: Option<Period>,
    #[command(flatten)]
    api: ApiArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// Returns the exit status.
#[boxed::future(?Send)]
pub async fn command(args: ChangesArgs, out: &mut dyn Write) -> i32 {
    match run(args, out).await {
        Ok(ComparisonVerdict::Same) => 0,
        Ok(ComparisonVerdict::Changed) => 1,
        Ok(_) => 3,
        Err(error) => {
            crate::output::eprint_line(error);
            2
        }
    }
}

async fn run(args: ChangesArgs, out: &mut dyn Write) -> anyhow::Result<ComparisonVerdict> {
    let node = args.api.client()?;
    let given = [
        ("q", args.query),
        ("since", args.since.map(|since| since.to_string())),
        ("start", args.start.map(|start| start.to_string())),
        ("end", args.end.map(|end| end.to_string())),
        ("ago", args.ago.map(|ago| ago.to_string())),
    ];
    let parameters = Vec::from_iter(given.into_iter().filter_map(|(name, value)| Some((name, value?))));
    let fetched = node.get("/api/changes", &parameters, "application/json").await?;
    let changes: Changes = serde_json::from_slice(&fetched.body)?;
    match args.output {
        Output::Json => writeln!(out, "{}", serde_json::to_string_pretty(&changes)?)?,
        Output::Text => {
            for line in lines(&changes, &node.url) {
                writeln!(out, "{}", quoting::terminal::line(&line))?;
            }
        }
    }
    Ok(changes.result.verdict)
}

fn lines(changes: &Changes, url: &str) -> Vec<String> {
    let verdict = changes.result.verdict.word().to_uppercase();
    let time = |unix_seconds: u64| jiff::Timestamp::from_second(unix_seconds.cast_signed()).unwrap_or_default();
    let mut lines = match changes.causes.is_empty() {
        true => vec![format!("{verdict}  {}", changes.result.message)],
        false => vec![verdict],
    };
    for cause in &changes.causes {
        let Sides { old, new } = cause.requests;
        let until = cause.until.map(|until| format!(" until {}", time(until)));
        lines.push(format!("  {}", cause.message));
        let mut course = format!("    since {}{}", time(cause.since), until.unwrap_or_default());
        // A cause that only counts show has no sampled requests, and may have no trace.
        if new[1] > 0 {
            course += &format!(
                ": {} of {} requests affected (baseline: {} of {})",
                new[0], new[1], old[0], old[1]
            );
        }
        lines.push(course);
        lines.push(format!("    {}", cause.path.join(" > ")));
        lines.extend(cause.effects.iter().map(|effect| format!("    - {}", effect.message)));
        lines.extend(match (&*cause.traces.new, &*cause.traces.old) {
            ("", "") => None,
            (only, "") | ("", only) => Some(format!("    {url}/?trace={only}")),
            (new, old) => Some(format!("    {url}/?trace={new}&with={old}")),
        });
    }
    let pending = changes.pending.iter();
    lines.extend(pending.map(|change| format!("  pending, since {}: {}", time(change.since), change.message)));
    lines.extend(
        changes
            .notes
            .iter()
            .map(|note| format!("  also, since {}: {}", time(note.since), note.message)),
    );
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_change_is_printed_beside_a_cause() {
        let changes = serde_json::json!({
            "result": {"verdict": "changed", "message": ""},
            "causes": [{"message": "orders fails", "since": 60, "path": ["orders"]}],
            "pending": [{"message": "catalog is slow", "since": 120}],
        });
        assert_eq!(
            lines(&serde_json::from_value(changes).unwrap(), "http://ui"),
            [
                "CHANGED",
                "  orders fails",
                "    since 1970-01-01T00:01:00Z",
                "    orders",
                "  pending, since 1970-01-01T00:02:00Z: catalog is slow"
            ]
        );
    }
}
