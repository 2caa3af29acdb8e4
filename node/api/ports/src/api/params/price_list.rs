//! The prices of models for the tenants of one request.

use model::TenantId;
use query::prices::{Price, Rates, with_rates};
use settings::prices::ModelPrice;

/// Prices by precedence, each for one tenant or for all.
pub(crate) type PriceList = [(Option<TenantId>, ModelPrice)];

/// Joins the lists of several tenants. Their common end, usually the default prices, is listed once.
pub(crate) fn join(mut lists: Vec<(&TenantId, Vec<ModelPrice>)>) -> Box<PriceList> {
    let mut common = Vec::new();
    while let Some(last) = lists.first().and_then(|(_, prices)| prices.last())
        && lists.iter().all(|(_, prices)| prices.last() == Some(last))
    {
        common.push((None, last.clone()));
        lists.iter_mut().for_each(|(_, prices)| drop(prices.pop()));
    }
    let own = lists
        .into_iter()
        .flat_map(|(tenant, prices)| prices.into_iter().map(|price| (Some(tenant.clone()), price)));
    own.chain(common.into_iter().rev()).collect()
}

/// The query with the prices as hints, if it reads a cost.
pub(crate) fn append(query: String, prices: &PriceList) -> String {
    let rates = |of: &ModelPrice| Rates {
        price: Price(of.per_million()),
        cache_write: of.cache_write,
    };
    with_rates(
        query,
        prices
            .iter()
            .map(|(tenant, price)| (tenant.as_ref(), &*price.model, rates(price))),
    )
}

/// The list for the web UI, which does not know the tenant of a span: a price of one tenant has only its `model`.
pub(crate) fn for_page(prices: &PriceList) -> serde_json::Value {
    let entries = prices.iter().map(|(tenant, price)| match tenant {
        Some(_) => serde_json::json!({"model": price.model}),
        None => serde_json::json!(price),
    });
    entries.collect()
}
