//! Links from the web UI to logs, metrics and other pages.
//!
//! **Always holds:** an address begins with `http://` or `https://`, so no link runs a script; the default section is not
//! serialized. Not here: the queries of the links, which the page builds.

use std::collections::BTreeMap;

use crate::problem::Problems;
use crate::section::{named, section};

const CUSTOM_LINKS_MAX: usize = 32;
const NAME_CHARS_MAX: usize = 64;

section! {
    /// Links from the web UI to other tools. This section is reloaded while the node runs.
    #[non_exhaustive]
    pub struct LinkSettings {
        /// The address at which browsers reach Grafana, for the links Logs and Metrics. Empty: there are none.
        grafana_url: String = String::new(),
        /// The uid or the name of Loki's data source in Grafana. Empty: no link to logs.
        logs_datasource: String = String::from("Loki"),
        /// The uid or the name of the data source that has the span metrics. Empty: no link to metrics. Absent: `Prometheus` while
        /// span metrics are generated.
        #[serde(skip_serializing_if = "Option::is_none")]
        metrics_datasource: Option<String> = None,
        /// The label in which the scraper of `/metrics/spans` names the tenant. Empty: there is none.
        scraped_tenant_label: String = String::new(),
        /// Data sources by tenant id, which replace the data sources that are set for all tenants.
        tenants: BTreeMap<String, TenantLinkSettings> = BTreeMap::new(),
        /// Further links, such as a pod's dashboard or a runbook.
        custom: Vec<CustomLink> = Vec::new(),
    }
}

section! {
    /// One tenant's data sources.
    #[non_exhaustive]
    pub struct TenantLinkSettings {
        /// Absent: the data source that is set for all tenants.
        #[serde(skip_serializing_if = "Option::is_none")]
        logs_datasource: Option<String> = None,
        /// Absent: the data source that is set for all tenants.
        #[serde(skip_serializing_if = "Option::is_none")]
        metrics_datasource: Option<String> = None,
    }
}

section! {
    /// A named link.
    #[non_exhaustive]
    pub struct CustomLink {
        /// The text of the link. Required.
        name: String = String::new(),
        /// The address, with placeholders such as `{service}`. The link is shown where each of them has a value. Required.
        url: String = String::new(),
        /// The pages that show the link: span, service or incident. Empty: all.
        pages: Vec<LinkPage> = Vec::new(),
    }
}

/// A page of the web UI that has links.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum LinkPage {
    Span,
    Service,
    Incident,
}

named! { LinkPage { Span = "span", Service = "service", Incident = "incident", } }

impl LinkSettings {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn check(&self, problems: &mut Problems) {
        if !self.grafana_url.is_empty() {
            check_address(problems, "grafana_url", &self.grafana_url);
        }
        if self.grafana_url.contains(['?', '#']) {
            problems.add("grafana_url", "must have no query and no fragment");
        }
        if !self.scraped_tenant_label.is_empty() {
            crate::span_metrics::check_label(problems, "scraped_tenant_label", &self.scraped_tenant_label);
        }
        problems.names_at_most("custom", self.custom.len(), CUSTOM_LINKS_MAX, "links");
        for (index, link) in self.custom.iter().enumerate() {
            let name_chars = link.name.chars().count();
            problems.between(&format!("custom.{index}.name"), name_chars, 1, NAME_CHARS_MAX);
            check_address(problems, &format!("custom.{index}.url"), &link.url);
        }
    }
}

pub(crate) fn check_address(problems: &mut Problems, field: &str, url: &str) {
    if !url.starts_with("http://") && !url.starts_with("https://") {
        problems.add(field, "must begin with http:// or https://");
    }
}

#[cfg(test)]
mod tests {
    use crate::parse;

    #[test]
    fn a_link_has_a_name_and_a_web_address() {
        for (links, field) in [
            ("{grafana_url: grafana.example}", "links.grafana_url"),
            ("{grafana_url: 'https://g/?orgId=2'}", "links.grafana_url"),
            ("{scraped_tenant_label: 'a\"b'}", "links.scraped_tenant_label"),
            ("{custom: [{name: a, url: 'javascript:x'}]}", "links.custom.0.url"),
            ("{custom: [{url: 'https://a/{service}'}]}", "links.custom.0.name"),
        ] {
            let error = parse(&format!("links: {links}")).unwrap_err();
            assert_eq!(error.problems()[0].field, field);
        }
    }
}
