//! `/api/counts`: requests by service, operation or pod, and the calls between services, from summaries.
//!
//! Rows know a service by its name, as the web UI does: they add up its namespaces, and its environments unless one is chosen.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ::http::HeaderMap;
use counts::{Breakdown, Callees, ExactSteps, HOUR_MINUTES, Key, Peer, Plan, Series, Service, Table, Tally};
use query::reason::{Code, Reason};
use serde_json::{Value, json};

use super::Api;
use super::answer::{EncodedAnswer, partial};
use super::params::{Params, parse_counts};
use super::queries::Timeout;
use super::query_log::Asked;
use backend::api_error::{ApiError, Kind};
use backend::querier::{CountsAnswer, CountsQuery, budget_limits};

const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p9999", 0.9999)];
/// Bounds the memory of an answer: each row counts as its steps and [`ROW_POINTS`].
const POINTS_MAX: usize = 1_000_000;
const ROW_POINTS: usize = 15;

impl Api {
    pub(super) async fn counts(&self, headers: &HeaderMap, params: &Params) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let rules = self.rules(&caller);
        let ((plan, steps, filter), now) = (parse_counts(params, &rules)?, rules.now_unix_nanos);
        let breakdown = plan.breakdowns[0];
        let text = filter.as_ref().map(|filter| filter.text().to_owned());
        let asked = Asked::new(
            "counts",
            text.or(plan.service.clone()),
            Some(query::counting::window(&plan)),
        );
        let ask = |plan, filter| {
            self.querier.counts(CountsQuery {
                view: caller.view.clone(),
                tenants: caller.tenants.clone(),
                consistency: caller.consistency,
                limits: budget_limits(&caller.limits),
                plan,
                filter,
            })
        };
        let running = async {
            let mut answer = ask(plan.clone(), filter.clone()).await?;
            let minutes = answer.counts[breakdown].resolution_minutes().min(24 * HOUR_MINUTES);
            if minutes > 1 {
                drop(answer);
                answer = ask(plan.clone().covering(steps, minutes), filter.clone()).await?;
            }
            // A service that has been down for the whole range has answered nobody in it, and a filter may leave out its answers.
            let mut earlier = None;
            if has_dead_host(&answer.counts[Breakdown::Calls]) {
                let start_minute = plan.start_minute.saturating_sub(HOUR_MINUTES);
                earlier = ask(
                    Plan {
                        start_minute,
                        step_minutes: 2 * HOUR_MINUTES,
                        steps: 1,
                        exact: None,
                        ..plan
                    },
                    None,
                )
                .await
                .ok();
            }
            Ok((answer, earlier))
        };
        let asked = asked.with_stats(|(answer, _): &mut (CountsAnswer, Option<CountsAnswer>)| &mut answer.stats);
        let (answer, earlier) = self.run_queued(&caller, Timeout::Metrics, asked, running).await?;
        let encoding = tokio::task::spawn_blocking(move || encode(&answer, earlier.as_ref(), now));
        encoding
            .await
            .map_err(|_| ApiError::new(Kind::Internal, "the task that encodes counts failed"))
    }
}

fn has_dead_host(calls: &Table) -> bool {
    let is_dead = |tally: Tally| tally.weighted_failed() > 0.9 * tally.weighted();
    calls
        .edges()
        .series()
        .any(|edge| edge.key.peer == Peer::Host && is_dead(edge.total()))
}

fn encode(
    CountsAnswer {
        plan,
        counts,
        stats,
        quick_scan,
        ..
    }: &CountsAnswer,
    earlier: Option<&CountsAnswer>,
    now: u64,
) -> EncodedAnswer {
    let (
        breakdown,
        ExactSteps {
            start_unix_nanos,
            end_unix_nanos,
            step_nanos,
        },
    ) = (plan.breakdowns[0], plan.used_steps());
    // The future has no spans, and would lower every rate.
    let end_unix_nanos = if now > start_unix_nanos {
        end_unix_nanos.min(now)
    } else {
        end_unix_nanos
    };
    let table = &counts[breakdown];
    let mut writer = Writer {
        steps: (end_unix_nanos - start_unix_nanos).div_ceil(step_nanos) as usize,
        head: json!({
            "start": start_unix_nanos as f64 / 1e9,
            "end": end_unix_nanos as f64 / 1e9,
            "step": step_nanos as f64 / 1e9,
            "environments": BTreeSet::from_iter(table.keys().iter().map(|key| key.service.environment())),
            "metrics": { "inspectedBytes": stats.bytes, "reads": stats.reads, "summaries": stats.blocks_summarised },
        }),
        rows: Vec::new(),
        missing: stats.missing.clone(),
    };
    if let Some(part) = quick_scan {
        let [start, end] = [part.start, part.end].map(|nanos| nanos.div_ceil(1_000_000_000));
        writer.head["quickScan"] = json!({ "start": start, "end": end });
    }
    match breakdown {
        Breakdown::Calls => writer.calls(
            table,
            earlier.map(|earlier| &earlier.counts[breakdown]),
            plan.service.as_deref(),
        ),
        _ => writer.requests(table, breakdown),
    }
    if !writer.missing.is_empty() {
        (writer.head["status"], writer.head["message"]) = ("PARTIAL".into(), writer.missing.join("; ").into());
    }
    let body = format!(
        r#"{{"rows":[{}],{}"#,
        writer.rows.join(","),
        &writer.head.to_string()[1..]
    );
    let mut answer = EncodedAnswer::json(body.into_bytes());
    answer.headers.extend(partial(&writer.missing));
    answer
}

struct Writer {
    steps: usize,
    head: Value,
    /// Encoded at once, because text takes a tenth of the memory of values.
    rows: Vec<String>,
    missing: Vec<Reason>,
}

impl Writer {
    fn requests(&mut self, table: &Table, breakdown: Breakdown) {
        // A service that answers nobody, such as a job, has its other topmost spans as requests.
        let serving = BTreeSet::from_iter(
            table
                .keys()
                .iter()
                .filter(|key| key.is_incoming())
                .map(|key| key.service.name()),
        );
        let is_request = |key: &Key| key.is_incoming() || !serving.contains(key.service.name());
        let rows = table.regroup(|key| {
            is_request(key).then(|| Key {
                kind: 0,
                is_root: false,
                ..by_names(key)
            })
        });
        let mut namespaces = BTreeMap::new();
        if breakdown == Breakdown::Services {
            self.head["all"] = self.curves(&rows.regroup(|_| Some(Key::default())));
            self.head["roots"] = self.curves(&table.regroup(|key| key.is_root.then(Key::default)));
            // Keys ascend by the service's name, and then by its namespace.
            for own in Vec::from_iter(table.series()).chunk_by(|a, b| a.key.service.name() == b.key.service.name()) {
                let has_several = own[0].key.service.namespace() != own[own.len() - 1].key.service.namespace();
                let busiest = own
                    .iter()
                    .max_by_key(|series| has_several.then(|| series.total().weight));
                namespaces.extend(busiest.map(|series| (series.key.service.name(), series.key.service.namespace())));
            }
        }
        self.write_rows(&rows, |key, row| {
            row["isIncoming"] = serving.contains(key.service.name()).into();
            match breakdown {
                Breakdown::Operations => row["operation"] = json!(*key.name),
                Breakdown::Pods => (row["pod"], row["release"]) = (json!(*key.name), json!(*key.detail)),
                _ => row["namespace"] = namespaces.get(key.service.name()).copied().into(),
            }
        });
    }

    fn calls(&mut self, table: &Table, earlier: Option<&Table>, service: Option<&str>) {
        let mut callees = Callees::default();
        std::iter::once(table)
            .chain(earlier)
            .for_each(|calls| callees.add(calls));
        let is_near = |key: &Key| service.is_none_or(|name| key.services().any(|one| one.name() == name));
        let is_loop = |edge: &Key| edge.other.as_ref() == Some(&edge.service);
        let edge_of = |call: &Key| {
            callees
                .edge(call)
                .filter(is_near)
                .map(|edge| by_names(&edge))
                .filter(|edge| !is_loop(edge))
        };
        let (mut unanswered, mut sent, mut linking) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        for series in table.series() {
            let (call, tally) = (series.key, series.total());
            if call.other.is_none()
                && tally.failed > 0
                && let Some(edge) = edge_of(call).filter(|edge| edge.other.is_some())
            {
                let most = unanswered.entry(edge).or_insert((0, call));
                *most = (tally.failed_weight, call).max(*most);
            }
            if call.has_links {
                linking.insert((call.service.name(), &*call.name));
            }
            if !matches!(call.peer, Peer::Consumed | Peer::Service)
                && service.is_none_or(|name| name == call.service.name())
            {
                sent.entry(call.service.name())
                    .or_insert_with(Tally::default)
                    .add(&tally);
            }
        }
        let sent = sent.iter().map(|(name, tally)| json!({ "service": name, "count": number(tally.weight), "failed": number(tally.failed_weight) }));
        self.head["callers"] = sent.collect();
        self.head["linking"] = linking
            .iter()
            .map(|(service, queue)| json!({ "service": service, "queue": queue }))
            .collect();
        self.write_rows(&table.regroup(edge_of), |edge, row| {
            row["type"] = type_of(edge.peer).into();
            row["peer"] = edge.other.as_ref().map_or(&*edge.name, Service::name).into();
            if edge.peer == Peer::Database {
                row["system"] = json!(*edge.detail);
            }
            if let Some((failed, call)) = unanswered.get(edge) {
                row["unanswered"] =
                    json!({ "type": type_of(call.peer), "peer": *call.name, "failed": number(*failed) });
            }
        });
    }

    /// Writes a row for each series, the busiest first.
    fn write_rows(&mut self, table: &Table, label: impl Fn(&Key, &mut Value)) {
        let (mut all, rows_max) = (Vec::from_iter(table.series()), POINTS_MAX / (self.steps + ROW_POINTS));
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
            label(series.key, &mut row);
            rows.push((weight, row.to_string()));
        }
        rows.sort_by_key(|(weight, _)| Reverse(*weight));
        self.rows.extend(rows.into_iter().map(|(_, row)| row));
    }

    /// The weight of a series, and its row.
    fn numbers(&self, series: Series<'_>) -> (u64, Value) {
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

    /// The numbers of a table's only series, each also by step.
    fn curves(&self, table: &Table) -> Value {
        let Some(series) = table.series().next() else {
            return Value::Null;
        };
        let (_, mut row) = self.numbers(series);
        row["failures"] = self.by_step(series, &0.into(), |tally| number(tally.failed_weight));
        for (name, quantile) in &QUANTILES[..3] {
            row[format!("{name}s")] = self.by_step(series, &Value::Null, |tally| seconds(tally, *quantile));
        }
        row
    }

    fn by_step(&self, series: Series<'_>, empty: &Value, value: impl Fn(&Tally) -> Value) -> Value {
        let mut points = vec![empty.clone(); self.steps];
        for (step, tally) in series.points().take_while(|(step, _)| (*step as usize) < self.steps) {
            points[step as usize] = value(&tally);
        }
        points.into()
    }
}

fn by_names(key: &Key) -> Key {
    let named = |service: &Service| Service::new("", "", service.name());
    Key {
        service: named(&key.service),
        other: key.other.as_ref().map(named),
        ..key.clone()
    }
}

fn type_of(peer: Peer) -> &'static str {
    match peer {
        Peer::Service => "service",
        Peer::Host => "host",
        Peer::Database => "database",
        Peer::Produced => "produces",
        Peer::Consumed => "consumes",
        Peer::Unnamed => "operation",
    }
}

/// A weight as a number of spans.
fn number(weight: u64) -> Value {
    match weight.is_multiple_of(model::weight::ONE) {
        true => (weight / model::weight::ONE).into(),
        false => ((weight as f64 / model::weight::ONE as f64 * 100.0).round() / 100.0).into(),
    }
}

fn seconds(tally: &Tally, quantile: f64) -> Value {
    tally.quantile_nanos(quantile).map(|nanos| nanos.round() / 1e9).into()
}
