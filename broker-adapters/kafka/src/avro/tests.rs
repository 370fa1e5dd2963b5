//! JSON against schemas: what fits, as which value, and the errors for what does not.

mod generate;
mod precision;
mod property;
mod schemas;

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value;
use apache_avro::{Days, Decimal, Duration, Millis, Months, Schema, Uuid};

use super::codec::{Codec, Unfit, Versions};
use super::datum::Datum;
use super::parse::parse;

fn encode(schemas: &[&str], json: &str) -> Result<Vec<u8>, String> {
    encode_with(schemas, json, false)
}

fn encode_with(schemas: &[&str], json: &str, is_strict: bool) -> Result<Vec<u8>, String> {
    write(&versions(schemas)?, json, is_strict)
}

fn versions(schemas: &[&str]) -> Result<Versions, String> {
    let schemas: Vec<_> = schemas.iter().map(|text| (*text).to_owned()).collect();
    Ok(Versions::new(Codec {
        id: 0x0102,
        version: 1,
        schema: parse(&schemas)?,
        rule: None,
    }))
}

fn write(versions: &Versions, json: &str, is_strict: bool) -> Result<Vec<u8>, String> {
    match versions.encode(json.as_bytes(), is_strict, &mut Datum::default()) {
        Ok(encoded) => {
            assert_eq!(encoded[..5], [0, 0, 0, 1, 2]);
            Ok(encoded[5..].to_vec())
        }
        Err(Unfit::Misfit(misfit)) => Err(misfit.to_string()),
        Err(Unfit::Rule(rule)) => Err(rule),
    }
}

#[track_caller]
fn read(schema: &str, json: &str) -> Value {
    let bytes = encode(&[schema], json).unwrap_or_else(|misfit| panic!("{json}: {misfit}"));
    decode(&Schema::parse_str(schema).expect("a schema"), &bytes)
}

/// Reads a value as the only field of a record.
#[track_caller]
fn read_field(schema: &str, json: &str) -> Value {
    let schema = record("R", &format!(r#"{{"name": "v", "type": {schema}}}"#));
    match read(&schema, &format!(r#"{{"v": {json}}}"#)) {
        Value::Record(mut fields) => fields.remove(0).1,
        other => panic!("{other:?}"),
    }
}

/// Decodes with Apache's crate, which shares no code with the encoder.
#[track_caller]
fn decode(schema: &Schema, mut bytes: &[u8]) -> Value {
    let reader = GenericDatumReader::builder(schema).build();
    let value = reader.expect("a reader").read_value(&mut bytes);
    assert!(bytes.is_empty(), "bytes are left after {value:?}");
    value.expect("a datum")
}

#[track_caller]
fn rejects(schema: &str, cases: &[(&str, &str)]) {
    for (json, part) in cases {
        let misfit = encode(&[schema], json).expect_err(json);
        assert!(misfit.contains(part), "{json}: {misfit}");
    }
}

fn logical(kind: &str, name: &str) -> String {
    format!(r#"{{"type": "{kind}", "logicalType": "{name}"}}"#)
}

fn record(name: &str, fields: &str) -> String {
    format!(r#"{{"type": "record", "name": "{name}", "fields": [{fields}]}}"#)
}

fn branch(schema: &str, json: &str) -> u32 {
    match read(schema, json) {
        Value::Union(index, _) => index,
        other => panic!("{other:?}"),
    }
}

fn nested(depth: usize, end: &str) -> String {
    format!("{}{end}{}", r#"{"next":"#.repeat(depth), "}".repeat(depth))
}

#[test]
fn integers_keep_every_digit() {
    for json in [
        "9007199254740993",
        r#""9007199254740993""#,
        "9007199254740993.0",
    ] {
        assert_eq!(read(r#""long""#, json), Value::Long(9_007_199_254_740_993));
    }
    assert_eq!(read(r#""int""#, "-2e3"), Value::Int(-2000));
    rejects(
        r#""int""#,
        &[
            ("2147483648", "out of range"),
            ("1.5", "fraction"),
            (r#""1""#, "a string"),
        ],
    );
    rejects(
        r#""long""#,
        &[
            ("9223372036854775808", "out of range"),
            ("1e999999999", "more than 2000 digits"),
            ("1e-999999999", "more than 2000 digits"),
            (r#""1_000""#, "not a long"),
        ],
    );
}

#[test]
fn decimals_are_exact_from_text_and_numbers() {
    let schema = r#"{"type": "bytes", "logicalType": "decimal", "precision": 22, "scale": 2}"#;
    let fixed = schema.replace(r#""bytes""#, r#""fixed", "name": "Money", "size": 16"#);
    for schema in [schema, &fixed] {
        for (json, unscaled) in [
            (
                "12345678901234567890.12",
                1_234_567_890_123_456_789_012_i128,
            ),
            (r#""-1.280""#, -128),
            ("1.28", 128),
            ("5e2", 50_000),
            ("0", 0),
        ] {
            let expected = Decimal::new(unscaled.to_be_bytes()).expect("bytes");
            assert_eq!(read_field(schema, json), Value::Decimal(expected), "{json}");
        }
        rejects(
            schema,
            &[("0.001", "after the point"), ("1e20", "before the point")],
        );
    }
    let big = read_field(&logical("bytes", "big-decimal"), r#""1.250""#);
    assert_eq!(big, Value::BigDecimal("1.250".parse().expect("a number")));
    // Like any bytes, a decimal has no length if it is the whole payload.
    assert_eq!(encode(&[schema], "-1.29"), Ok(vec![0xff, 0x7f]));
}

#[test]
fn times_come_from_iso_text_or_numbers() {
    for (kind, name, json, expected) in [
        ("int", "date", r#""1969-12-31""#, Value::Date(-1)),
        ("int", "date", "2", Value::Date(2)),
        (
            "int",
            "time-millis",
            r#""00:01:00.5""#,
            Value::TimeMillis(60_500),
        ),
        ("long", "time-micros", "7", Value::TimeMicros(7)),
        (
            "long",
            "timestamp-millis",
            r#""1969-12-31T23:59:59.999000Z""#,
            Value::TimestampMillis(-1),
        ),
        (
            "long",
            "timestamp-micros",
            r#""1970-01-01 01:00:00.000001+01:00""#,
            Value::TimestampMicros(1),
        ),
        ("long", "timestamp-nanos", "5", Value::TimestampNanos(5)),
        (
            "long",
            "local-timestamp-millis",
            r#""1970-01-01 00:00:01""#,
            Value::LocalTimestampMillis(1000),
        ),
    ] {
        assert_eq!(read(&logical(kind, name), json), expected);
    }
    rejects(
        &logical("int", "date"),
        &[(r#""2030-02-30""#, "not a date")],
    );
    rejects(
        &logical("int", "time-millis"),
        &[("86400000", "out of range")],
    );
    rejects(
        &logical("long", "timestamp-nanos"),
        &[
            (r#""2030-01-01T00:00:00""#, "with an offset"),
            (r#""2016-12-31T23:59:60Z""#, "leap seconds"),
            (r#""2300-01-01T00:00:00Z""#, "out of range"),
        ],
    );
    let duration = r#"{"type": "fixed", "name": "D", "size": 12, "logicalType": "duration"}"#;
    let expected = Duration::new(Months::new(0), Days::new(2), Millis::new(0));
    assert_eq!(read(duration, r#"{"days": 2}"#), Value::Duration(expected));
}

#[test]
fn strings_become_bytes_uuids_and_symbols() {
    assert_eq!(
        read(r#""string""#, r#""\u00e9\n""#),
        Value::String("é\n".into())
    );
    let fixed = r#"{"type": "fixed", "name": "F", "size": 2}"#;
    assert_eq!(read(fixed, r#""/wA=""#), Value::Fixed(2, vec![255, 0]));
    rejects(
        fixed,
        &[(r#""/w==""#, "expected 2 bytes"), (r#""?""#, "base64")],
    );
    assert_eq!(encode(&[r#""bytes""#], r#""/wA=""#), Ok(vec![255, 0]));
    let (uuid, id) = (logical("string", "uuid"), Uuid::from_u128(0xab));
    assert_eq!(read(&uuid, &format!("\"{id}\"")), Value::Uuid(id));
    rejects(&uuid, &[(r#""42""#, "not a UUID")]);
    let state = r#"{"type": "enum", "name": "S", "symbols": ["A", "B"], "default": "A"}"#;
    assert_eq!(read(state, r#""B""#), Value::Enum(1, "B".into()));
    rejects(state, &[(r#""C""#, "no such symbol; it has A, B")]);
}

#[test]
fn missing_fields_get_their_default_or_null() {
    let schema = record(
        "R",
        r#"{"name": "a", "type": ["null", "int"]},
           {"name": "b", "type": ["string", "null"], "default": "x", "aliases": ["old"]},
           {"name": "c", "type": "bytes", "default": "\u00ff"},
           {"name": "d", "default": "\u0001",
            "type": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}},
           {"name": "e", "type": "float", "default": 3.141592653589793}"#,
    );
    let explicit = r#"{"e": 3.1415927, "d": 0.01, "c": "/w==", "old": "x", "a": null}"#;
    assert_eq!(read(&schema, "{}"), read(&schema, explicit));
    rejects(
        &schema,
        &[(
            r#"{"c": null}"#,
            "$.c: expected a base64 string, found null",
        )],
    );
}

#[test]
fn misfits_name_their_path_and_no_value() {
    let line = record(
        "Line",
        r#"{"name": "n", "type": {"type": "map", "values": "int"}}"#,
    );
    let lines =
        format!(r#"{{"name": "lines", "type": ["null", {{"type": "array", "items": {line}}}]}}"#);
    let schema = record("shop.Order", &lines);
    for (json, misfit) in [
        (
            r#"{"lines": [{"n": {}}, {"n": {"a b": "hush"}}]}"#,
            r#"$.lines[1].n["a b"]: expected an int, found a string"#,
        ),
        (
            r#"{"lines": [{}]}"#,
            "$.lines[0].n: the field is missing and has no default",
        ),
        (
            r#"{"extra": 1}"#,
            "$.extra: record shop.Order has no such field",
        ),
        (
            r#"{"lines": [], "lines": []}"#,
            "$.lines: the field occurs twice",
        ),
        ("[]", "$: expected an object, found an array"),
    ] {
        assert_eq!(encode(&[&schema], json), Err(misfit.to_owned()));
    }
    rejects(
        &schema,
        &[("{} {}", "neither JSON nor"), ("", "neither JSON nor")],
    );
}

#[test]
fn union_takes_the_first_branch_that_loses_nothing() {
    let scalars = r#"["int", "long", "bytes", "double", "string", "null"]"#;
    for (json, index) in [
        ("1", 0),
        ("4294967296", 1),
        ("1.5", 3),
        (r#""1234""#, 4),
        ("null", 5),
    ] {
        assert_eq!(branch(scalars, json), index, "{json}");
    }
    rejects(scalars, &[("true", "one of the union's types")]);
    let placed = record(
        "shop.Placed",
        r#"{"name": "id", "type": "int"}, {"name": "by", "type": ["null", "string"]}"#,
    );
    let paid = record("shop.Paid", r#"{"name": "id", "type": "int"}"#);
    let events = format!(r#"[{{"type": "map", "values": "string"}}, {placed}, {paid}]"#);
    assert_eq!(branch(&events, r#"{"id": 1, "by": "a"}"#), 1);
    assert_eq!(branch(&events, r#"{"shop.Paid": {"id": 1}}"#), 2);
    assert_eq!(branch(&events, r#"{"id": "a"}"#), 0);
    rejects(
        &events,
        &[(r#"{"id": 1}"#, "fits both shop.Placed and shop.Paid")],
    );
}

#[test]
fn recursion_and_references_resolve_within_bounds() {
    let node = record("n.Node", r#"{"name": "next", "type": ["null", "Node"]}"#);
    assert_eq!(encode(&[&node], &nested(3, "null")), Ok(vec![2, 2, 0]));
    assert_eq!(
        encode(&[&node, r#"["null", "n.Node"]"#], "{}"),
        Ok(vec![2, 0])
    );
    rejects(&node, &[(&nested(5_000, "null"), "deeper than 64 levels")]);
}

#[test]
fn long_search_through_nested_unions_ends() {
    // Both branches descend at each level, so trying them all would take 2^60 steps.
    let other = record("B", r#"{"name": "next", "type": ["null", "A", "B"]}"#);
    let twins = record(
        "A",
        &format!(r#"{{"name": "next", "type": ["null", "A", {other}]}}"#),
    );
    let json = nested(60, &format!("\"{}\"", "x".repeat(1 << 16)));
    rejects(&twins, &[(&json, "more than 4000000 values")]);
}

#[test]
fn items_follow_their_count_in_the_order_of_the_payload() {
    let map = r#"{"type": "map", "values": {"type": "array", "items": "int"}}"#;
    let encoded = encode(&[map], r#"{"b": [1, -1], "a": []}"#);
    assert_eq!(encoded, Ok(vec![4, 2, b'b', 4, 2, 1, 0, 2, b'a', 0, 0]));
    // From 64 items on, the count has two bytes.
    let (array, items) = (r#"{"type": "array", "items": "int"}"#, 0..200);
    let json = format!("{:?}", items.clone().collect::<Vec<_>>());
    assert_eq!(
        read(array, &json),
        Value::Array(items.map(Value::Int).collect())
    );
}

#[test]
fn branch_that_fails_partway_leaves_no_bytes() {
    let with_last = |name, last| {
        let fields =
            format!(r#"{{"name": "a", "type": "int"}}, {{"name": "b", "type": "{last}"}}"#);
        record(name, &fields)
    };
    let records = [("A", "boolean"), ("B", "int"), ("C", "string")];
    let union = format!(
        "[{}]",
        records.map(|(name, last)| with_last(name, last)).join(", ")
    );
    assert_eq!(encode(&[&union], r#"{"a": 2, "b": 3}"#), Ok(vec![2, 4, 6]));
}
