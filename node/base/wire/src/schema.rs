//! The protobuf message descriptors for JSON conversion: the names, numbers and types of their fields.
//!
//! One set of tables drives both directions ([`crate::json`]): JSON into bytes at ingest, bytes into JSON in responses.
//! No struct is ever built in between. The tables are generated from `proto/*.proto` together with the Rust types and
//! checked in; `just codegen` writes them.

#[derive(Debug)]
pub struct Message {
    /// The message's name, for errors.
    pub name: &'static str,
    /// The fields in the order of declaration, which is the order they are written in.
    pub fields: &'static [Field],
}

impl Message {
    /// The memory of `bytes` once they are decoded into generated structs, of which an empty value takes 16 times its two bytes.
    /// Malformed parts count with their length.
    pub fn decoded_bytes(&self, bytes: &[u8]) -> usize {
        bytes.len() + self.struct_bytes(bytes, DECODED_DEPTH_MAX)
    }

    fn struct_bytes(&self, bytes: &[u8], depth: usize) -> usize {
        let members = self.fields.iter().filter(|field| field.shape != Shape::Oneof).count();
        let mut sum = members.max(1) * MEMBER_BYTES;
        let mut entries = model::proto::Fields::new(bytes);
        while let Ok(Some(entry)) = entries.next_field() {
            let field = self.fields.iter().find(|field| field.number == entry.number);
            if let Some(Kind::Message(inner)) = field.map(|field| field.kind).filter(|_| depth > 0) {
                sum += inner.struct_bytes(entry.bytes().unwrap_or_default(), depth - 1);
            }
        }
        sum
    }
}

/// A string or a list, with half as much again for the spare capacity of the list that holds its struct.
const MEMBER_BYTES: usize = 36;
/// The decoder refuses deeper messages.
const DECODED_DEPTH_MAX: usize = 100;

#[derive(Debug)]
pub struct Field {
    /// The protobuf field number.
    pub number: u32,
    /// The field's name in JSON, which needs no escapes.
    pub json: &'static str,
    pub kind: Kind,
    pub shape: Shape,
}

/// How often a field occurs and whether a zero is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// At most once; the last occurrence wins; zero means absent.
    Singular,
    /// At most once, and zero differs from absent (`optional`).
    Optional,
    /// One of several members of which at most one is set. A message has at most one such group.
    Oneof,
    /// A list.
    Repeated,
    /// A map: a list of messages {key = 1, value = 2}.
    Map,
}

/// The type of a field.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Double,
    /// `int32`: a number in JSON.
    Int32,
    /// `int64`: a string in JSON.
    Int64,
    /// `uint32`: a number in JSON.
    Uint32,
    /// `uint64`: a string in JSON.
    Uint64,
    /// `fixed32`: a number in JSON.
    Fixed32,
    /// `fixed64`: a string in JSON.
    Fixed64,
    Bool,
    Text,
    /// `bytes`: base64 in JSON.
    Bytes,
    /// `bytes` that hold an id: hex in OTLP/JSON, base64 in Tempo's responses.
    Id,
    Enum(&'static [(i32, &'static str)]),
    Message(&'static Message),
}
