//! The encoding of plans: their text and request, from which the receiver plans again, and their followed links.

use super::{Codec, Malformed, Read, read_text, write_text};
use crate::SearchPlan;
use crate::answer::Order;
use crate::ast::Function;
use crate::metrics::{Intervals, MetricsPlan, MetricsRequest};

/// Precedes the text of a plan in [`Order::Slowest`]. A peer of an older version would ignore the hint and return the newest
/// traces; it fails to parse this prefix instead, and the coordinator scans that share itself.
const SLOWEST_PREFIX: &str = "slowest:";

impl Codec for SearchPlan {
    fn write(&self, out: &mut Vec<u8>) {
        match self.order {
            Order::Newest => write_text(self.text(), out),
            Order::Slowest => write_text(&format!("{SLOWEST_PREFIX}{}", self.text()), out),
        }
        self.request().write(out);
        self.links.iter().for_each(|links| links.write(out));
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        let text = read_text(from)?;
        let (text, order) = match text.strip_prefix(SLOWEST_PREFIX) {
            Some(text) => (text, Order::Slowest),
            None => (text, Order::Newest),
        };
        let query = crate::parse(text).map_err(|_| Malformed)?;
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
        write_text(&format!("{prefix}{}", self.text()), out);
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
        let query = crate::parse(collecting.unwrap_or(text)).map_err(|_| Malformed)?;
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
