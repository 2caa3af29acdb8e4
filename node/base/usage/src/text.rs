//! The usage report as tables for a terminal, and sizes and periods as people read them.

use quoting::terminal;

use crate::savings::RuleKind;
use crate::{Breakdown, Budget, BudgetState, Report, Sampling, Share, Totals};

/// Longer names are cut.
const NAME_CHARS_MAX: usize = 72;

/// Three significant digits in binary units, as budgets are written: `1.21 GiB`.
pub fn bytes(bytes: u64) -> String {
    let (mut value, mut unit) = (bytes as f64, "B");
    for larger in ["KiB", "MiB", "GiB", "TiB", "PiB"] {
        if value >= 999.5 {
            (value, unit) = (value / 1024.0, larger);
        }
    }
    let decimals = match value {
        _ if unit == "B" => 0,
        ..9.995 => 2,
        ..99.95 => 1,
        _ => 0,
    };
    format!("{value:.decimals$} {unit}")
}

/// `40 min`, `5.5 h`, `14 days`.
pub fn period(seconds: u64) -> String {
    let (value, unit) = match seconds {
        ..60 => (seconds as f64, "s"),
        60..3_600 => ((seconds / 60) as f64, "min"),
        3_600..172_800 => (seconds as f64 / 3_600.0, "h"),
        _ => (seconds as f64 / 86_400.0, "days"),
    };
    format!("{} {unit}", format!("{value:.1}").trim_end_matches(".0"))
}

impl Budget {
    /// The reason why the budget deletes nothing, and the remedy; `None` while it is enforced. `setting` names it for
    /// the reader. The text has no measured figure that changes with every flush.
    pub fn problem(&self, setting: &str) -> Option<String> {
        let max = bytes(self.max_bytes);
        match self.state {
            BudgetState::Enforced => None,
            BudgetState::TooSmall => {
                let forecast = self
                    .holds_seconds
                    .map_or(0, |holds| self.max_bytes.saturating_mul(3_600) / holds.max(1));
                let two_hours = forecast.max(self.last_hour_bytes).saturating_mul(2);
                Some(format!(
                    "an hour of spans exceeds {setting} ({max}), so it deletes nothing. Raise it to at least {}, or send less",
                    bytes(two_hours.checked_next_power_of_two().unwrap_or(u64::MAX))
                ))
            }
            BudgetState::Delayed => Some(format!(
                "{setting} ({max}) would delete more than a fifth of a tenant's data at once, which first waits for \
                 retention.large_drop_wait (a day by default). If that is a mistake, raise it meanwhile"
            )),
        }
    }
}

impl std::fmt::Display for Sampling {
    /// Continues a sentence that begins with the tenant.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "samples at ingestion and keeps {} % of its traces", self.percent)?;
        match self.spans_per_second {
            Some(target) => write!(f, ", for a target of {target} spans per second"),
            None => Ok(()),
        }
    }
}

/// Aligns rows under a header: the first `left` columns to the left, the others to the right.
fn table(header: &[&str], left: usize, rows: Vec<Vec<String>>) -> String {
    let header = header.iter().map(|title| (*title).to_owned()).collect();
    columns(&std::iter::once(header).chain(rows).collect::<Vec<_>>(), left)
}

/// The table printer of all commands. Each column is as wide as its widest cell; the first `left` columns are aligned
/// to the left, the others to the right. Cells are escaped for a terminal.
pub fn columns(rows: &[impl AsRef<[String]>], left: usize) -> String {
    let escaped = |cells: &[String]| Vec::from_iter(cells.iter().map(|cell| terminal::line(cell)));
    let rows = Vec::from_iter(rows.iter().map(|row| escaped(row.as_ref())));
    let mut widths: Vec<usize> = Vec::new();
    for row in &rows {
        widths.resize(widths.len().max(row.len()), 0);
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    let mut text = String::new();
    for row in &rows {
        let cells = row.iter().zip(&widths).enumerate();
        let cells = cells.map(|(column, (cell, width))| match column < left {
            true => format!("{cell:<width$}"),
            false => format!("{cell:>width$}"),
        });
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}

fn shortened(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).collect()
}

/// The report, with the first `rows_max` entries of each breakdown.
pub fn report(report: &Report, rows_max: usize) -> String {
    let row = |name: &str, totals: &Totals, kept: Option<u64>| {
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let age = totals
            .oldest_unix_ms
            .map(|oldest| report.now_unix_ms.saturating_sub(oldest));
        let budget = totals.budget.map(|budget| match budget.holds_seconds {
            _ if budget.state == BudgetState::TooSmall => format!("{}, too small", bytes(budget.max_bytes)),
            Some(seconds) => format!("{}, holds {}", bytes(budget.max_bytes), period(seconds)),
            None => bytes(budget.max_bytes),
        });
        vec![
            name.to_owned(),
            totals.received.spans.to_string(),
            bytes(totals.received.bytes),
            totals.stored_spans.to_string(),
            bytes(totals.stored_bytes),
            or_dash(age.map(|ms| period(ms / 1_000))),
            bytes(totals.growth_bytes_per_day),
            bytes(totals.plateau_bytes),
            or_dash(kept.map(period)),
            or_dash(budget),
        ]
    };
    let mut tenants: Vec<_> = report.tenants.iter().collect();
    tenants.sort_by_key(|(_, usage)| std::cmp::Reverse(usage.totals.stored_bytes));
    let (mut rows, mut notes) = (Vec::new(), Vec::new());
    for (name, usage) in &tenants {
        rows.push(row(name, &usage.totals, Some(usage.kept_seconds)));
        let problem = usage.totals.budget.and_then(|budget| budget.problem("its budget"));
        notes.extend(problem.map(|problem| format!("{name}: {problem}.")));
        notes.extend(usage.sampling.map(|sampling| format!("{name} {sampling}.")));
        let dropped = usage.totals.received.sampled_out_spans;
        notes.extend((dropped > 0).then(|| format!("{name}: {dropped} of the spans that came in were sampled out.")));
    }
    if let Some(cluster) = &report.cluster {
        if tenants.len() != 1 || cluster.totals.budget.is_some() {
            rows.push(row("(cluster)", &cluster.totals, None));
        }
        notes.push(format!(
            "The bucket holds {}, of which {} wait for their deletion.",
            bytes(cluster.bucket_bytes),
            bytes(cluster.deleting_bytes)
        ));
        let problem = cluster.totals.budget.and_then(|budget| budget.problem("its budget"));
        notes.extend(problem.map(|problem| format!("Cluster: {problem}.")));
    }
    let measured = tenants.iter().map(|(_, usage)| usage.growth_measured_seconds);
    if let Some(shortest) = measured.filter(|seconds| (1..86_400).contains(seconds)).min() {
        notes.push(format!(
            "Growth is extrapolated from as little as {}.",
            period(shortest)
        ));
    }
    notes.extend(report.missing.iter().map(|reason| format!("Incomplete: {reason}.")));
    let header = [
        "TENANT",
        "SPANS IN",
        "BYTES IN",
        "SPANS",
        "STORED",
        "OLDEST",
        "PER DAY",
        "LEVELS OFF",
        "KEPT",
        "BUDGET",
    ];
    let mut text = table(&header, 1, rows);
    text.extend(notes.iter().map(|note| format!("{note}\n")));
    for (name, usage) in tenants {
        if let Some(parts) = usage.breakdown.as_ref().filter(|parts| parts.spans_read > 0) {
            text.push_str(&breakdown(name, parts, usage.totals.stored_bytes, rows_max));
        }
    }
    text
}

/// The rules that drop the first `rows_max` span names and attributes of each tenant, with their savings.
pub fn rules(report: &Report, rows_max: usize) -> String {
    let mut text = String::new();
    for usage in report.tenants.values() {
        let lists = usage
            .breakdown
            .iter()
            .flat_map(|parts| [&parts.span_names, &parts.attributes]);
        for shares in lists {
            let droppable = shares.iter().filter_map(|share| Some((share, share.saving.as_ref()?)));
            for (share, saving) in droppable.take(rows_max) {
                let percent = |part: u64, of: u64| part as f64 * 100.0 / of.max(1) as f64;
                let of_spans = share.spans.map(|spans| percent(spans, usage.totals.stored_spans));
                text += &format!(
                    "# Dropping {} saves {}{:.1} % of the bytes: {} a day, and {} in all.\n# {}\n{}\n",
                    terminal::line(&shortened(&share.name)),
                    of_spans.map_or_else(String::new, |percent| format!("{percent:.1} % of the spans and ")),
                    percent(share.bytes, usage.totals.stored_bytes),
                    bytes(saving.bytes_per_day),
                    bytes(saving.plateau_bytes),
                    match saving.kind {
                        RuleKind::CollectorFilter => "Add this processor to the traces pipeline of your Collector:",
                        RuleKind::Redact => "Add this rule to redact in the tenant's limits:",
                    },
                    saving.rule
                );
            }
        }
    }
    match text.is_empty() {
        true => "No span name or attribute is known yet. Spans count once they are flushed into a block.\n".to_owned(),
        false => text,
    }
}

fn breakdown(tenant: &str, breakdown: &Breakdown, total: u64, rows_max: usize) -> String {
    let percent = |part: u64| format!("{:.1} %", part as f64 * 100.0 / total.max(1) as f64);
    let rows = |shares: &[Share], names: &dyn Fn(&Share) -> Vec<String>| -> Vec<Vec<String>> {
        let row = |share: &Share| {
            let mut cells = names(share);
            cells.extend([bytes(share.bytes), percent(share.bytes)]);
            cells.extend(share.spans.map(|spans| spans.to_string()));
            cells
        };
        shares.iter().take(rows_max).map(row).collect()
    };
    let mut text = match breakdown.is_sampled {
        true => format!(
            "\n{tenant}, estimated from a sample of {} spans:\n",
            breakdown.spans_read
        ),
        false => format!("\n{tenant}, from all its blocks:\n"),
    };
    let attribute = |share: &Share| {
        let largest = share.services.first();
        let largest = largest.map(|service| format!("{} ({})", shortened(&service.name), percent(service.bytes)));
        vec![shortened(&share.name), largest.unwrap_or_default()]
    };
    let attributes = rows(&breakdown.attributes, &attribute);
    text.push_str(&table(&["ATTRIBUTE", "MOST FROM", "STORED", "SHARE"], 2, attributes));
    text.push('\n');
    let services = rows(&breakdown.services, &|share| vec![shortened(&share.name)]);
    text.push_str(&table(&["SERVICE", "STORED", "SHARE", "SPANS"], 1, services));
    if !breakdown.span_names.is_empty() {
        let name = |share: &Share| {
            vec![
                shortened(&share.name),
                shortened(share.service.as_deref().unwrap_or("")),
            ]
        };
        let names = rows(&breakdown.span_names, &name);
        text.push('\n');
        text.push_str(&table(&["SPAN NAME", "SERVICE", "STORED", "SHARE", "SPANS"], 2, names));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TenantUsage;

    #[test]
    fn sizes_and_periods_are_short() {
        let sizes = [0, 999, 1_000, 10_235, 1 << 30, 150 << 30, u64::MAX].map(bytes);
        let expected = [
            "0 B",
            "999 B",
            "0.98 KiB",
            "10.0 KiB",
            "1.00 GiB",
            "150 GiB",
            "16384 PiB",
        ];
        assert_eq!(sizes, expected);
        let periods = [59, 119, 19_800, 14 * 86_400].map(period);
        assert_eq!(periods, ["59 s", "1 min", "5.5 h", "14 days"]);
    }

    #[test]
    fn a_report_names_its_sample_its_waiting_budget_and_no_control_character() {
        let share = |name: &str, bytes, spans| Share {
            name: name.to_owned(),
            bytes,
            spans,
            ..Share::default()
        };
        let budget = Budget {
            max_bytes: 100,
            state: BudgetState::TooSmall,
            holds_seconds: Some(600),
            last_hour_bytes: 200,
        };
        let usage = TenantUsage {
            totals: Totals {
                stored_bytes: 500,
                budget: Some(budget),
                ..Totals::default()
            },
            breakdown: Some(Breakdown {
                is_sampled: true,
                spans_read: 7,
                services: vec![share("check\u{1b}out", 500, Some(9))],
                span_names: Vec::new(),
                attributes: vec![Share {
                    services: vec![share("checkout", 155, None)],
                    ..share("span.db.statement", 200, None)
                }],
            }),
            ..TenantUsage::default()
        };
        let tenants = [("shop".to_owned(), usage)].into();
        let text = report(
            &Report {
                tenants,
                ..Report::default()
            },
            10,
        );
        for part in [
            "100 B, too small\n",
            "shop: an hour of spans exceeds its budget (100 B), so it deletes nothing. Raise it to at least 2.00 KiB",
            "estimated from a sample of 7 spans",
            "span.db.statement  checkout (31.0 %)   200 B  40.0 %\n",
            "check\\u001bout   500 B  100.0 %      9\n",
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }
}
