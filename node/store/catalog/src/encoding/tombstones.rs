//! The encoding of a list of tombstones.

use model::TenantId;
use model::proto::{write_bytes, write_fixed64};
use model::versioned::{DecodeError, find_field, get_text};

use super::{Result, get_id, get_traces, put_id};
use crate::{Cause, Tombstones};

pub(super) fn put(out: &mut Vec<u8>, list: &Tombstones) {
    write_bytes(out, 1, list.tenant.as_str().as_bytes());
    let ids: Vec<u8> = list.traces.iter().flat_map(|trace| trace.0).collect();
    write_bytes(out, 2, &ids);
    match list.cause {
        Cause::Erased { rule } => write_fixed64(out, 3, rule),
        Cause::Thinned {
            block,
            min_unix_nanos,
            max_unix_nanos,
        } => {
            put_id(out, 4, block);
            write_fixed64(out, 5, min_unix_nanos);
            write_fixed64(out, 6, max_unix_nanos);
        }
    }
}

pub(super) fn get(bytes: &[u8]) -> Result<Tombstones> {
    let field = |number| find_field(bytes, number)?.ok_or(DecodeError::Missing("a field of tombstones"));
    let cause = match find_field(bytes, 3)? {
        Some(rule) => Cause::Erased { rule: rule.fixed64()? },
        None => Cause::Thinned {
            block: get_id(&field(4)?)?,
            min_unix_nanos: field(5)?.fixed64()?,
            max_unix_nanos: field(6)?.fixed64()?,
        },
    };
    Ok(Tombstones {
        tenant: TenantId::new(&get_text(&field(1)?)?)?,
        cause,
        traces: get_traces(&field(2)?)?.to_vec(),
    })
}
