//! Prometheus remote write: the messages of 1.0 and 2.0, written series by series.
//!
//! Owns the message types and [`RequestWriter`], which builds a request without a struct per series. The types decode
//! sent requests: to split a request that was too large, to downgrade a 2.0 request to 1.0, and in tests. Field numbers
//! are those of the specifications; exemplars and native histograms of 1.0 are Prometheus's own.
//!
//! Out of scope: HTTP, and scheduling (the crate `remote_write`).

mod writer;

pub use writer::{Metric, Point, RequestWriter, Version};

/// Prometheus's staleness marker: a special NaN that ends a series.
pub const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

/// Request of 1.0.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    pub timeseries: Vec<TimeSeries>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct TimeSeries {
    /// Sorted by name.
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    pub samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    pub exemplars: Vec<Exemplar>,
    #[prost(message, repeated, tag = "4")]
    pub histograms: Vec<Histogram>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Label {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// A sample; both protocol versions share this type.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Sample {
    #[prost(double, tag = "1")]
    pub value: f64,
    /// Milliseconds since 1970, as all timestamps here.
    #[prost(int64, tag = "2")]
    pub timestamp: i64,
    /// Only in 2.0.
    #[prost(int64, tag = "3")]
    pub start_timestamp: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Exemplar {
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
    #[prost(double, tag = "2")]
    pub value: f64,
    #[prost(int64, tag = "3")]
    pub timestamp: i64,
}

/// A native histogram, the same in both versions. Fields for negative observations are left out: there are none.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Histogram {
    #[prost(oneof = "Count", tags = "1, 2")]
    pub count: Option<Count>,
    #[prost(double, tag = "3")]
    pub sum: f64,
    #[prost(sint32, tag = "4")]
    pub schema: i32,
    #[prost(double, tag = "5")]
    pub zero_threshold: f64,
    #[prost(oneof = "ZeroCount", tags = "6, 7")]
    pub zero_count: Option<ZeroCount>,
    #[prost(message, repeated, tag = "11")]
    pub positive_spans: Vec<BucketSpan>,
    /// For integer counts: each bucket minus the one before.
    #[prost(sint64, repeated, tag = "12")]
    pub positive_deltas: Vec<i64>,
    /// For fractional counts.
    #[prost(double, repeated, tag = "13")]
    pub positive_counts: Vec<f64>,
    #[prost(int64, tag = "15")]
    pub timestamp: i64,
    /// Only in 2.0.
    #[prost(int64, tag = "17")]
    pub start_timestamp: i64,
}

#[derive(Clone, Copy, PartialEq, prost::Oneof)]
pub enum Count {
    #[prost(uint64, tag = "1")]
    Int(u64),
    #[prost(double, tag = "2")]
    Float(f64),
}

#[derive(Clone, Copy, PartialEq, prost::Oneof)]
pub enum ZeroCount {
    #[prost(uint64, tag = "6")]
    Int(u64),
    #[prost(double, tag = "7")]
    Float(f64),
}

/// A run of consecutive buckets.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BucketSpan {
    /// Index of the first bucket in the first span; in the others, how many buckets are skipped.
    #[prost(sint32, tag = "1")]
    pub offset: i32,
    #[prost(uint32, tag = "2")]
    pub length: u32,
}

/// The messages of 2.0, whose strings are in one symbol table.
pub mod v2 {
    use super::{Histogram, Sample};

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Request {
        /// The first symbol is the empty string.
        #[prost(string, repeated, tag = "4")]
        pub symbols: Vec<String>,
        #[prost(message, repeated, tag = "5")]
        pub timeseries: Vec<TimeSeries>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct TimeSeries {
        /// Alternating names and values, as indexes into `symbols`.
        #[prost(uint32, repeated, tag = "1")]
        pub labels_refs: Vec<u32>,
        #[prost(message, repeated, tag = "2")]
        pub samples: Vec<Sample>,
        #[prost(message, repeated, tag = "3")]
        pub histograms: Vec<Histogram>,
        #[prost(message, repeated, tag = "4")]
        pub exemplars: Vec<Exemplar>,
        #[prost(message, optional, tag = "5")]
        pub metadata: Option<Metadata>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Exemplar {
        #[prost(uint32, repeated, tag = "1")]
        pub labels_refs: Vec<u32>,
        #[prost(double, tag = "2")]
        pub value: f64,
        #[prost(int64, tag = "3")]
        pub timestamp: i64,
    }

    #[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
    pub struct Metadata {
        /// 1 counter, 2 gauge, 3 histogram.
        #[prost(int32, tag = "1")]
        pub r#type: i32,
    }

    impl Request {
        /// Converts to a request of 1.0, which has no start timestamps. Indexes outside the table become empty strings.
        pub fn into_v1(self) -> super::WriteRequest {
            let text = |index: &u32| {
                let symbol = usize::try_from(*index).ok().and_then(|index| self.symbols.get(index));
                symbol.cloned().unwrap_or_default()
            };
            let labels = |refs: &[u32]| {
                let pairs = refs.as_chunks::<2>().0.iter();
                pairs
                    .map(|pair| super::Label {
                        name: pair.first().map(text).unwrap_or_default(),
                        value: pair.last().map(text).unwrap_or_default(),
                    })
                    .collect()
            };
            let timeseries = self.timeseries.iter().map(|series| super::TimeSeries {
                labels: labels(&series.labels_refs),
                samples: series
                    .samples
                    .iter()
                    .map(|sample| Sample {
                        start_timestamp: 0,
                        ..*sample
                    })
                    .collect(),
                exemplars: series
                    .exemplars
                    .iter()
                    .map(|exemplar| super::Exemplar {
                        labels: labels(&exemplar.labels_refs),
                        value: exemplar.value,
                        timestamp: exemplar.timestamp,
                    })
                    .collect(),
                histograms: series
                    .histograms
                    .iter()
                    .map(|histogram| Histogram {
                        start_timestamp: 0,
                        ..histogram.clone()
                    })
                    .collect(),
            });
            super::WriteRequest {
                timeseries: timeseries.collect(),
            }
        }
    }
}

#[cfg(test)]
mod tests;
