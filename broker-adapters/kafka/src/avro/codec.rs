//! One schema of a registry, and payloads in Confluent's framing: a zero byte, the schema's ID in
//! four bytes, and the Avro datum.

use apache_avro::Schema;
use apache_avro::schema::ResolvedSchema;
use bytes::Bytes;
use serde_json::json;

use super::convert::convert;
use super::datum::Datum;
use super::json::Json;
use super::misfit::Misfit;

const MAGIC: u8 = 0;
const PREFIX_BYTES: usize = 5;

/// Returns whether `payload` has Confluent's framing already. No JSON starts with a zero byte.
pub(super) fn is_framed(payload: &[u8]) -> bool {
    payload.len() >= PREFIX_BYTES && payload[0] == MAGIC
}

pub(super) struct Codec {
    pub id: u32,
    pub version: i64,
    /// Each refers only to earlier ones. The last is the subject's.
    schemas: Vec<Schema>,
}

/// Encodes payloads with one [`Codec`].
pub(super) struct Writer<'a> {
    id: u32,
    root: &'a Schema,
    resolved: ResolvedSchema<'a>,
    datum: Datum,
}

impl Codec {
    /// `texts` ends with the subject's schema. Each follows the schemas that it refers to.
    pub fn new(id: u32, version: i64, texts: &[String]) -> Result<Self, String> {
        // `Schema::parse_list` takes only named types, and parses them in a random order. The
        // fields of one record can have any type, and are parsed in order.
        let mut fields = Vec::new();
        for (index, text) in texts.iter().enumerate() {
            let schema: serde_json::Value =
                serde_json::from_str(text).map_err(|error| error.to_string())?;
            fields.push(json!({ "name": format!("schema{index}"), "type": schema }));
        }
        let all = json!({ "type": "record", "name": "OutboxSchemas", "fields": fields });
        let schemas = match Schema::parse(all).map_err(|error| error.to_string())? {
            Schema::Record(all) => all.fields.into_iter().map(|field| field.schema).collect(),
            other => vec![other],
        };
        let codec = Self {
            id,
            version,
            schemas,
        };
        codec.writer()?;
        Ok(codec)
    }

    /// Does not fail once [`Self::new`] has returned.
    pub fn writer(&self) -> Result<Writer<'_>, String> {
        let root = self.schemas.last().ok_or("there is no schema")?;
        let resolved = ResolvedSchema::new_with_schemata(self.schemas.iter().collect());
        Ok(Writer {
            id: self.id,
            root,
            resolved: resolved.map_err(|error| error.to_string())?,
            datum: Datum::default(),
        })
    }
}

impl Writer<'_> {
    pub fn encode(&mut self, payload: &[u8]) -> Result<Bytes, Misfit> {
        let (json, datum) = (Json::parse(payload)?, &mut self.datum);
        datum.bytes.clear();
        datum.bytes.push(MAGIC);
        datum.bytes.extend(self.id.to_be_bytes());
        convert(json, self.root, self.resolved.get_names(), datum)?;
        Ok(Bytes::copy_from_slice(&datum.bytes))
    }
}
