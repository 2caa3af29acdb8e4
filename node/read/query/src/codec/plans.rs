//! The encoding of plans: their text and request, from which the receiver plans again, and their followed links.

use super::{Codec, Malformed, Read, read_text, write_text};
use crate::SearchPlan;
use crate::answer::Order;
use crate::ast::{Function, Query};
use crate::metrics::{Intervals, MetricsPlan, MetricsRequest};

crate::impl_enum_codec! {
    Order { 0: Newest, 1: Slowest }
}

fn read_query(from: &mut &[u8]) -> Read<Query> {
    crate::parse(read_text(from)?).map_err(|_| Malformed)
}

impl Codec for SearchPlan {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(self.text(), out);
        self.request().write(out);
        self.order.write(out);
        self.links.iter().for_each(|links| links.write(out));
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        let query = read_query(from)?;
        let mut plan = Self::new(&query, Codec::read(from)?).map_err(|_| Malformed)?;
        plan.order = Codec::read(from)?;
        match query.follows_links() {
            true => Ok(plan.with_links(Codec::read(from)?)),
            false => Ok(plan),
        }
    }
}

impl Codec for MetricsPlan {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(self.text(), out);
        let request = MetricsRequest {
            intervals: self.intervals,
            exemplars: self.exemplars,
        };
        request.write(out);
        self.links.iter().for_each(|links| links.write(out));
        self.collection.write(out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        let query = read_query(from)?;
        let request = MetricsRequest::read(from)?;
        let Intervals { count, step_nanos, .. } = request.intervals;
        if count == 0 || count as usize > crate::limits::INTERVALS_MAX || step_nanos == 0 {
            return Err(Malformed);
        }
        let mut plan = Self::new(&query, request).map_err(|_| Malformed)?;
        if query.follows_links() {
            plan = plan.with_links(Codec::read(from)?);
        }
        plan.collection = Codec::read(from)?;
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
