//! The title, the summary and the message of a cause that traces show.

use crate::anomaly::Harm;
use crate::causes::longest_lag;
use crate::fallout::Evidence;
use comparison::facts::{Measure, Requests};
use comparison::findings::{number, short};

pub(crate) struct Wording {
    pub(crate) title: String,
    pub(crate) summary: String,
    pub(crate) message: String,
    /// The numbers of the message, if they are not those of the effect.
    pub(crate) values: Option<[f64; 2]>,
}

impl Wording {
    /// `service` is the root cause.
    pub(crate) fn of(requests: &Requests, lead: &Evidence<'_>, service: &str) -> Self {
        let effect = lead.effect;
        let own = lead.service;
        let fact = effect.fact;
        let operation = short(&effect.difference.table.operation.name);
        let span = short(fact.name());
        let [old, new] = [effect.old, effect.new].map(number);
        let [before, after] = effect.durations.map(number);
        let [caller, _] = effect.link("");
        let percents = [effect.old, effect.new].map(|share| number(share * 100.0));
        let shares = format!("{} % of requests instead of {} %", percents[1], percents[0]);
        let reason = match fact.detail().is_empty() {
            true => String::new(),
            false => format!(": {}", fact.detail()),
        };
        let latency = |summary: String| Self::new(Harm::Slowness.title(service), summary);
        if let Some([timeout, usual]) = lead.timeout.map(|millis| millis.map(number)) {
            let peer = fact.peer();
            let summary =
                format!("{own} has a new timeout of {timeout} ms for calls to {peer}, which usually take {usual} ms");
            return Self::new(format!("Timeouts in {service}"), summary)
                .ending_with(&format!("; they fail in {shares}{reason}"));
        }
        match effect.measure {
            Measure::Lag => {
                let millis = [effect.old, longest_lag(requests, effect)];
                let [old, new] = millis.map(|millis| number(millis / 1e3));
                let queue = format!("the queue {}", fact.detail());
                let summary = format!(
                    "messages wait up to {new} s instead of {old} in {} before {service} begins {operation}",
                    queue.trim_end()
                );
                Self {
                    values: Some(millis),
                    ..Self::new(Harm::Lag.title(service), summary)
                }
            }
            Measure::Transit if lead.is_queueing => latency(format!(
                "{service} is busy: calls from {caller} wait {new} ms instead of {old} before it begins them"
            )),
            Measure::Transit if own == service => latency(format!(
                "calls from {caller} to {service} spend {new} ms on the way instead of {old}"
            )),
            Measure::Transit => latency(format!(
                "calls from {service} to {own} spend {new} ms on the way instead of {old}"
            )),
            Measure::Time if own != service => {
                let mut summary = format!("{service} takes {new} ms instead of {old} to answer {own}");
                if !conventions::is_generic_name(span) {
                    summary += &format!(" ({span})");
                }
                latency(summary)
            }
            Measure::Time | Measure::Own => {
                let mut summary = format!("{service} takes {after} ms instead of {before} for {operation}");
                if effect.measure == Measure::Time && span != operation {
                    summary += &format!(" ({new} ms in {span})");
                }
                Self {
                    values: Some(effect.durations),
                    ..latency(summary)
                }
            }
            Measure::Error => match lead.other.filter(|peer| *peer != own) {
                Some(peer) => {
                    let title = match peer == service {
                        true => format!("Failed calls to {service}"),
                        false => Harm::Failure.title(service),
                    };
                    Self::new(title, format!("calls from {own} to {peer} fail"))
                        .ending_with(&format!(" in {shares}{reason}"))
                }
                None => Self {
                    message: format!("{service} fails in {shares} for {operation}{reason}"),
                    ..Self::new(Harm::Failure.title(service), format!("{service} fails for {operation}"))
                },
            },
            Measure::Steps => Self::new(
                format!("More model calls in {service}"),
                format!("{service} calls a model {new} times instead of {old} for {operation}"),
            ),
            Measure::Tokens => Self::new(
                format!("More tokens in {service}"),
                format!(
                    "{service} uses {new} {} tokens instead of {old} for {operation}",
                    fact.detail()
                ),
            ),
            Measure::Calls => {
                let span = effect.span();
                let calls = if effect.new == 1.0 { "call" } else { "calls" };
                let summary = format!(
                    "{service} makes {new} {calls} of {span} instead of {old} for {operation}, and takes {after} ms instead of {before}"
                );
                Self::new(format!("Repeated calls in {service}"), summary)
            }
            _ => Self::new(
                format!("Missing calls in {service}"),
                format!("{service} no longer calls {} for {operation}", effect.span()),
            )
            .ending_with(&format!(": missing in {shares}")),
        }
    }

    fn new(title: String, summary: String) -> Self {
        Self {
            title,
            message: summary.clone(),
            summary,
            values: None,
        }
    }

    fn ending_with(mut self, ending: &str) -> Self {
        self.message += ending;
        self
    }
}
