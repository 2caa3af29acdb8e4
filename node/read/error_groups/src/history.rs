//! The errors of the whole retention by day.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use counts::{Breakdown, DAY_MINUTES, Details, Plan, Scanning, Series, Table, Tally};

use crate::GroupId;
use crate::name::Name;
use crate::release::{Release, has_brought};
use crate::renaming::FormerError;
use crate::status::{Day, Evidence, Judgement};

/// The days of some series together.
#[derive(Debug, Default)]
struct Days(BTreeMap<u32, Tally>);

impl Days {
    fn of(series: &[Series<'_>]) -> Self {
        let mut days = Self::default();
        series.iter().for_each(|series| days.add(*series));
        days
    }

    /// All days as one.
    fn whole(&self) -> Option<Day> {
        self.list().into_iter().reduce(|earlier, later| Day {
            first: earlier.first,
            last: later.last,
            count: earlier.count + later.count,
        })
    }

    fn add(&mut self, series: Series<'_>) {
        for (day, tally) in series.points() {
            self.0.entry(day).or_default().add(&tally);
        }
    }

    fn list(&self) -> Vec<Day> {
        let day = |tally: &Tally| {
            let seen = tally.details.as_ref()?.seen.as_ref()?;
            Some(Day {
                first: seen.first_unix_nanos,
                last: seen.last_unix_nanos,
                count: tally.weighted(),
            })
        };
        self.0.values().filter_map(day).collect()
    }
}

#[derive(Debug, Default)]
struct ServiceHistory<'a> {
    activity: Vec<Day>,
    unlisted: Vec<Day>,
    releases: Vec<Release<'a>>,
    /// Its groups, each with its first and last occurrence.
    groups: Vec<(Name<'a>, Range<u64>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ServiceName<'a> {
    name: &'a str,
    namespace: &'a str,
}

impl<'a> From<&Name<'a>> for ServiceName<'a> {
    fn from(group: &Name<'a>) -> Self {
        Self {
            name: group.service,
            namespace: group.namespace,
        }
    }
}

#[derive(Debug)]
pub struct History<'a> {
    groups: HashMap<Name<'a>, Vec<Series<'a>>>,
    services: HashMap<ServiceName<'a>, ServiceHistory<'a>>,
    absent: ServiceHistory<'a>,
    complete_from_unix_nanos: Option<u64>,
}

impl<'a> History<'a> {
    /// The plan for the history of the errors that `window` counts. It never changes, so its sums stay cached.
    pub fn plan(window: &Plan) -> Plan {
        Plan {
            step_minutes: DAY_MINUTES,
            steps: u32::MAX / DAY_MINUTES,
            breakdowns: vec![Breakdown::Errors],
            service: window.service.clone(),
            environment: window.environment.clone(),
            merges_error_sites: true,
            scanning: Scanning::Least,
            ..Plan::everything()
        }
    }

    /// `table` is the answer to [`History::plan`]. Without a time from which it is complete, no group is new or has regressed.
    pub fn new(table: &'a Table, complete_from_unix_nanos: Option<u64>) -> Self {
        let mut groups = HashMap::<_, Vec<_>>::new();
        let mut activity = HashMap::<_, Days>::new();
        let mut unlisted = HashMap::<_, Days>::new();
        let mut releases = HashMap::<_, Days>::new();
        for series in table.series() {
            let service = ServiceName {
                name: series.key.service.name(),
                namespace: series.key.service.namespace(),
            };
            let Some(name) = Name::of(series.key) else {
                activity.entry(service).or_default().add(series);
                releases.entry((service, &*series.key.detail)).or_default().add(series);
                continue;
            };
            if name.is_other {
                unlisted.entry(service).or_default().add(series);
            }
            groups.entry(name).or_default().push(series);
        }
        let mut services = HashMap::<_, ServiceHistory<'_>>::new();
        for (service, days) in activity {
            services.entry(service).or_default().activity = days.list();
        }
        for (service, days) in unlisted {
            services.entry(service).or_default().unlisted = days.list();
        }
        for ((service, name), days) in releases {
            let days = days.list();
            services
                .entry(service)
                .or_default()
                .releases
                .push(Release { name, days });
        }
        for (name, series) in &groups {
            let whole = Days::of(series).whole();
            let of_service = &mut services.entry(name.into()).or_default().groups;
            of_service.extend(whole.map(|whole| (name.clone(), whole.first..whole.last)));
        }
        Self {
            groups,
            services,
            absent: ServiceHistory::default(),
            complete_from_unix_nanos,
        }
    }

    pub(crate) fn name_of(&self, id: GroupId) -> Option<Name<'a>> {
        self.groups.keys().find(|name| name.id() == id).cloned()
    }

    /// The details of each day of a group.
    pub(crate) fn details(&self, name: &Name<'a>) -> Vec<Details> {
        let days = self.days(name).0.into_values();
        days.filter_map(|tally| Some(*tally.details?)).collect()
    }

    fn days(&self, name: &Name<'a>) -> Days {
        Days::of(self.groups.get(name).map_or(&[], Vec::as_slice))
    }

    fn service(&self, name: &Name<'a>) -> &ServiceHistory<'a> {
        self.services.get(&name.into()).unwrap_or(&self.absent)
    }

    /// Whether the group's error has groups with a host.
    pub(crate) fn has_hosts(&self, name: &Name<'a>) -> bool {
        let mut groups = self.service(name).groups.iter();
        groups.any(|(other, _)| !other.host.is_empty() && other.has_error_of(name))
    }

    /// Whether the group may have occurred under another id before `first`. A host's name can be lost, and the grouping can change.
    fn may_be_renamed(&self, name: &Name<'a>, first: u64) -> bool {
        let complete_from = self.complete_from_unix_nanos.unwrap_or(0);
        let groups = self.service(name).groups.iter();
        let mut earlier = groups.filter(|(other, time)| other != name && time.start < first);
        let follows_change = complete_from > 0 && first >= complete_from;
        let has_former_id = earlier.any(|(other, time)| {
            let former = FormerError {
                text: other.error,
                has_vanished: time.end <= complete_from,
            };
            (other.host.is_empty() && other.has_error_of(name))
                || (follows_change && time.start <= complete_from && former.may_go_on_as(name.error))
        });
        has_former_id || (follows_change && self.has_example_before(name, complete_from))
    }

    /// Thinning drops the texts of an earlier grouping from a block's counts. The kept spans remain as examples of today's groups.
    fn has_example_before(&self, name: &Name<'a>, time: u64) -> bool {
        let mut examples = self.details(name).into_iter().filter_map(|details| details.earliest);
        examples.any(|example| example.start_unix_nanos < time)
    }

    fn evidence<'e>(&'e self, name: &Name<'a>, occurrences: &'e [Day]) -> Evidence<'e> {
        let service = self.service(name);
        Evidence {
            occurrences,
            activity: &service.activity,
            unlisted: &service.unlisted,
            // The members of the group of unlisted errors change, so it is never new.
            complete_from: self.complete_from_unix_nanos.filter(|_| !name.is_other),
            may_be_renamed: self.may_be_renamed(name, occurrences[0].first),
        }
    }

    /// The release that has brought the error. `seen_in` are those of some occurrences.
    pub(crate) fn introduced_by<'r>(
        &self,
        name: &Name<'a>,
        mut seen_in: impl Iterator<Item = &'r str>,
    ) -> Option<String> {
        let days = self.days(name);
        let first_release = &days.0.values().next()?.details.as_ref()?.seen.as_ref()?.first_release;
        let releases = &self.service(name).releases;
        let named = |name: &str| releases.iter().find(|release| release.name == name);
        let release = named(first_release).filter(|release| !release.name.is_empty())?;
        let has_earlier = seen_in.any(|name| named(name).is_some_and(|other| other.start() < release.start()));
        let whole = [days.whole()?];
        let evidence = self.evidence(name, &whole);
        let known_since = evidence.known_since(whole[0].first)?;
        (!has_earlier && !evidence.may_be_renamed && has_brought(release, releases, whole[0], known_since))
            .then(|| release.name.to_owned())
    }

    /// `in_window` has the group's occurrences in the window, which a scan may know and the history lack.
    pub(crate) fn judge(&self, name: &Name<'a>, in_window: &Tally, window: Range<u64>) -> Option<Judgement> {
        let mut occurrences = self.days(name).list();
        let of_window = Days(BTreeMap::from([(0, in_window.clone())])).list();
        let is_earlier = |day: &Day| occurrences.first().is_none_or(|first| day.first < first.first);
        if let Some(day) = of_window.into_iter().find(is_earlier) {
            let last = occurrences.first().map_or(day.last, |next| day.last.min(next.first));
            occurrences.insert(0, Day { last, ..day });
        }
        (!occurrences.is_empty()).then(|| self.evidence(name, &occurrences).judge(window))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use counts::{Key, Seen, Service, Subject};

    use super::*;
    use crate::{NANOS, Status};

    const DAY: u64 = 86_400 * NANOS;

    /// The status of the last of these errors, each with its day. The grouping has changed at the end of day 2.
    fn status(errors: &[(&str, u32)]) -> Status {
        let cell = |text: Option<&str>, day: u32| {
            let subject = text.map(|text| Subject {
                text: text.into(),
                ..Subject::default()
            });
            let key = Key {
                service: Service::new("", "", "pay"),
                subject: subject.map(Arc::new),
                ..Key::default()
            };
            let seen = Seen {
                first_unix_nanos: u64::from(day) * DAY,
                last_unix_nanos: u64::from(day) * DAY,
                first_release: "".into(),
            };
            let mut tally = Tally::of_many(1, 0, true, model::weight::ONE);
            tally.details.get_or_insert_default().seen = Some(seen);
            (key, day, tally)
        };
        let activity = (1..=9).map(|day| cell(None, day));
        let table = Table::from_iter(activity.chain(errors.iter().map(|(text, day)| cell(Some(text), *day))));
        let (last, ..) = cell(errors.last().map(|(text, _)| *text), 9);
        let history = History::new(&table, Some(3 * DAY - 1));
        let judged = history.judge(&Name::of(&last).unwrap(), &Tally::default(), 9 * DAY..10 * DAY);
        judged.unwrap().status
    }

    #[test]
    fn an_error_is_not_new_if_one_of_its_type_has_vanished_with_the_former_grouping() {
        let named = ("NameError: name 'total' is not defined", 9);
        assert_eq!(
            status(&[("NameError: name '#' is not defined", 2), named]),
            Status::Unknown
        );
        assert_eq!(status(&[("HTTP 500", 2), named]), Status::Unknown);
        assert_eq!(status(&[("KeyError: 'a'", 2), named]), Status::New);
        assert_eq!(status(&[("NameError: a", 2), ("NameError: a", 5), named]), Status::New);
    }

    #[test]
    fn an_error_is_not_new_if_the_former_grouping_has_masked_its_reason() {
        let (masked, deadlock) = ("Sql: (#, '#')", ("Sql: (1213, 'Deadlock found')", 9));
        assert_eq!(status(&[(masked, 2), (masked, 5), deadlock]), Status::Unknown);
        assert_eq!(status(&[(masked, 5), deadlock]), Status::New);
    }
}
