//! The departure of tenants: their places under the cap and their metric series go when their spans have gone.
//!
//! Out of scope: stored policies, which stay, so that a tenant that returns finds its retention and redaction.

use std::collections::BTreeSet;
use std::time::Duration;

use model::TenantId;

use crate::NodeContext;

const NOTICE: &str = "tenants";
const NAMED_MAX: usize = 20;
const IDLE_MIN: Duration = Duration::from_secs(60);

impl NodeContext {
    /// Follows the tenants that have blocks, or live spans on this node.
    pub fn reconcile_tenants(&self, stored: &BTreeSet<TenantId>) {
        if !self.tenancy.is_multitenant() {
            let hidden = stored
                .iter()
                .map(TenantId::as_str)
                .filter(|tenant| *tenant != TenantId::SINGLE);
            let why = "no query shows them, because tenancy.multitenancy_enabled is false";
            return self.notices.warn(NOTICE, notice(&Vec::from_iter(hidden), why));
        }
        // A new tenant's spans may be live on other nodes only, until their flush.
        let idle_max = IDLE_MIN.max(self.settings.flush.tail_age.duration().saturating_mul(2));
        self.tenancy.reconcile(stored, self.clock.monotonic(), idle_max);

        let exempt = self.tenants_without_admission();
        let may_write = |tenant: &TenantId| self.tenancy.knows(tenant) || exempt.contains(tenant.as_str());
        let is_present = |tenant: &TenantId| stored.contains(tenant) || may_write(tenant);
        self.span_counters.retain_tenants(is_present);
        self.metrics
            .retain_tenants(|name| TenantId::new(name).is_ok_and(|tenant| is_present(&tenant)));

        let is_refused = |tenant: &&TenantId| !self.tenancy.creates_tenants() && !may_write(tenant);
        let refused = Vec::from_iter(stored.iter().filter(is_refused).map(TenantId::as_str));
        let why =
            "their writes are refused, because limits.tenants does not name them and tenancy.tenants_auto is false";
        self.notices.warn(NOTICE, notice(&refused, why));
    }

    /// The tenants that write without [`access::tenant::Tenancy::admit`]: those of grants, and of the UDP ports.
    fn tenants_without_admission(&self) -> BTreeSet<String> {
        let receivers = &self.settings.receivers;
        let mut tenants = self.access.tenants_of_writers();
        tenants.extend(receivers.jaeger.iter().filter_map(|jaeger| jaeger.tenant.clone()));
        tenants.extend(receivers.xray.iter().filter_map(|xray| xray.tenant.clone()));
        tenants
    }
}

fn notice(tenants: &[&str], why: &str) -> Option<String> {
    let named = tenants.chunks(NAMED_MAX).next()?;
    let others = match tenants.len() - named.len() {
        0 => String::new(),
        others => format!(" and {others} more"),
    };
    Some(format!(
        "these tenants have stored spans, but {why}: {}{others}",
        named.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use backend::ingest::IngestOutcome;
    use model::ManualClock;

    use super::*;

    fn ids<const N: usize>(names: [&str; N]) -> BTreeSet<TenantId> {
        names.map(|name| TenantId::new(name).unwrap()).into()
    }

    #[test]
    fn series_do_not_grow_with_the_tenants_that_have_left() {
        let clock = Arc::new(ManualClock::at(0));
        let settings = settings::parse("tenancy: {multitenancy_enabled: true, tenants_auto_max: 2}").unwrap();
        let context = NodeContext::new(settings, clock.clone());
        let outcome = IngestOutcome {
            reasons: vec![("too_old", 1)],
            cut: vec![("events", 1)],
            ..IngestOutcome::default()
        };
        for day in 0..100 {
            let name = format!("pr-{day}");
            let stored = ids([&name]);
            for tenant in &stored {
                context.tenancy.admit(tenant).unwrap();
                context.metrics.count_acknowledged("otlp_http", tenant, 1, &outcome);
                context.metrics.count_dropped_log_records(tenant, &[("no_span", 1)]);
            }
            clock.advance(Duration::from_secs(86_400));
            context.reconcile_tenants(&stored);
            let page = context.metrics.encode();
            assert_eq!(page.matches("tenant=").count(), 5, "{page}");
            assert_eq!(page.matches(&format!("tenant=\"{name}\"")).count(), 5, "{page}");
        }
    }

    #[test]
    fn stored_tenants_that_only_multitenancy_shows_are_named() {
        let context = NodeContext::new(settings::NodeSettings::default(), Arc::new(ManualClock::at(0)));
        context.reconcile_tenants(&ids([TenantId::SINGLE, "shop"]));
        let notice = context.notices.of(NOTICE, 0).unwrap();
        assert!(notice.ends_with("multitenancy_enabled is false: shop"), "{notice}");
    }

    #[test]
    fn only_stored_tenants_that_cannot_write_are_named() {
        let yaml = format!(
            "{{tenancy: {{multitenancy_enabled: true, tenants_auto: false}}, limits: {{tenants: {{listed: {{}}}}}},
              access: {{grants: [{{name: a, roles: [write], tenants: [granted], token_sha256: [{}]}}]}}}}",
            "ab".repeat(32)
        );
        let context = NodeContext::new(settings::parse(&yaml).unwrap(), Arc::new(ManualClock::at(0)));
        context.reconcile_tenants(&ids(["listed", "granted", "gone", "left"]));
        let notice = context.notices.of(NOTICE, 0).unwrap();
        assert!(notice.ends_with("is false: gone, left"), "{notice}");
        context.reconcile_tenants(&ids(["listed", "granted"]));
        assert_eq!(context.notices.of(NOTICE, 0), None);
    }
}
