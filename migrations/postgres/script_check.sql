-- Rejects a schema that is at another version than this script expects, or whose history is corrupt.
do $$
declare
    recorded text := 'select version, success, checksum from {schema_in_text}._migrations';
    found_version bigint;
    corrupt bigint;
begin
    if to_regclass('{schema_in_text}._additive_migrations') is not null then
        recorded := recorded ||
            ' union all select version, success, checksum from {schema_in_text}._additive_migrations';
    end if;
    execute format('select coalesce(max(version), 0) from (%s) r', recorded) into found_version;
    if found_version <> {from} then
        raise exception 'this script begins at version {from}, and the schema is at version %', found_version
            using hint = format('if `outbox doctor` reports an older schema, print a script with `outbox migrate --print --from %s`',
                                found_version);
    end if;
    execute format('select min(v) from generate_series(1, $1) v
                     where not exists (select from (%s) r where r.version = v and r.success
                                          and v || '':'' || encode(r.checksum, ''hex'') = any ($2))', recorded)
       into corrupt using found_version, array[{checksums}]::text[];
    if corrupt is not null then
        raise exception 'migration % of the schema at version {from} is missing, failed or has a checksum mismatch', corrupt
            using hint = 'run `outbox migrate` for details, or restore the schema from a backup';
    end if;
end
$$;
