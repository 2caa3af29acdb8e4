//! Tests of `vivace_search::queries::export::file`, whose files are read back by the Parquet library.

use bytes::Bytes;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::record::{Field, Row};
use proptest::prelude::*;
use query::budget::Budget;
use query::flat::{Attributes, FlatSpan, FlatSpans, Nested, Text};
use vivace_search::queries::export::file::{EncodedRowGroup, SpanFile};

const TEXT: &str = "abcabc0123456789abcdefghijklmnopqrstuvwxyz";

fn any_text() -> impl Strategy<Value = Text> {
    (0..30u32, 0..12u32).prop_map(|(start, length)| Text {
        start,
        end: start + length,
    })
}

fn any_attributes() -> impl Strategy<Value = Attributes> {
    proptest::collection::vec((any_text(), any_text()), 0..20)
}

fn any_nested() -> impl Strategy<Value = Vec<Nested>> {
    let nested = (0..9u64, any_text(), any_attributes()).prop_map(|(unix_nanos, name, attributes)| Nested {
        unix_nanos,
        name,
        trace_id: name,
        span_id: name,
        attributes,
    });
    proptest::collection::vec(nested, 0..3)
}

prop_compose! {
    fn any_span()(
        (trace_id, span_id, name) in (any_text(), any_text(), any_text()),
        parent_span_id in proptest::option::of(any_text()),
        (start_unix_nanos, duration_nanos) in (0..99u64, proptest::option::of(0..99i64)),
        resource in 0..2usize,
        attributes in any_attributes(),
        (events, links) in (any_nested(), any_nested()),
    ) -> FlatSpan {
        let ids = FlatSpan { trace_id, span_id, parent_span_id, ..FlatSpan::default() };
        FlatSpan { name, start_unix_nanos, duration_nanos, resource, attributes, events, links, ..ids }
    }
}

/// The values of a field in order, with brackets around each list.
fn words_of(field: &Field) -> String {
    let words = |fields: Vec<&Field>| fields.into_iter().map(words_of).collect::<String>();
    match field {
        Field::Null => "null ".to_owned(),
        Field::Str(text) => format!("'{text}' "),
        Field::Long(number) => format!("{number} "),
        Field::Group(row) => words_of_row(row),
        Field::ListInternal(list) => format!("[{}]", words(list.elements().iter().collect())),
        Field::MapInternal(map) => {
            let pairs = map.entries().iter().flat_map(|(key, value)| [key, value]);
            format!("[{}]", words(pairs.collect()))
        }
        other => panic!("{other:?}"),
    }
}

fn words_of_row(row: &Row) -> String {
    row.get_column_iter().map(|(_, field)| words_of(field)).collect()
}

fn expected_words(flat: &FlatSpans, span: &FlatSpan) -> String {
    let text = |text: Text| format!("'{}' ", String::from_utf8_lossy(text.of(&flat.text)));
    let number = |number: Option<i64>| number.map_or("null ".to_owned(), |number| format!("{number} "));
    let list = |items: Vec<String>| format!("[{}]", items.concat());
    let map = |pairs: &Attributes| list(pairs.iter().map(|(key, value)| text(*key) + &text(*value)).collect());
    let event = |event: &Nested| format!("{} {}{}", event.unix_nanos, text(event.name), map(&event.attributes));
    let link = |link: &Nested| [text(link.trace_id), text(link.span_id), map(&link.attributes)].concat();
    let start = span.start_unix_nanos.cast_signed();
    [
        [span.trace_id, span.span_id].map(text).concat(),
        span.parent_span_id.map_or(number(None), text),
        [span.service, span.name, span.kind].map(text).concat(),
        number(Some(start)),
        number(span.duration_nanos.map(|duration| start + duration)),
        number(span.duration_nanos),
        [span.status, span.status_message].map(text).concat(),
        [span.scope_name, span.scope_version].map(text).concat(),
        map(&flat.resources[span.resource]),
        map(&span.attributes),
        list(span.events.iter().map(event).collect()),
        list(span.links.iter().map(link).collect()),
    ]
    .concat()
}

fn assert_is_read_back(flat: FlatSpans) {
    let expected = Vec::from_iter(flat.spans.iter().map(|span| expected_words(&flat, span)));
    let mut file = SpanFile::new().unwrap();
    let encoded = EncodedRowGroup::new(flat, &Budget::default()).unwrap();
    let bytes = [file.append(encoded).unwrap(), file.finish().unwrap().unwrap()].concat();
    let reader = SerializedFileReader::new(Bytes::from(bytes)).unwrap();
    let rows = reader.get_row_iter(None).unwrap();
    assert!(rows.map(|row| words_of_row(&row.unwrap())).eq(expected));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn any_spans_are_read_back(
        spans in proptest::collection::vec(any_span(), 1..40),
        resources in proptest::collection::vec(any_attributes(), 2),
    ) {
        assert_is_read_back(FlatSpans { spans, resources, text: TEXT.into(), ..FlatSpans::default() });
    }
}

#[test]
fn a_column_outgrows_its_pages_and_its_dictionary() {
    let text = String::from_iter((0..10_000).map(|number| number.to_string()));
    let span = |start: u32| {
        let long = Text {
            start,
            end: start + 4_000,
        };
        FlatSpan {
            span_id: long,
            attributes: vec![(Text::default(), long); start as usize % 3],
            ..FlatSpan::default()
        }
    };
    assert_is_read_back(FlatSpans {
        spans: (0..2_000).map(span).collect(),
        resources: vec![Vec::new()],
        text: text.into(),
        ..FlatSpans::default()
    });
}
