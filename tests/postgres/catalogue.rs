//! Describes a schema so that two of them can be compared.

use outbox_migrations::in_schema;
use outbox_tests::postgres::TestDb;
use sqlx::AssertSqlSafe;

/// Everything that a schema is made of, one object a row. Columns are numbered without the dropped
/// ones, and default privileges are spelled out. `NOT NULL` is part of the column: PostgreSQL 18
/// also lists it as a constraint, under a generated name.
const CATALOGUE: &str = "
    with home as (select '{schema_in_text}'::regnamespace::oid as oid),
    acl as (
        select c.oid, (select string_agg(a::text, ',' order by a::text) from unnest(c.acl) a) as acl
          from (select oid, coalesce(relacl, acldefault(case relkind when 'S' then 's' else 'r' end::\"char\", relowner))
                  from pg_class
                union all select oid, coalesce(proacl, acldefault('f', proowner)) from pg_proc
                union all select oid, coalesce(nspacl, acldefault('n', nspowner)) from pg_namespace) c(oid, acl)),
    relation as (select c.* from pg_class c join home on home.oid = c.relnamespace)
    select concat_ws(' ', 'schema', n.nspowner::regrole, acl.acl) as thing
      from pg_namespace n join home using (oid) join acl using (oid)
    union all
    select concat_ws(' ', 'relation', c.relkind, c.relname, c.relpersistence, c.relowner::regrole, c.reloptions, acl.acl,
                     pg_get_expr(c.relpartbound, c.oid), pg_get_viewdef(case when c.relkind = 'v' then c.oid end),
                     pg_get_partkeydef(c.oid), obj_description(c.oid, 'pg_class'))
      from relation c join acl using (oid)
    union all
    select concat_ws(' ', 'column', a.attrelid::regclass, rank() over (partition by a.attrelid order by a.attnum),
                     a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, a.attidentity, a.attcollation,
                     array(select p::text from unnest(a.attacl) p order by 1), pg_get_expr(d.adbin, d.adrelid),
                     col_description(a.attrelid, a.attnum))
      from pg_attribute a join relation c on c.oid = a.attrelid
      left join pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum
     where a.attnum > 0 and not a.attisdropped
    union all
    select concat_ws(' ', 'sequence', c.relname, s.seqstart, s.seqincrement, s.seqcache, s.seqcycle)
      from pg_sequence s join relation c on c.oid = s.seqrelid
    union all
    select concat_ws(' ', 'constraint', conrelid::regclass, conname, pg_get_constraintdef(c.oid))
      from pg_constraint c join home on home.oid = c.connamespace where c.contype <> 'n'
    union all
    select pg_get_indexdef(i.indexrelid) from pg_index i join relation c on c.oid = i.indrelid
    union all
    select concat_ws(' ', 'function', p.proowner::regrole, acl.acl, pg_get_functiondef(p.oid))
      from pg_proc p join acl using (oid) join home on home.oid = p.pronamespace
    union all
    select pg_get_triggerdef(t.oid) from pg_trigger t join relation c on c.oid = t.tgrelid where not t.tgisinternal
    union all
    select pg_get_ruledef(r.oid) from pg_rewrite r join relation c on c.oid = r.ev_class where r.rulename <> '_RETURN'
    union all
    select concat_ws(' ', 'migration', version, description, success, checksum) from {schema}._migrations
    union all
    select concat_ws(' ', 'migration', version, description, success, checksum, 'additive')
      from {schema}._additive_migrations
    union all
    select concat_ws(' ', 'right', role, statement) from {schema}.rights
    union all
    select 'turn ' || name from {schema}.turn
    union all
    select 'rotation ' || active from {schema}.rotation
    union all
    select 'keeping ' || retention from {schema}.keeping
    order by 1";

/// Returns the objects of `schema`, with their owners and privileges.
pub async fn catalogue(database: &TestDb, schema: &str) -> Vec<String> {
    let query = sqlx::query_scalar(AssertSqlSafe(in_schema(CATALOGUE, schema)));
    let things: Vec<String> = query.fetch_all(database.pool()).await.expect("catalogue");
    assert!(things.len() > 200, "{}", things.len());
    things
}

/// Asserts that two catalogues are equal, and shows only the differences.
#[track_caller]
pub fn assert_same(found: &[String], expected: &[String], case: &str) {
    let only = |one: &[String], other: &[String]| {
        let only = one.iter().filter(|thing| !other.contains(thing));
        only.cloned().collect::<Vec<_>>().join("\n")
    };
    assert!(
        found == expected,
        "{case}\nunexpected:\n{}\nmissing:\n{}",
        only(found, expected),
        only(expected, found)
    );
}
