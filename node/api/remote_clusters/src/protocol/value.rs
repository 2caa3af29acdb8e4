//! TraceQL values on the route between clusters.

use query::value::{SpanKind, Static, Status};

use super::Flaw;

/// Without any field, it is nil.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Value {
    #[prost(oneof = "Content", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    content: Option<Content>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Content {
    #[prost(sint64, tag = "1")]
    Int(i64),
    #[prost(double, tag = "2")]
    Float(f64),
    #[prost(string, tag = "3")]
    Text(String),
    #[prost(bool, tag = "4")]
    Bool(bool),
    #[prost(sint64, tag = "5")]
    DurationNanos(i64),
    /// OTLP's `StatusCode`.
    #[prost(uint32, tag = "6")]
    Status(u32),
    /// OTLP's `SpanKind`.
    #[prost(uint32, tag = "7")]
    Kind(u32),
    /// No member is a list.
    #[prost(message, tag = "8")]
    List(Values),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Values {
    #[prost(message, repeated, tag = "1")]
    values: Vec<Value>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Attribute {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, required, tag = "2")]
    value: Value,
}

impl From<&Static> for Value {
    fn from(value: &Static) -> Self {
        let content = match value {
            Static::Nil => None,
            Static::Int(number) => Some(Content::Int(*number)),
            Static::Float(number) => Some(Content::Float(*number)),
            Static::Str(text) => Some(Content::Text(text.to_string())),
            Static::Bool(flag) => Some(Content::Bool(*flag)),
            Static::Duration(nanos) => Some(Content::DurationNanos(*nanos)),
            Static::Status(status) => Some(Content::Status(*status as u32)),
            Static::Kind(kind) => Some(Content::Kind(*kind as u32)),
            Static::List(items) => Some(Content::List(Values::of(items))),
        };
        Self { content }
    }
}

impl Value {
    pub(super) fn read(self) -> Result<Static, Flaw> {
        Ok(match self.content {
            None => Static::Nil,
            Some(Content::Int(number)) => Static::Int(number),
            Some(Content::Float(number)) => Static::Float(number),
            Some(Content::Text(text)) => Static::Str(text.into()),
            Some(Content::Bool(flag)) => Static::Bool(flag),
            Some(Content::DurationNanos(nanos)) => Static::Duration(nanos),
            Some(Content::Status(code)) => Static::Status(Status::from_code(code.into())),
            Some(Content::Kind(code)) => Static::Kind(SpanKind::from_code(code.into())),
            Some(Content::List(list)) => {
                let is_list = |item: &Value| matches!(item.content, Some(Content::List(_)));
                super::require(!list.values.iter().any(is_list), "list")?;
                Static::List(list.read()?.into())
            }
        })
    }
}

impl Values {
    pub(super) fn of(values: &[Static]) -> Self {
        Self {
            values: values.iter().map(Value::from).collect(),
        }
    }

    pub(super) fn read(self) -> Result<Vec<Static>, Flaw> {
        self.values.into_iter().map(Value::read).collect()
    }
}

pub(super) fn attributes(named: &[(String, Static)]) -> Vec<Attribute> {
    Vec::from_iter(named.iter().map(|(name, value)| Attribute {
        name: name.clone(),
        value: value.into(),
    }))
}

pub(super) fn read_attributes(attributes: Vec<Attribute>) -> Result<Vec<(String, Static)>, Flaw> {
    let named = attributes.into_iter().map(|one| Ok((one.name, one.value.read()?)));
    named.collect()
}
