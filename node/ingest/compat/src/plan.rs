//! A request to Zipkin's or Jaeger's query API, and the [`Plan`] that serves it.
//!
//! A plan names the TraceQL queries to run and carries the function that encodes their results, so each route is defined in one
//! place and `ports` has one executor for all of them. Tenants, limits and deadlines are handled by the executor.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use model::TraceId;
use query::field::Field;
use query::metrics::Series;
use query::source::TimeRange;

use crate::{Error, Result};

pub(crate) const MICROSECOND: u64 = 1_000;
pub(crate) const MILLISECOND: u64 = 1_000_000;
pub(crate) const HOUR: u64 = 3_600_000 * MILLISECOND;

/// Turns results into the response body; for gRPC into its length-prefixed messages.
pub type Encoder<T> = Box<dyn FnOnce(T) -> Result<Vec<u8>> + Send>;

/// Encodes one trace from OTLP bytes. An encoder whose output can be many times its input stops at the given size.
pub type TraceEncoder = fn(&[u8], usize) -> Result<Vec<u8>>;

/// Span counts by the values of a query's `by(...)`. A field that the spans lack has no value in the list.
pub type Counts = BTreeMap<Vec<String>, u64>;

pub enum Plan {
    /// A response that needs no query.
    Ready(Vec<u8>),
    /// The values of each field among the spans that match its TraceQL filter, over the whole retention.
    Values {
        lookups: Vec<(Field, String)>,
        encode: Encoder<Vec<Vec<String>>>,
    },
    /// `count_over_time()` queries, each summed over the window.
    Counts {
        queries: Vec<String>,
        window: TimeRange,
        encode: Encoder<Vec<Counts>>,
    },
    /// Metrics range queries.
    Series {
        queries: Vec<String>,
        window: TimeRange,
        step_nanos: u64,
        /// The time that each point covers, if that is longer than the step.
        sliding_nanos: u64,
        encode: Encoder<Vec<Vec<Series>>>,
    },
    /// The id and the times of each matching trace.
    TraceIds {
        search: Search,
        encode: Encoder<Vec<(TraceId, TimeRange)>>,
    },
    /// Complete traces, encoded one by one and then joined.
    Traces {
        selection: Selection,
        each: TraceEncoder,
        join: fn(FoundTraces) -> Result<Vec<u8>>,
    },
}

impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Plan").field(&self.queries()).finish()
    }
}

impl Plan {
    /// The TraceQL that the plan runs.
    pub fn queries(&self) -> Vec<&str> {
        match self {
            Self::Ready(_)
            | Self::Traces {
                selection: Selection::Ids(_),
                ..
            } => Vec::new(),
            Self::Values { lookups, .. } => lookups.iter().map(|(_, filter)| filter.as_str()).collect(),
            Self::Counts { queries, .. } | Self::Series { queries, .. } => queries.iter().map(String::as_str).collect(),
            Self::TraceIds { search, .. }
            | Self::Traces {
                selection: Selection::Search(search),
                ..
            } => vec![&search.query],
        }
    }

    pub(crate) fn traces(selection: Selection, each: TraceEncoder, join: fn(FoundTraces) -> Result<Vec<u8>>) -> Self {
        Self::Traces { selection, each, join }
    }

    /// The values of all lookups in one list.
    pub(crate) fn values(lookups: Vec<(Field, String)>, encode: fn(Vec<String>) -> Vec<u8>) -> Self {
        let encode = Box::new(move |lists: Vec<Vec<String>>| Ok(encode(lists.concat())));
        Self::Values { lookups, encode }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum Selection {
    Ids(Vec<TraceId>),
    Search(Search),
}

/// The newest `limit` traces that match a TraceQL query.
#[derive(Debug, Clone, PartialEq)]
pub struct Search {
    pub query: String,
    pub window: TimeRange,
    pub limit: u32,
}

/// The result of [`Plan::Traces`].
#[derive(Debug, Default)]
pub struct FoundTraces {
    /// Encoded, in the order of the selection.
    pub traces: Vec<Vec<u8>>,
    pub absent: Vec<TraceId>,
    /// Reasons why the result is incomplete.
    pub warnings: Vec<String>,
}

impl FoundTraces {
    /// The traces as the elements of a JSON array, between two pieces of text.
    pub(crate) fn json(&self, before: &str, after: &str) -> Vec<u8> {
        let mut out = Vec::from(before);
        out.reserve(self.traces.iter().map(|trace| trace.len() + 1).sum::<usize>() + after.len());
        for (at, trace) in self.traces.iter().enumerate() {
            out.extend((at > 0).then_some(b','));
            out.extend_from_slice(trace);
        }
        out.extend_from_slice(after.as_bytes());
        out
    }

    pub(crate) fn or_not_found(self, message: &str) -> Result<Self> {
        match self.traces.is_empty() {
            true => Err(Error::NotFound(message.to_owned())),
            false => Ok(self),
        }
    }
}

/// An HTTP request after percent-decoding.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The path's segments, without empty ones.
    pub path: Vec<String>,
    /// A name may repeat.
    pub parameters: Vec<(String, String)>,
    pub now_unix_nanos: u64,
}

impl Request {
    pub fn segments(&self) -> Vec<&str> {
        self.path.iter().map(String::as_str).collect()
    }

    /// The values of a parameter, without empty ones.
    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        let named = self
            .parameters
            .iter()
            .filter(|(key, value)| key == name && !value.is_empty());
        named.map(|(_, value)| value.as_str()).collect()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).first().copied()
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str> {
        self.get(name).ok_or_else(|| missing(name))
    }

    pub(crate) fn parse_with<T>(&self, name: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
        self.get(name)
            .map(|text| parse(text).ok_or_else(|| invalid(name)))
            .transpose()
    }

    pub(crate) fn parse<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        self.parse_with(name, |text| text.parse().ok())
    }

    /// An integer parameter in multiples of `unit`, converted to nanoseconds.
    pub(crate) fn nanos(&self, name: &str, unit: u64) -> Result<Option<u64>> {
        Ok(self.parse(name)?.map(|count: u64| count.saturating_mul(unit)))
    }

    /// A duration such as `1.5s`, in nanoseconds.
    pub(crate) fn duration(&self, name: &str) -> Result<Option<u64>> {
        self.parse_with(name, |text| query::value::parse_duration(text)?.try_into().ok())
    }

    /// `endTs` and `lookback` in milliseconds, as in both Jaeger and Zipkin.
    pub(crate) fn lookback(&self, default_nanos: u64) -> Result<TimeRange> {
        let end = self.nanos("endTs", MILLISECOND)?.unwrap_or(self.now_unix_nanos);
        window(None, end, self.nanos("lookback", MILLISECOND)?.unwrap_or(default_nanos))
    }
}

/// A time range that begins at `start`, or else `lookback_nanos` before the end.
pub(crate) fn window(start: Option<u64>, end_unix_nanos: u64, lookback_nanos: u64) -> Result<TimeRange> {
    let start_unix_nanos = start.unwrap_or(end_unix_nanos.saturating_sub(lookback_nanos));
    if start_unix_nanos > end_unix_nanos {
        return Err(Error::malformed("the time range starts after its end"));
    }
    Ok(TimeRange {
        start_unix_nanos,
        end_unix_nanos,
    })
}

/// Hexadecimal trace ids, each once, in the order given.
pub(crate) fn parse_ids<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Vec<TraceId>> {
    let ids: Option<Vec<_>> = texts.into_iter().map(|text| TraceId::parse_hex(text.trim())).collect();
    let mut ids = ids.ok_or_else(|| Error::malformed("a trace id has 1 to 32 hexadecimal digits"))?;
    let mut seen = std::collections::HashSet::new();
    ids.retain(|id| seen.insert(*id));
    Ok(ids)
}

pub(crate) fn missing(name: &str) -> Error {
    Error::Malformed(format!("parameter '{name}' is required"))
}

pub(crate) fn invalid(name: &str) -> Error {
    Error::Malformed(format!("parameter '{name}' has an invalid value"))
}

/// The message points to Vivace's UI, because users open these ports in a browser and expect Jaeger's or Zipkin's UI.
pub(crate) fn no_route() -> Error {
    let message = "no such path: this is a query API without a UI. Vivace's own page is at / of listen.http";
    Error::NotFound(message.to_owned())
}

pub(crate) fn to_bytes(json: &serde_json::Value) -> Vec<u8> {
    json.to_string().into_bytes()
}
