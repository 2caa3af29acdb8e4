//! The labels of a series of counts.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use classifier::Peer;
use model::otlp::{SpanParts, write_span};
use model::proto::{Malformed, write_bytes};
use model::{SpanTable, Value};

use crate::Subject;
use crate::definitions::{SERVICE_KEYS, is_incoming};

pub type Text = Arc<str>;

/// Positions in [`SERVICE_KEYS`]. The first of them that has a value counts.
pub(crate) const NAME: Range<usize> = 0..1;
const NAMESPACE: Range<usize> = 1..3;
pub(crate) const ENVIRONMENT: Range<usize> = 3..5;

/// A service in a namespace and an environment: the values of [`SERVICE_KEYS`]. Its methods give an empty text for an absent value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Service(pub Arc<[Option<Text>; SERVICE_KEYS.len()]>);

impl Ord for Service {
    /// Neighbouring keys of a table share their service, so its address saves most comparisons of its texts.
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            return Ordering::Equal;
        }
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for Service {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Service {
    /// A service as answers name it, whichever attributes its values came from.
    pub fn new(environment: &str, namespace: &str, name: &str) -> Self {
        let values = [name, namespace, "", environment, "", ""];
        Self(Arc::new(values.map(|value| (!value.is_empty()).then(|| value.into()))))
    }

    pub fn name(&self) -> &str {
        first(&self.0[NAME])
    }

    pub fn namespace(&self) -> &str {
        first(&self.0[NAMESPACE])
    }

    pub fn environment(&self) -> &str {
        first(&self.0[ENVIRONMENT])
    }

    /// A table with one span of the service, on which a view's filter can run.
    pub fn as_span(&self) -> Result<SpanTable, Malformed> {
        let (mut table, mut span) = (SpanTable::new(), Vec::new());
        write_span(
            &mut span,
            &SpanParts {
                trace_id: [1; 16],
                span_id: [1; 8],
                ..SpanParts::default()
            },
            |_| {},
        );
        let (resource, scope) = (
            table.intern_resource(Some(&self.as_resource()), b""),
            table.intern_scope(None, b""),
        );
        table.append(resource, scope, &span)?;
        Ok(table)
    }

    /// An OTLP `Resource` message with its attributes.
    fn as_resource(&self) -> Vec<u8> {
        let mut resource = Vec::new();
        for (key, value) in SERVICE_KEYS.into_iter().zip(&*self.0) {
            if let Some(text) = value {
                write_bytes(
                    &mut resource,
                    1,
                    &model::value::key_value(key.as_bytes(), &Value::String(text.to_string())),
                );
            }
        }
        resource
    }
}

fn first(values: &[Option<Text>]) -> &str {
    values
        .iter()
        .flatten()
        .find(|value| !value.is_empty())
        .map_or("", |value| value)
}

/// The parameters let a counter use numbers for services, texts and subjects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key<S = Service, T = Text, U = Option<Arc<Subject>>> {
    /// The service of a request, or the one that calls, produces or consumes.
    pub service: S,
    /// The operation, the pod or the peer. Empty if the name is too long, beyond a block's limit, or was thinned away.
    pub name: T,
    /// The release of a pod or of a service's activity, or [`classifier::Call::detail`].
    pub detail: T,
    /// A request's OTLP `SpanKind`. An error has that of the request which it has failed, and otherwise 0.
    pub kind: u8,
    /// [`classifier::Entry::Root`]. Answers have it only for services.
    pub is_root: bool,
    /// In an answer: [`classifier::Entry::Orphan`]. Operations and pods have it only if they are not incoming.
    pub is_orphan: bool,
    pub peer: Peer,
    /// [`classifier::Call::other`]. In a stored request it is the caller, which a view needs to find its roots.
    pub other: Option<S>,
    /// The consumers have links.
    pub has_links: bool,
    /// In a stored call: the answering span failed. Answers count that as a failure, if the reader may see the span.
    pub has_failed_callee: bool,
    /// The error or the statement. The peer of such a key is that of a call, and otherwise the default.
    pub subject: U,
}

/// The labels by which a plan selects keys. They are bytes, so that a decoder skips a series without building or validating its key.
#[derive(Debug, Clone, Copy)]
pub struct Labels<'a> {
    /// [`Service::name`].
    pub service: &'a [u8],
    /// [`Service::environment`].
    pub environment: &'a [u8],
    /// The name of [`Key::other`].
    pub other: Option<&'a [u8]>,
    pub name: &'a [u8],
    pub detail: &'a [u8],
}

impl<'a> Labels<'a> {
    pub(crate) fn new(service: &'a Service, other: Option<&'a Service>, name: &'a str, detail: &'a str) -> Self {
        Self {
            service: service.name().as_bytes(),
            environment: service.environment().as_bytes(),
            other: other.map(|other| other.name().as_bytes()),
            name: name.as_bytes(),
            detail: detail.as_bytes(),
        }
    }
}

impl Key {
    pub fn is_incoming(&self) -> bool {
        is_incoming(self.kind)
    }

    /// The [`conventions::host_pattern`] of a call to a host, or else an empty text.
    pub fn host(&self) -> String {
        match self.peer {
            Peer::Host => conventions::host_pattern(&self.name),
            _ => String::new(),
        }
    }

    /// The key without the texts that come from single spans or pods.
    #[must_use]
    pub fn unnamed(&self) -> Self {
        Self {
            name: Text::default(),
            detail: Text::default(),
            subject: self.subject.as_ref().map(|subject| Arc::new(subject.unlisted())),
            ..self.clone()
        }
    }

    pub fn labels(&self) -> Labels<'_> {
        Labels::new(&self.service, self.other.as_ref(), &self.name, &self.detail)
    }

    /// The memory of its subject, whose texts may be long.
    pub(crate) fn subject_bytes(&self) -> usize {
        let bytes =
            |subject: &Subject| 2 * size_of::<Subject>() + subject.texts().map(|text| text.len()).iter().sum::<usize>();
        self.subject.as_deref().map_or(0, bytes)
    }

    pub fn services(&self) -> impl Iterator<Item = &Service> {
        std::iter::once(&self.service).chain(&self.other)
    }
}
