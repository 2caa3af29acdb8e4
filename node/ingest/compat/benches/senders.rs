//! Writes the same spans in every encoding, for the benchmark and the tests. Shares no code with the decoders.

use compat::{Converter, jaeger, zipkin};
use model::proto::{write_bytes, write_fixed64, write_sized, write_varint, write_varint_field};
use serde_json::{Value, json};

/// A client span of the service `shop`. Times are in microseconds.
#[derive(Debug, Clone)]
pub(crate) struct Sample {
    pub(crate) trace_id: u128,
    pub(crate) id: u64,
    pub(crate) parent_id: u64,
    pub(crate) name: String,
    pub(crate) start: u64,
    pub(crate) duration: u64,
    /// Sorted by key.
    pub(crate) tags: Vec<(String, String)>,
}

pub(crate) type Sender = fn(&[Sample]) -> Vec<u8>;

pub(crate) const ENCODINGS: [(&str, Sender, Converter); 7] = [
    ("Zipkin v2 JSON", zipkin_json, zipkin::from_json),
    ("Zipkin v2 protobuf", zipkin_protobuf, zipkin::from_protobuf),
    ("Zipkin v1 JSON", zipkin_json_v1, zipkin::from_json_v1),
    ("Zipkin v1 Thrift", zipkin_thrift, zipkin::from_thrift_v1),
    ("Jaeger protobuf", jaeger_protobuf, jaeger::from_protobuf),
    (
        "Jaeger binary Thrift",
        |spans| jaeger_batch(spans).binary(),
        jaeger::from_thrift,
    ),
    (
        "Jaeger compact Thrift",
        |spans| jaeger_batch(spans).datagram(),
        jaeger::from_datagram,
    ),
];

fn json_list(spans: &[Sample], rest: impl Fn(&Sample) -> Value) -> Vec<u8> {
    let spans = spans.iter().map(|span| {
        let mut json = rest(span);
        json["traceId"] = format!("{:032x}", span.trace_id).into();
        json["id"] = format!("{:016x}", span.id).into();
        json["parentId"] = format!("{:016x}", span.parent_id).into();
        json["name"] = span.name.clone().into();
        json
    });
    Value::from_iter(spans).to_string().into()
}

fn zipkin_json(spans: &[Sample]) -> Vec<u8> {
    json_list(spans, |span| {
        let (tags, local) = (Value::from_iter(span.tags.clone()), json!({"serviceName": "shop"}));
        json!({"kind": "CLIENT", "timestamp": span.start, "duration": span.duration, "localEndpoint": local, "tags": tags})
    })
}

fn core_annotations(span: &Sample) -> [(u64, &str); 2] {
    [(span.start, "cs"), (span.start + span.duration, "cr")]
}

fn zipkin_json_v1(spans: &[Sample]) -> Vec<u8> {
    let shop = json!({"serviceName": "shop"});
    json_list(spans, |span| {
        let core =
            core_annotations(span).map(|(time, value)| json!({"timestamp": time, "value": value, "endpoint": shop}));
        let tags = span
            .tags
            .iter()
            .map(|(key, value)| json!({"key": key, "value": value, "endpoint": shop}));
        json!({"annotations": core, "binaryAnnotations": Value::from_iter(tags)})
    })
}

/// A protobuf message of length-delimited fields.
pub(crate) fn message(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    for (number, bytes) in fields {
        write_bytes(&mut out, *number, bytes);
    }
    out
}

pub(crate) fn zipkin_protobuf(spans: &[Sample]) -> Vec<u8> {
    let mut list = Vec::new();
    for span in spans {
        let (trace, parent, id) = (
            span.trace_id.to_be_bytes(),
            span.parent_id.to_be_bytes(),
            span.id.to_be_bytes(),
        );
        let mut out = message(&[(1, &trace), (2, &parent), (3, &id), (5, span.name.as_bytes())]);
        write_varint_field(&mut out, 4, 1);
        write_fixed64(&mut out, 6, span.start);
        write_varint_field(&mut out, 7, span.duration);
        write_bytes(&mut out, 8, &message(&[(1, b"shop")]));
        for (key, value) in &span.tags {
            write_bytes(&mut out, 11, &message(&[(1, key.as_bytes()), (2, value.as_bytes())]));
        }
        write_bytes(&mut list, 1, &out);
    }
    list
}

fn jaeger_tags(span: &Sample) -> impl Iterator<Item = (&str, &str)> {
    span.tags
        .iter()
        .map(|(key, value)| (&**key, &**value))
        .chain([("span.kind", "client")])
}

fn jaeger_protobuf(spans: &[Sample]) -> Vec<u8> {
    let mut batch = Vec::new();
    for span in spans {
        let trace = span.trace_id.to_be_bytes();
        let parent = message(&[(1, &trace), (2, &span.parent_id.to_be_bytes())]);
        let mut out = message(&[
            (1, &trace),
            (2, &span.id.to_be_bytes()),
            (3, span.name.as_bytes()),
            (4, &parent),
        ]);
        for (number, micros) in [(6, span.start), (7, span.duration)] {
            let mut time = Vec::new();
            write_varint_field(&mut time, 1, micros / 1_000_000);
            write_varint_field(&mut time, 2, micros % 1_000_000 * 1000);
            write_bytes(&mut out, number, &time);
        }
        for (key, value) in jaeger_tags(span) {
            write_bytes(&mut out, 8, &message(&[(1, key.as_bytes()), (3, value.as_bytes())]));
        }
        write_bytes(&mut batch, 1, &out);
    }
    write_bytes(&mut batch, 2, &message(&[(1, b"shop")]));
    message(&[(1, &batch)])
}

#[derive(Debug, Clone)]
pub(crate) enum Thrift<'a> {
    I32(i32),
    I64(u64),
    Text(&'a str),
    /// A list of structs.
    List(Vec<Self>),
    Struct(Vec<(u8, Self)>),
}

use Thrift::{I32, I64, List, Struct, Text};

impl Thrift<'_> {
    /// The type's code in the binary and in the compact protocol.
    fn codes(&self) -> (u8, u8) {
        match self {
            I32(_) => (8, 5),
            I64(_) => (10, 6),
            Text(_) => (11, 8),
            List(_) => (15, 9),
            Struct(_) => (12, 12),
        }
    }

    pub(crate) fn binary(&self) -> Vec<u8> {
        let length = |length: usize| I32(length as i32).binary();
        match self {
            I32(int) => int.to_be_bytes().into(),
            I64(int) => int.to_be_bytes().into(),
            Text(text) => [&length(text.len())[..], text.as_bytes()].concat(),
            List(items) => [
                vec![12],
                length(items.len()),
                Vec::from_iter(items.iter().map(Self::binary)).concat(),
            ]
            .concat(),
            Struct(fields) => {
                let fields = fields
                    .iter()
                    .flat_map(|(id, value)| [vec![value.codes().0, 0, *id], value.binary()]);
                Vec::from_iter(fields.chain([vec![0]])).concat()
            }
        }
    }

    /// A compact `emitBatch` message with this batch.
    pub(crate) fn datagram(self) -> Vec<u8> {
        let mut out = b"\x82\x81\x01\x09emitBatch".to_vec();
        Struct(vec![(1, self)]).compact(&mut out);
        out
    }

    fn compact(&self, out: &mut Vec<u8>) {
        match self {
            I32(int) => I64(i64::from(*int).cast_unsigned()).compact(out),
            I64(int) => write_varint(out, (int << 1) ^ (int.cast_signed() >> 63).cast_unsigned()),
            Text(text) => write_sized(out, text.as_bytes()),
            List(items) => {
                out.push((items.len().min(15) as u8) << 4 | 12);
                if items.len() >= 15 {
                    write_varint(out, items.len() as u64);
                }
                items.iter().for_each(|item| item.compact(out));
            }
            Struct(fields) => {
                let mut previous = 0;
                for (id, value) in fields {
                    let delta = id.checked_sub(previous).filter(|delta| *delta < 16).unwrap_or(0);
                    out.push(delta << 4 | value.codes().1);
                    if delta == 0 {
                        I32((*id).into()).compact(out);
                    }
                    value.compact(out);
                    previous = *id;
                }
                out.push(0);
            }
        }
    }
}

pub(crate) fn zipkin_thrift(spans: &[Sample]) -> Vec<u8> {
    let shop = || Struct(vec![(3, Text("shop"))]);
    let spans = spans.iter().map(|span| {
        let core =
            core_annotations(span).map(|(time, value)| Struct(vec![(1, I64(time)), (2, Text(value)), (3, shop())]));
        let tags = span
            .tags
            .iter()
            .map(|(key, value)| Struct(vec![(1, Text(key)), (2, Text(value)), (3, I32(6)), (4, shop())]));
        Struct(vec![
            (1, I64(span.trace_id as u64)),
            (3, Text(&span.name)),
            (4, I64(span.id)),
            (5, I64(span.parent_id)),
            (6, List(core.into())),
            (8, List(tags.collect())),
            (12, I64((span.trace_id >> 64) as u64)),
        ])
    });
    List(spans.collect()).binary()
}

fn jaeger_batch(spans: &[Sample]) -> Thrift<'_> {
    let spans = spans.iter().map(|span| {
        let tags = jaeger_tags(span).map(|(key, value)| Struct(vec![(1, Text(key)), (2, I32(0)), (3, Text(value))]));
        Struct(vec![
            (1, I64(span.trace_id as u64)),
            (2, I64((span.trace_id >> 64) as u64)),
            (3, I64(span.id)),
            (4, I64(span.parent_id)),
            (5, Text(&span.name)),
            (8, I64(span.start)),
            (9, I64(span.duration)),
            (10, List(tags.collect())),
        ])
    });
    Struct(vec![(1, Struct(vec![(1, Text("shop"))])), (2, List(spans.collect()))])
}

/// HTTP calls with eight tags each, in traces of sixteen.
pub(crate) fn samples(count: u64) -> Vec<Sample> {
    let spread = |number: u64| (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let sample = |at: u64| {
        let tags = [
            ("component", "net/http"),
            ("http.method", "GET"),
            ("http.route", "/api/products/{id}"),
            ("http.status_code", "200"),
            (
                "http.url",
                &format!("http://catalog:8080/api/products/{}", spread(at) % 100_000),
            ),
            ("peer.hostname", "catalog"),
            ("request.id", &format!("{:016x}", spread(at + count))),
            ("user_agent", "Go-http-client/1.1"),
        ];
        Sample {
            trace_id: u128::from(spread(at / 16)).pow(2),
            id: spread(at + 1),
            parent_id: spread(at),
            name: "GET /api/products/{id}".to_owned(),
            start: 1_700_000_000_000_000 + at * 100,
            duration: 1 + spread(at) % 50_000,
            tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        }
    };
    (0..count).map(sample).collect()
}
