//! Converts plain JSON to the Avro datum of a schema, without loss.

use std::collections::HashSet;

use apache_avro::schema::{
    EnumSchema, NamesRef, NamespaceRef, RecordField, RecordSchema, UuidSchema,
};
use apache_avro::types::Value;
use apache_avro::{Decimal, Schema, Uuid};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::datum::{Datum, Written};
use super::json::{Json, Kind};
use super::misfit::Misfit;
use super::number;
use super::time::{self, Unit};

/// The most levels of records, arrays and maps. It bounds the stack.
const DEPTH_MAX: usize = 64;
/// The most values of one payload. It bounds memory, and the time spent trying unions' branches.
const STEPS_MAX: usize = 4_000_000;
/// Scanning this many bytes of a value counts as another step.
const STEP_BYTES: usize = 256;

/// Appends to `datum`, whose end is undefined after a misfit.
pub(super) fn convert(
    json: Json<'_>,
    schema: &Schema,
    names: &NamesRef<'_>,
    datum: &mut Datum,
) -> Written {
    let scope = Scope::default();
    // Confluent's serializers write the schema "bytes" without a length.
    if matches!(schema, Schema::Bytes) {
        datum.bytes.extend(bytes(json, scope)?);
        return Ok(());
    }
    let steps = 0;
    Converter {
        names,
        datum,
        steps,
    }
    .value(json, schema, scope)
}

pub(super) struct Converter<'s> {
    names: &'s NamesRef<'s>,
    pub datum: &'s mut Datum,
    steps: usize,
}

/// What surrounds a value.
#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'s> {
    namespace: NamespaceRef<'s>,
    depth: usize,
    /// The value is a field's default, which a schema writes in Avro's own JSON encoding.
    pub is_default: bool,
}

impl<'s> Converter<'s> {
    pub fn value(&mut self, json: Json<'_>, schema: &'s Schema, scope: Scope<'s>) -> Written {
        self.steps += 1 + json.raw().len() / STEP_BYTES;
        self.expect_steps()?;
        if scope.depth > DEPTH_MAX {
            return Err(Misfit::new(format!(
                "nested deeper than {DEPTH_MAX} levels"
            )));
        }
        let inner = Scope {
            depth: scope.depth + 1,
            ..scope
        };
        match self.resolve(schema, scope) {
            Schema::Record(schema) => self.record(json, schema, inner),
            Schema::Array(schema) => self.array(json, &schema.items, inner),
            Schema::Map(schema) => self.map(json, &schema.types, inner),
            Schema::Union(schema) => self.union(json, schema.variants(), scope),
            schema => scalar(json, schema, scope, self.datum),
        }
    }

    pub fn expect_steps(&self) -> Result<(), Misfit> {
        match self.steps > STEPS_MAX {
            true => Err(Misfit::new(format!("more than {STEPS_MAX} values"))),
            false => Ok(()),
        }
    }

    /// Returns the type that `schema` names, or `schema` itself.
    pub fn resolve(&self, schema: &'s Schema, scope: Scope<'s>) -> &'s Schema {
        let Schema::Ref { name } = schema else {
            return schema;
        };
        let name = name.fully_qualified_name(scope.namespace);
        self.names.get(&*name).copied().unwrap_or(schema)
    }

    fn record(&mut self, json: Json<'_>, schema: &'s RecordSchema, scope: Scope<'s>) -> Written {
        let namespace = schema.name.namespace().or(scope.namespace);
        let scope = Scope { namespace, ..scope };
        let mut members = vec![None; schema.fields.len()];
        json.members(|name, value| {
            let problem = match schema.lookup.get(&*name) {
                Some(&index) if members[index].replace(value).is_none() => return Ok(()),
                Some(_) => "the field occurs twice".to_owned(),
                None => format!("record {} has no such field", schema.name),
            };
            Err(Misfit::new(problem).in_field(&name))
        })?;
        for (field, member) in schema.fields.iter().zip(members) {
            let written = match member {
                Some(json) => self.value(json, &field.schema, scope),
                None => self.absent(field, scope),
            };
            written.map_err(|misfit| misfit.in_field(&field.name))?;
        }
        Ok(())
    }

    /// Writes the field's default, or else null if the field is nullable.
    fn absent(&mut self, field: &'s RecordField, scope: Scope<'s>) -> Written {
        let Some(default) = field.default.as_ref().filter(|default| !default.is_null()) else {
            let null = self.value(Json::NULL, &field.schema, scope);
            self.expect_steps()?;
            return null.map_err(|_| Misfit::new("the field is missing and has no default"));
        };
        let scope = Scope {
            is_default: true,
            ..scope
        };
        let text = default.to_string();
        self.value(Json::parse(text.as_bytes())?, &field.schema, scope)
    }

    fn array(&mut self, json: Json<'_>, schema: &'s Schema, scope: Scope<'s>) -> Written {
        let (start, mut count) = (self.datum.bytes.len(), 0);
        json.items(|item| {
            let written = self.value(item, schema, scope);
            written.map_err(|misfit| misfit.in_item(count))?;
            count += 1;
            Ok(())
        })?;
        self.datum.end_items(start, count)
    }

    fn map(&mut self, json: Json<'_>, schema: &'s Schema, scope: Scope<'s>) -> Written {
        let (start, mut keys) = (self.datum.bytes.len(), HashSet::new());
        json.members(|key, value| {
            self.datum.primitive(&Schema::String, &*key)?;
            let written = match keys.insert(key.clone()) {
                true => self.value(value, schema, scope),
                false => Err(Misfit::new("the key occurs twice")),
            };
            written.map_err(|misfit| misfit.in_field(&key))
        })?;
        self.datum.end_items(start, keys.len())
    }
}

/// Writes a value that contains no other.
fn scalar(json: Json<'_>, schema: &Schema, scope: Scope<'_>, datum: &mut Datum) -> Written {
    let (bytes, is_default) = (|| bytes(json, scope), scope.is_default);
    match schema {
        Schema::Null if json.kind() == Kind::Null => Ok(()),
        Schema::Null => Err(json.is_not("null")),
        Schema::Boolean if json.kind() == Kind::Boolean => {
            datum.primitive(schema, json.raw() == "true")
        }
        Schema::Boolean => Err(json.is_not("a boolean")),
        Schema::Int => datum.int(number::int(json)?),
        Schema::Long => datum.long(number::long(json)?),
        Schema::Float => datum.primitive(schema, number::float::<f32>(json, is_default)?),
        Schema::Double => datum.primitive(schema, number::float::<f64>(json, is_default)?),
        Schema::String => datum.primitive(schema, json.text("a string")?),
        Schema::Bytes => datum.checked(schema, &Value::Bytes(bytes()?)),
        Schema::Fixed(fixed) => datum.checked(schema, &sized(bytes()?, fixed.size)?),
        Schema::Enum(schema) => datum.int(symbol(json, schema)?),
        Schema::Decimal(_) if is_default => {
            let decimal = Decimal::new(bytes()?).map_err(|error| Misfit::new(error.to_string()));
            datum.checked(schema, &Value::Decimal(decimal?))
        }
        Schema::Decimal(decimal) => {
            datum.checked(schema, &Value::Decimal(number::decimal(json, decimal)?))
        }
        Schema::BigDecimal => datum.checked(schema, &Value::BigDecimal(number::big_decimal(json)?)),
        Schema::Uuid(UuidSchema::Fixed(fixed)) | Schema::Duration(fixed) if is_default => {
            datum.checked(schema, &sized(bytes()?, fixed.size)?)
        }
        Schema::Uuid(_) => {
            let uuid = Uuid::try_parse(&json.text("a UUID")?);
            let uuid = uuid.map_err(|_| Misfit::new("the string is not a UUID"))?;
            datum.checked(schema, &Value::Uuid(uuid))
        }
        Schema::Duration(_) => datum.checked(schema, &Value::Duration(time::duration(json)?)),
        Schema::Date => datum.int(time::date(json)?),
        Schema::TimeMillis => datum.int(time::of_day(json, Unit::Millis)? as i32),
        Schema::TimeMicros => datum.long(time::of_day(json, Unit::Micros)?),
        Schema::TimestampMillis => datum.long(time::instant(json, Unit::Millis)?),
        Schema::TimestampMicros => datum.long(time::instant(json, Unit::Micros)?),
        Schema::TimestampNanos => datum.long(time::instant(json, Unit::Nanos)?),
        Schema::LocalTimestampMillis => datum.long(time::local(json, Unit::Millis)?),
        Schema::LocalTimestampMicros => datum.long(time::local(json, Unit::Micros)?),
        Schema::LocalTimestampNanos => datum.long(time::local(json, Unit::Nanos)?),
        Schema::Ref { name } => Err(Misfit::new(format!("unknown type {name}"))),
        Schema::Record(_) | Schema::Array(_) | Schema::Map(_) | Schema::Union(_) => {
            unreachable!("the converter writes these itself")
        }
    }
}

/// A payload has base64. A default has one character for each byte.
fn bytes(json: Json<'_>, scope: Scope<'_>) -> Result<Vec<u8>, Misfit> {
    let text = json.text("a base64 string")?;
    let bytes = match scope.is_default {
        true => text.chars().map(|c| u8::try_from(c).ok()).collect(),
        // PostgreSQL and MySQL break base64 into lines.
        false => BASE64.decode(text.replace('\n', "")).ok(),
    };
    bytes.ok_or_else(|| Misfit::new("the string is not standard base64 with padding"))
}

fn sized(bytes: Vec<u8>, size: usize) -> Result<Value, Misfit> {
    match bytes.len() {
        found if found == size => Ok(Value::Fixed(size, bytes)),
        found => Err(Misfit::new(format!("expected {size} bytes, found {found}"))),
    }
}

/// Returns a symbol's index. An enum's own default is for readers: here it would lose the value.
fn symbol(json: Json<'_>, schema: &EnumSchema) -> Result<i32, Misfit> {
    let text = json.text("a string")?;
    let mut symbols = (0..).zip(&schema.symbols);
    match symbols.find(|(_, symbol)| **symbol == text) {
        Some((index, _)) => Ok(index),
        None => Err(Misfit::new(format!(
            "enum {} has no such symbol; it has {:.200}",
            schema.name,
            schema.symbols.join(", ")
        ))),
    }
}
