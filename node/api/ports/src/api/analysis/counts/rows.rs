//! Writes the series of a table as rows of JSON.

use std::cmp::Reverse;

use counts::{Key, Series, SpanTally, Table};
use query::reason::{Code, Reason};
use serde_json::{Value, json};

const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p9999", 0.9999)];
/// Bounds the memory of an answer: each row counts as its steps and [`ROW_POINTS`].
const POINTS_MAX: usize = 1_000_000;
const ROW_POINTS: usize = 15;

pub(super) struct Writer {
    pub(super) steps: usize,
    pub(super) head: Value,
    pub(super) wants_rows: bool,
    /// Encoded at once, because text takes a tenth of the memory of values.
    pub(super) rows: Vec<String>,
    pub(super) missing: Vec<Reason>,
}

impl Writer {
    /// Writes a row for each series, the busiest first.
    pub(super) fn write_rows(&mut self, table: &Table, label: impl Fn(&Key, &mut Value)) {
        if !self.wants_rows {
            return;
        }
        let mut all = Vec::from_iter(table.series());
        let rows_max = POINTS_MAX / (self.steps + ROW_POINTS);
        if all.len() > rows_max {
            all.sort_by_cached_key(|series| Reverse(series.total().weight));
            self.missing.push(Code::Series.because(format!(
                "the {rows_max} busiest of {} rows are shown: choose a service or a longer step",
                all.len()
            )));
        }
        let mut rows = Vec::new();
        for series in all.into_iter().take(rows_max) {
            let (weight, mut row) = self.numbers(series);
            row["service"] = series.key.service.name().into();
            row["namespace"] = series.key.service.namespace().into();
            label(series.key, &mut row);
            rows.push((weight, row.to_string()));
        }
        rows.sort_by_key(|(weight, _)| Reverse(*weight));
        self.rows.extend(rows.into_iter().map(|(_, row)| row));
    }

    /// The weight of a series, and its row.
    pub(super) fn numbers(&self, series: Series<'_>) -> (u64, Value) {
        let mut counts = vec![number(0); self.steps];
        let total = series.total_with(|step, weight| {
            if let Some(count) = counts.get_mut(step as usize) {
                *count = number(weight);
            }
        });
        let mut row =
            json!({ "spans": total.spans, "count": number(total.weight), "failed": number(total.failed_weight) });
        for (name, quantile) in QUANTILES {
            row[name] = seconds(&total, quantile);
        }
        row["counts"] = counts.into();
        (total.weight, row)
    }

    /// The numbers of a table's only series, each also by step, and the `filter` that finds its spans.
    pub(super) fn curves(&self, table: &Table, filter: String) -> Value {
        let Some(series) = table.series().next() else {
            return Value::Null;
        };
        let (_, mut row) = self.numbers(series);
        row["filter"] = filter.into();
        row["failures"] = self.by_step(series, &0.into(), |tally| number(tally.failed_weight));
        for (name, quantile) in &QUANTILES[..3] {
            row[format!("{name}s")] = self.by_step(series, &Value::Null, |tally| seconds(tally, *quantile));
        }
        row
    }

    fn by_step(&self, series: Series<'_>, empty: &Value, value: impl Fn(&SpanTally) -> Value) -> Value {
        let mut points = vec![empty.clone(); self.steps];
        for (step, tally) in series.points().take_while(|(step, _)| (*step as usize) < self.steps) {
            points[step as usize] = value(&tally);
        }
        points.into()
    }
}

/// A weight as a number of spans.
pub(super) fn number(weight: u64) -> Value {
    match weight.is_multiple_of(model::weight::ONE) {
        true => (weight / model::weight::ONE).into(),
        false => ((weight as f64 / model::weight::ONE as f64 * 100.0).round() / 100.0).into(),
    }
}

fn seconds(tally: &SpanTally, quantile: f64) -> Value {
    tally.quantile_nanos(quantile).map(|nanos| nanos.round() / 1e9).into()
}
