//! Encodes remote write requests series by series. The labels of a metric are encoded once and copied to each of its
//! series.
//!
//! Labels of a series must be sorted, and a histogram has an `le` label that sorts among the others, so the encoded
//! labels are kept in three parts, with the name and `le` written between them.

use std::collections::HashMap;

use model::proto::{write_bytes, write_bytes_head};
use prost::Message as _;

use super::{Exemplar, Histogram, Label, Sample, v2};

/// The version of the remote write protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    V1,
    V2,
}

/// The metric type of a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Metric {
    Counter = 1,
    Gauge = 2,
    Histogram = 3,
}

/// A series' value at one moment.
#[derive(Debug, Clone, PartialEq)]
pub enum Point {
    Sample(Sample),
    Native(Histogram),
}

/// A request under construction.
#[derive(Debug)]
pub struct RequestWriter {
    version: Version,
    series: Vec<u8>,
    symbols: Symbols,
    /// Labels before `__name__`, between it and `le`, and after `le`: encoded (1.0), or indexes into the symbol table (2.0).
    encoded: [Vec<u8>; 3],
    refs: [Vec<u32>; 3],
    labels: Vec<u8>,
    points: Vec<u8>,
    samples: usize,
}

const NAME: &str = "__name__";
const LE: &str = "le";

impl RequestWriter {
    pub fn new(version: Version) -> Self {
        Self {
            version,
            series: Vec::new(),
            symbols: Symbols::default(),
            encoded: Default::default(),
            refs: Default::default(),
            labels: Vec::new(),
            points: Vec::new(),
            samples: 0,
        }
    }

    /// Samples written so far.
    pub fn samples(&self) -> usize {
        self.samples
    }

    /// Sets the labels of the series that follow: sorted, unique, without `__name__` and `le`.
    pub fn labels<'a>(&mut self, labels: impl IntoIterator<Item = (&'a str, &'a str)>) {
        self.encoded.iter_mut().for_each(Vec::clear);
        self.refs.iter_mut().for_each(Vec::clear);
        for (name, value) in labels {
            let part = usize::from(name > NAME) + usize::from(name > LE);
            match self.version {
                Version::V1 => label(&mut self.encoded[part], name, value),
                Version::V2 => self.refs[part].extend([self.symbols.intern(name), self.symbols.intern(value)]),
            }
        }
    }

    /// Adds a series with the labels set before.
    pub fn series(&mut self, metric: Metric, name: &str, le: Option<&str>, point: &Point, exemplar: Option<Exemplar>) {
        self.labels.clear();
        self.points.clear();
        self.samples += 1;
        match self.version {
            Version::V1 => self.series_v1(name, le, point, exemplar),
            Version::V2 => self.series_v2(metric, name, le, point, exemplar),
        }
        let number = match self.version {
            Version::V1 => 1,
            Version::V2 => 5,
        };
        write_bytes_head(&mut self.series, number, self.labels.len() + self.points.len());
        self.series.extend_from_slice(&self.labels);
        self.series.extend_from_slice(&self.points);
    }

    fn series_v1(&mut self, name: &str, le: Option<&str>, point: &Point, exemplar: Option<Exemplar>) {
        self.labels.extend_from_slice(&self.encoded[0]);
        label(&mut self.labels, NAME, name);
        self.labels.extend_from_slice(&self.encoded[1]);
        if let Some(le) = le {
            label(&mut self.labels, LE, le);
        }
        self.labels.extend_from_slice(&self.encoded[2]);
        if let Point::Sample(sample) = point {
            let sample = Sample {
                start_timestamp: 0,
                ..*sample
            };
            message(&mut self.points, 2, &sample);
        }
        if let Some(exemplar) = exemplar {
            message(&mut self.points, 3, &exemplar);
        }
        if let Point::Native(histogram) = point {
            let histogram = Histogram {
                start_timestamp: 0,
                ..histogram.clone()
            };
            message(&mut self.points, 4, &histogram);
        }
    }

    fn series_v2(&mut self, metric: Metric, name: &str, le: Option<&str>, point: &Point, exemplar: Option<Exemplar>) {
        let mut refs = self.refs[0].clone();
        refs.extend([self.symbols.intern(NAME), self.symbols.intern(name)]);
        refs.extend_from_slice(&self.refs[1]);
        if let Some(le) = le {
            refs.extend([self.symbols.intern(LE), self.symbols.intern(le)]);
        }
        refs.extend_from_slice(&self.refs[2]);
        let exemplars = exemplar.into_iter().map(|exemplar| v2::Exemplar {
            labels_refs: exemplar
                .labels
                .iter()
                .flat_map(|Label { name, value }| [self.symbols.intern(name), self.symbols.intern(value)])
                .collect(),
            value: exemplar.value,
            timestamp: exemplar.timestamp,
        });
        let mut series = v2::TimeSeries {
            labels_refs: refs,
            exemplars: exemplars.collect(),
            metadata: Some(v2::Metadata { r#type: metric as i32 }),
            ..v2::TimeSeries::default()
        };
        match point {
            Point::Sample(sample) => series.samples.push(*sample),
            Point::Native(histogram) => series.histograms.push(histogram.clone()),
        }
        self.points.extend(series.encode_to_vec());
    }

    /// The request, not compressed; the writer is reset.
    pub fn finish(&mut self) -> Vec<u8> {
        self.samples = 0;
        let mut request = Vec::new();
        if self.version == Version::V2 {
            for symbol in self.symbols.take() {
                write_bytes(&mut request, 4, symbol.as_bytes());
            }
        }
        request.append(&mut self.series);
        request
    }
}

/// The symbol table of a 2.0 request.
#[derive(Debug, Default)]
struct Symbols {
    refs: HashMap<Box<str>, u32>,
}

impl Symbols {
    fn intern(&mut self, symbol: &str) -> u32 {
        if symbol.is_empty() {
            return 0;
        }
        if let Some(index) = self.refs.get(symbol) {
            return *index;
        }
        let index = u32::try_from(self.refs.len() + 1).unwrap_or(u32::MAX);
        self.refs.insert(symbol.into(), index);
        index
    }

    fn take(&mut self) -> Vec<Box<str>> {
        let mut symbols: Vec<_> = std::mem::take(&mut self.refs).into_iter().collect();
        symbols.sort_unstable_by_key(|(_, index)| *index);
        let first = std::iter::once("".into());
        first.chain(symbols.into_iter().map(|(symbol, _)| symbol)).collect()
    }
}

fn label(into: &mut Vec<u8>, name: &str, value: &str) {
    let length = |text: &str| 1 + prost::length_delimiter_len(text.len()) + text.len();
    write_bytes_head(into, 1, length(name) + length(value));
    write_bytes(into, 1, name.as_bytes());
    write_bytes(into, 2, value.as_bytes());
}

fn message(into: &mut Vec<u8>, number: u32, message: &impl prost::Message) {
    write_bytes_head(into, number, message.encoded_len());
    message.encode(into).expect("encoding into a Vec cannot fail");
}
