//! The prices of models, from which `llm:cost` is computed.
//!
//! Prices are hints of the query: `with(price="gpt-4o* 2.5 10 1.25")`. The node that is asked appends those of its settings,
//! so they travel with the query's text and all nodes use the same ones, even while the settings change.
//! A hint may end in `write=3.75`, the price of tokens written to the cache, and then in `tenant=a`, which limits it to one tenant.

use std::sync::Arc;

use model::TenantId;
use model::key_pattern::KeyPattern;

use crate::ast::{Hint, Query};
use crate::error::{Error, Result};
use crate::field::{Field, Intrinsic};
use crate::value::Static;

const HINT: &str = "price";
const UNPRICED: &str = "no price for the model ";

/// The prices of a million input, output and cached tokens.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Price(pub [f64; 3]);

impl Price {
    /// The cost of tokens as [`model::llm::Call::billed`] returns them.
    pub fn cost(self, tokens: [u64; 3]) -> f64 {
        let parts = self
            .0
            .into_iter()
            .zip(tokens)
            .map(|(price, count)| price * count as f64);
        parts.sum::<f64>() / 1e6
    }
}

/// A [`Price`] with that of a million input tokens that are written to the cache.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rates {
    pub price: Price,
    /// `None`: they cost as much as other input.
    pub cache_write: Option<f64>,
}

impl Rates {
    /// [`Price::cost`], where `written` of the uncached input tokens went to the cache.
    pub fn cost(self, [uncached, output, cached]: [u64; 3], written: u64) -> f64 {
        let (written, price) = self
            .cache_write
            .map_or((0, 0.0), |price| (written.min(uncached), price));
        self.price.cost([uncached - written, output, cached]) + price * written as f64 / 1e6
    }
}

/// Patterns of models with their prices; the first that matches counts.
#[derive(Clone, Debug, Default)]
pub struct Prices(Arc<[Entry]>);

#[derive(Debug)]
pub struct Entry {
    /// `None`: every tenant.
    tenant: Option<String>,
    models: KeyPattern,
    rates: Rates,
}

impl Prices {
    /// Errors: [`Error::Invalid`] for a malformed hint in a query that reads `llm:cost`.
    pub fn new(query: &Query) -> Result<Self> {
        let hints = query.price_hints();
        let prices: Option<_> = hints.iter().map(|hint| parse(&hint.value)).collect();
        prices.map(Self).ok_or_else(|| {
            Error::invalid(
                "a price has a model and the prices of a million input, output and cached tokens, and optionally of cache writes: price=\"gpt-4o 2.5 10 1.25 write=3\"",
            )
        })
    }

    pub fn get(&self, model: &str) -> Option<Price> {
        self.rates(None, model).map(|rates| rates.price)
    }

    /// For spans of an unknown tenant, a model whose price depends on the tenant has none.
    pub fn rates(&self, tenant: Option<&TenantId>, model: &str) -> Option<Rates> {
        for entry in self.0.iter().filter(|entry| entry.models.matches(model.as_bytes())) {
            match &entry.tenant {
                Some(only) if only != tenant?.as_str() => {}
                _ => return Some(entry.rates),
            }
        }
        None
    }
}

pub fn parse(hint: &Static) -> Option<Entry> {
    let Static::Str(text) = hint else { return None };
    let mut text: &str = text;
    let [tenant, cache_write] = ["tenant=", "write="].map(|name| {
        let (rest, last) = text.rsplit_once(' ')?;
        last.strip_prefix(name).inspect(|_| text = rest)
    });
    let number = |word: &str| word.parse().ok().filter(|price| (0.0..=1e12).contains(price));
    let mut words = text.rsplitn(4, ' ');
    let [cached, output, input] = [words.next()?, words.next()?, words.next()?].map(number);
    Some(Entry {
        tenant: tenant.map(str::to_owned),
        models: KeyPattern::new(words.next()?),
        rates: Rates {
            price: Price([input?, output?, cached?]),
            cache_write: cache_write.map_or(Some(None), |word| number(word).map(Some))?,
        },
    })
}

impl Query {
    pub(crate) fn reads_cost(&self) -> bool {
        self.fields().contains(&Field::intrinsic(Intrinsic::LlmCost))
    }

    /// None unless the query reads `llm:cost`.
    pub(crate) fn price_hints(&self) -> Vec<Hint> {
        let hints = Vec::from_iter(self.hints.iter().filter(|hint| hint.key == HINT).cloned());
        if hints.is_empty() || self.reads_cost() {
            hints
        } else {
            Vec::new()
        }
    }
}

/// The query with these prices after its own. A text that is no query, or reads no cost, is returned as it is.
pub fn with_prices<'p>(text: String, prices: impl Iterator<Item = (&'p str, Price)>) -> String {
    let cache_write = None;
    with_rates(
        text,
        prices.map(|(model, price)| (None, model, Rates { price, cache_write })),
    )
}

/// [`with_prices`] with the prices of cache writes, each for one tenant or for all.
pub fn with_rates<'p>(text: String, rates: impl Iterator<Item = (Option<&'p TenantId>, &'p str, Rates)>) -> String {
    let parsed = text.contains("llm:cost").then(|| crate::parse(&text).ok()).flatten();
    let Some(mut query) = parsed.filter(Query::reads_cost) else {
        return text;
    };
    for (tenant, model, rates) in rates {
        let [input, output, cached] = rates.price.0;
        let write = rates
            .cache_write
            .map(|price| format!(" write={price}"))
            .unwrap_or_default();
        let tenant = tenant
            .map(|tenant| format!(" tenant={}", tenant.as_str()))
            .unwrap_or_default();
        query.hints.push(Hint {
            key: HINT.to_owned(),
            value: Static::str(&format!("{model} {input} {output} {cached}{write}{tenant}")),
        });
    }
    query.to_string()
}

/// The reason why an answer that lacks the cost of this model is partial.
pub fn unpriced_note(model: &str) -> String {
    format!("{UNPRICED}{model:?}: add it to prices in the limits")
}

pub fn is_unpriced_note(reason: &str) -> bool {
    reason.starts_with(UNPRICED)
}
