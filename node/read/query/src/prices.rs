//! The prices of models, from which `llm:cost` is computed.
//!
//! Prices are hints of the query: `with(price="gpt-4o* 2.5 10 1.25")`. The node that is asked appends those of its settings,
//! so they travel with the query's text and all nodes use the same ones, even while the settings change.

use std::sync::Arc;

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

/// Patterns of models with their prices; the first that matches counts.
#[derive(Clone, Debug, Default)]
pub struct Prices(Arc<[(KeyPattern, Price)]>);

impl Prices {
    /// Errors: [`Error::Invalid`] for a malformed hint in a query that reads `llm:cost`.
    pub(crate) fn new(query: &Query) -> Result<Self> {
        let hints = query.price_hints();
        let prices: Option<_> = hints.iter().map(|hint| parse(&hint.value)).collect();
        prices.map(Self).ok_or_else(|| {
            Error::invalid(
                "a price has a model and the prices of a million input, output and cached tokens: price=\"gpt-4o 2.5 10 1.25\"",
            )
        })
    }

    pub fn get(&self, model: &str) -> Option<Price> {
        let found = self.0.iter().find(|(pattern, _)| pattern.matches(model.as_bytes()));
        found.map(|(_, price)| *price)
    }
}

fn parse(hint: &Static) -> Option<(KeyPattern, Price)> {
    let Static::Str(text) = hint else { return None };
    let mut words = text.rsplitn(4, ' ');
    let mut number = || words.next()?.parse().ok().filter(|price| (0.0..=1e12).contains(price));
    let [cached, output, input] = [number()?, number()?, number()?];
    Some((KeyPattern::new(words.next()?), Price([input, output, cached])))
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
    let parsed = text.contains("llm:cost").then(|| crate::parse(&text).ok()).flatten();
    let Some(mut query) = parsed.filter(Query::reads_cost) else {
        return text;
    };
    query
        .hints
        .extend(prices.map(|(model, Price([input, output, cached]))| Hint {
            key: HINT.to_owned(),
            value: Static::str(&format!("{model} {input} {output} {cached}")),
        }));
    query.to_string()
}

/// The reason why an answer that lacks the cost of this model is partial.
pub fn unpriced_note(model: &str) -> String {
    format!("{UNPRICED}{model:?}: add it to prices in the limits")
}

pub fn is_unpriced_note(reason: &str) -> bool {
    reason.starts_with(UNPRICED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_querys_own_prices_come_before_those_of_the_settings() {
        let settings = || [("big *", Price([2.5, 10.0, 0.125]))].into_iter();
        let text = r#"{ llm:cost > 1 } with(price="big one 1 2 3")"#;
        let prices = Prices::new(&crate::parse(&with_prices(text.to_owned(), settings())).unwrap()).unwrap();
        let costs =
            ["big one", "big two", "small"].map(|model| Some(prices.get(model)?.cost([1_000_000, 0, 8_000_000])));
        assert_eq!(costs, [Some(25.0), Some(3.5), None]);
        let unrelated = r#"{name="llm:cost"} with(price=1)"#;
        assert_eq!(with_prices(unrelated.to_owned(), settings()), unrelated);
        assert!(Prices::new(&crate::parse(unrelated).unwrap()).is_ok());
    }

    #[test]
    fn a_malformed_price_is_refused() {
        for hint in ["1", r#""m 1 2""#, r#""1 2 3""#, r#""m 1 -2 3""#, r#""m NaN 2 3""#] {
            let query = crate::parse(&format!("{{ llm:cost > 1 }} with(price={hint})")).unwrap();
            assert!(Prices::new(&query).is_err(), "{hint}");
        }
    }
}
