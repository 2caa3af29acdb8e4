//! How an answer chooses and names services, and the TraceQL for their spans.

use std::collections::{BTreeMap, BTreeSet};

use counts::definitions::NAMESPACE;
use counts::{Key, Service, Table};
use query::value::Static;

/// The services that a request asks about. `None` is any.
#[derive(Clone, Copy)]
pub(super) struct Chosen<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) namespace: Option<&'a str>,
    pub(super) environment: Option<&'a str>,
}

impl Chosen<'_> {
    pub(super) fn has(&self, service: &Service) -> bool {
        self.has_name(service) && self.has_environment(service)
    }

    pub(super) fn has_name(&self, service: &Service) -> bool {
        self.name.is_none_or(|name| name == service.name())
            && self.namespace.is_none_or(|name| name == service.namespace())
    }

    pub(super) fn has_environment(&self, service: &Service) -> bool {
        self.environment.is_none_or(|name| name == service.environment())
    }
}

pub(super) fn in_any_environment(service: &Service) -> Service {
    Service::new("", service.namespace(), service.name())
}

pub(super) fn name_is(name: &str) -> String {
    match name {
        // TraceQL refuses `= nil` for the service's name.
        "" => r#"!(resource.service.name != "")"#.to_owned(),
        _ => format!("resource.service.name = {}", Static::str(name)),
    }
}

/// The namespaces in which each name of a table occurs.
pub(super) struct Namespaces<'a>(BTreeMap<&'a str, BTreeSet<&'a str>>);

impl<'a> Namespaces<'a> {
    pub(super) fn of(table: &'a Table) -> Self {
        let mut by_name = BTreeMap::<_, BTreeSet<_>>::new();
        for service in table.keys().iter().flat_map(Key::services) {
            by_name.entry(service.name()).or_default().insert(service.namespace());
        }
        Self(by_name)
    }

    /// A condition on the service's spans. It has the namespace only if the name needs it.
    pub(super) fn condition(&self, service: &Service) -> String {
        let literal = |text: &str| {
            if text.is_empty() {
                Static::Nil
            } else {
                Static::str(text)
            }
        };
        let named = name_is(service.name());
        let [first, second] = NAMESPACE;
        match literal(service.namespace()) {
            _ if self
                .0
                .get(service.name())
                .is_none_or(|namespaces| namespaces.len() == 1) =>
            {
                named
            }
            Static::Nil => format!("{named} && resource.{first} = nil && resource.{second} = nil"),
            own => {
                format!(
                    "{named} && (resource.{first} = {own} || (resource.{first} = nil && resource.{second} = {own}))"
                )
            }
        }
    }
}
