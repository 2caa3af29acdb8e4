//! Serialization of scans, pod inventories and samples between nodes, in the encoding of [`query::codec`].
//!
//! Invariant: every index in a decoded value is within its table.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::hash::Hash;

use model::weight::{HEAVIEST, ONE};
use query::codec::{Codec, Malformed};
use query::{impl_codec, impl_enum_codec};

use crate::facts::{Dictionary, Fact, Operation, PeerKind, Request, Requests, Spans};
use crate::pods::{Activity, Inventory, Pod};
use crate::scan::{Levels, PodSet, ROOTS_MAX, STRATA, Sample, Sampling, Scan, Side, Stride, Unit};

/// A stratum at this level keeps no trace.
const LEVEL_MAX: u32 = u64::BITS + 1;

impl_codec! {
    Pod { service, environment, namespace, workload, template, version, image_tag, name }
    Activity { first, first_incoming, last }
    Inventory { pods }
    Operation { service, name, caller, environment }
    Spans { service, name, peer }
    Side { pods, filter }
    Stride { steps, from_unix_nanos }
    Scan { window, stride, unit, service, details_of }
    Sampling { requests_max, levels }
}

impl_enum_codec! {
    PodSet { 0: Listed(ids), 1: SameService(like, name) }
    PeerKind { 0: Unknown, 1: Database, 2: Remote }
    Fact {
        0: Failed, 1: Error { spans, message }, 2: Calls(spans),
        3: Retries(spans), 4: Awaited, 5: Duration,
        6: Time(spans), 7: Attribute { key, value }, 8: TransitIn,
        9: Transit { callee, call, caller }, 10: Own, 11: Path(path),
        12: Reaches(name), 13: Place { key, value }, 14: Weight,
        15: Lag { queue }, 16: Steps, 17: InputTokens,
        18: OutputTokens, 19: Queued, 20: RoundTrip { spans, kind },
        21: Failure { spans, address }, 22: Address(address), 23: Entry { queue },
        24: Sent { queue }, 25: Link { span, queue }, 26: Statement { name, statement },
        27: Example { statement, name, message },
    }
}

impl Codec for Unit {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Requests(sides) => {
                out.push(0);
                sides.write(out);
            }
            Self::Traces {
                search,
                selected,
                roots,
            } => {
                out.push(1);
                search.write(out);
                selected.write(out);
                roots.write(out);
            }
            Self::Services { search, stratum, joins } => {
                out.push(2);
                search.write(out);
                stratum.write(out);
                joins.write(out);
            }
        }
    }
    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        match u8::read(from)? {
            0 => Ok(Self::Requests(Codec::read(from)?)),
            1 => Ok(Self::Traces {
                search: Codec::read(from)?,
                selected: Codec::read(from)?,
                roots: Some(Vec::read(from)?)
                    .filter(|roots| roots.len() <= ROOTS_MAX)
                    .ok_or(Malformed)?,
            }),
            2 => Ok(Self::Services {
                search: Codec::read(from)?,
                stratum: Some(u8::read(from)?)
                    .filter(|stratum| usize::from(*stratum) < STRATA)
                    .ok_or(Malformed)?,
                joins: Codec::read(from)?,
            }),
            _ => Err(Malformed),
        }
    }
}

impl Codec for Levels {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }
    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let levels = Self(Codec::read(from)?);
        let is_valid = levels.0.iter().all(|level| *level <= LEVEL_MAX);
        is_valid.then_some(levels).ok_or(Malformed)
    }
}

impl<T: Codec + Clone + Eq + Hash> Codec for Dictionary<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.entries.write(out);
    }
    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let mut dictionary = Self::default();
        for _ in 0..usize::read(from)? {
            dictionary.intern_owned(T::read(from)?);
        }
        Ok(dictionary)
    }
}

impl Codec for Requests {
    fn write(&self, out: &mut Vec<u8>) {
        // The copy lacks the names of requests that sampling has removed.
        let mut used = Self::default();
        used.append(self, |_| true);
        used.operations.write(out);
        used.facts.write(out);
        used.rows.len().write(out);
        for request in &used.rows {
            (request.trace, request.start_unix_nanos).write(out);
            (request.pod, (request.operation, request.stratum)).write(out);
            request.sampling_weight.write(out);
            request.values.len().write(out);
            used.values_of(request).iter().for_each(|value| value.write(out));
        }
    }
    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let mut requests = Self {
            operations: Codec::read(from)?,
            facts: Codec::read(from)?,
            ..Self::default()
        };
        for _ in 0..usize::read(from)? {
            let (trace, start_unix_nanos) = Codec::read(from)?;
            let (pod, (operation, stratum)) = <(u64, (u32, u8))>::read(from)?;
            let sampling_weight = f32::read(from)?;
            let values = Vec::<(u32, f32)>::read(from)?;
            let is_valid = (operation as usize) < requests.operations.entries.len()
                && usize::from(stratum) < STRATA
                && (1.0..=(HEAVIEST / ONE) as f32).contains(&sampling_weight)
                && (values.iter()).all(|(fact, _)| (*fact as usize) < requests.facts.entries.len());
            if !is_valid {
                return Err(Malformed);
            }
            requests.rows.push(Request {
                trace,
                start_unix_nanos,
                pod,
                operation,
                stratum,
                sampling_weight,
                values: requests.values.len()..requests.values.len() + values.len(),
            });
            requests.values.extend(values);
        }
        Ok(requests)
    }
}

impl Codec for Sample {
    fn write(&self, out: &mut Vec<u8>) {
        self.requests.write(out);
        self.levels.write(out);
        self.skipped_keys.write(out);
    }
    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        Ok(Self::of(Codec::read(from)?, Codec::read(from)?, Codec::read(from)?))
    }
}
