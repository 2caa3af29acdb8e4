//! Tests of `query::prices`.

use model::TenantId;
use query::prices::{Price, Prices, Rates, with_prices, with_rates};

#[test]
fn a_querys_own_prices_come_before_those_of_the_settings() {
    let settings = || [("big *", Price([2.5, 10.0, 0.125]))].into_iter();
    let text = r#"{ llm:cost > 1 } with(price="big one 1 2 3")"#;
    let prices = Prices::new(&query::parse(&with_prices(text.to_owned(), settings())).unwrap()).unwrap();
    let costs = ["big one", "big two", "small"].map(|model| Some(prices.get(model)?.cost([1_000_000, 0, 8_000_000])));
    assert_eq!(costs, [Some(25.0), Some(3.5), None]);
    let unrelated = r#"{name="llm:cost"} with(price=1)"#;
    assert_eq!(with_prices(unrelated.to_owned(), settings()), unrelated);
    assert!(Prices::new(&query::parse(unrelated).unwrap()).is_ok());
}

proptest::proptest! {
    #[test]
    fn a_tenant_has_its_own_rates(model in "(m|3| |write=1|tenant=a){1,4}", cache_write in proptest::option::of(0.0..9.0)) {
        let [a, b] = ["a", "b"].map(|name| TenantId::new(name).unwrap());
        let [own, common] = [10.0, 1.0].map(|price| Rates { price: Price([price; 3]), cache_write });
        let text = with_rates("{ llm:cost > 1 }".to_owned(), [(Some(&b), &*model, own), (None, &model, common)].into_iter());
        let prices = Prices::new(&query::parse(&text).unwrap()).unwrap();
        assert_eq!([Some(&a), Some(&b), None].map(|tenant| prices.rates(tenant, &model)), [Some(common), Some(own), None]);
    }
}

#[test]
fn a_malformed_price_is_refused() {
    for hint in [
        "1",
        r#""m 1 2""#,
        r#""1 2 3""#,
        r#""m 1 -2 3""#,
        r#""m NaN 2 3""#,
        r#""m 1 2 3 write=x""#,
    ] {
        let query = query::parse(&format!("{{ llm:cost > 1 }} with(price={hint})")).unwrap();
        assert!(Prices::new(&query).is_err(), "{hint}");
    }
}
