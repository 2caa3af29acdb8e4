//! Tests of `query::tags::names`.

use model::Scope;
use query::tags::names::TagNames;

#[test]
fn keys_with_ids_do_not_displace_the_others() {
    let mut names = TagNames::new(10);
    for key in (0..99)
        .map(|id| format!("cart.{id}.state"))
        .chain(["cart.size", "http.route"].map(String::from))
    {
        names.add(Scope::Span, &key.into());
    }
    assert_eq!(
        Vec::from_iter(names.names(Scope::Span).skip(8)),
        ["cart.size", "http.route"]
    );
}
