//! Reads `span:statement`, `span:statementID` and `span:error`: [`fingerprint`]s, once for each distinct text among the rows that a
//! query wants. A span without a text of its own may take another's, which the classifier names.

use std::cell::RefCell;
use std::sync::Arc;

use conventions::STATEMENT;
use fingerprint::{ErrorTexts, Source, StatementTexts};
use hashbrown::HashMap;
use model::Scope;

use super::context::Context;
use super::errors::failed_rows;
use super::read::Reader;
use crate::error::Result;
use crate::field::source::Template;
use crate::field::{Field, Intrinsic};
use crate::value::Static;

/// Texts with literals rarely repeat, so remembering all of them would only cost memory.
const REMEMBERED_MAX: usize = 1024;

pub(crate) struct Templated<'c> {
    which: Template,
    texts: Texts<'c>,
    /// By row: the row whose texts it takes.
    lenders: HashMap<u32, u32>,
}

enum Texts<'c> {
    Error(Box<TextReader<'c, Static, 7>>),
    Statement(Box<TextReader<'c, Static, 3>>),
}

fn field_of(source: &Source) -> Field {
    match source {
        Source::Span(key) => Field::attribute(Some(Scope::Span), key),
        Source::Event(key) => Field::attribute(Some(Scope::Event), key),
        Source::StatusMessage => Field::intrinsic(Intrinsic::StatusMessage),
    }
}

/// The fields that an intrinsic is made from.
pub(crate) fn inputs_of(which: Template) -> Vec<Field> {
    let sources = match which {
        Template::Error => ErrorTexts::sources().concat(),
        Template::Statement | Template::StatementId => StatementTexts::sources().concat(),
    };
    sources.iter().map(field_of).collect()
}

impl<'c> Templated<'c> {
    pub(super) fn new(ctx: &Context<'c>, which: Template, rows: Option<&[u32]>) -> Result<Self> {
        let lenders = match which {
            Template::Error => {
                let described = failed_rows(ctx, rows)?
                    .into_iter()
                    .map(|failed| (failed.row, failed.described_by));
                described.filter(|(row, lender)| row != lender).collect()
            }
            Template::Statement | Template::StatementId => statement_lenders(ctx, rows)?,
        };
        let with_lenders = rows.map(|rows| {
            let mut all = Vec::from_iter(rows.iter().chain(lenders.values()).copied());
            all.sort_unstable();
            all.dedup();
            all
        });
        let rows = with_lenders.as_deref();
        let texts = match which {
            Template::Error => Texts::Error(TextReader::new(ctx, ErrorTexts::sources(), rows)?.into()),
            Template::Statement | Template::StatementId => {
                Texts::Statement(TextReader::new(ctx, StatementTexts::sources(), rows)?.into())
            }
        };
        Ok(Self { which, texts, lenders })
    }

    pub(super) fn read(&self, ctx: &Context<'c>, row: u32) -> Result<Static> {
        let lender = self.lenders.get(&row).copied();
        match &self.texts {
            Texts::Error(reader) => reader.read(ctx, lender.unwrap_or(row), |texts| {
                self.value(&ErrorTexts::new(texts).fingerprint())
            }),
            Texts::Statement(reader) => {
                let read = |row| reader.read(ctx, row, |texts| self.value(&StatementTexts::new(texts).fingerprint()));
                match (read(row)?, lender) {
                    (Static::Nil, Some(lender)) => read(lender),
                    (own, _) => Ok(own),
                }
            }
        }
    }

    fn value(&self, text: &str) -> Static {
        match self.which {
            _ if text.is_empty() => Static::Nil,
            Template::StatementId => Static::str(&format!("{:016x}", fingerprint::id(text))),
            Template::Error | Template::Statement => Static::str(&fingerprint::shown(text)),
        }
    }
}

fn statement_lenders(ctx: &Context<'_>, rows: Option<&[u32]>) -> Result<HashMap<u32, u32>> {
    let keys = ctx.chunk.possible_attribute_keys(Scope::Span)?;
    if !keys.iter().any(|key| STATEMENT.contains(&&**key)) {
        return Ok(HashMap::new());
    }
    let verdicts = ctx.verdict_table(rows)?;
    let with_lender = |row: u32| Some((row, verdicts.statement_row(row)?));
    Ok(match rows {
        Some(rows) => rows.iter().copied().filter_map(with_lender).collect(),
        None => (0..ctx.rows as u32).filter_map(with_lender).collect(),
    })
}

/// Reads `N` texts of a row, and remembers the value that was computed from them.
pub(super) struct TextReader<'c, T, const N: usize> {
    /// For each text: the first of these that has a value counts.
    inputs: Vec<Vec<(Source, Reader<'c>)>>,
    known: RefCell<HashMap<[Arc<str>; N], T>>,
}

impl<'c, T: Clone, const N: usize> TextReader<'c, T, N> {
    pub(super) fn new(ctx: &Context<'c>, sources: [Vec<Source>; N], rows: Option<&[u32]>) -> Result<Self> {
        let readers = |sources: &Vec<Source>| {
            sources
                .iter()
                .map(|source| Ok((*source, Reader::new(ctx, &field_of(source), rows)?)))
                .collect()
        };
        Ok(Self {
            inputs: sources.iter().map(readers).collect::<Result<_>>()?,
            known: RefCell::default(),
        })
    }

    /// `compute` must be the same function in every call.
    pub(super) fn read(&self, ctx: &Context<'c>, row: u32, compute: impl FnOnce([&str; N]) -> T) -> Result<T> {
        let mut texts: [Arc<str>; N] = std::array::from_fn(|_| Arc::default());
        for (text, readers) in texts.iter_mut().zip(&self.inputs) {
            *text = first_text(ctx, readers, row)?;
        }
        let mut known = self.known.borrow_mut();
        if let Some(value) = known.get(&texts) {
            return Ok(value.clone());
        }
        // A long statement takes a millisecond.
        ctx.budget.check()?;
        if known.len() >= REMEMBERED_MAX {
            known.clear();
        }
        let value = compute(texts.each_ref().map(|text| &**text));
        known.insert(texts, value.clone());
        Ok(value)
    }
}

/// Of several events, the last one counts.
fn first_text<'c>(ctx: &Context<'c>, readers: &[(Source, Reader<'c>)], row: u32) -> Result<Arc<str>> {
    for (source, reader) in readers {
        let value = match reader.read(ctx, row)?.value {
            Static::List(values) => values.last().cloned().unwrap_or(Static::Nil),
            value => value,
        };
        match value {
            Static::Str(text) if !text.is_empty() => {
                return Ok(String::from_utf8_lossy(&source.extract(text.as_bytes())).into());
            }
            Static::Int(number) => return Ok(number.to_string().into()),
            _ => {}
        }
    }
    Ok(Arc::default())
}
