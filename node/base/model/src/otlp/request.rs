//! A single-pass visitor over the outer messages of an OTLP request.
//!
//! Resource and scope fields may precede or follow the spans: OTLP's encoders write the schema URL last. Searching for
//! it first would read a request twice, so the visitor receives spans in wire order, and their resource and scope once
//! these are complete.

use std::borrow::Cow;

use super::{Fields, Malformed};

/// The malformed message and its error.
pub type Fault<'a> = (&'a [u8], Malformed);

/// The data that all spans of a `ResourceSpans` or `ScopeSpans` share: the resource or the instrumentation scope.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Owner<'a> {
    /// The `Resource` or `InstrumentationScope`; `None` when the sender left it out. Owned if it was sent in several pieces,
    /// which protobuf merges; each piece is a complete message.
    pub message: Option<Cow<'a, [u8]>>,
    /// Empty when the sender left it out.
    pub schema_url: &'a [u8],
}

/// The visitor that [`walk`] calls for each part of a request.
pub trait Visit<'a> {
    /// Visits a `Span` message. Its scope and resource are visited later.
    fn span(&mut self, span: &'a [u8]) -> Result<(), Fault<'a>>;

    /// Ends a `ScopeSpans`: the spans since the previous call belong to this scope. `place` is the `ScopeSpans`
    /// message.
    fn scope_ends(&mut self, scope: Owner<'a>, place: &'a [u8]) -> Result<(), Fault<'a>>;

    /// Ends a `ResourceSpans`: the scopes since the previous call belong to this resource. `place` is the
    /// `ResourceSpans` message.
    fn resource_ends(&mut self, resource: Owner<'a>, place: &'a [u8]) -> Result<(), Fault<'a>>;
}

/// Calls `visitor` for each part of `body`, an `ExportTraceServiceRequest` or a `TracesData`.
#[inline]
pub fn walk<'a>(body: &'a [u8], visitor: &mut impl Visit<'a>) -> Result<(), Fault<'a>> {
    let mut fields = Fields::new(body);
    while let Some(entry) = fields.next_field().map_err(|e| (body, e))? {
        if entry.number == 1 {
            resource_spans(entry.bytes().map_err(|e| (body, e))?, visitor)?;
        }
    }
    Ok(())
}

fn resource_spans<'a>(message: &'a [u8], visitor: &mut impl Visit<'a>) -> Result<(), Fault<'a>> {
    let fault = |e| (message, e);
    let mut resource = Owner::default();
    let mut fields = Fields::new(message);
    while let Some(entry) = fields.next_field().map_err(fault)? {
        match entry.number {
            1 => resource.merge_piece(entry.bytes().map_err(fault)?).map_err(fault)?,
            2 => scope_spans(entry.bytes().map_err(fault)?, visitor)?,
            3 => resource.schema_url = entry.bytes().map_err(fault)?,
            _ => {}
        }
    }
    visitor.resource_ends(resource, message)
}

fn scope_spans<'a>(message: &'a [u8], visitor: &mut impl Visit<'a>) -> Result<(), Fault<'a>> {
    let fault = |e| (message, e);
    let mut scope = Owner::default();
    let mut fields = Fields::new(message);
    while let Some(entry) = fields.next_field().map_err(fault)? {
        match entry.number {
            1 => scope.merge_piece(entry.bytes().map_err(fault)?).map_err(fault)?,
            2 => visitor.span(entry.bytes().map_err(fault)?)?,
            3 => scope.schema_url = entry.bytes().map_err(fault)?,
            _ => {}
        }
    }
    visitor.scope_ends(scope, message)
}

impl<'a> Owner<'a> {
    fn merge_piece(&mut self, message: &'a [u8]) -> Result<(), Malformed> {
        let Some(before) = &mut self.message else {
            self.message = Some(Cow::Borrowed(message));
            return Ok(());
        };
        // A piece that ends inside a field would be completed by the next.
        if let Cow::Borrowed(first) = before {
            check_complete_fields(first)?;
        }
        check_complete_fields(message)?;
        before.to_mut().extend_from_slice(message);
        Ok(())
    }
}

fn check_complete_fields(message: &[u8]) -> Result<(), Malformed> {
    let mut fields = Fields::new(message);
    while fields.next_field()?.is_some() {}
    Ok(())
}
