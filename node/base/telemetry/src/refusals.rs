//! Detects lasting refusals of spans, of the node and of each tenant, for notices and the operator's conditions.
//!
//! Owns [`Refusals`]. A streak of refusals is lasting once it spans [`LASTING`]. It ends when requests are accepted
//! [`RECOVERED`] after the last refusal, or after [`SILENCE_MAX`] without one. Times are monotonic.
//!
//! Invariants: at most [`TENANTS_MAX`] tenants are tracked; a message changes with its cause, not with its numbers.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use admin_protocol::{Refusal, RefusalReason};
use model::TenantId;
use parking_lot::Mutex;

/// Longer than an election or a burst, which exporters' retries bridge.
pub const LASTING: Duration = Duration::from_secs(15);
const RECOVERED: Duration = Duration::from_secs(10);
/// Twice the longest backoff of OpenTelemetry's exporters.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Alternating causes replace each other's message at most this often.
const MESSAGE_AGE_MIN: Duration = Duration::from_secs(60);
/// Senders can invent names.
const TENANTS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct Refusals {
    node: Mutex<Option<Streak>>,
    tenants: Mutex<HashMap<TenantId, Streak>>,
}

#[derive(Debug)]
struct Streak {
    first: Duration,
    last: Duration,
    accepted: Option<Duration>,
    message: String,
    message_since: Duration,
}

impl Streak {
    fn new(message: &str, now: Duration) -> Self {
        Self {
            first: now,
            last: now,
            accepted: None,
            message: message.to_owned(),
            message_since: now,
        }
    }

    fn refuse(&mut self, message: &str, now: Duration) {
        if !self.is_ongoing(now) {
            *self = Self::new(message, now);
        }
        self.last = now;
        let is_word = |character: &char| !character.is_ascii_digit();
        if now >= self.message_since + MESSAGE_AGE_MIN
            && self.message.chars().filter(is_word).ne(message.chars().filter(is_word))
        {
            (self.message, self.message_since) = (message.to_owned(), now);
        }
    }

    fn is_ongoing(&self, now: Duration) -> bool {
        now < self.last + SILENCE_MAX && self.accepted < Some(self.last + RECOVERED)
    }

    fn is_lasting(&self, now: Duration) -> bool {
        self.is_ongoing(now) && self.last >= self.first + LASTING
    }
}

impl Refusals {
    pub fn accept(&self, tenant: &TenantId, now: Duration) {
        if let Some(streak) = self.node.lock().as_mut() {
            streak.accepted = Some(now);
        }
        if let Some(streak) = self.tenants.lock().get_mut(tenant) {
            streak.accepted = Some(now);
        }
    }

    /// Records a refusal that the node or its cluster caused.
    pub fn refuse_by_node(&self, message: &str, now: Duration) {
        let mut node = self.node.lock();
        node.get_or_insert_with(|| Streak::new(message, now))
            .refuse(message, now);
    }

    /// Records a refusal of any cause.
    pub fn refuse_tenant(&self, tenant: &TenantId, message: &str, now: Duration) {
        let mut tenants = self.tenants.lock();
        if let Some(streak) = tenants.get_mut(tenant) {
            return streak.refuse(message, now);
        }
        if tenants.len() >= TENANTS_MAX {
            tenants.retain(|_, streak| streak.is_ongoing(now));
        }
        if tenants.len() < TENANTS_MAX {
            tenants.insert(tenant.clone(), Streak::new(message, now));
        }
    }

    pub fn lasting_by_node(&self, now: Duration) -> Option<Refusal> {
        let node = self.node.lock();
        let streak = node.as_ref().filter(|streak| streak.is_lasting(now))?;
        let (reason, share) = match streak.accepted.is_some_and(|accepted| accepted + LASTING > streak.last) {
            true => (RefusalReason::SomeRefused, "some"),
            false => (RefusalReason::AllRefused, "all"),
        };
        let message = format!("{share} requests are refused: {}", streak.message);
        Some(Refusal { reason, message })
    }

    /// The error message of each tenant with a lasting refusal.
    pub fn lasting_by_tenant(&self, now: Duration) -> BTreeMap<String, String> {
        let tenants = self.tenants.lock();
        let lasting = tenants.iter().filter(|(_, streak)| streak.is_lasting(now));
        lasting
            .map(|(tenant, streak)| (tenant.to_string(), streak.message.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after one event every five seconds: `r` is a refusal, `a` an acceptance, `.` silence.
    fn verdict(events: &str) -> Option<RefusalReason> {
        let (refusals, tenant, mut now) = (Refusals::default(), TenantId::single(), Duration::ZERO);
        for event in events.chars() {
            now += Duration::from_secs(5);
            match event {
                'r' => {
                    refusals.refuse_by_node("full", now);
                    refusals.refuse_tenant(&tenant, "full", now);
                }
                'a' => refusals.accept(&tenant, now),
                _ => {}
            }
        }
        let refusal = refusals.lasting_by_node(now);
        assert_eq!(refusals.lasting_by_tenant(now).is_empty(), refusal.is_none());
        refusal.map(|refusal| refusal.reason)
    }

    #[test]
    fn only_a_streak_of_refusals_is_lasting() {
        for (events, wanted) in [
            ("rrr", None),
            ("r.......", None),
            ("rrrr", Some(RefusalReason::AllRefused)),
            ("r.....r...", Some(RefusalReason::AllRefused)),
            ("rarar", Some(RefusalReason::SomeRefused)),
            ("rarrrr", Some(RefusalReason::AllRefused)),
            ("raaaraaar", None),
            ("rrrraa", None),
            ("rrrr............", None),
        ] {
            assert_eq!(verdict(events), wanted, "{events}");
        }
    }

    #[test]
    fn a_message_changes_with_its_cause_only() {
        let mut streak = Streak::new("has 1 bytes", Duration::ZERO);
        for (second, message, wanted) in [
            (40, "no leader", "has 1 bytes"),
            (80, "has 22 bytes", "has 1 bytes"),
            (90, "no leader", "no leader"),
        ] {
            streak.refuse(message, Duration::from_secs(second));
            assert_eq!(streak.message, wanted);
        }
    }

    #[test]
    fn tracked_tenants_are_bounded() {
        let refusals = Refusals::default();
        let refuse = |number, now| refusals.refuse_tenant(&TenantId::new(&format!("t{number}")).unwrap(), "no", now);
        (0..=TENANTS_MAX).for_each(|number| refuse(number, Duration::ZERO));
        assert_eq!(refusals.tenants.lock().len(), TENANTS_MAX);
        refuse(TENANTS_MAX, SILENCE_MAX);
        assert_eq!(refusals.tenants.lock().len(), 1);
    }
}
