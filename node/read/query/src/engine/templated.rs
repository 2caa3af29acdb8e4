//! Reads `span:statement`, `span:statementID` and `span:error`, once for each distinct text among the rows that a query wants.

use std::cell::RefCell;
use std::sync::Arc;

use conventions::{ERROR_MESSAGE, ERROR_TYPE, STATEMENT, STATUS};
use hashbrown::HashMap;
use model::Scope;
use twox_hash::XxHash3_64;

use super::context::Context;
use super::read::Reader;
use crate::error::Result;
use crate::field::{Field, Intrinsic};
use crate::templates::{without_literals, without_numbers};
use crate::value::Static;

/// Below the length at which metrics cut a label, so that a label finds its spans.
const STATEMENT_BYTES_MAX: usize = 2000;
const MESSAGE_CHARS_MAX: usize = 200;
/// Texts with literals rarely repeat, so remembering all of them would only cost memory.
const REMEMBERED_MAX: usize = 1024;

pub(crate) struct Templated<'c> {
    which: Intrinsic,
    inputs: Vec<Vec<Reader<'c>>>,
    known: RefCell<HashMap<Vec<Arc<str>>, Static>>,
}

/// The inputs of an intrinsic. Each is the first of some fields that has a value.
pub(crate) fn inputs_of(which: Intrinsic) -> Vec<Vec<Field>> {
    let of_span = |keys: &[&str]| Vec::from_iter(keys.iter().map(|key| Field::attribute(Some(Scope::Span), key)));
    let of_event = |key| vec![Field::attribute(Some(Scope::Event), key)];
    match which {
        Intrinsic::Error => vec![
            [of_event("exception.type"), of_span(&ERROR_TYPE)].concat(),
            of_span(&STATUS[..2]),
            [
                of_event("exception.message"),
                vec![Field::intrinsic(Intrinsic::StatusMessage)],
                of_span(&ERROR_MESSAGE),
            ]
            .concat(),
        ],
        _ => vec![of_span(&STATEMENT)],
    }
}

impl<'c> Templated<'c> {
    pub(super) fn new(ctx: &Context<'c>, which: Intrinsic, rows: Option<&[u32]>) -> Result<Self> {
        let readers = |fields: &Vec<Field>| fields.iter().map(|field| Reader::new(ctx, field, rows)).collect();
        Ok(Self {
            which,
            inputs: inputs_of(which).iter().map(readers).collect::<Result<_>>()?,
            known: RefCell::default(),
        })
    }

    pub(super) fn read(&self, ctx: &Context<'c>, row: u32) -> Result<Static> {
        let texts = self
            .inputs
            .iter()
            .map(|readers| first_text(ctx, readers, row))
            .collect::<Result<Vec<_>>>()?;
        let mut known = self.known.borrow_mut();
        if let Some(value) = known.get(&texts) {
            return Ok(value.clone());
        }
        // A long statement takes milliseconds.
        ctx.budget.check()?;
        if known.len() >= REMEMBERED_MAX {
            known.clear();
        }
        let value = self.value(&texts);
        known.insert(texts, value.clone());
        Ok(value)
    }

    fn value(&self, texts: &[Arc<str>]) -> Static {
        let text = match texts {
            [class, http_status, message] => error(class, http_status, message),
            _ => without_literals(&texts[0]),
        };
        match self.which {
            _ if text.is_empty() => Static::Nil,
            Intrinsic::StatementId => Static::str(&format!("{:016x}", XxHash3_64::oneshot(text.as_bytes()))),
            _ if text.len() > STATEMENT_BYTES_MAX => {
                Static::str(&format!("{}…", &text[..text.floor_char_boundary(STATEMENT_BYTES_MAX)]))
            }
            _ => Static::str(&text),
        }
    }
}

/// Of several events, the last one counts.
fn first_text<'c>(ctx: &Context<'c>, readers: &[Reader<'c>], row: u32) -> Result<Arc<str>> {
    for reader in readers {
        let value = match reader.read(ctx, row)?.value {
            Static::List(values) => values.last().cloned().unwrap_or(Static::Nil),
            value => value,
        };
        match value {
            Static::Str(text) if !text.is_empty() => return Ok(text),
            Static::Int(number) => return Ok(number.to_string().into()),
            _ => {}
        }
    }
    Ok(Arc::default())
}

/// The type of an error and its message, unless the message names the type.
fn error(class: &str, http_status: &str, message: &str) -> String {
    // The conventions make the status the type of an error that is no exception.
    let is_http_error =
        (class.is_empty() || class == http_status) && http_status.parse().is_ok_and(|code: u16| code >= 400);
    let class = if is_http_error {
        &format!("HTTP {http_status}")
    } else {
        class
    };
    let masked = |text| without_numbers(text, MESSAGE_CHARS_MAX);
    match message.split_once(class) {
        Some((before, after)) => format!("{}{class}{}", masked(before), masked(after)),
        None if message.is_empty() => class.to_owned(),
        None => format!("{class}: {}", masked(message)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_the_digits_of_its_type_only() {
        assert_eq!(error("S3Error", "500", "no key a-17"), "S3Error: no key #");
        assert_eq!(error("S3Error", "", "S3Error: try 2"), "S3Error: try #");
        assert_eq!(error("503", "503", ""), "HTTP 503");
        assert_eq!(error("", "200", "order 7 is gone"), "order # is gone");
        assert_eq!(error("", "200", ""), "");
    }
}
