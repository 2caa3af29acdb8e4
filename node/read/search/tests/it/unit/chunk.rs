//! Tests a live table's columns as queries see them.

use model::Scope;
use model::SpanTable;
use model::Value;
use model::column::Column;
use model::column::DictView;
use model::column::OwnedValues;
use model::column::Rows;
use model::column::Values;
use model::column::gather;
use model::column::slice_at;
use model::proto::{write_bytes, write_fixed64, write_varint_field};
use model::value::key_value;
use query::budget::Budget;
use query::source::Chunk;
use query::source::ColumnRead;
use query::source::ColumnRef;
use std::sync::Arc;
use vivace_search::chunk::expansion::Expansion;
use vivace_search::chunk::{TableChunk, viewed};

/// `(row, value)` of every column of `column`, as text.
fn check(table: &SpanTable, column: ColumnRef) -> Vec<(u32, String)> {
    let chunk = TableChunk::new(table);
    let mut found = Vec::new();
    for column in chunk.read_column(ColumnRead::all(&column)).unwrap() {
        let view = column.view();
        for position in 0..view.values.len() {
            let row = match view.rows {
                Rows::All => position as u32,
                Rows::Sparse(rows) => rows[position],
            };
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let value = match view.values {
                Values::Dict {
                    ids,
                    dict: DictView::Bytes { offsets, bytes },
                } => text(slice_at(offsets, bytes, ids[position] as usize)),
                Values::Dict {
                    ids,
                    dict: DictView::Values(values),
                } => match &values[ids[position] as usize] {
                    Some(Value::String(text)) => text.clone(),
                    other => format!("{other:?}"),
                },
                Values::Bytes { offsets, bytes } => text(slice_at(offsets, bytes, position)),
                Values::Raw { offsets, bytes } => format!("raw{:?}", slice_at(offsets, bytes, position)),
                Values::Int(values) => values[position].to_string(),
                Values::Double(values) => values[position].to_string(),
                Values::Bool(values) => values[position].to_string(),
                Values::Fixed8(values) => format!("{}", values[position][7]),
                Values::Fixed16(values) => format!("{}", values[position][15]),
            };
            found.push((row, value));
        }
    }
    found
}

fn attribute(scope: Scope, key: &str) -> ColumnRef {
    ColumnRef::Attribute(scope, Arc::from(key))
}

fn table() -> SpanTable {
    let text = |text: &str| Value::String(text.into());
    let mut resource = Vec::new();
    write_bytes(&mut resource, 1, &key_value(b"service.name", &text("cart")));
    let mut scope = Vec::new();
    write_bytes(&mut scope, 1, b"lib");
    write_bytes(&mut scope, 2, b"1.2");
    let mut event = Vec::new();
    write_fixed64(&mut event, 1, 1_500);
    write_bytes(&mut event, 2, b"exception");
    write_bytes(&mut event, 3, &key_value(b"exception.type", &text("IO")));
    let mut link = Vec::new();
    write_bytes(&mut link, 1, &[9; 16]);
    write_bytes(&mut link, 2, &[8; 8]);
    write_bytes(&mut link, 4, &key_value(b"why", &Value::Int(3)));
    let mut span = Vec::new();
    write_bytes(&mut span, 1, &[1; 16]);
    write_bytes(&mut span, 2, &[2; 8]);
    write_bytes(&mut span, 5, b"GET /");
    write_varint_field(&mut span, 6, 2);
    write_fixed64(&mut span, 7, 1_000);
    write_fixed64(&mut span, 8, 3_000);
    write_bytes(&mut span, 9, &key_value(b"http.status", &Value::Int(500)));
    write_bytes(&mut span, 9, &key_value(b"http.status", &text("again")));
    write_bytes(&mut span, 9, &key_value(b"http.status", &Value::Int(501)));
    write_bytes(&mut span, 11, &event);
    write_bytes(&mut span, 11, &event);
    write_bytes(&mut span, 13, &link);
    write_bytes(&mut span, 15, &[0x18, 2]);
    let mut table = SpanTable::new();
    let resource = table.intern_resource(Some(&resource), b"");
    let none = table.intern_resource(None, b"");
    let scope = table.intern_scope(Some(&scope), b"");
    let mut plain = Vec::new();
    write_bytes(&mut plain, 1, &[1; 16]);
    write_bytes(&mut plain, 2, &[3; 8]);
    table.append(none, scope, &plain).unwrap();
    table.append(resource, scope, &span).unwrap();
    table
}

#[test]
fn a_live_table_provides_every_query_column() {
    let table = table();
    let one = |row: u32, value: &str| (row, value.to_owned());
    assert_eq!(check(&table, ColumnRef::Name), [one(0, ""), one(1, "GET /")]);
    assert_eq!(check(&table, ColumnRef::Kind), [one(0, "0"), one(1, "2")]);
    assert_eq!(check(&table, ColumnRef::Status), [one(0, "0"), one(1, "2")]);
    assert_eq!(check(&table, ColumnRef::Start), [one(0, "0"), one(1, "1000")]);
    assert_eq!(check(&table, ColumnRef::Duration), [one(0, "0"), one(1, "2000")]);
    assert_eq!(check(&table, ColumnRef::SpanId), [one(0, "3"), one(1, "2")]);
    assert_eq!(
        check(&table, ColumnRef::EventName),
        [one(1, "exception"), one(1, "exception")]
    );
    assert_eq!(
        check(&table, ColumnRef::EventTimeSinceStart),
        [one(1, "500"), one(1, "500")]
    );
    assert_eq!(check(&table, ColumnRef::LinkTraceId), [one(1, "9")]);
    assert_eq!(check(&table, ColumnRef::LinkSpanId), [one(1, "8")]);
    assert_eq!(
        check(&table, ColumnRef::InstrumentationName),
        [one(0, "lib"), one(1, "lib")]
    );
    assert_eq!(
        check(&table, ColumnRef::InstrumentationVersion),
        [one(0, "1.2"), one(1, "1.2")]
    );
    assert_eq!(
        check(&table, attribute(Scope::Resource, "service.name")),
        [one(0, "None"), one(1, "cart")]
    );
    assert_eq!(
        check(&table, attribute(Scope::Event, "exception.type")),
        [one(1, "IO"), one(1, "IO")]
    );
    assert_eq!(check(&table, attribute(Scope::Link, "why")), [one(1, "3")]);
    // Two types under one key are two columns. A second value of the same type is stored in the overflow and read from
    // there.
    assert_eq!(
        check(&table, attribute(Scope::Span, "http.status")),
        [one(1, "again"), one(1, "500"), one(1, "501")]
    );
    assert_eq!(check(&table, attribute(Scope::Span, "absent")), []);
    assert_eq!(check(&table, attribute(Scope::Resource, "absent")), []);
}

#[test]
fn keys_are_listed_by_scope() {
    let table = table();
    let keys = |scope| -> Vec<String> {
        let keys = TableChunk::new(&table).attribute_keys(scope).unwrap();
        keys.iter().map(|key| key.to_string()).collect()
    };
    assert_eq!(keys(Scope::Span), ["http.status"]);
    assert_eq!(keys(Scope::Resource), ["service.name"]);
    assert_eq!(keys(Scope::Event), ["exception.type"]);
    assert_eq!(keys(Scope::Link), ["why"]);
    assert!(keys(Scope::Instrumentation).is_empty());
}

/// Appends a span with `text` under each key, and as the `content` of an event.
fn append_call(table: &mut SpanTable, keys: &[String], event_name: &str, text: &str) {
    let (mut span, mut event, text) = (Vec::new(), Vec::new(), Value::String(text.to_owned()));
    write_bytes(&mut span, 1, &[1; 16]);
    write_bytes(&mut span, 2, &[1 + table.len() as u8; 8]);
    for key in keys {
        write_bytes(&mut span, 9, &key_value(key.as_bytes(), &text));
    }
    write_bytes(&mut event, 2, event_name.as_bytes());
    write_bytes(&mut event, 3, &key_value(b"content", &text));
    write_bytes(&mut span, 11, &event);
    let (resource, scope) = (table.intern_resource(None, b""), table.intern_scope(None, b""));
    table.append(resource, scope, &span).unwrap();
}

#[test]
fn llm_messages_are_columns_up_to_the_snapshot() {
    let keys = Vec::from_iter((0..20).map(|at| format!("llm.input_messages.{at}.content")));
    let mut table = SpanTable::new();
    append_call(&mut table, &keys[..15], "gen_ai.choice", "a");
    let extent = table.extent();
    append_call(&mut table, &keys, "login", "b");
    for column in [attribute(Scope::Span, &keys[0]), attribute(Scope::Event, "content")] {
        assert_eq!(check(&table, column), [(0, "a".to_owned()), (1, "b".to_owned())]);
    }
    let budget = Budget::default();
    let expansion = Expansion::new(&budget);
    let chunk = TableChunk::from(table.prefix(extent)).expanding_into(&expansion);
    assert_eq!(
        [Scope::Span, Scope::Event].map(|scope| chunk.attribute_keys(scope).unwrap().len()),
        [15, 1]
    );
    for (at, key) in keys.iter().enumerate() {
        assert_eq!(
            chunk
                .read_column(ColumnRead::all(&attribute(Scope::Span, key)))
                .unwrap()
                .len(),
            usize::from(at < 15)
        );
    }
}

#[test]
fn a_query_is_charged_for_the_llm_messages_that_it_reads() {
    let mut table = SpanTable::new();
    (0..20).for_each(|_| {
        append_call(
            &mut table,
            &["input.value".to_owned()],
            "gen_ai.choice",
            &"x".repeat(10_000),
        )
    });
    let budget = Budget::new(query::budget::Limits {
        memory_max: 100_000,
        ..Default::default()
    });
    for (column, fits) in [
        (attribute(Scope::Span, "input.value"), false),
        (attribute(Scope::Event, "content"), false),
        (attribute(Scope::Span, "output.value"), true),
        (ColumnRef::EventName, true),
    ] {
        let expansion = Expansion::new(&budget);
        assert_eq!(
            TableChunk::new(&table)
                .expanding_into(&expansion)
                .read_column(ColumnRead::all(&column))
                .is_ok(),
            fits,
            "{column:?}"
        );
    }
}

#[test]
fn a_view_hides_the_content_of_llm_events_only() {
    let mut table = SpanTable::new();
    append_call(&mut table, &["input.value".to_owned()], "gen_ai.choice", "secret");
    append_call(&mut table, &[], "login", "open");
    let view = query::view::View::new(vec![("{ }".to_owned(), vec!["llm:messages".to_owned()])]).unwrap();
    let shown = viewed::with_view(
        &view,
        &TableChunk::new(&table),
        &Budget::default(),
        |chunk: &dyn Chunk| {
            assert!(
                chunk
                    .read_column(ColumnRead::all(&attribute(Scope::Span, "input.value")))?
                    .is_empty()
            );
            let content = chunk.read_column(ColumnRead::all(&attribute(Scope::Event, "content")))?;
            Ok([0, 1].map(|row| model::column::RowValue::at(&content, row).bytes().to_vec()))
        },
    );
    assert_eq!(shown.unwrap(), Some([Vec::new(), b"open".to_vec()]));
}

#[test]
fn a_later_value_of_a_key_hides_the_earlier_one() {
    let ints = |rows, values| Column {
        rows,
        values: OwnedValues::Int(values),
    };
    let columns = vec![
        ints(None, vec![200, 201, 202]),
        ints(Some(vec![1]), vec![404]),
        ints(Some(vec![1]), vec![500]),
    ];
    let expected = [ints(Some(vec![0, 2]), vec![200, 202]), ints(Some(vec![1]), vec![500])];
    assert_eq!(
        format!("{:?}", gather::last_values(columns, 3)),
        format!("{expected:?}")
    );
}
