//! What the catalog says about a table, its capture trigger and this login's privileges.

use outbox_core::capture::{Column, Origin, invalid, rejected};
use outbox_migrations::quote_identifier;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};

use super::Error;
use super::dialect::{derives_ids, kind, of_row};
use super::script::{BACKFILLED, FORMAT, TRIGGER, format_of};
use crate::error::{OrStoreError, store_error};

const READING: &str = "read the table's definition";

/// The longest identifier that PostgreSQL keeps.
const NAME_BYTES_MAX: usize = 63;

const TABLE: &str = "
select format('%I.%I', n.nspname, c.relname) as name, n.nspname::text as schema,
       c.relname::text as bare_name, c.relkind::text as kind, current_database()::text as database,
       case when c.relispartition then pg_partition_root(c.oid)::text end as root,
       c.relkind = 'r' and exists (select from pg_inherits where inhparent = c.oid) as has_children,
       owner.rolname::text as owner, owner.rolsuper as owner_is_superuser,
       pg_has_role(c.relowner, 'usage') as is_ours,
       coalesce((select array_agg(a.attname::text order by a.attnum)
                   from pg_index i
                   join pg_attribute a on a.attrelid = c.oid
                                      and a.attnum = any (i.indkey[0:i.indnkeyatts - 1])
                  where i.indrelid = c.oid and i.indisunique and i.indisvalid
                    and i.indpred is null and i.indexprs is null
                  group by i.indexrelid, i.indisprimary having bool_and(a.attnotnull)
                  order by i.indisprimary desc, i.indexrelid limit 1), '{}') as primary_key,
       array(select distinct pg_get_userbyid(acl.grantee)::text
               from pg_default_acl d, aclexplode(d.defaclacl) acl
              where pg_get_userbyid(d.defaclrole) = current_user and d.defaclobjtype = 'f'
                and d.defaclnamespace in (0, n.oid) and acl.grantee not in (0, d.defaclrole)
              order by 1) as default_grantees,
       array(select p.proname::text from pg_proc p
              where p.pronamespace = n.oid and starts_with(p.proname, 'outbox_capture')) as taken
  from pg_class c
  join pg_namespace n on n.oid = c.relnamespace
  join pg_roles owner on owner.oid = c.relowner
 where c.oid = $1::oid";

/// Follows domains to their base types.
const COLUMNS: &str = "
with recursive base as (
    select attnum, attname, format_type(atttypid, atttypmod) as shown, atttypid as type, attnotnull
      from pg_attribute where attrelid = $1::oid and attnum > 0 and not attisdropped
    union all
    select b.attnum, b.attname, b.shown, t.typbasetype, b.attnotnull
      from base b join pg_type t on t.oid = b.type where t.typtype = 'd')
select b.attname::text, b.shown, t.typname::text, t.typcategory::text, b.attnotnull
  from base b join pg_type t on t.oid = b.type where t.typtype <> 'd' order by b.attnum";

const INSTALLED: &str = "
select p.oid::regproc::text, p.prosrc, pg_get_userbyid(p.proowner)::text,
       not exists (select from pg_trigger o where o.tgfoid = p.oid and o.tgenabled in ('D', 'R')),
       obj_description(t.oid, 'pg_trigger'), quote_ident(t.tgname)
  from pg_trigger t join pg_proc p on p.oid = t.tgfoid
 where t.tgrelid = $1::oid
   and (t.tgname = $2 or starts_with(p.prosrc, chr(10) || '-- outbox capture, format '))
 order by t.tgname = $2 desc";

pub(super) struct Table {
    pub(super) oid: i64,
    /// The qualified name, quoted where necessary.
    pub(super) name: String,
    database: String,
    pub(super) schema: String,
    pub(super) bare_name: String,
    pub(super) owner: String,
    pub(super) owner_is_superuser: bool,
    pub(super) is_partitioned: bool,
    pub(super) columns: Vec<Column>,
    /// The primary key, or else a unique index of required columns.
    pub(super) primary_key: Vec<String>,
    /// The roles that this login's default privileges allow to execute a new function.
    pub(super) default_grantees: Vec<String>,
    /// The qualified name of the trigger's function: the existing one, or else an unused name.
    pub(super) function: String,
    pub(super) installed: Option<Installed>,
    /// Why the table cannot be captured, if so.
    pub(super) obstacle: Option<Error>,
}

/// An existing capture trigger.
pub(super) struct Installed {
    /// Its quoted name.
    pub(super) trigger: String,
    pub(super) body: String,
    pub(super) owner: String,
    pub(super) is_enabled: bool,
    pub(super) is_backfilled: bool,
}

impl Table {
    /// `outbox` is the outbox's schema.
    pub(super) fn origin(&self, outbox: &str) -> Origin {
        let mut origin = Origin::default();
        origin.database.clone_from(&self.database);
        origin.table.clone_from(&self.name);
        "current_database()".clone_into(&mut origin.database_sql);
        origin.identity_sql = format!("{}.store_identity()", quote_identifier(outbox));
        let installed = self.installed.as_ref().map(|old| old.body.clone());
        origin.installed = installed.filter(|body| derives_ids(body));
        origin
    }

    /// Finds `name` on the login's search path, waits for other capture commands on that table, and
    /// reads its definition.
    pub(super) async fn read(tx: &mut PgConnection, name: &str) -> Result<Self, Error> {
        let oid = resolve(tx, name).await?;
        let query = |sql: &'static str| sqlx::query(sql).persistent(false).bind(oid);
        let turn = query("select pg_advisory_xact_lock(hashtext('outbox capture'), $1::oid::int)");
        turn.execute(&mut *tx).await.or_store(READING)?;
        let row = query(TABLE).fetch_optional(&mut *tx).await;
        let row = row.or_store(READING)?;
        let row = row.ok_or_else(|| Error::NoSuchTable(name.to_owned()))?;
        let (name, schema): (String, String) = (row.get("name"), row.get("schema"));
        let owner: String = row.get("owner");
        if !row.get::<bool, _>("is_ours") {
            return Err(rejected(
                format!("only the owner of table {name} can change its triggers"),
                format!("connect as {owner:?} or as a member of that role"),
            ));
        }
        if let Some(root) = row.get::<Option<&str>, _>("root") {
            return Err(invalid(
                format!("{name} is a partition"),
                format!("name the partitioned table, {root}"),
            ));
        }

        let columns = query(COLUMNS).fetch_all(&mut *tx).await.or_store(READING)?;
        let column = |c: &PgRow| {
            let kind = kind(c.get(2), c.get(3));
            let mut column = Column::new(c.get(0), of_row(c.get(0)), kind, c.get(1));
            (column.base_type, column.is_required) = (c.get(2), c.get(4));
            column
        };
        let trigger = query(INSTALLED).bind(TRIGGER).fetch_optional(&mut *tx);
        let trigger = trigger.await.or_store(READING)?;
        let function = match &trigger {
            Some(trigger) => trigger.get(0),
            None => {
                let unused = unused_name(row.get("bare_name"), &row.get::<Vec<_>, _>("taken"));
                format!(
                    "{}.{}",
                    quote_identifier(&schema),
                    quote_identifier(&unused)
                )
            }
        };
        Ok(Self {
            installed: trigger.map(|row| Installed::new(&row, &name)).transpose()?,
            obstacle: obstacle(&row, &name),
            oid,
            name,
            schema,
            database: row.get("database"),
            bare_name: row.get("bare_name"),
            owner,
            owner_is_superuser: row.get("owner_is_superuser"),
            is_partitioned: row.get::<&str, _>("kind") == "p",
            columns: columns.iter().map(column).collect(),
            primary_key: row.get("primary_key"),
            default_grantees: row.get("default_grantees"),
            function,
        })
    }
}

impl Installed {
    fn new(row: &PgRow, table: &str) -> Result<Self, Error> {
        let body: String = row.get(1);
        match format_of(&body) {
            Some(..=FORMAT) => Ok(Self {
                trigger: row.get(5),
                owner: row.get(2),
                is_enabled: row.get(3),
                is_backfilled: row.get::<Option<&str>, _>(4) == Some(BACKFILLED),
                body,
            }),
            Some(format) => Err(rejected(
                format!(
                    "the capture trigger of {table} has format {format}, which this binary does \
                     not know"
                ),
                "use the release that installed it, or a later one",
            )),
            None => Err(rejected(
                format!("{table} has a trigger {TRIGGER} that `outbox capture` did not create"),
                "rename that trigger",
            )),
        }
    }
}

async fn resolve(tx: &mut PgConnection, name: &str) -> Result<i64, Error> {
    let query = |sql: &'static str| sqlx::query(sql).persistent(false);
    let unpin = query("set local search_path to default");
    unpin.execute(&mut *tx).await.or_store(READING)?;
    let find = query("select pg_catalog.to_regclass($1)::pg_catalog.oid::pg_catalog.int8");
    let oid: Option<i64> = match find.bind(name).fetch_one(&mut *tx).await {
        Ok(row) => row.get(0),
        Err(error) => match error.as_database_error().and_then(|e| e.code()).as_deref() {
            // The text is not a table's name.
            Some("42601" | "42602" | "0A000") => None,
            Some("42501") => {
                return Err(rejected(
                    format!("this login cannot use the schema of table {name}"),
                    "connect as the table's owner",
                ));
            }
            _ => return Err(store_error(READING, error).into()),
        },
    };
    let oid = oid.ok_or_else(|| Error::NoSuchTable(name.to_owned()))?;
    let pin = query("set local search_path = pg_catalog, pg_temp");
    pin.execute(&mut *tx).await.or_store(READING)?;
    Ok(oid)
}

fn obstacle(row: &PgRow, name: &str) -> Option<Error> {
    if !matches!(row.get::<&str, _>("kind"), "r" | "p") {
        let hint = "name the table that the service's rows are stored in";
        return Some(invalid(format!("{name} is not a table"), hint));
    }
    row.get::<bool, _>("has_children").then(|| {
        invalid(
            format!("{name} has child tables, whose inserts its trigger would miss"),
            "capture each child table, or use declarative partitioning",
        )
    })
}

/// Returns a function name for `table` that is not in `taken`. Truncated names and the functions of
/// renamed or dropped tables can collide with the first choice.
fn unused_name(table: &str, taken: &[String]) -> String {
    let mut suffix = String::new();
    let mut number = 1;
    loop {
        let mut name = format!("{TRIGGER}_{table}");
        while name.len() + suffix.len() > NAME_BYTES_MAX {
            name.pop();
        }
        name += &suffix;
        if !taken.contains(&name) {
            return name;
        }
        number += 1;
        suffix = format!("_{number}");
    }
}
