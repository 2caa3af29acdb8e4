//! Turns one round of series into requests, tracking which series are new, continuing or ended.
//!
//! Owns [`SeriesTracker`], which remembers the series of the last round. Invariants:
//! - A series that began since the last round gets a first point of 0, so that `increase()` includes its first
//!   increments. First points are sent in separate requests, so their refusal affects no samples.
//! - A series that has disappeared gets one staleness marker.
//! - All samples of a series are in one stream of requests, in the order of their time.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use bytes::Bytes;
use model::TenantId;
use span_metrics::{Exemplar, Histogram, Labels, Series, Value};
use wire::remote_write::{Metric, RequestWriter, Version};

use super::points::{SeriesEvent, SeriesForm, write};

/// Connections to a receiver that may be in use at once; a tenant's series are spread over as many streams.
pub(super) const CONNECTIONS: u8 = 4;

/// Identifies a stream: a sequence of requests that must arrive in order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct StreamKey {
    /// The tenant for the tenant header; with `None`, all tenants share the stream.
    pub(super) tenant: Option<TenantId>,
    pub(super) lane: u8,
}

/// The hash of one metric with its labels; a histogram counts as one. It is the unit that is isolated when the receiver
/// refuses it.
pub(super) type Member = u64;

/// A request that is ready to be sent.
#[derive(Debug, Clone)]
pub(super) struct WriteBatch {
    pub(super) stream: StreamKey,
    pub(super) version: Version,
    /// The request, compressed with Snappy.
    pub(super) body: Bytes,
    pub(super) samples: usize,
    pub(super) at_ms: u64,
    /// Whether the request holds first points, which stay queued for longer than samples.
    pub(super) is_first: bool,
    pub(super) members: Arc<[Member]>,
    /// The isolation group that the request was built for.
    pub(super) group: Option<u32>,
    /// The request was refused as 2.0 and is sent as 1.0 to find out why.
    pub(super) tries_v1: bool,
}

impl WriteBatch {
    /// The batch's memory usage.
    pub(super) fn bytes(&self) -> usize {
        self.body.len() + size_of_val(&*self.members) + size_of::<Self>()
    }
}

/// How to encode the requests of a round.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) version: Version,
    pub(super) samples_max: usize,
    /// Members that are sent separately, with their isolation group; `None` for members that are not sent.
    pub(super) isolated: HashMap<Member, Option<u32>>,
}

/// Labels common to all series of a tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TenantLabels {
    /// Whether the tenant is sent in a header.
    pub(super) by_header: bool,
    /// Sorted by name. A series' own label of the same name takes precedence, except over `tenant_label`.
    pub(super) labels: Vec<(Arc<str>, Arc<str>)>,
    pub(super) tenant_label: Option<TenantLabel>,
    /// The label for an exemplar's trace id.
    pub(super) exemplar_label: Arc<str>,
}

/// The label that names the tenant. Spans must not supply it, or one tenant could write into another's series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TenantLabel {
    name: String,
    /// The new name of a series' own label of that name, as Prometheus renames scraped labels.
    exported_name: String,
}

impl TenantLabel {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            exported_name: format!("exported_{name}"),
        }
    }
}

/// The series of one tenant.
#[derive(Debug)]
pub(super) struct TenantSeries<'a> {
    pub(super) tenant: &'a TenantId,
    pub(super) labels: TenantLabels,
    pub(super) series: &'a [Series],
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    tenant: TenantId,
    name: Arc<str>,
    labels: Labels,
    /// A histogram may be exported as classic and native at once, which are different series.
    is_native: bool,
}

#[derive(Debug)]
struct Known {
    started_ms: u64,
    form: SeriesForm,
    /// Time of the newest exemplar that was sent.
    exemplar_ms: u64,
    round: u64,
}

/// The series already sent to the receiver.
#[derive(Debug, Default)]
pub(super) struct SeriesTracker {
    known: HashMap<Key, Known>,
    /// Each tenant's labels in the last round.
    tenants: BTreeMap<TenantId, TenantLabels>,
    /// A cache of formatted bucket bounds.
    bounds: Vec<BoundsText>,
    round: u64,
    last_ms: Option<u64>,
}

/// Bucket bounds and their formatted `le` values.
type BoundsText = (Arc<[f64]>, Arc<[String]>);

/// Capacity of the bounds cache; each tenant may have two lists of its own.
const BOUNDS_MAX: usize = 64;

impl SeriesTracker {
    /// The requests of this round, first points before samples. `interval_ms` decides which series are new in the very
    /// first round.
    pub(super) fn round(
        &mut self,
        at_ms: u64,
        interval_ms: u64,
        tenants: &[TenantSeries<'_>],
        plan: &Plan,
    ) -> Vec<WriteBatch> {
        self.round += 1;
        let since_ms = self.last_ms.unwrap_or(at_ms.saturating_sub(interval_ms));
        self.last_ms = Some(at_ms);
        let mut batches = RoundBatches {
            since_ms,
            at_ms,
            first: Batches::new(plan, at_ms, true),
            samples: Batches::new(plan, at_ms, false),
        };
        for one in tenants {
            // With changed tenant labels the receiver sees new series, so the old ones are ended. The counters have not
            // restarted, so they get no first points.
            let before = self.tenants.get(one.tenant).filter(|before| **before != one.labels);
            if let Some(before) = before {
                for (key, known) in self.known.extract_if(|key, _| key.tenant == *one.tenant) {
                    batches.end(&key, before, &known.form);
                }
            }
            for series in one.series {
                self.add(one, series, &mut batches);
            }
        }
        let round = self.round;
        for (key, known) in self.known.extract_if(|_, known| known.round != round) {
            if let Some(labels) = self.tenants.get(&key.tenant) {
                batches.end(&key, labels, &known.form);
            }
        }
        self.tenants = tenants
            .iter()
            .map(|one| (one.tenant.clone(), one.labels.clone()))
            .collect();
        let mut all = batches.first.finish();
        all.extend(batches.samples.finish());
        all
    }

    fn add(&mut self, of: &TenantSeries<'_>, series: &Series, batches: &mut RoundBatches<'_>) {
        let form = self.form(&series.value);
        let key = Key {
            tenant: of.tenant.clone(),
            name: Arc::clone(&series.name),
            labels: series.labels.clone(),
            is_native: matches!(form, SeriesForm::Native(_)),
        };
        let begins = series.started_ms > batches.since_ms;
        let exemplar = exemplar_of(&series.value);
        let known = self.known.entry(key.clone()).or_insert_with(|| Known {
            started_ms: series.started_ms,
            form: form.clone(),
            exemplar_ms: 0,
            round: 0,
        });
        let is_new = known.round == 0 || known.started_ms != series.started_ms;
        if !known.form.is(&form) {
            batches.change(&key, &of.labels, &known.form);
        }
        let exemplar = exemplar.filter(|exemplar| exemplar.at_ms > known.exemplar_ms);
        *known = Known {
            started_ms: series.started_ms,
            form: form.clone(),
            exemplar_ms: exemplar.map_or(known.exemplar_ms, |exemplar| exemplar.at_ms),
            round: self.round,
        };
        if is_new && begins && form.is_cumulative() && !is_zero(&series.value) {
            batches.begin(&key, &of.labels, &form, series.started_ms);
        }
        let event = SeriesEvent::Value {
            value: &series.value,
            exemplar: exemplar.map(|exemplar| (&*of.labels.exemplar_label, exemplar)),
            started_ms: series.started_ms,
        };
        let at_ms = batches.at_ms;
        batches.samples.write(&key, &of.labels, &form, &event, at_ms);
    }

    fn form(&mut self, value: &Value) -> SeriesForm {
        let bounds = match value {
            Value::Counter(_) => return SeriesForm::Single(Metric::Counter),
            Value::Gauge(_) => return SeriesForm::Single(Metric::Gauge),
            Value::Native(histogram) => return SeriesForm::Native(histogram.schema),
            Value::Histogram(Histogram { bounds, .. }) => bounds,
        };
        let known = self.bounds.iter().find(|(known, _)| Arc::ptr_eq(known, bounds));
        if let Some((_, texts)) = known {
            return SeriesForm::Classic(Arc::clone(texts));
        }
        if self.bounds.len() == BOUNDS_MAX {
            self.bounds.clear();
        }
        let infinity = std::iter::once("+Inf".to_owned());
        let texts: Arc<[String]> = bounds.iter().map(f64::to_string).chain(infinity).collect();
        self.bounds.push((Arc::clone(bounds), Arc::clone(&texts)));
        SeriesForm::Classic(texts)
    }
}

fn exemplar_of(value: &Value) -> Option<Exemplar> {
    match value {
        Value::Histogram(histogram) => histogram.exemplar,
        Value::Native(histogram) => histogram.exemplar,
        Value::Counter(_) | Value::Gauge(_) => None,
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Counter(value) | Value::Gauge(value) => *value == 0.0,
        Value::Histogram(histogram) => histogram.counts.iter().all(|count| *count == 0.0),
        Value::Native(histogram) => histogram.zero == 0.0 && histogram.buckets.is_empty(),
    }
}

/// The requests of a round under construction.
struct RoundBatches<'a> {
    since_ms: u64,
    at_ms: u64,
    first: Batches<'a>,
    samples: Batches<'a>,
}

impl RoundBatches<'_> {
    fn begin(&mut self, key: &Key, labels: &TenantLabels, form: &SeriesForm, started_ms: u64) {
        // After the marker of `change`, and before this round's sample.
        let latest = self.at_ms.saturating_sub(1);
        let at_ms = started_ms.max(self.since_ms + 2).min(latest);
        self.first.write(key, labels, form, &SeriesEvent::First, at_ms);
    }

    /// Ends the former series of a metric whose form has changed, such as a histogram with new bounds.
    fn change(&mut self, key: &Key, labels: &TenantLabels, former: &SeriesForm) {
        let at_ms = self.since_ms + 1;
        self.first.write(key, labels, former, &SeriesEvent::End, at_ms);
    }

    fn end(&mut self, key: &Key, labels: &TenantLabels, form: &SeriesForm) {
        let at_ms = self.at_ms;
        self.samples.write(key, labels, form, &SeriesEvent::End, at_ms);
    }
}

/// Requests of one kind, several of which are open at once: one for each stream and group.
struct Batches<'a> {
    plan: &'a Plan,
    at_ms: u64,
    is_first: bool,
    open: HashMap<(StreamKey, Option<u32>), OpenBatch>,
    done: Vec<WriteBatch>,
}

struct OpenBatch {
    writer: RequestWriter,
    members: Vec<Member>,
}

impl<'a> Batches<'a> {
    fn new(plan: &'a Plan, at_ms: u64, is_first: bool) -> Self {
        Self {
            plan,
            at_ms,
            is_first,
            open: HashMap::new(),
            done: Vec::new(),
        }
    }

    fn write(&mut self, key: &Key, labels: &TenantLabels, form: &SeriesForm, event: &SeriesEvent<'_>, at_ms: u64) {
        let member = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        let group = match self.plan.isolated.get(&member) {
            None => None,
            Some(Some(group)) => Some(*group),
            // This metric is in backoff.
            Some(None) => return,
        };
        let stream = match labels.by_header {
            true => StreamKey {
                tenant: Some(key.tenant.clone()),
                lane: 0,
            },
            false => StreamKey {
                tenant: None,
                // Less than CONNECTIONS, so it fits.
                lane: (member % u64::from(CONNECTIONS)) as u8,
            },
        };
        let place = (stream, group);
        let rows = form.series();
        if let Some(open) = self.open.get_mut(&place)
            && open.writer.samples() + rows > self.plan.samples_max
            && open.writer.samples() > 0
        {
            let done = open.finish(&place, self.plan.version, self.at_ms, self.is_first);
            self.done.push(done);
        }
        let open = self.open.entry(place).or_insert_with(|| OpenBatch {
            writer: RequestWriter::new(self.plan.version),
            members: Vec::new(),
        });
        open.members.push(member);
        open.writer.labels(merged(&key.labels, labels));
        write(&mut open.writer, &key.name, form, event, at_ms);
    }

    fn finish(mut self) -> Vec<WriteBatch> {
        let mut open: Vec<_> = std::mem::take(&mut self.open).into_iter().collect();
        open.sort_by(|(left, _), (right, _)| left.cmp(right));
        for (place, mut batch) in open {
            let done = batch.finish(&place, self.plan.version, self.at_ms, self.is_first);
            self.done.push(done);
        }
        self.done
    }
}

impl OpenBatch {
    fn finish(
        &mut self,
        (stream, group): &(StreamKey, Option<u32>),
        version: Version,
        at_ms: u64,
        is_first: bool,
    ) -> WriteBatch {
        let samples = self.writer.samples();
        WriteBatch {
            stream: stream.clone(),
            version,
            body: compress(&self.writer.finish()),
            samples,
            at_ms,
            is_first,
            members: std::mem::take(&mut self.members).into(),
            group: *group,
            tries_v1: false,
        }
    }
}

/// Snappy's block format, which has no frame and no checksum.
pub(super) fn compress(request: &[u8]) -> Bytes {
    let compressed = snap::raw::Encoder::new().compress_vec(request);
    compressed.expect("a request is below 4 GiB").into()
}

/// A series' own labels and the tenant's common labels, sorted; `le` is reserved for histogram buckets.
fn merged<'a>(own: &'a Labels, common: &'a TenantLabels) -> Vec<(&'a str, &'a str)> {
    let own = own.iter().map(|(name, value)| match &common.tenant_label {
        Some(label) if label.name == name => (label.exported_name.as_str(), value),
        _ => (name, value),
    });
    let common = common.labels.iter().map(|(name, value)| (&**name, &**value));
    let mut merged: Vec<_> = own.chain(common).filter(|(name, _)| *name != "le").collect();
    // The sort is stable, so a series' own label stays.
    merged.sort_by_key(|(name, _)| *name);
    merged.dedup_by_key(|(name, _)| *name);
    merged
}
