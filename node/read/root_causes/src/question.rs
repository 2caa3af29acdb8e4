//! The question "What changed?", its windows, and the scans that sample them.

use std::sync::Arc;

use comparison::answer::Sides;
use comparison::scan::{Scan, Stride, Unit};
use comparison::{SECOND, between};
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};

use crate::constants::{AGES, BASELINE, SEARCHED};

#[derive(Debug, Clone)]
pub struct Question {
    /// Only traces that match count, on both sides.
    pub search: Option<Arc<SearchPlan>>,
    /// `None`: the moment of the change is to be found.
    pub start_unix_nanos: Option<u64>,
    pub end_unix_nanos: u64,
    /// If set, the baseline is this many nanoseconds before the window, instead of just before it.
    pub ago: Option<u64>,
    /// The spans of the minutes before this time may still be on their way.
    pub now_unix_nanos: u64,
}

/// The times in which the traces of both sides start.
pub(crate) type Windows = Sides<TimeRange>;

impl Question {
    /// The time in which a change may begin.
    pub(crate) fn window(&self) -> TimeRange {
        let end = self.end_unix_nanos;
        self.windows()
            .map_or(between(end.saturating_sub(SEARCHED), end), |windows| windows.new)
    }

    /// `None` if the moment is to be found.
    pub(crate) fn windows(&self) -> Option<Windows> {
        let end = self.end_unix_nanos;
        let start = self
            .start_unix_nanos
            .or(self.ago.map(|_| end.saturating_sub(SEARCHED)))?;
        let mut windows = after(start, end);
        if let Some(ago) = self.ago {
            let old_end = end.saturating_sub(ago).min(windows.old.end_unix_nanos);
            windows.old = between(start.saturating_sub(ago).min(old_end.saturating_sub(BASELINE)), old_end);
        }
        Some(windows)
    }

    /// One scan for each stratum, the latest first.
    pub fn scans(&self) -> Vec<Scan> {
        let before = |age: u64| self.end_unix_nanos.saturating_sub(age);
        let of_ages = |ages: &[u64]| between(before(ages[1]) + 1, before(ages[0]));
        let strata = match self.windows() {
            Some(Sides { old, new }) => vec![new, old],
            None => AGES.windows(2).map(of_ages).collect(),
        };
        let scan = |(stratum, window)| scan(self.search.clone(), stratum, window);
        (0..).zip(strata).map(scan).collect()
    }
}

pub(crate) fn scan(search: Option<Arc<SearchPlan>>, stratum: u8, window: TimeRange) -> Scan {
    Scan {
        window,
        stride: Stride::NONE,
        unit: Unit::Services {
            search,
            stratum,
            joins: true,
        },
        service: None,
        details_of: None,
    }
}

pub(crate) fn search_for(text: &str) -> query::Result<Arc<SearchPlan>> {
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 1,
        spans_per_spanset: 0,
        after: None,
    };
    Ok(Arc::new(SearchPlan::new(&query::parse(text)?, request)?))
}

/// From unix seconds. Ranges that adjoin share no moment.
pub(crate) fn seconds_between(seconds: std::ops::Range<u64>) -> TimeRange {
    let start = seconds.start * SECOND;
    between(start, (seconds.end * SECOND).saturating_sub(1).max(start))
}

/// A window and the time just before it.
pub(crate) fn after(start: u64, end: u64) -> Windows {
    Sides {
        old: between(start.saturating_sub(BASELINE), start.saturating_sub(1)),
        new: between(start, end),
    }
}
