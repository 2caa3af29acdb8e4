//! Adds the waits of messages to a history, from a sample of the traces with consumers.

use std::collections::{BTreeMap, BTreeSet};

use comparison::SECOND;
use comparison::facts::Measure;
use comparison::store::Store;
use counts::definitions::CONSUMER;
use counts::{Key, Service, SpanTally, Table};
use model::weight::ONE;

use crate::constants::SCANNED_SPANS;
use crate::history::History;
use crate::question::{Question, search_for};
use crate::sampling::observe;

/// Each environment needs a sample of its own, so lags are read for those with the most messages.
const LAG_ENVIRONMENTS_MAX: usize = 3;

impl History {
    /// A wait lies between two spans, so no summary has it. It is taken from a sample of the traces with consumers.
    pub(crate) async fn add_lags<S: Store>(&mut self, store: &S) -> Result<(), S::Error> {
        let mut environments: BTreeMap<&str, (u64, BTreeSet<&Service>)> = BTreeMap::new();
        for series in self.operations.series().filter(|series| series.key.kind == CONSUMER) {
            let (spans, services) = environments.entry(series.key.service.environment()).or_default();
            *spans += series.total().spans;
            services.insert(&series.key.service);
        }
        let (mut environments, mut cells) = (Vec::from_iter(environments), Vec::new());
        environments.sort_by_key(|(_, (spans, _))| std::cmp::Reverse(*spans));
        environments.truncate(LAG_ENVIRONMENTS_MAX);
        for (environment, (_, services)) in environments {
            let question = Question {
                search: Some(search_for(&self.selecting(environment, "kind = consumer"))?),
                start_unix_nanos: None,
                end_unix_nanos: self.end * SECOND,
                ago: None,
                now_unix_nanos: self.end * SECOND,
            };
            let scans = question.strided(store, SCANNED_SPANS / 4);
            let all = &observe(store, store.sample(&scans).await?, &scans).await?.requests;
            cells.extend(all.rows.iter().filter_map(|row| {
                let (operation, nanos) = (all.operation_of(row), (all.value_of(row, Measure::Lag)? * 1e6) as i64);
                let service: &Service = services.iter().find(|service| service.name() == operation.service)?;
                let key = Key {
                    service: service.clone(),
                    kind: CONSUMER,
                    name: operation.name.as_str().into(),
                    ..Key::default()
                };
                let taken = row.start_unix_nanos.saturating_add_signed(nanos) / SECOND;
                (self.start..self.end)
                    .contains(&taken)
                    .then(|| (key, self.minute_of(taken) as u32, SpanTally::of(nanos, false, ONE)))
            }));
        }
        self.lags = Some(Table::from_iter(cells));
        Ok(())
    }
}
