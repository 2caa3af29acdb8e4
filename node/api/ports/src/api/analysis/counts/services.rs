//! How an answer chooses and names services, and the TraceQL for their spans.

use std::collections::{BTreeMap, BTreeSet};

use comparison::conditions::{SERVICE, equals, first_is, is_unnamed};
use counts::definitions::NAMESPACE;
use counts::{Key, Service, Table};

use crate::api::params::CountedRange;

/// The services that a request asks about. `None` is any.
#[derive(Clone, Copy)]
pub(in crate::api) struct Chosen<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) namespace: Option<&'a str>,
    pub(super) environment: Option<&'a str>,
}

impl<'a> Chosen<'a> {
    pub(in crate::api) fn of(counted: &'a CountedRange) -> Self {
        Self {
            name: counted.plan.service.as_deref(),
            namespace: counted.namespace.as_deref(),
            environment: counted.plan.environment.as_deref(),
        }
    }

    pub(in crate::api) fn has(&self, service: &Service) -> bool {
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
        "" => is_unnamed(SERVICE),
        _ => equals(SERVICE, name),
    }
}

/// The namespaces in which each name of a table occurs.
pub(in crate::api) struct Namespaces<'a>(BTreeMap<&'a str, BTreeSet<&'a str>>);

impl<'a> Namespaces<'a> {
    pub(in crate::api) fn of(table: &'a Table) -> Self {
        let mut by_name = BTreeMap::<_, BTreeSet<_>>::new();
        for service in table.keys().iter().flat_map(Key::services) {
            by_name.entry(service.name()).or_default().insert(service.namespace());
        }
        Self(by_name)
    }

    /// A condition on the service's spans. It has the namespace only if the name needs it.
    pub(in crate::api) fn condition(&self, service: &Service) -> String {
        let named = name_is(service.name());
        let is_shared = self
            .0
            .get(service.name())
            .is_some_and(|namespaces| namespaces.len() > 1);
        if !is_shared {
            return named;
        }
        format!("{named} && {}", first_is(&NAMESPACE, service.namespace()))
    }

    /// A condition on the spans of the chosen service; `None` if the request names none.
    pub(super) fn of_chosen(&self, chosen: Chosen<'_>) -> Option<String> {
        match (chosen.name, chosen.namespace) {
            (Some(name), Some(namespace)) => Some(self.condition(&Service::new("", namespace, name))),
            (Some(name), None) => Some(name_is(name)),
            (None, namespace) => namespace.map(|namespace| first_is(&NAMESPACE, namespace)),
        }
    }
}
