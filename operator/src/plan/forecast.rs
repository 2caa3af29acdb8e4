//! Names the pods that the operations of [`super::decide`] will restart, replace and remove, by those operations' own rules.

use super::{ClusterView, DesiredPod, moves, scale, storage_class, upgrade};

/// The disruptions that lead a healthy cluster to its spec.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forecast {
    pub restarted: Vec<String>,
    /// The pods that get a new volume.
    pub replaced: Vec<String>,
    pub removed: Vec<String>,
    pub added: u32,
    /// Why the spec holds some of this back.
    pub held: Vec<String>,
}

pub fn of(view: &ClusterView<'_>) -> Forecast {
    let names = |slots: Vec<&DesiredPod>| Vec::from_iter(slots.into_iter().map(|slot| slot.pod.clone()));
    let removed = scale::leaving(view);
    let mut replaced = storage_class::outdated(view);
    replaced.retain(|slot| !removed.contains(slot) && moves::can_move(view.cluster));
    let staying = u32::try_from(view.slots().len() - removed.len()).unwrap_or(u32::MAX);
    Forecast {
        restarted: names(upgrade::outdated(view)),
        replaced: names(replaced),
        removed: names(removed),
        added: view.replicas.saturating_sub(staying),
        held: Vec::from_iter(upgrade::held(view).into_iter().chain(storage_class::held(view))),
    }
}
