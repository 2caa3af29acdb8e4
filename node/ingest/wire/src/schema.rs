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
