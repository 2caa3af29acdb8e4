//! Notices for operators: one sentence per problem, shown at `/status` while it lasts.
//!
//! The component that detects a problem sets and clears its notice. Out of scope: metrics, which report the same
//! problems.

use std::collections::BTreeMap;

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct Notices {
    /// Keyed by subject and part number.
    by_subject: Mutex<BTreeMap<(&'static str, u64), String>>,
}

impl Notices {
    /// Replaces the subject's notice; `None` clears it.
    pub fn set(&self, subject: &'static str, notice: Option<String>) {
        self.set_of(subject, 0, notice);
    }

    /// As [`Notices::set`], and logs a notice that is new or has changed.
    pub fn warn(&self, subject: &'static str, notice: Option<String>) {
        self.warn_of(subject, 0, notice);
    }

    /// As [`Notices::warn`], for one part of a subject.
    pub fn warn_of(&self, subject: &'static str, part: u64, notice: Option<String>) {
        if let Some(text) = &notice
            && self.of(subject, part) != notice
        {
            tracing::warn!("{subject}: {text}");
        }
        self.set_of(subject, part, notice);
    }

    /// Sets or clears the notice for one part of a subject, such as a shard.
    pub fn set_of(&self, subject: &'static str, part: u64, notice: Option<String>) {
        let mut by_subject = self.by_subject.lock();
        match notice {
            Some(notice) => by_subject.insert((subject, part), notice),
            None => by_subject.remove(&(subject, part)),
        };
    }

    /// The notice for one part of a subject.
    pub fn of(&self, subject: &'static str, part: u64) -> Option<String> {
        self.by_subject.lock().get(&(subject, part)).cloned()
    }

    /// The notice of the subject's first part that has one.
    pub fn first_of(&self, subject: &'static str) -> Option<String> {
        let by_subject = self.by_subject.lock();
        let mut parts = by_subject.range((subject, 0)..=(subject, u64::MAX));
        parts.next().map(|(_, notice)| notice.clone())
    }

    /// One line per notice; empty if there is none. Identical notices of several parts appear once.
    pub fn lines(&self) -> String {
        let by_subject = self.by_subject.lock();
        let mut lines: Vec<_> = by_subject
            .iter()
            .map(|(&(subject, _), notice)| format!("{subject}: {notice}\n"))
            .collect();
        lines.sort_unstable();
        lines.dedup();
        lines.concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_shown_until_it_is_cleared() {
        let notices = Notices::default();
        assert_eq!(notices.lines(), "");
        notices.set("b", Some("one".to_owned()));
        notices.set("a", Some("two".to_owned()));
        notices.set("b", Some("three".to_owned()));
        assert_eq!(notices.lines(), "a: two\nb: three\n");
        notices.set("a", None);
        notices.set("a", None);
        assert_eq!(notices.lines(), "b: three\n");
        for (part, notice) in [(1, "four"), (2, "five"), (3, "four")] {
            notices.set_of("c", part, Some(notice.to_owned()));
        }
        assert_eq!(notices.lines(), "b: three\nc: five\nc: four\n");
        assert_eq!(
            (notices.of("c", 2).as_deref(), notices.of("c", 0)),
            (Some("five"), None)
        );
        assert_eq!(
            (notices.first_of("c").as_deref(), notices.first_of("d")),
            (Some("four"), None)
        );
        notices.set_of("c", 1, None);
        notices.set_of("c", 2, None);
        assert_eq!(notices.lines(), "b: three\nc: four\n");
    }
}
