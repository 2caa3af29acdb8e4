//! Maps the columns of Tempo's formats to OTLP. The numbers in the tables are OTLP's protobuf field numbers.
//!
//! The columns of all three formats are named here; a column that a file lacks contributes nothing. Columns that Tempo derives
//! for searching are not read. Texts and ids are left for the node to validate.

use anyhow::{Context as _, Result, ensure};
use model::proto::{Fields, write_bytes, write_bytes_head, write_fixed64, write_varint_field};
use model::{TraceId, ValueRef};
use wire::json::{self, Dialect};
use wire::tempopb::table;

use super::columns::{Column, Group, Offsets, RowGroupReader};
use super::meta::BlockMeta;
use crate::import::TRACE_BYTES_MAX;

/// The columns of one OTLP message.
struct Layout {
    /// Columns that are copied to a field as they are.
    fields: &'static [(&'static str, u32)],
    attributes_field: u32,
    /// Attributes with a column of a fixed name, before vParquet5.
    fixed_attributes: &'static [(&'static str, &'static str)],
    /// The scope of dedicated columns in `meta.json`.
    scope: &'static str,
}

const RESOURCE: Layout = Layout {
    fields: &[("DroppedAttributesCount", 2)],
    attributes_field: 1,
    fixed_attributes: &[
        ("Cluster", "cluster"),
        ("Namespace", "namespace"),
        ("Pod", "pod"),
        ("Container", "container"),
        ("K8sClusterName", "k8s.cluster.name"),
        ("K8sNamespaceName", "k8s.namespace.name"),
        ("K8sPodName", "k8s.pod.name"),
        ("K8sContainerName", "k8s.container.name"),
    ],
    scope: "resource",
};
const SCOPE: Layout = Layout {
    fields: &[("Version", 2), ("DroppedAttributesCount", 4)],
    attributes_field: 3,
    fixed_attributes: &[],
    scope: "instrumentation",
};
const SPAN: Layout = Layout {
    fields: &[
        ("TraceState", 3),
        ("ParentSpanID", 4),
        ("Name", 5),
        ("Kind", 6),
        ("DroppedAttributesCount", 10),
        ("DroppedEventsCount", 12),
        ("DroppedLinksCount", 14),
    ],
    attributes_field: 9,
    fixed_attributes: &[
        ("HttpMethod", "http.method"),
        ("HttpUrl", "http.url"),
        ("HttpStatusCode", "http.status_code"),
    ],
    scope: "span",
};
const EVENT: Layout = Layout {
    fields: &[("DroppedAttributesCount", 4)],
    attributes_field: 3,
    fixed_attributes: &[],
    scope: "event",
};
const LINK: Layout = Layout {
    fields: &[("SpanID", 2), ("TraceState", 3), ("DroppedAttributesCount", 5)],
    attributes_field: 4,
    fixed_attributes: &[],
    scope: "link",
};

/// Consecutive rows of a row group, decoded.
pub(super) struct Batch {
    trace_id: Column,
    resources: List,
    scopes: List,
    spans: List,
    start: Column,
    duration: Column,
    status_message: Column,
    status_code: Column,
    events: List,
    /// vParquet3 has absolute event times, later formats an offset from the span's start.
    event_time: Column,
    event_offset: Column,
    links: List,
    /// vParquet3 has all links of a span in one protobuf message.
    encoded_links: Column,
}

/// The messages of one kind in a batch.
struct List {
    of_parent: Offsets,
    /// The column from which the list's structure was read.
    key: Column,
    fields: Vec<(Column, u32)>,
    attributes_field: u32,
    attributes: Attributes,
    /// Attributes with a column of their own, by key.
    dedicated: Vec<(String, Column)>,
}

/// The generic list `Attrs`.
struct Attributes {
    of_parent: Offsets,
    key: Column,
    is_array: Column,
    typed: Vec<Column>,
    /// Values of other types, as the JSON of an `AnyValue`.
    json: Vec<Column>,
}

impl Batch {
    pub(super) fn read(reader: &mut RowGroupReader, rows: usize, meta: &BlockMeta) -> Result<Self> {
        let trace = Group::root(rows);
        let mut list = |parent: &Group, name, key, layout| List::read(reader, parent, name, key, layout, meta);
        let (resources, resource) = list(&trace, "rs", "Resource.ServiceName", &RESOURCE)?;
        let (scopes, scope) = list(&resource, "ss", "Scope.Name", &SCOPE)?;
        let (spans, span) = list(&scope, "Spans", "SpanID", &SPAN)?;
        let (events, event) = list(&span, "Events", "Name", &EVENT)?;
        let (links, _) = list(&span, "Links", "TraceID", &LINK)?;
        ensure!(
            [&resources, &scopes, &spans].iter().all(|list| list.key.exists()),
            "the file does not have Tempo's columns"
        );
        Ok(Self {
            trace_id: reader.column(&trace, "TraceID")?,
            resources,
            scopes,
            spans,
            start: reader.column(&span, "StartTimeUnixNano")?,
            duration: reader.column(&span, "DurationNano")?,
            status_message: reader.column(&span, "StatusMessage")?,
            status_code: reader.column(&span, "StatusCode")?,
            events,
            event_time: reader.column(&event, "TimeUnixNano")?,
            event_offset: reader.column(&event, "TimeSinceStartNano")?,
            links,
            encoded_links: reader.column(&span, "Links")?,
        })
    }

    /// One row as `TracesData`.
    pub(super) fn trace(&self, row: usize) -> Result<Vec<u8>> {
        let id = TraceId(
            self.trace_id
                .bytes(row)
                .try_into()
                .context("a trace id is not 16 bytes")?,
        );
        let mut out = Vec::new();
        for resource in self.resources.of_parent.of(row) {
            nested(&mut out, 1, |out| self.write_resource_spans(out, id, resource))
                .with_context(|| format!("trace {id}"))?;
        }
        Ok(out)
    }

    fn write_resource_spans(&self, out: &mut Vec<u8>, id: TraceId, resource: usize) -> Result<()> {
        nested(out, 1, |out| {
            let service = &self.resources.key;
            if !service.bytes(resource).is_empty() {
                write_attribute(out, 1, b"service.name", |out| {
                    write_value(out, service, resource, false)
                })?;
            }
            self.resources.write(out, resource)
        })?;
        self.scopes.of_parent.of(resource).try_for_each(|scope| {
            nested(out, 2, |out| {
                nested(out, 1, |out| {
                    write_field(out, 1, &self.scopes.key, scope);
                    self.scopes.write(out, scope)
                })?;
                self.spans
                    .of_parent
                    .of(scope)
                    .try_for_each(|span| nested(out, 2, |out| self.write_span(out, id, span)))
            })
        })
    }

    fn write_span(&self, out: &mut Vec<u8>, id: TraceId, span: usize) -> Result<()> {
        let start = self.start.number(span);
        write_bytes(out, 1, &id.0);
        write_field(out, 2, &self.spans.key, span);
        write_fixed64(out, 7, start);
        // Tempo stores differences of unsigned times, which wrap for a time before the start.
        write_fixed64(out, 8, start.wrapping_add(self.duration.number(span)));
        self.spans.write(out, span)?;
        for event in self.events.of_parent.of(span) {
            let time = match self.event_time.exists() {
                true => self.event_time.number(event),
                false => start.wrapping_add(self.event_offset.number(event)),
            };
            nested(out, 11, |out| {
                write_fixed64(out, 1, time);
                write_field(out, 2, &self.events.key, event);
                self.events.write(out, event)
            })?;
        }
        for link in self.links.of_parent.of(span) {
            nested(out, 13, |out| {
                write_field(out, 1, &self.links.key, link);
                self.links.write(out, link)
            })?;
        }
        let mut links = Fields::new(self.encoded_links.bytes(span));
        while let Some(link) = links.next_field()? {
            write_bytes(out, 13, link.bytes()?);
        }
        nested(out, 15, |out| {
            write_field(out, 2, &self.status_message, span);
            write_field(out, 3, &self.status_code, span);
            Ok(())
        })
    }
}

impl List {
    /// The columns of `layout` are siblings of `key`. Also returns the list's group, the parent of deeper lists.
    fn read(
        reader: &mut RowGroupReader,
        parent: &Group,
        name: &str,
        key: &str,
        layout: &Layout,
        meta: &BlockMeta,
    ) -> Result<(Self, Group)> {
        let (of_parent, group, key_column) = reader.list(parent, name, key)?;
        let message = key
            .split_once('.')
            .map_or_else(|| group.clone(), |(member, _)| group.member(member));
        let mut list = Self {
            of_parent,
            key: key_column,
            fields: Vec::new(),
            attributes_field: layout.attributes_field,
            attributes: Attributes::read(reader, &message)?,
            dedicated: Vec::new(),
        };
        for (name, number) in layout.fields {
            list.fields.push((reader.column(&message, name)?, *number));
        }
        let fixed = layout
            .fixed_attributes
            .iter()
            .map(|(name, key)| ((*name).to_owned(), *key));
        for (name, key) in meta.dedicated_columns(layout.scope).into_iter().chain(fixed) {
            list.dedicated.push((key.to_owned(), reader.column(&message, &name)?));
        }
        Ok((list, group))
    }

    fn write(&self, out: &mut Vec<u8>, element: usize) -> Result<()> {
        for (column, number) in &self.fields {
            write_field(out, *number, column, element);
        }
        let attributes = &self.attributes;
        for index in attributes.of_parent.of(element) {
            write_attribute(out, self.attributes_field, attributes.key.bytes(index), |out| {
                attributes.write_value(out, index)
            })?;
        }
        for (key, column) in self.dedicated.iter().filter(|(_, column)| column.count(element) > 0) {
            write_attribute(out, self.attributes_field, key.as_bytes(), |out| {
                write_value(out, column, element, column.count(element) > 1)
            })?;
        }
        Ok(())
    }
}

impl Attributes {
    fn read(reader: &mut RowGroupReader, parent: &Group) -> Result<Self> {
        let (of_parent, group, key) = reader.list(parent, "Attrs", "Key")?;
        let is_array = reader.column(&group, "IsArray")?;
        let mut columns = |names: &[&str]| {
            names
                .iter()
                .map(|name| reader.column(&group, name))
                .collect::<Result<Vec<_>>>()
        };
        Ok(Self {
            of_parent,
            key,
            is_array,
            typed: columns(&["Value", "ValueInt", "ValueDouble", "ValueBool"])?,
            json: columns(&["ValueUnsupported", "ValueArray", "ValueKVList"])?,
        })
    }

    fn write_value(&self, out: &mut Vec<u8>, index: usize) -> Result<()> {
        let (strings, integers) = (&self.typed[0], &self.typed[1]);
        if !integers.exists() {
            // Events of vParquet3 have one value column: an `AnyValue` as protobuf, or as JSON in old blocks.
            match strings.bytes(index) {
                text @ [b'{', ..] => write_json_value(out, text)?,
                message => out.extend_from_slice(message),
            }
            return Ok(());
        }
        let is_array = self.is_array.number(index) != 0;
        if let Some(column) = self.typed.iter().find(|column| column.count(index) > 0) {
            return write_value(out, column, index, is_array);
        }
        match self
            .json
            .iter()
            .map(|column| column.bytes(index))
            .find(|text| !text.is_empty())
        {
            Some(text) => write_json_value(out, text),
            None => write_value(out, strings, index, is_array),
        }
    }
}

/// Writes a message in place, so that the length of `out` is that of the whole trace so far.
fn nested(out: &mut Vec<u8>, number: u32, content: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<()> {
    let start = out.len();
    content(out)?;
    let length = out.len() - start;
    write_bytes_head(out, number, length);
    out[start..].rotate_left(length);
    ensure!(
        out.len() <= TRACE_BYTES_MAX,
        "larger than {} MiB",
        TRACE_BYTES_MAX >> 20
    );
    Ok(())
}

/// Omits zero and empty values, as protobuf encoders do.
fn write_field(out: &mut Vec<u8>, number: u32, column: &Column, element: usize) {
    match column.values(element).next() {
        Some(ValueRef::String(bytes)) if !bytes.is_empty() => write_bytes(out, number, bytes),
        Some(ValueRef::Int(value)) if value != 0 => write_varint_field(out, number, value.cast_unsigned()),
        _ => {}
    }
}

fn write_attribute(
    out: &mut Vec<u8>,
    number: u32,
    key: &[u8],
    value: impl FnOnce(&mut Vec<u8>) -> Result<()>,
) -> Result<()> {
    nested(out, number, |out| {
        write_bytes(out, 1, key);
        nested(out, 2, value)
    })
}

/// Writes the content of an `AnyValue`.
fn write_value(out: &mut Vec<u8>, column: &Column, element: usize, is_array: bool) -> Result<()> {
    let scalar = |out: &mut Vec<u8>, value: ValueRef<'_>| {
        value.write_any_value(out);
        Ok(())
    };
    let mut values = column.values(element);
    match is_array {
        true => nested(out, 5, |out| {
            values.try_for_each(|value| nested(out, 1, |out| scalar(out, value)))
        }),
        false => values.next().map_or(Ok(()), |value| scalar(out, value)),
    }
}

fn write_json_value(out: &mut Vec<u8>, text: &[u8]) -> Result<()> {
    out.extend(json::read(&table::ANY_VALUE, text, Dialect::Tempo)?);
    Ok(())
}
