-- effects.sql for MySQL. A blank line ends a statement.
create table effect (
    position  bigint auto_increment primary key,
    id        char(36) not null,
    topic     text not null,
    `key`     blob,
    payload   longblob,
    n         integer,
    attempt   integer not null,
    tombstone boolean not null,
    header_x  text character set utf8mb4
)

create table repaired (n integer)

create function apply(
    id char(36), topic text, its_key blob, payload longblob, attempt integer, tombstone boolean,
    header_x text character set utf8mb4
) returns text character set utf8mb4 deterministic
begin
    declare body longtext character set utf8mb4 default '{}';
    declare repairs integer;
    select count(*) into repairs from repaired;
    if left(payload, 1) = '{' then
        set body = convert(payload using utf8mb4);
    end if;
    if tombstone and its_key = 'poison' then
        return 'permanent';
    elseif tombstone and its_key = 'follow-up' then
        set body = '{"result": "follow-up"}';
    end if;
    insert into effect (id, topic, `key`, payload, n, attempt, tombstone, header_x)
    values (id, topic, its_key, payload, json_value(body, '$.n'), attempt, tombstone, header_x);
    if json_value(body, '$.gate') is not null then
        do get_lock(database(), 3600), release_lock(database());
    end if;
    if repairs > 0 then
        return 'ok';
    elseif attempt <= coalesce(json_value(body, '$.times') + 0, attempt) then
        return coalesce(json_unquote(json_extract(body, '$.result')), 'ok');
    end if;
    return coalesce(json_value(body, '$.later'), 'ok');
end
