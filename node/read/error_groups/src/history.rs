//! The errors of the whole retention by day.

use std::ops::Range;

use counts::{Breakdown, DAY_MINUTES, Details, Plan, ScanPolicy, Series, SpanTally, StartRange, Table, Text};
use hashbrown::HashMap;

use crate::name::Name;
use crate::release::{Release, has_brought};
use crate::renaming::FormerError;
use crate::status::{Day, Evidence, Judgement};
use crate::{GroupId, Status};

/// The days of some series together, ascending.
#[derive(Debug, Default)]
struct Days(Vec<(u32, SpanTally)>);

impl Days {
    fn of(series: &[Series<'_>]) -> Self {
        #[cfg(test)]
        tests::SUMMED_GROUPS.set(tests::SUMMED_GROUPS.get() + 1);
        let mut days = Self::default();
        series.iter().for_each(|series| days.add(*series));
        days
    }

    fn add(&mut self, series: Series<'_>) {
        for (day, tally) in series.points() {
            match self.0.binary_search_by_key(&day, |(known, _)| *known) {
                Ok(at) => self.0[at].1.add(&tally),
                Err(at) => self.0.insert(at, (day, tally)),
            }
        }
    }

    fn list(&self) -> Vec<Day> {
        self.0.iter().filter_map(|(_, tally)| day_of(tally)).collect()
    }
}

fn seen_of(tally: &SpanTally) -> Option<&StartRange> {
    tally.details.as_ref()?.seen.as_ref()
}

fn day_of(tally: &SpanTally) -> Option<Day> {
    seen_of(tally).map(|seen| Day {
        first: seen.first_unix_nanos,
        last: seen.last_unix_nanos,
        count: tally.weighted(),
    })
}

/// One group's series, and what every judgement needs of them. A list judges thousands of groups, and shows a few.
#[derive(Debug, Default)]
struct GroupHistory<'a> {
    series: Vec<Series<'a>>,
    days: Vec<Day>,
    first_release: Option<Text>,
}

impl GroupHistory<'_> {
    fn add_up(&mut self) {
        let days = Days::of(&self.series);
        let first = days.0.first().and_then(|(_, tally)| seen_of(tally));
        self.first_release = first.map(|seen| Text::clone(&seen.first_release));
        self.days = days.list();
    }

    /// All days as one.
    fn whole(&self) -> Option<Day> {
        self.days.iter().copied().reduce(|earlier, later| Day {
            first: earlier.first,
            last: later.last,
            count: earlier.count + later.count,
        })
    }
}

#[derive(Debug, Default)]
struct ServiceHistory<'a> {
    activity: Vec<Day>,
    unlisted: Vec<Day>,
    releases: Vec<Release<'a>>,
    /// Its groups by [`Name::without_host`]. A service may have thousands, so no judgement visits them all.
    errors: HashMap<(&'a str, &'a str), ErrorHistory<'a>>,
    /// The groups that began before the history is complete.
    former: Vec<FormerError<'a>>,
}

/// The groups of a service that differ only in their hosts.
#[derive(Debug, Default)]
struct ErrorHistory<'a> {
    has_hosts: bool,
    /// The groups without a host, each with its first occurrence.
    hostless: Vec<(Name<'a>, u64)>,
}

impl<'a> ServiceHistory<'a> {
    fn add_group(&mut self, name: &Name<'a>, whole: Day, complete_from: u64) {
        let error = self.errors.entry(name.without_host()).or_default();
        match name.host.is_empty() {
            true => error.hostless.push((name.clone(), whole.first)),
            false => error.has_hosts = true,
        }
        if whole.first <= complete_from {
            self.former.push(FormerError {
                text: name.error,
                has_vanished: whole.last <= complete_from,
            });
        }
    }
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
    groups: HashMap<Name<'a>, GroupHistory<'a>>,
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
            scanning: ScanPolicy::Least,
            ..Plan::everything()
        }
    }

    /// `table` is the answer to [`History::plan`]. Without a time from which it is complete, no group is new or has regressed.
    pub fn new(table: &'a Table, complete_from_unix_nanos: Option<u64>) -> Self {
        let mut groups = HashMap::<_, GroupHistory<'_>>::with_capacity(table.keys().len());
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
            groups.entry(name).or_default().series.push(series);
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
        for (name, group) in &mut groups {
            group.add_up();
            if let Some(whole) = group.whole() {
                let service = services.entry(name.into()).or_default();
                service.add_group(name, whole, complete_from_unix_nanos.unwrap_or(0));
            }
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
        let days = Days::of(self.groups.get(name).map_or(&[], |group| &group.series));
        days.0
            .into_iter()
            .filter_map(|(_, tally)| Some(*tally.details?))
            .collect()
    }

    fn service(&self, name: &Name<'a>) -> &ServiceHistory<'a> {
        self.services.get(&ServiceName::from(name)).unwrap_or(&self.absent)
    }

    /// Whether the group's error has groups with a host.
    pub(crate) fn has_hosts(&self, name: &Name<'a>) -> bool {
        let error = self.service(name).errors.get(&name.without_host());
        error.is_some_and(|error| error.has_hosts)
    }

    /// Whether the group may have occurred under another id before `first`. A host's name can be lost, and the grouping can change.
    fn may_be_renamed(&self, name: &Name<'a>, first: u64) -> bool {
        let complete_from = self.complete_from_unix_nanos.unwrap_or(0);
        let service = self.service(name);
        let mut hostless = service
            .errors
            .get(&name.without_host())
            .into_iter()
            .flat_map(|error| &error.hostless);
        let follows_change = complete_from > 0 && first >= complete_from;
        let has_former_text = || service.former.iter().any(|former| former.may_go_on_as(name.error));
        hostless.any(|(other, began)| other != name && *began < first)
            || (follows_change && (has_former_text() || self.has_example_before(name, complete_from)))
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
            may_be_renamed: false,
            is_introduced: false,
        }
    }

    /// The release that has brought the error. `in_window` has some occurrences by step, which tell more releases than days do.
    pub(crate) fn introduced_by(&self, name: &Name<'a>, in_window: &[Series<'_>]) -> Option<String> {
        let group = self.groups.get(name)?;
        let first_release = group.first_release.as_deref().filter(|release| !release.is_empty())?;
        let releases = &self.service(name).releases;
        let named = |name: &str| releases.iter().find(|release| release.name == name);
        let release = named(first_release)?;
        let is_of_earlier_release = |tally: &SpanTally| {
            let other = seen_of(tally).and_then(|seen| named(&seen.first_release));
            other.is_some_and(|other| other.start() < release.start())
        };
        let has_earlier = || {
            let steps = in_window.iter().flat_map(|series| series.points());
            let mut cells = Days::of(&group.series).0.into_iter().chain(steps);
            cells.any(|(_, tally)| is_of_earlier_release(&tally))
        };
        let whole = [group.whole()?];
        let known_since = self.evidence(name, &whole).known_since(whole[0].first)?;
        let is_brought = has_brought(release, releases, whole[0], known_since) && !has_earlier();
        (is_brought && !self.may_be_renamed(name, whole[0].first)).then(|| release.name.to_owned())
    }

    /// `in_window` has the group's occurrences in the window, which a scan may know and the history lack.
    pub(crate) fn judge(
        &self,
        name: &Name<'a>,
        in_window: &SpanTally,
        window: Range<u64>,
        is_introduced: bool,
    ) -> Option<Judgement> {
        let mut occurrences = self
            .groups
            .get(name)
            .map(|group| group.days.clone())
            .unwrap_or_default();
        let is_earlier = |day: &Day| occurrences.first().is_none_or(|first| day.first < first.first);
        if let Some(day) = day_of(in_window).filter(is_earlier) {
            let last = occurrences.first().map_or(day.last, |next| day.last.min(next.first));
            occurrences.insert(0, Day { last, ..day });
        }
        let first = occurrences.first()?.first;
        let mut evidence = self.evidence(name, &occurrences);
        evidence.is_introduced = is_introduced;
        // The search for a former id may compare many texts, and only a group that would be new needs it.
        let judgement = evidence.judge(window.clone());
        evidence.may_be_renamed = judgement.status == Status::New && self.may_be_renamed(name, first);
        Some(if evidence.may_be_renamed {
            evidence.judge(window)
        } else {
            judgement
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use counts::{Key, Service, Subject};

    use super::*;
    use crate::{NANOS, Selection, Window};

    const DAY: u64 = 86_400 * NANOS;

    thread_local! {
        /// How often the cells of a group's history were decoded and added up.
        pub(super) static SUMMED_GROUPS: Cell<usize> = const { Cell::new(0) };
    }

    /// One error with this text on a day; without a text, one request.
    fn cell(text: Option<&str>, day: u32) -> (Key, u32, SpanTally) {
        let subject = text.map(|text| Subject {
            text: text.into(),
            ..Subject::default()
        });
        let key = Key {
            service: Service::new("", "", "pay"),
            subject: subject.map(Arc::new),
            ..Key::default()
        };
        let seen = StartRange {
            first_unix_nanos: u64::from(day) * DAY,
            last_unix_nanos: u64::from(day) * DAY,
            first_release: "".into(),
        };
        let mut tally = SpanTally::of_many(1, 0, true, model::weight::ONE);
        tally.details.get_or_insert_default().seen = Some(seen);
        (key, day, tally)
    }

    /// The status of the last of these errors, each with its day. The grouping has changed at the end of day 2.
    fn status(errors: &[(&str, u32)]) -> Status {
        let activity = (1..=9).map(|day| cell(None, day));
        let table = Table::from_iter(activity.chain(errors.iter().map(|(text, day)| cell(Some(text), *day))));
        let (last, ..) = cell(errors.last().map(|(text, _)| *text), 9);
        let history = History::new(&table, Some(3 * DAY - 1));
        let judged = history.judge(
            &Name::of(&last).unwrap(),
            &SpanTally::default(),
            9 * DAY..10 * DAY,
            false,
        );
        judged.unwrap().status
    }

    #[test]
    fn a_list_adds_up_each_history_once_and_writes_only_its_first_groups() {
        let once = (0..1_000).map(|number| cell(Some(&format!("E{number:03}")), 5));
        let table = Table::from_iter(once.chain([cell(Some("E700"), 6)]));
        let window = Window {
            table: &table,
            unix_nanos: 0..10 * DAY,
            steps: 10,
            has_service: &|_| true,
            service_condition: &|_| String::new(),
        };
        let before = SUMMED_GROUPS.get();
        let history = History::new(&table, Some(0));
        let listing = crate::list(&window, &history, &Selection::Any, &Status::ALL, None, 3);
        let errors = Vec::from_iter(listing.groups.iter().map(|group| group.error.as_str()));
        assert_eq!((listing.group_count, errors), (1_000, vec!["E700", "E000", "E001"]));
        assert_eq!(SUMMED_GROUPS.get() - before, 1_000 + 3);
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
    fn each_of_thousands_of_groups_is_judged_by_its_own_history() {
        let texts = Vec::from_iter((0..5_000).map(|number| format!("Failure{number}: no answer")));
        let mut errors = Vec::from_iter(texts.iter().map(|text| (text.as_str(), 5)));
        errors.push(("KeyError: 'a'", 9));
        assert_eq!(status(&errors), Status::New);
        errors.push((&texts[17], 9));
        assert_eq!(status(&errors), Status::Ongoing);
    }

    #[test]
    fn an_error_is_not_new_if_the_former_grouping_has_masked_its_reason() {
        let (masked, deadlock) = ("Sql: (#, '#')", ("Sql: (1213, 'Deadlock found')", 9));
        assert_eq!(status(&[(masked, 2), (masked, 5), deadlock]), Status::Unknown);
        assert_eq!(status(&[(masked, 5), deadlock]), Status::New);
    }
}
