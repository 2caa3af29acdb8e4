//! The facts to which spans of one service, name, target and callee contribute, interned once for each chunk.

use hashbrown::HashMap;
use query::trace_reader::Groups;

use super::columns::PRODUCER;
use super::targets::Target;
use super::{Extraction, Grain};
use crate::facts::{Dictionary, Fact, Spans, text};
use crate::pods::Pod;

#[derive(Clone, Copy)]
pub(super) enum Role {
    OwnTime,
    CallTime,
    Calls,
    Retries,
    Transit,
    Reaches,
    /// The outcomes of a call. For a producer both are [`Fact::Sent`].
    Success,
    Failure,
}

/// The numbers of facts, by [`Role`].
type Numbers = [Option<u32>; Role::Failure as usize + 1];

pub(super) struct SpanFacts<'a> {
    all: &'a mut Dictionary<Fact>,
    kinds: &'a [u64],
    pods: &'a [(u64, Pod)],
    groups: &'a Groups,
    targets: &'a [Target],
    grain: Grain,
    /// Each group has two slots; the second is for its producers.
    of_slot: Vec<Numbers>,
    with_callee: HashMap<(usize, &'a str), Numbers>,
}

impl<'a> SpanFacts<'a> {
    /// `groups` are those of [`Extraction::group_by_target`], and `targets` has one entry for each.
    pub(super) fn new(
        all: &'a mut Dictionary<Fact>,
        extraction: &'a Extraction<'_>,
        groups: &'a Groups,
        targets: &'a [Target],
        grain: Grain,
    ) -> Self {
        Self {
            all,
            kinds: &extraction.kinds,
            pods: &extraction.pods,
            groups,
            targets,
            grain,
            of_slot: vec![Numbers::default(); 2 * targets.len()],
            with_callee: HashMap::new(),
        }
    }

    /// `callee` is the resource of the span's remote child.
    pub(super) fn of(&mut self, role: Role, row: usize, callee: Option<u32>) -> u32 {
        let (pods, group) = (self.pods, self.groups.of_row[row] as usize);
        let is_producer = self.kinds[row] == PRODUCER;
        let slot = 2 * group + usize::from(is_producer);
        let callee = callee.map_or("", |resource| &pods[resource as usize].1.service);
        let known = match callee {
            "" => &mut self.of_slot[slot],
            _ => self.with_callee.entry((slot, callee)).or_default(),
        };
        *known[role as usize].get_or_insert_with(|| {
            let (values, target) = (&self.groups.values[group], &self.targets[group]);
            let (service, peers): (String, [&str; 2]) = match self.grain {
                // "What changed?" later finds the service at each address.
                Grain::Service => (String::new(), [callee, &target.address]),
                Grain::Rollout => (String::new(), [&target.name, callee]),
                Grain::Trace => (text(&values[0]), [&target.name, callee]),
            };
            let (name, peer) = (text(&values[1]), peers[usize::from(peers[0].is_empty())].to_owned());
            let spans = Spans { service, name, peer };
            self.all.intern_owned(match role {
                Role::OwnTime => Fact::Time(Spans {
                    peer: String::new(),
                    ..spans
                }),
                Role::CallTime => Fact::Time(spans),
                Role::Calls => Fact::Calls(spans),
                Role::Retries => Fact::Retries(spans),
                Role::Transit => Fact::Transit {
                    callee: callee.to_owned(),
                    call: spans.name,
                    caller: spans.service,
                },
                Role::Reaches => Fact::Reaches(spans.name),
                Role::Success | Role::Failure if is_producer => Fact::Sent {
                    queue: target.queue.clone(),
                },
                Role::Success => Fact::RoundTrip {
                    spans,
                    kind: target.kind,
                },
                Role::Failure => Fact::Failure {
                    spans,
                    address: target.address.clone(),
                },
            })
        })
    }
}
