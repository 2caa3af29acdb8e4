//! Keeps our data sources from conflicting with others in one Grafana. Pure.
//!
//! Grafana's provisioning identifies a data source by its name. It refuses all files for a second default, and stops at a uid that
//! it has under another name or a name that it has with another uid. grafana-operator overwrites a data source with either.
//!
//! **Always holds:** only the conflicting field is held back, so tokens and links go on arriving. A whole data source is held back
//! only if no name and uid are safe for it. Of two TracingClusters that both have a field, the first by namespace and name keeps it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::inventory::{ForeignDatasource, Inventory};
use super::{Datasource, Way, naming, uid};
use crate::cluster::Cluster;

/// A data source as the operator has written it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    pub name: String,
    pub uid: String,
    #[serde(default)]
    pub is_default: bool,
}

impl From<&Datasource> for Entry {
    fn from(source: &Datasource) -> Self {
        Self {
            name: source.name.clone(),
            uid: source.uid.clone(),
            is_default: source.is_default,
        }
    }
}

/// A data source that has left the provisioning files. Grafana may still have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    pub name: String,
    pub uid: String,
    pub since: Timestamp,
}

/// The cluster's data sources before this reconciliation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    pub entries: Vec<Entry>,
    pub removals: Vec<Removal>,
}

/// A data source as one Grafana gets it.
#[derive(Debug, Clone, PartialEq)]
pub struct Placement {
    pub source: Datasource,
    /// Whether Grafana gets it at all.
    pub is_written: bool,
    /// The conflict that holds back a field, with its remedy.
    pub conflict: Option<String>,
    /// The name of a former data source, which this one would have.
    pub(super) inherited_name: Option<String>,
}

pub(super) fn resolve(cluster: &Cluster, way: Way, inventory: &Inventory, sources: Vec<Datasource>) -> Vec<Placement> {
    let resolver = Resolver::new(cluster, way, inventory);
    sources.into_iter().map(|source| resolver.place(source)).collect()
}

struct Resolver<'a> {
    /// Namespace and name of the cluster.
    owner: String,
    default_uid: String,
    is_file: bool,
    others_by_uid: BTreeMap<&'a str, &'a ForeignDatasource>,
    /// By the name in lower case, because Grafana's database may ignore case.
    others_by_name: BTreeMap<String, Vec<&'a ForeignDatasource>>,
    defaults: Vec<&'a ForeignDatasource>,
    written_by_uid: BTreeMap<&'a str, &'a Entry>,
    written_by_name: BTreeMap<&'a str, &'a Entry>,
    removed_by_name: BTreeMap<&'a str, &'a Removal>,
    removed_by_uid: BTreeMap<&'a str, &'a Removal>,
}

impl<'a> Resolver<'a> {
    fn new(cluster: &Cluster, way: Way, inventory: &'a Inventory) -> Self {
        let others = &inventory.others;
        let History { entries, removals } = &inventory.history;
        let mut others_by_name = BTreeMap::<_, Vec<_>>::new();
        for other in others {
            others_by_name.entry(other.name.to_lowercase()).or_default().push(other);
        }
        let mut removals = Vec::from_iter(removals);
        removals.sort_by_key(|removal| removal.since);
        Self {
            owner: format!("{}/{}", cluster.namespace, cluster.name),
            default_uid: uid(&cluster.namespace, &cluster.name, None),
            is_file: way == Way::Sidecar,
            others_by_uid: others
                .iter()
                .filter_map(|other| Some((other.uid.as_deref()?, other)))
                .collect(),
            others_by_name,
            defaults: others.iter().filter(|other| other.is_default).collect(),
            written_by_uid: entries.iter().map(|entry| (entry.uid.as_str(), entry)).collect(),
            written_by_name: entries.iter().map(|entry| (entry.name.as_str(), entry)).collect(),
            removed_by_name: removals
                .iter()
                .map(|removal| (removal.name.as_str(), *removal))
                .collect(),
            removed_by_uid: removals
                .iter()
                .map(|removal| (removal.uid.as_str(), *removal))
                .collect(),
        }
    }

    fn place(&self, source: Datasource) -> Placement {
        let mut placement = Placement {
            source,
            is_written: true,
            conflict: None,
            inherited_name: None,
        };
        self.settle_uid(&mut placement);
        if placement.is_written {
            self.settle_name(&mut placement);
        }
        self.settle_default(&mut placement);
        placement
    }

    /// Whether another's claim to a field counts. `is_ours`: we have written that field too.
    fn prevails(&self, other: &ForeignDatasource, is_ours: bool) -> bool {
        !is_ours || other.owner.as_ref().is_none_or(|owner| *owner < self.owner)
    }

    fn uid_holder(&self, uid: &str) -> Option<&ForeignDatasource> {
        let other = self.others_by_uid.get(uid).copied();
        other.filter(|other| self.prevails(other, self.written_by_uid.contains_key(uid)))
    }

    /// A name that we have written works beside one in another letter case.
    fn name_holder(&self, name: &str) -> Option<&ForeignDatasource> {
        let is_ours = self.written_by_name.contains_key(name);
        let mut others = self.others_by_name.get(&name.to_lowercase())?.iter().copied();
        others.find(|other| (!is_ours || other.name == name) && self.prevails(other, is_ours))
    }

    fn settle_uid(&self, placement: &mut Placement) {
        let is_the_clusters = placement.source.is_the_clusters();
        if let Some(other) = self.uid_holder(&placement.source.uid) {
            let other = other.describe();
            placement.report(format!(
                "data source {other} has that uid: set another spec.grafana.datasource.uid"
            ));
            // With our GrafanaDatasource, grafana-operator would delete the data source of that uid.
            if !self.is_file && self.written_by_uid.contains_key(placement.source.uid.as_str()) {
                return;
            }
            if is_the_clusters {
                placement.source.uid.clone_from(&self.default_uid);
            }
        }
        if self.is_file
            && is_the_clusters
            && let Some(written) = self.written_by_name.get(placement.source.name.as_str())
            && written.uid != placement.source.uid
        {
            placement.report(format!(
                "the data source keeps the uid {}, because a new uid under the same name stops Grafana's provisioning: set that \
                 uid in spec.grafana.datasource.uid, or also change spec.grafana.datasource.name",
                written.uid
            ));
            placement.source.uid.clone_from(&written.uid);
        }
        placement.is_written = self.uid_holder(&placement.source.uid).is_none();
    }

    fn settle_name(&self, placement: &mut Placement) {
        let uid = placement.source.uid.clone();
        let written = self.written_by_uid.get(uid.as_str()).map(|entry| entry.name.as_str());
        let former = written.or(self
            .removed_by_uid
            .get(uid.as_str())
            .map(|removal| removal.name.as_str()));
        // Grafana may have our uid under the name that another has taken, and that name is not ours to delete.
        if let Some(other) = former.filter(|_| self.is_file).and_then(|name| self.name_holder(name)) {
            placement.is_written = false;
            return placement.report(format!(
                "the data source is held back, because {} has taken its name: set another spec.grafana.datasource.name and \
                 spec.grafana.datasource.uid",
                other.describe()
            ));
        }
        let wanted = placement.source.name.clone();
        let distinct = naming::with_suffix(&wanted, &uid);
        if let Some(other) = self.name_holder(&wanted) {
            let kept = written.filter(|name| self.name_holder(name).is_none());
            placement.source.name = kept.map_or(distinct, str::to_owned);
            placement.report(format!(
                "the data source is named {:?}, because {} has its name: set another spec.grafana.datasource.name",
                placement.source.name,
                other.describe()
            ));
        } else if self.is_file && self.former_uid(&wanted).is_some_and(|former| former != uid) {
            placement.source.name = distinct;
            placement.inherited_name = Some(wanted);
        }
    }

    fn former_uid(&self, name: &str) -> Option<&str> {
        let written = self.written_by_name.get(name).map(|entry| entry.uid.as_str());
        written.or(self.removed_by_name.get(name).map(|removal| removal.uid.as_str()))
    }

    fn settle_default(&self, placement: &mut Placement) {
        if !placement.source.is_default {
            return;
        }
        let is_ours = self.written_by_uid.values().any(|entry| entry.is_default);
        if let Some(other) = self.defaults.iter().find(|other| self.prevails(other, is_ours)) {
            placement.source.is_default = false;
            placement.report(format!(
                "the data source is not the default, because {} is, and Grafana allows only one: remove \
                 spec.grafana.datasource.isDefault, or isDefault of that data source",
                other.describe()
            ));
        }
    }
}

impl Placement {
    /// The first conflict is reported, since its remedy may end the others.
    fn report(&mut self, conflict: String) {
        self.conflict.get_or_insert(conflict);
    }
}
