//! The encoding of plans: their text and request, from which the receiver plans again, and their followed links.

use super::{Codec, Malformed, Read, read_text, write_text};
use crate::SearchPlan;
use crate::answer::Order;
use crate::ast::{Function, Query};
use crate::elements::element_scope;
use crate::metrics::{Intervals, MetricsPlan, MetricsRequest};

/// Precedes the text of a plan in [`Order::Slowest`]. A peer of an older version would ignore the hint and return the newest
/// traces; it fails to parse this prefix instead, and the coordinator scans that share itself.
const SLOWEST_PREFIX: &str = "slowest:";

/// Follows the text of a plan that reads events or links. A peer of version 0.2 would mix the values of several, and declines
/// the plan because it cannot parse this suffix.
const ELEMENTS_SUFFIX: &str = " :elements";

fn write_query(prefix: &str, text: &str, reads_elements: bool, out: &mut Vec<u8>) {
    let suffix = if reads_elements { ELEMENTS_SUFFIX } else { "" };
    write_text(&[prefix, text, suffix].concat(), out);
}

fn parse_query(text: &str) -> Read<Query> {
    crate::parse(text.strip_suffix(ELEMENTS_SUFFIX).unwrap_or(text)).map_err(|_| Malformed)
}

impl Codec for SearchPlan {
    fn write(&self, out: &mut Vec<u8>) {
        let prefix = match self.order {
            Order::Newest => "",
            Order::Slowest => SLOWEST_PREFIX,
        };
        write_query(prefix, self.text(), !self.plan.choices.is_empty(), out);
        self.request().write(out);
        self.links.iter().for_each(|links| links.write(out));
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        let text = read_text(from)?;
        let (text, order) = match text.strip_prefix(SLOWEST_PREFIX) {
            Some(text) => (text, Order::Slowest),
            None => (text, Order::Newest),
        };
        let query = parse_query(text)?;
        let mut plan = Self::new(&query, Codec::read(from)?).map_err(|_| Malformed)?;
        plan.order = order;
        match query.follows_links() {
            true => Ok(plan.with_links(Codec::read(from)?)),
            false => Ok(plan),
        }
    }
}

/// Marks the text of a plan with a [`crate::links::collect::Collection`]; no query begins with it.
const COLLECTING_PREFIX: &str = "collect:";

impl Codec for MetricsPlan {
    fn write(&self, out: &mut Vec<u8>) {
        let prefix = self.collection.as_ref().map_or("", |_| COLLECTING_PREFIX);
        let mut selecting = Vec::new();
        self.legs
            .iter()
            .flat_map(|leg| &leg.selection)
            .for_each(|selection| selection.fields(&mut selecting));
        let reads_elements = self.legs.iter().any(|leg| !leg.spans.choices.is_empty())
            || selecting.iter().any(|field| element_scope(field).is_some());
        write_query(prefix, self.text(), reads_elements, out);
        let request = MetricsRequest {
            intervals: self.intervals,
            exemplars: self.exemplars,
        };
        request.write(out);
        self.links.iter().for_each(|links| links.write(out));
        self.collection.iter().for_each(|collection| collection.write(out));
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        let text = read_text(from)?;
        let collecting = text.strip_prefix(COLLECTING_PREFIX);
        let query = parse_query(collecting.unwrap_or(text))?;
        let request = MetricsRequest::read(from)?;
        let Intervals { count, step_nanos, .. } = request.intervals;
        if count == 0 || count as usize > crate::limits::INTERVALS_MAX || step_nanos == 0 {
            return Err(Malformed);
        }
        let mut plan = Self::new(&query, request).map_err(|_| Malformed)?;
        if query.follows_links() {
            plan = plan.with_links(Codec::read(from)?);
        }
        plan.collection = collecting.map(|_| Codec::read(from)).transpose()?;
        Ok(plan)
    }
}

impl MetricsPlan {
    /// Whether the encoding of a [`crate::metrics::MetricsPartial`] holds all of the plan's results; false if it needs
    /// [`super::WithComparisons`].
    pub fn may_travel(&self) -> bool {
        let compares = |leg: &crate::metrics::Leg| matches!(leg.first.function, Function::Compare { .. });
        self.collection.is_none() && !self.legs.iter().any(compares)
    }
}
