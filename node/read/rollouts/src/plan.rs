//! Decides from an inventory which pods are new and which old, when minute 0 was, and which verdict is due.
//!
//! Each environment and namespace of a service has rollouts of its own, so each gets a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use query::SearchPlan;
use query::source::TimeRange;

use crate::verdict::{Checkpoint, MINUTES, PASS_MINUTES};
use comparison::answer::{Answer, Version};
use comparison::pods::{Activity, Inventory, Pod, version_numbers};
use comparison::scan::{PodSet, Scan, Side, Stride, Unit};
use comparison::{MINUTE, SECOND, between};

/// The baseline of old requests begins this long before minute 0.
const BASELINE: u64 = 10 * MINUTE;
/// A verdict waits this long for spans that SDKs and Collectors still buffer.
const EXPORT_DELAY: u64 = 10 * SECOND;
/// A release without spans for this long has ended; pods that start later are another attempt.
const SILENCE: u64 = 2 * MINUTE;
/// Releases that begin within this time are ordered by version: both may have run before the window.
const SAME_START: u64 = MINUTE;
const VERSIONS_MAX: usize = 50;
/// Each rollout costs a scan, so one answer judges no more.
const ROLLOUTS_MAX: usize = 16;
/// An answer lists no more environments and namespaces.
const PLACES_MAX: usize = 50;

/// The parameter `old` or `new`.
#[derive(Debug, Clone, Default)]
pub enum Selector {
    /// For `new`, the newest pods; for `old`, all others.
    #[default]
    Default,
    /// A version, image tag, pod-template hash or Deployment.
    Name(String),
    /// A filter on the first span of a request.
    Filter(Arc<SearchPlan>),
}

impl Selector {
    pub fn filter(&self) -> Option<&Arc<SearchPlan>> {
        if let Self::Filter(filter) = self {
            Some(filter)
        } else {
            None
        }
    }

    fn name(&self) -> Option<&str> {
        if let Self::Name(name) = self { Some(name) } else { None }
    }
}

/// A request for a verdict.
#[derive(Debug, Clone)]
pub struct Question {
    pub service: Option<String>,
    /// Pods without a namespace match any namespace.
    pub namespace: Option<String>,
    pub environment: Option<String>,
    pub old: Selector,
    pub new: Selector,
    /// The window in which to search for the new pods.
    pub window: TimeRange,
    /// If set, the old requests are taken from this many nanoseconds earlier.
    pub ago: Option<u64>,
    /// Whether new pods that have stopped sending spans are treated as an earlier rollout, and not judged.
    pub only_running: bool,
    pub now_unix_nanos: u64,
}

/// The comparison that is due.
#[derive(Debug)]
pub struct Plan {
    /// The answer so far, with its names and versions filled in.
    pub heading: Answer,
    pub checkpoint: Checkpoint,
    pub scans: Vec<Scan>,
    /// The end of the time that was asked about. It may lie many minutes after the checkpoint.
    pub(crate) until_unix_nanos: u64,
    /// The old and the new pods; `None` if a filter selects a side, or if old pods of a certain name ran at an earlier time.
    pub(crate) pods: Option<[Vec<Pod>; 2]>,
}

/// For each environment and namespace of a service, the newest rollout first: the comparison that is due, or an inconclusive
/// answer with the reason why there is none. It is never empty.
#[derive(Debug)]
pub struct Plans(pub Vec<Result<Plan, Box<Answer>>>);

/// The pods of the latest attempt to run one release.
struct Release<'a> {
    pods: Vec<&'a Pod>,
    first: u64,
    last: u64,
}

impl Question {
    /// `inventory` holds the pods with spans in the window. If `new` is a filter, only spans that satisfy it count.
    pub fn plan(&self, inventory: &Inventory) -> Plans {
        let in_namespace =
            |pod: &Pod| pod.namespace.is_empty() || self.namespace.as_ref().is_none_or(|name| *name == pod.namespace);
        let in_environment = |pod: &Pod| self.environment.as_ref().is_none_or(|name| *name == pod.environment);
        let pods: Vec<_> = inventory
            .pods
            .iter()
            .filter(|(pod, _)| in_namespace(pod) && in_environment(pod))
            .collect();
        let undecided = |service: String, reason: String| {
            Err(Box::new(Answer {
                service,
                environment: self.environment.clone().unwrap_or_default(),
                ..Answer::inconclusive(reason)
            }))
        };
        let service = match self.service(&pods) {
            Ok(service) => service,
            Err(reason) => return Plans(vec![undecided(String::new(), reason)]),
        };
        let own = || pods.iter().copied().filter(|(pod, _)| pod.service == service);
        let mut plans = Vec::new();
        for environment in BTreeSet::from_iter(own().map(|(pod, _)| &pod.environment)) {
            let releases = releases(own().filter(|(pod, _)| pod.environment == *environment));
            let versions = Vec::from_iter(releases.iter().take(VERSIONS_MAX).map(Release::version));
            let mut namespaces = BTreeMap::<&str, Vec<Release<'_>>>::new();
            for release in releases {
                let first = release.pods[0];
                namespaces.entry(&first.namespace).or_default().push(release);
            }
            for (namespace, releases) in &namespaces {
                let mut heading = Answer {
                    service: service.clone(),
                    environment: environment.clone(),
                    namespace: if namespaces.len() > 1 { namespace } else { "" }.to_owned(),
                    versions: versions.clone(),
                    is_negligible: true,
                    ..Answer::default()
                };
                plans.push(self.decide(&pods, releases, &mut heading).map_err(|reason| {
                    heading.result.message = reason;
                    Box::new(heading)
                }));
            }
        }
        plans.sort_by_key(|planned| {
            let heading = planned.as_ref().map_or_else(|answer| &**answer, |plan| &plan.heading);
            (
                planned.is_err(),
                heading.is_negligible,
                std::cmp::Reverse(heading.start),
            )
        });
        let due = plans.iter().flatten().count();
        if due > ROLLOUTS_MAX {
            let reason = format!("{due} environments and namespaces have a rollout; choose one with env or namespace");
            plans.splice(ROLLOUTS_MAX..due, [undecided(service.clone(), reason)]);
        }
        if plans.is_empty() {
            plans.push(undecided(service.clone(), self.no_spans(&service)));
        }
        plans.truncate(PLACES_MAX);
        Plans(plans)
    }

    /// `releases` are those of one environment and namespace. Fills in `heading` as far as it gets.
    fn decide(
        &self,
        pods: &[(&Pod, &Activity)],
        releases: &[Release<'_>],
        heading: &mut Answer,
    ) -> Result<Plan, String> {
        let new = self.new_pods(releases, &heading.service)?;
        heading.new = self
            .new
            .filter()
            .map_or_else(|| labels(&new.pods, Pod::label), |filter| filter.text().to_owned());
        heading.start = new.first / SECOND;
        let (old_pods, listed_old) = self.old_pods(pods, &new, heading)?;

        if self.only_running && new.last + SILENCE < self.now_unix_nanos {
            return Err(format!(
                "{} has sent no span for two minutes; send traffic to the new pods",
                heading.new
            ));
        }
        // The last verdict stays the same after the new pods have stopped.
        let end = (new.last + EXPORT_DELAY)
            .min(self.window.end_unix_nanos)
            .min(self.now_unix_nanos.saturating_sub(EXPORT_DELAY));
        let minutes = MINUTES.into_iter().rfind(|minutes| new.first + minutes * MINUTE <= end);
        // A rollout that has only begun is not one with too little traffic.
        let until_unix_nanos = self.window.end_unix_nanos.min(self.now_unix_nanos);
        let is_running = new.last + SILENCE >= until_unix_nanos;
        heading.is_negligible = !is_running || minutes >= Some(PASS_MINUTES);
        let minutes = minutes.ok_or("the first verdict needs a minute of requests to the new pods; ask again later")?;
        let checkpoint = Checkpoint {
            start_unix_nanos: new.first,
            minutes,
        };

        let window = between(new.first.saturating_sub(BASELINE), checkpoint.end() - 1);
        let side = |pods, selector: &Selector| {
            let filter = selector.filter().cloned();
            Some(Side { pods, filter })
        };
        let first = new.first;
        let has_filter = self.old.filter().or(self.new.filter()).is_some();
        let is_counted = !has_filter && (self.ago.is_none() || self.old.name().is_none());
        let pods = is_counted.then(|| [listed_old, new.pods.iter().copied().cloned().collect()]);
        let (old, new) = (side(old_pods, &self.old), side(listed(&new.pods), &self.new));
        let scan = |window, old, new| Scan {
            window,
            stride: Stride {
                from_unix_nanos: first,
                ..Stride::NONE
            },
            unit: Unit::Requests(Box::new([old, new])),
            service: Some(heading.service.clone()),
            details_of: None,
        };
        let scans = match self.ago {
            None => vec![scan(window, old, new)],
            Some(ago) => {
                let earlier = |time: u64| time.saturating_sub(ago).min(first.saturating_sub(1));
                let before = between(earlier(window.start_unix_nanos), earlier(window.end_unix_nanos));
                let since = between(first, window.end_unix_nanos);
                vec![scan(before, old, None), scan(since, None, new)]
            }
        };
        Ok(Plan {
            heading: heading.clone(),
            checkpoint,
            scans,
            until_unix_nanos,
            pods,
        })
    }

    fn service(&self, pods: &[(&Pod, &Activity)]) -> Result<String, String> {
        if let Some(service) = &self.service {
            return Ok(service.clone());
        }
        let mut named: Vec<&Pod> = pods.iter().map(|(pod, _)| *pod).collect();
        named.retain(|pod| self.new.name().is_none_or(|name| pod.has_name(name)));
        // A sidecar reports as another service from the same pod.
        let is_one_workload = named.iter().all(|pod| pod.workload == named[0].workload);
        if is_one_workload && let Some(main) = named.iter().find(|pod| pod.service == pod.workload) {
            return Ok(main.service.clone());
        }
        match named.first() {
            None => Err(self.no_spans("any service")),
            Some(first) if named.iter().all(|pod| pod.service == first.service) => Ok(first.service.clone()),
            Some(_) => Err(format!(
                "several services match ({}); add the parameter service",
                labels(&named, |pod| &pod.service)
            )),
        }
    }

    fn no_spans(&self, service: &str) -> String {
        match &self.new {
            Selector::Default => {
                format!("no spans of {service} in this time; check service.name, or look further back with since")
            }
            Selector::Filter(_) => format!("no spans of {service} satisfy the filter new in this time"),
            Selector::Name(name) => format!(
                "no spans of {service} come from {name} yet; its pods need traffic, and k8s.pod.name or service.version in OTEL_RESOURCE_ATTRIBUTES"
            ),
        }
    }

    fn new_pods<'a>(&self, releases: &[Release<'a>], service: &str) -> Result<Release<'a>, String> {
        let is_named = |release: &&Release<'_>| self.new.name().is_none_or(|name| release.pods[0].has_name(name));
        let newest = releases.iter().find(is_named).ok_or_else(|| self.no_spans(service))?;
        let mut new = Release {
            pods: Vec::new(),
            ..*newest
        };
        for release in releases {
            let (pod, like) = (release.pods[0], newest.pods[0]);
            // A version may run in several Deployments. Its earlier attempts are left out.
            let is_same = self.new.name().is_some_and(|name| pod.runs(name)) && release.last >= newest.first;
            if pod == like || (pod.is_same_service(like) && (is_same || self.new.filter().is_some())) {
                new.pods.extend(&release.pods);
                (new.first, new.last) = (new.first.min(release.first), new.last.max(release.last));
            }
        }
        Ok(new)
    }

    /// The old side, and those of its pods that are known. Also writes its name to `heading`.
    fn old_pods(
        &self,
        pods: &[(&Pod, &Activity)],
        new: &Release<'_>,
        heading: &mut Answer,
    ) -> Result<(PodSet, Vec<Pod>), String> {
        let like = new.pods[0];
        if self.ago.is_some() || self.new.filter().is_some() || self.old.filter().is_some() {
            let named = self.old.name().or(self.old.filter().map(|filter| filter.text()));
            heading.old = match self.ago.map(period_text) {
                Some(ago) => format!("{} {ago} earlier", named.unwrap_or("itself")),
                None => named.unwrap_or("its other requests").to_owned(),
            };
            let same = PodSet::SameService(like.clone(), self.old.name().map(str::to_owned));
            return Ok((same, vec![like.clone()]));
        }
        let new_releases: BTreeSet<_> = new.pods.iter().map(|pod| (&pod.workload, pod.release())).collect();
        let active = pods
            .iter()
            .filter(|(_, activity)| activity.last + BASELINE >= new.first);
        let mut old: Vec<&Pod> = active.map(|(pod, _)| *pod).collect();
        old.retain(|pod| {
            pod.environment == like.environment && !new_releases.contains(&(&pod.workload, pod.release()))
        });
        match self.old.name() {
            // The service may be named after its Deployment, so it may differ. A version matches only within the same
            // service.
            Some(name) => old.retain(|pod| {
                pod.workload == name || pod.template == name || (pod.runs(name) && pod.service == like.service)
            }),
            None => old.retain(|pod| pod.is_same_service(like)),
        }
        prefer(&mut old, |pod| pod.namespace == like.namespace);
        prefer(&mut old, |pod| pod.service == like.service);
        prefer(&mut old, |pod| {
            new_releases.iter().any(|(workload, _)| **workload == pod.workload)
        });
        if old.is_empty() {
            let (service, version) = (&like.service, &heading.new);
            return Err(match self.old.name() {
                Some(name) => format!(
                    "{name} sent no spans beside {version} or in the ten minutes before it; check old, or use ago=1d"
                ),
                None if like.release().is_empty() => format!(
                    "the spans of {service} name no version; set OTEL_RESOURCE_ATTRIBUTES=service.version=VERSION,k8s.pod.name=POD, or use ago=1d"
                ),
                None => format!(
                    "only {version} of {service} sent spans in this time; look further back with since, or use ago=1d"
                ),
            });
        }
        heading.old = labels(&old, Pod::label);
        if heading.old == heading.new {
            heading.old = format!("{} ({})", heading.old, labels(&old, Pod::release));
            heading.new = format!("{} ({})", heading.new, labels(&new.pods, Pod::release));
        }
        Ok((listed(&old), old.into_iter().cloned().collect()))
    }
}

/// A period without its parts that are zero: `24h` instead of `24h0m0s`.
fn period_text(nanos: u64) -> String {
    let text = query::value::duration_text(nanos.cast_signed());
    text.replace("m0s", "m").replace("h0m", "h")
}

/// Keeps only the preferred pods, if there are any.
fn prefer(pods: &mut Vec<&Pod>, is_preferred: impl Fn(&Pod) -> bool) {
    if pods.iter().any(|pod| is_preferred(pod)) {
        pods.retain(|pod| is_preferred(pod));
    }
}

fn listed(pods: &[&Pod]) -> PodSet {
    PodSet::Listed(pods.iter().map(|pod| pod.id()).collect())
}

/// Up to five distinct names.
fn labels(pods: &[&Pod], name: fn(&Pod) -> &str) -> String {
    let names: BTreeSet<&str> = pods.iter().map(|pod| name(pod)).collect();
    let names = names
        .into_iter()
        .map(|name| if name.is_empty() { "(unnamed)" } else { name });
    names.take(5).collect::<Vec<_>>().join(", ")
}

/// Groups pods into releases, newest first.
fn releases<'a>(pods: impl Iterator<Item = (&'a Pod, &'a Activity)>) -> Vec<Release<'a>> {
    let mut pods: Vec<_> = pods.collect();
    pods.sort_by_key(|(_, activity)| activity.first_request());
    let mut releases = BTreeMap::new();
    for (pod, activity) in pods {
        let attempt = || Release {
            pods: Vec::new(),
            first: activity.first_request(),
            last: activity.last,
        };
        let key = (&pod.environment, &pod.namespace, &pod.workload, pod.release());
        let release = releases.entry(key).or_insert_with(attempt);
        if release.last + SILENCE < activity.first_request() {
            *release = attempt();
        }
        release.pods.push(pod);
        release.last = release.last.max(activity.last);
    }
    let mut releases: Vec<_> = releases.into_values().collect();
    let earliest = releases.iter().map(|release| release.first).min().unwrap_or(0);
    releases.sort_by_cached_key(|release| {
        let numbers = version_numbers(&release.pods[0].version);
        std::cmp::Reverse((release.first.max(earliest + SAME_START), numbers, release.first))
    });
    releases
}

impl Release<'_> {
    fn version(&self) -> Version {
        Version {
            name: self.pods[0].label().to_owned(),
            id: self.pods[0].release().to_owned(),
            pods: self.pods.len(),
            first: self.first / SECOND,
            last: self.last / SECOND,
        }
    }
}
