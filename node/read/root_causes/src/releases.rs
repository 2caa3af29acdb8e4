//! The releases and restarts in a sample: versions and pods that appear.

use std::collections::{BTreeMap, BTreeSet};

use query::source::TimeRange;

use crate::answer::{Hits, Note, NoteKind, hits};
use comparison::facts::{Request, Requests};
use comparison::findings::Effect;
use comparison::statistics::{Count, fisher};
use comparison::{MINUTE, SECOND, is_within};

/// A version or pod is new if it is this unlikely that the sample has missed any of the old ones for as long.
const MISSED: f64 = 1e-4;
/// A release may explain a change that begins up to this much later, as a rolling update takes time.
const ROLLOUT: u64 = 10 * MINUTE;
/// A change may be dated this much too early.
const SLACK: u64 = MINUTE;

/// A new pod may be slow for this long.
const WARM_UP: u64 = 75 * SECOND;

/// A version or pod that has appeared.
struct Arrival {
    service: String,
    name: String,
    /// The version of its first request.
    version: String,
    unix_nanos: u64,
}

#[derive(Default)]
pub(crate) struct Releases {
    versions: Vec<Arrival>,
    pods: Vec<Arrival>,
}

impl Releases {
    pub(crate) fn of(all: &Requests) -> Self {
        let mut services: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for row in &all.rows {
            services.entry(&all.operation_of(row).service).or_default().push(row);
        }
        let tests = hashbrown::HashSet::<_>::from_iter(all.rows.iter().map(|row| row.pod)).len() as f64;
        let mut releases = Self::default();
        for (service, mut rows) in services {
            rows.sort_by_key(|row| row.start_unix_nanos);
            // By pod: its first and its last position, and the number of its requests.
            let mut pods: BTreeMap<u64, [usize; 3]> = BTreeMap::new();
            for (at, row) in rows.iter().enumerate() {
                let [_, last, count] = pods.entry(row.pod).or_insert([at, at, 0]);
                (*last, *count) = (at, *count + 1);
            }
            for (key, arrivals) in [("version", &mut releases.versions), ("pod", &mut releases.pods)] {
                let mut places: BTreeMap<&str, [usize; 3]> = BTreeMap::new();
                for &[first, last, count] in pods.values() {
                    if let Some(name) = all.place_of(rows[first], key) {
                        let known = places.entry(name).or_insert([first, last, 0]);
                        *known = [known[0].min(first), known[1].max(last), known[2] + count];
                    }
                }
                let is_new = |[first, last, count]: [usize; 3]| {
                    // The first and the last request set the bounds, so they are no evidence.
                    let (hits, of) = (count.saturating_sub(2), (last - first).saturating_sub(1));
                    fisher(Count::unweighted(0, first), Count::unweighted(hits, of)) * tests * (count as f64) < MISSED
                };
                let new = places.into_iter().filter(|(_, requests)| is_new(*requests));
                arrivals.extend(new.map(|(name, [first, ..])| Arrival {
                    service: service.to_owned(),
                    name: name.to_owned(),
                    version: all.place_of(rows[first], "version").unwrap_or_default().to_owned(),
                    unix_nanos: rows[first].start_unix_nanos,
                }));
            }
        }
        releases
    }

    /// The version of `service` that came with a change and has most of its affected traces.
    pub(crate) fn behind(&self, all: &Requests, service: &str, effect: &Effect<'_>, since: u64) -> Option<String> {
        let is_timely = |version: &&Arrival| {
            version.service == service && (since.saturating_sub(ROLLOUT)..=since + SLACK).contains(&version.unix_nanos)
        };
        let version = self
            .versions
            .iter()
            .filter(is_timely)
            .max_by_key(|version| version.unix_nanos)?;
        let traces = hashbrown::HashSet::<_>::from_iter(hits(effect).map(|row| row.trace));
        let affected = all
            .rows
            .iter()
            .filter(|row| traces.contains(&row.trace) && all.operation_of(row).service == service);
        let (new, old): (Vec<_>, Vec<_>) =
            affected.partition(|row| all.place_of(row, "version") == Some(&version.name));
        (new.len() > 4 * old.len()).then(|| version.name.clone())
    }

    /// One note for each release, and one for each service's other new pods.
    pub(crate) fn notes(&self, window: TimeRange) -> Vec<Note> {
        let is_inside = |arrival: &&Arrival| is_within(window, arrival.unix_nanos);
        let note = |kind, first: &Arrival, message| Note {
            kind,
            service: first.service.clone(),
            message,
            since: first.unix_nanos / SECOND,
        };
        let versions = Vec::from_iter(self.versions.iter().filter(is_inside));
        let release = |version: &&Arrival| {
            note(
                NoteKind::Release,
                version,
                format!("{} runs the release {}", version.service, version.name),
            )
        };
        let mut notes = Vec::from_iter(versions.iter().map(release));
        let is_released = |pod: &Arrival| {
            versions
                .iter()
                .any(|version| version.service == pod.service && version.name == pod.version)
        };
        let pods = Vec::from_iter(self.pods.iter().filter(is_inside).filter(|pod| !is_released(pod)));
        for pods in pods.chunk_by(|one, next| one.service == next.service) {
            let first = pods.iter().min_by_key(|pod| pod.unix_nanos).unwrap_or(&pods[0]);
            let message = match pods.len() {
                1 => format!("{} has a new pod of the same release, {}", first.service, first.name),
                count => format!("{} has {count} new pods of the same release", first.service),
            };
            notes.push(note(NoteKind::Restart, first, message));
        }
        notes
    }
}

/// Whether nine in ten of these requests came to a pod that had just started, and those pods have recovered since.
pub(crate) fn is_warm_up(all: &Requests, hits: &Hits) -> bool {
    let is_hit = |row: &Request| hits.contains(&(row.trace, row.operation));
    let mut starts = BTreeMap::new();
    for row in &all.rows {
        let start = starts.entry(row.pod).or_insert(u64::MAX);
        *start = row.start_unix_nanos.min(*start);
    }
    let is_early = |row: &Request| row.start_unix_nanos < starts[&row.pod] + WARM_UP;
    let cold = all.rows.iter().filter(|row| is_hit(row) && is_early(row));
    let cold = BTreeSet::from_iter(cold.map(|row| (row.pod, row.operation)));
    let mut counts = [Count::default(); 2];
    for row in all.rows.iter().filter(|row| cold.contains(&(row.pod, row.operation))) {
        counts[usize::from(is_early(row))].add(is_hit(row));
    }
    let [late, early] = counts;
    early.hits * 10 >= hits.len() * 9 && late.of >= 5 && late.share() <= early.share() / 4.0
}
