//! The entry for the fuzzer (`fuzz/`) and for the property test: any bytes as a request, as a query and as a grant's filter.

use std::sync::LazyLock;

use crate::{Keys, Redactor, with_resource};

static REDACTOR: LazyLock<Redactor> = LazyLock::new(|| {
    let text =
        "limits: {redact_key_file: k, defaults: {redact: [{attribute: 'a*', with: hash}, {attribute: b, with: drop},
        {pattern: 'c+d', with: hash}, {named: card-numbers}, {named: url-credentials}, {named: header-credentials},
        {named: attribute-credentials}, {named: command-credentials}, {named: known-tokens}]}}";
    let rules = settings::parse(text)
        .expect("the rules are valid")
        .limits
        .defaults
        .redact;
    let keys = Keys::parse(&"k".repeat(32)).expect("the key is long enough");
    Redactor::new(&rules, keys).expect("the patterns are valid")
});

/// An edited request can be read again, and a rewritten query or filter parses.
pub fn redaction(bytes: &[u8]) {
    if let Ok(Some(redacted)) = REDACTOR.request(bytes, |_| {}) {
        assert!(REDACTOR.request(&redacted, |_| {}).is_ok());
    }
    if let Ok(Some((rest, _))) = model::ownership::without_outlines(bytes) {
        assert_eq!(model::ownership::without_outlines(&rest), Ok(None));
    }
    let view_keys = ["c".to_owned()];
    let fixed = [("a".to_owned(), "b".to_owned())].into();
    if let Ok(edited) = with_resource(bytes, &fixed, &view_keys) {
        assert_eq!(with_resource(&edited, &fixed, &view_keys).as_ref(), Ok(&edited));
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    drop(REDACTOR.text(text));
    drop(REDACTOR.query(text));
    if let Ok(Some(filter)) = query::view::with_claims(text, |name| vec![name.to_owned()]) {
        drop(query::view::View::new(vec![(filter, Vec::new())]));
    }
}
