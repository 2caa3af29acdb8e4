//! Makes one cause of those that share a machine, a zone or a feature flag, or that follow from one another.

use std::collections::BTreeSet;

use crate::answer::Cause;
use crate::constants::TOGETHER;
use crate::report::EFFECTS_MAX;
use comparison::answer::Kind;

impl Cause {
    /// The things that other services may suffer from too, in words; the narrowest first.
    pub(crate) fn factors(&self) -> Vec<String> {
        let places = ["node", "zone"]
            .into_iter()
            .filter_map(|key| Some(format!("the {key} {}", self.confined_to.get(key)?)));
        let flags = self
            .inputs
            .iter()
            .filter_map(|(key, value)| Some(format!("the flag {}={value}", key.strip_prefix("feature_flag.")?)));
        places.chain(flags).collect()
    }

    /// Whether `other` is about failed requests and this one is not, so that its message would hide them.
    pub(crate) fn would_hide(&self, other: &Self) -> bool {
        other.kind == Kind::Errors && self.kind != Kind::Errors
    }

    fn began_with(&self, other: &Self) -> bool {
        self.environment == other.environment && self.since.abs_diff(other.since) <= TOGETHER
    }

    fn absorb(&mut self, mut other: Self) {
        self.impact += other.impact;
        if !other.is_absence && !other.is_symptom {
            self.witnesses.append(&mut other.witnesses);
        }
        other.anomalies.retain(|anomaly| !self.anomalies.contains(anomaly));
        self.anomalies.append(&mut other.anomalies);
        self.hit_traces.append(&mut other.hit_traces);
        if other.service != self.service || other.kind != self.kind {
            self.effects.insert(0, other.into());
            self.effects.truncate(EFFECTS_MAX);
        }
    }
}

/// Keeps the order of the first cause of each group.
pub(crate) fn merge(causes: &mut Vec<Cause>) {
    causes.sort_by_key(|cause| cause.is_symptom);
    let mut rest = std::mem::take(causes);
    while !rest.is_empty() {
        let mut cause = rest.remove(0);
        let shares =
            |cause: &Cause, other: &Cause, factor: &String| cause.began_with(other) && other.factors().contains(factor);
        let reach = |factor: String| {
            let others = rest.iter().filter(|other| shares(&cause, other, &factor));
            (
                BTreeSet::from_iter(others.chain([&cause]).map(|one| &one.service)).len(),
                factor,
            )
        };
        if let Some((2.., factor)) = cause
            .factors()
            .into_iter()
            .rev()
            .map(reach)
            .max_by_key(|(services, _)| *services)
        {
            for other in Vec::from_iter(rest.extract_if(.., |other| shares(&cause, other, &factor))) {
                cause
                    .confined_to
                    .retain(|key, place| other.confined_to.get(key) == Some(place));
                cause.absorb(other);
            }
            for text in [&mut cause.message, &mut cause.summary] {
                *text = format!("{factor} affects several services: {text}");
            }
        }
        let follows = |other: &mut Cause| {
            let is_peer = other.anomalies.iter().all(|one| one.scope.service != other.service);
            let is_same = cause.service == other.service && (is_peer || cause.namespace == other.namespace);
            let is_effect = (other.is_absence || other.is_symptom) && cause.path.contains(&other.service);
            cause.began_with(other)
                && cause.until.is_none()
                && !cause.would_hide(other)
                && (is_same || is_effect || (cause.is_absence && other.is_absence))
        };
        Vec::from_iter(rest.extract_if(.., follows))
            .into_iter()
            .for_each(|other| cause.absorb(other));
        causes.push(cause);
    }
}
