//! Writes JSON rows as Parquet. The schema is inferred from the rows: an array is a list, an object a group, a scalar
//! an optional column. A string's characters are its bytes.

use std::collections::BTreeSet;
use std::sync::Arc;

use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use serde_json::Value;

/// With `is_wrapped`, lists have the three levels of vParquet3 and 4.
pub(crate) fn write(rows: &[Value], group_rows: usize, is_wrapped: bool) -> Vec<u8> {
    let mut schema = Schema {
        is_wrapped,
        leaves: Vec::new(),
    };
    let text = format!(
        "message Trace {{ {} }}",
        schema.members(&rows.iter().collect::<Vec<_>>(), &[])
    );
    let mut file =
        SerializedFileWriter::new(Vec::new(), Arc::new(parse_message_type(&text).unwrap()), Arc::default()).unwrap();
    for rows in rows.chunks(group_rows) {
        let mut group = file.next_row_group().unwrap();
        for path in &schema.leaves {
            let mut leaf = Leaf::default();
            rows.iter().for_each(|row| leaf.shred(row, path, 0, 0));
            let mut column = group.next_column().unwrap().unwrap();
            leaf.write(column.untyped());
            column.close().unwrap();
        }
        group.close().unwrap();
    }
    file.into_inner().unwrap()
}

/// A member's name, and whether it is a list.
type Step = (String, bool);

struct Schema {
    is_wrapped: bool,
    leaves: Vec<Vec<Step>>,
}

impl Schema {
    fn members(&mut self, objects: &[&Value], path: &[Step]) -> String {
        let names: BTreeSet<_> = objects
            .iter()
            .flat_map(|object| object.as_object().unwrap().keys())
            .collect();
        let mut text = String::new();
        for name in names {
            let mut values: Vec<_> = objects.iter().filter_map(|object| object.get(name)).collect();
            let is_list = values[0].is_array();
            if is_list {
                values = values.iter().flat_map(|list| list.as_array().unwrap()).collect();
            }
            let path = [path, &[(name.clone(), is_list)]].concat();
            let kind = match values[0] {
                Value::Object(_) => "group",
                Value::String(_) => "binary",
                Value::Bool(_) => "boolean",
                number if number.is_f64() => "double",
                _ if name.starts_with("Dropped") => "int32",
                _ => "int64",
            };
            let (repetition, body) = if kind == "group" {
                ("required", format!("{{ {} }}", self.members(&values, &path)))
            } else {
                self.leaves.push(path);
                ("optional", ";".to_owned())
            };
            text += &match (is_list, self.is_wrapped) {
                (true, true) => format!(
                    "required group {name} (LIST) {{ repeated group list {{ required {kind} element {body} }} }} "
                ),
                (true, false) => format!("repeated {kind} {name} {body} "),
                (false, _) => format!("{repetition} {kind} {name} {body} "),
            };
        }
        text
    }
}

#[derive(Default)]
struct Leaf {
    values: Vec<Value>,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

impl Leaf {
    fn shred(&mut self, value: &Value, path: &[Step], depth: i16, repetition: i16) {
        match path {
            [] => self.push(value, depth, repetition),
            [(name, false)] => self.push(&value[name], depth + i16::from(!value[name].is_null()), repetition),
            [(name, false), rest @ ..] => self.shred(&value[name], rest, depth, repetition),
            [(name, true), ..] if value[name].get(0).is_none() => self.push(&Value::Null, depth, repetition),
            [(name, true), rest @ ..] => {
                for (index, item) in value[name].as_array().unwrap().iter().enumerate() {
                    self.shred(item, rest, depth + 1, if index == 0 { repetition } else { depth + 1 });
                }
            }
        }
    }

    fn push(&mut self, value: &Value, definition: i16, repetition: i16) {
        self.values.extend((!value.is_null()).then(|| value.clone()));
        self.definitions.push(definition);
        self.repetitions.push(repetition);
    }

    fn typed<T>(&self, convert: impl Fn(&Value) -> Option<T>) -> Vec<T> {
        self.values.iter().map(|value| convert(value).unwrap()).collect()
    }

    fn write(&self, writer: &mut ColumnWriter<'_>) {
        let (def, rep) = (Some(&self.definitions[..]), Some(&self.repetitions[..]));
        let bytes = |value: &Value| {
            Some(ByteArray::from(
                value.as_str()?.chars().map(|c| c as u8).collect::<Vec<_>>(),
            ))
        };
        let int32 = |value: &Value| value.as_i64()?.try_into().ok();
        let written = match writer {
            ColumnWriter::ByteArrayColumnWriter(to) => to.write_batch(&self.typed(bytes), def, rep),
            ColumnWriter::BoolColumnWriter(to) => to.write_batch(&self.typed(Value::as_bool), def, rep),
            ColumnWriter::DoubleColumnWriter(to) => to.write_batch(&self.typed(Value::as_f64), def, rep),
            ColumnWriter::Int32ColumnWriter(to) => to.write_batch(&self.typed(int32), def, rep),
            ColumnWriter::Int64ColumnWriter(to) => to.write_batch(&self.typed(Value::as_i64), def, rep),
            _ => unreachable!("the schema has no other types"),
        };
        written.unwrap();
    }
}
