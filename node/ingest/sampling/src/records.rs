//! The cluster's sampling state, and its records in the ring. The records are JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TenantId;
use model::weight::Schedule;
use serde::{Deserialize, Serialize};

use crate::adaptive::Service;

/// The start of the names under which the ring stores these records.
pub const RECORD_PREFIX: &str = "(sampling)";

/// The senders that share adaptive strategies: those of one tenant whose grants fix the same resource attributes. Their
/// strategies are computed only from spans with those attributes, which are the spans that they may write.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Senders {
    pub tenant: TenantId,
    pub resource: BTreeMap<String, String>,
}

/// By the name of the service.
pub type Services = BTreeMap<String, Arc<Service>>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    /// The rates at ingestion. Without a tenant, those of the tenants that have no record of their own.
    Rates {
        tenant: Option<TenantId>,
        schedule: Schedule,
    },
    Strategy {
        senders: Senders,
        name: String,
        service: Service,
    },
}

/// The subject of a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Key {
    Rates(Option<TenantId>),
    Strategy(Senders, String),
}

impl Record {
    pub fn key(&self) -> Key {
        match self {
            Self::Rates { tenant, .. } => Key::Rates(tenant.clone()),
            Self::Strategy { senders, name, .. } => Key::Strategy(senders.clone(), name.clone()),
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    Put(Record),
    Remove(Key),
}

/// All records. Clones share their parts.
#[derive(Debug, Clone, Default)]
pub struct Records {
    pub default_rates: Arc<Schedule>,
    pub rates: BTreeMap<TenantId, Arc<Schedule>>,
    pub strategies: BTreeMap<Senders, Arc<Services>>,
}

impl Records {
    pub fn rates_of(&self, tenant: &TenantId) -> &Arc<Schedule> {
        self.rates.get(tenant).unwrap_or(&self.default_rates)
    }

    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Put(Record::Rates { tenant: None, schedule }) => self.default_rates = schedule.into(),
            Change::Put(Record::Rates {
                tenant: Some(tenant),
                schedule,
            }) => {
                self.rates.insert(tenant, schedule.into());
            }
            Change::Put(Record::Strategy { senders, name, service }) => {
                Arc::make_mut(self.strategies.entry(senders).or_default()).insert(name, service.into());
            }
            Change::Remove(Key::Rates(None)) => self.default_rates = Arc::default(),
            Change::Remove(Key::Rates(Some(tenant))) => {
                self.rates.remove(&tenant);
            }
            Change::Remove(Key::Strategy(senders, name)) => {
                let services = Arc::make_mut(self.strategies.entry(senders.clone()).or_default());
                services.remove(&name);
                if services.is_empty() {
                    self.strategies.remove(&senders);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_stays_readable() {
        let mut records = Records::default();
        for json in [
            r#"{"rates":{"tenant":null,"schedule":[[0,0.5]]}}"#,
            r#"{"rates":{"tenant":"shop","schedule":[[0,0.5],[1800000000000000000,0.125]]}}"#,
            r#"{"strategy":{"senders":{"tenant":"shop","resource":{"team":"web"}},"name":"cart","service":{"estimated":[5,9],
                "operations":{"GET":{"rate":0.01,"since_unix_nanos":5,"is_followed_silently":true,"assumed":[[7,0.01]],
                "expected":{"if_followed":1.0,"if_ignored":100.0}}}}}}"#,
        ] {
            records.apply(Change::Put(serde_json::from_str(json).unwrap()));
        }
        let rate = |tenant| records.rates_of(&TenantId::new(tenant).unwrap()).at(u64::MAX);
        assert_eq!([rate("shop"), rate("other")], [0.125, 0.5]);
        let (_, services) = records.strategies.first_key_value().unwrap();
        assert_eq!(services["cart"].operations["GET"].assumed.at(7), 0.01);
    }
}
