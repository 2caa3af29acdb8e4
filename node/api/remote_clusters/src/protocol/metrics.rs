//! The records of a metrics reply: each pipeline is followed by its series, and each series by its points.
//!
//! A point has sums and histograms, and never a finished quantile. Counts are in the fixed point of [`model::weight`].

use std::collections::BTreeMap;

use model::SpanId;
use model::casts::to_u32;
use query::field::Field;
use query::metrics::attributes::{AttributeCounts, Counts};
use query::metrics::distinct::DistinctValues;
use query::metrics::exemplars::ExemplarTraces;
use query::metrics::partial::{Bucket, Exemplar, GroupKey, LegPartial, Log2Bucket, MeasuredValues};
use query::metrics::sketch::Sketch;
use query::metrics::{Intervals, MetricsPartial};

use super::question::trace_id;
use super::records::{Kind, Writer};
use super::value::{Value, Values};
use super::{BoundedSum, Flaw, require};

/// The most that the sums of integers and durations of one reply may add up to.
const SUM_MAX: u128 = 1 << 122;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Pipeline {
    /// The series with these labels or greater ones were dropped.
    #[prost(message, optional, tag = "1")]
    cut: Option<Values>,
    #[prost(fixed64, repeated, tag = "2")]
    exemplar_hashes: Vec<u64>,
    #[prost(uint32, tag = "3")]
    exemplar_hashes_max: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Point {
    #[prost(uint32, tag = "1")]
    interval: u32,
    #[prost(uint64, tag = "2")]
    count: u64,
    #[prost(message, optional, tag = "3")]
    measures: Option<Measures>,
    #[prost(message, optional, tag = "4")]
    example: Option<Example>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Measures {
    #[prost(double, tag = "1")]
    min: f64,
    #[prost(double, tag = "2")]
    max: f64,
    /// A little-endian signed number of 16 bytes, or empty for zero.
    #[prost(bytes = "vec", tag = "3")]
    sum_of_integers: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    sum_of_nanos: Vec<u8>,
    #[prost(double, tag = "5")]
    sum_of_floats: f64,
    /// For quantiles: the ascending codes of [`model::log_buckets`], each as its difference from the one before.
    #[prost(sint32, repeated, tag = "6")]
    code_differences: Vec<i32>,
    #[prost(uint64, repeated, tag = "7")]
    code_counts: Vec<u64>,
    /// For histograms.
    #[prost(message, repeated, tag = "8")]
    powers: Vec<Power>,
    #[prost(message, optional, tag = "9")]
    distinct: Option<Distinct>,
}

/// The parts of [`DistinctValues`]: either hashes or registers.
#[derive(Clone, PartialEq, prost::Message)]
struct Distinct {
    #[prost(fixed64, repeated, tag = "1")]
    hashes: Vec<u64>,
    #[prost(bytes = "vec", tag = "2")]
    registers: Vec<u8>,
    #[prost(bool, tag = "3")]
    is_of_sample: bool,
}

impl Distinct {
    fn of(values: &DistinctValues) -> Self {
        Self {
            hashes: values.hashes().collect(),
            registers: values.registers().to_vec(),
            is_of_sample: values.is_of_sample,
        }
    }

    fn read(self) -> Result<DistinctValues, Flaw> {
        DistinctValues::from_parts(self.hashes, &self.registers, self.is_of_sample)
            .ok_or(Flaw::Invalid("distinct count"))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Power {
    #[prost(bool, tag = "1")]
    is_duration: bool,
    /// The upper edge is two to this power; absent for the bucket of zeros.
    #[prost(sint32, optional, tag = "2")]
    exponent: Option<i32>,
    #[prost(uint64, tag = "3")]
    count: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Example {
    #[prost(fixed64, tag = "1")]
    hash: u64,
    #[prost(bytes = "vec", tag = "2")]
    trace_id: Vec<u8>,
    #[prost(fixed64, tag = "3")]
    unix_nanos: u64,
    #[prost(double, optional, tag = "4")]
    value: Option<f64>,
}

/// An attribute of `compare()`, which is followed by its values.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ComparedAttribute {
    /// The attribute's scope and key, or else the name of an intrinsic.
    #[prost(string, tag = "1")]
    field: String,
    #[prost(bool, tag = "2")]
    has_too_many_values: bool,
    #[prost(message, required, tag = "3")]
    totals: Sides,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ComparedValue {
    #[prost(message, required, tag = "1")]
    value: Value,
    #[prost(message, required, tag = "2")]
    counts: Sides,
}

/// Counts by interval.
#[derive(Clone, PartialEq, prost::Message)]
struct Sides {
    #[prost(btree_map = "uint32, uint64", tag = "1")]
    baseline: Counts,
    #[prost(btree_map = "uint32, uint64", tag = "2")]
    selection: Counts,
}

impl From<[Counts; 2]> for Sides {
    fn from([baseline, selection]: [Counts; 2]) -> Self {
        Self { baseline, selection }
    }
}

pub(super) fn write(partial: MetricsPartial, out: &mut Writer) {
    for mut leg in partial.legs {
        let pipeline = Pipeline {
            cut: leg.cut.map(|key| Values::of(&key.0)),
            exemplar_hashes: leg.chosen.hashes.into_iter().collect(),
            exemplar_hashes_max: to_u32(leg.chosen.most),
        };
        out.message(Kind::Pipeline, &pipeline);
        for (key, timeline) in leg.groups {
            out.message(Kind::Series, &Values::of(&key.0));
            for (interval, bucket) in timeline.iter() {
                out.message(Kind::Point, &Point::of(interval, bucket));
            }
        }
        leg.comparison.unpack();
        for (field, counts) in leg.comparison.attributes {
            let attribute = ComparedAttribute {
                field: field.to_string(),
                has_too_many_values: counts.too_many,
                totals: counts.totals.into(),
            };
            out.message(Kind::ComparedAttribute, &attribute);
            for (key, sides) in counts.values {
                let value = ComparedValue {
                    value: key.0.first().map(Value::from).unwrap_or_default(),
                    counts: sides.into(),
                };
                out.message(Kind::ComparedValue, &value);
            }
        }
    }
}

impl Point {
    fn of(interval: u32, bucket: &Bucket) -> Self {
        Self {
            interval,
            count: bucket.count,
            measures: bucket.measured.as_deref().map(Measures::of),
            example: bucket.exemplar.as_deref().map(|exemplar| Example {
                hash: exemplar.hash,
                trace_id: exemplar.trace_id.0.to_vec(),
                unix_nanos: exemplar.unix_nanos,
                value: exemplar.value,
            }),
        }
    }
}

impl Measures {
    fn of(measured: &MeasuredValues) -> Self {
        let bytes = |sum: i128| {
            if sum == 0 {
                Vec::new()
            } else {
                sum.to_le_bytes().to_vec()
            }
        };
        let mut before = 0;
        let codes = measured.sketch.iter().flat_map(Sketch::codes);
        let (code_differences, code_counts) = codes
            .map(|(code, count)| (code - std::mem::replace(&mut before, code), count))
            .unzip();
        let powers = measured.powers.iter().map(|(power, count)| Power {
            is_duration: power.is_duration,
            exponent: power.exponent,
            count: *count,
        });
        Self {
            min: measured.min,
            max: measured.max,
            sum_of_integers: bytes(measured.sum_ints),
            sum_of_nanos: bytes(measured.sum_nanos),
            sum_of_floats: measured.sum_floats,
            code_differences,
            code_counts,
            powers: powers.collect(),
            distinct: measured.distinct.as_deref().map(Distinct::of),
        }
    }
}

/// Collects the records, and checks that no sum of several replies can overflow.
#[derive(Debug, Default)]
pub(super) struct Reader {
    pub(super) intervals: Option<Intervals>,
    pipelines: Vec<PipelineRecords>,
    counts: BoundedSum,
    counts_of_histograms: BoundedSum,
    sums: u128,
    /// The counts of the last compared attribute.
    compared: BoundedSum,
}

#[derive(Debug, Default)]
struct PipelineRecords {
    partial: LegPartial,
    series: Vec<(GroupKey, Vec<(u32, Bucket)>)>,
    attributes: Vec<(Field, AttributeCounts)>,
}

impl Reader {
    pub(super) fn add_pipeline(&mut self, pipeline: Pipeline) -> Result<(), Flaw> {
        let partial = LegPartial {
            cut: pipeline.cut.map(Values::read).transpose()?.map(GroupKey),
            chosen: ExemplarTraces {
                hashes: pipeline.exemplar_hashes.into_iter().collect(),
                most: pipeline.exemplar_hashes_max as usize,
            },
            ..LegPartial::default()
        };
        // Pipelines are never added to each other, and each may count all spans.
        self.counts = BoundedSum::default();
        self.counts_of_histograms = BoundedSum::default();
        self.pipelines.push(PipelineRecords {
            partial,
            ..PipelineRecords::default()
        });
        Ok(())
    }

    fn pipeline(&mut self) -> Result<&mut PipelineRecords, Flaw> {
        self.pipelines.last_mut().ok_or(Flaw::Invalid("series"))
    }

    fn check_interval(&self, interval: u32) -> Result<(), Flaw> {
        require(
            self.intervals.is_some_and(|intervals| interval < intervals.count()),
            "interval",
        )
    }

    pub(super) fn add_series(&mut self, labels: Values) -> Result<(), Flaw> {
        let key = GroupKey(labels.read()?);
        self.pipeline()?.series.push((key, Vec::new()));
        Ok(())
    }

    pub(super) fn add_point(&mut self, point: Point) -> Result<(), Flaw> {
        self.check_interval(point.interval)?;
        self.counts.add(point.count)?;
        let measured = point.measures.map(|measures| self.measured(measures)).transpose()?;
        let bucket = Bucket {
            count: point.count,
            measured: measured.map(Box::new),
            exemplar: point.example.map(Example::read).transpose()?.map(Box::new),
        };
        let (_, points) = self.pipeline()?.series.last_mut().ok_or(Flaw::Invalid("point"))?;
        points.push((point.interval, bucket));
        Ok(())
    }

    fn measured(&mut self, measures: Measures) -> Result<MeasuredValues, Flaw> {
        let mut code = 0_i32;
        let mut codes = Vec::new();
        let mut zeros = 0;
        require(measures.code_differences.len() == measures.code_counts.len(), "sketch")?;
        for (at, (difference, count)) in measures
            .code_differences
            .into_iter()
            .zip(measures.code_counts)
            .enumerate()
        {
            code = code.saturating_add(difference);
            require(
                (at == 0 || difference > 0) && code.unsigned_abs() < 1 << 24 && count > 0,
                "sketch",
            )?;
            self.counts_of_histograms.add(count)?;
            match code {
                0 => zeros = count,
                _ => codes.push((code, count)),
            }
        }
        let mut powers = BTreeMap::new();
        for power in measures.powers {
            self.counts_of_histograms.add(power.count)?;
            let bucket = Log2Bucket {
                is_duration: power.is_duration,
                exponent: power.exponent,
            };
            powers.insert(bucket, power.count);
        }
        Ok(MeasuredValues {
            min: measures.min,
            max: measures.max,
            sum_ints: self.sum(&measures.sum_of_integers)?,
            sum_nanos: self.sum(&measures.sum_of_nanos)?,
            sum_floats: measures.sum_of_floats,
            sketch: (zeros > 0 || !codes.is_empty()).then(|| Sketch::of_codes(zeros, codes)),
            powers,
            distinct: measures.distinct.map(Distinct::read).transpose()?.map(Box::new),
        })
    }

    fn sum(&mut self, bytes: &[u8]) -> Result<i128, Flaw> {
        let sum = match bytes {
            [] => 0,
            _ => i128::from_le_bytes(bytes.try_into().map_err(|_| Flaw::Invalid("sum"))?),
        };
        self.sums = self.sums.saturating_add(sum.unsigned_abs());
        require(self.sums <= SUM_MAX, "sum").map(|()| sum)
    }

    pub(super) fn add_attribute(&mut self, attribute: ComparedAttribute) -> Result<(), Flaw> {
        let field = query::parse_field(&attribute.field).map_err(|_| Flaw::Invalid("attribute"))?;
        self.compared = BoundedSum::default();
        let counts = AttributeCounts {
            totals: self.sides(attribute.totals)?,
            too_many: attribute.has_too_many_values,
            ..AttributeCounts::default()
        };
        self.pipeline()?.attributes.push((field, counts));
        Ok(())
    }

    pub(super) fn add_value(&mut self, value: ComparedValue) -> Result<(), Flaw> {
        let sides = self.sides(value.counts)?;
        let (_, counts) = self.pipeline()?.attributes.last_mut().ok_or(Flaw::Invalid("value"))?;
        counts.values.insert(GroupKey(vec![value.value.read()?]), sides);
        Ok(())
    }

    fn sides(&mut self, sides: Sides) -> Result<[Counts; 2], Flaw> {
        for (interval, count) in sides.baseline.iter().chain(&sides.selection) {
            self.check_interval(*interval)?;
            self.compared.add(*count)?;
        }
        Ok([sides.baseline, sides.selection])
    }

    pub(super) fn finish(self) -> MetricsPartial {
        let legs = self.pipelines.into_iter().map(|mut records| {
            let series = records.series.into_iter();
            records.partial.groups = series
                .map(|(key, points)| (key, points.into_iter().collect()))
                .collect();
            records.partial.comparison.attributes = records.attributes.into_iter().collect();
            records.partial
        });
        MetricsPartial { legs: legs.collect() }
    }
}

impl Example {
    fn read(self) -> Result<Exemplar, Flaw> {
        Ok(Exemplar {
            hash: self.hash,
            trace_id: trace_id(&self.trace_id).ok_or(Flaw::Invalid("trace id"))?,
            span_id: SpanId::default(),
            unix_nanos: self.unix_nanos,
            value: self.value,
        })
    }
}
