//! The label cache: groups the rows of a span table that have the same labels, so that labels are computed once per
//! combination and not per row.
//!
//! A combination is an operation plus its spans' values for the relevant sources. The first span determines which
//! sources are relevant: the same ones are read for all others, in the same order, and nothing else is read.
//!
//! ```text
//! operation ─► db.name? ─┬─ none ─► peer.service? ─┬─ none ──► labels
//!                        │                         └─ "bank" ─► labels
//!                        └─ "items" ─► labels
//! ```
//! Values are identified by their ids in one table, so each table has its own [`LabelCache`].

use std::cell::RefCell;
use std::sync::Arc;

use hashbrown::HashMap;
use model::table::Interner;

use crate::operations::Operations;
use crate::resource::Resource;
use crate::slice::Slice;
use crate::source_values::{Source, SourceValue, SourceValues, ValueId};

/// With more nodes than this the cache is cleared: a source may have a different value in every row.
const NODES_MAX: usize = 100_000;
/// Marks a node that does not exist yet.
const UNKNOWN: u32 = u32::MAX;

#[derive(Debug)]
enum Node<T> {
    Leaf(T),
    /// A branch on a source's value; `otherwise` is for spans that lack it.
    Branch {
        source: usize,
        otherwise: u32,
    },
}

/// An edge of the decision tree.
#[derive(Debug, Clone, Copy)]
enum Step {
    Operation(u32),
    Without(u32),
    With(u32, ValueId),
}

/// The combinations of one table, each with the value of type `T` that was derived from it.
#[derive(Debug)]
pub(crate) struct LabelCache<T> {
    sources: Arc<[Source]>,
    nodes: Vec<Node<T>>,
    /// The root node of each operation.
    roots: Vec<u32>,
    /// The child of a branch, by the branch and the value of its source.
    children: HashMap<(u32, ValueId), u32>,
    texts: Interner,
}

/// The values common to all spans of a combination.
pub(crate) struct SpanValues<'a> {
    pub(crate) resource: &'a Resource,
    pub(crate) name: &'a str,
    /// `SpanKind`.
    pub(crate) kind: u8,
    /// `StatusCode`.
    pub(crate) status: u8,
    read_source: &'a dyn Fn(usize) -> Option<Arc<str>>,
}

impl SpanValues<'_> {
    /// The text of a source, by its position. Every source that is read splits combinations, so read only the necessary
    /// ones.
    pub(crate) fn source(&self, position: usize) -> Option<Arc<str>> {
        (self.read_source)(position)
    }
}

#[derive(Debug)]
struct SourceRead {
    source: usize,
    id: Option<ValueId>,
    text: Option<Arc<str>>,
}

impl<T> LabelCache<T> {
    pub(crate) fn new(sources: Arc<[Source]>) -> Self {
        Self {
            sources,
            nodes: Vec::new(),
            roots: Vec::new(),
            children: HashMap::new(),
            texts: Interner::default(),
        }
    }

    /// Starts a new slice; pass the result to [`Self::find`]. Invalidates earlier results.
    pub(crate) fn begin_slice<'t>(&mut self, slice: &Slice<'t>, operations: &Operations) -> SourceValues<'t> {
        if self.nodes.len() > NODES_MAX {
            *self = Self::new(Arc::clone(&self.sources));
        }
        self.roots.resize(operations.len(), UNKNOWN);
        SourceValues::new(slice, &self.sources)
    }

    /// Finds the combination of a row, which is given with its operation.
    #[inline]
    pub(crate) fn find(&mut self, (operation, row): (u32, u32), values: &mut SourceValues<'_>) -> Option<u32> {
        let mut node = *self.roots.get(operation as usize)?;
        while let Some(Node::Branch { source, otherwise }) = self.nodes.get(node as usize) {
            let value = values.get(*source, row);
            node = match value.and_then(|value| value.id(&mut self.texts)) {
                None => *otherwise,
                Some(id) => *self.children.get(&(node, id))?,
            };
        }
        (node != UNKNOWN).then_some(node)
    }

    /// Adds a row's combination after a cache miss. `make` must read the same sources for the same values.
    pub(crate) fn add(
        &mut self,
        slice: &Slice<'_>,
        operations: &Operations,
        (operation, row): (u32, u32),
        values: &mut SourceValues<'_>,
        make: impl FnOnce(&SpanValues<'_>) -> T,
    ) -> Option<u32> {
        let common = operations.get(operation)?;
        let reads = RefCell::new(Vec::<SourceRead>::new());
        let reader = RefCell::new((values, &mut self.texts));
        let read_source = |source: usize| {
            let mut reads = reads.borrow_mut();
            if let Some(known) = reads.iter().find(|read| read.source == source) {
                return known.text.clone();
            }
            let mut reader = reader.borrow_mut();
            let (values, texts) = &mut *reader;
            let value = values.get(source, row);
            let text = value.and_then(SourceValue::text);
            reads.push(SourceRead {
                source,
                id: value.and_then(|value| value.id(texts)),
                text: text.clone(),
            });
            text
        };
        let derived = make(&SpanValues {
            resource: &common.resource,
            name: std::str::from_utf8(slice.table.names().get(common.name)).unwrap_or_default(),
            kind: common.kind,
            status: common.status,
            read_source: &read_source,
        });
        let mut step = Step::Operation(operation);
        for read in reads.into_inner() {
            let branch = Node::Branch {
                source: read.source,
                otherwise: UNKNOWN,
            };
            let node = match self.child_at(step) {
                UNKNOWN => self.push(step, branch),
                known => known,
            };
            step = match read.id {
                None => Step::Without(node),
                Some(id) => Step::With(node, id),
            };
        }
        Some(self.push(step, Node::Leaf(derived)))
    }

    fn child_at(&self, step: Step) -> u32 {
        let known = match step {
            Step::Operation(operation) => self.roots.get(operation as usize),
            Step::With(node, id) => self.children.get(&(node, id)),
            Step::Without(node) => match self.nodes.get(node as usize) {
                Some(Node::Branch { otherwise, .. }) => Some(otherwise),
                _ => None,
            },
        };
        known.copied().unwrap_or(UNKNOWN)
    }

    fn push(&mut self, step: Step, node: Node<T>) -> u32 {
        let new = self.nodes.len() as u32;
        self.nodes.push(node);
        match step {
            Step::Operation(operation) => {
                if let Some(roots) = self.roots.get_mut(operation as usize) {
                    *roots = new;
                }
            }
            Step::With(node, id) => {
                self.children.insert((node, id), new);
            }
            Step::Without(node) => {
                if let Some(Node::Branch { otherwise, .. }) = self.nodes.get_mut(node as usize) {
                    *otherwise = new;
                }
            }
        }
        new
    }

    /// The value cached for a combination.
    #[inline]
    pub(crate) fn value_mut(&mut self, combination: u32) -> Option<&mut T> {
        match self.nodes.get_mut(combination as usize)? {
            Node::Leaf(derived) => Some(derived),
            Node::Branch { .. } => None,
        }
    }
}
