//! The Arrow schema embedded in a block. With it, Arrow readers return string columns as dictionaries instead of one
//! string per row.
//!
//! The schema is the value of the key [`KEY`] in the Parquet footer: base64 of an Arrow IPC message, which is a
//! FlatBuffer. Its tables are those of Arrow's `Schema.fbs` and `Message.fbs`; the numbers below are the indexes of
//! their fields. It is encoded by hand because blocks use few types, and the Arrow crates take longer to compile than
//! the rest of this crate.
//!
//! This crate never reads the schema: it reads a block through the block's index.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flatbuffers::{FlatBufferBuilder, TableFinishedWIPOffset, WIPOffset, field_index_to_field_offset as slot};

use crate::schema::{Form, Schema};

/// The footer key under which Arrow readers look for the schema.
pub(crate) const KEY: &str = "ARROW:schema";

/// A message's prefix: a marker, then the message's length in four bytes.
const CONTINUATION: [u8; 4] = [0xff; 4];
/// `MetadataVersion::V5`.
const VERSION: i16 = 4;
/// `MessageHeader::Schema`.
const HEADER_IS_SCHEMA: u8 = 1;

type Table = WIPOffset<TableFinishedWIPOffset>;

/// The members of Arrow's union `Type` that blocks use, with their tags.
#[derive(Debug, Clone, Copy)]
#[repr(u8)]
enum Type {
    Int = 2,
    FloatingPoint = 3,
    Binary = 4,
    Utf8 = 5,
    Bool = 6,
    Timestamp = 10,
    FixedSizeBinary = 15,
}

/// The schema as the value of [`KEY`].
pub(crate) fn encode(schema: &Schema) -> String {
    let mut buffer = FlatBufferBuilder::new();
    let names = schema.names();
    let fields: Vec<Table> = schema
        .file_order()
        .map(|column| field(&mut buffer, column, &names[column], schema))
        .collect();
    let fields = buffer.create_vector(&fields);
    let schema = table(&mut buffer, |buffer| buffer.push_slot_always(slot(1), fields));
    let message = table(&mut buffer, |buffer| {
        buffer.push_slot_always(slot(0), VERSION);
        buffer.push_slot_always(slot(1), HEADER_IS_SCHEMA);
        buffer.push_slot_always(slot(2), schema);
    });
    buffer.finish(message, None);

    let message = buffer.finished_data();
    let mut bytes = CONTINUATION.to_vec();
    bytes.extend((message.len() as u32).to_le_bytes());
    bytes.extend(message);
    STANDARD.encode(bytes)
}

fn field(buffer: &mut FlatBufferBuilder<'_>, column: usize, name: &str, schema: &Schema) -> Table {
    let form = schema.form(column);
    let name = buffer.create_string(name);
    let (kind, data_type) = data_type(buffer, form);
    // Readers treat a field without a list of children as corrupt.
    let children = buffer.create_vector::<Table>(&[]);
    let dictionary = (form == Form::Text).then(|| {
        let index = int(buffer, 32, true);
        table(buffer, |buffer| {
            // Each dictionary has an id of its own.
            buffer.push_slot_always(slot(0), column as i64);
            buffer.push_slot_always(slot(1), index);
        })
    });
    table(buffer, |buffer| {
        buffer.push_slot_always(slot(0), name);
        buffer.push_slot_always(slot(1), schema.is_optional(column));
        buffer.push_slot_always(slot(2), kind as u8);
        buffer.push_slot_always(slot(3), data_type);
        if let Some(dictionary) = dictionary {
            buffer.push_slot_always(slot(4), dictionary);
        }
        buffer.push_slot_always(slot(5), children);
    })
}

fn data_type(buffer: &mut FlatBufferBuilder<'_>, form: Form) -> (Type, Table) {
    match form {
        Form::Fixed8 | Form::Fixed16 => {
            let width = form.width() as i32;
            let table = table(buffer, |buffer| buffer.push_slot_always(slot(0), width));
            (Type::FixedSizeBinary, table)
        }
        Form::Int32 => (Type::Int, int(buffer, 32, true)),
        Form::Unsigned32 => (Type::Int, int(buffer, 32, false)),
        Form::Int64 => (Type::Int, int(buffer, 64, true)),
        Form::Time => {
            let zone = buffer.create_string("UTC");
            let table = table(buffer, |buffer| {
                const NANOSECOND: i16 = 3;
                buffer.push_slot_always(slot(0), NANOSECOND);
                buffer.push_slot_always(slot(1), zone);
            });
            (Type::Timestamp, table)
        }
        Form::Double => {
            const DOUBLE: i16 = 2;
            let table = table(buffer, |buffer| buffer.push_slot_always(slot(0), DOUBLE));
            (Type::FloatingPoint, table)
        }
        Form::Bool => (Type::Bool, table(buffer, |_| ())),
        Form::Text => (Type::Utf8, table(buffer, |_| ())),
        Form::Bytes => (Type::Binary, table(buffer, |_| ())),
    }
}

fn int(buffer: &mut FlatBufferBuilder<'_>, bits: i32, is_signed: bool) -> Table {
    table(buffer, |buffer| {
        buffer.push_slot_always(slot(0), bits);
        buffer.push_slot_always(slot(1), is_signed);
    })
}

fn table<'b>(buffer: &mut FlatBufferBuilder<'b>, fill: impl FnOnce(&mut FlatBufferBuilder<'b>)) -> Table {
    let start = buffer.start_table();
    fill(buffer);
    buffer.end_table(start)
}
