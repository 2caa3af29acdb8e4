//! Assigns ids to the operations of a span table. An operation is a resource's spans with the same name, kind and
//! status. The operation determines most of a span's labels, and a table has few.

use std::sync::Arc;

use hashbrown::HashMap;

use crate::resource::Resource;
use crate::slice::Slice;

/// A span's values in the table's dense columns, as the table's own ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct OperationKey {
    resource: u32,
    name: u32,
    kind: u8,
    status: u8,
}

/// The fields common to all spans of an operation.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) resource: Arc<Resource>,
    /// The id of the span name in the table.
    pub(crate) name: u32,
    /// `SpanKind`.
    pub(crate) kind: u8,
    /// `StatusCode`.
    pub(crate) status: u8,
}

/// The operations seen so far in one table.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    ids: HashMap<OperationKey, u32>,
    known: Vec<Operation>,
    resources: HashMap<u32, Arc<Resource>>,
    of_rows: Vec<u32>,
}

impl Operations {
    /// Assigns an operation to each row of the slice; [`Self::of_rows`] returns them.
    pub(crate) fn begin_slice(&mut self, slice: &Slice<'_>) {
        let table = slice.table;
        let named = slice.rows_of(table.resource()).iter().zip(slice.rows_of(table.name()));
        let packed = slice.rows_of(table.kind()).iter().zip(slice.rows_of(table.status()));
        self.of_rows.clear();
        self.of_rows.reserve(packed.len());
        for ((resource, name), (kind, status)) in named.zip(packed) {
            let key = OperationKey {
                resource: *resource,
                name: *name,
                kind: *kind,
                // An absent status counts as unset.
                status: status.saturating_sub(1),
            };
            let id = match self.ids.get(&key) {
                Some(id) => *id,
                None => self.add(slice, key),
            };
            self.of_rows.push(id);
        }
    }

    fn add(&mut self, slice: &Slice<'_>, key: OperationKey) -> u32 {
        let read = || Arc::new(Resource::read(slice.table.resources().get(key.resource)));
        let id = self.known.len() as u32;
        self.known.push(Operation {
            resource: Arc::clone(self.resources.entry(key.resource).or_insert_with(read)),
            name: key.name,
            kind: key.kind,
            status: key.status,
        });
        self.ids.insert(key, id);
        id
    }

    /// The operation of each row of the slice.
    pub(crate) fn of_rows(&self) -> &[u32] {
        &self.of_rows
    }

    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    pub(crate) fn get(&self, id: u32) -> Option<&Operation> {
        self.known.get(id as usize)
    }
}
