//! The pod inventory: which pods sent spans, when, and which release they run, according to their resource attributes.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::Scope;
use query::SearchPlan;
use query::budget::Budget;
use query::source::{Chunk, ColumnRef, ExpectedReads, TimeRange};
use query::trace_reader::TraceReader;
use query::value::Static;
use twox_hash::XxHash3_64;

use crate::facts::{first_text, text};
use crate::{is_incoming, is_within};

/// In the order in which [`Pod::of`] reads them.
pub const KEYS: [&str; 12] = [
    "service.name",
    "service.version",
    "k8s.namespace.name",
    "k8s.deployment.name",
    "k8s.replicaset.name",
    "k8s.pod.name",
    "host.name",
    "service.instance.id",
    "container.image.tag",
    "container.image.tags",
    "deployment.environment.name",
    "deployment.environment",
];

/// Estimated memory of a pod in an inventory.
pub(crate) const POD_BYTES: usize = 512;
/// Name of a row group's cached inventory.
const CACHE_KEY: &str = "pods";

/// An instance of a service. Unknown parts are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pod {
    pub service: String,
    pub environment: String,
    pub namespace: String,
    /// The Deployment or Argo Rollout.
    pub workload: String,
    /// The pod-template hash.
    pub template: String,
    pub version: String,
    pub image_tag: String,
    pub name: String,
}

impl Pod {
    pub fn keys() -> Vec<Arc<str>> {
        KEYS.map(Arc::from).into()
    }

    /// The columns to announce. All attributes of resources share one stored column, and each key costs a pass over a block's pods.
    pub fn columns() -> Vec<ColumnRef> {
        vec![ColumnRef::Attribute(Scope::Resource, KEYS[0].into())]
    }

    /// From the values of [`Pod::keys`].
    pub fn of(values: &[Static]) -> Self {
        let (deployment, replica_set, name) = (text(&values[3]), text(&values[4]), first_text(&values[5..8]));
        let named = split_hash(&replica_set).or_else(|| split_pod_name(&name));
        let (workload, template) = named.unwrap_or((&deployment, ""));
        Self {
            service: text(&values[0]),
            environment: first_text(&values[10..12]),
            namespace: text(&values[2]),
            workload: workload.to_owned(),
            template: template.to_owned(),
            version: text(&values[1]),
            image_tag: first_text(&values[8..10]),
            name,
        }
    }

    /// Ids travel between nodes, so every build must compute the same.
    pub fn id(&self) -> u64 {
        XxHash3_64::oneshot(&query::codec::encode(self))
    }

    /// An identifier that is equal for pods that run the same code; empty if unknown.
    pub fn release(&self) -> &str {
        if self.template.is_empty() {
            self.label()
        } else {
            &self.template
        }
    }

    /// The release's display name.
    pub fn label(&self) -> &str {
        let names = [&self.version, &self.image_tag, &self.template];
        names.into_iter().find(|name| !name.is_empty()).map_or("", |name| name)
    }

    /// Whether both pods belong to the same service, environment and namespace.
    pub fn is_same_service(&self, other: &Self) -> bool {
        self.service == other.service && self.environment == other.environment && self.namespace == other.namespace
    }

    pub fn has_name(&self, name: &str) -> bool {
        self.workload == name || self.runs(name)
    }

    pub fn runs(&self, release: &str) -> bool {
        self.template == release || self.version == release || self.image_tag == release
    }
}

/// The workload and the pod-template hash in the name of a Deployment's pod.
pub fn split_pod_name(name: &str) -> Option<(&str, &str)> {
    let (replica_set, _) = name.rsplit_once('-').filter(|(_, suffix)| suffix.len() == 5)?;
    split_hash(replica_set)
}

/// Splits a ReplicaSet's name into workload and hash. Kubernetes encodes the decimal digits of a 32-bit hash as
/// `4-9bcdf`.
fn split_hash(name: &str) -> Option<(&str, &str)> {
    let is_hash = |text: &str| (5..=10).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.rsplit_once('-').filter(|(_, hash)| is_hash(hash))
}

/// The first and last start of a pod's spans, in unix nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Activity {
    pub first: u64,
    /// The first start of a server or consumer span.
    pub(crate) first_incoming: u64,
    pub last: u64,
}

impl Activity {
    const NEVER: Self = Self {
        first: u64::MAX,
        first_incoming: u64::MAX,
        last: 0,
    };

    /// A pod that served requests from `first` to `last`.
    pub fn new(first: u64, last: u64) -> Self {
        Self {
            first,
            first_incoming: first,
            last,
        }
    }

    /// Start-up spans, such as migrations, count only for pods that serve no requests.
    pub fn first_request(self) -> u64 {
        if self.first_incoming == u64::MAX {
            self.first
        } else {
            self.first_incoming
        }
    }

    fn add(&mut self, other: Self) {
        self.first = self.first.min(other.first);
        self.first_incoming = self.first_incoming.min(other.first_incoming);
        self.last = self.last.max(other.last);
    }
}

/// The pods that have spans in a window.
#[derive(Debug, Default)]
pub struct Inventory {
    pub pods: BTreeMap<Pod, Activity>,
}

impl Inventory {
    /// Adds the spans of a chunk that start in `window` and satisfy `filter`.
    ///
    /// Errors: those of the chunk and the budget.
    pub fn add_chunk(
        &mut self,
        chunk: &dyn Chunk,
        window: TimeRange,
        filter: Option<&SearchPlan>,
        budget: &Budget,
    ) -> query::Result<()> {
        if chunk.row_count() == 0 || !window.overlaps(&chunk.start_range()) {
            return Ok(());
        }
        let is_cacheable = filter.is_none() && window.covers(&chunk.start_range());
        let cache_key = format!("{CACHE_KEY} {:?}", budget.rules().id());
        let cached = if is_cacheable { chunk.recall(&cache_key)? } else { None };
        let found = match cached.and_then(|note| note.downcast::<Self>().ok()) {
            Some(cached) => cached,
            None => {
                let found = Arc::new(Self::read(chunk, window, filter, is_cacheable, budget)?);
                if is_cacheable {
                    chunk.remember(&cache_key, Arc::clone(&found) as _, found.pods.len() * POD_BYTES);
                }
                found
            }
        };
        self.merge_within(&found, budget)
    }

    /// Merges another inventory, and charges the new pods to the budget.
    pub fn merge_within(&mut self, other: &Self, budget: &Budget) -> query::Result<()> {
        let before = self.pods.len();
        self.merge(other);
        budget.hold((self.pods.len() - before) * POD_BYTES)
    }

    pub fn merge(&mut self, other: &Self) {
        for (pod, activity) in &other.pods {
            match self.pods.get_mut(pod) {
                Some(known) => known.add(*activity),
                None => _ = self.pods.insert(pod.clone(), *activity),
            }
        }
    }

    fn read(
        chunk: &dyn Chunk,
        window: TimeRange,
        filter: Option<&SearchPlan>,
        is_cacheable: bool,
        budget: &Budget,
    ) -> query::Result<Self> {
        let columns = [Pod::columns(), vec![ColumnRef::Start, ColumnRef::Kind, ColumnRef::Name]].concat();
        chunk.expect(&ExpectedReads {
            columns,
            ..ExpectedReads::default()
        })?;
        let reader = TraceReader::new(chunk, budget);
        let reader = if is_cacheable { reader.uncached() } else { reader };
        let resources = reader.resources(&Pod::keys())?;
        let (starts, kinds) = (reader.numbers(&ColumnRef::Start)?, reader.numbers(&ColumnRef::Kind)?);
        let matches = filter.map(|filter| reader.matches(filter)).transpose()?;
        let incoming = Vec::from_iter((0..kinds.len() as u32).filter(|row| is_incoming(kinds[*row as usize])));
        let names = reader.group(&[ColumnRef::Name], &incoming)?;
        // Names tell most health checks, at a fraction of the cost of classifying every trace.
        let mut classifier = classifier::Classifier::new(budget.rules());
        let is_traffic = Vec::from_iter(
            names
                .values
                .iter()
                .map(|name| !classifier.name(text(&name[0]).as_bytes()).names_health_check()),
        );
        let mut activities = vec![Activity::NEVER; resources.values.len()];
        for (row, &start) in starts.iter().enumerate() {
            if is_within(window, start) && matches.as_ref().is_none_or(|matches| matches[row]) {
                activities[resources.of_row[row] as usize].add(Activity {
                    first: start,
                    first_incoming: if is_traffic.get(names.of_row[row] as usize) == Some(&true) {
                        start
                    } else {
                        u64::MAX
                    },
                    last: start,
                });
            }
        }
        let mut pods = BTreeMap::new();
        for (values, activity) in resources.values.iter().zip(activities) {
            if activity != Activity::NEVER {
                pods.entry(Pod::of(values)).or_insert(activity).add(activity);
            }
        }
        Ok(Self { pods })
    }
}

/// Orders versions: `1.10` follows `1.9`.
pub fn version_numbers(version: &str) -> Vec<u64> {
    let numbers = version.split(|c: char| !c.is_ascii_digit());
    numbers.filter_map(|number| number.parse().ok()).collect()
}
