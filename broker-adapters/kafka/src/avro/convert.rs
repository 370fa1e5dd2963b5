//! Converts plain JSON to the Avro values of a schema, without loss.

use std::collections::HashMap;

use apache_avro::schema::{
    EnumSchema, NamesRef, NamespaceRef, RecordField, RecordSchema, UuidSchema,
};
use apache_avro::types::Value;
use apache_avro::{Decimal, Schema, Uuid};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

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

pub(super) fn convert(json: Json<'_>, schema: &Schema, names: &NamesRef<'_>) -> Converted {
    Converter { names, steps: 0 }.value(json, schema, Scope::default())
}

pub(super) type Converted = Result<Value, Misfit>;

pub(super) struct Converter<'s> {
    names: &'s NamesRef<'s>,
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
    pub fn value(&mut self, json: Json<'_>, schema: &'s Schema, scope: Scope<'s>) -> Converted {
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
        let bytes = || bytes(json, scope);
        Ok(match self.resolve(schema, scope) {
            Schema::Null if json.kind() == Kind::Null => Value::Null,
            Schema::Null => return Err(json.is_not("null")),
            Schema::Boolean if json.kind() == Kind::Boolean => Value::Boolean(json.raw() == "true"),
            Schema::Boolean => return Err(json.is_not("a boolean")),
            Schema::Int => Value::Int(number::int(json)?),
            Schema::Long => Value::Long(number::long(json)?),
            Schema::Float => Value::Float(number::float(json, scope.is_default)?),
            Schema::Double => Value::Double(number::float(json, scope.is_default)?),
            Schema::String => Value::String(json.text("a string")?.into_owned()),
            Schema::Bytes => Value::Bytes(bytes()?),
            Schema::Fixed(fixed) => sized(bytes()?, fixed.size)?,
            Schema::Enum(schema) => symbol(json, schema)?,
            Schema::Record(schema) => self.record(json, schema, inner)?,
            Schema::Array(schema) => self.array(json, &schema.items, inner)?,
            Schema::Map(schema) => self.map(json, &schema.types, inner)?,
            Schema::Union(schema) => self.union(json, schema.variants(), scope)?,
            Schema::Decimal(_) if scope.is_default => {
                let decimal = Decimal::new(bytes()?);
                Value::Decimal(decimal.map_err(|error| Misfit::new(error.to_string()))?)
            }
            Schema::Decimal(schema) => Value::Decimal(number::decimal(json, schema)?),
            Schema::BigDecimal => Value::BigDecimal(number::big_decimal(json)?),
            Schema::Uuid(UuidSchema::Fixed(fixed)) | Schema::Duration(fixed)
                if scope.is_default =>
            {
                sized(bytes()?, fixed.size)?
            }
            Schema::Uuid(_) => {
                let uuid = Uuid::try_parse(&json.text("a UUID")?);
                Value::Uuid(uuid.map_err(|_| Misfit::new("the string is not a UUID"))?)
            }
            Schema::Duration(_) => Value::Duration(time::duration(json)?),
            Schema::Date => Value::Date(time::date(json)?),
            Schema::TimeMillis => Value::TimeMillis(time::of_day(json, Unit::Millis)? as i32),
            Schema::TimeMicros => Value::TimeMicros(time::of_day(json, Unit::Micros)?),
            Schema::TimestampMillis => Value::Long(time::instant(json, Unit::Millis)?),
            Schema::TimestampMicros => Value::Long(time::instant(json, Unit::Micros)?),
            Schema::TimestampNanos => Value::Long(time::instant(json, Unit::Nanos)?),
            Schema::LocalTimestampMillis => Value::Long(time::local(json, Unit::Millis)?),
            Schema::LocalTimestampMicros => Value::Long(time::local(json, Unit::Micros)?),
            Schema::LocalTimestampNanos => Value::Long(time::local(json, Unit::Nanos)?),
            Schema::Ref { name } => return Err(Misfit::new(format!("unknown type {name}"))),
        })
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

    fn record(&mut self, json: Json<'_>, schema: &'s RecordSchema, scope: Scope<'s>) -> Converted {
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
        let mut fields = Vec::with_capacity(members.len());
        for (field, member) in schema.fields.iter().zip(members) {
            let value = match member {
                Some(json) => self.value(json, &field.schema, scope),
                None => self.absent(field, scope),
            };
            let value = value.map_err(|misfit| misfit.in_field(&field.name))?;
            fields.push((field.name.clone(), value));
        }
        Ok(Value::Record(fields))
    }

    /// Returns the field's default, or else null if the field is nullable.
    fn absent(&mut self, field: &'s RecordField, scope: Scope<'s>) -> Converted {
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

    fn array(&mut self, json: Json<'_>, schema: &'s Schema, scope: Scope<'s>) -> Converted {
        let mut items = Vec::new();
        json.items(|item| {
            let item = self.value(item, schema, scope);
            items.push(item.map_err(|misfit| misfit.in_item(items.len()))?);
            Ok(())
        })?;
        Ok(Value::Array(items))
    }

    fn map(&mut self, json: Json<'_>, schema: &'s Schema, scope: Scope<'s>) -> Converted {
        let mut entries = HashMap::new();
        json.members(|key, value| {
            let value = match entries.contains_key(&*key) {
                true => Err(Misfit::new("the key occurs twice")),
                false => self.value(value, schema, scope),
            };
            let value = value.map_err(|misfit| misfit.in_field(&key))?;
            entries.insert(key.into_owned(), value);
            Ok(())
        })?;
        Ok(Value::Map(entries))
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

fn sized(bytes: Vec<u8>, size: usize) -> Converted {
    match bytes.len() {
        found if found == size => Ok(Value::Fixed(size, bytes)),
        found => Err(Misfit::new(format!("expected {size} bytes, found {found}"))),
    }
}

/// An enum's own default is for readers. Using it here would lose the value.
fn symbol(json: Json<'_>, schema: &EnumSchema) -> Converted {
    let text = json.text("a string")?;
    let mut symbols = (0..).zip(&schema.symbols);
    match symbols.find(|(_, symbol)| **symbol == text) {
        Some((index, symbol)) => Ok(Value::Enum(index, symbol.clone())),
        None => Err(Misfit::new(format!(
            "enum {} has no such symbol; it has {:.200}",
            schema.name,
            schema.symbols.join(", ")
        ))),
    }
}
