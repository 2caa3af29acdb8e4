//! The host-info processor: one series for each host that sends spans.

use std::sync::Arc;

use hashbrown::HashMap;
use settings::span_metrics::processors::Processor;

use crate::label_sets::{LabelSets, Now, SetId};
use crate::memory::Budgets;
use crate::options::Options;
use crate::resource::Resource;
use crate::series::{Labels, Series};
use crate::slice::Slice;

#[derive(Debug)]
pub(crate) struct HostSets {
    metric: Arc<str>,
    /// Resource attributes that identify a host; the first one present is used.
    identifiers: Vec<String>,
    sets: LabelSets<()>,
}

/// The host of each resource of a table.
pub(crate) type HostsByResource = HashMap<u32, Option<SetId>>;

impl HostSets {
    /// `None` if the host-info processor is disabled.
    pub(crate) fn new(options: &Options, budgets: &Budgets) -> Option<Self> {
        let settings = &options.generator.host_info;
        options.generator.makes(Processor::HostInfo).then(|| Self {
            metric: settings.metric_name.as_str().into(),
            identifiers: settings.host_identifiers.clone(),
            sets: LabelSets::new("host_source", budgets),
        })
    }

    pub(crate) fn inherit_from(&mut self, before: Self) {
        self.sets = before.sets;
    }

    pub(crate) fn count(&mut self, slice: &Slice<'_>, hosts: &mut HostsByResource, options: &Options, now: Now) {
        let mut last = None;
        for row in slice.start as usize..slice.end as usize {
            let (Some(resource), Some(timing)) = (slice.table.resource().get(row), slice.timing(row)) else {
                continue;
            };
            if last == Some(*resource) || !timing.is_timely {
                continue;
            }
            last = Some(*resource);
            let admit = || self.admit(slice, *resource, options, now);
            if let Some(set) = *hosts.entry(*resource).or_insert_with(admit) {
                self.sets.count(set, now);
            }
        }
    }

    fn admit(&mut self, slice: &Slice<'_>, resource: u32, options: &Options, now: Now) -> Option<SetId> {
        let resource = Resource::read(slice.table.resources().get(resource));
        let named = |key: &String| Some((Arc::from(key.as_str()), Arc::clone(resource.get(key)?)));
        let (source, host) = self.identifiers.iter().find_map(named)?;
        let labels = Labels::new(vec![("grafana_host_id".into(), host), ("host_source".into(), source)]);
        let sets_max = options.label_sets_max();
        Some(self.sets.admit_info(&self.metric, labels, sets_max, now))
    }

    pub(crate) fn collect(&self, now: Now, out: &mut Vec<Series>) {
        self.sets.collect_info(&self.metric, now, out);
    }

    pub(crate) fn expire(&mut self, options: &Options, now: Now) {
        self.sets.expire(now, options.generator.stale_after.duration());
    }

    pub(crate) fn version(&self) -> u64 {
        self.sets.version()
    }

    pub(crate) fn admitted(&self) -> usize {
        self.sets.admitted()
    }

    /// How many label sets are in overflow. Hosts have no service.
    pub(crate) fn overflowed(&self) -> impl Iterator<Item = (Option<&Arc<str>>, usize)> {
        self.sets.overflowed().map(|(_, sets)| (None, sets))
    }
}
