//! Derives a span's labels in the metrics `traces_spanmetrics_*` and `traces_target_info`.

use std::sync::Arc;

use settings::span_metrics::processors::{SpanMetricsProcessor, label_of};
use settings::span_metrics::{GeneratorSettings, SpanNames, is_label_name};

use crate::attributes::{Attribute, Sources};
use crate::filter::Filter;
use crate::label_cache::SpanValues;
use crate::names::{self, KINDS, STATUSES};
use crate::resource::{Resource, cut};
use crate::series::Labels;
use crate::source_values::Source;

pub(crate) const SERVICE: &str = "service";
const JOB: &str = "job";
const INSTANCE: &str = "instance";
/// Reserved label names. A dimension with such a name gets the prefix `__`.
const INTRINSIC: [&str; 5] = [SERVICE, "span_name", "span_kind", "status_code", "status_message"];

type Pair = (Arc<str>, Arc<str>);

/// The rules that derive a span's labels.
#[derive(Debug)]
pub(crate) struct SpanLabels {
    pub(crate) sources: Arc<[Source]>,
    filter: Filter,
    service: Option<Arc<str>>,
    span_name: Option<Arc<str>>,
    has_patterns: bool,
    /// Indexed by `SpanKind`; empty if the label is disabled.
    kinds: Vec<Pair>,
    statuses: Vec<Pair>,
    status_message: Option<(Arc<str>, usize)>,
    /// In reverse order, because the last of several dimensions with the same name wins.
    dimensions: Vec<(Arc<str>, Attribute)>,
    mappings: Vec<Mapping>,
    target: Option<Target>,
}

#[derive(Debug)]
struct Mapping {
    name: Arc<str>,
    attributes: Vec<Attribute>,
    join: Box<str>,
}

/// The inputs of `traces_target_info`.
#[derive(Debug)]
struct Target {
    job: Arc<str>,
    instance: Option<Arc<str>>,
    excluded: Vec<String>,
}

impl SpanLabels {
    pub(crate) fn new(generator: &GeneratorSettings) -> Self {
        let processor: &SpanMetricsProcessor = &generator.span_metrics;
        let intrinsic = &processor.intrinsic_dimensions;
        let mut sources = Sources::default();
        let pairs = |name: &str, values: &[&str], is_enabled: bool| {
            let name: Arc<str> = name.into();
            let values = values.iter().filter(|_| is_enabled);
            values.map(|value| (Arc::clone(&name), Arc::from(*value))).collect()
        };
        let dimension = |key: &String| {
            let label = label_of(key);
            let name = if INTRINSIC.contains(&&*label) {
                format!("__{label}")
            } else {
                label
            };
            (Arc::from(name), sources.attribute(key))
        };
        let dimensions = processor.dimensions.iter().rev().map(dimension).collect();
        let mappings = processor.dimension_mappings.iter().map(|mapping| Mapping {
            name: label_of(&mapping.name).into(),
            attributes: sources.attributes(&mapping.source_labels),
            join: mapping.join.as_str().into(),
        });
        let mappings = mappings.collect();
        let status_message = intrinsic.status_message;
        let status_message = status_message.then(|| ("status_message".into(), sources.position(Source::StatusMessage)));
        let target = processor.enable_target_info.then(|| Target {
            job: JOB.into(),
            instance: processor.enable_instance_label.then(|| INSTANCE.into()),
            excluded: processor.target_info_excluded_dimensions.clone(),
        });
        Self {
            filter: Filter::new(&processor.filter_policies, &mut sources),
            service: intrinsic.service.then(|| SERVICE.into()),
            span_name: intrinsic.span_name.then(|| "span_name".into()),
            has_patterns: generator.span_names == SpanNames::Patterns,
            kinds: pairs("span_kind", &KINDS, intrinsic.span_kind),
            statuses: pairs("status_code", &STATUSES, intrinsic.status_code),
            status_message,
            dimensions,
            mappings,
            target,
            sources: sources.finish(),
        }
    }

    /// The labels of a span; `None` if a filter policy excludes it.
    pub(crate) fn of(&self, span_values: &SpanValues<'_>) -> Option<Labels> {
        if !self.filter.admits(span_values) {
            return None;
        }
        let mut pairs = Vec::with_capacity(8);
        let mut push = |name: &Arc<str>, value: Option<Arc<str>>| {
            pairs.extend(value.map(|value| (Arc::clone(name), value)));
        };
        if let Some(name) = &self.service {
            push(name, span_values.resource.get("service.name").cloned());
        }
        if let Some(name) = &self.span_name {
            let text = match self.has_patterns {
                true => cut(&names::pattern(span_values.name)).into(),
                false => cut(span_values.name).into(),
            };
            push(name, Some(text));
        }
        let kind = self.kinds.get(usize::from(span_values.kind));
        let status = self.statuses.get(usize::from(span_values.status));
        for (name, value) in kind.into_iter().chain(status) {
            push(name, Some(Arc::clone(value)));
        }
        if let Some((name, source)) = &self.status_message {
            push(name, span_values.source(*source));
        }
        if let Some(target) = &self.target {
            push(&target.job, job(span_values.resource));
            if let Some(name) = &target.instance {
                push(name, span_values.resource.get("service.instance.id").cloned());
            }
        }
        for mapping in &self.mappings {
            let values = mapping
                .attributes
                .iter()
                .filter_map(|attribute| attribute.of(span_values));
            let values: Vec<Arc<str>> = values.collect();
            push(&mapping.name, Some(cut(&values.join(&*mapping.join)).into()));
        }
        for (name, attribute) in &self.dimensions {
            push(name, attribute.of(span_values));
        }
        Some(Labels::new(pairs))
    }

    /// The labels of `traces_target_info`; `None` if that metric is disabled or would carry no information.
    pub(crate) fn of_target(&self, resource: &Resource) -> Option<Labels> {
        const NOT_REPEATED: [&str; 3] = ["service.name", "service.namespace", "service.instance.id"];
        let target = self.target.as_ref()?;
        let mut pairs = Vec::from_iter(job(resource).map(|job| (Arc::clone(&target.job), job)));
        if let (Some(name), Some(instance)) = (&target.instance, resource.get("service.instance.id")) {
            pairs.push((Arc::clone(name), Arc::clone(instance)));
        }
        let identity = pairs.len();
        for (key, value) in resource.iter() {
            // A second `__name__` would make scrapers reject the whole page, and senders may use any key.
            let label = label_of(key);
            let is_excluded = NOT_REPEATED.contains(&key) || target.excluded.iter().any(|excluded| excluded == key);
            if !is_label_name(&label) || is_excluded {
                continue;
            }
            let is_taken = INTRINSIC.contains(&&*label) || [JOB, INSTANCE].contains(&&*label);
            let label = if is_taken { format!("__{label}") } else { label };
            pairs.push((label.into(), Arc::clone(value)));
        }
        (identity > 0 && pairs.len() > identity).then(|| Labels::new(pairs))
    }
}

/// The service with its namespace, as Prometheus names a job.
fn job(resource: &Resource) -> Option<Arc<str>> {
    let service = resource.get("service.name")?;
    Some(match resource.get("service.namespace") {
        Some(namespace) => format!("{namespace}/{service}").into(),
        None => Arc::clone(service),
    })
}
