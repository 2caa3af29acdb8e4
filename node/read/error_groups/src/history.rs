//! The errors of the whole retention by day.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use counts::{Breakdown, DAY_MINUTES, Details, Plan, Scanning, Series, Table, Tally};

use crate::group::{GroupId, Name};
use crate::status::{Day, Evidence, Judgement};

/// The days of some series together.
#[derive(Debug, Default)]
struct Days(BTreeMap<u32, Tally>);

impl Days {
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
struct ServiceHistory {
    activity: Vec<Day>,
    unlisted: Vec<Day>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ServiceName<'a> {
    name: &'a str,
    namespace: &'a str,
}

impl<'a> From<Name<'a>> for ServiceName<'a> {
    fn from(group: Name<'a>) -> Self {
        Self {
            name: group.service,
            namespace: group.namespace,
        }
    }
}

#[derive(Debug)]
pub struct History<'a> {
    groups: HashMap<Name<'a>, Vec<Series<'a>>>,
    services: HashMap<ServiceName<'a>, ServiceHistory>,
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
        for series in table.series() {
            let service = ServiceName {
                name: series.key.service.name(),
                namespace: series.key.service.namespace(),
            };
            let Some(name) = Name::of(series.key) else {
                activity.entry(service).or_default().add(series);
                continue;
            };
            if name.is_other {
                unlisted.entry(service).or_default().add(series);
            }
            groups.entry(name).or_default().push(series);
        }
        let mut services = HashMap::<_, ServiceHistory>::new();
        for (service, days) in activity {
            services.entry(service).or_default().activity = days.list();
        }
        for (service, days) in unlisted {
            services.entry(service).or_default().unlisted = days.list();
        }
        Self {
            groups,
            services,
            complete_from_unix_nanos,
        }
    }

    pub(crate) fn name_of(&self, id: GroupId) -> Option<Name<'a>> {
        self.groups.keys().copied().find(|name| name.id() == id)
    }

    /// The details of each day of a group.
    pub(crate) fn details(&self, name: Name<'a>) -> Vec<Details> {
        let days = self.days(name).0.into_values();
        days.filter_map(|tally| Some(*tally.details?)).collect()
    }

    fn days(&self, name: Name<'a>) -> Days {
        let mut days = Days::default();
        self.groups
            .get(&name)
            .into_iter()
            .flatten()
            .for_each(|series| days.add(*series));
        days
    }

    /// `in_window` has the group's occurrences in the window, which a scan may know and the history lack.
    pub(crate) fn judge(&self, name: Name<'a>, in_window: &Tally, window: Range<u64>) -> Option<Judgement> {
        let mut occurrences = self.days(name).list();
        let of_window = Days(BTreeMap::from([(0, in_window.clone())])).list();
        let is_earlier = |day: &Day| occurrences.first().is_none_or(|first| day.first < first.first);
        if let Some(day) = of_window.into_iter().find(is_earlier) {
            let last = occurrences.first().map_or(day.last, |next| day.last.min(next.first));
            occurrences.insert(0, Day { last, ..day });
        }
        let absent = ServiceHistory::default();
        let service = self.services.get(&name.into()).unwrap_or(&absent);
        let evidence = Evidence {
            occurrences: &occurrences,
            activity: &service.activity,
            unlisted: &service.unlisted,
            // The members of the group of unlisted errors change, so it is never new.
            complete_from: self.complete_from_unix_nanos.filter(|_| !name.is_other),
        };
        (!occurrences.is_empty()).then(|| evidence.judge(window))
    }
}
