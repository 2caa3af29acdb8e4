//! How each request arrives: by a call to an address, from outside, or as a message that has waited.

use model::{SpanId, TraceId};
use query::Result;
use query::source::ColumnRef;
use query::trace_reader::Groups;

use super::Extraction;
use super::columns::{CONSUMER, PRODUCER, SERVER, is_call, millis};
use super::targets::Target;
use crate::facts::{Fact, text};

impl Extraction<'_> {
    /// The row of the span that called a request and waits for it.
    pub(super) fn call_of(&self, request: usize) -> Option<u32> {
        let first = self.spans[self.extents[request].start].row;
        self.parents[request].filter(|call| is_call(self.kinds[*call as usize]) && !self.is_detached(first, *call))
    }

    /// The facts of each request's arrival, in the order of the requests. `groups` are those of
    /// [`Extraction::group_by_target`], and `targets` has one entry for each.
    pub(super) fn arrivals(
        &mut self,
        groups: &Groups,
        targets: &[Target],
        durations: &[u64],
    ) -> Result<Vec<(usize, u32, f32)>> {
        let mut facts = std::mem::take(&mut self.found.requests.facts);
        let firsts = Vec::from_iter(self.extents.iter().map(|extent| self.spans[extent.start].row));
        // A consumer's parent in its own pod may be the span that polled for it.
        let sender = |request: usize| {
            let (row, parent) = (firsts[request], self.parents[request]?);
            (self.is_detached(row, parent) && (self.kinds[parent as usize] == PRODUCER || self.is_remote(row, parent)))
                .then_some(parent)
        };
        let may_link =
            |request: &usize| self.kinds[firsts[*request] as usize] == CONSUMER && sender(*request).is_none();
        let mut linking = Vec::from_iter((0..firsts.len()).filter(may_link).map(|request| firsts[request]));
        linking.sort_unstable();
        let links = self
            .reader
            .group(&[ColumnRef::LinkTraceId, ColumnRef::LinkSpanId], &linking)?;

        let queued = facts.intern(&Fact::Queued);
        let entry = facts.intern(&Fact::Entry { queue: None });
        let (mut found, mut addresses) = (Vec::new(), vec![None; targets.len()]);
        let target_of = |row: u32| targets.get(groups.of_row[row as usize] as usize);
        for (request, &row) in firsts.iter().enumerate() {
            let (start, kind, sender) = (self.starts[row as usize], self.kinds[row as usize], sender(request));
            if let Some(call) = self.call_of(request) {
                let lead = start.wrapping_sub(self.starts[call as usize]).cast_signed();
                found.push((request, queued, lead as f32 / 1e6));
                if let Some(Target { address, .. }) = target_of(call).filter(|target| !target.address.is_empty()) {
                    let known = &mut addresses[groups.of_row[call as usize] as usize];
                    let fact = known.get_or_insert_with(|| facts.intern(&Fact::Address(address.clone())));
                    found.push((request, *fact, 1.0));
                }
            } else if kind == CONSUMER || sender.is_some() {
                let mut queues = [Some(row), sender]
                    .into_iter()
                    .filter_map(|row| Some(&*target_of(row?)?.queue));
                let queue = queues.find(|queue| !queue.is_empty()).unwrap_or_default().to_owned();
                let mut add = |fact: Fact, value: f32| found.push((request, facts.intern(&fact), value));
                add(
                    Fact::Entry {
                        queue: Some(queue.clone()),
                    },
                    1.0,
                );
                if let Some(sender) = sender.map(|sender| sender as usize) {
                    let sent = self.starts[sender].saturating_add(durations[sender]);
                    add(Fact::Lag { queue }, millis(start.saturating_sub(sent)));
                } else if let Some(span) = links
                    .values
                    .get(links.of_row[row as usize] as usize)
                    .and_then(|link| TraceId::parse_hex(&text(&link[0])).zip(SpanId::parse_hex(&text(&link[1]))))
                {
                    let offset = start.saturating_sub(self.found.requests.rows[request].start_unix_nanos);
                    add(Fact::Link { span, queue }, millis(offset));
                }
            } else if kind == SERVER && self.parents[request].is_none() {
                found.push((request, entry, 1.0));
            }
        }
        self.found.requests.facts = facts;
        Ok(found)
    }
}
