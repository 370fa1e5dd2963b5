//! The SQL that copies a table's unsent rows.
//!
//! The backfill commits with the trigger. Its passes list the copied rows in a temporary table, so
//! the bulk is copied while writers run. The last pass holds the table lock and copies only the
//! rest. Every message of the trigger therefore follows every backfilled one.

use outbox_migrations::quote_identifier;

use super::column::{Kind, find};
use super::mapping::Mapping;
use super::script::{condition, dollar_quoted};
use super::table::Table;
use super::{Error, Options, invalid};

/// Row-level security must fail instead of hiding rows. The store's sessions discourage scans.
pub(super) const SETTINGS: &str = "set local row_security = off;
set local enable_seqscan = on;
set local enable_bitmapscan = on;
";

pub(super) const CREATE_LIST: &str =
    "create temporary table outbox_backfilled (outbox_row text primary key) on commit drop;\n";

pub(super) const COUNT_COPIED: &str = "select count(*) from pg_temp.outbox_backfilled";

pub(super) struct Backfill {
    /// Copies the unsent rows that no earlier pass has copied.
    pub(super) pass: String,
    /// Counts the rows that a first pass would copy.
    pub(super) count: String,
    /// Whether a row is recognized in a later pass. That takes a primary key.
    pub(super) is_repeatable: bool,
}

impl Backfill {
    /// `options` includes the preset's defaults. `schema` is the outbox's.
    pub(super) fn new(
        table: &Table,
        options: &Options,
        mapping: &Mapping,
        schema: &str,
    ) -> Result<Self, Error> {
        let unsent = options.unsent.as_ref().ok_or_else(|| {
            invalid(
                "the backfill needs to know which rows are unsent",
                "pass a condition such as --unsent 'sent_at is null', or --unsent true for all \
                 rows",
            )
        })?;
        let mut rows = format!(
            "from {} as new\n     where {}",
            table.name,
            condition(unsent)
        );
        if let Some(filter) = &options.filter {
            rows += &format!("\n       and {}", condition(filter));
        }
        if table.installed.is_some() {
            rows += &format!("\n       and {}", not_captured(mapping, schema)?);
        }

        let key = table.primary_key.iter();
        let key: Vec<_> = key
            .map(|name| format!("new.{}", quote_identifier(name)))
            .collect();
        let identity = match key.is_empty() {
            true => "row(new.tableoid, new.ctid)::text".to_owned(),
            false => format!("row({})::text", key.join(", ")),
        };
        let order = order(table, options)?;
        let enqueue = mapping.statement();
        let body = format!(
            "
#variable_conflict use_column
declare
  outbox_rows no scroll cursor for
    select new.*, {identity} as outbox_row
      {rows}
       and not exists (select from pg_temp.outbox_backfilled as b where b.outbox_row = {identity})
     order by {order};
  outbox_current text;
begin
  for new in outbox_rows loop
    outbox_current := new.outbox_row;
    {enqueue}
    insert into pg_temp.outbox_backfilled values (outbox_current);
    outbox_current := null;
  end loop;
exception when data_exception then
  raise exception using errcode = sqlstate,
    message = concat('row ' || outbox_current || ': ', sqlerrm);
end
"
        );
        Ok(Self {
            pass: format!("do {};\n", dollar_quoted(&body)),
            count: format!("select count(*) {rows}"),
            is_repeatable: !key.is_empty(),
        })
    }
}

/// Returns the condition that an existing trigger has not copied the row. A row and its message
/// commit together, so one snapshot shows both or neither.
fn not_captured(mapping: &Mapping, schema: &str) -> Result<String, Error> {
    let id = mapping.id.as_ref().ok_or_else(|| {
        invalid(
            "the table is already captured, and without a mapped ID the backfill cannot recognize \
             the rows that were copied",
            "run --remove, then capture with --backfill and an --unsent condition that excludes \
             them",
        )
    })?;
    let id = match &mapping.from {
        Some(from) => format!("(select {id} from {from})"),
        None => id.clone(),
    };
    let schema = quote_identifier(schema);
    Ok(format!(
        "not exists (select from {schema}.message as m where m.id = {id})"
    ))
}

/// Returns the sort keys: the given columns or an integer primary key, then the insertion order as
/// far as PostgreSQL records it.
fn order(table: &Table, options: &Options) -> Result<String, Error> {
    let column = |name: &String| find(&table.columns, "backfill order", name);
    let mut columns = (options.order_by.iter().map(column)).collect::<Result<Vec<_>, _>>()?;
    if let [name] = &table.primary_key[..] {
        columns.extend(Some(column(name)?).filter(|key| key.kind == Kind::Integer));
    }
    let mut keys: Vec<_> = columns.iter().map(|column| column.sql.as_str()).collect();
    keys.dedup();
    keys.extend(["age(new.xmin) desc", "new.cmin::text::bigint", "new.ctid"]);
    Ok(keys.join(", "))
}
