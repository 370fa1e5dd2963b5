//! An Avro datum, written value by value.
//!
//! Apache's crate encodes each value that contains no other. A tree of its `Value`s would cost an
//! allocation for each field, and would write a map's entries in a random order.

use apache_avro::Schema;
use apache_avro::schema::NamesRef;
use apache_avro::types::Value;
use apache_avro::writer::datum::{GenericDatumWriter, write_avro_datum_ref};
use serde::Serialize;

use super::misfit::Misfit;

pub(super) type Written = Result<(), Misfit>;

#[derive(Default)]
pub(super) struct Datum {
    pub bytes: Vec<u8>,
    /// Empty, because a primitive type refers to no other.
    names: NamesRef<'static>,
}

impl Datum {
    /// Writes a value of a primitive type without an allocation.
    pub fn primitive(&mut self, schema: &Schema, value: impl Serialize) -> Written {
        let written = write_avro_datum_ref(schema, &self.names, &value, &mut self.bytes);
        written.map(drop).map_err(misfit)
    }

    pub fn int(&mut self, value: i32) -> Written {
        self.primitive(&Schema::Int, value)
    }

    pub fn long(&mut self, value: i64) -> Written {
        self.primitive(&Schema::Long, value)
    }

    /// Writes a value that the caller has checked against `schema`.
    pub fn checked(&mut self, schema: &Schema, value: &Value) -> Written {
        let writer = GenericDatumWriter::builder(schema).validate(false).build();
        let written = writer.and_then(|writer| writer.write_value_ref(&mut self.bytes, value));
        written.map(drop).map_err(misfit)
    }

    /// Ends an array or a map whose `count` items begin at `start`. They become one block.
    pub fn end_items(&mut self, start: usize, count: usize) -> Written {
        if count > 0 {
            let end = self.bytes.len();
            self.long(count as i64)?;
            let count_bytes = self.bytes.len() - end;
            self.bytes[start..].rotate_right(count_bytes);
        }
        self.long(0)
    }
}

fn misfit(error: apache_avro::Error) -> Misfit {
    Misfit::new(error.to_string())
}
