//! The PL/pgSQL that copies one row, in the trigger and in a backfill.

use outbox_core::capture::Mapping;
use outbox_migrations::{quote_identifier, quote_literal};

use super::script::{condition, dollar_quoted};
use super::table::Table;

/// Returns the variable, the type and the expression of each part of the message that is mapped.
pub(super) fn parts(mapping: &Mapping) -> [(&'static str, &'static str, Option<String>); 8] {
    let names: Vec<_> = mapping.headers.keys().map(|n| quote_literal(n)).collect();
    let values: Vec<_> = mapping.headers.values().map(String::as_str).collect();
    let headers = (!names.is_empty()).then(|| {
        let (names, values) = (names.join(", "), values.join(", "));
        format!("jsonb_object(array[{names}], array[{values}])")
    });
    let headers_from = mapping.headers_from.as_ref().map(|json| {
        format!(
            "(select jsonb_object_agg(h.key, h.value) \
             from jsonb_each_text(nullif({json}::jsonb, 'null')) as h)"
        )
    });
    [
        ("payload", "bytea", Some(mapping.payload.clone())),
        ("topic", "text", Some(mapping.topic.clone())),
        ("content_type", "text", Some(mapping.content_type.clone())),
        ("key", "text", mapping.key.clone()),
        ("headers_from", "jsonb", headers_from),
        ("headers", "jsonb", headers),
        (
            "deliver_after",
            "timestamptz",
            mapping.deliver_after.clone(),
        ),
        ("id", "uuid", mapping.id.clone()),
    ]
}

/// Returns the PL/pgSQL block that copies the row `new` to the outbox in `schema`, and then runs
/// `then`, in which `outbox_is_mapped` says how that went.
///
/// Each part has its own exception handler, so that one failure loses no other part. Those blocks
/// write nothing, so their subtransactions get no XID and never reach `pg_subtrans`.
pub(super) fn copy_row(
    table: &Table,
    filter: Option<&str>,
    mapping: &Mapping,
    schema: &str,
    then: &str,
) -> String {
    let note =
        |part: &str| format!("outbox_problem := coalesce(outbox_problem, '{part}: ' || sqlerrm)");
    let mut variables = format!(
        "    outbox_source text := {};\n    outbox_problem text;\n    outbox_is_wanted boolean;\n    \
         outbox_is_mapped boolean;\n",
        quote_literal(&table.name)
    );
    let mut steps = String::new();
    if let Some(filter) = filter {
        let filter = condition(filter);
        let is_wanted = format!("exists (select from (select new.*) as inserted where {filter})");
        steps += &guarded("is_wanted", &is_wanted, &note("--where"));
        steps += "    exit outbox_copy when not outbox_is_wanted;\n";
    }
    if !table.primary_key.is_empty() {
        // In capitals, because the check `capture` takes each `new."…"` for a mapped column.
        let column = |name: &String| format!("NEW.{}", quote_identifier(name));
        let key: Vec<_> = table.primary_key.iter().map(column).collect();
        let start = quote_literal(&format!("{} row ", table.name));
        let source = format!("{start} || row({})::text", key.join(", "));
        steps += &guarded("source", &source, "null");
    }
    for (name, type_name, value) in parts(mapping) {
        variables += &format!("    outbox_{name} {type_name};\n");
        let Some(value) = value else { continue };
        let mut handler = note(name);
        if name == "payload" {
            handler += ";\n        outbox_payload := convert_to(to_json(new)::text, 'UTF8')";
        }
        steps += &match value.contains("new.") {
            true => guarded(name, &value, &handler),
            false => format!("    outbox_{name} := {value};\n"),
        };
    }
    format!(
        "<<outbox_copy>>\ndeclare\n{variables}begin\n{steps}    \
         outbox_is_mapped := {}.capture_row(outbox_source, outbox_problem, {},\n        \
         outbox_topic, outbox_payload, outbox_content_type, outbox_key,\n        \
         jsonb_strip_nulls(coalesce(outbox_headers_from || outbox_headers, outbox_headers_from, \
         outbox_headers)),\n        outbox_deliver_after, outbox_id);\n{then}end;",
        quote_identifier(schema),
        quote_literal(&mapping.spare_topic)
    )
}

/// Returns the block that assigns `value` to `outbox_NAME`, or else runs `handler`.
///
/// A session keeps its plans when a column's type changes, and they then fail with
/// `datatype_mismatch`. Dynamic SQL is planned again.
fn guarded(name: &str, value: &str, handler: &str) -> String {
    let query = dollar_quoted(&format!("select {value} from (select ($1).*) as new\n"));
    format!(
        "    begin
        outbox_{name} := {value};
    exception when transaction_rollback or lock_not_available or insufficient_resources then raise;
    when datatype_mismatch then
        begin
            execute {query}
            into outbox_{name} using new;
        exception when others then {handler};
        end;
    when others then {handler};
    end;
"
    )
}
